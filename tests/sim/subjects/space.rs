//! Small disks, on the real store: all overflow policies, priorities, `disk_part`, expiry, stalled clients
//! and a second file together. Somebody else fills a disk now and then, and the process is killed.
//!
//! Each file stays within its bound. A message is dropped only where the rule names it, and is counted. No
//! queue stands still, and publishers are taken again once the backlogs have left, also on a disk that stays
//! full.
//!
//! `TIDEGATE_SIM_SPACE_SEEDS=n` runs so many seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use tidegate_broker::{Broker, Effect};
use tidegate_model::api::{
    ClientCommand, ClientEvent, ConnId, ConnectRequest, DeliveryId, PublishOutcome, PublishRequest, ReplyTag,
    SessionExpiry, SubscribeFilter, SubscribeOptions,
};
use tidegate_model::limits::{
    BacklogFile, Durability, Hold, Limits, Overflow, QueueLimits, QueueRule, TopicRule,
};
use tidegate_model::message::{Message, MessageHead, Qos};
use tidegate_model::storage::{Capacity, StoreEvent};
use tidegate_model::time::{Mono, Now, Wall};
use tidegate_store::simulation::{BacklogLocation, Fill, InlineStore, Sabotage, SimMedia};
use tidegate_store::{BacklogOptions, Media, StoreError, StoreOptions};

use crate::kit::Random;

const SEEDS_DEFAULT: u64 = 8;
const PHASES: u32 = 14;
const MESSAGES_PER_PHASE: u32 = 120;
const RING_BYTES: u64 = 256 << 10;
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
enum Mood {
    #[default]
    KeepsUp,
    Slow,
    Deaf,
    Offline,
}

#[derive(Debug, Default)]
struct Consumer {
    conn: Option<ConnId>,
    mood: Mood,
    in_flight: Vec<(DeliveryId, u64)>,
    /// Acknowledged messages on its topics.
    promised: u64,
    taken: BTreeSet<u64>,
    /// Dropped or expired in earlier processes.
    gone: u64,
    /// Drops of this process that were judged: at the head, and of new messages.
    judged: (u64, u64),
}

#[derive(Debug, Default)]
struct Card(Mutex<Option<Arc<SimMedia>>>);

impl BacklogLocation for Card {
    fn path(&self) -> PathBuf {
        "/card/backlog.db".into()
    }

    fn find(&self) -> Result<Option<Arc<dyn Media>>, StoreError> {
        Ok(self.0.lock().unwrap().clone().map(|file| file as Arc<dyn Media>))
    }

    fn make(&self, fill: Fill<'_>) -> Result<Arc<dyn Media>, StoreError> {
        let made = Arc::new(SimMedia::default());
        let media: Arc<dyn Media> = made.clone();
        fill(&media)?;
        *self.0.lock().unwrap() = Some(made);
        Ok(media)
    }

    fn replace(&self, fill: Fill<'_>) -> Result<PathBuf, StoreError> {
        self.make(fill).map(|_| self.path())
    }

    fn is_elsewhere(&self) -> bool {
        true
    }
}

struct Site {
    seed: u64,
    random: Random,
    limits: Limits,
    options: StoreOptions,
    media: Arc<SimMedia>,
    card: Arc<Card>,
    store: InlineStore,
    broker: Broker,
    now: Now,
    consumers: [Consumer; CONSUMERS.len()],
    conns: u64,
    sent: u64,
    /// Topics of the messages that have no answer yet.
    unanswered: BTreeMap<u16, &'static str>,
    /// How full the store's own file and the card have been in this phase and the one before.
    fullest: [[u8; 2]; 2],
    percent: [u8; 2],
    seen: BTreeMap<&'static str, u64>,
}

fn draw_limits(random: &mut Random) -> Limits {
    let policies =
        [Overflow::Reject, Overflow::Block, Overflow::DropTail, Overflow::DropHead, Overflow::DropHead];
    let mut rule = |name: &str| {
        let (overflow, backlog) = (policies[random.below(5) as usize], random.chance(3).then_some(0));
        QueueRule {
            client_pattern: name.into(),
            limits: QueueLimits { overflow, backlog, ..QueueLimits::default() },
        }
    };
    let queue_rules = CONSUMERS[..DASHBOARD].iter().map(|(name, _)| rule(name)).collect();
    let disk_part = if random.chance(2) { 100 } else { 50 + random.below(40) as u8 };
    let disk_bytes_max = Some((3 << 20) + random.below(2 << 20));
    Limits {
        queue_rules,
        topic_rules: vec![TopicRule { filter: "bulk".into(), durability: Durability::Sync, disk_part }],
        backlogs: vec![BacklogFile { name: "card".into(), path: "/card/backlog.db".into(), disk_bytes_max }],
        stalled_sessions_give_way: random.chance(2),
        disk_bytes_max: Some((3 << 20) + random.below(3 << 20)),
        disk_reserve_bytes: random.below(2) << 20,
        ring_bytes: RING_BYTES,
        store_queue_bytes_max: 128 << 10,
        store_cache_bytes: 1 << 20,
        queue_memory_bytes_max: 2 << 20,
        inflight_bytes_max: 64 << 10,
        hold: Hold::OFF,
        ..Limits::default()
    }
}

