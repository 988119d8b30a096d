//! One process of the gateway: the hub and the store, with the driver's order of calls and without its
//! sockets and threads.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use bytes::Bytes;
use tidegate_broker::Broker;
use tidegate_model::limits::QueueRule;
use tidegate_model::memory::{Charge, Pool};
use tidegate_model::storage::RowSpace;
use tidegate_model::time::StartupClocks;
use tidegate_model::{
    AckHold, BrokerConfig, Message, Mono, Now, Overflow, QueueId, QueueLimits, RecoveredState, Timeline,
};
use tidegate_net::hub::Hub;
use tidegate_store::StoreOptions;
use tidegate_store::simulation::{InlineStore, SimMedia};

use super::action::Pace;
use super::card;
use super::jobs::JOBS_FROM;
use super::jobs::audit::StoredJobs;
use super::jobs::transaction::PREPARED_TIMEOUT_SECS;
use super::queues;
use super::roles::{BOUNDED_MESSAGES_MAX, LOSSY_MESSAGES_MAX};
use super::rules::rules;
use super::topics::Number;
use crate::kit::commands::number;
use crate::kit::disk::{self, Disks, NotStarted};
use crate::kit::{CheckResult, hub};

/// How long a batch that nobody waits for may linger, in microseconds.
const LINGER_MICROS: u64 = 500_000;
/// Time between two disk checks, in microseconds.
const DISK_CHECK_MICROS: u64 = 5_000_000;
/// A batch with more memory is submitted before the round ends, because the WAL is small.
const BATCH_BYTES_HIGH: u64 = 4 << 10;

/// How large messages may be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scale {
    /// A few messages reach every limit.
    #[default]
    Small,
    /// Some are stored in several pieces.
    Large,
    /// One message nearly fills a record of the write-ahead log, so many steps of the broker exceed one.
    Oversize,
}

impl Scale {
    /// The factor for all limits that bound a single message.
    pub fn factor(self) -> u32 {
        match self {
            Self::Small => 1,
            Self::Large => 20,
            Self::Oversize => 5,
        }
    }

    /// Disks with an empty store for the limits of this scale.
    pub fn disks(self) -> Disks {
        static EMPTY: [OnceLock<Vec<u8>>; 3] = [const { OnceLock::new() }; 3];
        // This bound is so low that selectors cause segments to be repacked.
        let options = StoreOptions { settled_runs_max: 4, ..disk::options(&limits(self)) };
        // A store keeps the ballast that it was created with. A small one leaves a large step without room.
        let queue_bytes_max = if self == Self::Oversize { 4 << 10 } else { options.queue_bytes_max };
        let create = || Disks::new(StoreOptions { queue_bytes_max, ..options.clone() }).own.image();
        let image = EMPTY[self as usize].get_or_init(create);
        Disks::holding(SimMedia::from_image(image.clone()), options)
    }
}

/// Limits so small that everything that happens at a limit happens all the time.
pub fn limits(scale: Scale) -> BrokerConfig {
    let factor = scale.factor();
    let wide = u64::from(factor);
    let bounded =
        |messages, overflow| QueueLimits { messages_max: Some(messages), overflow, ..QueueLimits::default() };
    let rule = |pattern: &str, limits| QueueRule { client_pattern: pattern.into(), limits };
    let is_oversize = scale == Scale::Oversize;
    BrokerConfig {
        packet_bytes_max: (8 << 10) * factor,
        packet_bytes_before_login_max: 2 << 10,
        receive_max: 12,
        inflight_messages_max: 6,
        inflight_bytes_max: if is_oversize { 96 << 10 } else { 6 << 10 },
        queue_memory_bytes_max: (32 << 10) * wide,
        queue_window_bytes_max: 8 << 10,
        queue_rules: vec![
            rule("bounded-*", bounded(BOUNDED_MESSAGES_MAX, Overflow::Reject)),
            rule("lossy-*", bounded(LOSSY_MESSAGES_MAX, Overflow::DropHead)),
        ],
        outbox_high_bytes: 2 << 10,
        outbox_bytes_max: (5 << 10) * factor,
        outboxes_bytes_max: (64 << 10) * wide,
        read_buffers_bytes_max: (48 << 10) * wide,
        store_queue_bytes_max: (48 << 10) * wide,
        wal_bytes: if is_oversize { 64 << 10 } else { (64 << 10) * wide },
        named_queues_max: 12,
        queue_defs: queues::definitions(),
        transaction_actions_max: 12,
        transaction_bytes_max: (6 << 10) * wide,
        transactions_bytes_max: (12 << 10) * wide,
        prepared_transactions_max: 5,
        prepared_timeout_secs: Some(PREPARED_TIMEOUT_SECS),
        store_cache_bytes: 1 << 20,
        disk_reserve_bytes: 0,
        ..BrokerConfig::default()
    }
}

