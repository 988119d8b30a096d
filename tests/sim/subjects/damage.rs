//! Each record of the ring is garbled in turn, under the real broker: the damage costs that record and is
//! told.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use tidegate_broker::{Broker, Effect};
use tidegate_model::api::{
    ClientCommand, ClientEvent, ConnId, ConnectRequest, Delivery, PublishRequest, ReplyTag, SessionExpiry,
    SubscribeFilter, SubscribeOptions, TransactOutcome, TransactionAction, TransactionId,
};
use tidegate_model::limits::{Hold, Limits};
use tidegate_model::message::{Message, MessageHead, Qos};
use tidegate_model::time::{Mono, Now, Wall};
use tidegate_store::simulation::{InlineStore, Sabotage, SimMedia};
use tidegate_store::{Media, StoreOptions};

const RING_AT: usize = 32768;
const BLOCK: usize = 4096;
const NOW: Now = Now { mono: Mono(0), wall: Wall(1_700_000_000_000) };
const TAG: ReplyTag = ReplyTag(1);
const TRANSACTION: TransactionId = TransactionId(1);
const DEVICE: u64 = 1;
const WORKER: u64 = 2;
const DEAD: &str = "$queue/dead-letters";
const QUEUES: [&str; 4] = ["$queue/readings", "$queue/jobs", "$queue/a", "$queue/b"];

/// A large transaction moves in several steps, and all of it stays in the ring.
fn limits() -> Limits {
    Limits {
        ring_bytes: 2 << 20,
        store_queue_bytes_max: 256 << 10,
        disk_reserve_bytes: 0,
        transaction_bytes_max: 4096,
        hold: Hold::OFF,
        ..Limits::default()
    }
}

struct Rig {
    broker: Broker,
    store: InlineStore,
    media: Arc<SimMedia>,
    delivered: Vec<Delivery>,
}

impl Rig {
    fn on(media: Arc<SimMedia>) -> Self {
        let options = StoreOptions::new(PathBuf::from("simulated"), &limits());
        if media.size().unwrap() == 0 {
            InlineStore::create(&media, &options).unwrap();
        }
        let (store, recovered) = InlineStore::open(media.clone(), &options, Sabotage::default()).unwrap();
        let mut broker = Broker::new(limits(), 1);
        broker.restore(recovered, NOW).unwrap();
        let mut rig = Self { broker, store, media, delivered: Vec::new() };
        rig.turn();
        rig
    }

    /// Until nothing is left to be done. No checkpoint runs.
    fn turn(&mut self) {
        let (mut effects, mut events) = (vec![], vec![]);
        loop {
            self.broker.tick(NOW);
            let batch = self.broker.take_batch(NOW);
            let had_batch = batch.is_some();
            batch.into_iter().for_each(|batch| self.store.submit(batch));
            self.broker.take_effects(&mut effects);
            let had_effects = !effects.is_empty();
            for effect in effects.drain(..) {
                match effect {
                    Effect::Load(request) => self.store.load(request),
                    Effect::Client(_, ClientEvent::Deliver(delivery)) => self.delivered.push(delivery),
                    Effect::Client(_, ClientEvent::Transacted { outcome, .. }) => {
                        assert_eq!(outcome, TransactOutcome::Done);
                    }
                    Effect::Client(..) => {}
                }
            }
            self.store.turn(true);
            self.store.serve_loads();
            self.store.poll_events(&mut events);
            if !had_batch && !had_effects && events.is_empty() {
                return self.broker.check();
            }
            events.drain(..).for_each(|event| self.broker.store_event(event, NOW));
        }
    }

    fn send(&mut self, conn: u64, command: ClientCommand) {
        self.broker.handle(ConnId(conn), command, NOW);
        self.turn();
    }

    fn connect(&mut self, conn: u64, name: &str, expiry: SessionExpiry) {
        let (client_id, clean_start, internal) = (name.into(), false, false);
        let request =
            ConnectRequest { client_id, clean_start, expiry, receive_max: 1000, will: None, internal };
        self.send(conn, ClientCommand::Connect(Box::new(request)));
    }

