//! Reading back what lives in the store alone, within the memory budget.
//!
//! One page is in flight per queue, and [`LOADS_MAX`] altogether. Its memory is reserved when it is asked
//! for. When memory is short, windows that can be loaded again are cut down and pages are small; if that is
//! not enough, the request waits, but when no page is in flight at all, a single message is asked for: so
//! every queue moves on. Only deliveries that wait for the store at the budget's ceiling delay that too,
//! until their commit returns.
//!
//! The last message of a page may exceed the reservation by its whole size. While the budget is overdrawn,
//! such a page is dropped and asked for again, unless no other is in flight. The store bounds the excess of
//! the pages on their way here.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use tidegate_model::api::table::{QueueKey, SessionKey};
use tidegate_model::link::ledger::DropCause;
use tidegate_model::memory::PAGE_ENTRY_BYTES;
use tidegate_model::message::probe::Probe;
use tidegate_model::storage::{Page, PageRequest, Seq};
use tidegate_model::time::Now;

use super::Dispatcher;
use super::effects::Effect;
use crate::queue::window::Budget;
use crate::queue::{Load, Owner, Queue, QueueRef};

/// Pages in flight at a time.
const LOADS_MAX: u32 = 64;
/// Messages of one page.
const PAGE_MESSAGES_MAX: u32 = 512;
/// Bytes of one page, whatever the configured window.
const PAGE_BYTES_MIN: u32 = 4 << 10;
/// A page for a consumer that takes more may have this part of the memory that is free.
const PAGE_PART: usize = 8;

/// Bounds of one page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageSize {
    bytes_max: u32,
    messages_max: u32,
}

impl PageSize {
    /// What it may take in memory, but for the last message, which may be larger.
    pub(crate) fn memory(self) -> usize {
        self.bytes_max as usize + self.messages_max as usize * PAGE_ENTRY_BYTES
    }
}

/// Page requests of all queues.
#[derive(Debug, Default)]
pub(super) struct Loads {
    pub(super) in_flight: u32,
    /// Queues that wait for memory or for a free slot, in order.
    waiting: VecDeque<QueueRef>,
}

impl Dispatcher {
    /// Asks for more of a spilled queue: because its consumer could take a message and none is in memory, or
    /// ahead of need while memory is plentiful. Other windows are cut down for the former alone: a page that
    /// nobody can take yet must not push out another that nobody can take yet, without end.
    #[inline]
    pub(super) fn refill(&mut self, key: QueueKey) {
        let queue = &self.queues[key];
        if queue.is_spilled() && queue.load() == Load::Idle {
            self.refill_spilled(key);
        }
    }

    #[inline(never)]
    fn refill_spilled(&mut self, key: QueueKey) {
        let queue = &self.queues[key];
        let (ready, takes) = self.consumer(queue.owner());
        // What waits for older messages in other queues need not be in memory yet.
        let is_held = |session: SessionKey| self.sessions[session].held_from() <= queue.spilled_from();
        let is_held = matches!(queue.owner(), Owner::Session(session) if is_held(session));
        if queue.window_len() == 0 && takes && !is_held {
            return self.request_load(key);
        }
        let low = self.limits.queue_window_bytes_max as usize / 2;
        let page = self.page_for(key);
        if ready
            && queue.window_memory() <= low
            && self.loads.in_flight < LOADS_MAX
            && self.budget.has_room(page.memory())
        {
            self.ask(key, page);
        }
    }

    /// Somebody consumes the queue; somebody has room in a window.
    fn consumer(&self, owner: Owner) -> (bool, bool) {
        let one = |session: SessionKey| {
            let session = &self.sessions[session];
            (session.ready().is_some(), session.takes(0, self.limits.inflight_bytes_max))
        };
        match owner {
            Owner::Session(session) => one(session),
            Owner::Group(group) => {
                let members = self.groups[group].members().iter();
                members.fold((false, false), |(ready, takes), member| {
                    let (is_ready, has_room) = one(member.session);
                    (ready || is_ready, takes || has_room)
                })
            }
        }
    }

    /// Asks for the next page of a spilled queue, now or when there is memory for it.
    pub(crate) fn request_load(&mut self, key: QueueKey) {
        let queue = &self.queues[key];
        // A queue without a copy in the store looks spilled while room is made for its newest message.
        if queue.load() != Load::Idle || !queue.is_spilled() || queue.is_volatile() {
            return;
        }
        let Some(page) = self.page_size(self.page_for(key)) else {
            let wanted = self.queue_ref(key);
            self.queues[key].set_wanted(true);
            self.loads.waiting.push_back(wanted);
            return;
        };
        self.ask(key, page);
    }

