//! The one exit of messages from their queues, so that no loss goes untold.
//!
//! Each removal from a queue returns a [`LeftMessage`]. [`Dispatcher::exit`] consumes it, and writes the journal, the
//! delivery report, the group's marks, the statistics and the count of undelivered messages. A whole queue, or a run
//! of one, leaves without its messages being read.

use tidegate_model::delivery_report::Reason;
use tidegate_model::status::UndeliveredCause;
use tidegate_model::{DropCause, Outflow, QueueKey};

use crate::core::Dispatcher;
use crate::state::queue::cache::QueueEntry;
use crate::state::queue::left::{LeftMessage, Stage};
use crate::state::queue::unread::UnreadRun;

impl Dispatcher {
    /// Writes all records of a message that has left the queue `key`. Returns `true` if that has cancelled the
    /// message's pending write, so that its publisher may be due an acknowledgement.
    #[inline(always)]
    pub(in crate::core) fn exit(&mut self, key: QueueKey, left: LeftMessage) -> bool {
        let LeftMessage { seq, size, outflow, stage, must_be_written } = left;
        let queue = &mut self.queues[key];
        let is_write_cancelled = queue.settle_in(&mut self.journal, seq, size, must_be_written);
        self.groups.forget_message(queue, seq);
        let reported = if stage == Stage::DeadLettered { Outflow::DeadLetter } else { outflow };
        self.reports.on_left((key, seq), reported, &mut self.journal);

        match stage {
            Stage::HandedOut if outflow.is_rejection() => self.stats.settled_rejected += 1,
            Stage::HandedOut => self.stats.settled += 1,
            _ => self.count_discarded(key, outflow, stage),
        }
        is_write_cancelled
    }

    /// Counts a message that has left without a consumer's settlement.
    fn count_discarded(&mut self, key: QueueKey, outflow: Outflow, stage: Stage) {
        let stats = &mut self.stats;
        let (counter, undelivered) = match outflow {
            _ if stage == Stage::Arriving => {
                stats.enqueued -= 1;
                (&mut stats.dropped_new, None)
            }
            Outflow::Expired => (&mut stats.dropped_expired, Some(UndeliveredCause::Expired)),
            Outflow::Dropped(DropCause::Denied) => {
                (&mut stats.dropped_denied, Some(UndeliveredCause::Denied))
            }
            Outflow::Purged => (&mut stats.purged, None),
            Outflow::MovedOut => (&mut stats.moved, None),
            _ => (&mut stats.dropped_oldest, None),
        };
        *counter += 1;
        if let Some(cause) = undelivered.filter(|_| stage != Stage::DeadLettered) {
            self.record_undelivered(key, cause, 1);
        }
    }

    /// Removes a waiting or delayed message from the queue `key`. Returns `false` if it is neither.
    pub(crate) fn take_out(&mut self, key: QueueKey, entry: &QueueEntry, outflow: Outflow) -> bool {
        let seq = entry.seq;
        if self.discard_delayed(key, seq, outflow) {
            return true;
        }

        let queue = &mut self.queues[key];
        let cached = queue.discard(&mut self.budget, outflow, |other| other == seq).map(|(_, left)| left);
        let left = cached.or_else(|| {
            let left = queue.discard_beyond(seq, entry.message.size(), outflow, &mut self.budget)?;
            queue.uncount_unmatched(entry);
            Some(left)
        });
        let Some(left) = left else { return false };
        self.exit(key, left.written());
        self.forget_delivery(key, seq);
        true
    }

    /// Removes a run of messages that are only on disk, without reading them.
    pub(crate) fn purge_unread(&mut self, key: QueueKey, run: UnreadRun) {
        self.groups.forget_run(&self.queues[key], &run.range);
        self.queues[key].purge_unread(run.clone(), &mut self.journal, &mut self.budget);
        self.stats.purged += run.range.end - run.range.start;
        self.reports.on_run_left(key, run.range, Reason::Purged, &mut self.journal);
    }
}