    fn subscribe(&mut self, conn: u64, filter: &str) {
        let options = SubscribeOptions { qos: Qos::AtLeastOnce, ..SubscribeOptions::default() };
        let filters = vec![SubscribeFilter { filter: filter.into(), options }];
        self.send(conn, ClientCommand::Subscribe { tag: TAG, subscription_id: None, filters });
    }

    fn publish(&mut self, topic: &str, name: &str) {
        self.send(
            DEVICE,
            ClientCommand::Publish(PublishRequest { tag: TAG, message: message(topic, name, 0) }),
        );
    }

    /// Opens a transaction with `count` messages, for two queues by turns.
    fn begin(&mut self, name: &str, count: usize, bytes: usize) {
        self.send(WORKER, ClientCommand::Begin { tag: TAG, transaction: TRANSACTION });
        for n in 0..count {
            let action =
                TransactionAction::Publish(message(QUEUES[2 + n % 2], &format!("{name}-{n}"), bytes));
            self.send(WORKER, ClientCommand::Act { tag: TAG, transaction: TRANSACTION, action });
        }
    }

    fn prepare(&mut self, xid: &str) {
        self.send(WORKER, ClientCommand::Prepare { tag: TAG, transaction: TRANSACTION, xid: xid.into() });
    }

    /// Takes everything that was delivered, and what that makes room for.
    fn take_all(&mut self, conn: u64) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        while !self.delivered.is_empty() {
            for delivery in std::mem::take(&mut self.delivered) {
                let name = String::from_utf8_lossy(delivery.message.payload()).trim_end().to_owned();
                assert!(names.insert(name.clone()), "{name} came twice");
                let settle = ClientCommand::Settle { delivery: delivery.id.unwrap(), accepted: true };
                self.broker.handle(ConnId(conn), settle, NOW);
            }
            self.turn();
        }
        names
    }

    /// Commits what is prepared and empties all queues: what reached its target, and the dead letters.
    fn drain(&mut self) -> (BTreeSet<String>, BTreeSet<String>) {
        for prepared in self.broker.prepared_transactions().collect::<Vec<_>>() {
            assert_eq!(self.broker.decide(&prepared.xid, true, NOW), TransactOutcome::Done);
            self.turn();
        }
        self.connect(10, "reader", SessionExpiry::Never);
        let mut arrived = self.take_all(10);
        self.connect(11, "finder", SessionExpiry::WithConnection);
        QUEUES.iter().for_each(|queue| self.subscribe(11, queue));
        arrived.extend(self.take_all(11));
        self.subscribe(11, DEAD);
        let dead = self.take_all(11);
        assert_eq!(self.broker.gauges().queued, 0);
        (arrived, dead)
    }
}

fn message(topic: &str, name: &str, bytes: usize) -> Message {
    let head = MessageHead { qos: Qos::AtLeastOnce, published: NOW.wall, ..MessageHead::default() };
    Message::new(topic, format!("{name} {}", " ".repeat(bytes)).as_bytes(), head)
}

/// Transactions: name, messages, bytes of each. Those of more than 4 KiB go to disk.
const COMMITTED: [(&str, usize, usize); 2] = [("small", 4, 10), ("large", 8, 20_000)];
const DECIDED: [(&str, usize, usize); 2] = [("decided", 4, 10), ("decidedlarge", 5, 1500)];
const PREPARED: [(&str, usize, usize); 2] = [("open", 4, 10), ("openlarge", 5, 1500)];

