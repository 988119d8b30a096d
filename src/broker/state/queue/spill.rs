//! Conversions between a volatile queue and a stored one.

use tidegate_model::{QueueId, Seq};

use super::cache::{MemoryBudget, QueueEntry};
use super::flow_control::ConsumerState;
use super::{PageLoadState, Queue};
use crate::state::journal::CommitPoint;

impl Queue {
    /// Gives a volatile queue a copy in the store, with the same messages under new numbers. `returnable` are
    /// those that were handed out and may come back, and `unstored` counts those that were handed out
    /// permanently. Returns the entries in order: the caller enqueues them and tells their consumers the new
    /// numbers (1, 2, ...; what is not stored has the number 0).
    pub(crate) fn spill_to_disk(
        &mut self,
        id: QueueId,
        scratch: bool,
        returnable: Vec<QueueEntry>,
        unstored: u64,
        budget: &mut MemoryBudget,
    ) -> Vec<QueueEntry> {
        assert!(self.is_volatile(), "a queue becomes durable once");
        let mut all = returnable;
        while let Some(entry) = self.cache.remove(0, budget, true) {
            all.push(entry);
        }
        all.sort_by_key(|entry| entry.seq);
        assert!(all.len() as u64 + unstored == self.messages, "I6: nothing is forgotten");
        self.id = Some(id);
        self.scratch = scratch;
        self.spills = self.spills.wrapping_add(1);
        // Invalidate an operator's pending page, which has the old sequence numbers.
        self.settled_during_read = None;
        self.tail = all.len() as Seq + 1;
        self.loaded_to = self.tail;
        self.handed_to = 1;
        all
    }

    /// How often [`spill_to_disk`](Self::spill_to_disk) has renumbered the messages. The count wraps around.
    pub(crate) fn spills(&self) -> u8 {
        self.spills
    }

    /// Makes a scratch queue volatile again if it is empty, or if its consumer has caught up and all waiting
    /// messages are in memory. Returns its former ID.
    pub(crate) fn demote(&mut self, budget: &mut MemoryBudget) -> Option<QueueId> {
        if !self.scratch
            || self.load != PageLoadState::Idle
            || (self.messages > 0 && !self.fits_in_memory(budget))
        {
            return None;
        }
        budget.become_volatile(&self.cache);
        self.scratch = false;
        self.loaded_to = self.tail;
        if self.cache.len() == 0 {
            self.handed_to = self.tail;
        }
        self.marks.forget_batch();
        self.id.take()
    }

    fn fits_in_memory(&self, budget: &MemoryBudget) -> bool {
        self.flow.state == ConsumerState::KeepsUp
            && !self.is_spilled()
            && self.out_of_turn.is_none()
            && self.cache.memory() <= budget.free(true)
    }

    /// Puts a renumbered message back after [`spill_to_disk`](Self::spill_to_disk): into the cache, unless it is
    /// in flight to a consumer.
    pub(crate) fn readmit(
        &mut self,
        entry: QueueEntry,
        is_in_flight: bool,
        at: CommitPoint,
        budget: &mut MemoryBudget,
    ) {
        debug_assert!(entry.seq < self.loaded_to, "I2: a readmitted message has one of the new numbers");
        self.marks.enqueue(entry.seq, at);
        if is_in_flight {
            self.handed_to = self.handed_to.max(entry.seq + 1);
        } else {
            self.cache.push_back(entry, budget, false);
        }
    }
}
