//! Deliveries of low priority that wait for an unmetered link (`budget.hold_low`).
//!
//! That can take weeks, so they leave the window's order and counts, and give up their tags: no resend, search or
//! test for a subscriber finds them. They come back in their first order, and without their failures.

use tidegate_model::Priority;

use super::{Entry, Window};
use crate::link::rejections::SuspicionState;

impl Window {
    /// Holds all deliveries of low priority that are not in flight.
    #[inline(never)]
    pub(crate) fn hold_low(&mut self) {
        if self.waiting[Priority::Low as usize] == 0 {
            return;
        }
        let is_held =
            |entry: &Entry| entry.priority == Priority::Low && !entry.is_in_flight && !entry.is_pack;
        // Rank deliveries that were already sent, by their first send, before those that were never sent.
        let rank = |entry: &Entry| (entry.first_sequence == 0, entry.first_sequence);
        for entry in self.take_if(is_held) {
            let place = self.held.partition_point(|other| rank(other) <= rank(&entry));
            self.held.insert(place, Entry { state: SuspicionState::Normal, ..entry });
        }
    }

    /// Queues the held deliveries for sending, ahead of newer ones. If none is held, the deliveries of low priority
    /// keep their failures, so the search for a rejected message goes on across reconnects.
    pub(crate) fn release_low(&mut self) {
        if !self.has_held() {
            return;
        }

        self.hold_low();
        debug_assert!(
            self.waiting[Priority::Low as usize] <= 1,
            "I3: at most a placeholder is ahead of them"
        );
        for entry in std::mem::take(&mut self.held) {
            self.push(entry);
        }
    }

    pub(crate) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Removes the held deliveries that `is_taken` accepts.
    pub(crate) fn take_held_if(&mut self, is_taken: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        self.held.extract_if(.., |entry| is_taken(entry)).collect()
    }
}
