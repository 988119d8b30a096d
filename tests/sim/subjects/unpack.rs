//! Gateways send packs and pieces to an unpacker on the real store, while connections break, a queue is full,
//! the process is killed and the power fails at any operation of the disk.
//!
//! After each start a persistent session must hold a beginning of each gateway's messages, byte for byte, at
//! least as far as they were acknowledged or seen by a live subscriber. At the end it must hold all of them.
//!
//! `TIDEGATE_SIM_PACKS` sets the number of seeds, `TIDEGATE_SEED` the first one.

mod sender;

use std::sync::Arc;

use tidegate_broker::{Broker, Effect};
use tidegate_model::api::{
    ClientCommand, ClientEvent, ConnId, ConnectRequest, DeliveryId, ReplyTag, RetainHandling, SessionExpiry,
    SubscribeFilter, SubscribeOptions,
};
use tidegate_model::limits::{Limits, QueueLimits, QueueRule};
use tidegate_model::message::{Message, Qos};
use tidegate_model::storage::{PageRequest, Space, StoreEvent};
use tidegate_model::time::{Mono, Now, Wall};
use tidegate_store::simulation::{CutStyle, InlineStore, Sabotage, SimMedia};

use crate::kit::Random;
use crate::single::gateway::{Scale, limits, options};
use crate::single::world::fresh;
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
    media: Arc<SimMedia>,
    sabotage: Sabotage,
    limits: Limits,
    broker: Broker,
    store: InlineStore,
    now: Now,
    senders: Vec<Sender>,
    next_conn: u64,
    /// What the slow subscriber has not acknowledged.
    owed: Vec<DeliveryId>,
    random: Random,
    tally: Tally,
}

/// What has happened.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    crashes: u64,
    duplicates: u64,
    refused: u64,
    waits: u64,
    /// Starts that found pieces.
    with_pieces: u64,
    /// Starts that found more than was acknowledged.
    with_unacknowledged: u64,
}

impl World {
    fn new(seed: u64, senders: Vec<Sender>, store_queue_bytes_max: u64, sabotage: Sabotage) -> Self {
        let small = QueueLimits { messages_max: Some(60), ..QueueLimits::default() };
        let limits = Limits {
            unpack: vec!["sites/+/pack".into()],
            queue_rules: vec![QueueRule { client_pattern: "slow".into(), limits: small }],
            inflight_messages_max: 100,
            inflight_bytes_max: 1 << 20,
            store_queue_bytes_max,
            ..limits(Scale::Large)
        };
        let media = Arc::new(SimMedia::holding(fresh(Scale::Large)));
        let now = Now { mono: Mono(0), wall: Wall(1_700_000_000_000) };
        let (broker, store) = open(&media, &limits, Sabotage::default(), now).unwrap();
        let (owed, random, tally) = (Vec::new(), Random(seed), Tally::default());
        let mut world =
            Self { media, sabotage, limits, broker, store, now, senders, next_conn: 10, owed, random, tally };
        world.subscribe(ARCHIVE, "archive", Qos::AtLeastOnce);
        world.broker.handle(ARCHIVE, ClientCommand::Lost, now);
        world.connect_all();
        world
    }

    fn connect(&mut self, conn: ConnId, client_id: &str) {
        let internal = client_id.starts_with('$');
        let (client_id, expiry) = (client_id.into(), SessionExpiry::Never);
        let request =
            ConnectRequest { client_id, clean_start: false, expiry, receive_max: 100, will: None, internal };
        self.broker.handle(conn, ClientCommand::Connect(Box::new(request)), self.now);
    }

    fn subscribe(&mut self, conn: ConnId, client_id: &str, qos: Qos) {
        self.connect(conn, client_id);
        let options = SubscribeOptions { qos, retain_handling: RetainHandling::Skip, ..Default::default() };
        let filters = vec![SubscribeFilter { filter: "sites/#".into(), options }];
        self.broker.handle(
            conn,
            ClientCommand::Subscribe { tag: ReplyTag(1), subscription_id: None, filters },
            self.now,
        );
    }

    fn connect_all(&mut self) {
        self.subscribe(SLOW, "slow", Qos::AtLeastOnce);
        self.subscribe(LIVE, "live", Qos::AtMostOnce);
        (0..self.senders.len()).for_each(|site| self.reconnect(site));
        self.turn(true);
    }

