//! The page requests of all queues: how large a page may be, how many are in flight, and who waits.

use std::collections::VecDeque;

use tidegate_model::memory::PAGE_ENTRY_BYTES;
use tidegate_model::{BrokerConfig, PageRequest, QueueKey};

use crate::state::queue::cache::MemoryBudget;
use crate::state::queue::group::scan::ScanPage;
use crate::state::queue::table::Queues;
use crate::state::queue::{PageLoadState, Queue, QueueRef};

/// The most reads of queued messages from the store that may be pending at a time.
pub(super) const LOADS_MAX: u32 = 64;
/// The most messages in one page: one read of a queue from the store.
const PAGE_MESSAGES_MAX: u32 = 512;
/// The least size of a normal read of a queue from the store, however small `queue_window_bytes_max` is.
const PAGE_BYTES_MIN: u32 = 4 << 10;
/// One read from the store for a fast consumer may use the free memory divided by this number.
const PAGE_DIVISOR: usize = 8;

/// The limits of one page: one read of a queue's messages from the store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageSize {
    bytes_max: u32,
    messages_max: u32,
}

impl PageSize {
    /// One message of any size.
    pub(super) const SINGLE: Self = Self { bytes_max: 1, messages_max: 1 };

    fn of(bytes_max: u32) -> Self {
        Self { bytes_max, messages_max: PAGE_MESSAGES_MAX.min(bytes_max / PAGE_ENTRY_BYTES as u32) }
    }

    pub(crate) fn normal(limits: &BrokerConfig) -> Self {
        Self::of((limits.queue_window_bytes_max / 4).max(PAGE_BYTES_MIN))
    }

    /// The page size for a consumer that has room for more deliveries. While memory is plentiful, it gets
    /// many messages for each wait for the disk.
    pub(super) fn large(limits: &BrokerConfig, budget: &MemoryBudget) -> Self {
        let share = if limits.queue_window_is_set() {
            limits.queue_window_bytes_max as usize / 2
        } else {
            budget.free(false) / PAGE_DIVISOR
        };
        let bytes_max = u32::try_from(share).unwrap_or(u32::MAX).min(limits.inflight_bytes_max);
        Self::of(bytes_max.max(Self::normal(limits).bytes_max))
    }

    /// The memory to reserve for the page, in bytes. Its last message may exceed that.
    pub(super) fn memory(self) -> usize {
        self.bytes_max as usize + self.messages_max as usize * PAGE_ENTRY_BYTES
    }
}

/// The pending reads of queued messages from the store, and the queues that wait to start one. Each
/// [`request`](Self::request) is followed by one [`end`](Self::end).
#[derive(Debug, Default)]
pub(crate) struct PageLoads {
    in_flight: u32,
    /// The queues that cannot read from the store until memory is free or fewer reads are pending, in order.
    waiting: VecDeque<QueueRef>,
}

impl PageLoads {
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn in_flight(&self) -> u32 {
        self.in_flight
    }

    /// Whether a read from the store that is not urgent may start: fewer than `loads_max` are pending, and
    /// `page` fits into memory.
    pub(crate) fn has_spare_room(&self, page: PageSize, loads_max: u32, budget: &MemoryBudget) -> bool {
        self.in_flight < loads_max && budget.has_room(page.memory())
    }

    /// Whether no read from the store may start now, not even of a single message.
    pub(super) fn is_blocked(&self, budget: &MemoryBudget) -> bool {
        self.in_flight >= LOADS_MAX || budget.awaits_commit()
    }

    /// The largest read from the store that memory allows: `full`, an eighth of it, or a single message if no
    /// other read is pending. `None`: the queue must wait.
    pub(super) fn fitting(&self, full: PageSize, budget: &MemoryBudget) -> Option<PageSize> {
        let small = PageSize { bytes_max: full.bytes_max / 8, messages_max: (full.messages_max / 8).max(1) };
        let single = (self.in_flight == 0).then_some(PageSize::SINGLE);
        [full, small].into_iter().find(|page| budget.has_room(page.memory())).or(single)
    }

