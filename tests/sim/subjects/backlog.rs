//! The backlog of a slow consumer whose session ends with its connection, on the real store: it settles in
//! any order, the disk is full now and then, and the process is killed at the end.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tidegate_broker::{Broker, Effect};
use tidegate_model::api::{
    ClientCommand, ClientEvent, ConnId, ConnectRequest, DeliveryId, PublishOutcome, PublishRequest, ReplyTag,
    SessionExpiry, SubscribeFilter, SubscribeOptions,
};
use tidegate_model::limits::{Hold, Limits};
use tidegate_model::message::{Message, MessageHead, Qos};
use tidegate_model::time::{Mono, Now, Wall};
use tidegate_store::StoreOptions;
use tidegate_store::simulation::{InlineStore, Sabotage, SimMedia};

use crate::kit::Random;

const SLOW: u64 = 1;
const LASTING: u64 = 2;
const PUBLISHER: u64 = 3;
const MESSAGES: u64 = 1500;

struct Rig {
    broker: Broker,
    media: Arc<SimMedia>,
    store: InlineStore,
    options: StoreOptions,
    random: Random,
    now: Now,
    /// What each consumer has in flight.
    open: [Vec<DeliveryId>; 3],
    /// Numbers of the messages that each consumer got.
    got: [Vec<u64>; 3],
    /// Messages whose publisher has its acknowledgement.
    accepted: u64,
}

impl Rig {
    fn new(seed: u64) -> Self {
        let limits = Limits {
            queue_memory_bytes_max: 128 << 10,
            queue_window_bytes_max: 16 << 10,
            ring_bytes: 256 << 10,
            store_queue_bytes_max: 64 << 10,
            store_cache_bytes: 1 << 20,
            disk_reserve_bytes: 0,
            hold: Hold::OFF,
            ..Limits::default()
        };
        let media = Arc::new(SimMedia::default());
        let options = StoreOptions::new(PathBuf::from("simulated"), &limits);
        InlineStore::create(&media, &options).unwrap();
        let (store, recovered) = InlineStore::open(media.clone(), &options, Sabotage::default()).unwrap();
        let mut broker = Broker::new(limits, seed);
        let now = Now { mono: Mono(0), wall: Wall(1_700_000_000_000) };
        broker.restore(recovered, now).unwrap();
        let (open, got) = Default::default();
        Self { broker, media, store, options, random: Random(seed), now, open, got, accepted: 0 }
    }

    fn send(&mut self, conn: u64, command: ClientCommand) {
        self.broker.handle(ConnId(conn), command, self.now);
    }

    fn connect(&mut self, conn: u64, expiry: SessionExpiry) {
        let request = ConnectRequest {
            client_id: format!("client-{conn}").into(),
            clean_start: false,
            expiry,
            receive_max: 20,
            will: None,
            internal: false,
        };
        self.send(conn, ClientCommand::Connect(Box::new(request)));
        if conn != PUBLISHER {
            let options = SubscribeOptions { qos: Qos::AtLeastOnce, ..SubscribeOptions::default() };
            let filters = vec![SubscribeFilter { filter: "t".into(), options }];
            self.send(conn, ClientCommand::Subscribe { tag: ReplyTag(1), subscription_id: None, filters });
        }
        self.turn(true);
    }

    fn publish(&mut self, number: u64) {
        let head = MessageHead { qos: Qos::AtLeastOnce, published: self.now.wall, ..MessageHead::default() };
        let mut payload = number.to_le_bytes().to_vec();
        let len = if self.random.chance(50) { 100_000 } else { 3000 };
        payload.resize(8 + self.random.below(len) as usize, number as u8);
        let message = Message::new("t", &payload, head);
        self.send(PUBLISHER, ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message }));
    }

    /// The consumer settles one of its deliveries, often not the oldest.
    fn settle(&mut self, conn: u64) {
        let open = &mut self.open[conn as usize];
        if !open.is_empty() {
            let at = if self.random.chance(3) { self.random.below(open.len() as u64) as usize } else { 0 };
            let delivery = open.remove(at);
            self.send(conn, ClientCommand::Settle { delivery, accepted: true });
        }
    }

    /// One round; the store does all of its work, or a part.
    fn turn(&mut self, all: bool) {
        let mut effects = vec![];
        if let Some(batch) = self.broker.take_batch(self.now) {
            self.store.submit(batch);
        }
        self.broker.take_effects(&mut effects);
        for effect in effects {
            match effect {
                Effect::Load(request) => self.store.load(request),
                Effect::Client(ConnId(conn), ClientEvent::Deliver(delivery)) => {
                    let payload = delivery.message.payload();
                    let number = u64::from_le_bytes(payload[..8].try_into().unwrap());
                    assert!(payload[8..].iter().all(|byte| *byte == number as u8), "message {number}");
                    self.got[conn as usize].push(number);
                    self.open[conn as usize].extend(delivery.id);
                }
                Effect::Client(_, ClientEvent::Published { outcome, .. }) => {
                    self.accepted += u64::from(outcome == PublishOutcome::Accepted);
                }
                Effect::Client(..) => {}
            }
        }
        if all || self.random.chance(2) {
            self.store.turn(all || self.random.chance(2));
            self.store.fold(None);
        }
        if all || self.random.chance(2) {
            self.store.serve_loads();
        }
        let mut events = vec![];
        self.store.poll_events(&mut events);
        events.into_iter().for_each(|event| self.broker.store_event(event, self.now));
        self.broker.check();
    }
}