    pub(super) fn ask(&mut self, key: QueueKey, page: PageSize) {
        self.budget.reserve(page.memory());
        self.loads.in_flight += 1;
        self.stats.loads += 1;
        let queue = &mut self.queues[key];
        let from = queue.asked(page.memory());
        let id = queue.id().expect("only durable queues are spilled");
        let PageSize { bytes_max, messages_max } = page;
        // The page is to hold what the batch holds.
        self.journal.end_hold();
        self.effects.push(Effect::Load(PageRequest {
            queue: id,
            from,
            bytes_max,
            messages_max,
            probe: None,
            is_browse: false,
        }));
    }

    /// Asks for a page that is looked at and thrown away, now or when there is memory for it. With a `probe`
    /// it holds what that may be true of.
    pub(super) fn ask_probe(&mut self, key: QueueKey, from: Seq, probe: Option<Arc<Probe>>) {
        let Some(page) = self.page_size(self.full_page()) else {
            let wanted = self.queue_ref(key);
            self.queues[key].set_wanted(true);
            self.loads.waiting.push_back(wanted);
            return;
        };
        self.budget.reserve(page.memory());
        self.loads.in_flight += 1;
        self.stats.loads += 1;
        let queue = &mut self.queues[key];
        queue.probed_from(from, page.memory(), probe.is_some());
        let id = queue.id().expect("only durable queues are spilled");
        self.journal.end_hold();
        let PageSize { bytes_max, messages_max } = page;
        self.effects.push(Effect::Load(PageRequest {
            queue: id,
            from,
            bytes_max,
            messages_max,
            probe,
            is_browse: false,
        }));
    }

    /// The page that memory allows: a full one, a small one, and a single message when nothing else is in
    /// flight.
    fn page_size(&mut self, full: PageSize) -> Option<PageSize> {
        if self.loads.in_flight >= LOADS_MAX || self.budget.awaits_commit() {
            return None;
        }
        if !self.budget.has_room(full.memory()) {
            self.reclaim(full.memory());
        }
        let small = PageSize { bytes_max: full.bytes_max / 8, messages_max: (full.messages_max / 8).max(1) };
        let fitting = [full, small].into_iter().find(|page| self.budget.has_room(page.memory()));
        let single = (self.loads.in_flight == 0).then_some(PageSize { bytes_max: 1, messages_max: 1 });
        fitting.or(single)
    }

    pub(super) fn full_page(&self) -> PageSize {
        let bytes_max = (self.limits.queue_window_bytes_max / 4).max(PAGE_BYTES_MIN);
        let messages_max = PAGE_MESSAGES_MAX.min(bytes_max / PAGE_ENTRY_BYTES as u32);
        PageSize { bytes_max, messages_max }
    }

    /// What is worth a wait for the disk: a client that takes much gets much at a time while memory is
    /// plentiful.
    fn page_for(&self, key: QueueKey) -> PageSize {
        let full = self.full_page();
        let owner = self.queues[key].owner();
        if !self.consumer(owner).1 {
            return full;
        }
        let memory_share = if self.limits.queue_window_is_set() {
            self.limits.queue_window_bytes_max as usize / 2
        } else {
            self.budget.free(false) / PAGE_PART
        };
        let bytes_max = u32::try_from(memory_share).unwrap_or(u32::MAX).min(self.limits.inflight_bytes_max);
        let bytes_max = bytes_max.max(full.bytes_max);
        PageSize { bytes_max, messages_max: PAGE_MESSAGES_MAX.min(bytes_max / PAGE_ENTRY_BYTES as u32) }
    }

    /// A page is there. It may belong to a queue that is gone or whose cursor has moved meanwhile.
    pub(crate) fn page(&mut self, page: Page, now: Now) {
        if page.is_unavailable {
            return self.page_is_unavailable(&page, now);
        }

        if let Some(&key) = self.queues.by_id().get(&page.queue) {
            let has_room = self.make_room_for_page(key, &page);
            let queue = &mut self.queues[key];
            let page = queue.completed(page);
            if !has_room {
                queue.drop_page(&mut self.budget);
            } else if let Owner::Group(group) = queue.owner()
                && queue.is_probing()
            {
                self.scan_page(group, page, now);
                self.pump_queue(key, now);
                return self.serve_wanted();
            } else if !queue.ingest(page, &mut self.budget) {
                return;
            }
            self.loads.in_flight -= 1;
            while self.queues[key].is_over_bound() && self.drop_oldest(key, DropCause::QueueFull) {}
            self.continue_pass(key, now);
            if self.disk.is_tight() {
                self.drop_pending(key);
            }
            self.pump_queue(key, now);
        }
        self.serve_wanted();
    }

    /// `false`: the page exceeds its reservation, and has to wait until memory is free or it is the only one.
    fn make_room_for_page(&mut self, key: QueueKey, page: &Page) -> bool {
        if !self.budget.is_overdrawn() || !self.queues[key].is_oversize(page) {
            return true;
        }
        self.reclaim(0);
        !self.budget.is_overdrawn() || (self.loads.in_flight == 1 && !self.budget.awaits_commit())
    }

