//! The named queues of the simulation, each with bounds of its own.

use tidegate_model::{QueueDef, QueueLimits};

/// A named queue.
#[derive(Clone, Copy, Debug)]
pub struct Queue {
    pub name: &'static str,
    /// Where its dead letters go, by place in [`QUEUES`].
    pub dead_letters: Option<usize>,
    /// Times that a message may come back.
    redeliveries_max: Option<u32>,
    /// Messages that expire are dead letters.
    keeps_expired: bool,
    /// A full queue refuses messages.
    messages_max: Option<u64>,
    /// It is declared in the configuration.
    pub defined: bool,
}

const PLAIN: Queue = Queue {
    name: "plain",
    dead_letters: Some(5),
    redeliveries_max: None,
    keeps_expired: false,
    messages_max: None,
    defined: false,
};

/// The last two are for dead letters.
pub const QUEUES: [Queue; 6] = [
    Queue { name: "work", dead_letters: Some(4), redeliveries_max: Some(3), defined: true, ..PLAIN },
    Queue { name: "tight", dead_letters: None, messages_max: Some(25), defined: true, ..PLAIN },
    Queue { name: "brief", dead_letters: Some(4), keeps_expired: true, defined: true, ..PLAIN },
    PLAIN,
    Queue { name: "dead", dead_letters: None, defined: true, ..PLAIN },
    // What the broker does with the dead letters of queues that nobody defined.
    Queue { name: "dead-letters", dead_letters: None, ..PLAIN },
];

/// Where the dead letters of the durable subscription go. At the end of a run an operator moves them back.
pub const DURABLE_DEAD_LETTERS: &str = "rejected";

/// Queues that messages are sent to.
pub const SENT_TO: usize = 4;

pub fn definitions() -> Vec<QueueDef> {
    let defined = QUEUES.iter().filter(|queue| queue.defined);
    let definition = |queue: &Queue| QueueDef {
        name: queue.name.into(),
        limits: QueueLimits { messages_max: queue.messages_max, ..QueueLimits::default() },
        redeliveries_max: queue.redeliveries_max,
        dead_letter: queue.dead_letters.map(|at| QUEUES[at].name.into()),
        dead_letter_expired: queue.keeps_expired,
        ..QueueDef::default()
    };
    let of_durable = QueueDef {
        name: "dsub/*".into(),
        redeliveries_max: None,
        dead_letter: Some(DURABLE_DEAD_LETTERS.into()),
        ..QueueDef::default()
    };
    defined.map(definition).chain([of_durable]).collect()
}

/// The queue behind a topic.
pub fn of_topic(topic: &str) -> Option<usize> {
    let name = topic.strip_prefix("$queue/")?;
    QUEUES.iter().position(|queue| queue.name == name)
}
