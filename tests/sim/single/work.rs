//! Carries out the actions of workers and operators.

use tidegate_broker::operate::SearchAction;
use tidegate_model::Protocol;

use super::action::Pace;
use super::jobs::transaction::{DONE, NOTHING};
use super::queue_action::{OperatorAction, WorkerAction};
use super::queues::{DURABLE_DEAD_LETTERS, QUEUES, of_topic};
use super::world::World;
use crate::kit::{CheckResult, commands, hub};

/// The worker that drains the durable subscription at the end.
const DURABLE_WORKER: usize = 3;
/// Rounds after which an operator stops waiting for a page.
const PAGE_ROUNDS_MAX: usize = 4;

impl World {
    pub(super) fn work(&mut self, number: usize, action: &WorkerAction) -> CheckResult {
        let Self { workers, job_model, model, random, .. } = self;
        let worker = &mut workers[number];
        match action {
            WorkerAction::Connect => return self.connect_worker(number),
            WorkerAction::Drop => return self.drop_worker(number),
            WorkerAction::Disconnect => worker.disconnect(),
            WorkerAction::Send { draft, count } => {
                for _ in 0..*count {
                    worker.send(draft, job_model, model);
                }
            }
            WorkerAction::Consume(how) => worker.consume(how),
            WorkerAction::SubscribeDurably => worker.subscribe_durably(model),
            WorkerAction::NackDurable(answer) => {
                let is_disk_full = self.gateway().hub.broker().gauges().store_full;
                let is_owed = self.workers[number].nack_durable(*answer, is_disk_full, &mut self.model);
                self.tally.count("NACKs on the durable subscription", is_owed.into());
            }
            WorkerAction::StopConsuming => worker.stop_consuming(),
            WorkerAction::Answer { answer, count, within } => {
                worker.answer(*answer, *count, *within, job_model)
            }
            WorkerAction::AckAtOnce { on } => worker.acks_at_once = *on,
            WorkerAction::Stall { on } => worker.stalled = *on,
            WorkerAction::Begin { with_xid } => worker.begin(*with_xid, job_model),
            WorkerAction::Commit { prepare } => worker.commit(*prepare, job_model),
            WorkerAction::Abort => return worker.abort(job_model),
            WorkerAction::Decide { commit, again } => {
                let open = if *again { job_model.all_named() } else { job_model.undecided() };
                if !open.is_empty() {
                    worker.decide(*random.pick(&open), *commit, job_model);
                }
            }
        }
        Ok(())
    }

    /// Opens a connection; an old one is dropped.
    pub(super) fn connect_worker(&mut self, number: usize) -> CheckResult {
        self.drop_worker(number)?;
        let now = self.gateway().now();
        if let Some(id) = hub::open(&mut self.gateway().hub, Protocol::Stomp, now) {
            self.workers[number].connect(id);
        }
        Ok(())
    }

    fn drop_worker(&mut self, number: usize) -> CheckResult {
        let now = self.gateway().now();
        let Some(id) = self.workers[number].wire.as_ref().map(|wire| wire.id) else { return Ok(()) };
        self.workers[number].lose(&mut self.job_model, &mut self.model)?;
        self.gateway().hub.lost(id, now);
        self.orphans.push(id);
        Ok(())
    }

    /// Reads what has arrived for a worker.
    pub(super) fn read_worker(&mut self, number: usize) -> CheckResult {
        let Self { workers, job_model, model, gateway, .. } = self;
        let lives = |id| {
            let broker = gateway.as_ref().map(|gateway| gateway.hub.broker());
            broker.is_some_and(|broker| broker.logins().any(|(conn, _)| conn == id))
        };
        workers[number].read(job_model, model, &lives)
    }

    /// Passes on what each model has learned about the messages of the other.
    pub(super) fn sync_models(&mut self) -> CheckResult {
        for (job, qos, again) in std::mem::take(&mut self.model.jobs_seen) {
            self.job_model.delivered_over_mqtt(job, qos, again)?;
        }
        for tx in std::mem::take(&mut self.model.txs_seen) {
            self.job_model.tx_is_done(tx)?;
        }
        for (n, happened) in std::mem::take(&mut self.job_model.decided) {
            if happened {
                self.model.answered(n, 0)?;
            } else {
                self.model.must_not_arrive(n);
            }
        }
        Ok(())
    }

