//! Batches leave for the store, and receipts come back. The delay of acknowledgements learns from both.

use tidegate_model::storage::{Batch, CommitReceipt};
use tidegate_model::{Mono, Now};

use super::Dispatcher;

impl Dispatcher {
    /// Takes the open batch, unless it is empty or held.
    #[inline]
    pub(crate) fn take_batch(&mut self, now: Now) -> Option<Batch> {
        let was_demanded = self.journal.is_urgent();
        let commit_point = self.journal.commit_point();
        let batch = self.journal.take_batch(now)?;
        if batch.urgent {
            self.ack_delay.on_submit(commit_point, was_demanded, now.mono);
        }
        Some(batch)
    }

    /// Records that the store has committed a batch.
    #[inline]
    pub(crate) fn on_receipt(&mut self, receipt: CommitReceipt, now: Mono) {
        self.journal.receipt(receipt);
        self.ack_delay.on_commit(&self.journal, now);
    }
}
