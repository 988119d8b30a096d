//! Each record of the WAL is garbled in turn, under the real broker: the damage costs only that record,
//! and is reported.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_model::api::{TransactOutcome, TransactionAction, TransactionId};
use tidegate_model::{
    AckHold, BrokerConfig, ClientCommand, ClientEvent, ConnId, Delivery, Message, ReplyTag, SessionExpiry,
};
use tidegate_store::simulation::SimMedia;

use crate::kit::commands;
use crate::kit::core::{Core, START};
use crate::kit::disk::{self, Disks};

const WAL_AT: usize = 32768;
const BLOCK: usize = 4096;
const TAG: ReplyTag = ReplyTag(1);
const TRANSACTION: TransactionId = TransactionId(1);
const DEVICE: ConnId = ConnId(1);
const WORKER: ConnId = ConnId(2);
const READER: ConnId = ConnId(3);
const FINDER: ConnId = ConnId(4);
const DEAD: &str = "$queue/dead-letters";
const QUEUES: [&str; 4] = ["$queue/readings", "$queue/jobs", "$queue/a", "$queue/b"];

/// A large transaction moves in several steps, and all of it stays in the WAL.
fn limits() -> BrokerConfig {
    BrokerConfig {
        wal_bytes: 2 << 20,
        store_queue_bytes_max: 256 << 10,
        disk_reserve_bytes: 0,
        transaction_bytes_max: 4096,
        hold: AckHold::OFF,
        ..BrokerConfig::default()
    }
}

struct Rig {
    core: Core,
    disks: Disks,
    delivered: Vec<Delivery>,
}

impl Rig {
    /// On an empty store, with a device and a worker.
    fn new() -> Self {
        let mut rig = Self::on(Disks::new(disk::options(&limits())).own.after_kill());
        rig.connect(DEVICE, "device", SessionExpiry::WithConnection);
        rig.connect(WORKER, "worker", SessionExpiry::WithConnection);
        rig
    }

    fn on(file: SimMedia) -> Self {
        let disks = Disks::holding(file, disk::options(&limits()));
        let mut rig = Self { core: Core::start(&disks, &limits(), 1, START), disks, delivered: Vec::new() };
        rig.turn();
        rig
    }

    /// Runs until nothing is left to do, but takes no checkpoint.
    fn turn(&mut self) {
        self.core.pass(0);
        while self.core.round(false) {
            self.core.pass(0);
        }
        self.core.broker.check();
        for (_, event) in self.core.take_events() {
            match event {
                ClientEvent::Deliver(delivery) => self.delivered.push(delivery),
                ClientEvent::Transacted { outcome, .. } => assert_eq!(outcome, TransactOutcome::Done),
                _ => {}
            }
        }
    }

    fn send(&mut self, conn: ConnId, command: ClientCommand) {
        self.core.send(conn, command);
        self.turn();
    }

    fn connect(&mut self, conn: ConnId, name: &str, expiry: SessionExpiry) {
        self.core.connect(conn, name, expiry, 1000);
        self.turn();
    }

    fn subscribe(&mut self, conn: ConnId, filter: &str) {
        self.core.subscribe(conn, &[filter]);
        self.turn();
    }

    fn publish(&mut self, topic: &str, name: &str, bytes: usize) {
        self.core.publish(DEVICE, topic, &payload(name, bytes), None);
        self.turn();
    }

    /// Opens a transaction with `count` messages, for two queues by turns.
    fn begin(&mut self, name: &str, count: usize, bytes: usize) {
        self.send(WORKER, ClientCommand::Begin { tag: TAG, transaction: TRANSACTION });
        for n in 0..count {
            let payload = payload(&format!("{name}-{n}"), bytes);
            let action =
                TransactionAction::Publish(Message::new(QUEUES[2 + n % 2], &payload, commands::head(START)));
            self.send(WORKER, ClientCommand::Act { tag: TAG, transaction: TRANSACTION, action });
        }
    }

