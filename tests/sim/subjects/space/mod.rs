//! Small disks, on the real store: all overflow policies, priorities, `disk_part`, expiry, stalled clients
//! and a second file together. Another program fills a disk now and then, once or without pause, and the
//! process is killed.
//!
//! Each file stays within its bound. A message is dropped only where the rule names it, and is counted. No
//! queue is stuck, and publishers are accepted again once the backlogs have left, also on a disk that stays
//! full.
//!
//! `TIDEGATE_SIM_SPACE_SEEDS=n` runs so many seeds.

mod leftovers;
mod restarts;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidegate_model::limits::{BacklogFile, QueueRule};
use tidegate_model::{
    BrokerConfig, Capacity, ClientCommand, ClientEvent, ConnId, DeliveryId, Durability, MessageHead,
    Overflow, PublishOutcome, QueueLimits, SessionExpiry, StoreEvent, TopicRule,
};
use tidegate_store::simulation::SimMedia;

use crate::kit::core::{Core, START, small_store};
use crate::kit::disk::{self, Disks};
use crate::kit::{Random, Tally, commands, seeds};

const SEEDS_DEFAULT: u64 = 8;
const PHASES: u32 = 14;
/// Times that the queues are filled and drained on a disk that another program keeps full.
const ROUNDS: u32 = 4;
const MESSAGES_PER_PHASE: u32 = 120;
/// The least that `store.ring` allows. It sets the space that a file keeps for deleting on a full disk.
const WAL_BYTES: u64 = 1 << 20;
/// How far a file may exceed its bound.
const EXCESS_BYTES_MAX: u64 = 256 << 10;
const PUBLISHER: ConnId = ConnId(1);
const TOPICS: [&str; 6] = ["bulk", "bulk", "bulk", "plain", "plain", "alarm"];
/// Names and topics. The last one's session ends with its connection.
const CONSUMERS: [(&str, &[&str]); 6] = [
    ("$bridge/dc:high", &["alarm"]),
    // Before the bridge's own name, whose queue rule would hold for it too.
    ("$bridge/dc:low", &["bulk"]),
    ("$bridge/dc", &["plain"]),
    ("logger", &["bulk", "plain", "alarm"]),
    ("panel", &["plain"]),
    ("dashboard", &["bulk", "plain"]),
];
const DASHBOARD: usize = CONSUMERS.len() - 1;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Pace {
    #[default]
    KeepsUp,
    Slow,
    Stalled,
    Offline,
}

#[derive(Debug, Default)]
struct Consumer {
    conn: Option<ConnId>,
    pace: Pace,
    in_flight: Vec<(DeliveryId, u64)>,
    /// Acknowledged messages on its topics.
    promised: u64,
    taken: BTreeSet<u64>,
    /// Dropped or expired in earlier processes.
    gone: u64,
    /// Drops of this process that were checked: at the head, and of new messages.
    checked: (u64, u64),
}

struct Site {
    random: Random,
    limits: BrokerConfig,
    disks: Disks,
    core: Core,
    consumers: [Consumer; CONSUMERS.len()],
    conns: u64,
    sent: u64,
    /// Topics of the messages that have no answer yet.
    unanswered: BTreeMap<u16, &'static str>,
    /// How full the store's own file and the card have been in this phase and the one before.
    fullest: [[u8; 2]; 2],
    percent: [u8; 2],
    /// Whether the store has last reported each file as full, however little of its room is in use.
    is_full: [bool; 2],
    tally: Tally,
}

fn draw_limits(random: &mut Random) -> BrokerConfig {
    let policies =
        [Overflow::Reject, Overflow::Block, Overflow::DropTail, Overflow::DropHead, Overflow::DropHead];
    let mut rule = |name: &str| {
        let overflow = *random.pick(&policies);
        let backlog = random.one_in(3).then_some(0);
        QueueRule {
            client_pattern: name.into(),
            limits: QueueLimits { overflow, backlog, ..QueueLimits::default() },
        }
    };
    let queue_rules = CONSUMERS[..DASHBOARD].iter().map(|(name, _)| rule(name)).collect();
    let disk_part = if random.one_in(2) { 100 } else { 50 + random.below(40) as u8 };
    let disk_bytes_max = Some((4 << 20) + random.below(2 << 20));
    BrokerConfig {
        queue_rules,
        topic_rules: vec![TopicRule { filter: "bulk".into(), durability: Durability::Sync, disk_part }],
        backlogs: vec![BacklogFile { name: "card".into(), path: "/card/backlog.db".into(), disk_bytes_max }],
        stalled_sessions_give_way: random.one_in(2),
        disk_bytes_max: Some((5 << 20) + random.below(3 << 20)),
        disk_reserve_bytes: random.below(2) << 20,
        wal_bytes: WAL_BYTES,
        store_queue_bytes_max: 128 << 10,
        queue_memory_bytes_max: 2 << 20,
        inflight_bytes_max: 64 << 10,
        ..small_store()
    }
}