    pub(super) fn pump_queue(&mut self, key: QueueKey, now: Now) {
        match self.queues[key].owner() {
            Owner::Session(session) => self.pump_session(session, now),
            Owner::Group(group) => {
                self.pump_group(group, now);
                self.refill(key);
            }
        }
    }

    /// Page requests that had to wait: as many as there is room for.
    pub(super) fn serve_wanted(&mut self) {
        for _ in 0..self.loads.waiting.len() {
            if self.loads.in_flight >= LOADS_MAX {
                return;
            }
            let Some(wanted) = self.loads.waiting.pop_front() else { return };
            let Some(queue) = self.queues.get_mut(wanted.key) else { continue };
            if queue.serial() != wanted.serial || queue.load() != Load::Wanted {
                continue;
            }
            queue.set_wanted(false);
            if queue.is_over_bound() {
                self.request_load(wanted.key);
            } else {
                self.refill(wanted.key);
                self.probe_again(wanted.key);
            }
            if self.queues[wanted.key].load() == Load::Wanted {
                return;
            }
        }
    }

    /// Cuts windows that can be loaded again, the largest first, until `memory` bytes more fit and a part of
    /// the budget is free again, so that this is rarely done.
    pub(crate) fn reclaim(&mut self, memory: usize) {
        let spare = self.budget.bytes_max() / 4;
        if self.budget.reclaimable() <= spare && !self.budget.is_overdrawn() {
            return;
        }
        let mut windows: Vec<(usize, QueueKey)> = self
            .queues
            .iter()
            .filter(|(_, queue)| !queue.is_volatile() && queue.window_len() > 0)
            .map(|(key, queue)| (queue.window_memory(), key as QueueKey))
            .collect();
        windows.sort_unstable_by(|a, b| b.cmp(a));
        for part in [2, usize::MAX] {
            for &(held, key) in &windows {
                if self.budget.has_room(memory + spare) {
                    return;
                }
                self.trim_window(key, |queue, budget| queue.trim(held / part, budget));
            }
        }
        if !self.budget.has_room(memory) {
            self.reclaim_returned(windows.into_iter().map(|(_, key)| key));
        }
        if self.budget.is_overdrawn() && self.budget.has_stored_windows() {
            // What is left is shared with volatile queues.
            self.queues.iter().for_each(|(_, queue)| queue.count_as_volatile(&mut self.budget));
        }
    }

    /// Empties those of the trimmed windows that still hold messages: consumers have returned them while
    /// others are in flight.
    fn reclaim_returned(&mut self, trimmed: impl Iterator<Item = QueueKey>) {
        let has_returned = |queue: &Queue| queue.window_len() > 0 && matches!(queue.owner(), Owner::Group(_));
        let keys = trimmed.filter(|key| has_returned(&self.queues[*key]));
        let queues: BTreeSet<QueueRef> = keys.map(|key| self.queue_ref(key)).collect();
        if queues.is_empty() {
            return;
        }
        // A session that has left its group may still hold messages of it.
        let slots = self.sessions.iter().flat_map(|(_, session)| session.inflight.iter());
        for slot in slots.filter(|slot| queues.contains(&slot.queue)) {
            self.queues[slot.queue.key].keep_out_of_turn(slot.seq);
        }
        for queue in queues {
            self.trim_window(queue.key, Queue::trim_returned);
        }
    }

    fn trim_window(&mut self, key: QueueKey, trim: impl FnOnce(&mut Queue, &mut Budget)) {
        self.stats.windows_trimmed += 1;
        let queue = &mut self.queues[key];
        let Some(last) = queue.last_in_window() else { return };
        trim(queue, &mut self.budget);
        if let Owner::Group(group) = queue.owner() {
            self.groups[group].rescan_trimmed(queue.spilled_from()..=last);
        }
    }

    /// Takes a quarter of the largest queue that has no copy in the store, unless `but` is large itself.
    pub(super) fn reclaim_volatile(&mut self, but: QueueKey) -> bool {
        let large = self.budget.bytes_max() / 16;
        if self.queues[but].window_memory() >= large {
            return false;
        }
        let largest = self
            .queues
            .iter()
            .filter(|(_, queue)| queue.is_volatile())
            .map(|(key, queue)| (queue.window_memory(), key))
            .max();
        let Some((held, key)) = largest.filter(|(held, key)| *held >= large || *key != but) else {
            return false;
        };
        let queue = &mut self.queues[key];
        while queue.window_memory() > held / 4 * 3 && queue.discard_newest(&mut self.budget) {
            self.stats.dropped_oldest += 1;
        }
        true
    }
}