    fn prepare(&mut self, xid: &str) {
        self.send(WORKER, ClientCommand::Prepare { tag: TAG, transaction: TRANSACTION, xid: xid.into() });
    }

    /// Takes everything that was delivered, and what that makes room for.
    fn take_all(&mut self, conn: ConnId) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        while !self.delivered.is_empty() {
            for delivery in std::mem::take(&mut self.delivered) {
                let name = String::from_utf8_lossy(delivery.message.payload()).trim_end().to_owned();
                assert!(names.insert(name.clone()), "{name} came twice");
                self.core.send(conn, commands::settle(delivery.id.unwrap()));
            }
            self.turn();
        }
        names
    }

    /// Commits what is prepared and empties all queues: what reached its target, and the dead letters.
    fn drain(&mut self) -> (BTreeSet<String>, BTreeSet<String>) {
        for prepared in self.core.broker.prepared_transactions().collect::<Vec<_>>() {
            assert_eq!(self.core.broker.decide(&prepared.xid, true, START), TransactOutcome::Done);
            self.turn();
        }
        self.connect(READER, "reader", SessionExpiry::Never);
        let mut arrived = self.take_all(READER);
        self.connect(FINDER, "finder", SessionExpiry::WithConnection);
        for queue in &QUEUES {
            self.subscribe(FINDER, queue);
        }
        arrived.extend(self.take_all(FINDER));
        self.subscribe(FINDER, DEAD);
        let dead = self.take_all(FINDER);
        assert_eq!(self.core.broker.gauges().queued, 0);
        (arrived, dead)
    }
}

fn payload(name: &str, bytes: usize) -> Vec<u8> {
    format!("{name} {}", " ".repeat(bytes)).into_bytes()
}

/// Transactions: name, messages, bytes of each. Those of more than 4 KiB go to disk.
const COMMITTED: [(&str, usize, usize); 2] = [("small", 4, 10), ("large", 8, 20_000)];
const DECIDED: [(&str, usize, usize); 2] = [("decided", 4, 10), ("decidedlarge", 5, 1500)];
const PREPARED: [(&str, usize, usize); 2] = [("open", 4, 10), ("openlarge", 5, 1500)];

/// The file after a kill. A session, named queues, a consumer and every kind of transaction are in its WAL.
fn history() -> Vec<u8> {
    let mut rig = Rig::new();
    rig.connect(READER, "reader", SessionExpiry::Never);
    rig.subscribe(READER, "plant/#");
    rig.send(READER, ClientCommand::Lost);
    for n in 0..4 {
        rig.publish("plant/a", &format!("plant{n}"), 0);
        rig.publish(QUEUES[0], &format!("reading{n}"), 0);
        rig.publish(QUEUES[1], &format!("job{n}"), 0);
    }
    rig.subscribe(WORKER, QUEUES[1]);
    let jobs: Vec<_> = rig.delivered.drain(..).map(|delivery| delivery.id.unwrap()).collect();
    rig.send(WORKER, commands::settle(jobs[1]));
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
    rig.publish(QUEUES[0], "last", 0);
    rig.disks.own.image()
}

