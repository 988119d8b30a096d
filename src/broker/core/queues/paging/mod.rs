//! Reading back what lives in the store alone, within the memory budget.
//!
//! One page is in flight per queue, and `LOADS_MAX` altogether. Its memory is reserved when it is asked
//! for. When memory is short, caches that can be loaded again are cut down and pages are small; if that is
//! not enough, the request waits, but when no page is in flight at all, a single message is asked for: so
//! every queue moves on. Only deliveries that wait for the store at the budget's ceiling delay that too,
//! until their commit returns.
//!
//! The last message of a page may exceed the reservation by its whole size. While the budget is overdrawn,
//! such a page is dropped and asked for again, unless no other is in flight. The store bounds the excess of
//! the pages on their way here.

pub(crate) mod loads;
pub(crate) mod reclaim;

use tidegate_model::{DropCause, Now, Page, PageRequest, QueueKey, SessionKey};

use crate::core::Dispatcher;
use crate::core::effects::Effect;
use crate::state::queue::group::scan::ScanPage;
use crate::state::queue::{PageLoadState, QueueOwner};
use crate::state::session::Session;
use loads::{LOADS_MAX, PageSize};

impl Dispatcher {
    /// Requests stored messages for the caller's own use, not for delivery to consumers. Delayed writes are
    /// submitted first, so the result includes all that was enqueued so far.
    pub(crate) fn load_past_consumers(&mut self, request: PageRequest) {
        self.journal.end_hold();
        self.effects.push(Effect::Load(request));
    }

    /// Requests the queue's next messages from the store if its consumer is ready and none is in memory, or
    /// ahead of need while memory is plentiful. Only the first case evicts messages of other queues from
    /// memory: reads ahead would otherwise evict each other without end.
    #[inline]
    pub(in crate::core) fn refill(&mut self, key: QueueKey) {
        let queue = &self.queues[key];
        if queue.is_spilled() && queue.load() == PageLoadState::Idle {
            self.refill_spilled(key);
        }
    }

    /// Requests the next messages of a queue that is partly on disk, if its consumer needs them now or soon.
    #[inline(never)]
    fn refill_spilled(&mut self, key: QueueKey) {
        let queue = &self.queues[key];
        // Skip the urgent read for messages behind a barrier: they wait for older ones in other queues anyway.
        let is_blocked = |session: SessionKey| self.sessions[session].blocked_from() <= queue.spilled_from();
        let is_blocked = matches!(queue.owner(), QueueOwner::Session(session) if is_blocked(session));
        let (page, is_awaited) = self.next_page(key);
        if queue.cache_len() == 0 && is_awaited && !is_blocked {
            return self.request_load(key);
        }
        // Read ahead when the cache runs low, so that a consumer that drains a backlog need not wait for the disk.
        let runs_low = self.owners().any_consumer(queue, |session| session.ready().is_some())
            && queue.cache_memory() <= self.limits.queue_window_bytes_max as usize / 2;
        if runs_low && self.loads.has_spare_room(page, LOADS_MAX, &self.budget) {
            self.request_page(key, page, None);
        }
    }

    /// The size of the queue's next read from the store, and whether a consumer has room for more deliveries.
    fn next_page(&self, key: QueueKey) -> (PageSize, bool) {
        let takes = |session: &Session| session.takes(0, self.limits.inflight_bytes_max);
        let has_room = self.owners().any_consumer(&self.queues[key], takes);
        let page = if has_room {
            PageSize::large(&self.limits, &self.budget)
        } else {
            PageSize::normal(&self.limits)
        };
        (page, has_room)
    }

    /// Requests the queue's next messages from the store, if some are only on disk and no read is pending.
    pub(in crate::core) fn request_load(&mut self, key: QueueKey) {
        let queue = &self.queues[key];
        // Exclude a volatile queue: it looks spilled while room is made for its newest message, but is not stored.
        if queue.load() == PageLoadState::Idle && queue.is_spilled() && !queue.is_volatile() {
            self.load(key, None);
        }
    }

    /// As [`request_load`](Self::request_load), but only if no other message is evicted for it.
    pub(in crate::core) fn request_load_if_room(&mut self, key: QueueKey) {
        if self.loads.has_spare_room(self.next_page(key).0, LOADS_MAX, &self.budget) {
            self.request_load(key);
        }
    }

    /// Whether the queue's next message is only on disk, and its read would have to wait or to evict others.
    #[inline]
    pub(in crate::core) fn lacks_room_to_load(&self, key: QueueKey) -> bool {
        let is_unread = self.queues[key].is_spilled() && self.queues[key].cache_len() == 0;
        is_unread && !self.loads.has_spare_room(self.next_page(key).0, LOADS_MAX, &self.budget)
    }