impl Site {
    fn new(random: Random, limits: BrokerConfig) -> Self {
        let mut disks = Disks::new(disk::options(&limits));
        disks.add_card().disk_bytes_max = limits.backlogs[0].disk_bytes_max;
        let core = Core::start(&disks, &limits, 1, START);
        let (consumers, unanswered, fullest, percent, is_full, tally) = Default::default();
        let mut site = Self {
            random,
            limits,
            disks,
            core,
            consumers,
            conns: 1,
            sent: 0,
            unanswered,
            fullest,
            percent,
            is_full,
            tally,
        };
        site.connect_all();
        site
    }

    fn connect_all(&mut self) {
        self.core.connect(PUBLISHER, "device", SessionExpiry::WithConnection, 20);
        for at in 0..CONSUMERS.len() {
            self.set_pace(at, Pace::KeepsUp);
        }
        self.finish_store_work();
    }

    fn set_pace(&mut self, at: usize, pace: Pace) {
        let (name, topics) = CONSUMERS[at];
        // A bridge stays attached through an outage.
        let pace = if pace == Pace::Offline && (name.starts_with('$') || at == DASHBOARD) {
            Pace::Stalled
        } else {
            pace
        };
        self.consumers[at].pace = pace;
        match (self.consumers[at].conn, pace) {
            (Some(conn), Pace::Offline) => {
                self.core.send(conn, ClientCommand::Lost);
                self.consumers[at].conn = None;
                self.consumers[at].in_flight = vec![];
            }
            (Some(_), _) | (None, Pace::Offline) => {}
            (None, _) => {
                self.conns += 1;
                let conn = ConnId(self.conns);
                self.consumers[at].conn = Some(conn);
                let expiry =
                    if at == DASHBOARD { SessionExpiry::WithConnection } else { SessionExpiry::Never };
                self.core.connect(conn, name, expiry, 20);
                self.core.subscribe(conn, topics);
            }
        }
    }

    fn publish(&mut self, topic: &'static str, bytes: u64, life_secs: Option<u64>) {
        self.sent += 1;
        let mut payload = self.sent.to_le_bytes().to_vec();
        let is_noise = !self.random.one_in(8);
        for _ in 0..bytes / 4 {
            payload.extend(if is_noise { self.random.below(1 << 32) as u32 } else { 0 }.to_le_bytes())
        }
        let expires = life_secs.map(|seconds| self.core.now.wall.plus_secs(seconds));
        let head = MessageHead { expires, ..commands::head(self.core.now) };
        self.unanswered.insert(self.sent as u16, topic);
        self.core.send(PUBLISHER, commands::publish(self.sent as u16, topic, &payload, head));
    }

    /// A tenth of a second: consumers acknowledge, and the store does all of its work or a part.
    fn round(&mut self, all: bool) {
        self.core.advance_clock(100);
        for consumer in &mut self.consumers {
            let most = match consumer.pace {
                Pace::KeepsUp => consumer.in_flight.len(),
                Pace::Slow => consumer.in_flight.len().min(self.random.one_in(3).into()),
                Pace::Stalled | Pace::Offline => 0,
            };
            for (delivery, number) in consumer.in_flight.drain(..most) {
                assert!(consumer.taken.last() < Some(&number), "{number} is out of order");
                consumer.taken.insert(number);
                self.core.send(consumer.conn.unwrap(), commands::settle(delivery));
            }
        }
        self.core.broker.tick(self.core.now);
        self.turn(all);
        if self.core.now.mono.as_millis().is_multiple_of(5000) {
            self.core.store.check_disk();
            self.core.store.idle();
        }
    }