/// The file after a kill. A session, named queues, a consumer and every kind of transaction are in its ring.
fn history() -> Vec<u8> {
    let mut rig = Rig::on(Arc::default());
    rig.connect(DEVICE, "device", SessionExpiry::WithConnection);
    rig.connect(3, "reader", SessionExpiry::Never);
    rig.subscribe(3, "plant/#");
    rig.send(3, ClientCommand::Lost);
    rig.connect(WORKER, "worker", SessionExpiry::WithConnection);
    for n in 0..4 {
        rig.publish("plant/a", &format!("plant{n}"));
        rig.publish(QUEUES[0], &format!("reading{n}"));
        rig.publish(QUEUES[1], &format!("job{n}"));
    }
    rig.subscribe(WORKER, QUEUES[1]);
    let jobs: Vec<_> = rig.delivered.drain(..).map(|delivery| delivery.id.unwrap()).collect();
    rig.send(WORKER, ClientCommand::Settle { delivery: jobs[1], accepted: true });
    for (name, count, bytes) in COMMITTED {
        rig.begin(name, count, bytes);
        rig.send(WORKER, ClientCommand::Commit { tag: TAG, transaction: TRANSACTION });
    }
    for (name, count, bytes) in DECIDED {
        rig.begin(name, count, bytes);
        rig.prepare(name);
        rig.send(WORKER, ClientCommand::Decide { tag: TAG, xid: name.into(), commit: true });
    }
    for (job, (name, count, bytes)) in jobs[2..].iter().zip(PREPARED) {
        rig.begin(name, count, bytes);
        let action = TransactionAction::Settle(*job);
        rig.send(WORKER, ClientCommand::Act { tag: TAG, transaction: TRANSACTION, action });
        rig.prepare(name);
    }
    rig.publish(QUEUES[0], "last");
    rig.media.image()
}

/// Where each record of the ring lies in the file, without its padding.
fn records(image: &[u8]) -> Vec<std::ops::Range<usize>> {
    let (mut found, mut at) = (Vec::new(), RING_AT);
    while image[at..at + 4] != [0; 4] {
        let len = 32 + u32::from_le_bytes(image[at + 24..at + 28].try_into().unwrap()) as usize;
        found.push(at..at + len);
        at += len.next_multiple_of(BLOCK);
    }
    found
}

fn holds(record: &[u8], name: &str) -> bool {
    let wanted = format!("{name} ");
    record.windows(wanted.len()).any(|part| part == wanted.as_bytes())
}

#[test]
fn each_record_of_the_ring_is_garbled_in_turn_and_costs_only_what_it_held() {
    let image = history();
    let mut whole = Rig::on(Arc::new(SimMedia::holding(image.clone())));
    assert_eq!(whole.store.loss(), None);
    let (all, dead) = whole.drain();
    assert_eq!((all.len(), dead.len()), (4 + 4 + 1 + 30 + 1, 0), "{all:?}");
    // These wait too, until the prepared transactions are committed.
    let waiting: Vec<String> = all.iter().cloned().chain(["job2".into(), "job3".into()]).collect();
    let records = records(&image);
    let (mut counted, mut with_dead_letters) = (0, 0);
    // Damage of the last one is what a power cut leaves of a record that nobody has heard of.
    for (n, record) in records[..records.len() - 1].iter().enumerate() {
        let mut damaged = image.clone();
        // The header, or the last sector.
        let sector = if n % 2 == 0 { record.start } else { (record.end - 1) / 512 * 512 };
        damaged[sector..sector + 512].iter_mut().for_each(|byte| *byte ^= 0xa5);
        let first = Rig::on(Arc::new(SimMedia::holding(damaged)));
        let loss = first.store.loss().unwrap_or_else(|| panic!("record {n}: nothing is told"));
        let mut second = Rig::on(Arc::new(first.media.after_kill()));
        assert_eq!(second.store.loss().as_ref(), Some(&loss), "record {n}: after a kill");
        let (arrived, dead) = second.drain();
        let held = |name: &&String| holds(&image[record.clone()], name);
        let missing: Vec<_> =
            all.iter().filter(|name| !arrived.contains(*name) && !dead.contains(*name)).collect();
        assert!(missing.iter().all(held), "record {n} has cost {missing:?}");
        assert!(
            loss.at_least && loss.messages <= waiting.iter().filter(held).count() as u64,
            "record {n}: {loss}"
        );
        let mut applied = BTreeMap::new();
        arrived
            .iter()
            .filter_map(|name| name.split_once('-'))
            .for_each(|(of, _)| *applied.entry(of).or_insert(0) += 1);
        for (name, count, _) in [COMMITTED, DECIDED, PREPARED].concat() {
            assert!(
                applied.get(name).is_none_or(|found| *found == count),
                "record {n}: {name} in part: {arrived:?}"
            );
        }
        counted += loss.messages;
        with_dead_letters += usize::from(!dead.is_empty());
    }
    println!("{} records, {counted} messages counted, {with_dead_letters} with dead letters", records.len());
    assert!(records.len() > 40 && counted >= 9 && with_dead_letters >= 5);
}

