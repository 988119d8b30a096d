//! The clients, the gateway, its disks and clocks, and the order of events within a step.

use tidegate_store::simulation::{PowerCutStyle, Sabotage};

use super::action::{Action, Pace, Step};
use super::client::Client;
use super::gateway::{Gateway, Scale, Setup};
use super::jobs::JobModel;
use super::machine::Machine;
use super::roles::{BRIDGE, CLIENTS};
use super::topics::TopicModel;
use super::worker::{WORKERS, Worker};
use crate::kit::disk::{Disks, NotStarted, RECOVERY_OPERATIONS};
use crate::kit::{CheckResult, Random, Tally, hub};

/// Attempts to open the store in one start.
const OPENINGS_MAX: u32 = 40;
/// After this idle time the store has committed every batch, also those that nobody waits for.
const LINGERED_MILLIS: u64 = 600;

/// Planted faults, which the checks must notice.
#[derive(Clone, Copy, Debug, Default)]
pub struct Planted {
    pub sabotage: Sabotage,
    /// Every n-th sync does nothing.
    pub lie_every: Option<u64>,
    /// Syncs of the second disk do nothing.
    pub card_lies: bool,
    /// Early acknowledgements go on while the disk stalls.
    pub trusts_disk: bool,
    /// The gateway has half of the `redelivery_delay` that the model knows.
    pub halves_delay: bool,
}

/// How the power fails.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cut {
    style: PowerCutStyle,
    pub(super) again: u32,
}

pub struct World {
    pub disks: Disks,
    pub(super) gateway: Option<Gateway>,
    pub clients: Vec<Client>,
    pub workers: Vec<Worker>,
    /// Connections whose peers are gone.
    pub(super) orphans: Vec<tidegate_model::ConnId>,
    pub(super) clean_worker: Option<tidegate_model::ConnId>,
    pub model: TopicModel,
    pub job_model: JobModel,
    /// Seeded anew for each step.
    pub random: Random,
    pub(super) planted: Planted,
    machine: Machine,
    pub(super) cut: Cut,
    /// The size of the disk, while it is full or nearly so.
    pub(super) capacity: Option<u64>,
    pub black_hole: bool,
    /// The configuration of the next process.
    pub(super) setup: Setup,
    /// Messages that this process has refused.
    refused: u64,
    pub tally: Tally,
}

impl World {
    pub fn new(scale: Scale, planted: Planted) -> Result<Self, String> {
        let style = PowerCutStyle { grain: 512, garbage: false };
        let mut world = Self {
            disks: Disks { sabotage: planted.sabotage, ..scale.disks() },
            gateway: None,
            clients: (0..CLIENTS).map(Client::new).collect(),
            workers: (0..WORKERS).map(Worker::new).collect(),
            orphans: vec![],
            clean_worker: None,
            model: TopicModel::new(),
            job_model: JobModel::default(),
            random: Random(0),
            planted,
            machine: Machine::default(),
            cut: Cut { style, again: 0 },
            capacity: None,
            black_hole: false,
            setup: Setup { scale, trusts_disk: planted.trusts_disk, ..Setup::default() },
            refused: 0,
            tally: Tally::default(),
        };
        world.tally.count("runs", 1);
        world.start(0)?;
        Ok(world)
    }

    pub(super) fn gateway(&mut self) -> &mut Gateway {
        self.gateway.as_mut().expect("it was started")
    }

    /// Starts the gateway. The power fails during the first `cuts` recoveries.
    pub(super) fn start(&mut self, mut cuts: u32) -> CheckResult {
        for _ in 0..OPENINGS_MAX {
            if cuts > 0 {
                let after = 1 + self.random.below(RECOVERY_OPERATIONS);
                self.disks.own.cut_power_after(after);
            }
            let seed = self.random.number();
            let started = Gateway::start(&self.disks, self.machine.start(), seed, self.setup);
            if self.disks.own.is_off() {
                drop(started);
                cuts = cuts.saturating_sub(1);
                self.tally.count("power cuts during recovery", 1);
                self.tally.count("power cuts", 1);
                self.lose_power();
                continue;
            }
            self.disks.own.keep_power();
            let (gateway, content) = match started {
                Ok(started) => started,
                Err(NotStarted::Bad(what)) => return Err(what),
                Err(NotStarted::Store(error)) => {
                    // Only a failing or full disk excuses that. The operator repairs it.
                    if self.capacity.is_none() && !self.disks.own.is_failing() {
                        return Err(format!("the store cannot be opened: {error}"));
                    }
                    self.disks.own.stop_failing();
                    self.give_space();
                    continue;
                }
            };
            self.tally.count("starts", 1);
            if let Some(n) = self.planted.lie_every {
                self.disks.own.lie_every(n);
            }
            self.gateway = Some(gateway);
            self.watch_card();
            let wall = self.machine.reference();
            self.refused = 0;
            self.model.started(wall);
            self.job_model.started();
            self.job_model.pass_time(wall);
            let lost = self.model.excuse_losses(&content)?;
            self.tally.count("acknowledged early and lost", lost);
            self.model.check_content(&content)?;
            self.job_model.check_store(&content.stored)?;
            return self.sync_models();
        }
        Err("the gateway does not start".to_owned())
    }