impl Site {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let limits = draw_limits(&mut random);
        Self::with_limits(seed, random, limits)
    }

    fn with_limits(seed: u64, random: Random, limits: Limits) -> Self {
        let (media, card) = (Arc::new(SimMedia::default()), Arc::new(Card::default()));
        let disk_bytes_max = limits.backlogs[0].disk_bytes_max;
        let backlogs = vec![BacklogOptions { name: "card".into(), place: card.clone(), disk_bytes_max }];
        let options = StoreOptions { backlogs, ..StoreOptions::new("simulated".into(), &limits) };
        InlineStore::create(&media, &options).unwrap();
        let now = Now { mono: Mono(0), wall: Wall(1_800_000_000_000) };
        let (store, broker) = start(&media, &options, &limits, now);
        let (consumers, unanswered, fullest, percent, seen) = Default::default();
        let mut site = Self {
            seed,
            random,
            limits,
            options,
            media,
            card,
            store,
            broker,
            now,
            consumers,
            conns: 1,
            sent: 0,
            unanswered,
            fullest,
            percent,
            seen,
        };
        site.connect_all();
        site
    }

    fn connect(&mut self, conn: ConnId, name: &str, expiry: SessionExpiry) {
        let (client_id, internal) = (name.into(), name.starts_with('$'));
        let request =
            ConnectRequest { client_id, clean_start: false, expiry, receive_max: 20, will: None, internal };
        self.broker.handle(conn, ClientCommand::Connect(Box::new(request)), self.now);
    }

    fn connect_all(&mut self) {
        self.connect(PUBLISHER, "device", SessionExpiry::WithConnection);
        (0..CONSUMERS.len()).for_each(|at| self.set_mood(at, Mood::KeepsUp));
        self.settle_store();
    }

    fn set_mood(&mut self, at: usize, mood: Mood) {
        let (name, topics) = CONSUMERS[at];
        // A bridge stays attached through an outage.
        let mood = if mood == Mood::Offline && (name.starts_with('$') || at == DASHBOARD) {
            Mood::Deaf
        } else {
            mood
        };
        self.consumers[at].mood = mood;
        match (self.consumers[at].conn, mood) {
            (Some(conn), Mood::Offline) => {
                self.broker.handle(conn, ClientCommand::Lost, self.now);
                (self.consumers[at].conn, self.consumers[at].in_flight) = (None, vec![]);
            }
            (Some(_), _) | (None, Mood::Offline) => {}
            (None, _) => {
                self.conns += 1;
                let conn = ConnId(self.conns);
                self.consumers[at].conn = Some(conn);
                self.connect(
                    conn,
                    name,
                    if at == DASHBOARD { SessionExpiry::WithConnection } else { SessionExpiry::Never },
                );
                let options = SubscribeOptions { qos: Qos::AtLeastOnce, ..SubscribeOptions::default() };
                let filters =
                    topics.iter().map(|topic| SubscribeFilter { filter: (*topic).into(), options }).collect();
                self.broker.handle(
                    conn,
                    ClientCommand::Subscribe { tag: ReplyTag(1), subscription_id: None, filters },
                    self.now,
                );
            }
        }
    }

    fn publish(&mut self, topic: &'static str, bytes: u64, life_secs: Option<u64>) {
        self.sent += 1;
        let mut payload = self.sent.to_le_bytes().to_vec();
        let is_noise = !self.random.chance(8);
        (0..bytes / 4).for_each(|_| {
            payload.extend(if is_noise { self.random.below(1 << 32) as u32 } else { 0 }.to_le_bytes())
        });
        let expires = life_secs.map(|seconds| self.now.wall.plus_secs(seconds));
        let head = MessageHead {
            qos: Qos::AtLeastOnce,
            published: self.now.wall,
            expires,
            ..MessageHead::default()
        };
        let request =
            PublishRequest { tag: ReplyTag(self.sent as u16), message: Message::new(topic, &payload, head) };
        self.unanswered.insert(self.sent as u16, topic);
        self.broker.handle(PUBLISHER, ClientCommand::Publish(request), self.now);
    }

    /// A tenth of a second: consumers acknowledge, and the store does all of its work or a part.
    fn round(&mut self, all: bool) {
        self.now = Now { mono: self.now.mono.plus_millis(100), wall: Wall(self.now.wall.0 + 100) };
        for consumer in &mut self.consumers {
            let most = match consumer.mood {
                Mood::KeepsUp => consumer.in_flight.len(),
                Mood::Slow => consumer.in_flight.len().min(self.random.chance(3).into()),
                Mood::Deaf | Mood::Offline => 0,
            };
            for (delivery, number) in consumer.in_flight.drain(..most) {
                assert!(
                    consumer.taken.last() < Some(&number),
                    "seed {}: {number} is out of order",
                    self.seed
                );
                consumer.taken.insert(number);
                self.broker.handle(
                    consumer.conn.unwrap(),
                    ClientCommand::Settle { delivery, accepted: true },
                    self.now,
                );
            }
        }
        self.broker.tick(self.now);
        self.turn(all);
        if self.now.mono.as_millis().is_multiple_of(5000) {
            self.store.check_disk();
            self.store.idle();
        }
    }

    fn turn(&mut self, all: bool) {
        if let Some(batch) = self.broker.take_batch(self.now) {
            self.store.submit(batch);
        }
        let mut effects = vec![];
        self.broker.take_effects(&mut effects);
        effects.into_iter().for_each(|effect| self.carry_out(effect));
        let is_behind = self.store.pending_memory() > self.limits.store_queue_bytes_max / 2;
        if all || is_behind || self.random.chance(2) {
            self.store.turn(all || self.random.chance(2));
            self.store.serve_loads();
        }
        if all || is_behind || self.random.chance(3) {
            self.store.fold(None);
        }
        let mut events = vec![];
        self.store.poll_events(&mut events);
        for event in events {
            match &event {
                StoreEvent::Room(file, Some(room)) => {
                    self.percent[usize::from(file.is_some())] = room.percent()
                }
                // Somebody else has filled the disk, which may be before the store reports less room.
                StoreEvent::Capacity(Capacity::Full) => self.fullest[0][0] = 100,
                StoreEvent::Failed(why) => panic!("seed {}: {why}", self.seed),
                _ => {}
            }
            (0..2).for_each(|file| self.fullest[0][file] = self.fullest[0][file].max(self.percent[file]));
            self.broker.store_event(event, self.now);
        }
        self.check();
    }

    fn carry_out(&mut self, effect: Effect) {
        let (conn, event) = match effect {
            Effect::Load(request) => return self.store.load(request),
            Effect::Client(conn, event) => (conn, event),
        };
        let at = self.consumers.iter().position(|consumer| consumer.conn == Some(conn));
        match (event, at) {
            (ClientEvent::Deliver(delivery), Some(at)) => {
                let number = u64::from_le_bytes(*delivery.message.payload().first_chunk().unwrap());
                self.consumers[at].in_flight.push((delivery.id.unwrap(), number));
            }
            (ClientEvent::Published { tag, outcome, .. }, _) => {
                let topic = self.unanswered.remove(&tag.0).unwrap();
                let is_taken = outcome == PublishOutcome::Accepted;
                self.note(if is_taken { "taken" } else { "refused" }, 1);
                assert!(
                    is_taken || self.was_full(0, 40) || self.was_full(1, 40),
                    "seed {}: refused",
                    self.seed
                );
                for (consumer, (_, topics)) in self.consumers.iter_mut().zip(CONSUMERS) {
                    consumer.promised += u64::from(is_taken && topics.contains(&topic));
                }
            }
            (ClientEvent::Close(_), Some(at)) => {
                assert!(
                    at == DASHBOARD && self.was_full(0, 40),
                    "seed {}: {} is disconnected",
                    self.seed,
                    CONSUMERS[at].0
                );
                (self.consumers[at].conn, self.consumers[at].in_flight) = (None, vec![]);
                self.note("disconnected", 1);
            }
            _ => {}
        }
    }

    fn note(&mut self, what: &'static str, count: u64) {
        *self.seen.entry(what).or_default() += count;
    }

    /// What is on its way to the store counts for the broker too, so the marks here are somewhat lower than
    /// the rule's.
    fn was_full(&self, file: usize, percent: u8) -> bool {
        self.fullest[0][file].max(self.fullest[1][file]) >= percent
    }

    fn check(&mut self) {
        self.broker.check();
        let files = [
            (self.media.clone(), self.limits.disk_bytes_max),
            (self.card_file(), self.limits.backlogs[0].disk_bytes_max),
        ];
        for (file, most) in files {
            assert!(
                file.occupied_bytes() <= most.unwrap() + RING_BYTES,
                "seed {}: {} of {most:?}",
                self.seed,
                file.occupied_bytes()
            );
        }
        (0..DASHBOARD).for_each(|at| self.judge_drops(at));
    }

    fn judge_drops(&mut self, at: usize) {
        let (name, topics) = CONSUMERS[at];
        let Some(counters) =
            self.broker.queues().find(|queue| queue.name == name).map(|queue| queue.counters)
        else {
            return;
        };
        let before = std::mem::replace(
            &mut self.consumers[at].judged,
            (counters.dropped_oldest, counters.dropped_new),
        );
        let (oldest, new) = (counters.dropped_oldest - before.0, counters.dropped_new - before.1);
        let QueueLimits { overflow, backlog, .. } = self.limits.queue_rules[at].limits;
        let file = usize::from(backlog.is_some());
        let part = if topics.contains(&"bulk") { self.limits.topic_rules[0].disk_part } else { 100 };
        let is_full = self.was_full(file, part.min(95) - 15);
        let gives_way =
            self.limits.stalled_sessions_give_way && !name.starts_with('$') && self.was_full(file, 40);
        let drops_new = overflow == Overflow::DropTail || overflow == Overflow::DropHead && part < 100;
        assert!(
            oldest == 0 || overflow == Overflow::DropHead && is_full,
            "seed {}: the oldest of {name}",
            self.seed
        );
        assert!(new == 0 || gives_way || drops_new && is_full, "seed {}: a new one for {name}", self.seed);
        self.note(if file == 1 { "oldest on the card" } else { "oldest" }, oldest);
        self.note(if drops_new { "new by policy" } else { "missed" }, new);
    }

    fn card_file(&self) -> Arc<SimMedia> {
        self.card.0.lock().unwrap().clone().unwrap()
    }

    fn settle_store(&mut self) {
        (0..8).for_each(|_| self.turn(true));
    }

    fn gone(&self, at: usize) -> u64 {
        let counters = self.broker.queues().find(|queue| queue.name == CONSUMERS[at].0).unwrap().counters;
        self.consumers[at].gone + counters.dropped_oldest + counters.dropped_new + counters.expired
    }

    /// Everything is written first, so that the counters are those of what is on the disk.
    fn kill(&mut self) {
        while self.store.has_work()
            || self.broker.has_batch()
            || self.broker.has_effects()
            || self.store.is_folding()
        {
            self.turn(true);
        }
        for at in 0..CONSUMERS.len() {
            let gone = if at == DASHBOARD { 0 } else { self.gone(at) };
            self.consumers[at] = Consumer {
                conn: None,
                in_flight: vec![],
                gone,
                judged: (0, 0),
                ..std::mem::take(&mut self.consumers[at])
            };
        }
        self.media = Arc::new(self.media.after_kill());
        let card = Arc::new(self.card_file().after_kill());
        *self.card.0.lock().unwrap() = Some(card);
        (self.store, self.broker) = start(&self.media, &self.options, &self.limits, self.now);
        self.connect_all();
    }

    fn phase(&mut self) {
        self.fullest = [self.percent, self.fullest[0]];
        for at in 0..CONSUMERS.len() {
            if self.random.chance(3) {
                let moods = [Mood::KeepsUp, Mood::Slow, Mood::Deaf, Mood::Deaf, Mood::Offline, Mood::Offline];
                let mood = moods[self.random.below(6) as usize];
                self.set_mood(at, mood);
            }
        }
        let file = if self.random.chance(2) { self.media.clone() } else { self.card_file() };
        match self.random.below(12) {
            0 => {
                file.set_capacity(Some(file.occupied_bytes()));
                self.note("filled by somebody else", 1);
            }
            1 | 2 => file.set_capacity(None),
            3 => self.kill(),
            _ => {}
        }
        let (most, life) = (
            [4_000, 20_000, 40_000, 70_000][self.random.below(4) as usize],
            self.random.chance(5).then_some(10),
        );
        for _ in 0..MESSAGES_PER_PHASE {
            let (topic, bytes) = (TOPICS[self.random.below(6) as usize], self.random.below(most));
            self.publish(topic, if topic == "alarm" { bytes / 8 } else { bytes }, life);
            self.round(false);
        }
    }

    /// Everybody is back. Nobody makes room on a disk.
    fn drain(&mut self) {
        (0..CONSUMERS.len()).for_each(|at| self.set_mood(at, Mood::KeepsUp));
        let mut idle = 0;
        while idle < 120 {
            let before = self.broker.gauges().queued;
            self.round(true);
            idle = if self.broker.gauges().queued < before { 0 } else { idle + 1 };
        }
        assert_eq!(self.broker.gauges().queued, 0, "seed {}: a queue stands still", self.seed);
        for (at, consumer) in self.consumers[..DASHBOARD].iter().enumerate() {
            assert_eq!(
                consumer.taken.len() as u64 + self.gone(at),
                consumer.promised,
                "seed {}: {}",
                self.seed,
                CONSUMERS[at].0
            );
        }
        let taken = self.seen["taken"];
        TOPICS.into_iter().for_each(|topic| self.publish(topic, 1000, None));
        self.settle_store();
        assert_eq!(
            self.seen["taken"] - taken,
            TOPICS.len() as u64,
            "seed {}: publishers are taken again",
            self.seed
        );
    }
}