/// Publishes everything while the slow consumer takes a part, then lets it take the rest.
fn run(seed: u64, fills_up: bool) -> Rig {
    let mut rig = Rig::new(seed);
    rig.connect(SLOW, SessionExpiry::WithConnection);
    rig.connect(LASTING, SessionExpiry::Never);
    rig.connect(PUBLISHER, SessionExpiry::WithConnection);
    for number in 0..MESSAGES {
        if fills_up && number % 300 == 200 {
            rig.media.fill_up();
        }
        if fills_up && number % 300 == 299 {
            rig.media.set_capacity(None);
            rig.store.check_disk();
        }
        rig.publish(number);
        (0..3).for_each(|_| rig.settle(LASTING));
        if rig.random.chance(4) {
            rig.settle(SLOW);
        }
        if rig.random.chance(3) {
            rig.turn(false);
        }
    }
    assert!(rig.got[SLOW as usize].len() < MESSAGES as usize * 2 / 3, "it is slow");
    let mut idle = 0;
    while idle < 20 {
        let before = rig.got[SLOW as usize].len() + rig.got[LASTING as usize].len();
        (0..30).for_each(|_| rig.settle(SLOW));
        (0..30).for_each(|_| rig.settle(LASTING));
        rig.turn(true);
        rig.store.check_disk();
        let after = rig.got[SLOW as usize].len() + rig.got[LASTING as usize].len();
        idle = if after > before { 0 } else { idle + 1 };
    }
    rig
}

#[test]
fn a_slow_consumer_gets_its_backlog_in_order_and_each_message_once() {
    for seed in 0..15 {
        let rig = run(seed, false);
        let all: Vec<u64> = (0..MESSAGES).collect();
        assert!(rig.got[SLOW as usize] == all && rig.got[LASTING as usize] == all, "seed {seed}");
        let counters = rig.store.counters();
        assert!(counters.scratch_bytes.load(Ordering::Relaxed) > 0, "seed {seed}");
        assert!(counters.scratch_pages.load(Ordering::Relaxed) > 0, "seed {seed}");
    }
}

#[test]
fn a_full_disk_costs_a_slow_consumer_only_what_is_counted_and_a_kill_leaves_nothing_of_its_queue() {
    for seed in 0..15 {
        let rig = run(seed, true);
        let got = &rig.got[SLOW as usize];
        assert!(got.windows(2).all(|pair| pair[0] < pair[1]), "seed {seed}: in order, each once");
        let dropped = rig.broker.stats().dropped_new;
        assert_eq!(got.len() as u64 + dropped, rig.accepted, "seed {seed}");
        assert_eq!(rig.got[LASTING as usize].len() as u64, rig.accepted, "seed {seed}");
        let media = Arc::new(rig.media.after_kill());
        drop(rig.store);
        let (_, recovered) = InlineStore::open(media, &rig.options, Sabotage::default()).unwrap();
        assert_eq!(recovered.queues.len(), 1, "seed {seed}: {:?}", recovered.queues);
    }
}

#[test]
fn a_write_that_fails_below_the_backlog_stops_the_store_and_costs_nothing_that_was_acknowledged() {
    let mut rig = Rig::new(1);
    rig.connect(SLOW, SessionExpiry::WithConnection);
    rig.connect(LASTING, SessionExpiry::Never);
    rig.connect(PUBLISHER, SessionExpiry::WithConnection);
    for number in 0..200 {
        rig.publish(number);
        rig.turn(true);
    }
    assert!(rig.store.counters().scratch_bytes.load(Ordering::Relaxed) > 0);
    // An even number: in the scratch file.
    rig.media.fail_write(2);
    let before = rig.accepted;
    for number in 200..300 {
        rig.publish(number);
        rig.turn(true);
    }
    assert!(rig.media.has_failed_once() && rig.accepted < before + 5, "nothing is acknowledged any more");
    let media = Arc::new(rig.media.after_kill());
    drop(rig.store);
    let (_, recovered) = InlineStore::open(media, &rig.options, Sabotage::default()).unwrap();
    assert_eq!(recovered.queues.len(), 1);
    assert!(recovered.queues[0].messages >= rig.accepted, "{:?}", recovered.queues);
}
