//! The steps of a run, drawn from its seed. Each step has a seed of its own, so that it stays the same when
//! others are left out to shrink a failing list.

use super::card::CardAction;
use super::gateway::Scale;
use super::oversize;
use super::queue_action::{self, OperatorAction, WorkerAction};
use super::roles::{self, BRIDGE, CLIENTS, GROUP_FILTER, QUEUE_CONSUMER, QUEUE_FILTERS};
use super::worker::WORKERS;
use crate::kit::Random;
use tidegate_model::AckHold;

const YEAR_MILLIS: i64 = 365 * 24 * 3_600_000;

/// In some runs, messages over `LONG_BYTES` are made `LARGER` times as long.
const LONG_BYTES: usize = 1_200;
const LARGER: usize = 40;
const LARGE_BYTES_MIN: usize = LONG_BYTES * LARGER;

/// A message to publish.
#[derive(Clone, Debug)]
pub struct Draft {
    pub topic: String,
    pub qos: u8,
    pub retain: bool,
    pub len: usize,
    /// Seconds.
    pub expiry: Option<u32>,
}

#[derive(Clone, Debug)]
pub enum Action {
    /// The client connects; if it is connected, this is a takeover by a second connection.
    Connect {
        client: usize,
        clean: bool,
    },
    /// Its connection breaks.
    Drop {
        client: usize,
    },
    /// It sends DISCONNECT.
    Disconnect {
        client: usize,
    },
    /// It publishes the same draft so many times.
    Publish {
        client: usize,
        count: u32,
        draft: Draft,
    },
    Subscribe {
        client: usize,
        filter: String,
        qos: u8,
    },
    Unsubscribe {
        client: usize,
        filter: String,
    },
    /// It withholds its acknowledgements.
    AckHold {
        client: usize,
    },
    /// It acknowledges what it withheld, and does so at once from now on.
    Settle {
        client: usize,
    },
    /// It stops reading its socket, or resumes.
    Stall {
        client: usize,
        on: bool,
    },
    /// Time passes.
    Tick {
        millis: u64,
    },
    /// The system clock is set.
    ClockJump {
        millis: i64,
    },
    /// The bridge disconnects, reconnects, or receives messages without acknowledging them.
    UplinkDown,
    UplinkUp,
    BlackHole,
    /// The n-th sync or write from now on fails.
    SyncFails {
        n: u64,
    },
    WriteFails {
        n: u64,
    },
    /// So many pages are left on the disk.
    DiskFull {
        pages: u64,
    },
    /// No page is left, not even the reserved ones.
    FillUp,
    SpaceBack,
    /// The power fails at the n-th disk operation from now, and `again` times during recovery.
    PowerCut {
        after: u64,
        again: u32,
        page_grain: bool,
        garbage: bool,
    },
    /// SIGKILL.
    Kill,
    /// An orderly restart.
    Restart,
    /// A restart with another `durability.hold`.
    Configure {
        hold: AckHold,
    },
    /// A restart with topic rules.
    SetRules,
    /// A restart with a `redelivery_delay` for the defined queues and the durable subscription.
    SetDelay {
        millis: u64,
    },
    /// An operator purges a message of a session or of the shared subscription.
    PurgeSubscriber,
    /// A worker with a clean session and QoS 2 connects, or vanishes.
    CleanWorker,
    /// A restart with nearly full memory pools.
    FillPools,
    Card(CardAction),
    Work {
        worker: usize,
        action: WorkerAction,
    },
    Operator(OperatorAction),
    /// No traffic for a while, so that the store takes an idle checkpoint.
    Idle,
}

/// How far the store gets during a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// It does nothing.
    Stalled,
    /// It commits. A checkpoint is paused.
    Commit,
    /// It commits. A checkpoint advances by so many writes each round.
    Slow(u32),
    /// It does all it can.
    Full,
}

#[derive(Clone, Debug)]
pub struct Step {
    pub action: Action,
    pub pace: Pace,
    /// Rounds of the network and the gateway after it.
    pub rounds: u32,
    /// For all draws during the step.
    pub seed: u64,
}

fn publish(random: &mut Random) -> Action {
    let client = roles::any_publisher(random);
    let retain = random.one_in(8);
    let topic = match random.below(12) {
        _ if retain => format!("r/{client}"),
        0 => "b/0".to_owned(),
        n => format!("t/{}", n % 4),
    };
    let len = match random.below(20) {
        _ if retain && random.one_in(4) => 0,
        0 => 1500 + random.below(1500),
        1..=4 => 300 + random.below(700),
        _ => 8 + random.below(100),
    };
    let qos = match *random.pick(&[0, 1, 1, 1, 2, 2]) {
        // Different QoS levels are not ordered, so a retained topic keeps to one.
        qos if retain && qos > 0 => 1 + client as u8 % 2,
        qos => qos,
    };
    let expiry = random.one_in(10).then(|| 1 + random.below(120) as u32);
    let count = if random.one_in(5) { 1 + random.below(30) as u32 } else { 1 + random.below(3) as u32 };
    Action::Publish { client, count, draft: Draft { topic, qos, retain, len: len as usize, expiry } }
}

