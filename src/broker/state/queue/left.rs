//! What each removal from a [`Queue`](super::Queue) returns, for the one exit of the core.

use tidegate_model::{Outflow, Seq};

/// A message that has left its queue. The queue has counted it, and no other record knows of that yet.
#[must_use = "the core's `exit` writes the records of a message that has left"]
#[derive(Debug)]
pub(crate) struct LeftMessage {
    /// 0 if the message was handed out before its queue was stored.
    pub(crate) seq: Seq,
    pub(crate) size: u32,
    pub(crate) outflow: Outflow,
    pub(crate) stage: Stage,
    /// Whether its removal is written even if the message itself is still in the open batch. Otherwise both cancel.
    pub(crate) must_be_written: bool,
}

/// How far a message had come when it left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It has found no memory, and so never joined.
    Arriving,
    /// It was waiting or delayed.
    Waiting,
    /// It was waiting, and a copy of it has joined a dead-letter queue.
    DeadLettered,
    /// It was handed out, and is settled.
    HandedOut,
}

impl LeftMessage {
    /// Has the removal written, as for a message that goes on in another queue.
    pub(crate) fn written(self) -> Self {
        Self { must_be_written: true, ..self }
    }
}
