//! What a queue remembers of the batches that its messages are in.
//!
//! Bound: three marks, whatever the queue holds.

use tidegate_model::storage::{BatchId, Op, QueueId, Seq};

use super::{Journal, Moment};

/// A queue's marks.
#[derive(Debug, Default)]
pub struct Marks {
    /// The last settling operation of the queue in the batch being built, so that runs can grow.
    settled: (BatchId, u32),
    /// The first message of the queue that the batch being built enqueues.
    enqueued: (BatchId, Seq),
    /// Nothing up to this message leaves before the batch in which it joined the queue, as a part of
    /// something larger.
    joined: (BatchId, Seq),
}

impl Marks {
    /// The message joins the queue, in the batch that is durable `at`.
    #[inline]
    pub fn enqueue(&mut self, seq: Seq, at: Moment) {
        if self.enqueued.0 != at.0 {
            self.enqueued = (at.0, seq);
        }
    }

    /// The message joins the queue together with something else that is durable `at` the same time.
    pub fn join(&mut self, seq: Seq, at: Moment) {
        self.joined = (at.0, seq);
    }

    /// When the message may leave, if it joined the queue together with something else; a later moment is
    /// possible.
    #[must_use]
    pub fn joined(&self, seq: Seq) -> Moment {
        if seq <= self.joined.1 { Moment(self.joined.0) } else { Moment::PAST }
    }

    /// A message has joined the queue together with something else, at that moment or later.
    #[must_use]
    pub fn has_joined_since(&self, moment: Moment) -> bool {
        self.joined.0 >= moment.0
    }

    /// The queue has a new identifier, or none: no operation of the batch being built is about it.
    pub fn forget_batch(&mut self) {
        (self.settled, self.enqueued) = Default::default();
    }

    fn is_older(&self, seq: Seq, batch: BatchId) -> bool {
        self.enqueued.0 != batch || seq < self.enqueued.1
    }
}

impl Journal {
    /// The message was enqueued before the batch being built.
    #[must_use]
    pub fn is_in_an_earlier_batch(&self, marks: &Marks, seq: Seq) -> bool {
        marks.is_older(seq, self.building)
    }

    /// A message of the queue is done with. Runs grow where they stand.
    pub fn settle(&mut self, marks: &mut Marks, queue: QueueId, seq: Seq, size: u32) {
        let (batch, at) = marks.settled;
        if batch == self.building
            && marks.is_older(seq, batch)
            && at as usize >= self.last_split_point.ops
            && let Some(Op::Settle { first, count, bytes, .. }) = self.ops.get_mut(at as usize)
            && *first + *count == seq
        {
            *count += 1;
            *bytes += u64::from(size);
            return;
        }
        marks.settled = (self.building, u32::try_from(self.ops.len()).unwrap_or(u32::MAX));
        self.settle_run(queue, seq, 1, size.into());
    }
}
