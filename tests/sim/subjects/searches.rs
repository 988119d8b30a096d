//! Searches of a named queue on the real store, whose process is killed and whose power fails at any moment,
//! in checkpoints too: browsers with selectors find all that they want, while others publish, and while a
//! consumer that chooses leaves holes that are packed anew.
//!
//! `TIDEGATE_SEARCH_ENDS` is the number of processes that end so for each seed, `TIDEGATE_SEED` the first
//! seed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tidegate_broker::{Broker, Effect};
use tidegate_model::api::{
    ClientCommand, ClientEvent, ConnId, ConnectRequest, ConsumeRequest, ConsumerId, Delivery, PublishOutcome,
    PublishRequest, ReplyTag, SessionExpiry,
};
use tidegate_model::limits::{Hold, Limits};
use tidegate_model::message::{Message, MessageHead, Properties, Qos};
use tidegate_model::selector::Selector;
use tidegate_model::storage::{PageRequest, QueueId, Recovered};
use tidegate_model::time::{Mono, Now, Wall};
use tidegate_store::StoreOptions;
use tidegate_store::simulation::{CutStyle, InlineStore, Sabotage, SimMedia};

use crate::kit::Random;

const QUEUE: &str = "$queue/jobs";
const PUBLISHER: ConnId = ConnId(1);
const CHOOSER: ConnId = ConnId(2);
const BROWSER: ConnId = ConnId(3);
/// Jobs with the same key follow each other, so that a key is in few places.
const SAME_KEY: u64 = 45;
const KEYS: u64 = 30;
/// A backlog that is worth a search, and not longer than it need be.
const BACKLOG: usize = 2500;
/// Writes and syncs of a recovery, about.
const RECOVERY_OPERATIONS: u64 = 8;
/// Far more turns than any search takes.
const TURNS_MAX: u32 = 3000;

/// What somebody looks for.
#[derive(Clone, Copy, Debug)]
enum Wanted {
    Key(u64),
    Keys(u64, u64),
    Numbers(u64, u64),
    Others(u64),
    /// One of three, so that holes are everywhere.
    Third(u64),
}

impl Wanted {
    fn any(random: &mut Random, numbers: u64) -> Self {
        let (key, number) = (random.below(KEYS + 2), random.below(numbers + 1));
        match random.below(6) {
            5 => Self::Third(random.below(3)),
            0 => Self::Keys(key, random.below(KEYS)),
            1 => Self::Numbers(number, number + random.below(200)),
            2 => Self::Others(key),
            _ => Self::Key(key),
        }
    }

    fn selector(self) -> Arc<Selector> {
        let text = match self {
            Self::Key(key) => format!("key = 'k{key}'"),
            Self::Keys(one, other) => format!("key IN ('k{one}', 'k{other}') AND number >= 0"),
            Self::Numbers(low, high) => format!("number BETWEEN {low} AND {high}"),
            Self::Others(key) => format!("NOT (key = 'k{key}')"),
            Self::Third(third) => format!("third = {third}"),
        };
        Arc::new(Selector::parse(&text).unwrap())
    }

    fn is_true_of(self, job: u64) -> bool {
        let key = key_of(job);
        match self {
            Self::Key(wanted) => key == wanted,
            Self::Keys(one, other) => key == one || key == other,
            Self::Numbers(low, high) => (low..=high).contains(&job),
            Self::Others(other) => key != other,
            Self::Third(third) => job % 3 == third,
        }
    }
}

fn key_of(job: u64) -> u64 {
    job / SAME_KEY % KEYS
}

fn job_of(message: &Message) -> u64 {
    u64::from_le_bytes(message.payload()[..8].try_into().unwrap())
}

/// What is known of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Job {
    /// Its publisher has no answer.
    Sent,
    /// Its publisher has one, and nobody has taken it.
    Waits,
    /// Somebody has taken it; whether that is durable is not known.
    Taken,
    /// It was not there after a start.
    Gone,
}

/// A search that is in progress.
#[derive(Debug)]
struct Search {
    wanted: Wanted,
    /// What it has to find: it waited when the search began, and nobody has taken it since.
    owed: BTreeSet<u64>,
    found: Vec<u64>,
}

#[derive(Debug, Default)]
struct Tally {
    ends: u64,
    cuts_in_checkpoint: u64,
    kills_in_checkpoint: u64,
    searches: u64,
    segments_skipped: u64,
    segments_packed: u64,
}

/// A gateway that lives through many ends.
struct Life {
    random: Random,
    media: Arc<SimMedia>,
    jobs: Vec<Job>,
    tally: Tally,
}