    pub(super) fn give_space(&mut self) {
        self.capacity = None;
        self.disks.own.set_capacity(None);
    }

    /// The disks keep what survives a power cut.
    pub(super) fn lose_power(&mut self) {
        self.machine.reboot();
        self.disks.lose_power_as(self.cut.style, &mut self.random);
        self.disks.own.set_capacity(self.capacity);
    }

    /// The process ends, and its connections with it. What it has written may still arrive.
    pub(super) fn end_process(&mut self) -> CheckResult {
        let Some(gateway) = self.gateway.take() else { return Ok(()) };
        self.count_process(&gateway);
        drop(gateway);
        for client in &mut self.clients {
            if !self.random.one_in(4) {
                client.read(&mut self.model)?;
            }
            client.lose(&mut self.model);
            // Nothing tells a client that its DISCONNECT is durable.
            client.cancelled.clear();
        }
        for number in 0..WORKERS {
            if !self.random.one_in(4) {
                self.read_worker(number)?;
            }
            self.workers[number].lose(&mut self.job_model, &mut self.model)?;
        }
        self.sync_models()?;
        self.orphans.clear();
        self.clean_worker = None;
        Ok(())
    }

    pub(super) fn count_refusals(&mut self) {
        let now = self.gateway().hub.broker().stats().rejected_quota;
        self.model.refusals += now - std::mem::replace(&mut self.refused, now);
    }

    fn count_process(&mut self, gateway: &Gateway) {
        for (name, value) in gateway.store.counters().all() {
            if matches!(
                name,
                "checkpoints" | "checkpoints_failed" | "commits" | "ring_waits" | "pages_loaded"
            ) {
                self.tally.count(name, value);
            }
        }
        let link = gateway.hub.broker().queues().find(|queue| queue.name == super::roles::name(BRIDGE));
        self.tally.count("dropped for the bridge", link.map_or(0, |queue| queue.counters.dropped_new));
        let stats = gateway.hub.broker().stats();
        for (name, value) in [
            ("refused: quota", stats.rejected_quota),
            ("published again with QoS 2", stats.published_again),
            ("redelivered", stats.redelivered),
            ("dropped: oldest", stats.dropped_oldest),
            ("dropped: expired", stats.dropped_expired),
            ("dropped: congested", stats.dropped_congested),
            ("shared: moved", stats.moved),
            ("shared: returned", stats.returned),
            ("wills", stats.wills),
            ("takeovers", stats.takeovers),
            ("sessions expired", stats.sessions_expired),
            ("windows trimmed", stats.windows_trimmed),
            ("violations", stats.violations),
            ("dead letters", stats.dead_letters),
            ("copies browsed", stats.browsed),
            ("transactions timed out", stats.prepared_timed_out),
            ("never written", stats.never_written),
        ] {
            self.tally.count(name, value);
        }
    }

    /// Carries out one step.
    pub fn step(&mut self, at: usize, step: &Step) -> CheckResult {
        self.random = Random(step.seed);
        self.model.step = at;
        self.tally.count("steps", 1);
        self.act(&step.action, step.pace)?;
        let millis = 1 + self.random.below(30);
        self.pass(millis);
        for _ in 0..step.rounds {
            self.round(step.pace)?;
        }
        if step.pace == Pace::Full && step.rounds > 0 {
            self.model.store_has_caught_up();
        }
        self.check()
    }

    pub(super) fn check(&mut self) -> CheckResult {
        self.pass(0);
        let full = self.gateway().hub.broker().gauges().store_full;
        self.tally.count("steps with a full store", u64::from(full));
        self.count_card();
        let is_paused = self.gateway().hub.broker().queues().any(|queue| queue.paused);
        self.tally.count("steps with a paused queue", is_paused.into());
        let has_delayed = self.gateway().has_delayed();
        self.tally.count("steps with delayed messages", has_delayed.into());
        self.gateway().check()
    }

    pub(super) fn pass(&mut self, millis: u64) {
        self.machine.pass(millis);
        self.model.elapsed += millis;
        self.job_model.elapsed += millis;
        self.gateway().mono += millis * 1000;
        let wall = self.machine.reference();
        for client in self.clients.iter().filter(|client| client.is_open()) {
            self.model.note_connected(client.number);
        }
        self.model.pass_time(wall);
        self.job_model.pass_time(wall);
    }