    fn turn(&mut self, all: bool) {
        self.core.submit();
        for (conn, event) in self.core.take_events() {
            self.handle(conn, event);
        }
        let is_behind = self.core.store.pending_memory() > self.limits.store_queue_bytes_max / 2;
        if all || is_behind || self.random.one_in(2) {
            self.core.store.turn(all || self.random.one_in(2));
            self.core.store.serve_loads();
        }
        if all || is_behind || self.random.one_in(3) {
            self.core.store.run_checkpoint(None);
        }
        self.core.handle_store_events(|event| {
            match event {
                StoreEvent::Room(file, Some(room)) => {
                    self.percent[usize::from(file.is_some())] = room.percent()
                }
                // Somebody else has filled the disk, which may be before the store reports less room.
                StoreEvent::Capacity(capacity) => self.is_full[0] = *capacity == Capacity::Full,
                StoreEvent::Backlog(_, capacity) => self.is_full[1] = *capacity == Capacity::Full,
                StoreEvent::Failed(why) => panic!("{why}"),
                _ => {}
            }
            for file in 0..2 {
                let percent = if self.is_full[file] { 100 } else { self.percent[file] };
                self.fullest[0][file] = self.fullest[0][file].max(percent);
            }
        });
        self.check();
    }

    fn handle(&mut self, conn: ConnId, event: ClientEvent) {
        let at = self.consumers.iter().position(|consumer| consumer.conn == Some(conn));
        match (event, at) {
            (ClientEvent::Deliver(delivery), Some(at)) => {
                let number = u64::from_le_bytes(*delivery.message.payload().first_chunk().unwrap());
                self.consumers[at].in_flight.push((delivery.id.unwrap(), number));
            }
            (ClientEvent::Published { tag, outcome, .. }, _) => {
                let topic = self.unanswered.remove(&tag.0).unwrap();
                let is_accepted = outcome == PublishOutcome::Accepted;
                self.tally.count(if is_accepted { "accepted" } else { "refused" }, 1);
                assert!(is_accepted || self.was_full(0, 40) || self.was_full(1, 40), "refused");
                for (consumer, (_, topics)) in self.consumers.iter_mut().zip(CONSUMERS) {
                    consumer.promised += u64::from(is_accepted && topics.contains(&topic));
                }
            }
            (ClientEvent::Close(_), Some(at)) => {
                assert!(at == DASHBOARD && self.was_full(0, 40), "{} is disconnected", CONSUMERS[at].0);
                self.consumers[at].conn = None;
                self.consumers[at].in_flight = vec![];
                self.tally.count("disconnected", 1);
            }
            _ => {}
        }
    }

    /// The broker also counts what the store has not written yet, so callers pass a somewhat lower percentage
    /// than the rule's.
    fn was_full(&self, file: usize, percent: u8) -> bool {
        self.fullest[0][file].max(self.fullest[1][file]) >= percent
    }

    fn check(&mut self) {
        self.core.broker.check();
        let files = [
            (self.disks.own.clone(), self.limits.disk_bytes_max),
            (self.card_file(), self.limits.backlogs[0].disk_bytes_max),
        ];
        for (file, most) in files {
            assert!(
                file.occupied_bytes() <= most.unwrap() + EXCESS_BYTES_MAX,
                "{} of {most:?}",
                file.occupied_bytes()
            );
        }
        for at in 0..DASHBOARD {
            self.check_drops(at);
        }
    }

    fn check_drops(&mut self, at: usize) {
        let (name, topics) = CONSUMERS[at];
        let Some(counters) =
            self.core.broker.queues().find(|queue| queue.name == name).map(|queue| queue.counters)
        else {
            return;
        };
        let before = std::mem::replace(
            &mut self.consumers[at].checked,
            (counters.dropped_oldest, counters.dropped_new),
        );
        let oldest = counters.dropped_oldest - before.0;
        let new = counters.dropped_new - before.1;
        let QueueLimits { overflow, backlog, .. } = self.limits.queue_rules[at].limits;
        let file = usize::from(backlog.is_some());
        let part = if topics.contains(&"bulk") { self.limits.topic_rules[0].disk_part } else { 100 };
        let is_full = self.was_full(file, part.min(95) - 15);
        let is_leftover = self.limits.stalled_sessions_give_way && !name.starts_with('$');
        let gives_way = is_leftover && overflow != Overflow::Block && self.was_full(file, 80);
        let drops_new = overflow == Overflow::DropTail || overflow == Overflow::DropHead && part < 100;
        assert!(
            oldest == 0 || gives_way || overflow == Overflow::DropHead && is_full,
            "the oldest of {name}"
        );
        assert!(new == 0 || gives_way || drops_new && is_full, "a new one for {name}");
        self.tally.count(if file == 1 { "oldest on the card" } else { "oldest" }, oldest);
        self.tally.count(if drops_new { "new by policy" } else { "missed" }, new);
    }