fn subscribe(random: &mut Random) -> Action {
    let client = roles::any_subscriber(random);
    let qos = *random.pick(&[0, 1, 1, 2, 2, 2]);
    let qos = if roles::is_member(client) || client == QUEUE_CONSUMER { qos.max(1) } else { qos };
    let filter = if roles::ROLES[client].name == "bounded-5" {
        "b/#"
    } else if client == QUEUE_CONSUMER {
        *random.pick(&QUEUE_FILTERS)
    } else if roles::is_member(client) {
        GROUP_FILTER
    } else {
        *random.pick(&["t/#", "t/+", "t/0", "t/1", "+/2", "r/#", "w/#", "b/#", "#"])
    };
    if random.one_in(5) {
        return Action::Unsubscribe { client, filter: filter.to_owned() };
    }
    Action::Subscribe { client, filter: filter.to_owned(), qos }
}

fn fault(random: &mut Random) -> Action {
    match random.below(16) {
        0 => Action::SyncFails { n: 1 + random.below(4) },
        1 => Action::WriteFails { n: 1 + random.below(12) },
        2 => Action::DiskFull { pages: random.below(100) },
        3 | 4 => Action::FillUp,
        5 => Action::SpaceBack,
        6 | 7 => Action::Kill,
        8 => Action::Restart,
        9 => Action::ClockJump { millis: (random.below(21) as i64 - 10) * YEAR_MILLIS / 3 },
        _ => Action::PowerCut {
            after: 1 + if random.one_in(3) { random.below(200) } else { random.below(12) },
            again: if random.one_in(3) { 1 + random.below(2) as u32 } else { 0 },
            page_grain: random.one_in(2),
            garbage: random.one_in(2),
        },
    }
}

fn action(random: &mut Random) -> Action {
    let any = random.below(CLIENTS as u64) as usize;
    match random.below(100) {
        0..=15 => Action::Connect { client: any, clean: random.one_in(12) },
        16..=19 => Action::Drop { client: any },
        20..=21 => Action::Disconnect { client: any },
        22..=59 => publish(random),
        60..=68 => subscribe(random),
        69..=70 => Action::AckHold { client: any },
        71..=74 => Action::Settle { client: any },
        75..=76 => Action::Stall { client: any, on: random.one_in(2) },
        77..=81 => Action::Tick { millis: *random.pick(&[10, 100, 1_000, 6_000, 40_000]) },
        82 => Action::UplinkDown,
        83..=85 => Action::UplinkUp,
        86 => Action::BlackHole,
        87..=88 => Action::Idle,
        89..=90 => Action::SpaceBack,
        _ => fault(random),
    }
}

/// What a run is mostly about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Theme {
    Devices,
    Queues,
    Both,
}

fn queue_consumer(random: &mut Random) -> Action {
    let client = QUEUE_CONSUMER;
    match random.below(6) {
        0 | 1 => Action::Connect { client, clean: false },
        2 => Action::Drop { client },
        3 => Action::AckHold { client },
        4 => Action::Settle { client },
        _ => {
            let filter = (*random.pick(&QUEUE_FILTERS)).to_owned();
            if random.one_in(4) {
                return Action::Unsubscribe { client, filter };
            }
            Action::Subscribe { client, filter, qos: 1 + random.below(2) as u8 }
        }
    }
}

fn work(random: &mut Random) -> Action {
    match random.below(100) {
        0..=79 => {
            let (worker, action) = queue_action::any_worker_action(random);
            Action::Work { worker, action }
        }
        80..=82 => Action::Operator(queue_action::any_operator_action(random)),
        83 => queue_consumer(random),
        84..=85 => Action::Tick { millis: *random.pick(&[10, 100, 1_000, 6_000, 40_000, 200_000]) },
        86..=88 => Action::Idle,
        89..=90 => Action::SpaceBack,
        _ => fault(random),
    }
}

pub fn step(random: &mut Random, action: Action) -> Step {
    let pace = match random.below(10) {
        0 => Pace::Stalled,
        1..=2 => Pace::Commit,
        3..=4 => Pace::Slow(1),
        5..=6 => Pace::Slow(2 + random.below(12) as u32),
        _ => Pace::Full,
    };
    Step { action, pace, rounds: 1 + random.below(3) as u32, seed: random.number() }
}

