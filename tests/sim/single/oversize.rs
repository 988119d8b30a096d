//! Runs in which steps of the broker exceed a record of the write-ahead log, so that checkpoints commit them.
//!
//! Scenes with large messages are put between the steps of a seed, from a random source of their own, so the
//! seed keeps its draws. A fault often precedes the last action of a scene, which makes the large step.

use tidegate_stomp::AckMode;
use tidegate_store::StoreError;

use super::action::{self, Action, Draft, Pace, Step};
use super::jobs::Answer;
use super::queue_action::{Consume, JobDraft, OperatorAction, WorkerAction};
use super::roles::{self, GROUP_FILTER};
use super::worker::WORKERS;
use super::world::World;
use crate::kit::commands::NOISE_BYTES;
use crate::kit::{CheckResult, Random};

/// The shortest message of these scenes. Steps with such a message run at the scale `Oversize`.
pub const BYTES_MIN: usize = NOISE_BYTES.start;
/// A retained message may fill a third of the write-ahead log.
const RETAINED_BYTES_MAX: usize = 22_000;
const BYTES_MAX: usize = NOISE_BYTES.end;
/// One step in so many is followed by a scene.
const ONE_IN: u64 = 16;
/// Rounds in which a few large messages pass the small sockets.
const ROUNDS: u32 = 24;

/// The same steps, with scenes between them.
pub fn with_large_steps(list: Vec<Step>, seed: u64) -> Vec<Step> {
    let mut random = Random(seed ^ 0x1a26_e57e);
    let mut all = Vec::new();
    for step in list {
        all.push(step);
        if random.one_in(ONE_IN) {
            add_scene(&mut random, &mut all);
        }
    }
    all
}

fn add_scene(random: &mut Random, all: &mut Vec<Step>) {
    let (preparation, last) = match random.below(4) {
        0 => retained_pictures(random),
        1 => shared_picture(random),
        2 => rejected_jobs(random),
        _ => moved_jobs(random),
    };
    let calm = |action, random: &mut Random| Step {
        action,
        pace: Pace::Full,
        rounds: ROUNDS,
        seed: random.number(),
    };
    for action in preparation {
        all.push(calm(action, random));
    }

    let fault = match random.below(5) {
        0 | 1 => {
            let after = 1 + random.below(60);
            Some(Action::PowerCut {
                after,
                again: 0,
                page_grain: random.one_in(2),
                garbage: random.one_in(2),
            })
        }
        2 => Some(Action::FillUp),
        _ => None,
    };
    let is_full = matches!(fault, Some(Action::FillUp));
    all.extend(fault.map(|action| Step { action, pace: Pace::Stalled, rounds: 1, seed: random.number() }));
    all.push(Step { rounds: ROUNDS, ..action::step(random, last) });

    // Each check of the disk allows one more checkpoint, and the third without room stops the store.
    if is_full {
        for _ in 0..1 + random.below(3) {
            all.push(calm(Action::Tick { millis: 6_000 }, random));
        }
        all.push(calm(Action::SpaceBack, random));
    }
}

fn length(random: &mut Random, most: usize) -> usize {
    BYTES_MIN + random.index(most - BYTES_MIN)
}

/// Each publisher retains two pictures, and then a client subscribes to all of them.
fn retained_pictures(random: &mut Random) -> (Vec<Action>, Action) {
    let mut actions = Vec::new();
    for client in (0..roles::BRIDGE).filter(|client| roles::ROLES[*client].publishes) {
        // A retained topic keeps to one QoS, since different ones are not ordered.
        let qos = 1 + client as u8 % 2;
        actions.push(Action::Connect { client, clean: false });
        for topic in [format!("r/{client}"), format!("r/{client}b")] {
            let draft =
                Draft { topic, qos, retain: true, len: length(random, RETAINED_BYTES_MAX), expiry: None };
            actions.push(Action::Publish { client, count: 1, draft });
        }
    }
    let client = client_named(random.one_of(&["sub-5", "sub-311"]));
    actions.push(Action::Connect { client, clean: false });
    (actions, Action::Subscribe { client, filter: "r/#".to_owned(), qos: 1 })
}

/// A member of the shared subscription gets its own stored copy of a QoS 2 message.
fn shared_picture(random: &mut Random) -> (Vec<Action>, Action) {
    let member = client_named("member-5");
    let client = roles::any_publisher(random);
    let actions = vec![
        Action::Connect { client: member, clean: false },
        Action::Subscribe { client: member, filter: GROUP_FILTER.to_owned(), qos: 2 },
        Action::Connect { client, clean: false },
    ];
    let draft = Draft {
        topic: "t/0".to_owned(),
        qos: 2,
        retain: false,
        len: length(random, BYTES_MAX),
        expiry: None,
    };
    (actions, Action::Publish { client, count: 2, draft })
}

/// A worker takes large jobs, and makes dead letters of them in one transaction.
fn rejected_jobs(random: &mut Random) -> (Vec<Action>, Action) {
    let worker = random.index(WORKERS);
    let work = |action| Action::Work { worker, action };
    let consume = Consume {
        queue: 0,
        mode: AckMode::ClientIndividual,
        prefetch: 8,
        selects: false,
        browses: false,
        exclusive: false,
        priority: 1,
    };
    let mut actions = large_jobs(worker, random);
    actions.extend([
        work(WorkerAction::AckAtOnce { on: false }),
        work(WorkerAction::Consume(consume)),
        work(WorkerAction::Begin { with_xid: false }),
        work(WorkerAction::Answer { answer: Answer::Reject, count: 8, within: true }),
    ]);
    (actions, work(WorkerAction::Commit { prepare: false }))
}

/// An operator moves large jobs to another queue.
fn moved_jobs(random: &mut Random) -> (Vec<Action>, Action) {
    let actions = large_jobs(random.index(WORKERS), random);
    (actions, Action::Operator(OperatorAction::Move { from: 0, to: Some(2 + random.index(2)) }))
}

/// The worker sends three large jobs to the first queue.
fn large_jobs(worker: usize, random: &mut Random) -> Vec<Action> {
    let draft = JobDraft { to: Ok(0), len: length(random, 30_000), ttl_millis: None, qos: 1, within: false };
    let actions = [WorkerAction::Connect, WorkerAction::Send { draft, count: 3 }];
    actions.map(|action| Action::Work { worker, action }).into()
}

fn client_named(name: &str) -> usize {
    roles::ROLES.iter().position(|role| role.name == name).expect("a role has this name")
}

impl World {
    /// Counts the unlogged batch that the store has after a round, and the fault that it meets.
    pub(super) fn count_unlogged(&mut self) {
        if !self.gateway().store.has_unlogged() {
            return;
        }
        let is_off = self.disks.own.is_off();
        self.tally.count("unlogged batch: rounds", 1);
        self.tally.count("unlogged batch: rounds on a full disk", self.capacity.is_some().into());
        self.tally.count("unlogged batch: power cuts", is_off.into());
        self.tally
            .count("unlogged batch: power cuts with a second disk", (is_off && self.setup.has_card).into());
    }

    /// Whether the store may stop with `error`: the disk has no room for a step above a record, as
    /// `src/store/DURABILITY.md` allows. The next start checks that nothing is lost.
    pub(super) fn excuses_stop(&self, error: &StoreError) -> bool {
        matches!(error, StoreError::NoRoomForBatch { .. }) && self.capacity.is_some()
    }

    /// Starts the next process after such a stop.
    pub(super) fn start_after_stop(&mut self) -> CheckResult {
        self.tally.count("unlogged batch: stops", 1);
        self.disks.kill();
        self.start(0)
    }
}
