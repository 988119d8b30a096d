//! Unsettled deliveries of a link, in the order of the local queue: which are in flight and what goes next.
//! Pure.
//!
//! ```text
//! base <= next <= end      base..next: sent on this connection, or settled     next..end: to be sent again
//! ```
//! What was never sent waits behind them, by the priority of its priority. A delivery that leaves gets a
//! [`Tag`], which counts up and never changes. A slot is emptied when its delivery is settled; empty slots at
//! the front go away. A new connection puts `next` back to `base`, so that everything unsettled goes again in
//! its first order. A message that the upstream refused for now is put back alone. One that it seems not to
//! take at all can be left behind for a while: then it holds up later messages on its own topic, and no
//! others.
//!
//! Bounds: the run from `base` to `next` is at most `messages_max` long, settled slots included, which also
//! bounds what one broken connection sends twice, except for a window that is [stretched](Window::stretch);
//! the bytes of unsettled messages in it stay within `bytes_max`, except for a single message. The number of
//! slots is bounded by the receive maximum that the link offers to the local broker.

use std::collections::VecDeque;

use tidegate_model::api::DeliveryId;
use tidegate_model::link::priority::Priority;
use tidegate_model::message::Message;
use tidegate_model::time::Mono;

use super::priority_queue::PriorityQueue;
use crate::orders::Tag;

/// Most tags between the oldest delivery and the newest one in flight: upstreams name them with 16 bits.
const SPREAD_MAX: u64 = 60_000;

/// One delivery that is not settled.
#[derive(Clone, Debug)]
pub struct Entry {
    /// What to settle.
    pub delivery: DeliveryId,
    /// The queue that it comes from.
    pub priority: Priority,
    /// The message.
    pub message: Message,
    /// RETAIN flag of the delivery.
    pub retain: bool,
    /// The upstream may have got it before.
    pub duplicate: bool,
    /// It was sent on this connection and is not answered.
    pub under_way: bool,
    /// Connections that the upstream ended while this message was in flight.
    pub closings: u8,
    /// When it was sent last.
    pub sent_at: Mono,
    /// When it was sent first, the upstream had taken so many messages, those in front of it included that
    /// were in flight.
    pub taken_before: Option<u64>,
    /// How often the upstream refused it with a reason that may pass.
    pub refusals: u8,
    /// It is left behind: others show whether the upstream takes anything at all.
    pub is_left: bool,
    /// It was left behind, and the upstream has taken another one since.
    pub is_outdone: bool,
}

impl Entry {
    /// A delivery that this window has not sent yet.
    #[must_use]
    pub fn new(delivery: DeliveryId, message: Message, retain: bool, duplicate: bool) -> Self {
        Self {
            delivery,
            priority: Priority::Normal,
            message,
            retain,
            duplicate,
            under_way: false,
            closings: 0,
            sent_at: Mono::default(),
            taken_before: None,
            refusals: 0,
            is_left: false,
            is_outdone: false,
        }
    }
}

/// The deliveries of one link.
#[derive(Debug)]
pub struct Window {
    slots: VecDeque<Option<Entry>>,
    /// Never sent.
    fresh: PriorityQueue<Entry>,
    base: u64,
    next: u64,
    /// By priority.
    unsettled: [usize; Priority::ALL.len()],
    in_flight: usize,
    in_flight_bytes: u64,
    messages_max: u64,
    bytes_max: u64,
    /// Deliveries below this may go, whatever is not answered before them.
    stretched_to: u64,
    /// Deliveries that are left behind.
    left: usize,
    /// They hold up later ones on their topics.
    holds_topics: bool,
}

impl Window {
    /// An empty window with the bounds of the configuration.
    #[must_use]
    pub fn new(messages_max: u16, bytes_max: u32) -> Self {
        Self {
            slots: VecDeque::new(),
            fresh: PriorityQueue::default(),
            base: 0,
            next: 0,
            unsettled: Default::default(),
            in_flight: 0,
            in_flight_bytes: 0,
            messages_max: u64::from(messages_max.max(1)),
            bytes_max: u64::from(bytes_max),
            stretched_to: 0,
            left: 0,
            holds_topics: false,
        }
    }

