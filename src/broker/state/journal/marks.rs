//! What a queue remembers of the batches that its messages are in, and how its messages are settled.
//!
//! Bound: three marks, whatever the queue holds.

use std::ops::Range;

use tidegate_model::storage::{BatchId, Op};
use tidegate_model::{QueueId, Seq};

use super::{CommitPoint, Journal, OpIndex};

/// What one queue remembers of the batches that its latest messages and settlements are in.
#[derive(Debug, Default)]
pub struct BatchMarks {
    /// The index of the latest operation that removes messages of the queue from the store. It is extended if
    /// the next message is settled too.
    settled: Option<OpIndex>,
    /// The latest batch that has added messages to the queue, and the first message that it has added.
    enqueued: (BatchId, Seq),
    /// How many of the queue's messages in the batch `enqueued` are not settled.
    unsettled: u32,
    /// The batch and the last message of the latest atomic step, such as a transaction, that added to the
    /// queue. No message up to that one is delivered before the batch is durable.
    joined: (BatchId, Seq),
}

impl BatchMarks {
    /// Records that the message `seq` joins the queue in the batch of the commit point `at`.
    #[inline]
    pub fn enqueue(&mut self, seq: Seq, at: CommitPoint) {
        if self.enqueued.0 != at.0 {
            self.enqueued = (at.0, seq);
            self.unsettled = 0;
        }
        self.unsettled = self.unsettled.wrapping_add(1);
    }

    /// Records that the message `seq` joins the queue in an atomic step, such as a transaction, and so must
    /// not be delivered before `at` is durable.
    pub fn join(&mut self, seq: Seq, at: CommitPoint) {
        self.joined = (at.0, seq);
    }

    /// The commit point from which the message `seq` may be delivered, if it joined the queue in an atomic step.
    /// The result may be later than necessary.
    pub fn joined(&self, seq: Seq) -> CommitPoint {
        if seq <= self.joined.1 { CommitPoint(self.joined.0) } else { CommitPoint::PAST }
    }

    /// Whether a message has joined the queue in an atomic step at `point` or later.
    pub(crate) fn has_joined_since(&self, point: CommitPoint) -> bool {
        self.joined.0 >= point.0
    }

    /// Forgets the queue's operations in the open batch, because the queue now has another ID in the store,
    /// or none.
    pub(crate) fn forget_batch(&mut self) {
        self.settled = None;
        self.enqueued = Default::default();
        self.unsettled = 0;
    }

    fn is_older(&self, seq: Seq, batch: BatchId) -> bool {
        self.enqueued.0 != batch || seq < self.enqueued.1
    }
}

impl Journal {
    /// Whether the message `seq` was enqueued before the open batch began.
    pub(crate) fn is_in_an_earlier_batch(&self, marks: &BatchMarks, seq: Seq) -> bool {
        marks.is_older(seq, self.open)
    }

    /// The number of the queue's unsettled messages that have not been submitted to the store yet.
    pub(crate) fn unsubmitted(&self, marks: &BatchMarks) -> u64 {
        if marks.enqueued.0 == self.open { marks.unsettled.into() } else { 0 }
    }

    /// Settles a message that is not written yet, so that it is never written for this queue. Returns `false`
    /// if it has gone to the store already, or must be written in any case.
    #[inline]
    pub(crate) fn cancel(&mut self, marks: &mut BatchMarks, queue: QueueId, seq: Seq) -> bool {
        if self.cancellable.is_empty() {
            return false;
        }
        let Some(op_index) = self.cancellable.remove(&(queue, seq)) else { return false };
        marks.unsettled = marks.unsettled.saturating_sub(1);
        if self.batch.cancel_target(op_index, queue) {
            self.pending_acks.on_cancel(op_index);
        }
        true
    }

    /// Settles a message in the store. If it continues the queue's last settlement in the open batch, that
    /// operation is extended.
    pub(crate) fn settle(&mut self, marks: &mut BatchMarks, queue: QueueId, seq: Seq, size: u32) {
        if !marks.is_older(seq, self.open) {
            marks.unsettled = marks.unsettled.saturating_sub(1);
        } else if let Some(op_index) = marks.settled.filter(|op_index| self.split_points.is_before(*op_index))
            && let Some(Op::Settle { first, count, bytes, .. }) = self.batch.op_mut(op_index)
            && *first + *count == seq
        {
            *count += 1;
            *bytes += u64::from(size);
            return;
        }
        marks.settled = Some(self.batch.end());
        self.settle_run(queue, seq, 1, size.into());
    }

    /// Settles the messages `run` without having read them. All of them must be unsettled.
    pub(crate) fn settle_unread(
        &mut self,
        marks: &mut BatchMarks,
        queue: QueueId,
        run: Range<Seq>,
        bytes: u64,
    ) {
        if marks.enqueued.0 == self.open {
            let unsubmitted = run.end.saturating_sub(run.start.max(marks.enqueued.1));
            marks.unsettled = marks.unsettled.saturating_sub(u32::try_from(unsubmitted).unwrap_or(u32::MAX));
        }
        self.holds.count_settlement();
        self.batch.push(Op::SettleUnread { queue, first: run.start, count: run.end - run.start, bytes }, 0);
    }

    /// Settles `count` consecutive messages from `first` on, whose sizes add up to `bytes`.
    pub(crate) fn settle_run(&mut self, queue: QueueId, first: Seq, count: u64, bytes: u64) {
        self.holds.count_settlement();
        self.batch.push(Op::Settle { queue, first, count, bytes }, 0);
    }
}
