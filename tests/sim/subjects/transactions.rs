//! A prepared transaction meets a crash at each of twelve points: three steps (preparing, committing, rolling
//! back), each with four points on its way to the disk. A program speaks STOMP to one gateway after another
//! on the same simulated disks.
//!
//! `TIDEGATE_SIM_CRASHES` sets the crashes for each point, `TIDEGATE_SEED` the first seed.

use std::collections::BTreeMap;

use tidegate_model::{ConnId, Protocol};
use tidegate_stomp::{Command, DecodeLimits, DecodeOutcome, Version, decode_next};

use crate::kit::disk::{Disks, NotStarted, RECOVERY_OPERATIONS};
use crate::kit::{Random, Tally, hub, seeds};
use crate::single::gateway::{Gateway, Scale, Setup};
use crate::single::machine::Machine;

/// Crashes for each point.
const CRASHES: u64 = 100;
/// Rounds after which a gateway must have come to rest.
const ROUNDS_MAX: u32 = 2_000;
/// Messages that the transaction may take.
const INPUTS_MAX: u64 = 6;
/// Operations of the medium within which the power fails while a batch is written: a write and a sync,
/// mostly.
const WRITING_OPERATIONS: u64 = 4;
/// Writes of a checkpoint before which the power fails.
const CHECKPOINT_WRITES: u64 = 24;
/// Messages that fill the WAL until a checkpoint begins.
const FILLERS_MAX: u32 = 400;
const XID: &str = "xid-1";
/// Where the transaction's messages go.
const OUTPUTS: [&str; 3] = ["one", "two", "three"];
const DEAD: &str = "dead-letters";

/// The request that the crash meets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Prepare,
    Commit,
    RollBack,
}

/// How far the request has come at the crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Point {
    /// The broker has done its part, and nothing is submitted yet.
    Handled,
    /// The power fails while the batch is written or synced.
    Writing,
    /// The batch is durable, and no receipt is sent yet.
    Durable,
    /// The client has its receipt; the power fails during a checkpoint.
    Answered,
}

const STEPS: [Step; 3] = [Step::Prepare, Step::Commit, Step::RollBack];
const POINTS: [Point; 4] = [Point::Handled, Point::Writing, Point::Durable, Point::Answered];

/// What has become of the transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    /// It was never prepared.
    Gone,
    Prepared,
    Committed,
    RolledBack,
}

/// What may have become of it after a crash.
fn possible_outcomes(step: Step, point: Point) -> Vec<Outcome> {
    let (before, after) = match step {
        Step::Prepare => (Outcome::Gone, Outcome::Prepared),
        Step::Commit => (Outcome::Prepared, Outcome::Committed),
        Step::RollBack => (Outcome::Prepared, Outcome::RolledBack),
    };
    match point {
        Point::Handled => vec![before],
        Point::Writing => vec![before, after],
        Point::Durable | Point::Answered => vec![after],
    }
}

/// A frame from the gateway.
#[derive(Clone, Debug)]
struct Frame {
    command: Command,
    headers: BTreeMap<String, String>,
    body: String,
}

/// What the transaction consists of.
#[derive(Debug, Default)]
struct Plan {
    inputs: Vec<String>,
    /// Inputs that stay in their queue.
    rest: Vec<String>,
    taken: Vec<String>,
    refused: Vec<String>,
    /// By queue.
    sent: BTreeMap<&'static str, Vec<String>>,
}

/// One process after another on the same disks. With even seeds, some queues are on a second disk.
struct Site {
    disks: Disks,
    gateway: Gateway,
    /// What was written to each connection and is not read yet.
    written: BTreeMap<ConnId, Vec<u8>>,
    random: Random,
    tally: Tally,
}

fn start(disks: &Disks, random: &mut Random) -> Result<Gateway, NotStarted> {
    let setup = Setup { long_transactions: true, has_card: disks.card.is_some(), ..Setup::default() };
    let (mut gateway, _) = Gateway::start(disks, Machine::default().start(), random.number(), setup)?;
    gateway.store.watch(disks.card.as_ref().and_then(|card| card.slot.file()));
    Ok(gateway)
}

impl Site {
    fn new(seed: u64) -> Self {
        let mut disks = Scale::Small.disks();
        let mut random = Random(seed);
        if seed.is_multiple_of(2) {
            disks.add_card();
        }
        let gateway = start(&disks, &mut random).unwrap();
        let mut site = Self { disks, gateway, written: BTreeMap::new(), random, tally: Tally::default() };
        site.run_until_idle();
        site
    }