    /// A new connection with its own bound: everything unsettled waits again.
    pub fn rewind(&mut self, messages_max: u16) {
        for entry in self.slots.iter_mut().flatten().filter(|entry| entry.under_way) {
            entry.under_way = false;
            entry.duplicate = true;
        }
        self.next = self.base;
        self.stretched_to = 0;
        self.in_flight = 0;
        self.in_flight_bytes = 0;
        self.messages_max = u64::from(messages_max.max(1));
    }

    /// The oldest deliveries may never be answered: the next ones need not wait for them on this connection.
    pub fn stretch(&mut self) {
        self.stretched_to = (self.next + self.messages_max).min(self.base + SPREAD_MAX);
    }

    /// The deliveries belong to an attachment that is over; the broker will hand them out again.
    pub fn clear(&mut self) {
        self.base = self.end();
        self.next = self.base;
        self.slots.clear();
        self.fresh.clear();
        self.unsettled = Default::default();
        self.in_flight = 0;
        self.in_flight_bytes = 0;
        self.left = 0;
    }

    /// A delivery joins the end of its priority.
    pub fn push(&mut self, entry: Entry) {
        self.unsettled[entry.priority as usize] += 1;
        self.fresh.push(entry.priority, entry);
    }

    /// The next delivery to be sent, if the bounds allow one.
    pub fn peek(&mut self) -> Option<&Entry> {
        self.pass_over();
        let entry = self.slot(self.next).or_else(|| self.fresh.next())?;
        let bytes = self.in_flight_bytes + u64::from(entry.message.size());
        let run = if self.left > 0 { SPREAD_MAX } else { self.messages_max };
        let is_near = self.next < self.stretched_to.max(self.base + run);
        let has_room = (self.in_flight as u64) < self.messages_max;
        let fits = is_near && has_room && (self.in_flight == 0 || bytes <= self.bytes_max);
        fits.then_some(entry)
    }

    /// Goes on to the next delivery that may be sent.
    fn pass_over(&mut self) {
        loop {
            while self.next < self.end() && self.slot(self.next).is_none_or(|entry| self.must_wait(entry)) {
                self.next += 1;
            }
            let is_held_up = self.next == self.end()
                && self.left > 0
                && self.fresh.next().is_some_and(|entry| self.is_held_up(entry));
            if !is_held_up {
                return;
            }
            self.number_next();
        }
    }

    /// The delivery that was shown has a place among those that are sent from now on.
    fn number_next(&mut self) -> usize {
        if self.next == self.end() {
            self.slots.push_back(self.fresh.take());
        }
        self.index(self.next)
    }

    /// The delivery that [`peek`](Self::peek) showed is sent now, after the upstream has taken `taken`
    /// others. Returns its tag and whether the upstream may have got it before.
    ///
    /// # Panics
    /// When nothing was shown: a bug of the caller.
    pub fn send(&mut self, taken: u64, now: Mono) -> (Tag, bool) {
        let (tag, index) = (Tag(self.next), self.number_next());
        let entry = self.slots[index].as_mut().expect("peek showed this delivery");
        entry.under_way = true;
        entry.sent_at = now;
        entry.taken_before.get_or_insert(taken + self.in_flight as u64);
        self.in_flight += 1;
        self.in_flight_bytes += u64::from(entry.message.size());
        self.next += 1;
        (tag, entry.duplicate)
    }

    /// The delivery that [`peek`](Self::peek) showed leaves the window unsent.
    ///
    /// # Panics
    /// When nothing was shown: a bug of the caller.
    pub fn skip(&mut self) -> Entry {
        let index = self.number_next();
        let entry = self.slots[index].take().expect("peek showed this delivery");
        self.unsettled[entry.priority as usize] -= 1;
        self.next += 1;
        self.trim();
        entry
    }

    /// The oldest delivery that was sent and is not settled, whether or not it is in flight now.
    #[must_use]
    pub fn first_sent(&self) -> Option<(Tag, &Entry)> {
        let first = self.slots.front()?.as_ref().filter(|entry| entry.taken_before.is_some())?;
        Some((Tag(self.base), first))
    }

