//! Selectors on a named queue in the real store, through kills and power cuts at any moment, also in
//! checkpoints. Browsers must find every job that their selector matches. Meanwhile a publisher adds jobs,
//! and a consumer with a selector leaves holes, so that segments are repacked.
//!
//! `TIDEGATE_SEARCH_ENDS` is the number of kills and power cuts, `TIDEGATE_SEED` the first seed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tidegate_broker::Broker;
use tidegate_model::api::{ConsumeRequest, ConsumerId};
use tidegate_model::selector::Selector;
use tidegate_model::{
    BrokerConfig, ClientCommand, ClientEvent, ConnId, Delivery, Message, MessageHead, Now, Properties,
    PublishOutcome, QueueId, ReplyTag, SessionExpiry,
};
use tidegate_store::StoreOptions;

use crate::kit::core::{Core, START, small_store};
use crate::kit::disk::{self, Disks};
use crate::kit::{Random, Tally, commands, seeds};

const QUEUE: &str = "$queue/jobs";
const PUBLISHER: ConnId = ConnId(1);
const SELECTING: ConnId = ConnId(2);
const BROWSER: ConnId = ConnId(3);
/// Jobs with the same key follow each other, so that a key is in few places.
const SAME_KEY: u64 = 45;
const KEYS: u64 = 30;
/// Jobs are published more slowly while so many wait.
const BACKLOG: usize = 2500;
/// Kills and power cuts of one seed. With more, the numbers of jobs would not fit into a reply tag.
const ENDS_PER_SEED: u64 = 20;
/// Far more turns than any search takes.
const TURNS_MAX: u32 = 3000;

/// A selector.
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
        let key = random.below(KEYS + 2);
        let number = random.below(numbers + 1);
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
    commands::number(message.payload()).unwrap()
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

/// One process after another on the same disk.
struct Site {
    random: Random,
    disks: Disks,
    core: Core,
    jobs: Vec<Job>,
    tally: Tally,
    /// What the consumer has not settled yet.
    open: Vec<Delivery>,
    searches: BTreeMap<ConsumerId, Search>,
    consumers: u32,
    selecting: Option<ConsumerId>,
}

fn limits() -> BrokerConfig {
    BrokerConfig {
        queue_memory_bytes_max: 64 << 10,
        queue_window_bytes_max: 8 << 10,
        wal_bytes: 128 << 10,
        ..small_store()
    }
}

impl Site {
    fn new(seed: u64) -> Self {
        // This bound is so low that segments are repacked all the time.
        let disks = Disks::new(StoreOptions { settled_runs_max: 16, ..disk::options(&limits()) });
        let core = Core::start(&disks, &limits(), seed, START);
        let (jobs, tally, open, searches) = Default::default();
        Self { random: Random(seed), disks, core, jobs, tally, open, searches, consumers: 0, selecting: None }
    }

    /// Lets the process work, ends it, and starts the next one. The power may also fail during the recovery.
    fn work_and_crash(&mut self) {
        for conn in [PUBLISHER, SELECTING, BROWSER] {
            self.core.connect(conn, &format!("client-{}", conn.0), SessionExpiry::WithConnection, 100);
        }
        self.search_undisturbed();
        if self.random.one_in(2) {
            let most = if self.random.one_in(2) { 60 } else { 600 };
            self.disks.own.cut_power_after(1 + self.random.below(most));
        }
        for _ in 0..20 + self.random.below(60) {
            self.step();
        }
        let counters = self.core.store.counters();
        let is_checkpointing = u64::from(self.core.store.is_mid_checkpoint());
        self.tally.count("segments skipped", counters.segments_skipped.load(Ordering::Relaxed));
        self.tally.count("segments repacked", counters.segments_packed.load(Ordering::Relaxed));
        if self.disks.own.is_off() {
            self.tally.count("power cuts in a checkpoint", is_checkpointing);
            self.disks.lose_power(&mut self.random);
        } else {
            self.tally.count("kills in a checkpoint", is_checkpointing);
            self.disks.kill();
        }
        if self.random.one_in(3) {
            self.disks.lose_power_in_recovery(&mut self.random);
        }
        self.start();
    }