    /// A power cut or a kill, and a new start. The power may fail twice more during the recovery.
    fn crash(&mut self, by_power: bool) {
        if by_power {
            self.disks.lose_power(&mut self.random)
        } else {
            self.disks.kill()
        }
        for _ in 0..self.random.below(3) {
            self.disks.own.cut_power_after(1 + self.random.below(RECOVERY_OPERATIONS));
            drop(start(&self.disks, &mut self.random));
            self.disks.lose_power(&mut self.random);
        }
        self.gateway = start(&self.disks, &mut self.random).unwrap();
        self.written.clear();
        self.run_until_idle();
    }

    /// The gateway writes to its sockets.
    fn flush(&mut self) {
        let now = self.gateway.now();
        let hub = &mut self.gateway.hub;
        while let Some(id) = hub.next_dirty() {
            while let Some(bytes) = hub::write(hub, id, usize::MAX, now) {
                self.written.entry(id).or_default().extend(bytes);
            }
        }
        hub.finish_turn(now);
    }

    /// Runs until everything is durable and answered.
    fn run_until_idle(&mut self) {
        for _ in 0..ROUNDS_MAX {
            self.gateway.mono += 1_000;
            self.gateway.submit();
            self.flush();
            self.gateway.store.turn(true);
            self.gateway.store.serve_loads();
            self.gateway.handle_store_events();
            assert_eq!(self.gateway.failure, None);
            let gateway = &mut self.gateway;
            if !gateway.hub.has_work() && !gateway.store.has_work() {
                return gateway.hub.broker().check();
            }
            if gateway.store.is_checkpointing() {
                gateway.store.run_checkpoint(None);
            }
        }
        panic!("the gateway comes to rest");
    }

    fn send(&mut self, id: ConnId, bytes: &str) {
        let mut rest = bytes.as_bytes();
        while !rest.is_empty() {
            let at = if self.random.one_in(3) { 1 + self.random.below(rest.len() as u64) } else { u64::MAX };
            let (part, tail) = rest.split_at(usize::try_from(at).map_or(rest.len(), |at| at.min(rest.len())));
            let now = self.gateway.now();
            self.gateway.hub.received(id, part, now);
            rest = tail;
        }
    }

    /// What has arrived since the last call.
    fn receive(&mut self, id: ConnId) -> Vec<Frame> {
        let bytes = self.written.remove(&id).unwrap_or_default();
        let mut at = 0;
        let mut frames = vec![];
        while at < bytes.len() {
            match decode_next(Version::V12, &bytes[at..], &DecodeLimits::UNBOUNDED) {
                Ok(DecodeOutcome::Gap { consumed }) => at += consumed,
                Ok(DecodeOutcome::Frame { frame, consumed }) => {
                    at += consumed;
                    let headers = frame.headers.iter();
                    frames.push(Frame {
                        command: frame.command,
                        headers: headers.map(|h| (h.name.into_owned(), h.value.into_owned())).collect(),
                        body: String::from_utf8_lossy(frame.body).into_owned(),
                    });
                }
                other => panic!("half a frame: {other:?}"),
            }
        }
        frames
    }

    fn connect(&mut self) -> ConnId {
        let now = self.gateway.now();
        let id = hub::open(&mut self.gateway.hub, Protocol::Stomp, now).expect("there is room");
        self.send(id, "STOMP\naccept-version:1.2\nhost:h\n\n\0");
        self.run_until_idle();
        let frames = self.receive(id);
        assert!(matches!(&frames[..], [Frame { command: Command::Connected, .. }]), "{frames:?}");
        id
    }

    fn lose(&mut self, id: ConnId) {
        let now = self.gateway.now();
        self.gateway.hub.lost(id, now);
        self.run_until_idle();
        self.gateway.hub.closed(id, now);
        self.run_until_idle();
    }

    /// Sends a frame with the receipt `r`, and waits for it; `false`: it is an ERROR.
    fn request(&mut self, id: ConnId, bytes: &str) -> bool {
        self.send(id, bytes);
        self.run_until_idle();
        let frames = self.receive(id);
        match frames.last().map(|frame| frame.command) {
            Some(Command::Receipt) => true,
            Some(Command::Error) => false,
            _ => panic!("neither a receipt nor an error: {frames:?}"),
        }
    }

    /// Everything in a queue, in the order in which a fresh consumer gets it.
    fn drain(&mut self, queue: &str) -> Vec<String> {
        let id = self.connect();
        self.send(id, &format!("SUBSCRIBE\nid:s\ndestination:/queue/{queue}\n\n\0"));
        self.run_until_idle();
        let bodies = self.receive(id).into_iter().map(|frame| frame.body).collect();
        self.lose(id);
        bodies
    }