    /// The delivery with this tag, if it is in flight.
    pub fn sent(&mut self, tag: Tag) -> Option<&mut Entry> {
        let index = usize::try_from(tag.0.checked_sub(self.base)?).ok()?;
        self.slots.get_mut(index)?.as_mut().filter(|entry| entry.under_way)
    }

    /// Takes a delivery that is in flight out of the window.
    pub fn settle(&mut self, tag: Tag) -> Option<Entry> {
        self.sent(tag)?;
        let index = self.index(tag.0);
        let entry = self.slots[index].take()?;
        self.unsettled[entry.priority as usize] -= 1;
        self.in_flight -= 1;
        self.in_flight_bytes -= u64::from(entry.message.size());
        self.trim();
        Some(entry)
    }

    /// The upstream has answered that it did not take a delivery: it is the next one to be sent again.
    pub fn put_back(&mut self, tag: Tag) {
        let Some(entry) = self.sent(tag) else { return };
        entry.under_way = false;
        let bytes = u64::from(entry.message.size());
        self.in_flight -= 1;
        self.in_flight_bytes -= bytes;
        self.next = self.next.min(tag.0);
    }

    fn must_wait(&self, entry: &Entry) -> bool {
        entry.under_way || (self.left > 0 && self.is_held_up(entry))
    }

    /// The delivery is left behind, or another one on its topic.
    fn is_held_up(&self, entry: &Entry) -> bool {
        let mut left = self.slots.iter().flatten().filter(|other| other.is_left && self.holds_topics);
        entry.is_left || left.any(|other| other.message.topic() == entry.message.topic())
    }

    /// Deliveries on other topics can be sent while this one is left behind.
    #[must_use]
    pub fn has_other_topics(&self, tag: Tag) -> bool {
        let Some(entry) = self.slot(tag.0) else { return false };
        let topic = entry.message.topic();
        let mut all = self.slots.iter().flatten().chain(self.fresh.iter());
        all.any(|other| other.message.topic() != topic && !self.is_held_up(other))
    }

    /// Any others can be sent while one more is left behind.
    #[must_use]
    pub fn has_others(&self) -> bool {
        self.unsettled() > self.left + 1
    }

    /// Leaves a delivery behind that is in flight. When only its own topic has others, they may pass it.
    pub fn leave(&mut self, tag: Tag) {
        self.holds_topics = (self.left == 0 || self.holds_topics) && self.has_other_topics(tag);
        self.put_back(tag);
        let index = self.index(tag.0);
        if let Some(entry) = &mut self.slots[index] {
            entry.is_left = true;
            entry.duplicate = true;
            self.left += 1;
        }
    }

    /// Deliveries that are left behind.
    #[must_use]
    pub fn left(&self) -> usize {
        self.left
    }

    /// What was left behind goes next. `is_outdone`: the upstream has taken another one meanwhile.
    pub fn bring_back(&mut self, is_outdone: bool) {
        for entry in self.slots.iter_mut().flatten().filter(|entry| entry.is_left) {
            entry.is_left = false;
            entry.is_outdone = is_outdone;
        }
        self.left = 0;
        self.next = self.base;
    }

    /// The oldest delivery that is in flight, and when it was sent.
    #[must_use]
    pub fn oldest(&self) -> Option<(Tag, Mono)> {
        let is_in_flight = |slot: &Option<Entry>| slot.as_ref().is_some_and(|entry| entry.under_way);
        let index = self.slots.iter().position(is_in_flight)?;
        Some((Tag(self.base + index as u64), self.slots[index].as_ref()?.sent_at))
    }

    /// The upstream has ended the connection: whatever is in flight may be the reason.
    pub fn suspect(&mut self) {
        for entry in self.slots.iter_mut().flatten().filter(|entry| entry.under_way) {
            entry.closings = entry.closings.saturating_add(1);
        }
    }

    /// Deliveries that may be the reason why a connection ended.
    #[must_use]
    pub fn suspicious(&self) -> usize {
        self.slots.iter().flatten().filter(|entry| entry.closings > 0).count()
    }