/// One process of it.
struct Process<'a> {
    life: &'a mut Life,
    broker: Broker,
    store: InlineStore,
    now: Now,
    /// What the consumer that chooses has and not settled.
    open: Vec<Delivery>,
    searches: BTreeMap<ConsumerId, Search>,
    consumers: u32,
    /// The consumer that chooses.
    chooser: Option<ConsumerId>,
}

fn limits() -> Limits {
    Limits {
        queue_memory_bytes_max: 64 << 10,
        queue_window_bytes_max: 8 << 10,
        ring_bytes: 128 << 10,
        store_queue_bytes_max: 64 << 10,
        store_cache_bytes: 1 << 20,
        disk_reserve_bytes: 0,
        hold: Hold::OFF,
        ..Limits::default()
    }
}

fn options() -> StoreOptions {
    let options = StoreOptions::new(PathBuf::from("simulated"), &limits());
    // So few that segments are packed anew all the time.
    StoreOptions { settled_runs_max: 16, ..options }
}

/// What is in the queue, read without a selector.
fn content(store: &mut InlineStore, recovered: &Recovered) -> BTreeSet<u64> {
    let mut all = BTreeSet::new();
    let Some(queue) = recovered.queues.first() else { return all };
    assert_eq!((recovered.queues.len(), queue.queue), (1, QueueId(1)), "the named queue and nothing else");
    let mut from = 1;
    while from < queue.tail {
        let request = PageRequest {
            queue: queue.queue,
            from,
            bytes_max: 64 << 10,
            messages_max: 1000,
            probe: None,
            is_browse: true,
        };
        let page = store.page(&request).unwrap();
        all.extend(page.entries.iter().map(|entry| job_of(&entry.message)));
        if page.next <= from {
            break;
        }
        from = page.next;
    }
    assert_eq!(all.len() as u64, queue.messages);
    all
}

impl Life {
    fn new(seed: u64) -> Self {
        let media = Arc::new(SimMedia::default());
        InlineStore::create(&media, &options()).unwrap();
        Self { random: Random(seed), media, jobs: vec![], tally: Tally::default() }
    }

    /// Starts a process, lets it work, and ends it. The power may fail already while it starts.
    fn go_through_one_process(&mut self) {
        if self.random.chance(3) {
            self.media.cut_power_after(1 + self.random.below(RECOVERY_OPERATIONS));
        }
        match InlineStore::open(self.media.clone(), &options(), Sabotage::default()) {
            Ok((mut store, recovered)) if !self.media.is_off() => {
                self.media.keep_power();
                let there = content(&mut store, &recovered);
                self.compare(&there);
                self.work(store, recovered);
            }
            Ok(_) => self.lose_power(),
            Err(error) => {
                assert!(self.media.is_off(), "only the power may fail: {error}");
                self.lose_power();
            }
        }
        self.tally.ends += 1;
    }

    /// All that waited is there, and nothing comes back.
    fn compare(&mut self, there: &BTreeSet<u64>) {
        for (n, job) in (0..).zip(&mut self.jobs) {
            let is_there = there.contains(&n);
            assert!(is_there || *job != Job::Waits, "job {n} is lost");
            assert!(!is_there || *job != Job::Gone, "job {n} has come back");
            *job = if is_there { Job::Waits } else { Job::Gone };
        }
    }

    fn work(&mut self, store: InlineStore, recovered: Recovered) {
        let mut process = Process::new(self, store, recovered);
        process.search_undisturbed();
        let dies_by_power = process.life.random.chance(2);
        if dies_by_power {
            let most = if process.life.random.chance(2) { 60 } else { 600 };
            process.life.media.cut_power_after(1 + process.life.random.below(most));
        }
        for _ in 0..20 + process.life.random.below(60) {
            process.step();
        }
        let counters = process.store.counters();
        let count = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        let (skipped, packed) = (count(&counters.segments_skipped), count(&counters.segments_packed));
        let (is_folding, store) = (process.store.is_mid_fold(), process.store);
        self.tally.segments_skipped += skipped;
        self.tally.segments_packed += packed;
        if self.media.is_off() {
            self.tally.cuts_in_checkpoint += u64::from(is_folding);
            drop(store);
            return self.lose_power();
        }
        self.tally.kills_in_checkpoint += u64::from(is_folding);
        // What the process would still do when it is dropped is done to the disk that it leaves.
        let left = Arc::new(self.media.after_kill());
        drop(store);
        left.keep_power();
        self.media = left;
    }

    fn lose_power(&mut self) {
        let style = *self.random.pick(&[
            CutStyle { grain: 512, garbage: false },
            CutStyle { grain: 4096, garbage: false },
            CutStyle { grain: 4096, garbage: true },
        ]);
        let random = &mut self.random;
        self.media = Arc::new(self.media.after_power_cut(style, &mut || random.next()));
    }
}