    fn reconnect(&mut self, site: usize) {
        self.next_conn += 1;
        let conn = ConnId(self.next_conn);
        let client_id = self.senders[site].reconnect(conn);
        self.connect(conn, &client_id);
    }

    /// Carries out effects and, if the store `works`, everything that it has to do.
    fn turn(&mut self, works: bool) {
        let (mut effects, mut events) = (Vec::new(), Vec::new());
        loop {
            self.broker.take_batch(self.now).into_iter().for_each(|batch| self.store.submit(batch));
            self.broker.take_effects(&mut effects);
            effects.drain(..).for_each(|effect| self.carry_out(effect));
            if !works {
                return;
            }
            self.store.turn(true);
            self.store.fold(None);
            self.store.serve_loads();
            self.store.poll_events(&mut events);
            if events.is_empty() && (!self.store.has_work() || self.media.is_off()) {
                return;
            }
            for event in events.drain(..) {
                assert!(!matches!(event, StoreEvent::Failed(_)) || self.media.is_off(), "{event:?}");
                self.broker.store_event(event, self.now);
            }
        }
    }

    /// The store answers for what somebody waits for, and lets the rest linger.
    fn write_what_is_urgent(&mut self) {
        let mut events = Vec::new();
        self.store.turn(false);
        self.store.poll_events(&mut events);
        for event in events {
            self.broker.store_event(event, self.now);
        }
        self.turn(false);
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Load(request) => self.store.load(request),
            Effect::Client(SLOW, ClientEvent::Deliver(delivery)) => self.owed.extend(delivery.id),
            Effect::Client(LIVE, ClientEvent::Deliver(delivery)) => {
                self.senders[sender::site_of(&delivery.message)].see_live(&delivery.message);
            }
            Effect::Client(conn, ClientEvent::Published { outcome, .. }) => {
                self.senders.iter_mut().for_each(|sender| sender.hear(conn, outcome));
            }
            Effect::Client(..) => {}
        }
    }

    fn round(&mut self, has_faults: bool) {
        self.now = Now { mono: self.now.mono.plus_millis(10), wall: Wall(self.now.wall.0 + 10) };
        self.broker.tick(self.now);
        for site in 0..self.senders.len() {
            if has_faults && self.random.chance(40) {
                self.reconnect(site);
            }
            self.tally.waits += self.senders[site].send(&mut self.broker, &mut self.random, self.now);
        }
        if !has_faults || self.random.chance(3) {
            for delivery in std::mem::take(&mut self.owed) {
                self.broker.handle(SLOW, ClientCommand::Settle { delivery, accepted: true }, self.now);
            }
        }
        let works = !has_faults || self.random.chance(2);
        self.turn(works);
        if !works && self.random.chance(3) {
            self.write_what_is_urgent();
        }
        self.broker.check();
    }

    /// The power fails within so many operations of the disk, or right after this turn.
    fn cut_power(&mut self, operations: u64) {
        self.media.cut_power_after(operations);
        self.turn(true);
        self.lose_power();
        if self.random.chance(3) {
            self.media.cut_power_after(1 + self.random.below(14));
            drop(open(&self.media, &self.limits, self.sabotage, self.now));
            self.lose_power();
        }
        self.start();
    }

    fn lose_power(&mut self) {
        self.media.cut_power();
        let style = CutStyle { grain: *self.random.pick(&[512, 4096]), garbage: self.random.chance(2) };
        self.media = Arc::new(self.media.after_power_cut(style, &mut || self.random.next()));
    }

    fn kill(&mut self) {
        self.media = Arc::new(self.media.after_kill());
        self.start();
    }

    fn start(&mut self) {
        let stats = self.broker.unpack_stats().unwrap();
        assert_eq!((stats.dead_letters, stats.incomplete_dropped), (0, 0));
        self.tally.duplicates += stats.duplicates;
        self.tally.refused += stats.refused;
        self.tally.crashes += 1;
        (self.broker, self.store) = open(&self.media, &self.limits, self.sabotage, self.now).unwrap();
        if self.random.chance(2) {
            self.broker.split_everywhere();
        }
        self.tally.with_pieces += u64::from(self.broker.unpack_stats().unwrap().incomplete_messages > 0);
        self.compare();
        self.owed.clear();
        self.connect_all();
    }

    /// Returns how many messages the archive holds.
    fn compare(&mut self) -> usize {
        let queue =
            self.broker.queues().find(|queue| queue.name == "archive").and_then(|queue| queue.id).unwrap();
        let (mut stored, mut from): (Vec<Message>, _) = (Vec::new(), 1);
        loop {
            let request = PageRequest {
                queue,
                from,
                bytes_max: 1 << 20,
                messages_max: 500,
                probe: None,
                is_browse: false,
            };
            let page = self.store.page(&request).unwrap();
            if page.entries.is_empty() {
                break;
            }
            from = page.next;
            stored.extend(page.entries.into_iter().map(|entry| entry.message));
        }
        for (site, sender) in self.senders.iter().enumerate() {
            let own: Vec<_> = stored.iter().filter(|message| sender::site_of(message) == site).collect();
            self.tally.with_unacknowledged += u64::from(sender.compare(&own) > 0);
        }
        stored.len()
    }

    fn finish(mut self) -> Tally {
        for _ in 0..LAST_ROUNDS_MAX {
            self.round(false);
            if self.senders.iter().all(Sender::is_done) {
                self.cut_power(1);
                assert_eq!(self.broker.unpack_stats().unwrap().incomplete_messages, 0);
                return self.tally;
            }
        }
        panic!("everything arrives");
    }
}

