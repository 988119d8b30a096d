//! Gateways send packs and pieces to an unpacker on the real store, while connections break, a queue is full,
//! the process is killed and the power fails at any operation of the disk. One of them asks for receipts,
//! through a broker that loses and repeats packs and loses receipts.
//!
//! After each start a persistent session must hold a prefix of each gateway's messages, byte for byte, at
//! least as far as they were acknowledged or seen by a live subscriber. At the end it must hold all of them.
//!
//! `TIDEGATE_SIM_PACKS` sets the number of seeds, `TIDEGATE_SEED` the first one.

mod sender;

use tidegate_broker::Broker;
use tidegate_model::api::RetainHandling;
use tidegate_model::limits::QueueRule;
use tidegate_model::storage::RowSpace;
use tidegate_model::{
    BrokerConfig, ClientCommand, ClientEvent, ConnId, DeliveryId, Qos, QueueLimits, SessionExpiry,
    SubscribeOptions,
};
use tidegate_store::simulation::Sabotage;

use crate::kit::core::{Core, START};
use crate::kit::disk::{self, Disks};
use crate::kit::{Random, Tally, commands, seeds};
use crate::single::gateway::{Scale, limits};
use sender::Sender;

const SEEDS: u64 = 12;
/// Rounds with faults.
const ROUNDS: u32 = 150;
/// Rounds without faults within which everything must have arrived.
const LAST_ROUNDS_MAX: u32 = 3_000;
/// The connections of the subscribers: one that stays offline, one with a small queue, and one with QoS 0.
const ARCHIVE: ConnId = ConnId(1);
const SLOW: ConnId = ConnId(2);
const LIVE: ConnId = ConnId(3);

/// One unpacker after another on the same disk.
struct World {
    disks: Disks,
    limits: BrokerConfig,
    core: Core,
    senders: Vec<Sender>,
    next_conn: u64,
    /// What the slow subscriber has not acknowledged.
    owed: Vec<DeliveryId>,
    random: Random,
    tally: Tally,
}

impl World {
    fn new(seed: u64, senders: Vec<Sender>, store_queue_bytes_max: u64, sabotage: Sabotage) -> Self {
        let small = QueueLimits { messages_max: Some(60), ..QueueLimits::default() };
        let limits = BrokerConfig {
            unpack: vec!["sites/+/pack".into()],
            queue_rules: vec![QueueRule { client_pattern: "slow".into(), limits: small }],
            inflight_messages_max: 100,
            inflight_bytes_max: 1 << 20,
            store_queue_bytes_max,
            ..limits(Scale::Large)
        };
        let disks = Scale::Large.disks();
        let core = Core::start(&disks, &limits, 1, START);
        let disks = Disks { sabotage, ..disks };
        let owed = Vec::new();
        let random = Random(seed);
        let tally = Tally::default();
        let mut world = Self { disks, limits, core, senders, next_conn: 10, owed, random, tally };
        world.subscribe(ARCHIVE, "archive", Qos::AtLeastOnce);
        world.core.send(ARCHIVE, ClientCommand::Lost);
        world.connect_all();
        world
    }

    fn subscribe(&mut self, conn: ConnId, client_id: &str, qos: Qos) {
        self.core.connect(conn, client_id, SessionExpiry::Never, 100);
        let options = SubscribeOptions { qos, retain_handling: RetainHandling::Skip, ..Default::default() };
        self.core.send(conn, commands::subscribe_with(1, &["sites/#"], options));
    }

    fn connect_all(&mut self) {
        self.subscribe(SLOW, "slow", Qos::AtLeastOnce);
        self.subscribe(LIVE, "live", Qos::AtMostOnce);
        for site in 0..self.senders.len() {
            self.reconnect(site);
        }
        self.turn(true);
    }

    fn reconnect(&mut self, site: usize) {
        self.next_conn += 1;
        let conn = ConnId(self.next_conn);
        let client_id = self.senders[site].reconnect(conn);
        self.core.connect(conn, &client_id, SessionExpiry::Never, 100);
    }

    /// Submits the broker's work. If the store `works`, it does all of it.
    fn turn(&mut self, works: bool) {
        if works {
            self.core.run();
        } else {
            self.core.submit();
        }
        assert!(self.core.failure.is_none() || self.disks.own.is_off(), "{:?}", self.core.failure);
        for (conn, event) in self.core.take_events() {
            match (conn, event) {
                (SLOW, ClientEvent::Deliver(delivery)) => self.owed.extend(delivery.id),
                (LIVE, ClientEvent::Deliver(delivery)) => {
                    self.senders[sender::site_of(&delivery.message)].see_live(&delivery.message);
                }
                (_, ClientEvent::PackReceipt(receipt)) if !self.random.one_in(20) => {
                    self.senders[sender::site_of(&receipt)].handle_receipt(&receipt);
                }
                (_, ClientEvent::Published { outcome, .. }) => {
                    for sender in &mut self.senders {
                        sender.handle_answer(conn, outcome);
                    }
                }
                _ => {}
            }
        }
    }