fn start(media: &Arc<SimMedia>, options: &StoreOptions, limits: &Limits, now: Now) -> (InlineStore, Broker) {
    let (store, recovered) = InlineStore::open(media.clone(), options, Sabotage::default()).unwrap();
    let mut broker = Broker::new(limits.clone(), 1);
    broker.restore(recovered, now).unwrap();
    (store, broker)
}

#[test]
fn small_disks_drop_only_what_the_rule_names_and_no_queue_stands_still() {
    let seeds = std::env::var("TIDEGATE_SIM_SPACE_SEEDS")
        .map_or(SEEDS_DEFAULT, |text| text.parse().expect("a number"));
    let mut seen = BTreeMap::<&str, u64>::new();
    for seed in 1..=seeds {
        let mut site = Site::new(seed);
        (0..PHASES).for_each(|_| site.phase());
        site.drain();
        site.seen.iter().for_each(|(what, count)| *seen.entry(what).or_default() += count);
    }
    println!("{seeds} seeds: {seen:?}");
    for what in [
        "refused",
        "disconnected",
        "oldest",
        "oldest on the card",
        "new by policy",
        "missed",
        "filled by somebody else",
    ] {
        assert!(seen.get(what) > Some(&0), "the seeds bring no \"{what}\" about");
    }
}