fn garbled(image: &[u8], record: &std::ops::Range<usize>) -> Vec<u8> {
    let mut damaged = image.to_vec();
    damaged[record.start..record.start + 512].iter_mut().for_each(|byte| *byte ^= 0xa5);
    damaged
}

#[test]
fn a_move_that_a_crash_interrupts_is_not_applied_in_part_whichever_record_is_lost() {
    let mut rig = Rig::on(Arc::default());
    rig.connect(DEVICE, "device", SessionExpiry::WithConnection);
    rig.connect(WORKER, "worker", SessionExpiry::WithConnection);
    rig.publish(QUEUES[2], "first");
    rig.publish(QUEUES[3], "second");
    rig.begin("large", 16, 20_000);
    let commit = records(&rig.media.image()).len();
    rig.send(WORKER, ClientCommand::Commit { tag: TAG, transaction: TRANSACTION });
    let image = rig.media.image();
    let records = records(&image);
    assert!(records.len() >= commit + 4, "the commit and three steps");
    for lost in commit..records.len() - 1 {
        for last in lost + 1..records.len() {
            let mut damaged = garbled(&image, &records[lost]);
            records[last + 1..].iter().for_each(|unwritten| damaged[unwritten.clone()].fill(0));
            let mut rig = Rig::on(Arc::new(SimMedia::holding(damaged)));
            assert!(rig.store.loss().is_some());
            let (arrived, dead) = rig.drain();
            let expected = if lost == commit { (2, 16) } else { (18, 0) };
            assert_eq!((arrived.len(), dead.len()), expected, "record {lost} of {last}: {arrived:?}");
        }
    }
}

/// A checkpoint deletes what is acknowledged, so such a transaction cannot be undone.
#[test]
fn a_lost_commit_whose_acknowledgement_a_checkpoint_has_is_reported_with_its_messages() {
    let mut rig = Rig::on(Arc::default());
    rig.connect(DEVICE, "device", SessionExpiry::WithConnection);
    rig.connect(WORKER, "worker", SessionExpiry::WithConnection);
    rig.publish(QUEUES[2], "first");
    rig.publish(QUEUES[1], "job");
    rig.subscribe(WORKER, QUEUES[1]);
    let job = rig.delivered.pop().unwrap().id.unwrap();
    let fill = |rig: &mut Rig, name: &str, count: usize| {
        for n in 0..count {
            let message = message(QUEUES[0], &format!("{name}{n}"), 20_000);
            rig.send(WORKER, ClientCommand::Publish(PublishRequest { tag: TAG, message }));
        }
    };
    let mut count = 0;
    // The commit is among the newest records when a checkpoint begins, which leaves those in the ring.
    fill(&mut rig, "old", 20);
    rig.begin("result", 1, 10);
    let action = TransactionAction::Settle(job);
    rig.send(WORKER, ClientCommand::Act { tag: TAG, transaction: TRANSACTION, action });
    rig.send(WORKER, ClientCommand::Commit { tag: TAG, transaction: TRANSACTION });
    rig.publish(QUEUES[2], "later");
    while !rig.store.is_folding() {
        count += 1;
        fill(&mut rig, &format!("new{count}x"), 1);
    }
    rig.store.fold(None);
    rig.turn();
    let image = rig.media.image();
    let commit =
        records(&image).into_iter().find(|record| holds(&image[record.clone()], "result-0")).unwrap();
    let mut rig = Rig::on(Arc::new(SimMedia::holding(garbled(&image, &commit))));
    assert_eq!(rig.store.loss().map(|loss| loss.messages), Some(1));
    let (arrived, dead) = rig.drain();
    assert!(!arrived.contains("job") && !arrived.contains("result-0") && dead.is_empty(), "{arrived:?}");
    assert_eq!(arrived.len(), 2 + 20 + count);
}
