//! Consumers with a selector, and browsers. Both *scan* the queue on their own: first its cache, then pages
//! that are read for them and not kept.
//!
//! A consumer with a selector takes what it wants out of turn and remembers how far it has scanned. A browser
//! gets copies, up to what was the end of the queue when it started. So neither blocks the others, and a
//! message is read twice for a consumer only if that had no room for it. If all scanners have selectors, the
//! store filters the page for them; one that comes later needs a page of its own.
//!
//! Bound: one page per queue at a time, for whatever purpose.

use std::ops::RangeInclusive;
use std::sync::Arc;

use tidegate_model::message::fields::DatedMessage;
use tidegate_model::message::skip_condition::SegmentSkipCondition;
use tidegate_model::{Seq, Wall};

use super::{Consumer, DeliveryConditions, Group, Member};
use crate::state::queue::cache::QueueEntry;
use crate::state::queue::{PageLoadState, Queue};
use crate::state::session::Session;

/// What a scanner does with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScanAction {
    Skip,
    /// The scanner has no room or has reached its end, and stays in front of the message.
    Stop,
    /// The scanner gets the message, or a copy if it is a browser.
    Deliver,
}

/// A page that scanners need: its first sequence number, and an optional filter for the store.
pub(crate) type ScanPage = (Seq, Option<Arc<SegmentSkipCondition>>);

impl Consumer {
    /// Everything below this number is scanned, or is in memory.
    fn scanned_to(&self) -> Seq {
        self.scan.max(self.store_scan)
    }

    /// Records that the messages beyond the cache have been scanned up to `to`.
    fn advance(&mut self, to: Seq) {
        self.store_scan = self.store_scan.max(to);
        if self.browse.is_some() {
            self.scan = self.scan.max(to);
        }
    }

    fn can_receive(&self, session: &Session, size: u32, conditions: DeliveryConditions<'_>) -> bool {
        match self.browse {
            Some(_) => self.active && session.ready().is_some(),
            None if conditions.is_paused => false,
            None => {
                self.has_room(size, conditions.budget) && session.takes(size, conditions.in_flight_bytes_max)
            }
        }
    }
}

impl Group {
    #[inline]
    pub(crate) fn has_scanners(&self) -> bool {
        self.scanners > 0
    }

    /// The indexes of the members that scan, except those that an exclusive consumer keeps out.
    pub(crate) fn scanners(&self) -> Vec<usize> {
        let only = self.members.iter().position(Member::is_exclusive);
        let selects = |at: usize| {
            only.is_none_or(|only| only == at)
                && self.members[at].consumer.as_ref().is_some_and(|consumer| consumer.selector.is_some())
        };
        (0..self.members.len()).filter(|at| self.members[*at].browses() || selects(*at)).collect()
    }

    fn scanner(&self, at: usize) -> &Consumer {
        self.members[at].consumer.as_ref().expect("only consumers scan")
    }

    fn scanner_mut(&mut self, at: usize) -> &mut Consumer {
        self.members[at].consumer.as_mut().expect("only consumers scan")
    }

    fn step(
        &self,
        at: usize,
        entry: &QueueEntry,
        conditions: DeliveryConditions<'_>,
        now: Wall,
    ) -> ScanAction {
        let scanner = self.scanner(at);
        let message = DatedMessage(&entry.message, conditions.calendar);
        if scanner.browse.is_some_and(|end| entry.seq >= end) {
            return ScanAction::Stop;
        }
        let age_secs_max = self.def().and_then(|def| def.limits.age_secs_max);
        let age_secs = || conditions.calendar.age_millis(entry.message.published(), now) / 1000;
        let is_too_old = age_secs_max.is_some_and(|max| age_secs() >= u64::from(max));
        if is_too_old || entry.message.is_expired(conditions.calendar, now) {
            return ScanAction::Skip;
        }
        if let Some(selector) = &scanner.selector
            && !selector.wants(message, self.returns(entry.seq))
        {
            return ScanAction::Skip;
        }
        let session = &conditions.sessions[self.members[at].session];
        if !self.can_receive(at, entry.message.size(), conditions) {
            ScanAction::Stop
        } else if session.may_read_from_queue(&self.filter, entry.message.topic()) {
            ScanAction::Deliver
        } else {
            ScanAction::Skip
        }
    }