/// How the gateway is configured.
#[derive(Clone, Copy, Debug, Default)]
pub struct Setup {
    pub scale: Scale,
    /// `durability.hold`. `None`: `"0ms"`.
    pub hold: Option<AckHold>,
    /// Transactions have their default limits.
    pub long_transactions: bool,
    /// Some topics have rules.
    pub rules: bool,
    /// Some queues have their backlogs on the card.
    pub has_card: bool,
    /// The pools of memory are nearly used up.
    pub has_full_pools: bool,
    /// The `redelivery_delay` of each definition.
    pub delay_millis: u64,
    /// Planted fault: early acknowledgements go on while the disk stalls.
    pub trusts_disk: bool,
}

pub struct Gateway {
    limits: BrokerConfig,
    pub hub: Hub,
    pub store: InlineStore,
    timeline: Timeline,
    pub mono: u64,
    pub failure: Option<String>,
    waiting_since: Option<u64>,
    disk_checked_at: u64,
    /// Memory taken from the pools to fill them.
    _charges: Vec<Charge>,
}

/// What the store held at the start.
#[derive(Debug, Default)]
pub struct Content {
    /// By name: a client identifier or a shared subscription.
    pub queues: BTreeMap<String, Vec<Number>>,
    /// By topic.
    pub retained: BTreeMap<String, Number>,
    /// Topic messages of committed transactions that have not reached their queues yet.
    pub moving: Vec<Number>,
    /// Jobs, and transactions that are prepared.
    pub stored: StoredJobs,
}

/// The queues in which committed transactions hold messages that they have not moved yet.
fn moving(recovered: &RecoveredState) -> Vec<QueueId> {
    let rows = recovered.rows.iter().filter(|row| row.0 == RowSpace::Moving);
    rows.filter_map(|(_, key, _)| Some(QueueId(u32::from_be_bytes(*key.first_chunk()?)))).collect()
}

fn content(
    broker: &Broker,
    mut scanned: BTreeMap<QueueId, Vec<Number>>,
    retained: BTreeMap<String, Number>,
    moving: &[QueueId],
) -> Content {
    let mut content = Content { retained, ..Content::default() };
    for id in moving {
        let all = scanned.remove(id).unwrap_or_default();
        let (jobs, numbers): (Vec<u64>, Vec<u64>) = all.into_iter().partition(|n| *n >= JOBS_FROM);
        content.stored.moving.extend(jobs);
        content.moving.extend(numbers);
    }
    for queue in broker.queues() {
        let Some(id) = queue.id else { continue };
        let all = scanned.remove(&id).unwrap_or_default();
        let (jobs, numbers): (Vec<u64>, Vec<u64>) = all.into_iter().partition(|n| *n >= JOBS_FROM);
        content.stored.queues.insert(queue.name.to_owned(), jobs);
        content.queues.insert(queue.name.to_owned(), numbers);
    }
    content.stored.prepared = broker.prepared_transactions().map(|open| open.xid.into_string()).collect();
    content
}

