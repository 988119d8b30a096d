//! A consumer of a named queue: it settles what it gets, and has a window of its own.

use std::sync::Arc;

use tidegate_model::api::{ConsumeRequest, ConsumerId, Selector};
use tidegate_model::message::fields::DatedMessage;
use tidegate_model::{Calendar, Seq};

use super::Member;
use crate::state::queue::cache::{MemoryBudget, QueueEntry};

/// The bytes of a consumer's entries in the tables of its session and queue, with spare capacity and
/// allocator overhead.
const PLACE_BYTES: usize = 320;

/// A consumer of a named queue: the settings of its [`ConsumeRequest`], its scan position and its window.
#[derive(Debug)]
pub struct Consumer {
    pub(super) id: ConsumerId,
    messages_max: u16,
    bytes_max: u32,
    pub(super) priority: i32,
    pub(super) exclusive: bool,
    pub(super) selector: Option<Arc<dyn Selector>>,
    /// Set for a browser, which gets copies of the messages that wait below this sequence number.
    pub(super) browse: Option<Seq>,
    /// Whether the browser was told that it has seen everything.
    pub(super) browsed: bool,
    /// The messages in memory below this sequence number have been scanned.
    pub(super) scan: Seq,
    /// The messages beyond the cache and below this sequence number have been scanned.
    pub(super) store_scan: Seq,
    /// Whether the last page was requested for this consumer too, so that even a filtered page has all that
    /// it may want.
    pub(super) is_asked_for: bool,
    /// Whether the client's request has been acknowledged, so that deliveries may follow.
    pub(super) active: bool,
    pub(super) in_flight: u16,
    in_flight_bytes: u64,
}

impl Consumer {
    /// A browser ends at `tail`, the present end of the queue.
    pub(crate) fn new(request: ConsumeRequest, tail: Seq) -> Self {
        Self {
            id: request.consumer,
            messages_max: request.messages_max.max(1),
            bytes_max: request.bytes_max,
            priority: request.priority,
            exclusive: request.exclusive,
            selector: request.selector,
            browse: request.browse.then_some(tail),
            browsed: false,
            scan: 0,
            store_scan: 0,
            is_asked_for: false,
            active: false,
            in_flight: 0,
            in_flight_bytes: 0,
        }
    }

    /// The consumer's memory in bytes, including its table entries and its selector.
    pub(crate) fn memory(&self) -> usize {
        let selector = self.selector.as_ref().map_or(0, |selector| selector.memory());
        size_of::<Member>() + size_of::<Self>() + PLACE_BYTES + selector
    }

    pub(crate) fn activate(&mut self) {
        self.active = true;
    }

    pub(crate) fn add_in_flight(&mut self, size: u32) {
        self.in_flight += 1;
        self.in_flight_bytes += u64::from(size);
    }

    pub(super) fn remove_in_flight(&mut self, size: u32) {
        self.in_flight -= 1;
        self.in_flight_bytes -= u64::from(size);
    }

    /// Whether a message of `size` bytes fits into the consumer's window. The window is one message while
    /// memory is short, and closed at the budget's ceiling.
    #[inline]
    pub(super) fn has_room(&self, size: u32, budget: &MemoryBudget) -> bool {
        if budget.is_exhausted() {
            return self.active && self.in_flight == 0 && !budget.is_at_ceiling();
        }
        let fits = self.in_flight_bytes + u64::from(size) <= u64::from(self.bytes_max);
        self.active && (self.in_flight == 0 || (self.in_flight < self.messages_max && fits))
    }

    /// Whether the consumer's selector matches the queue's first message. A skipped message is not tested
    /// again.
    #[inline]
    pub(super) fn wants_front(&mut self, front: &QueueEntry, redeliveries: u32, calendar: &Calendar) -> bool {
        let Some(selector) = &self.selector else { return true };
        if front.seq >= self.scan && !selector.wants(DatedMessage(&front.message, calendar), redeliveries) {
            self.scan = front.seq + 1;
        }
        front.seq >= self.scan
    }
}

#[cfg(test)]
pub(super) mod tests {
    use tidegate_model::ReplyTag;

    use super::*;

    pub(in crate::state::queue::group) fn request() -> ConsumeRequest {
        ConsumeRequest {
            tag: ReplyTag(1),
            consumer: ConsumerId(1),
            queue: "$queue/a".into(),
            messages_max: 2,
            bytes_max: 100,
            priority: 0,
            exclusive: false,
            selector: None,
            browse: false,
            auto_delete: false,
        }
    }

    #[test]
    fn the_window_is_bounded_by_count_and_bytes_and_shrinks_while_memory_is_short() {
        let mut consumer = Consumer::new(request(), 1);
        let mut budget = MemoryBudget::with_overshoot(1000, 1000);
        assert!(!consumer.has_room(1, &budget), "its client does not know of it yet");
        consumer.activate();
        assert!(consumer.has_room(5000, &budget), "one message is always allowed");
        consumer.add_in_flight(60);
        assert_eq!([40, 41].map(|size| consumer.has_room(size, &budget)), [true, false]);
        budget.add_unsettled(1001);
        assert!(!consumer.has_room(1, &budget));
        consumer.remove_in_flight(60);
        assert!(consumer.has_room(1, &budget));
        budget.add_unsettled(1000);
        assert!(!consumer.has_room(1, &budget));
    }
}
