//! The disk space of queues: as the store has last measured it, and estimated for the messages that came since.
//!
//! Bound: one entry for each queue that has messages behind the write-ahead log.

use std::collections::BTreeMap;

use tidegate_model::QueueId;
use tidegate_model::storage::disk_bytes;
use tidegate_model::storage::footprint::QueueFootprint;

use crate::state::queue::Queue;

/// The store's last measurement.
#[derive(Debug, Default)]
pub(super) struct QueueFootprints(BTreeMap<QueueId, QueueFootprint>);

/// The disk space of some messages of one queue.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QueueDiskUsage {
    own_bytes: u64,
    shared_bytes: u64,
    /// See [`QueueFootprint::last_shared_block`].
    last_shared_block: Option<u64>,
}

/// The disk space of several queues, in which a message that they share counts once.
#[derive(Debug, Default)]
pub(super) struct JointDiskUsage {
    pub(super) bytes: u64,
    /// For each set of queues that collect the same messages, the most that one of them holds.
    shared_bytes: BTreeMap<Option<u64>, u64>,
}

impl QueueFootprints {
    pub(super) fn new(measured: &[QueueFootprint]) -> Self {
        Self(measured.iter().map(|footprint| (footprint.queue, *footprint)).collect())
    }

    /// The disk space of all messages of the queue.
    pub(super) fn of(&self, queue: &Queue) -> QueueDiskUsage {
        let measured = queue.id().and_then(|id| self.0.get(&id)).copied().unwrap_or_default();
        let QueueFootprint { message_bytes, own_bytes, shared_bytes, last_shared_block, .. } = measured;
        let mut usage =
            QueueDiskUsage { own_bytes, shared_bytes, last_shared_block }.part(queue.bytes(), message_bytes);

        // Count newer messages as if they did not compress, and as shared if most of the older ones are.
        let size = u32::try_from(queue.bytes().div_ceil(queue.messages().max(1))).unwrap_or(u32::MAX);
        let new_bytes = scale(queue.bytes().saturating_sub(message_bytes), disk_bytes(size), size.into());
        if usage.shared_set().is_some() {
            usage.shared_bytes += new_bytes;
        } else {
            usage.own_bytes += new_bytes;
        }
        usage
    }
}

impl QueueDiskUsage {
    pub(super) fn bytes(self) -> u64 {
        self.own_bytes + self.shared_bytes
    }

    /// The share of `part` bytes of messages, if this is the space of `whole` bytes.
    pub(super) fn part(self, part: u64, whole: u64) -> Self {
        let part = part.min(whole);
        Self {
            own_bytes: scale(self.own_bytes, part, whole),
            shared_bytes: scale(self.shared_bytes, part, whole),
            ..self
        }
    }

    /// Whether some of the messages are shared, and all of them take at least `bytes`.
    pub(super) fn shares_and_holds(self, bytes: u64) -> bool {
        self.shared_bytes > 0 && self.bytes() >= bytes
    }

    /// If most of the messages are shared, a number that is the same for the queues which share them.
    pub(super) fn shared_set(self) -> Option<u64> {
        self.last_shared_block.filter(|_| self.shared_bytes > self.own_bytes)
    }
}

impl JointDiskUsage {
    /// Returns the disk space of the queues so far.
    pub(super) fn add(&mut self, usage: QueueDiskUsage) -> u64 {
        let shared_bytes = self.shared_bytes.entry(usage.last_shared_block).or_default();
        self.bytes += usage.own_bytes + usage.shared_bytes.saturating_sub(*shared_bytes);
        *shared_bytes = usage.shared_bytes.max(*shared_bytes);
        self.bytes
    }
}

/// `value` times `numerator` divided by `denominator`, or 0 if that is 0.
pub(super) fn scale(value: u64, numerator: u64, denominator: u64) -> u64 {
    let scaled = (u128::from(value) * u128::from(numerator)).checked_div(denominator.into());
    scaled.map_or(0, |scaled| u64::try_from(scaled).unwrap_or(u64::MAX))
}