    fn is_listed(&mut self) -> bool {
        let names = self.gateway.hub.broker().prepared_transactions().map(|status| status.xid);
        let names: Vec<_> = names.collect();
        assert!(names.is_empty() || *names == [XID.into()], "{names:?}");
        !names.is_empty()
    }

    /// A program has taken messages and begun a transaction with some of them, to be prepared.
    fn begin(&mut self) -> (ConnId, Plan) {
        let mut plan = Plan::default();
        let id = self.connect();
        for i in 0..2 + self.random.below(INPUTS_MAX - 1) {
            let body = self.body(&format!("in {i}"));
            assert!(self.request(id, &format!("SEND\ndestination:/queue/in\nreceipt:r\n\n{body}\0")));
            plan.inputs.push(body);
        }
        self.send(id, "SUBSCRIBE\nid:s\ndestination:/queue/in\nack:client-individual\n\n\0");
        self.run_until_idle();
        let messages = self.receive(id);
        assert_eq!(
            messages.iter().map(|frame| &frame.body).collect::<Vec<_>>(),
            plan.inputs.iter().collect::<Vec<_>>()
        );
        self.send(id, &format!("BEGIN\ntransaction:t\nxid:{XID}\n\n\0"));
        for message in messages {
            self.act(id, &mut plan, &message);
        }
        self.run_until_idle();
        assert!(self.receive(id).is_empty(), "no fault, and no receipt");
        (id, plan)
    }

    /// A body of any length, so that records end anywhere.
    fn body(&mut self, name: &str) -> String {
        let len = self.random.below(600) as usize;
        format!("{name} {}", "x".repeat(len))
    }

    /// Takes the message or not, and sends something.
    fn act(&mut self, id: ConnId, plan: &mut Plan, message: &Frame) {
        let ack = &message.headers["ack"];
        match self.random.below(4) {
            0 => plan.rest.push(message.body.clone()),
            1 => {
                self.send(id, &format!("NACK\nid:{ack}\nrequeue:false\ntransaction:t\n\n\0"));
                plan.refused.push(message.body.clone());
            }
            _ => {
                self.send(id, &format!("ACK\nid:{ack}\ntransaction:t\n\n\0"));
                plan.taken.push(message.body.clone());
            }
        }
        for _ in 0..self.random.below(3) {
            let queue = *self.random.pick(&OUTPUTS);
            let sent = plan.sent.values().map(Vec::len).sum::<usize>();
            let body = self.body(&format!("out {sent}"));
            self.send(id, &format!("SEND\ndestination:/queue/{queue}\ntransaction:t\n\n{body}\0"));
            plan.sent.entry(queue).or_default().push(body);
        }
    }

    /// Fills the WAL until a checkpoint is due, and stops it before one of its writes.
    fn interrupt_checkpoint(&mut self) {
        let id = self.connect();
        for _ in 0..FILLERS_MAX {
            if self.gateway.store.is_checkpointing() {
                break;
            }
            let body = "f".repeat(1_500);
            self.send(id, &format!("SEND\ndestination:/queue/filler\n\n{body}\0"));
            self.gateway.submit();
            self.gateway.store.turn(true);
        }
        assert!(self.gateway.store.is_checkpointing(), "a checkpoint begins");
        let writes = self.random.below(CHECKPOINT_WRITES) as u32;
        self.gateway.store.run_checkpoint(Some(writes));
        self.tally.count(
            "crashes in the middle of a checkpoint",
            u64::from(self.gateway.store.is_mid_checkpoint()),
        );
    }

    /// Sends the frame of the step, and crashes at the point.
    fn crash_at(&mut self, id: ConnId, step: Step, point: Point) {
        let frame = match step {
            Step::Prepare => "COMMIT\ntransaction:t\nphase:prepare\nreceipt:r\n\n\0".to_owned(),
            Step::Commit => format!("COMMIT\nxid:{XID}\nreceipt:r\n\n\0"),
            Step::RollBack => format!("ABORT\nxid:{XID}\nreceipt:r\n\n\0"),
        };
        let mut by_power = self.random.one_in(2);
        self.send(id, &frame);
        self.flush();
        if point == Point::Answered {
            self.run_until_idle();
            assert!(self.is_answered(id));
            self.interrupt_checkpoint();
            return self.crash(by_power);
        }
        if point != Point::Handled {
            self.gateway.submit();
            self.flush();
            if point == Point::Writing {
                by_power = true;
                self.disks.own.cut_power_after(1 + self.random.below(WRITING_OPERATIONS));
            }
            self.gateway.store.turn(true);
            self.flush();
        }
        assert!(!self.is_answered(id), "no receipt comes before the commit");
        self.crash(by_power);
    }

