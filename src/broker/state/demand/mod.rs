//! What messages ask of the disk, of queues and of the retained messages, and why the disk can have no room.
//!
//! These are only records, which `origin` and `session` need too. The checks are in `core` and `retained`.

mod queues;
mod retained;

pub(crate) use queues::{QueueDemand, TransactionDemand};
pub(crate) use retained::{RetainedDemand, TableGrowth};

/// The facts about a new message that decide whether it gets disk space.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskClaim {
    /// The message's size in bytes.
    pub(crate) size: u32,
    /// The percentage at which the disk counts as full for the message's topic.
    pub(crate) disk_part: Option<u8>,
    /// Whether the message goes to a bridge with high priority, or is a will.
    pub(crate) is_urgent: bool,
    /// Whether the message was published with QoS 0, and a bridge queues it under `keep_qos0`.
    pub(crate) is_kept: bool,
    /// Whether a bridge queues the message under `best_effort`.
    pub(crate) is_best_effort: bool,
}

impl DiskClaim {
    /// The request for disk space of an ordinary message: no alarm, no will, and none queued under
    /// `keep_qos0`.
    pub(crate) fn new(size: u32, disk_part: Option<u8>) -> Self {
        Self { size, disk_part, ..Self::default() }
    }
}

/// Why a queue has no room for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShortageCause {
    /// The queue's session is stalled, and misses new messages because it fills the disk.
    Stalled,
    /// The disk is filling, and nothing was promised for the message.
    Qos0,
    /// The disk is as full as the message's topic may make it.
    Part,
    /// The disk is nearly full, and the queue's consumer is offline or stalled.
    Unserved,
    /// The disk is full.
    Full,
    /// The queue's file is full, and even its reserve is used up.
    Exhausted,
    /// The store takes no new message, for any file.
    StoreFull,
}