/// The steps of a seed.
pub fn steps(seed: u64, count: usize) -> Vec<Step> {
    let mut random = Random(seed ^ 0xac71_0115);
    let theme = *random.pick(&[Theme::Devices, Theme::Queues, Theme::Queues, Theme::Both]);
    let mut list = vec![];
    if theme != Theme::Devices && random.one_in(3) {
        let hold = AckHold::Millis(10 + random.below(60) as u32);
        list.push(step(&mut random, Action::Configure { hold }));
    }
    let large = random.one_in(8);
    add_steps(theme, random, &mut list, count);
    if large {
        for step in &mut list {
            enlarge(&mut step.action);
        }
    }
    list
}

/// With rules, the disk stalls in every fourth stretch of so many steps.
const STRETCH: usize = 6;

/// The same steps with rules for some topics, on a disk that stalls for longer.
pub fn with_rules(mut list: Vec<Step>) -> Vec<Step> {
    let stalled = list.chunks_mut(STRETCH).skip(3).step_by(4);
    for step in stalled.flatten() {
        step.pace = Pace::Stalled;
    }
    list.insert(0, Step { action: Action::SetRules, pace: Pace::Full, rounds: 1, seed: 1 });
    list
}

/// The same steps on a gateway whose pools of memory are nearly used up.
pub fn with_full_pools(mut list: Vec<Step>) -> Vec<Step> {
    list.insert(0, Step { action: Action::FillPools, pace: Pace::Full, rounds: 1, seed: 1 });
    list
}

/// The same steps with `durability.hold = "auto"`, unless they set another hold.
pub fn with_auto_hold(mut list: Vec<Step>) -> Vec<Step> {
    list.insert(
        0,
        Step { action: Action::Configure { hold: AckHold::Auto }, pace: Pace::Full, rounds: 1, seed: 1 },
    );
    list
}

/// Steps of one theme.
pub fn steps_about(theme: Theme, seed: u64, count: usize) -> Vec<Step> {
    let mut list = vec![];
    add_steps(theme, Random(seed ^ 0xac71_0115), &mut list, count);
    list
}

/// Most clients connect first. Random steps follow.
fn add_steps(theme: Theme, mut random: Random, list: &mut Vec<Step>, count: usize) {
    if theme != Theme::Queues {
        connect_devices(&mut random, list);
    }
    if theme != Theme::Devices {
        if theme == Theme::Queues && random.one_in(2) {
            list.push(step(&mut random, Action::Connect { client: QUEUE_CONSUMER, clean: false }));
            let filter = (*random.pick(&QUEUE_FILTERS)).to_owned();
            let qos = 1 + random.below(2) as u8;
            list.push(step(&mut random, Action::Subscribe { client: QUEUE_CONSUMER, filter, qos }));
        }
        for worker in 0..WORKERS {
            list.push(step(&mut random, Action::Work { worker, action: WorkerAction::Connect }));
        }
    }
    while list.len() < count {
        let works = theme == Theme::Queues || (theme == Theme::Both && random.one_in(2));
        let next = if works { work(&mut random) } else { action(&mut random) };
        list.push(step(&mut random, next));
    }
}

/// Makes long messages so long that they are stored in pieces, and sends fewer of them.
fn enlarge(action: &mut Action) {
    let longer = |len: &mut usize, count: &mut u32| {
        if *len > LONG_BYTES {
            *len *= LARGER;
            *count = (*count).min(3);
        }
    };
    match action {
        Action::Publish { count, draft, .. } => longer(&mut draft.len, count),
        Action::Work { action: WorkerAction::Send { draft, count }, .. } => longer(&mut draft.len, count),
        _ => {}
    }
}

/// The scale that the longest message of these steps needs.
pub fn scale_of(steps: &[Step]) -> Scale {
    let length = |step: &Step| match &step.action {
        Action::Publish { draft, .. } => draft.len,
        Action::Work { action: WorkerAction::Send { draft, .. }, .. } => draft.len,
        _ => 0,
    };
    match steps.iter().map(length).max().unwrap_or(0) {
        longest if longest > LARGE_BYTES_MIN => Scale::Large,
        longest if longest >= oversize::BYTES_MIN => Scale::Oversize,
        _ => Scale::Small,
    }
}

fn connect_devices(random: &mut Random, list: &mut Vec<Step>) {
    for client in (0..CLIENTS).filter(|client| *client != BRIDGE) {
        if !random.one_in(6) {
            list.push(step(random, Action::Connect { client, clean: false }));
            if let Some((filter, qos)) = roles::first_subscription(client, random) {
                list.push(step(random, Action::Subscribe { client, filter: filter.to_owned(), qos }));
            }
        }
    }
    list.push(step(random, Action::UplinkUp));
}
