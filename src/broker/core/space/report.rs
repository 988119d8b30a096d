//! What operators learn of a filling disk: which stalled sessions fill it, and whether leftovers make room.

use tidegate_model::QueueKey;
use tidegate_model::storage::footprint::{DiskShare, QueueCrowd};

use super::files::{FileId, FileUsage};
use super::footprints::JointDiskUsage;
use super::tracked_queues::can_join_crowd;
use super::{DiskSpace, FILLING_PERCENT, SCARCE_PERCENT};
use crate::core::queues::owners::QueueOwnerView;
use crate::state::queue::Queue;
use crate::state::queue::table::Queues;

/// A queue is named as the cause of a filling disk once it takes what is in use divided by this number.
const BLAMED_DIVISOR: u64 = 10;
/// A leftover counts as losing messages until the disk is this many points below [`SCARCE_PERCENT`], since each drop
/// takes the disk below that mark for a moment.
const SLACK_PERCENT: u8 = 3;

impl DiskSpace {
    /// The bytes of the store's own file that other queues can take back from leftovers.
    pub fn borrowed_bytes(&self) -> u64 {
        self.files[FileId::OWN].reclaimable().map_or(0, |borrowed| borrowed.bytes)
    }

    /// Whether the store's own file is full, and no leftovers make room.
    pub fn is_full_for_backlogs(&self) -> bool {
        is_full_for_backlogs(&self.files[FileId::OWN])
    }

    /// Whether the file of the `[[backlog]]` with this name is full, and no leftovers make room.
    pub(crate) fn backlog_is_full(&self, name: &str) -> bool {
        let mut places = (0u8..).zip(&self.backlog_names);
        places.any(|(at, other)| **other == *name && is_full_for_backlogs(&self.files[FileId::of(Some(at))]))
    }

    /// The crowd in the store's own file, if it takes more of that file than any other queue.
    pub(crate) fn largest_crowd(&self, queues: &Queues, owners: QueueOwnerView<'_>) -> Option<QueueCrowd> {
        let mut crowd = JointDiskUsage::default();
        let mut count = 0;
        let mut largest_bytes = 0;
        for (_, queue) in self.tracked_in(FileId::OWN, queues).filter(|(_, queue)| queue.messages() > 0) {
            let usage = self.footprints.of(queue);
            largest_bytes = usage.bytes().max(largest_bytes);
            if can_join_crowd(queue, owners) {
                crowd.add(usage);
                count += 1;
            }
        }
        (crowd.bytes > largest_bytes).then_some(QueueCrowd { queues: count, disk_bytes: crowd.bytes })
    }

    /// The tracked queues that have messages, each with its part in its disk. [`DiskShare::rejects_publishers`] is
    /// left to the caller.
    pub(crate) fn shares<'a>(
        &'a self,
        queues: &'a Queues,
        owners: QueueOwnerView<'a>,
    ) -> impl Iterator<Item = (QueueKey, DiskShare)> {
        self.tracked.keys().filter_map(move |key| {
            let queue = queues.get(key).filter(|queue| queue.messages() > 0)?;
            Some((key, self.share(key, queue, owners)))
        })
    }

    fn share(&self, key: QueueKey, queue: &Queue, owners: QueueOwnerView<'_>) -> DiskShare {
        let file = &self.files[self.files.of(queue)];
        let room = file.room().unwrap_or_default();
        let usage = self.footprints.of(queue);
        let uses_half = room.total > 0 && usage.bytes().min(room.used) >= room.total / 2;
        let is_filling = file.percent() >= FILLING_PERCENT || uses_half;

        let gives_way = self.leftover_bytes(key, queue, owners) > 0;
        let counters = queue.counters();
        let has_lost = counters.dropped_new + counters.dropped_oldest > 0;
        let is_scarce = file.percent() >= SCARCE_PERCENT - if has_lost { SLACK_PERCENT } else { 0 };
        DiskShare {
            is_stalled: is_filling && self.is_past_grace(key, queue, owners),
            is_to_blame: usage.bytes() >= room.used / BLAMED_DIVISOR,
            gives_way,
            loses_messages: gives_way && is_scarce,
            rejects_publishers: false,
            shared_set: usage.shared_set(),
        }
    }
}

fn is_full_for_backlogs(file: &FileUsage) -> bool {
    file.is_full() && file.reclaimable().is_none()
}
