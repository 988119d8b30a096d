//! The backlog of a slow consumer whose session ends with its connection, on the real store: it settles in
//! any order, the disk is full now and then, and the process is killed at the end.

use std::sync::atomic::Ordering;

use tidegate_model::storage::RecoveredQueue;
use tidegate_model::{BrokerConfig, ClientEvent, ConnId, DeliveryId, PublishOutcome, SessionExpiry};

use crate::kit::core::{Core, START, small_store};
use crate::kit::disk::{self, Disks};
use crate::kit::{Random, commands};

/// The consumers, by their connections.
const SLOW: usize = 1;
const PERSISTENT: usize = 2;
const PUBLISHER: ConnId = ConnId(3);
const MESSAGES: u64 = 1500;

struct Rig {
    core: Core,
    disks: Disks,
    random: Random,
    /// What each consumer has in flight.
    open: [Vec<DeliveryId>; 3],
    /// Numbers of the messages that each consumer got.
    got: [Vec<u64>; 3],
    /// Messages whose publisher has its acknowledgement.
    accepted: u64,
}

impl Rig {
    fn new(seed: u64) -> Self {
        let limits = BrokerConfig {
            queue_memory_bytes_max: 128 << 10,
            queue_window_bytes_max: 16 << 10,
            wal_bytes: 256 << 10,
            ..small_store()
        };
        let disks = Disks::new(disk::options(&limits));
        let core = Core::start(&disks, &limits, seed, START);
        let (open, got) = Default::default();
        let mut rig = Self { core, disks, random: Random(seed), open, got, accepted: 0 };
        for (consumer, expiry) in [(SLOW, SessionExpiry::WithConnection), (PERSISTENT, SessionExpiry::Never)]
        {
            rig.core.connect(ConnId(consumer as u64), &format!("client-{consumer}"), expiry, 20);
            rig.core.subscribe(ConnId(consumer as u64), &["t"]);
            rig.turn(true);
        }
        rig.core.connect(PUBLISHER, "publisher", SessionExpiry::WithConnection, 20);
        rig.turn(true);
        rig
    }

    fn publish(&mut self, number: u64) {
        let len = if self.random.one_in(50) { 100_000 } else { 3000 };
        self.core.publish(
            PUBLISHER,
            "t",
            &commands::payload(number, 8 + self.random.below(len) as usize),
            None,
        );
    }

    /// The queues that the next process finds.
    fn kill(mut self) -> Vec<RecoveredQueue> {
        self.disks.kill();
        self.disks.open().unwrap().1.queues
    }

    /// The consumer settles one of its deliveries, often not the oldest.
    fn settle(&mut self, consumer: usize) {
        let open = &mut self.open[consumer];
        if !open.is_empty() {
            let at = if self.random.one_in(3) { self.random.below(open.len() as u64) as usize } else { 0 };
            self.core.send(ConnId(consumer as u64), commands::settle(open.remove(at)));
        }
    }

    /// One round; the store does all of its work, or a part.
    fn turn(&mut self, all: bool) {
        self.core.submit();
        for (ConnId(conn), event) in self.core.take_events() {
            if let ClientEvent::Deliver(delivery) = event {
                self.got[conn as usize]
                    .push(commands::number(delivery.message.payload()).expect("it is whole"));
                self.open[conn as usize].extend(delivery.id);
            } else if let ClientEvent::Published { outcome: PublishOutcome::Accepted, .. } = event {
                self.accepted += 1;
            }
        }
        if all || self.random.one_in(2) {
            self.core.store.turn(all || self.random.one_in(2));
            self.core.store.run_checkpoint(None);
        }
        if all || self.random.one_in(2) {
            self.core.store.serve_loads();
        }
        self.core.handle_store_events(|_| {});
        self.core.broker.check();
    }
}

/// Publishes everything while the slow consumer takes a part, then lets it take the rest.
fn run(seed: u64, fills_up: bool) -> Rig {
    let mut rig = Rig::new(seed);
    for number in 0..MESSAGES {
        if fills_up && number % 300 == 200 {
            rig.disks.own.fill_up();
        }
        if fills_up && number % 300 == 299 {
            rig.disks.own.set_capacity(None);
            rig.core.store.check_disk();
        }
        rig.publish(number);
        for _ in 0..3 {
            rig.settle(PERSISTENT);
        }
        if rig.random.one_in(4) {
            rig.settle(SLOW);
        }
        if rig.random.one_in(3) {
            rig.turn(false);
        }
    }
    assert!(rig.got[SLOW].len() < MESSAGES as usize * 2 / 3, "it is slow");
    let mut idle = 0;
    while idle < 20 {
        let before = rig.got[SLOW].len() + rig.got[PERSISTENT].len();
        for _ in 0..30 {
            rig.settle(SLOW);
        }
        for _ in 0..30 {
            rig.settle(PERSISTENT);
        }
        rig.turn(true);
        rig.core.store.check_disk();
        let after = rig.got[SLOW].len() + rig.got[PERSISTENT].len();
        idle = if after > before { 0 } else { idle + 1 };
    }
    rig
}

#[test]
#[ignore = "slow"]
fn a_slow_consumer_gets_its_backlog_in_order_and_each_message_once() {
    for seed in 0..15 {
        let rig = run(seed, false);
        let all: Vec<u64> = (0..MESSAGES).collect();
        assert!(rig.got[SLOW] == all && rig.got[PERSISTENT] == all, "seed {seed}");
        let counters = rig.core.store.counters();
        assert!(counters.scratch_bytes.load(Ordering::Relaxed) > 0, "seed {seed}");
        assert!(counters.scratch_pages.load(Ordering::Relaxed) > 0, "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn a_full_disk_costs_a_slow_consumer_only_what_is_counted_and_a_kill_leaves_nothing_of_its_queue() {
    for seed in 0..15 {
        let rig = run(seed, true);
        let got = &rig.got[SLOW];
        assert!(got.windows(2).all(|pair| pair[0] < pair[1]), "seed {seed}: in order, each once");
        let dropped = rig.core.broker.stats().dropped_new;
        assert_eq!(got.len() as u64 + dropped, rig.accepted, "seed {seed}");
        assert_eq!(rig.got[PERSISTENT].len() as u64, rig.accepted, "seed {seed}");
        let queues = rig.kill();
        assert_eq!(queues.len(), 1, "seed {seed}: {queues:?}");
    }
}

#[test]
fn a_write_that_fails_below_the_backlog_stops_the_store_and_costs_nothing_that_was_acknowledged() {
    let mut rig = Rig::new(1);
    for number in 0..200 {
        rig.publish(number);
        rig.turn(true);
    }
    assert!(rig.core.store.counters().scratch_bytes.load(Ordering::Relaxed) > 0);
    // With an even number, the write that fails is one to the scratch file.
    rig.disks.own.fail_write(2);
    let before = rig.accepted;
    for number in 200..300 {
        rig.publish(number);
        rig.turn(true);
    }
    assert!(rig.disks.own.has_failed_once() && rig.accepted < before + 5, "nothing is acknowledged any more");
    let accepted = rig.accepted;
    let queues = rig.kill();
    assert!(matches!(&queues[..], [queue] if queue.messages >= accepted), "{queues:?}");
}
