//! What workers and operators do with named queues, and how a seed chooses it.

use tidegate_stomp::AckMode;

use super::jobs::Answer;
use super::queues::{QUEUES, SENT_TO};
use super::worker::WORKERS;
use crate::kit::Random;

/// How a worker consumes a queue.
#[derive(Clone, Copy, Debug)]
pub struct Consume {
    pub queue: usize,
    pub mode: AckMode,
    pub prefetch: u16,
    /// With a selector for even jobs.
    pub selects: bool,
    pub browses: bool,
    pub exclusive: bool,
    pub priority: i32,
}

/// What a worker sends.
#[derive(Clone, Copy, Debug)]
pub struct JobDraft {
    /// A queue, or the topic `t/<n>`.
    pub to: Result<usize, u8>,
    pub len: usize,
    pub ttl_millis: Option<u64>,
    /// Of a message to a queue.
    pub qos: u8,
    /// As part of the open transaction, if there is one.
    pub within: bool,
}

#[derive(Clone, Debug)]
pub enum WorkerAction {
    Connect,
    /// Its connection breaks.
    Drop,
    Disconnect,
    Send {
        draft: JobDraft,
        count: u32,
    },
    Consume(Consume),
    /// It subscribes to the durable subscription.
    SubscribeDurably,
    /// It rejects the oldest delivery of the durable subscription.
    NackDurable(Answer),
    StopConsuming,
    /// It acknowledges or rejects some deliveries.
    Answer {
        answer: Answer,
        count: usize,
        within: bool,
    },
    /// Whether it acknowledges each delivery at once from now on.
    AckAtOnce {
        on: bool,
    },
    Stall {
        on: bool,
    },
    Begin {
        with_xid: bool,
    },
    Commit {
        prepare: bool,
    },
    Abort,
    /// It commits or aborts a prepared transaction. With `again`, that may be decided already.
    Decide {
        commit: bool,
        again: bool,
    },
}

#[derive(Clone, Copy, Debug)]
pub enum OperatorAction {
    Purge {
        queue: usize,
    },
    /// To another queue, or dead letters to where they come from.
    Move {
        from: usize,
        to: Option<usize>,
    },
    Delete {
        queue: usize,
    },
}

fn job_draft(random: &mut Random) -> JobDraft {
    let to =
        if random.one_in(5) { Err(random.below(4) as u8) } else { Ok(random.below(SENT_TO as u64) as usize) };
    let len = match random.below(12) {
        0 => 1500 + random.below(2000),
        1 | 2 => 300 + random.below(600),
        _ => 8 + random.below(80),
    };
    let ttl_millis = random.one_in(9).then(|| 1_000 + random.below(60_000));
    let qos = if random.one_in(3) { 2 } else { 1 };
    JobDraft { to, len: len as usize, ttl_millis, qos, within: !random.one_in(4) }
}

fn consume(random: &mut Random) -> Consume {
    Consume {
        queue: random.below(QUEUES.len() as u64) as usize,
        mode: *random.pick(&[
            AckMode::Auto,
            AckMode::Client,
            AckMode::ClientIndividual,
            AckMode::ClientIndividual,
        ]),
        prefetch: 1 + random.below(8) as u16,
        selects: random.one_in(5),
        browses: random.one_in(7),
        exclusive: random.one_in(12),
        priority: random.below(3) as i32 - 1,
    }
}

fn answer(random: &mut Random) -> WorkerAction {
    let answer = *random.pick(&[Answer::Ack, Answer::Ack, Answer::Ack, Answer::Requeue, Answer::Reject]);
    WorkerAction::Answer { answer, count: 1 + random.below(6) as usize, within: !random.one_in(3) }
}

fn worker_action(random: &mut Random) -> WorkerAction {
    match random.below(100) {
        0..=11 => WorkerAction::Connect,
        12..=13 => WorkerAction::Drop,
        14 => WorkerAction::Disconnect,
        15..=36 => {
            let count =
                if random.one_in(5) { 1 + random.below(20) as u32 } else { 1 + random.below(3) as u32 };
            WorkerAction::Send { draft: job_draft(random), count }
        }
        37..=46 => WorkerAction::Consume(consume(random)),
        47 => WorkerAction::SubscribeDurably,
        48 => WorkerAction::StopConsuming,
        49..=66 => answer(random),
        67..=68 => WorkerAction::AckAtOnce { on: random.one_in(2) },
        69..=70 => WorkerAction::Stall { on: random.one_in(3) },
        71..=80 => WorkerAction::Begin { with_xid: random.one_in(2) },
        81..=91 => WorkerAction::Commit { prepare: random.one_in(2) },
        92..=93 => WorkerAction::Abort,
        _ => WorkerAction::Decide { commit: random.one_in(2), again: random.one_in(3) },
    }
}

/// Draws a worker and its action.
pub fn any_worker_action(random: &mut Random) -> (usize, WorkerAction) {
    (random.below(WORKERS as u64) as usize, worker_action(random))
}

pub fn any_operator_action(random: &mut Random) -> OperatorAction {
    let queue = random.below(QUEUES.len() as u64) as usize;
    match random.below(6) {
        0 => OperatorAction::Purge { queue },
        1 => OperatorAction::Delete { queue },
        2 => OperatorAction::Move { from: QUEUES[queue].dead_letters.unwrap_or(queue), to: None },
        _ => OperatorAction::Move { from: queue, to: Some(random.below(QUEUES.len() as u64) as usize) },
    }
}