    /// Carries out an operator's command, as the admin interface does.
    pub(super) fn operate(&mut self, operation: OperatorAction) -> CheckResult {
        match operation {
            OperatorAction::Purge { queue } => {
                // Most queues are empty most of the time, so the operator goes on to one that is not.
                let broker = self.gateway().hub.broker();
                let has_waiting = |at: &usize| {
                    let mut all = broker.queues().filter(|one| of_topic(one.name) == Some(*at));
                    all.any(|one| one.messages > u64::from(one.in_flight))
                };
                let queue =
                    (0..QUEUES.len()).map(|n| (queue + n) % QUEUES.len()).find(has_waiting).unwrap_or(queue);

                let done = self.search_front(QUEUES[queue].name, SearchAction::Purge)?;
                self.job_model.removed(queue, done, false);
                self.job_model.operated.insert(queue);
                self.tally.count("jobs purged", done);
            }
            OperatorAction::Move { from, to } => {
                let target = to.map(|to| QUEUES[to].name);
                let done = self.search_front(QUEUES[from].name, SearchAction::Move(target))?;
                let targets = if let Some(to) = to { vec![to] } else { (0..QUEUES.len()).collect() };
                if done > 0 {
                    for to in targets.into_iter().filter(|to| *to != from) {
                        self.job_model.moved(from, to);
                    }
                }
                self.job_model.operated.insert(from);
                self.tally.count("jobs moved", done);
            }
            OperatorAction::Delete { queue } => {
                if let Ok(count) = self.gateway().hub.broker_mut().delete_queue(QUEUES[queue].name) {
                    self.job_model.removed(queue, count, true);
                    self.tally.count("queues deleted", 1);
                }
            }
        }
        let now = self.gateway().now();
        self.gateway().hub.finish_turn(now);
        Ok(())
    }

    /// Purges or moves the first page of a queue, and returns how many messages that were. The clients go on
    /// while the page is read.
    fn search_front(&mut self, queue: &str, action: SearchAction<'_>) -> Result<u64, String> {
        for _ in 0..PAGE_ROUNDS_MAX {
            let now = self.gateway().now();
            let hub = &mut self.gateway().hub;
            let step = commands::search_front(hub.broker_mut(), queue, action, now);
            hub.finish_turn(now);
            if let Some(done) = step {
                return Ok(done);
            }
            self.round(Pace::Full)?;
        }
        Ok(0)
    }

    // The end of a run.

    /// The workers drain all queues. The first one decides the prepared transactions.
    pub(super) fn finish_work(&mut self) -> CheckResult {
        let returned = self.search_front(DURABLE_DEAD_LETTERS, SearchAction::Move(None))?;
        self.tally.count("dead letters returned to the durable subscription", returned);
        for number in 0..self.workers.len() {
            if self.workers[number].wire.is_none() {
                self.connect_worker(number)?;
            }
            let worker = &mut self.workers[number];
            worker.acks_at_once = true;
            worker.stalled = false;
            worker.take_everything(number, &mut self.job_model);
            if number == DURABLE_WORKER && worker.is_open() {
                worker.subscribe_durably(&mut self.model);
            }
        }
        let open = self.job_model.undecided();
        for tx in open {
            let commit = tx % 2 == 0;
            self.workers[0].decide(tx, commit, &mut self.job_model);
        }
        Ok(())
    }

    /// Nothing is left to be done for any worker.
    pub(super) fn work_is_done(&self) -> bool {
        self.job_model.undecided().is_empty() && self.workers.iter().all(|worker| !worker.has_requests())
    }

    pub(super) fn check_work(&mut self) -> CheckResult {
        if !self.work_is_done() {
            let workers: Vec<String> = self.workers.iter().map(|worker| worker.describe()).collect();
            let open: Vec<_> =
                self.job_model.undecided().iter().map(|tx| self.job_model.txs[*tx].clone()).collect();
            return Err(format!("workers are stuck: {workers:?}, undecided: {open:?}"));
        }
        self.job_model.check_all_taken()?;
        let became = |to: u8| self.job_model.txs.iter().filter(|tx| tx.possible == to).count() as u64;
        self.tally.count("jobs sent", self.job_model.jobs.len() as u64);
        self.tally.count("jobs taken", self.job_model.taken);
        self.tally.count("transactions done", became(DONE));
        self.tally.count("transactions without effect", became(NOTHING));
        Ok(())
    }
}