    fn card_file(&self) -> Arc<SimMedia> {
        self.disks.card.as_ref().unwrap().slot.file().unwrap()
    }

    /// Another program takes all free space of the store's own disk or of the card, or gives it back.
    fn set_full(&mut self, is_own: bool, is_full: bool) {
        let capacity = |file: &SimMedia| is_full.then(|| file.occupied_bytes());
        self.file(is_own).set_rival(false);
        if is_own {
            self.disks.own.set_capacity(capacity(&self.disks.own));
        } else {
            let capacity = capacity(&self.card_file());
            self.disks.add_card().set_capacity(capacity);
        }
    }

    /// Another program takes all free space, and from now on each block that the store frees.
    fn keep_full(&mut self, is_own: bool) {
        self.set_full(is_own, true);
        self.file(is_own).set_rival(true);
        self.tally.count("kept full by somebody else", 1);
    }

    fn file(&self, is_own: bool) -> Arc<SimMedia> {
        if is_own { self.disks.own.clone() } else { self.card_file() }
    }

    fn finish_store_work(&mut self) {
        for _ in 0..8 {
            self.turn(true);
        }
    }

    fn gone(&self, at: usize) -> u64 {
        let counters =
            self.core.broker.queues().find(|queue| queue.name == CONSUMERS[at].0).unwrap().counters;
        self.consumers[at].gone + counters.dropped_oldest + counters.dropped_new + counters.expired
    }

    /// Everything is written first, so that the counters are those of what is on the disk.
    fn kill(&mut self) {
        while self.core.store.has_work()
            || self.core.broker.has_batch()
            || self.core.broker.has_effects()
            || self.core.store.is_checkpointing()
        {
            self.turn(true);
        }
        for at in 0..CONSUMERS.len() {
            let gone = if at == DASHBOARD { 0 } else { self.gone(at) };
            self.consumers[at] = Consumer {
                conn: None,
                in_flight: vec![],
                gone,
                checked: (0, 0),
                ..std::mem::take(&mut self.consumers[at])
            };
        }
        self.disks.kill();
        self.is_full = [false; 2];
        self.core = Core::start(&self.disks, &self.limits, 1, self.core.now);
        self.connect_all();
    }

    fn phase(&mut self) {
        self.fullest = [self.percent, self.fullest[0]];
        for at in 0..CONSUMERS.len() {
            if self.random.one_in(3) {
                let paces =
                    [Pace::KeepsUp, Pace::Slow, Pace::Stalled, Pace::Stalled, Pace::Offline, Pace::Offline];
                let pace = *self.random.pick(&paces);
                self.set_pace(at, pace);
            }
        }
        let is_own = self.random.one_in(2);
        match self.random.below(12) {
            0 => {
                self.set_full(is_own, true);
                self.tally.count("filled by somebody else", 1);
            }
            1 | 2 => self.set_full(is_own, false),
            3 => self.kill(),
            4 => self.keep_full(is_own),
            _ => {}
        }
        self.publish_many();
    }

    fn publish_many(&mut self) {
        let most = *self.random.pick(&[4_000, 20_000, 40_000, 70_000]);
        let life = self.random.one_in(5).then_some(10);
        for _ in 0..MESSAGES_PER_PHASE {
            let topic = *self.random.pick(&TOPICS);
            let bytes = self.random.below(most);
            self.publish(topic, if topic == "alarm" { bytes / 8 } else { bytes }, life);
            self.round(false);
        }
    }

    /// All consumers keep up again. A full disk stays full.
    fn deliver_all(&mut self) {
        for at in 0..CONSUMERS.len() {
            self.set_pace(at, Pace::KeepsUp);
        }
        let mut idle = 0;
        while idle < 120 {
            let before = self.core.broker.gauges().queued;
            self.round(true);
            idle = if self.core.broker.gauges().queued < before { 0 } else { idle + 1 };
        }
        assert_eq!(self.core.broker.gauges().queued, 0, "a queue is stuck");
        for (at, consumer) in self.consumers[..DASHBOARD].iter().enumerate() {
            assert_eq!(consumer.taken.len() as u64 + self.gone(at), consumer.promised, "{}", CONSUMERS[at].0);
        }
    }