    /// The receipt has come; what is rolled back may be delivered again before it.
    fn is_answered(&mut self, id: ConnId) -> bool {
        let frames = self.receive(id);
        let receipts = frames.iter().filter(|frame| frame.command == Command::Receipt).count();
        assert!(frames.iter().all(|frame| frame.command != Command::Error), "{frames:?}");
        receipts > 0
    }

    /// What has become of the transaction, as the gateway reports it.
    fn outcome(&mut self) -> Outcome {
        if self.is_listed() {
            return Outcome::Prepared;
        }
        let mut accepted = [true, false].into_iter().map(|commit| {
            let id = self.connect();
            let done = self.decide(id, commit);
            self.lose(id);
            done
        });
        match [accepted.next(), accepted.next()] {
            [Some(true), Some(false)] => Outcome::Committed,
            [Some(false), Some(true)] => Outcome::RolledBack,
            [Some(false), Some(false)] => Outcome::Gone,
            other => panic!("it was decided both ways: {other:?}"),
        }
    }

    fn decide(&mut self, id: ConnId, commit: bool) -> bool {
        let command = if commit { "COMMIT" } else { "ABORT" };
        self.request(id, &format!("{command}\nxid:{XID}\nreceipt:r\n\n\0"))
    }

    /// Compares the queues with what the outcome of the transaction leaves in them.
    fn compare(&mut self, plan: &Plan, outcome: Outcome, seen: &[String]) {
        let committed = outcome == Outcome::Committed;
        let mut inputs = match outcome {
            Outcome::Gone | Outcome::RolledBack => plan.inputs.clone(),
            Outcome::Prepared | Outcome::Committed => plan.rest.clone(),
        };
        inputs.retain(|body| !seen.contains(body));
        assert_eq!(self.drain("in"), inputs, "what is left of the inputs, in order");
        for queue in OUTPUTS {
            let sent = if committed { plan.sent.get(queue).cloned().unwrap_or_default() } else { vec![] };
            assert_eq!(self.drain(queue), sent, "what was sent to {queue}, in order");
        }
        let refused = if committed { plan.refused.clone() } else { vec![] };
        assert_eq!(self.drain(DEAD), refused, "dead letters");
    }
}

fn crash_and_check(site: &mut Site, step: Step, point: Point) {
    let (mut id, plan) = site.begin();
    if step != Step::Prepare {
        assert!(site.request(id, "COMMIT\ntransaction:t\nphase:prepare\nreceipt:r\n\n\0"));
        match site.random.below(3) {
            0 => {}
            1 => {
                site.lose(id);
                id = site.connect();
            }
            _ => {
                let by_power = site.random.one_in(2);
                site.crash(by_power);
                id = site.connect();
            }
        }
    }
    site.crash_at(id, step, point);
    let outcome = site.outcome();
    assert!(possible_outcomes(step, point).contains(&outcome), "it is {outcome:?}");
    site.tally.count(tally_name(step, point, outcome), 1);
    if outcome != Outcome::Prepared {
        return site.compare(&plan, outcome, &[]);
    }
    let mut seen = vec![];
    if site.random.one_in(2) {
        site.compare(&plan, Outcome::Prepared, &[]);
        seen.clone_from(&plan.rest);
    }
    let id = site.connect();
    let commit = site.random.one_in(2);
    assert!(site.decide(id, commit), "it can still be decided");
    assert!(!site.is_listed());
    let by_power = site.random.one_in(2);
    site.crash(by_power);
    site.compare(&plan, if commit { Outcome::Committed } else { Outcome::RolledBack }, &seen);
}

/// The name of an outcome in the tally.
fn tally_name(step: Step, point: Point, outcome: Outcome) -> String {
    format!("{step:?}, crash when {point:?}: {outcome:?}")
}

#[test]
#[ignore = "slow"]
fn a_crash_at_any_of_twelve_points_leaves_all_of_a_prepared_transaction_or_nothing() {
    let crashes = seeds::number("TIDEGATE_SIM_CRASHES", CRASHES);
    let mut all = Tally::default();
    for (step, point) in STEPS.into_iter().flat_map(|step| POINTS.map(|point| (step, point))) {
        println!("{step:?}, crash when {point:?}");
        all.add(&seeds::run_all(seeds::first(crashes), |seed| {
            let mut site = Site::new(seed);
            crash_and_check(&mut site, step, point);
            site.tally
        }));
        if crashes >= CRASHES {
            for outcome in possible_outcomes(step, point) {
                all.require(&[&tally_name(step, point, outcome)]);
            }
        }
    }
    all.require(&["crashes in the middle of a checkpoint"]);
}
