//! A machine that runs the real program: its disk, its clock and its configuration, across restarts.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidegate_model::status::LedgerCounts;
use tidegate_model::time::{ClockState, DATE_MIN, StartupClocks, SystemDate};
use tidegate_model::{Message, Mono, Wall};
use tidegate_settings::{Environment, FlagOverrides, Settings};
use tidegate_store::simulation::{InlineStore, SimMedia};

use super::disk::{self, Disks};
use super::link::LinkFaults;
use super::net::{Host, Net};
use super::process::Process;
use super::{Random, SECOND};

/// The true date when a run begins.
pub const DATE_AT_START: u64 = DATE_MIN.0 + 400 * 86_400_000;
/// The date that systemd gives a machine without a clock: eight months earlier.
pub const DATE_OF_SYSTEMD: u64 = DATE_AT_START - 240 * 86_400_000;
/// So small that checkpoints happen in every run.
const WAL_BYTES: u64 = 512 << 10;
/// So small that backlogs are read back from the disk.
const WINDOW_BYTES: u32 = 32 << 10;

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// SIGTERM.
    Orderly,
    Kill,
    /// After so many more operations of the disk, or after a second.
    PowerCut(u64),
}

/// What the machine's clock shows after a boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clock {
    /// The true date.
    Battery,
    /// An old date, and the system says that it is not synchronized.
    Timesyncd,
    /// An old date, and nothing says so.
    Unmarked,
}

/// The system's date minus the true one, in one boot of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DateError {
    pub boot: u64,
    pub millis: i64,
}

/// What a process has counted since its start.
#[derive(Default)]
pub struct Counters {
    /// Of its first bridge.
    pub ledger: LedgerCounts,
    /// Messages that have expired in any queue, link or pack.
    pub expired: u64,
    pub expired_by_queue: BTreeMap<String, u64>,
    /// New messages that each queue has dropped for lack of room.
    pub dropped_by_queue: BTreeMap<String, u64>,
    /// Messages that found no room among the retained ones.
    pub not_retained: u64,
}

impl Counters {
    pub fn of(process: &Process, net: &Net) -> Self {
        let hub = process.hub();
        let broker = hub.broker();
        let bridge = broker.bridges(process.now(net).wall).next();
        let by_queue = broker.queues().map(|queue| (queue.name.to_string(), queue.counters.expired));
        let dropped = broker.queues().map(|queue| (queue.name.to_string(), queue.counters.dropped_new));
        Self {
            ledger: bridge.map(|bridge| bridge.ledger).unwrap_or_default(),
            expired: broker.stats().dropped_expired + broker.stats().expired_in_bridge,
            expired_by_queue: by_queue.collect(),
            dropped_by_queue: dropped.collect(),
            not_retained: broker.stats().retained_rejected,
        }
    }
}

pub struct Gateway {
    pub host: Host,
    /// `None`: it is down.
    pub process: Option<Process>,
    /// Those of each process at its end, until somebody takes them.
    pub last_counters: Vec<Counters>,
    /// How the last process has ended.
    pub last_end: Option<End>,
    pub faults: LinkFaults,
    /// The last backup is restored before the next process starts.
    pub restores: bool,
    /// The store is deleted before the next process starts.
    pub empties: bool,
    /// The time of the last boot or restore. The gateway may have missed some of the time before it.
    pub counts_time_since: u64,
    settings: Settings,
    disks: Disks,
    backup: Option<Arc<SimMedia>>,
    random: Random,
    clock: Clock,
    /// The system's date minus the true one, in milliseconds.
    date_error: i64,
    is_synchronized: bool,
    boots: u64,
    /// `None`: it has no power.
    booted: Option<u64>,
    /// How the process is about to end, the deadline for that, and the downtime that follows.
    ending: Option<(End, u64, u64)>,
    start_at: u64,
}

impl Gateway {
    pub fn new(host: Host, settings: Settings, clock: Clock, random: Random) -> Self {
        let disks = Disks::new(disk::options(&settings.limits));
        Self {
            host,
            process: None,
            last_counters: Vec::new(),
            last_end: None,
            faults: LinkFaults::default(),
            settings,
            disks,
            backup: None,
            restores: false,
            empties: false,
            counts_time_since: 0,
            random,
            clock,
            date_error: 0,
            is_synchronized: false,
            boots: 0,
            booted: None,
            ending: None,
            start_at: 0,
        }
    }

    /// It runs, and is not about to end.
    pub fn is_running(&self) -> bool {
        self.process.is_some() && self.ending.is_none()
    }

    /// Reloads a changed configuration. Only bridges take effect without a restart.
    pub fn reload(&mut self, settings: Settings) {
        self.settings = settings;
        if let Some(process) = &mut self.process {
            process.reload(self.settings.bridges.clone());
        }
    }

    /// The system's date becomes the true one, plus `error_millis`.
    pub fn set_date(&mut self, error_millis: i64) {
        self.date_error = error_millis;
        self.is_synchronized = true;
    }

    pub fn date_error(&self) -> DateError {
        DateError { boot: self.boots, millis: self.date_error }
    }

