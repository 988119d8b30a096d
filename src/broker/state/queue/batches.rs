//! A queue's messages in the journal: which need never be written, and which must wait for a commit.
//!
//! Invariants: marks only rise. Bounds: a number or two of each kind, whatever the queue holds, and
//! [`GONE_MAX`] for an operator's peek.

use tidegate_model::{Seq, Wall};

use super::Queue;
use crate::state::ack_delay::LAG_MILLIS_MAX;
use crate::state::journal::{CommitPoint, Journal};

/// The longest run of sequence numbers that may stay unwritten behind a stored message. Each costs the store
/// a little memory.
const LEFT_OUT_MAX: u64 = 4096;

/// Settled messages that are remembered while a page is read for an operator. After more, the page has to be
/// read again.
const GONE_MAX: usize = 1 << 16;

impl Queue {
    /// Records that the message `seq` is part of an atomic step, such as a transaction or a move, which is
    /// durable `at` that commit point. A volatile queue records it too, since other parts of the step may be
    /// stored.
    pub(crate) fn joins(&mut self, seq: Seq, at: CommitPoint) {
        self.marks.join(seq, at);
    }

    /// When the message `seq` may be delivered, if it is part of an atomic step. The result may be later than
    /// necessary.
    pub fn joined(&self, seq: Seq) -> CommitPoint {
        self.marks.joined(seq)
    }

    /// Whether a message has joined the queue in an atomic step at `point` or later.
    pub(crate) fn has_joined_since(&self, point: CommitPoint) -> bool {
        self.marks.has_joined_since(point)
    }

    /// Whether the message was enqueued before the open batch.
    pub(crate) fn is_in_an_earlier_batch(&self, seq: Seq, journal: &Journal) -> bool {
        journal.is_in_an_earlier_batch(&self.marks, seq)
    }

    /// The expected milliseconds until the newest message is settled, and so needs no write any more.
    #[inline]
    pub(crate) fn expected_lag(&mut self, now: Wall) -> u16 {
        match self.id {
            None => 0,
            Some(_) if self.scratch => LAG_MILLIS_MAX,
            Some(_) if self.messages == 0 => 0,
            // Assume the longest lag if nothing is in flight, since the consumer is then offline.
            Some(_) if self.unsettled == 0 => LAG_MILLIS_MAX,
            Some(_) => self.lag.on_enqueue(self.messages == 1, now),
        }
    }

    /// Tells the journal that the message `seq` is settled. `seq` is 0 if it was handed out before the queue
    /// was stored. Returns whether the message was removed from the open batch, so that it is never written.
    #[inline(always)]
    pub(crate) fn settle_in(
        &mut self,
        journal: &mut Journal,
        seq: Seq,
        size: u32,
        must_be_written: bool,
    ) -> bool {
        let Some(id) = self.id else { return false };
        if seq == 0 {
            return false;
        }
        self.record_settled_during_read(seq);
        let may_leave_out = !must_be_written && self.is_persistent() && seq < self.stored_to + LEFT_OUT_MAX;
        if may_leave_out && journal.cancel(&mut self.marks, id, seq) {
            // Restart the run of unwritten messages at the tail if the store has no unsettled message of this queue.
            if self.messages == journal.unsubmitted(&self.marks) {
                self.stored_to = self.tail;
            }
            return true;
        }
        self.stored_to = self.stored_to.max(seq + 1);
        journal.settle(&mut self.marks, id, seq, size);
        false
    }

    fn record_settled_during_read(&mut self, seq: Seq) {
        if let Some(gone) = &mut self.settled_during_read {
            gone.insert(seq);
            if gone.len() > GONE_MAX {
                self.settled_during_read = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::api::table::Key;
    use tidegate_model::{QueueId, QueueLimits, SessionKey};

    use super::*;
    use crate::state::queue::QueueOwner;

    #[test]
    fn a_look_that_nobody_ends_is_forgotten_after_a_while() {
        let owner = QueueOwner::Session(SessionKey::at(0));
        let mut queue = Queue::new(owner, 1, Some(QueueId(1)), QueueLimits::default());
        let mut journal = Journal::new(0, u64::MAX);
        let settled = |queue: &mut Queue, journal: &mut Journal, count: usize| {
            queue.begin_read();
            for seq in 1..=count as Seq {
                queue.settle_in(journal, seq, 1, true);
            }
            queue.end_read().map(|gone| gone.len())
        };
        assert_eq!(settled(&mut queue, &mut journal, GONE_MAX), Some(GONE_MAX));
        assert_eq!(settled(&mut queue, &mut journal, GONE_MAX + 1), None);
    }
}