impl Gateway {
    /// Opens the store, compares its counters with a full scan, and restores the broker.
    pub fn start(
        disks: &Disks,
        clocks: StartupClocks,
        seed: u64,
        setup: Setup,
    ) -> Result<(Self, Content), NotStarted> {
        let (mut store, recovered) = disks.open().map_err(NotStarted::Store)?;
        let scanned = match scan(&mut store, &recovered)? {
            Some(all) => all,
            None => scan_copies(disks)?,
        };
        let retained = retained(&recovered)?;
        let moving = moving(&recovered);
        let mut limits = BrokerConfig { hold: setup.hold.unwrap_or(AckHold::OFF), ..limits(setup.scale) };
        if setup.long_transactions {
            let usual = BrokerConfig::default();
            limits.transaction_actions_max = usual.transaction_actions_max;
            limits.transaction_bytes_max = usual.transaction_bytes_max;
            limits.transactions_bytes_max = usual.transactions_bytes_max;
        }
        if setup.rules {
            limits.topic_rules = rules();
        }
        for def in &mut limits.queue_defs {
            def.redelivery_delay_millis = setup.delay_millis;
        }
        if setup.has_card {
            card::place_queues(&mut limits);
        }
        let mut broker = Broker::new(limits.clone(), seed);
        // This write-ahead log is smaller than the configuration allows, so its parts shrink with it.
        let part_bytes_min = match seed % 3 {
            0 => 1,
            // As if every loop of the broker had forgotten its split point.
            1 if setup.scale == Scale::Oversize => u64::MAX,
            _ => limits.wal_bytes / 16,
        };
        broker.split_every(part_bytes_min);
        if setup.trusts_disk {
            broker.trust_disk();
        }
        let timeline = broker.resume_time(&recovered, clocks);
        let restored = broker.restore(recovered, timeline.at(Mono(0)));
        restored.map_err(|error| NotStarted::Bad(format!("the store's rows: {error}")))?;
        if !seed.is_multiple_of(8) {
            broker.spend_free_commits(timeline.at(Mono(0)));
        }
        broker.check();
        let content = content(&broker, scanned, retained, &moving);
        if setup.rules {
            broker.prepare_links(&[super::topics::keep_qos0::bridge_session()], timeline.at(Mono(0)));
        }
        let charges = if setup.has_full_pools { fill_pools(&broker) } else { Vec::new() };
        let hub = Hub::new(broker, limits.clone());
        let gateway = Self {
            limits,
            hub,
            store,
            timeline,
            mono: 0,
            failure: None,
            waiting_since: None,
            disk_checked_at: 0,
            _charges: charges,
        };
        Ok((gateway, content))
    }

    pub fn now(&self) -> Now {
        self.timeline.at(Mono(self.mono))
    }

    /// Some message waits for the end of its `redelivery_delay`.
    pub fn has_delayed(&self) -> bool {
        self.hub.broker().queues().any(|queue| queue.delayed > 0)
    }

    /// The store is so far behind that nothing may be read.
    pub fn store_queue_is_full(&self) -> bool {
        self.store.pending_memory() > self.limits.store_queue_bytes_max || self.hub.pending_acks_are_full()
    }

    /// Hands the round's operations to the store, then the page requests.
    pub fn submit(&mut self) {
        let now = self.now();
        hub::submit(&mut self.hub, &mut self.store, now);
        if self.hub.take_hurry() {
            self.store.hurry();
        }
    }

    /// Submits the batch if it is large.
    pub fn submit_if_large(&mut self) {
        if self.hub.broker().batch_memory() as u64 > BATCH_BYTES_HIGH {
            self.submit();
        }
    }

    /// Handles the deadlines that are due.
    pub fn tick(&mut self) {
        let now = self.now();
        // More than a few turns in a row would mean that a deadline never goes away.
        for _ in 0..8 {
            if self.hub.next_deadline().is_none_or(|at| at > now.mono) {
                return;
            }
            self.hub.tick(now);
            self.submit_if_large();
        }
    }

    /// The store's part of a round.
    pub fn work(&mut self, pace: Pace) {
        if self.mono >= self.disk_checked_at + DISK_CHECK_MICROS && pace != Pace::Stalled {
            self.disk_checked_at = self.mono;
            self.store.check_disk();
        }
        if pace != Pace::Stalled {
            let lingers = self.waiting_since.is_some_and(|since| self.mono >= since + LINGER_MICROS);
            self.store.turn(lingers || pace == Pace::Full);
            self.store.serve_loads();
        }
        match pace {
            Pace::Slow(writes) => self.store.run_checkpoint(Some(writes)),
            Pace::Full => self.store.run_checkpoint(None),
            Pace::Stalled | Pace::Commit => {}
        }
        if pace == Pace::Full {
            self.store.turn(true);
            self.store.serve_loads();
            self.store.run_checkpoint(None);
        }
        if self.store.has_work() {
            self.waiting_since.get_or_insert(self.mono);
        } else {
            self.waiting_since = None;
        }
    }

