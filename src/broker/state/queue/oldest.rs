//! The age of a queue's oldest waiting message.
//!
//! A bridge's queue also gets *copies* of retained messages, for a resend or a new rule. A copy has the time of
//! its original, which says nothing of how long the queue has waited, so it is left out.

use tidegate_model::bridge::mark::DeliveryMark;
use tidegate_model::{DeliveryOptions, Wall};

use super::Queue;
use super::cache::QueueEntry;

/// Whether a bridge's delivery with these `options` is the copy of a retained message.
#[inline]
pub(crate) fn is_marked_as_copy(options: &DeliveryOptions) -> bool {
    options.retain && DeliveryMark::of(options.subscription_ids.as_deref()).is_some()
}

impl Queue {
    /// Whether this is a bridge's queue, and `entry` the copy of a retained message.
    #[inline]
    pub(crate) fn is_copy_for_bridge(&self, entry: &QueueEntry) -> bool {
        is_marked_as_copy(&entry.options) && self.ledger().is_some()
    }

    /// When the oldest waiting message was published, as far as it is known.
    pub fn waiting_since(&self) -> Option<Wall> {
        // Check the message count too: a queue stays spilled after an operator has emptied it in the store.
        let has_spilled = self.messages > 0 && self.is_spilled() && self.spilled_since > Wall(0);
        self.cache_since().or(has_spilled.then_some(self.spilled_since))
    }

    /// When the oldest message in the cache was published.
    pub(super) fn cache_since(&self) -> Option<Wall> {
        let oldest = self.cache.iter().find(|entry| !self.is_copy_for_bridge(entry))?;
        Some(oldest.message.published())
    }

    /// Dates the messages that are only in the store by `entry`, which borders on them.
    #[inline]
    pub(super) fn date_spilled_by(&mut self, entry: &QueueEntry) {
        if !self.is_copy_for_bridge(entry) {
            self.date_spilled(entry.message.published());
        }
    }

    #[inline]
    pub(super) fn date_spilled(&mut self, since: Wall) {
        self.spilled_since = since;
        self.has_spilled_only_copies = false;
    }
}
