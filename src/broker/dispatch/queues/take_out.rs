//! Removes waiting messages from a queue for an operator.

use tidegate_model::QueueKey;
use tidegate_model::delivery_report::Reason;

use crate::dispatch::Dispatcher;
use crate::queue::DiscardCause;
use crate::queue::cache::QueueEntry;
use crate::queue::unread::UnreadRun;

impl Dispatcher {
    /// Removes a waiting or delayed message from the queue `key`. Returns `false` if it is neither.
    pub(crate) fn take_out(&mut self, key: QueueKey, entry: &QueueEntry, cause: DiscardCause) -> bool {
        let seq = entry.seq;
        if self.discard_delayed(key, seq, cause) {
            return true;
        }

        let size = entry.message.size();
        let queue = &mut self.queues[key];
        if queue.discard(&mut self.budget, cause, |other| other == seq).is_none() {
            if !queue.discard_beyond(seq, size, cause, &mut self.budget) {
                return false;
            }
            queue.uncount_unmatched(entry);
        }
        queue.settle_stored_in(&mut self.journal, seq, size);
        self.reports.on_left((key, seq), cause.into(), &mut self.journal);
        self.forget_delivery(key, seq);
        true
    }

    /// Removes a run of messages that are only on disk, without reading them.
    pub(crate) fn purge_unread(&mut self, key: QueueKey, run: UnreadRun) {
        self.groups.forget_run(&self.queues[key], &run.range);
        self.queues[key].purge_unread(run.clone(), &mut self.journal, &mut self.budget);
        self.reports.on_run_left(key, run.range, Reason::Purged, &mut self.journal);
    }
}