    fn start(&mut self) {
        let (mut store, recovered) = self.disks.open().unwrap();
        assert!(
            recovered.queues.iter().all(|queue| queue.queue == QueueId(1)),
            "the named queue and nothing else"
        );
        let stored = recovered.queues.first().and_then(|queue| disk::read_queue(&mut store, queue).unwrap());
        let there: BTreeSet<u64> = stored.iter().flatten().map(job_of).collect();
        assert_eq!(there.len(), stored.map_or(0, |all| all.len()), "each job once");
        self.compare(&there);
        let now = Now { wall: START.wall.max(recovered.newest_wall), ..START };
        self.core = Core::restore((store, recovered), Broker::new(limits(), self.random.number()), now);
        (self.open, self.searches, self.selecting) = Default::default();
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

    fn publish(&mut self) {
        let job = self.jobs.len() as u64;
        self.jobs.push(Job::Sent);
        let user = vec![
            ("key".into(), format!("k{}", key_of(job)).into()),
            ("number".into(), job.to_string().into()),
            ("third".into(), (job % 3).to_string().into()),
        ];
        let properties = Some(Box::new(Properties { user, ..Properties::default() }));
        let head = MessageHead { properties, ..commands::head(self.core.now) };
        let tag = u16::try_from(job).expect("few enough for a tag each");
        self.core.send(PUBLISHER, commands::publish(tag, QUEUE, &job.to_le_bytes(), head));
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
        self.core.send(conn, ClientCommand::Consume(Box::new(request)));
        consumer
    }

    fn begin_search(&mut self) {
        let wanted = Wanted::any(&mut self.random, self.jobs.len() as u64);
        // What the other consumer has does not wait.
        let held: BTreeSet<u64> = self.open.iter().map(|delivery| job_of(&delivery.message)).collect();
        let waits = (0..).zip(&self.jobs).filter(|(n, job)| **job == Job::Waits && !held.contains(n));
        let owed = waits.map(|(n, _)| n).filter(|n| wanted.is_true_of(*n)).collect();
        let consumer = self.consume(BROWSER, wanted);
        self.searches.insert(consumer, Search { wanted, owed, found: vec![] });
    }

    /// Without other traffic, two searches find exactly what is stored.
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
        let waiting = self.jobs.iter().filter(|job| **job == Job::Waits).count();
        let most = if waiting < BACKLOG { 60 } else { 5 };
        for _ in 0..self.random.below(most) {
            self.publish();
        }
        if self.searches.len() < 2 && self.random.one_in(3) {
            self.begin_search();
        }
        if self.selecting.is_none() || self.random.one_in(8) {
            self.change_selector();
        }
        for _ in 0..self.random.below(30) {
            self.settle_one();
        }
        if self.random.one_in(20) {
            self.core.store.idle();
        }
        self.turn(false);
    }

    /// Replaces the consumer. Its deliveries in flight stay with the connection.
    fn change_selector(&mut self) {
        if let Some(consumer) = self.selecting {
            self.core.send(SELECTING, ClientCommand::Cancel { tag: ReplyTag(2), consumer, requeue: false });
        }
        let wanted = match self.random.below(2) {
            0 => Wanted::Third(self.random.below(3)),
            _ => Wanted::any(&mut self.random, self.jobs.len() as u64),
        };
        self.selecting = Some(self.consume(SELECTING, wanted));
    }

    /// The consumer settles any of its deliveries.
    fn settle_one(&mut self) {
        if self.open.is_empty() {
            return;
        }
        let at = self.random.below(self.open.len() as u64) as usize;
        let delivery = self.open.swap_remove(at);
        self.jobs[job_of(&delivery.message) as usize] = Job::Taken;
        self.core.send(SELECTING, commands::settle(delivery.id.unwrap()));
    }

    /// One round; the store does all of its work, or a part.
    fn turn(&mut self, all: bool) {
        self.core.now.mono = self.core.now.mono.plus_millis(1);
        self.core.submit();
        for (conn, event) in self.core.take_events() {
            self.handle(conn, event);
        }
        let random = &mut self.random;
        self.core.store.turn(all || random.one_in(2));
        match random.below(4) {
            _ if all => self.core.store.run_checkpoint(None),
            0 => self.core.store.run_checkpoint(None),
            1 | 2 => self.core.store.run_checkpoint(Some(random.below(12) as u32)),
            _ => {}
        }
        self.core.store.serve_loads();
        self.core.handle_store_events(|_| {});
        self.core.broker.check();
    }

    fn handle(&mut self, conn: ConnId, event: ClientEvent) {
        match event {
            ClientEvent::Published { tag, outcome, .. } => {
                assert_eq!(outcome, PublishOutcome::Accepted);
                let job = &mut self.jobs[usize::from(tag.0)];
                // It may have been taken before its acknowledgement.
                *job = if *job == Job::Sent { Job::Waits } else { *job };
            }
            ClientEvent::Deliver(delivery) if conn == BROWSER => {
                let search = delivery.consumer.and_then(|consumer| self.searches.get_mut(&consumer));
                search.expect("a search that goes on").found.push(job_of(&delivery.message));
            }
            ClientEvent::Deliver(delivery) => {
                let job = job_of(&delivery.message);
                for search in self.searches.values_mut() {
                    search.owed.remove(&job);
                }
                self.open.push(delivery);
            }
            ClientEvent::BrowseEnd { consumer } => {
                let search = self.searches.remove(&consumer).expect("a search that goes on");
                search.check();
                self.tally.count("searches", 1);
                self.core.send(BROWSER, ClientCommand::Cancel { tag: ReplyTag(3), consumer, requeue: false });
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
#[ignore = "slow"]
fn searches_miss_nothing_through_power_cuts_and_kills_in_checkpoints() {
    let ends = seeds::number("TIDEGATE_SEARCH_ENDS", 40);
    let tally = seeds::run_all(seeds::first(ends.div_ceil(ENDS_PER_SEED)), |seed| {
        let mut site = Site::new(seed);
        for _ in 0..ENDS_PER_SEED {
            site.work_and_crash();
        }
        site.tally
    });
    tally.require(&[
        "power cuts in a checkpoint",
        "kills in a checkpoint",
        "segments skipped",
        "segments repacked",
    ]);
    assert!(tally.of("searches") > ends);
}