    /// Ends a process that [is running](Self::is_running). The next one starts `micros` later.
    pub fn end(&mut self, how: End, micros: u64, net: &Net) {
        match how {
            End::Orderly => self.process.as_mut().unwrap().begin_stop(net),
            End::PowerCut(operations) => self.disks.own.cut_power_after(operations),
            End::Kill => {}
        }
        self.ending = Some((how, net.now + if how == End::Kill { 0 } else { SECOND }, micros));
    }

    /// `tidegate store backup`, of a process that [is running](Self::is_running).
    pub fn back_up(&mut self) {
        let store = &mut self.process.as_mut().unwrap().store;
        self.backup = Some(store.back_up(&self.disks.options).unwrap());
    }

    /// The messages that a kill would leave on the disk, in all queues but that of the client `except`.
    /// Only a running process knows that queue.
    pub fn stored_messages(&self, except: Option<&str>) -> Vec<Message> {
        let skipped = except.and_then(|name| {
            let hub = self.process.as_ref().unwrap().hub();
            hub.broker().queues().find(|queue| queue.name == name)?.id
        });
        let copy = Disks::holding(self.disks.own.after_kill(), self.disks.options.clone());
        let (mut store, recovered) = copy.open().unwrap();
        let queues = recovered.queues.iter().filter(|queue| Some(queue.queue) != skipped);
        queues.flat_map(|queue| disk::read_queue(&mut store, queue).unwrap().unwrap()).collect()
    }

    pub fn next_deadline(&self) -> u64 {
        let Some(process) = &self.process else { return self.start_at };
        self.ending.iter().map(|(_, at, _)| *at).fold(process.next_deadline(), u64::min)
    }

    pub fn step(&mut self, net: &mut Net) {
        if self.process.is_none() && self.start_at <= net.now {
            self.start(net);
        }
        let date = self.date(net);
        let Some(process) = &mut self.process else { return };
        process.step(net, date, &mut self.faults);
        let is_off = self.disks.own.is_off();
        assert!(
            is_off || process.failure.is_none(),
            "the store failed on a good disk: {:?}",
            process.failure
        );
        let is_due = |(_, at, _): &mut (End, u64, u64)| is_off || *at <= net.now || process.may_finish_stop();
        if let Some((how, _, micros)) = self.ending.take_if(is_due) {
            self.finish(how, net);
            self.start_at = net.now + micros;
        }
    }

    fn date(&self, net: &Net) -> SystemDate {
        let date = Wall((DATE_AT_START + net.now / 1000).saturating_add_signed(self.date_error));
        let state = match self.clock {
            Clock::Unmarked => ClockState::Unknown,
            Clock::Timesyncd if !self.is_synchronized => ClockState::Unsynchronized,
            Clock::Timesyncd | Clock::Battery => ClockState::Confirmed,
        };
        SystemDate { date, state }
    }

    fn start(&mut self, net: &mut Net) {
        if self.booted.is_none() || self.restores {
            self.counts_time_since = net.now;
        }
        if self.booted.is_none() {
            let old = DATE_OF_SYSTEMD as i64 - (DATE_AT_START + net.now / 1000) as i64;
            self.date_error = if self.clock == Clock::Battery { 0 } else { old };
            self.boots += 1;
            self.is_synchronized = false;
        }
        let uptime_millis = (net.now - *self.booted.get_or_insert(net.now)) / 1000;
        if std::mem::take(&mut self.restores) {
            self.disks.own =
                InlineStore::restore(self.backup.as_ref().unwrap(), &self.disks.options).unwrap();
        }
        if std::mem::take(&mut self.empties) {
            self.disks = Disks::new(disk::options(&self.settings.limits));
        }
        let opened = self.disks.open().unwrap();
        let clocks =
            StartupClocks { mono: Mono(0), system: self.date(net), boot_id: self.boots, uptime_millis };
        let random = Random(self.random.number());
        let process = Process::start((self.host, net), self.settings.clone(), opened, clocks, random);
        self.process = Some(process);
    }

    fn finish(&mut self, how: End, net: &mut Net) {
        super::trace(net.now, self.host, format_args!("the process ends: {how:?}"));
        let mut process = self.process.take().unwrap();
        if how == End::Orderly {
            process.finish_stop(net);
        }
        process.hub().broker().check();
        self.last_counters.push(Counters::of(&process, net));
        self.last_end = Some(how);
        net.stop(self.host, process.sockets().collect::<Vec<_>>(), !matches!(how, End::PowerCut(_)));
        if how == End::Orderly {
            assert!(process.store.close().unwrap(), "the disk has room");
        }
        if let End::PowerCut(_) = how {
            self.booted = None;
            self.disks.lose_power(&mut self.random);
        } else {
            self.disks.kill();
        }
    }
}

/// Reads a configuration as the program does, and makes its limits small.
pub fn load(config: &str) -> Settings {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tidegate.toml");
    std::fs::write(&file, config).unwrap();
    let loaded = tidegate_settings::load(Some(&file), &Environment::default(), &FlagOverrides::default());
    let mut settings = loaded.unwrap_or_else(|error| panic!("{error}\n{config}")).settings;
    let limits = &mut settings.limits;
    limits.wal_bytes = WAL_BYTES;
    limits.queue_window_bytes_max = WINDOW_BYTES;
    limits.packet_bytes_max = WAL_BYTES as u32 / 4;
    limits.store_queue_bytes_max = WAL_BYTES;
    limits.store_cache_bytes = 1 << 20;
    limits.disk_reserve_bytes = 0;
    settings
}