    /// Requests the first message of a queue that is only on disk, if memory and the store have room to spare.
    /// A queue above its limit is left alone, because a read would make it drop messages.
    pub(crate) fn load_oldest(&mut self, key: QueueKey) {
        let queue = &self.queues[key];
        let is_unread = queue.is_spilled() && queue.cache_len() == 0 && queue.load() == PageLoadState::Idle;
        let has_room = self.loads.has_spare_room(PageSize::SINGLE, LOADS_MAX / 2, &self.budget);
        if is_unread && has_room && !queue.is_over_bound() {
            self.request_page(key, PageSize::SINGLE, None);
        }
    }

    /// Requests the queue's next messages from the store, now or when there is memory for them. With `scan`,
    /// the read starts at the position of a browser or a consumer with a selector.
    pub(in crate::core) fn load(&mut self, key: QueueKey, scan: Option<ScanPage>) {
        if self.loads.is_blocked(&self.budget) {
            return self.loads.wait(key, &mut self.queues);
        }
        let full = if scan.is_some() { PageSize::normal(&self.limits) } else { self.next_page(key).0 };
        if !self.budget.has_room(full.memory()) {
            self.reclaim(full.memory());
        }
        match self.loads.fitting(full, &self.budget) {
            Some(page) => self.request_page(key, page, scan),
            None => self.loads.wait(key, &mut self.queues),
        }
    }

    /// Starts a read of the queue's messages from the store. The caller has checked that there is memory for
    /// it.
    pub(crate) fn request_page(&mut self, key: QueueKey, page: PageSize, scan: Option<ScanPage>) {
        self.stats.loads += 1;
        // Submit the open batch to the store first, so that the page includes its messages.
        self.journal.end_hold();
        self.effects.push(Effect::Load(self.loads.request(
            &mut self.queues[key],
            page,
            scan,
            &mut self.budget,
        )));
    }

    /// Hands messages that were read from the store to their queue, and delivers them. The page is ignored if
    /// the queue was removed, or its read position has moved, since the request.
    pub(crate) fn page(&mut self, page: Page, now: Now) {
        if page.is_unavailable {
            return self.on_page_unavailable(&page, now);
        }
        if let Some(&key) = self.queues.by_id().get(&page.queue) {
            let is_oversize = self.budget.is_overdrawn() && self.queues[key].is_oversize(&page);
            if is_oversize {
                self.reclaim(0);
            }
            let queue = &mut self.queues[key];
            let page = queue.correct_page_end(page);
            if is_oversize && !self.loads.admits_oversize(&self.budget) {
                // Drop the page, which exceeds the memory reserved for it. It is requested again later.
                queue.drop_page(&mut self.budget);
            } else if let QueueOwner::Group(group) = queue.owner()
                && queue.is_scanning()
            {
                // Hand the page to the browsers and the consumers with a selector, for which it was read.
                self.scan_page(group, page, now);
                self.continue_pass(key, now);
                self.pump_queue(key, now);
                self.drop_pending(key);
                return self.request_waiting_pages();
            } else if !queue.ingest(page, &mut self.budget) {
                return;
            }
            self.loads.end();
            // Continue the drops for the queue's limit, for expiry and for disk space: only messages in memory
            // can be dropped.
            while self.queues[key].is_over_bound() && self.drop_oldest(key, DropCause::QueueFull) {}
            self.queues[key].forget_dropped_excess();
            self.continue_pass(key, now);
            if self.disk.is_tight() {
                self.drop_pending(key);
            }
            self.pump_queue(key, now);
        }
        self.request_waiting_pages();
    }

    pub(in crate::core) fn pump_queue(&mut self, key: QueueKey, now: Now) {
        match self.queues[key].owner() {
            QueueOwner::Session(session) => self.pump_session(session, now),
            QueueOwner::Group(group) => {
                self.pump_group(group, now);
                self.refill(key);
            }
        }
    }

    /// Starts the reads from the store that had to wait, as far as memory and the limit on pending reads
    /// allow.
    pub(in crate::core) fn request_waiting_pages(&mut self) {
        while let Some(key) = self.loads.poll_waiting(&mut self.queues) {
            if self.queues[key].is_over_bound() {
                self.request_load(key);
            } else {
                self.refill(key);
                self.request_scan_page(key);
                self.drop_pending(key);
            }
            if self.queues[key].load() == PageLoadState::Wanted {
                return;
            }
        }
    }

    /// Tries to free `memory` bytes by evicting queued messages that can be read from the store again.
    pub(crate) fn reclaim(&mut self, memory: usize) {
        let Self { queues, groups, sessions, budget, .. } = self;
        self.stats.windows_trimmed += reclaim::trim_caches(memory, queues, groups, sessions, budget);
    }
}