fn open(
    media: &Arc<SimMedia>,
    limits: &Limits,
    sabotage: Sabotage,
    now: Now,
) -> Option<(Broker, InlineStore)> {
    let (store, recovered) = InlineStore::open(media.clone(), &options(Scale::Large), sabotage).ok()?;
    let mut broker = Broker::new(limits.clone(), 1);
    broker.restore(recovered, now).unwrap();
    Some((broker, store))
}

fn run(seed: u64, sabotage: Sabotage) -> Tally {
    println!("TIDEGATE_SEED={seed}");
    let mut random = Random(!seed);
    let senders = (0..3).map(|site| Sender::mixed(site, &mut random)).collect();
    let mut world = World::new(seed, senders, *random.pick(&[16 << 10, 4 << 20]), sabotage);
    for _ in 0..ROUNDS {
        world.round(true);
        match random.below(30) {
            0 => world.kill(),
            1 | 2 => world.cut_power(1 + random.below(8)),
            _ => {}
        }
    }
    world.finish()
}

#[test]
fn each_message_comes_out_once_and_in_order_through_cuts_kills_and_a_full_queue() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let (first, seeds) =
        (number("TIDEGATE_SEED").unwrap_or(1), number("TIDEGATE_SIM_PACKS").unwrap_or(SEEDS));
    let tallies: Vec<Tally> = (first..first + seeds).map(|seed| run(seed, Sabotage::default())).collect();
    let parts =
        |t: &Tally| [t.crashes, t.duplicates, t.refused, t.waits, t.with_pieces, t.with_unacknowledged];
    let sums: [u64; 6] = std::array::from_fn(|at| tallies.iter().map(|tally| parts(tally)[at]).sum());
    println!(
        "crashes, duplicates, refusals, waits, starts with pieces, with unacknowledged messages: {sums:?}"
    );
    assert!(seeds < SEEDS || sums.iter().all(|sum| *sum > 0), "the seeds bring everything about");
}

#[test]
fn a_pack_that_is_larger_than_a_record_comes_out_once_wherever_the_power_fails() {
    let mut partial = 0;
    for operations in [1, 4, 9, 16, 25] {
        let mut world = World::new(operations, vec![Sender::one_large_pack()], 4 << 20, Sabotage::default());
        world.senders[0].send(&mut world.broker, &mut world.random, world.now);
        assert!(world.broker.batch_memory() as u64 > world.limits.ring_bytes);
        world.cut_power(operations);
        partial += u64::from((1..world.senders[0].len()).contains(&world.compare()));
        world.finish();
    }
    assert!(partial > 0, "a cut has met the middle of the pack");
}

#[test]
fn lost_notes_and_acknowledgements_before_the_commit_are_caught() {
    let notes_lost = Sabotage { rows_lost: Some(Space::Broker), ..Sabotage::default() };
    for sabotage in [notes_lost, Sabotage { acknowledge_early: true, ..Sabotage::default() }] {
        assert!((1..=SEEDS).any(|seed| std::panic::catch_unwind(|| run(seed, sabotage)).is_err()));
    }
}