    /// Whether the scanner `at` has room for a message of `size` bytes, and may still read the queue.
    fn can_receive(&self, at: usize, size: u32, conditions: DeliveryConditions<'_>) -> bool {
        let session = &conditions.sessions[self.members[at].session];
        self.scanner(at).can_receive(session, size, conditions)
            && session.may_read_from_queue(&self.filter, &self.filter)
    }

    /// The next message in the cache of `queue` that the scanner `at` gets.
    pub(crate) fn scan_cache(
        &mut self,
        at: usize,
        queue: &Queue,
        conditions: DeliveryConditions<'_>,
        now: Wall,
    ) -> Option<QueueEntry> {
        loop {
            let entry = queue.next_waiting(self.scanner(at).scan)?;
            let step = self.step(at, entry, conditions, now);
            if step == ScanAction::Stop {
                return None;
            }
            self.scanner_mut(at).scan = entry.seq + 1;
            if step == ScanAction::Deliver {
                return Some(entry.clone());
            }
        }
    }

    /// Ends the scanner `at` if it is a browser that has seen everything. Returns whether it has ended just
    /// now.
    pub(crate) fn end_browse(&mut self, at: usize, queue: &Queue) -> bool {
        let browser = self.scanner_mut(at);
        let Some(end) = browser.browse else { return false };
        if !browser.active || browser.browsed {
            return false;
        }
        browser.browsed = queue.next_waiting(browser.scan).is_none_or(|entry| entry.seq >= end)
            && queue.spilled_from().max(browser.scan) >= end.min(queue.tail());
        browser.browsed
    }

    /// The page beyond the cache for the scanner that is furthest behind, of those that can receive.
    pub(crate) fn page_to_scan(
        &mut self,
        queue: &Queue,
        conditions: DeliveryConditions<'_>,
    ) -> Option<ScanPage> {
        if !self.has_scanners() || !queue.is_spilled() || queue.load() != PageLoadState::Idle {
            return None;
        }
        let scanners = self.scanners();
        let start = |&at: &usize| {
            let scanner = self.scanner(at);
            let from = scanner.scanned_to().max(queue.spilled_from());
            let has_more = !scanner.browsed && from < scanner.browse.unwrap_or(Seq::MAX).min(queue.tail());
            let has_seen_cache = queue.next_waiting(scanner.scan).is_none();
            (has_more && has_seen_cache && self.can_receive(at, 0, conditions)).then_some(from)
        };
        let from = scanners.iter().filter_map(start).min()?;
        let mut skip_conditions = Vec::with_capacity(scanners.len());
        for at in scanners {
            let scanner = self.scanner_mut(at);
            scanner.is_asked_for = !scanner.browsed;
            if scanner.is_asked_for {
                let skip_condition = scanner.selector.as_ref().and_then(|selector| selector.skip_condition());
                skip_conditions.push(
                    skip_condition.filter(|skip_condition| skip_condition.is_valid_with(conditions.calendar)),
                );
            }
        }
        let skip_conditions: Option<Vec<SegmentSkipCondition>> = skip_conditions.into_iter().collect();
        Some((from, skip_conditions.and_then(SegmentSkipCondition::any_of).map(Arc::new)))
    }

    /// The scanners that continue in the page of `queue` which covers `range`.
    pub(crate) fn readers_of(&self, range: RangeInclusive<Seq>, queue: &Queue) -> Vec<usize> {
        let mut readers = self.scanners();
        readers.retain(|at| {
            let scanner = self.scanner(*at);
            // Let a browser read a page only after it has seen the whole cache, so that it gets the messages in
            // order.
            let is_in_order = scanner.browse.is_none() || queue.next_waiting(scanner.scan).is_none();
            let is_page_complete = scanner.is_asked_for || !queue.is_filtered();
            is_in_order && is_page_complete && range.contains(&scanner.scanned_to().max(queue.spilled_from()))
        });
        readers
    }

    /// What the scanner `at` does with a message of a page.
    pub(crate) fn scan_stored(
        &mut self,
        at: usize,
        entry: &QueueEntry,
        conditions: DeliveryConditions<'_>,
        now: Wall,
    ) -> ScanAction {
        if entry.seq < self.scanner(at).scanned_to() {
            return ScanAction::Skip;
        }
        let step = self.step(at, entry, conditions, now);
        if step == ScanAction::Stop {
            self.scanner_mut(at).advance(entry.seq);
        }
        step
    }