impl<'a> Process<'a> {
    fn new(life: &'a mut Life, store: InlineStore, recovered: Recovered) -> Self {
        let mut broker = Broker::new(limits(), life.random.next());
        let now = Now { mono: Mono(0), wall: Wall(1_700_000_000_000).max(recovered.newest_wall) };
        broker.restore(recovered, now).unwrap();
        let (open, searches) = Default::default();
        let mut process = Self { life, broker, store, now, open, searches, consumers: 0, chooser: None };
        for conn in [PUBLISHER, CHOOSER, BROWSER] {
            let request = ConnectRequest {
                client_id: format!("client-{}", conn.0).into(),
                clean_start: true,
                expiry: SessionExpiry::WithConnection,
                receive_max: 100,
                will: None,
                internal: false,
            };
            process.send(conn, ClientCommand::Connect(Box::new(request)));
        }
        process
    }

    fn send(&mut self, conn: ConnId, command: ClientCommand) {
        self.broker.handle(conn, command, self.now);
    }

    fn publish(&mut self) {
        let job = self.life.jobs.len() as u64;
        self.life.jobs.push(Job::Sent);
        let user = vec![
            ("key".into(), format!("k{}", key_of(job)).into()),
            ("number".into(), job.to_string().into()),
            ("third".into(), (job % 3).to_string().into()),
        ];
        let properties = Some(Box::new(Properties { user, ..Properties::default() }));
        let head = MessageHead {
            qos: Qos::AtLeastOnce,
            published: self.now.wall,
            properties,
            ..MessageHead::default()
        };
        let message = Message::new(QUEUE, &job.to_le_bytes(), head);
        let tag = ReplyTag(u16::try_from(job).expect("few enough for a tag each"));
        self.send(PUBLISHER, ClientCommand::Publish(PublishRequest { tag, message }));
    }

    /// Starts a consumer; one that browses gets copies.
    fn consume(&mut self, conn: ConnId, wanted: Wanted) -> ConsumerId {
        self.consumers += 1;
        let consumer = ConsumerId(self.consumers);
        let request = ConsumeRequest {
            tag: ReplyTag(1),
            consumer,
            queue: QUEUE.into(),
            messages_max: 20,
            bytes_max: 1 << 20,
            priority: 0,
            exclusive: false,
            selector: Some(wanted.selector()),
            browse: conn == BROWSER,
            auto_delete: false,
        };
        self.send(conn, ClientCommand::Consume(Box::new(request)));
        consumer
    }

    fn begin_search(&mut self) {
        let wanted = Wanted::any(&mut self.life.random, self.life.jobs.len() as u64);
        // What the other consumer has does not wait.
        let held: BTreeSet<u64> = self.open.iter().map(|delivery| job_of(&delivery.message)).collect();
        let waits = (0..).zip(&self.life.jobs).filter(|(n, job)| **job == Job::Waits && !held.contains(n));
        let owed = waits.map(|(n, _)| n).filter(|n| wanted.is_true_of(*n)).collect();
        let consumer = self.consume(BROWSER, wanted);
        self.searches.insert(consumer, Search { wanted, owed, found: vec![] });
    }

    /// Nobody else is at work: two searches find just what is there.
    fn search_undisturbed(&mut self) {
        for _ in 0..2 {
            self.begin_search();
            for turn in 0.. {
                assert!(turn < TURNS_MAX, "a search never ends: {:?}", self.searches);
                self.turn(true);
                if self.searches.is_empty() {
                    break;
                }
            }
        }
    }

    /// Some of what clients do, and of what the store does.
    fn step(&mut self) {
        let waiting = self.life.jobs.iter().filter(|job| **job == Job::Waits).count();
        let most = if waiting < BACKLOG { 60 } else { 5 };
        for _ in 0..self.life.random.below(most) {
            self.publish();
        }
        if self.searches.len() < 2 && self.life.random.chance(3) {
            self.begin_search();
        }
        if self.chooser.is_none() || self.life.random.chance(8) {
            self.choose_anew();
        }
        for _ in 0..self.life.random.below(30) {
            self.settle_one();
        }
        if self.life.random.chance(20) {
            self.store.idle();
        }
        self.turn(false);
    }

    /// Another consumer takes the place of the one that chooses. What that has and not settled it keeps.
    fn choose_anew(&mut self) {
        if let Some(consumer) = self.chooser {
            self.send(CHOOSER, ClientCommand::Cancel { tag: ReplyTag(2), consumer, requeue: false });
        }
        let wanted = match self.life.random.below(2) {
            0 => Wanted::Third(self.life.random.below(3)),
            _ => Wanted::any(&mut self.life.random, self.life.jobs.len() as u64),
        };
        self.chooser = Some(self.consume(CHOOSER, wanted));
    }