/// Such messages take twice their size in redb's pages, so a ring full of them needs more than the ballast.
#[test]
fn deliveries_go_on_when_another_writer_takes_the_last_byte_during_a_burst() {
    let cases = [(17_000, RING_BYTES), (34_000, RING_BYTES), (17_000, 2 << 20), (33_000, 2 << 20)];
    for (seed, (bytes, ring_bytes)) in (1..).zip(cases.into_iter().flat_map(|case| [case; 6])) {
        let mut random = Random(seed);
        let mut limits = Limits {
            stalled_sessions_give_way: false,
            disk_bytes_max: Some(64 << 20),
            ring_bytes,
            ..draw_limits(&mut random)
        };
        limits.queue_rules.iter_mut().for_each(|rule| rule.limits = QueueLimits::default());
        let per_ring = ring_bytes / bytes;
        let taken_at = per_ring * (seed % 3) / 2 + random.below(per_ring / 2);
        let mut site = Site::with_limits(seed, random, limits);
        site.consumers[..DASHBOARD].iter_mut().for_each(|consumer| consumer.mood = Mood::Deaf);
        for number in 0..taken_at + 2 * per_ring {
            if number >= taken_at {
                // It takes what the store gives back, too.
                site.media.set_capacity(Some(site.media.occupied_bytes()));
                site.fullest[0][0] = 100;
            }
            site.publish("alarm", bytes, None);
            if seed % 2 == 0 {
                site.turn(false);
            } else {
                // The checkpoint is slower than the burst: it ends only when the ring is full.
                site.broker.take_batch(site.now).into_iter().for_each(|batch| site.store.submit(batch));
                site.store.turn(true);
            }
            // The hub reads no publisher while the store is behind.
            for _ in 0..100 {
                if site.store.pending_memory() >= site.limits.store_queue_bytes_max {
                    site.round(false);
                }
            }
        }
        site.drain();
        assert!(site.seen["refused"] > 0, "seed {seed}: the disk was full");
    }
}
