//! Loads a spilled queue's messages from the store into its cache, one page at a time.

use tidegate_model::memory::ids_bytes;
use tidegate_model::{Page, Seq};

use super::cache::{MemoryBudget, QueueEntry, added_memory};
use super::{PageLoadState, Queue};

impl Queue {
    /// Records the request of the next page, with `reserved` bytes of the budget. Returns its first sequence
    /// number.
    pub fn begin_page_request(&mut self, reserved: usize) -> Seq {
        assert!(self.load == PageLoadState::Idle && self.is_spilled(), "one page at a time");
        self.load = PageLoadState::Asked { from: self.loaded_to, until: self.tail, reserved, stale: false };
        self.loaded_to
    }

    /// Corrects the end of an empty page that does not advance. The store does not know the unwritten
    /// messages behind its last one, so such a page means that everything up to the tail at the time of the
    /// request is settled.
    pub fn correct_page_end(&self, mut page: Page) -> Page {
        if let PageLoadState::Asked { from, until, .. } = self.load
            && page.from == from
            && page.entries.is_empty()
            && page.next <= from
        {
            page.next = until;
        }
        page
    }

    /// Suspends loading until an unavailable backlog file is back. Returns `false` if no page at `from` was
    /// requested.
    pub(crate) fn wait_for_file(&mut self, from: Seq, budget: &mut MemoryBudget) -> bool {
        if !matches!(self.load, PageLoadState::Asked { from: asked, .. } if asked == from) {
            return false;
        }
        self.drop_page(budget);
        self.load = PageLoadState::Unavailable;
        true
    }

    /// Whether `page` is the requested one, and needs more memory than was reserved for it.
    pub(crate) fn is_oversize(&self, page: &Page) -> bool {
        matches!(self.load, PageLoadState::Asked { from, reserved, .. } if from == page.from && page.memory() > reserved as u64)
    }

    /// Abandons the pending page and frees its reservation. It may be requested again.
    pub(crate) fn drop_page(&mut self, budget: &mut MemoryBudget) {
        if let PageLoadState::Asked { reserved, .. } = std::mem::take(&mut self.load) {
            budget.unreserve(reserved);
        }
        self.end_page_request();
    }

    /// Allows page requests again, after a backlog file has come back.
    pub(crate) fn try_again(&mut self) {
        if self.load == PageLoadState::Unavailable {
            self.load = PageLoadState::Idle;
        }
    }

    /// Sets whether the queue waits for memory to request a page.
    pub(crate) fn set_wanted(&mut self, wanted: bool) {
        if !matches!(self.load, PageLoadState::Asked { .. }) {
            self.load = if wanted { PageLoadState::Wanted } else { PageLoadState::Idle };
        }
    }

    /// Appends the entries of `page` to the cache, unless the cursor has moved since the request. Returns
    /// `false` if the page was not requested.
    pub(crate) fn ingest(&mut self, page: Page, budget: &mut MemoryBudget) -> bool {
        let PageLoadState::Asked { from, reserved, stale, .. } = self.load else { return false };
        if page.from != from {
            return false;
        }
        self.load = PageLoadState::Idle;
        budget.unreserve(reserved);
        if stale {
            self.end_page_request();
            return true;
        }
        debug_assert!(from == self.loaded_to, "I2: a page that is not stale begins at the load cursor");
        assert!(page.next > from && page.next <= self.tail, "a page moves the cursor on, within the queue");
        let mut next = page.next;
        let mut added = 0;
        for entry in page.entries {
            assert!((from..page.next).contains(&entry.seq), "a page holds what it says");
            // Recheck the budget for each entry: properties may take far more memory than the stored size that
            // was reserved.
            let memory = added_memory(&entry.message) + ids_bytes(&entry.options);
            if added > 0 && added + memory > reserved && !budget.has_room(memory) {
                next = entry.seq;
                break;
            }
            added += memory;
            let entry = QueueEntry { seq: entry.seq, message: entry.message, options: entry.options };
            self.date_spilled_by(&entry);
            if self.is_taken(entry.seq) {
                continue;
            }
            self.cache.push_back(entry, budget, false);
        }
        self.loaded_to = next;
        self.end_page_request();
        true
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::api::table::Key;
    use tidegate_model::storage::{PageEntry, RecoveredQueue};
    use tidegate_model::{DeliveryOptions, GroupKey, Message, MessageHead, QueueId, QueueLimits};

    use super::*;
    use crate::state::queue::QueueOwner;

    #[test]
    fn of_a_page_beyond_its_reservation_only_what_fits_is_taken_and_the_rest_is_asked_for_again() {
        let message = || Message::new("t", &[0; 1000], MessageHead::default());
        let bytes = 5 * u64::from(message().size());
        let found = RecoveredQueue { queue: QueueId(1), head: 1, tail: 6, messages: 5, bytes };
        let mut queue =
            Queue::recovered(QueueOwner::Group(GroupKey::at(0)), 0, &found, QueueLimits::default());
        let one = added_memory(&message());
        let mut budget = MemoryBudget::new(3 * one as u64);
        budget.reserve(one);
        let from = queue.begin_page_request(one);

        let entry = |seq| PageEntry { seq, options: DeliveryOptions::default(), message: message() };
        let entries = (1..6).map(entry).collect();
        let page =
            Page { queue: found.queue, from, is_browse: false, entries, next: 6, is_unavailable: false };
        assert!(queue.ingest(page, &mut budget));
        assert_eq!((queue.cache_len(), budget.used()), (3, 3 * one));
        assert_eq!(queue.begin_page_request(0), 4);
    }
}