    /// Whether messages read from the store may be kept although they exceed the memory reserved for them:
    /// memory is free, or no other read is pending.
    pub(super) fn admits_oversize(&self, budget: &MemoryBudget) -> bool {
        !budget.is_overdrawn() || (self.in_flight == 1 && !budget.awaits_commit())
    }

    /// Reserves memory for a read of the queue's next messages from the store, and returns the request. With
    /// `scan`, the read starts at the position of a browser or a consumer with a selector.
    pub(super) fn request(
        &mut self,
        queue: &mut Queue,
        page: PageSize,
        scan: Option<ScanPage>,
        budget: &mut MemoryBudget,
    ) -> PageRequest {
        debug_assert!(self.in_flight < LOADS_MAX, "I5: the pending reads are bounded");
        debug_assert!(
            budget.has_room(page.memory()) || (self.in_flight == 0 && page.messages_max == 1),
            "I5: only a lone read of a single message may exceed the budget"
        );
        budget.reserve(page.memory());
        self.in_flight += 1;
        if let Some((from, skip_condition)) = &scan {
            queue.begin_scan_request(*from, page.memory(), skip_condition.is_some());
        }
        let (from, skip_condition) = scan.unwrap_or_else(|| (queue.begin_page_request(page.memory()), None));
        let queue = queue.id().expect("only durable queues are spilled");
        let PageSize { bytes_max, messages_max } = page;
        PageRequest { queue, from, bytes_max, messages_max, skip_condition, is_browse: false }
    }

    /// Counts a read from the store as finished or abandoned, so that another may start.
    pub(crate) fn end(&mut self) {
        self.in_flight -= 1;
    }

    /// Puts a queue on the waiting list, because its read from the store cannot start now.
    pub(super) fn wait(&mut self, key: QueueKey, queues: &mut Queues) {
        queues[key].set_wanted(true);
        self.waiting.push_back(queues.reference(key));
    }

    /// Takes the queue that has waited longest to read from the store, unless too many reads are pending.
    pub(super) fn poll_waiting(&mut self, queues: &mut Queues) -> Option<QueueKey> {
        while self.in_flight < LOADS_MAX {
            let waiting = self.waiting.pop_front()?;
            if let Some(queue) =
                queues.current_mut(waiting).filter(|queue| queue.load() == PageLoadState::Wanted)
            {
                queue.set_wanted(false);
                return Some(waiting.key);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::api::table::Key;
    use tidegate_model::bridge::ledger::Inflow;
    use tidegate_model::{QueueId, SessionKey, Wall};

    use super::*;
    use crate::state::journal::CommitPoint;
    use crate::state::queue::QueueOwner;

    fn spilled(serial: u32) -> Queue {
        let owner = QueueOwner::Session(SessionKey::at(0));
        let mut queue = Queue::new(owner, serial, Some(QueueId(serial)), BrokerConfig::default().queue);
        queue.append(Inflow::Matched, 10, Wall(0), CommitPoint::PAST);
        queue
    }

    #[test]
    fn pages_shrink_with_the_memory_and_a_single_message_is_loaded_if_nothing_else_is() {
        let mut loads = PageLoads::default();
        let full = PageSize::of(8192);
        let bytes = |loads: &PageLoads, free: usize| {
            loads.fitting(full, &MemoryBudget::new(free as u64)).map(|page| page.bytes_max)
        };
        assert_eq!(
            [full.memory(), full.memory() - 1, 0].map(|free| bytes(&loads, free)),
            [8192, 1024, 1].map(Some)
        );
        let mut budget = MemoryBudget::new(full.memory() as u64);
        assert_eq!(loads.request(&mut spilled(1), full, None, &mut budget).from, 1);
        assert_eq!((bytes(&loads, 0), budget.has_room(1)), (None, false));
    }

    #[test]
    fn queues_wait_in_order_and_one_that_was_removed_is_passed_over() {
        let mut loads = PageLoads::default();
        let mut queues = Queues::default();
        let keys = [1, 2, 3].map(|serial| queues.insert(spilled(serial)));
        for key in keys {
            loads.wait(key, &mut queues);
        }
        queues.remove(keys[1]);
        queues.insert(spilled(4));
        assert_eq!([(); 3].map(|()| loads.poll_waiting(&mut queues)), [Some(keys[0]), Some(keys[2]), None]);
    }
}