    /// The consumer that chooses is done with something that it has.
    fn settle_one(&mut self) {
        if self.open.is_empty() {
            return;
        }
        let at = self.life.random.below(self.open.len() as u64) as usize;
        let delivery = self.open.swap_remove(at);
        self.life.jobs[job_of(&delivery.message) as usize] = Job::Taken;
        let delivery = delivery.id.expect("it is to be settled");
        self.send(CHOOSER, ClientCommand::Settle { delivery, accepted: true });
    }

    /// One round; the store does all of its work, or a part.
    fn turn(&mut self, all: bool) {
        self.now.mono = self.now.mono.plus_millis(1);
        if let Some(batch) = self.broker.take_batch(self.now) {
            self.store.submit(batch);
        }
        let mut effects = vec![];
        self.broker.take_effects(&mut effects);
        for effect in effects {
            match effect {
                Effect::Load(request) => self.store.load(request),
                Effect::Client(conn, event) => self.hear(conn, event),
            }
        }
        let random = &mut self.life.random;
        self.store.turn(all || random.chance(2));
        match random.below(4) {
            _ if all => self.store.fold(None),
            0 => self.store.fold(None),
            1 | 2 => self.store.fold(Some(random.below(12) as u32)),
            _ => {}
        }
        self.store.serve_loads();
        let mut events = vec![];
        self.store.poll_events(&mut events);
        events.into_iter().for_each(|event| self.broker.store_event(event, self.now));
        self.broker.check();
    }

    fn hear(&mut self, conn: ConnId, event: ClientEvent) {
        match event {
            ClientEvent::Published { tag, outcome, .. } => {
                assert_eq!(outcome, PublishOutcome::Accepted);
                let job = &mut self.life.jobs[usize::from(tag.0)];
                // It may have been taken before its publisher hears of it.
                *job = if *job == Job::Sent { Job::Waits } else { *job };
            }
            ClientEvent::Deliver(delivery) if conn == BROWSER => {
                let search = delivery.consumer.and_then(|consumer| self.searches.get_mut(&consumer));
                search.expect("a search that goes on").found.push(job_of(&delivery.message));
            }
            ClientEvent::Deliver(delivery) => {
                let job = job_of(&delivery.message);
                self.searches.values_mut().for_each(|search| {
                    search.owed.remove(&job);
                });
                self.open.push(delivery);
            }
            ClientEvent::BrowseEnd { consumer } => {
                let search = self.searches.remove(&consumer).expect("a search that goes on");
                search.check();
                self.life.tally.searches += 1;
                self.send(BROWSER, ClientCommand::Cancel { tag: ReplyTag(3), consumer, requeue: false });
            }
            ClientEvent::Close(reason) => panic!("connection {conn:?} is closed: {reason:?}"),
            _ => {}
        }
    }
}

impl Search {
    fn check(&self) {
        let found: BTreeSet<u64> = self.found.iter().copied().collect();
        assert!(self.found.is_sorted_by(|one, next| one < next), "in order, each once: {self:?}");
        let missed: Vec<u64> = self.owed.difference(&found).copied().collect();
        assert!(missed.is_empty(), "{:?} has missed {missed:?}", self.wanted);
        assert!(found.iter().all(|job| self.wanted.is_true_of(*job)), "only what is wanted: {self:?}");
    }
}

#[test]
fn searches_miss_nothing_through_power_cuts_and_kills_in_checkpoints() {
    let number = |name: &str, usual: u64| {
        std::env::var(name).map_or(usual, |text| text.parse().expect("the variable is a number"))
    };
    let (first, ends) = (number("TIDEGATE_SEED", 1), number("TIDEGATE_SEARCH_ENDS", 40));
    let mut all = Tally::default();
    // Few enough for each life that its jobs have a tag each.
    for (seed, done) in (first..).zip((0..ends).step_by(20)) {
        println!("seed {seed}");
        let mut life = Life::new(seed);
        for _ in 0..20.min(ends - done) {
            life.go_through_one_process();
        }
        let Tally { ends, cuts_in_checkpoint, kills_in_checkpoint, searches, .. } = life.tally;
        all.ends += ends;
        all.cuts_in_checkpoint += cuts_in_checkpoint;
        all.kills_in_checkpoint += kills_in_checkpoint;
        all.searches += searches;
        all.segments_skipped += life.tally.segments_skipped;
        all.segments_packed += life.tally.segments_packed;
    }
    println!("{all:?}");
    assert!(all.cuts_in_checkpoint > 0 && all.kills_in_checkpoint > 0, "{all:?}");
    assert!(all.searches > all.ends && all.segments_skipped > 0 && all.segments_packed > 0, "{all:?}");
}