/// Where each record of the WAL lies in the file, without its padding.
fn records(image: &[u8]) -> Vec<std::ops::Range<usize>> {
    let mut found = Vec::new();
    let mut at = WAL_AT;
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
#[ignore = "slow"]
fn each_record_of_the_wal_is_garbled_in_turn_and_costs_only_what_it_held() {
    let image = history();
    let mut whole = Rig::on(SimMedia::from_image(image.clone()));
    assert_eq!(whole.core.store.loss(), None);
    let (all, dead) = whole.drain();
    assert_eq!((all.len(), dead.len()), (4 + 4 + 1 + 30 + 1, 0), "{all:?}");
    // These wait too, until the prepared transactions are committed.
    let waiting: Vec<String> = all.iter().cloned().chain(["job2".into(), "job3".into()]).collect();
    let records = records(&image);
    let mut counted = 0;
    let mut with_dead_letters = 0;
    // Damage to the last record looks like a power cut before its acknowledgement.
    for (n, record) in records[..records.len() - 1].iter().enumerate() {
        let mut damaged = image.clone();
        // The header, or the last sector.
        let sector = if n % 2 == 0 { record.start } else { (record.end - 1) / 512 * 512 };
        for byte in &mut damaged[sector..sector + 512] {
            *byte ^= 0xa5;
        }
        let first = Rig::on(SimMedia::from_image(damaged));
        let loss = first.core.store.loss().unwrap_or_else(|| panic!("record {n}: no loss is reported"));
        let mut second = Rig::on(first.disks.own.after_kill());
        assert_eq!(second.core.store.loss().as_ref(), Some(&loss), "record {n}: after a kill");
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
        for (of, _) in arrived.iter().filter_map(|name| name.split_once('-')) {
            *applied.entry(of).or_insert(0) += 1;
        }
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
    for byte in &mut damaged[record.start..record.start + 512] {
        *byte ^= 0xa5;
    }
    damaged
}

#[test]
fn a_move_that_a_crash_interrupts_is_not_applied_in_part_whichever_record_is_lost() {
    let mut rig = Rig::new();
    rig.publish(QUEUES[2], "first", 0);
    rig.publish(QUEUES[3], "second", 0);
    rig.begin("large", 16, 20_000);
    let commit = records(&rig.disks.own.image()).len();
    rig.send(WORKER, ClientCommand::Commit { tag: TAG, transaction: TRANSACTION });
    let image = rig.disks.own.image();
    let records = records(&image);
    assert!(records.len() >= commit + 4, "the commit and three steps");
    for lost in commit..records.len() - 1 {
        for last in lost + 1..records.len() {
            let mut damaged = garbled(&image, &records[lost]);
            for unwritten in &records[last + 1..] {
                damaged[unwritten.clone()].fill(0);
            }
            let mut rig = Rig::on(SimMedia::from_image(damaged));
            assert!(rig.core.store.loss().is_some());
            let (arrived, dead) = rig.drain();
            let expected = if lost == commit { (2, 16) } else { (18, 0) };
            assert_eq!((arrived.len(), dead.len()), expected, "record {lost} of {last}: {arrived:?}");
        }
    }
}

/// A checkpoint deletes what is acknowledged, so such a transaction cannot be undone.
#[test]
fn a_lost_commit_whose_acknowledgement_a_checkpoint_has_is_reported_with_its_messages() {
    let mut rig = Rig::new();
    rig.publish(QUEUES[2], "first", 0);
    rig.publish(QUEUES[1], "job", 0);
    rig.subscribe(WORKER, QUEUES[1]);
    let job = rig.delivered.pop().unwrap().id.unwrap();
    let mut count = 0;
    // The commit is among the newest records when a checkpoint begins, which leaves those in the WAL.
    for n in 0..20 {
        rig.publish(QUEUES[0], &format!("old{n}"), 20_000);
    }
    rig.begin("result", 1, 10);
    let action = TransactionAction::Settle(job);
    rig.send(WORKER, ClientCommand::Act { tag: TAG, transaction: TRANSACTION, action });
    rig.send(WORKER, ClientCommand::Commit { tag: TAG, transaction: TRANSACTION });
    rig.publish(QUEUES[2], "later", 0);
    while !rig.core.store.is_checkpointing() {
        count += 1;
        rig.publish(QUEUES[0], &format!("new{count}"), 20_000);
    }
    rig.core.store.run_checkpoint(None);
    rig.turn();
    let image = rig.disks.own.image();
    let commit =
        records(&image).into_iter().find(|record| holds(&image[record.clone()], "result-0")).unwrap();
    let mut rig = Rig::on(SimMedia::from_image(garbled(&image, &commit)));
    assert_eq!(rig.core.store.loss().map(|loss| loss.messages), Some(1));
    let (arrived, dead) = rig.drain();
    assert!(!arrived.contains("job") && !arrived.contains("result-0") && dead.is_empty(), "{arrived:?}");
    assert_eq!(arrived.len(), 2 + 20 + count);
}
