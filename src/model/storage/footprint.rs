//! What a queue's messages really take of the disk, which their size does not tell: the store compresses them,
//! rounds them up to pages, and keeps one copy for all queues.

use super::QueueId;

/// The disk space of one queue's messages behind the write-ahead log, when the store measured it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueFootprint {
    /// The queue.
    pub queue: QueueId,
    /// The total size of the measured messages.
    pub message_bytes: u64,
    /// The disk space of the messages that were stored for this queue alone.
    pub own_bytes: u64,
    /// The disk space of the messages that were stored for other queues too.
    pub shared_bytes: u64,
    /// The newest block of shared messages. Queues with the same one collect the same messages.
    pub last_shared_block: Option<u64>,
}

/// Many subscribers' queues that are nearly empty, and together take more of the disk than any other queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueCrowd {
    /// The number of those queues.
    pub queues: u64,
    /// Their disk space, in which a message that they share counts once.
    pub disk_bytes: u64,
}

/// A queue's part in a filling disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskShare {
    /// Whether the queue is that of a stalled session, and the disk is filling or half of it is the queue's.
    pub is_stalled: bool,
    /// Whether the queue takes so much of the disk that deleting it would help.
    pub is_to_blame: bool,
    /// Whether the queue is a leftover, which gives way on a nearly full disk.
    pub gives_way: bool,
    /// Whether the queue is giving way now.
    pub loses_messages: bool,
    /// Whether the queue has lately rejected a message for lack of disk space.
    pub rejects_publishers: bool,
    /// The same number for all queues that hold the same messages, which the disk stores once.
    pub shared_set: Option<u64>,
}