    /// Advances the `readers` to `next`, the first sequence number behind their page.
    pub(crate) fn end_page(&mut self, readers: Vec<usize>, next: Seq) {
        for at in readers {
            self.scanner_mut(at).advance(next);
        }
    }

    /// Has the selectors test the returned message `seq` again. Messages from `loaded_to` on are only in the
    /// store.
    pub(crate) fn rescan(&mut self, seq: Seq, loaded_to: Seq) {
        for consumer in self.selecting() {
            consumer.scan = consumer.scan.min(seq);
            if seq >= loaded_to {
                consumer.store_scan = consumer.store_scan.min(seq);
            }
        }
    }

    /// The messages `trimmed` have left the cache. Consumers with a selector scan the store for those that
    /// they have not seen: one that was returned may lie below what they have read there.
    pub(crate) fn rescan_trimmed(&mut self, trimmed: RangeInclusive<Seq>) {
        if trimmed.is_empty() {
            return;
        }
        for consumer in self.selecting().filter(|one| one.scan <= *trimmed.end()) {
            consumer.store_scan = consumer.store_scan.min(consumer.scan.max(*trimmed.start()));
        }
    }

    fn selecting(&mut self) -> impl Iterator<Item = &mut Consumer> {
        let members = if self.has_scanners() { &mut self.members[..] } else { &mut [] };
        let consumers = members.iter_mut().filter_map(|member| member.consumer.as_deref_mut());
        consumers.filter(|consumer| consumer.browse.is_none())
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::api::table::Key;
    use tidegate_model::api::{ConsumeRequest, Selector};
    use tidegate_model::bridge::ledger::Inflow;
    use tidegate_model::{BrokerConfig, Calendar, DeliveryOptions, GroupKey, Message, MessageHead, QueueId};

    use super::super::consumer::tests::request;
    use super::super::tests::{consumer, group};
    use super::*;
    use crate::state::journal::CommitPoint;
    use crate::state::queue::QueueOwner;
    use crate::state::queue::cache::MemoryBudget;
    use crate::state::session::table::Sessions;

    #[derive(Debug)]
    struct TopicIsB;

    impl Selector for TopicIsB {
        fn wants(&self, message: DatedMessage<'_>, _: u32) -> bool {
            message.0.topic() == "b"
        }

        fn memory(&self) -> usize {
            0
        }
    }

    #[test]
    fn scanners_go_through_the_cache_before_they_need_a_page() {
        let limits = BrokerConfig::default();
        let calendar = Calendar::default();
        let mut budget = MemoryBudget::new(1 << 20);
        let mut queue = Queue::new(QueueOwner::Group(GroupKey::at(0)), 1, Some(QueueId(1)), limits.queue);
        for topic in ["a", "b", "a"] {
            let message = Message::new(topic, b"", MessageHead::default());
            let seq = queue.append(Inflow::Matched, message.size(), Wall(0), CommitPoint::PAST);
            queue.keep(seq, message, DeliveryOptions::default(), &mut budget);
        }
        let stored = queue.append(Inflow::Matched, 1, Wall(0), CommitPoint::PAST);
        let mut sessions = Sessions::default();
        sessions.insert(Session::for_test("worker"));
        let conditions = DeliveryConditions::new(&sessions, &budget, &calendar, &limits);
        let selecting = ConsumeRequest { selector: Some(Arc::new(TopicIsB)), ..request() };
        let browsing =
            ConsumeRequest { consumer: tidegate_model::api::ConsumerId(2), browse: true, ..request() };
        let mut group = group([consumer(0, selecting, 3), consumer(0, browsing, 3)]);
        let scan = |group: &mut Group, at| {
            let next = || group.scan_cache(at, &queue, conditions, Wall(0));
            std::iter::from_fn(next).map(|entry| entry.seq).collect::<Vec<_>>()
        };

        assert!(group.page_to_scan(&queue, conditions).is_none() && !group.end_browse(1, &queue));
        assert_eq!([scan(&mut group, 0), scan(&mut group, 1)], [vec![2], vec![1, 2]]);
        assert_eq!([group.end_browse(1, &queue), group.end_browse(1, &queue)], [true, false]);
        assert_eq!(group.page_to_scan(&queue, conditions).map(|(from, _)| from), Some(stored));
        group.rescan(1, stored);
        assert_eq!([scan(&mut group, 0), scan(&mut group, 1)], [vec![2], vec![]]);
    }
}