    fn act(&mut self, action: &Action, pace: Pace) -> CheckResult {
        match action {
            Action::Connect { client, clean } if *client != BRIDGE => self.connect(*client, *clean),
            Action::Connect { .. } => {}
            Action::UplinkUp => {
                self.black_hole = false;
                if !self.clients[BRIDGE].is_open() {
                    self.connect(BRIDGE, false);
                }
                self.clients[BRIDGE].settle();
            }
            Action::BlackHole => {
                self.black_hole = true;
                self.clients[BRIDGE].holding = true;
            }
            Action::UplinkDown => self.drop_connection(BRIDGE),
            Action::Drop { client } => self.drop_connection(*client),
            Action::Disconnect { client } => self.clients[*client].disconnect(),
            Action::Publish { client, count, draft } => {
                for _ in 0..*count {
                    self.clients[*client].publish(draft, &mut self.model);
                }
            }
            Action::Subscribe { client, filter, qos } => {
                self.clients[*client].subscribe(filter, *qos, &mut self.model);
            }
            Action::Unsubscribe { client, filter } => {
                self.clients[*client].unsubscribe(filter, &mut self.model);
            }
            Action::AckHold { client } => self.clients[*client].holding = true,
            Action::Settle { client } => self.clients[*client].settle(),
            Action::Stall { client, on } => self.clients[*client].stalled = *on,
            Action::Tick { millis } => {
                self.pass((*millis).min(LINGERED_MILLIS));
                if *millis > LINGERED_MILLIS && !self.round(pace)? {
                    self.pass(*millis - LINGERED_MILLIS);
                }
            }
            Action::Idle => {
                self.pass(5_500);
                self.gateway().store.idle();
            }
            Action::ClockJump { millis } => {
                self.machine.jump(*millis);
                let system = self.machine.system();
                let now = self.gateway().now();
                hub::follow_date(self.gateway().hub.broker_mut(), system, now);
            }
            Action::Work { worker, action } => return self.work(*worker, action),
            Action::CleanWorker => self.toggle_clean_worker(),
            Action::PurgeSubscriber => return self.purge_subscriber(),
            Action::Operator(operation) => return self.operate(*operation),
            fault => return self.fault(fault),
        }
        Ok(())
    }

    fn fault(&mut self, action: &Action) -> CheckResult {
        match action {
            Action::SyncFails { n } => self.disks.own.fail_sync(*n),
            Action::WriteFails { n } => self.disks.own.fail_write(*n),
            Action::DiskFull { pages } => {
                self.capacity = Some(self.disks.own.occupied_bytes() + pages * 4096);
                self.disks.own.set_capacity(self.capacity);
            }
            Action::FillUp => {
                self.disks.own.fill_up();
                self.capacity = Some(self.disks.own.occupied_bytes());
            }
            Action::SpaceBack => self.give_space(),
            Action::PowerCut { after, again, page_grain, garbage } => {
                let grain = if *page_grain { 4096 } else { 512 };
                self.cut = Cut { style: PowerCutStyle { grain, garbage: *garbage }, again: *again };
                self.disks.own.cut_power_after(*after);
            }
            Action::Kill => {
                self.tally.count("kills", 1);
                let in_checkpoint = u64::from(self.gateway().store.is_mid_checkpoint());
                self.tally.count("kills during a checkpoint", in_checkpoint);
                self.disks.kill();
                self.end_process()?;
                let again = u32::from(self.random.one_in(3));
                return self.start(again);
            }
            Action::Restart => return self.restart(),
            Action::Card(card_action) => return self.handle_card(*card_action),
            Action::SetRules => {
                self.setup.rules = true;
                self.model.set_rules();
                return self.restart();
            }
            Action::SetDelay { millis } => {
                self.setup.delay_millis = if self.planted.halves_delay { millis / 2 } else { *millis };
                self.job_model.delay_millis = *millis;
                return self.restart();
            }
            Action::FillPools => {
                self.setup.has_full_pools = true;
                return self.restart();
            }
            Action::Configure { hold } => {
                self.setup.hold = Some(*hold);
                return self.restart();
            }
            _ => {}
        }
        Ok(())
    }

    /// An orderly restart.
    pub(super) fn restart(&mut self) -> CheckResult {
        self.tally.count("restarts", 1);
        let now = self.gateway().now();
        self.gateway().hub.shutdown(now);
        for _ in 0..4 {
            if self.gateway.is_none() || self.round(Pace::Full)? {
                return Ok(());
            }
        }
        let Some(mut gateway) = self.gateway.take() else { return Ok(()) };
        gateway.submit();
        self.count_process(&gateway);
        let closed = gateway.store.close();
        for client in &mut self.clients {
            client.read(&mut self.model)?;
            client.lose(&mut self.model);
        }
        for number in 0..WORKERS {
            self.read_worker(number)?;
            self.workers[number].lose(&mut self.job_model, &mut self.model)?;
        }
        self.sync_models()?;
        self.orphans.clear();
        self.clean_worker = None;
        if self.disks.own.is_off() {
            self.tally.count("power cuts", 1);
            self.lose_power();
            return self.start(self.cut.again);
        }
        if let Err(error) = &closed {
            if self.excuses_stop(error) && !self.disks.own.has_failed_once() {
                return self.start_after_stop();
            }
            if !self.disks.own.has_failed_once() {
                return Err(format!("the store does not close: {error}"));
            }
            self.tally.count("disk failures", 1);
            self.lose_power();
            return self.start(0);
        }
        if closed.is_ok_and(|whole| whole) {
            let cancelled = self.clients.iter_mut().flat_map(|client| std::mem::take(&mut client.cancelled));
            for n in cancelled {
                self.model.must_not_arrive(n);
            }
            self.model.note_shutdown();
        }
        self.disks.kill();
        self.start(0)
    }
}