    /// All unsettled deliveries of a priority.
    pub fn of_priority(&self, priority: Priority) -> impl Iterator<Item = &Entry> {
        self.slots.iter().flatten().chain(self.fresh.iter()).filter(move |entry| entry.priority == priority)
    }

    /// All unsettled deliveries.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.slots.iter_mut().flatten().chain(self.fresh.iter_mut())
    }

    /// Deliveries sent on this connection and not yet answered.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Their size.
    #[must_use]
    pub fn in_flight_bytes(&self) -> u64 {
        self.in_flight_bytes
    }

    /// Deliveries not settled.
    #[must_use]
    pub fn unsettled(&self) -> usize {
        self.unsettled.iter().sum()
    }

    /// Some of them belong to another priority than this one.
    #[must_use]
    pub fn has_other_priority(&self, priority: Priority) -> bool {
        self.unsettled() > self.unsettled[priority as usize]
    }

    fn end(&self) -> u64 {
        self.base + self.slots.len() as u64
    }

    fn index(&self, position: u64) -> usize {
        usize::try_from(position - self.base).expect("a window fits into memory")
    }

    fn slot(&self, position: u64) -> Option<&Entry> {
        self.slots.get(self.index(position))?.as_ref()
    }

    fn trim(&mut self) {
        while self.slots.front().is_some_and(Option::is_none) {
            self.slots.pop_front();
            self.base += 1;
        }
        self.next = self.next.max(self.base);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tidegate_model::message::MessageHead;

    use super::*;

    fn entry(n: u16) -> Entry {
        let delivery = DeliveryId::new(n).unwrap();
        Entry::new(delivery, Message::new("t", &n.to_be_bytes(), MessageHead::default()), false, false)
    }

    /// Delivery, tag, and whether it may have been sent before.
    fn send_all(window: &mut Window) -> Vec<(u16, u64, bool)> {
        let mut sent = vec![];
        while let Some(entry) = window.peek() {
            let delivery = entry.delivery.get();
            let (tag, duplicate) = window.send(0, Mono(0));
            sent.push((delivery, tag.0, duplicate));
        }
        sent
    }

    #[test]
    fn what_is_sent_again_keeps_order_and_tag_and_is_marked() {
        let mut window = Window::new(10, 1 << 20);
        (1..=3).for_each(|n| window.push(entry(n)));
        assert_eq!(send_all(&mut window), [(1, 0, false), (2, 1, false), (3, 2, false)]);
        assert_eq!(window.settle(Tag(1)).unwrap().delivery.get(), 2);
        window.rewind(10);
        window.push(entry(4));
        assert_eq!(send_all(&mut window), [(1, 0, true), (3, 2, true), (4, 3, false)]);
    }

    #[test]
    fn the_run_is_contiguous_so_that_a_late_first_acknowledgement_holds_the_rest() {
        let mut window = Window::new(3, 1 << 20);
        (1..=5).for_each(|n| window.push(entry(n)));
        assert_eq!(send_all(&mut window).len(), 3);
        window.settle(Tag(1)).unwrap();
        window.settle(Tag(2)).unwrap();
        assert!(window.peek().is_none());
        window.settle(Tag(0)).unwrap();
        assert_eq!(send_all(&mut window).len(), 2);
    }

    #[test]
    fn bytes_bound_the_run_but_one_message_always_goes() {
        let size = u32::from(entry(1).message.size() as u16);
        let mut window = Window::new(100, 2 * size);
        (1..=3).for_each(|n| window.push(entry(n)));
        assert_eq!(send_all(&mut window).len(), 2);
        let mut tiny = Window::new(100, 1);
        (1..=2).for_each(|n| tiny.push(entry(n)));
        assert_eq!(send_all(&mut tiny).len(), 1);
    }

    #[test]
    fn a_stretched_window_lets_others_pass_a_message_that_is_never_answered() {
        let mut window = Window::new(3, 1 << 20);
        (1..=9).for_each(|n| window.push(entry(n)));
        send_all(&mut window);
        window.settle(Tag(1)).unwrap();
        window.settle(Tag(2)).unwrap();
        assert!(window.peek().is_none());
        window.stretch();
        assert_eq!(send_all(&mut window), [(4, 3, false), (5, 4, false)], "two beside the one that waits");
        assert_eq!(window.oldest(), Some((Tag(0), Mono(0))));
        window.rewind(3);
        assert_eq!(send_all(&mut window).len(), 1, "the next connection starts as always");
    }

    #[test]
    fn a_delivery_that_is_left_behind_holds_up_its_own_topic_alone() {
        let on = |n: u16, topic: &str| {
            let message = Message::new(topic, &n.to_be_bytes(), MessageHead::default());
            Entry::new(DeliveryId::new(n).unwrap(), message, false, false)
        };
        let mut window = Window::new(10, 1 << 20);
        for (n, topic) in [(1, "bad"), (2, "bad"), (3, "good"), (4, "bad"), (5, "good")] {
            window.push(on(n, topic));
        }
        window.peek().unwrap();
        let (tag, _) = window.send(0, Mono(0));
        assert!(window.has_other_topics(tag) && window.has_others());
        window.leave(tag);
        window.rewind(10);
        assert_eq!(send_all(&mut window), [(3, 2, false), (5, 4, false)]);
        assert!(!window.has_other_topics(Tag(2)), "the others are held up");
        window.settle(Tag(2)).unwrap();
        window.bring_back(true);
        assert!(window.peek().unwrap().is_outdone);
        assert_eq!(send_all(&mut window), [(1, 0, true), (2, 1, false), (4, 3, false)]);
    }

    #[test]
    fn what_the_upstream_refused_for_now_goes_next_and_the_rest_is_not_repeated() {
        let mut window = Window::new(10, 1 << 20);
        (1..=4).for_each(|n| window.push(entry(n)));
        send_all(&mut window);
        window.put_back(Tag(1));
        window.push(entry(5));
        assert_eq!(window.in_flight(), 3);
        assert_eq!(send_all(&mut window), [(2, 1, false), (5, 4, false)]);
    }

    #[test]
    fn an_acknowledgement_for_what_this_connection_has_not_sent_settles_nothing() {
        let mut window = Window::new(1, 1 << 20);
        (1..=2).for_each(|n| window.push(entry(n)));
        send_all(&mut window);
        assert!(window.settle(Tag(1)).is_none() && window.settle(Tag(9)).is_none());
        window.rewind(1);
        assert!(window.settle(Tag(0)).is_none(), "it waits to be sent again");
        assert_eq!(window.unsettled(), 2);
    }

    proptest! {
        #![proptest_config(tidegate_model::testing::proptest_config())]

        #[test]
        fn nothing_is_lost_and_first_sends_keep_the_order(ops in prop::collection::vec(0u8..6, 1..200)) {
            let mut window = Window::new(4, 1 << 20);
            let (mut next, mut first_sends, mut settled) = (1u16, vec![], vec![]);
            let mut under_way: Vec<Tag> = vec![];
            for op in ops {
                match op {
                    0 | 1 => { window.push(entry(next)); next += 1; }
                    2 => for (delivery, tag, duplicate) in send_all(&mut window) {
                        if !duplicate { first_sends.push(delivery); }
                        under_way.push(Tag(tag));
                    },
                    3 => if let Some(tag) = under_way.pop() { settled.push(window.settle(tag).unwrap().delivery.get()); },
                    4 => if !under_way.is_empty() { settled.push(window.settle(under_way.remove(0)).unwrap().delivery.get()); },
                    _ => { window.rewind(4); under_way.clear(); }
                }
                prop_assert_eq!(window.unsettled() + settled.len(), usize::from(next - 1));
                prop_assert!(under_way.len() <= 4 && window.in_flight() == under_way.len());
            }
            prop_assert!(first_sends.is_sorted());
            while window.unsettled() > 0 {
                send_all(&mut window).iter().for_each(|s| under_way.push(Tag(s.1)));
                under_way.drain(..).for_each(|tag| settled.push(window.settle(tag).unwrap().delivery.get()));
            }
            settled.sort_unstable();
            prop_assert_eq!(settled, (1..next).collect::<Vec<_>>());
        }
    }
}