    /// Carries the store's answers to the broker.
    pub fn handle_store_events(&mut self) {
        let now = self.now();
        hub::handle_store_events(&mut self.hub, &self.store, &mut self.failure, now);
    }

    /// Checks the memory bounds and the broker's counters.
    pub fn check(&self) -> CheckResult {
        self.hub.broker().check();
        let limits = &self.limits;
        let gauges = self.hub.broker().gauges();
        let (outboxes, reads) = self.hub.buffered();
        // One turn may add a read and a message of the largest size.
        let turn = (8 << 10) + u64::from(limits.packet_bytes_max);
        let connections = self.hub.connections() as u64;
        // One message is always allowed, however large.
        let most = u64::from(limits.inflight_bytes_max.max(limits.packet_bytes_max));
        // Workers that hold several large jobs reach the total's "deliveries beyond the windows": four packets.
        // Its floor of 1 MiB is left out, since these messages are too small to reach it.
        let holds_large_jobs = limits.inflight_bytes_max > limits.packet_bytes_max;
        let overshoot = if holds_large_jobs { 4 * u64::from(limits.packet_bytes_max) } else { turn };
        let bounds = [
            ("queued messages", gauges.queue_memory as u64, limits.queue_memory_bytes_max + overshoot),
            ("outboxes", outboxes, limits.outboxes_bytes_max + connections * most),
            ("partly received packets", reads, limits.read_buffers_bytes_max + turn),
            ("waiting for the store", self.store.pending_memory(), limits.store_queue_bytes_max + 2 * turn),
        ];
        match bounds.iter().find(|(_, used, max)| used > max) {
            Some((what, used, max)) => Err(format!("{what}: {used} bytes, {max} are the most")),
            None => Ok(()),
        }
    }
}

/// No table of deliveries may grow, and no queue gets room for more redelivery counts than it always has.
fn fill_pools(broker: &Broker) -> Vec<Charge> {
    let take = |pool: &Pool, bytes: u64| {
        let mut charge = pool.charge();
        charge.set(bytes as usize);
        charge
    };
    let pools = broker.pools();
    let limits = broker.limits();
    vec![
        take(&pools.deliveries, limits.session_state_bytes_max),
        take(&pools.subscriptions, limits.subscriptions_bytes_max / 2),
    ]
}

fn retained(recovered: &RecoveredState) -> Result<BTreeMap<String, Number>, NotStarted> {
    let mut all = BTreeMap::new();
    for (_, key, value) in recovered.rows.iter().filter(|row| row.0 == RowSpace::Retained) {
        let topic = String::from_utf8_lossy(key).into_owned();
        let message = Message::decode(&Bytes::copy_from_slice(value)).ok();
        let n = message.and_then(|message| number(message.payload()));
        all.insert(
            topic,
            n.ok_or_else(|| NotStarted::Bad("a retained message that nobody sent".to_owned()))?,
        );
    }
    Ok(all)
}

/// Messages by their queues.
type Scanned = BTreeMap<QueueId, Vec<Number>>;

/// Reads every queue and compares it with the counts from recovery. `None`: a backlog file is missing.
fn scan(store: &mut InlineStore, recovered: &RecoveredState) -> Result<Option<Scanned>, NotStarted> {
    let mut all = BTreeMap::new();
    let mut is_unavailable = false;
    for queue in &recovered.queues {
        match disk::read_queue(store, queue)? {
            // The deletion of a retained value has no number.
            Some(read) => {
                drop(all.insert(queue.queue, read.iter().filter_map(|one| number(one.payload())).collect()))
            }
            None => is_unavailable = true,
        }
    }
    Ok((!is_unavailable).then_some(all))
}

/// The same on copies of all files, with the missing one put back.
fn scan_copies(disks: &Disks) -> Result<Scanned, NotStarted> {
    let (mut store, recovered) = card::with_right_file(disks).open().map_err(NotStarted::Store)?;
    scan(&mut store, &recovered)?
        .ok_or_else(|| NotStarted::Bad(format!("the right file is not opened: {:?}", store.backlogs())))
}