    fn round(&mut self, has_faults: bool) {
        self.core.pass(10);
        for site in 0..self.senders.len() {
            if has_faults && self.random.one_in(40) {
                self.reconnect(site);
            }
            self.tally.count("waits", self.senders[site].send(&mut self.core, &mut self.random));
        }
        if !has_faults || self.random.one_in(3) {
            for delivery in std::mem::take(&mut self.owed) {
                self.core.send(SLOW, commands::settle(delivery));
            }
        }
        let works = !has_faults || self.random.one_in(2);
        self.turn(works);
        if !works && self.random.one_in(3) {
            // The store commits only what somebody waits for.
            self.core.store.turn(false);
            self.core.handle_store_events(|_| {});
            self.turn(false);
        }
        self.core.broker.check();
    }

    /// The power fails within so many operations of the disk, or right after this turn. Returns how many
    /// messages the archive holds afterwards.
    fn cut_power(&mut self, operations: u64) -> usize {
        self.disks.own.cut_power_after(operations);
        self.turn(true);
        self.disks.lose_power(&mut self.random);
        if self.random.one_in(3) {
            self.disks.lose_power_in_recovery(&mut self.random);
        }
        self.start()
    }

    fn kill(&mut self) {
        self.disks.kill();
        self.start();
    }

    /// Starts the next process and checks the archive. Returns how many messages that holds.
    fn start(&mut self) -> usize {
        let stats = self.core.broker.unpack_stats().unwrap();
        assert_eq!((stats.dead_letters, stats.incomplete_dropped), (0, 0));
        self.tally.count("duplicates", stats.duplicates);
        self.tally.count("refusals", stats.refused);
        self.tally.count("gaps", stats.out_of_sequence);
        self.tally.count("crashes", 1);
        let opened = self.disks.open().unwrap();
        let queues = opened.1.queues.clone();
        self.core = Core::restore(opened, Broker::new(self.limits.clone(), 1), self.core.now);
        if self.random.one_in(2) {
            self.core.broker.split_every(1);
        }
        let has_pieces = self.core.broker.unpack_stats().unwrap().incomplete_messages > 0;
        self.tally.count("starts with pieces", has_pieces.into());
        let archive = self
            .core
            .broker
            .queues()
            .find(|queue| queue.name == "archive")
            .and_then(|queue| queue.id)
            .unwrap();
        let archive = queues.iter().find(|queue| queue.queue == archive);
        let stored = archive
            .and_then(|queue| disk::read_queue(&mut self.core.store, queue).unwrap())
            .unwrap_or_default();
        for (site, sender) in self.senders.iter().enumerate() {
            let own: Vec<_> = stored.iter().filter(|message| sender::site_of(message) == site).collect();
            self.tally.count("starts with unacknowledged messages", u64::from(sender.compare(&own) > 0));
        }
        self.owed.clear();
        self.connect_all();
        stored.len()
    }

    fn finish(mut self) -> Tally {
        for _ in 0..LAST_ROUNDS_MAX {
            self.round(false);
            if self.senders.iter().all(Sender::is_done) {
                self.cut_power(1);
                assert_eq!(self.core.broker.unpack_stats().unwrap().incomplete_messages, 0);
                return self.tally;
            }
        }
        panic!("everything arrives");
    }
}

fn run(seed: u64, sabotage: Sabotage) -> Tally {
    let mut random = Random(!seed);
    let senders = (0..4).map(|site| Sender::mixed(site, &mut random)).collect();
    let mut world = World::new(seed, senders, *random.pick(&[16 << 10, 4 << 20]), sabotage);
    for _ in 0..ROUNDS {
        world.round(true);
        match random.below(30) {
            0 => world.kill(),
            1 | 2 => _ = world.cut_power(1 + random.below(8)),
            _ => {}
        }
    }
    world.finish()
}

#[test]
#[ignore = "slow"]
fn each_message_comes_out_once_and_in_order_through_cuts_kills_and_a_full_queue() {
    let count = seeds::number("TIDEGATE_SIM_PACKS", SEEDS);
    let tally = seeds::run_all(seeds::first(count), |seed| run(seed, Sabotage::default()));
    if count >= SEEDS {
        tally.require(&["crashes", "duplicates", "refusals", "waits", "gaps"]);
        tally.require(&["starts with pieces", "starts with unacknowledged messages"]);
    }
}

#[test]
#[ignore = "slow"]
fn a_pack_that_is_larger_than_a_record_comes_out_once_wherever_the_power_fails() {
    let mut partial = 0;
    for operations in [1, 4, 9, 16, 25] {
        let mut world = World::new(operations, vec![Sender::one_large_pack()], 4 << 20, Sabotage::default());
        world.senders[0].send(&mut world.core, &mut world.random);
        assert!(world.core.broker.batch_memory() as u64 > world.limits.wal_bytes);
        let stored = world.cut_power(operations);
        partial += u64::from((1..world.senders[0].len()).contains(&stored));
        world.finish();
    }
    assert!(partial > 0, "a cut has met the middle of the pack");
}

#[test]
fn lost_notes_and_acknowledgements_before_the_commit_are_caught() {
    let notes_lost = Sabotage { rows_lost: Some(RowSpace::Broker), ..Sabotage::default() };
    for sabotage in [notes_lost, Sabotage { acknowledge_early: true, ..Sabotage::default() }] {
        assert!((1..=SEEDS).any(|seed| std::panic::catch_unwind(|| run(seed, sabotage)).is_err()));
    }
}