    /// As [`deliver_all`](Self::deliver_all), and then a message on each topic must be accepted.
    fn drain(&mut self) {
        self.deliver_all();
        let taken = self.tally.of("accepted");
        for topic in TOPICS {
            self.publish(topic, 1000, None);
        }
        self.finish_store_work();
        assert_eq!(self.tally.of("accepted") - taken, TOPICS.len() as u64, "publishers are accepted again");
    }
}

/// The seeds to run, with those that have found a fault.
fn seeds_with(failed_once: impl IntoIterator<Item = u64>) -> impl Iterator<Item = u64> {
    (1..=seeds::number("TIDEGATE_SIM_SPACE_SEEDS", SEEDS_DEFAULT)).chain(failed_once)
}

#[test]
#[ignore = "slow"]
fn small_disks_drop_only_what_the_rule_names_and_no_queue_stands_still() {
    let tally = seeds::run_all(seeds_with([21, 62, 90, 130, 208, 245]), |seed| {
        let mut random = Random(seed);
        let limits = draw_limits(&mut random);
        let mut site = Site::new(random, limits);
        for _ in 0..PHASES {
            site.phase();
        }
        site.drain();
        site.tally
    });
    tally.require(&["refused", "disconnected", "oldest", "oldest on the card", "new by policy", "missed"]);
    tally.require(&["filled by somebody else", "kept full by somebody else"]);
}

#[test]
#[ignore = "slow"]
fn publishers_are_accepted_after_each_drain_although_another_program_takes_each_freed_block() {
    let tally = seeds::run_all(seeds_with([16, 133, 226, 278]), |seed| {
        let mut random = Random(seed);
        let limits = draw_limits(&mut random);
        // The other program finds an empty store, a growing one or a full one.
        let phases_before = random.below(3);
        let mut site = Site::new(random, limits);
        for round in 0..ROUNDS {
            for at in 0..CONSUMERS.len() {
                site.set_pace(at, Pace::Stalled);
            }
            for phase in 0..3 {
                if round == 0 && phase == phases_before {
                    site.keep_full(true);
                    site.keep_full(false);
                }
                site.publish_many();
            }
            if site.random.one_in(3) {
                site.kill();
            }
            site.drain();
            site.deliver_all();
            if site.random.one_in(3) {
                site.kill();
            }
        }
        site.tally
    });
    tally.require(&["refused"]);
}

/// Such messages take twice their size in redb's pages, so a WAL full of them needs more than the ballast.
#[test]
#[ignore = "slow"]
fn deliveries_go_on_when_another_writer_takes_the_last_byte_during_a_burst() {
    let cases = [(17_000, 256 << 10), (34_000, 256 << 10), (17_000, 2 << 20), (33_000, 2 << 20)];
    seeds::run_all(1..=24, |seed| {
        let (bytes, wal_bytes) = cases[(seed as usize - 1) / 6];
        let mut random = Random(seed);
        let mut limits = BrokerConfig {
            stalled_sessions_give_way: false,
            disk_bytes_max: Some(64 << 20),
            wal_bytes,
            ..draw_limits(&mut random)
        };
        for rule in &mut limits.queue_rules {
            rule.limits = QueueLimits::default();
        }
        let per_wal = wal_bytes / bytes;
        let taken_at = per_wal * (seed % 3) / 2 + random.below(per_wal / 2);
        let mut site = Site::new(random, limits);
        for consumer in &mut site.consumers[..DASHBOARD] {
            consumer.pace = Pace::Stalled;
        }
        for number in 0..taken_at + 2 * per_wal {
            if number >= taken_at {
                // It takes what the store gives back, too.
                site.set_full(true, true);
                site.fullest[0][0] = 100;
            }
            site.publish("alarm", bytes, None);
            if seed % 2 == 0 {
                site.turn(false);
            } else {
                // The checkpoint is slower than the burst: it ends only when the WAL is full.
                site.core.submit();
                site.core.store.turn(true);
            }
            // The hub reads no publisher while the store is behind.
            for _ in 0..100 {
                if site.core.store.pending_memory() >= site.limits.store_queue_bytes_max {
                    site.round(false);
                }
            }
        }
        site.drain();
        assert!(site.tally.of("refused") > 0, "the disk was full");
        site.tally
    });
}
