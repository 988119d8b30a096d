//! What a named queue knows beside its messages: its definition, and what was handed out before.
//!
//! A message that comes back is recorded here until it leaves the queue, with the number of its failures: see
//! [`DeliveryAttempt`]. Across a restart there is a *mark* instead: it runs ahead of what is handed out and is durable
//! before that is, so everything below the mark may have been delivered before, and everything that was
//! delivered is below it. Bounds: [`RETURNED_MAX`] messages whose exact count is known, and half of the pool
//! for all queues. Beyond that the newest messages are only flagged as redelivered. The oldest keep their
//! counts, so they become dead letters and make room.
//!
//! Counting each delivery durably would cost a write for each.
//!
//! Two rows of [`RowSpace::Broker`] may go with its own. One lists the headers that selectors ask for, which the
//! store indexes. The other marks a queue that ends with its last consumer (STOMP's `auto-delete`), so that
//! the next start deletes what a crash has left.

use std::collections::BTreeMap;
use std::ops::Range;

use tidegate_model::limits::DEAD_LETTERS;
use tidegate_model::memory::{Charge, Pool};
use tidegate_model::message::skip_condition::SegmentSkipCondition;
use tidegate_model::storage::RowSpace;
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::topic::QUEUE_PREFIX;
use tidegate_model::{BrokerConfig, QueueDef, QueueId, QueueKey, Seq};

use super::Group;
use super::unused::{PinCount, UseNumber};
use crate::state::journal::{CommitPoint, Journal};
use crate::state::queue::Queue;
use crate::state::queue::table::Queues;
use crate::state::session::rows::encode_named;

/// Begins the key of the row that marks a queue as `auto-delete`. Its identifier follows.
pub(super) const AUTO_DELETE_KEY: &[u8] = b"auto-delete/";
/// The most messages of one queue whose redeliveries are counted exactly.
const RETURNED_MAX: usize = 65_536;
/// Counts that a queue always has room for: they fit into the first node of its tree.
const RETURNED_MIN: usize = 8;
/// Memory of a further count, in a tree whose nodes may be half empty.
const RETURN_BYTES: usize = 44;
/// How far the mark runs ahead of the deliveries. After a restart, up to this many messages may wrongly be
/// flagged as redelivered.
const MARK_AHEAD: Seq = 256;

/// What a consumer has done with a message that returns to its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeliveryAttempt {
    /// It has rejected the message, or has crashed or given up while this was the oldest that it had.
    Failed,
    /// The message was only sent ahead. That does not count towards `redeliveries_max`.
    Untried,
}

/// What only a named queue has.
#[derive(Debug)]
pub(crate) struct NamedQueueState {
    id: QueueId,
    def: QueueDef,
    /// The headers that selectors ask for.
    pub(super) indexed: IndexedHeaders,
    /// Whether the queue is deleted when its last consumer leaves.
    pub(super) auto_delete: bool,
    /// When the queue was last published to, joined or left.
    pub(super) last_use: UseNumber,
    pub(super) pins: PinCount,
    /// Messages below this sequence number may have been delivered before.
    mark: Seq,
    /// The latest value of `mark` that is known to be durable.
    durable_mark: Seq,
    /// When `mark` is durable.
    mark_at: CommitPoint,
    /// Messages below this may have come back without a count: in an earlier run, or for lack of memory.
    old: Seq,
    /// The messages that have come back, and how often each has failed.
    returned: BTreeMap<Seq, u32>,
    charge: Charge,
}

impl NamedQueueState {
    /// `mark` is the stored mark, or 0 for a new queue. Redelivery counts are charged to `pool`.
    pub(crate) fn new(id: QueueId, def: QueueDef, mark: Seq, pool: &Pool) -> Self {
        Self {
            id,
            def,
            indexed: IndexedHeaders::default(),
            auto_delete: false,
            last_use: UseNumber::default(),
            pins: PinCount::default(),
            mark,
            durable_mark: mark,
            mark_at: CommitPoint::PAST,
            old: mark,
            returned: BTreeMap::new(),
            charge: pool.charge(),
        }
    }

    /// The message's redelivery count: its known failures, and at least 1 if it may have been delivered before.
    fn returns(&self, seq: Seq) -> u32 {
        self.returned.get(&seq).map_or(u32::from(seq < self.old), |failures| (*failures).max(1))
    }

    /// Records a return of the message `seq` to the queue. Returns how often it has failed.
    fn count_return(&mut self, seq: Seq, attempt: DeliveryAttempt) -> u32 {
        let before = self.returned.get(&seq).copied().unwrap_or(0);
        let count = before.saturating_add(u32::from(attempt == DeliveryAttempt::Failed));
        let len = self.returned.len();
        let has_room =
            len < RETURNED_MIN || len < RETURNED_MAX && self.charge.pool().has_room_above(RETURN_BYTES, 2);
        if self.returned.insert(seq, count).is_none()
            && !has_room
            && let Some((newest, _)) = self.returned.pop_last()
        {
            self.old = self.old.max(newest + 1);
        }
        self.recount();
        count
    }

    fn recount(&mut self) {
        self.charge.set(self.returned.len().saturating_sub(RETURNED_MIN) * RETURN_BYTES);
    }

    /// Drops the redelivery count of a message that has left the queue.
    #[inline]
    pub(super) fn forget(&mut self, seq: Seq) {
        if !self.returned.is_empty() {
            self.returned.remove(&seq);
            self.recount();
        }
    }

    /// As [`forget`](Self::forget), for all messages of `run`.
    pub(super) fn forget_run(&mut self, run: &Range<Seq>) {
        self.returned.retain(|seq, _| !run.contains(seq));
        self.recount();
    }

    /// Keeps the mark ahead of the message `seq`, which is about to be handed out. Returns whether the mark
    /// has moved and must be stored.
    fn advance(&mut self, seq: Seq, journal: &Journal) -> bool {
        if journal.is_durable(self.mark_at) {
            self.durable_mark = self.mark;
        }
        let moves = seq + MARK_AHEAD / 2 >= self.mark;
        if moves {
            self.mark = seq + MARK_AHEAD;
            self.mark_at = journal.commit_point();
        }
        moves
    }

    /// When the message may leave. It need not wait if it joined the queue in the batch that is being built.
    fn leaves_at(&self, seq: Seq) -> CommitPoint {
        if seq >= self.durable_mark { self.mark_at } else { CommitPoint::PAST }
    }

    fn auto_delete_key(&self) -> Box<[u8]> {
        [AUTO_DELETE_KEY, &self.id.0.to_be_bytes()].concat().into()
    }

    /// Deletes the rows of the named queue `topic`.
    pub(super) fn delete_rows(&self, topic: &str, journal: &mut Journal) {
        if self.auto_delete {
            journal.delete(RowSpace::Broker, self.auto_delete_key());
        }
        journal.delete(RowSpace::NamedQueue, topic.as_bytes().into());
    }
}

/// Each of these does nothing for a shared subscription.
impl Group {
    /// A named queue; its topic is both its name and its filter.
    pub(crate) fn named(topic: &str, queue: QueueKey, named: NamedQueueState) -> Self {
        Self { named: Some(Box::new(named)), ..Self::new(topic, topic, queue) }
    }

    pub(crate) fn def(&self) -> Option<&QueueDef> {
        self.named.as_ref().map(|named| &named.def)
    }

    /// The message's redelivery count; 0 if it was never delivered.
    #[inline]
    pub(crate) fn returns(&self, seq: Seq) -> u32 {
        self.named.as_ref().map_or(0, |named| named.returns(seq))
    }

    /// Records a return of the message `seq` to the queue. Returns how often it has failed.
    pub(crate) fn count_return(&mut self, seq: Seq, attempt: DeliveryAttempt) -> u32 {
        self.named.as_mut().map_or(0, |named| named.count_return(seq, attempt))
    }

    /// Keeps the stored mark ahead of the message `seq`. Returns when that message may be delivered.
    #[inline]
    pub(super) fn advance_mark(&mut self, seq: Seq, queue: &Queue, journal: &mut Journal) -> CommitPoint {
        let Some(named) = &mut self.named else { return CommitPoint::PAST };
        let has_moved = named.advance(seq, journal);
        let after =
            if queue.is_in_an_earlier_batch(seq, journal) { named.leaves_at(seq) } else { CommitPoint::PAST };
        if has_moved {
            self.put_named_row(journal);
        }
        after
    }

    pub(super) fn put_named_row(&self, journal: &mut Journal) {
        if let Some(named) = &self.named {
            journal.put(
                RowSpace::NamedQueue,
                self.name.as_bytes().into(),
                encode_named(named.id, named.mark),
            );
        }
    }

    /// Has the store index the headers that `skip_condition` names from now on, since the queue is searched by them.
    pub(crate) fn index_headers(&mut self, skip_condition: &SegmentSkipCondition, journal: &mut Journal) {
        if let Some(named) = &mut self.named
            && named.indexed.record_use(skip_condition.names())
        {
            journal.put(RowSpace::Broker, IndexedHeaders::key(named.id), named.indexed.encode());
        }
    }

    /// Marks a queue that was just made as `auto-delete`, unless the configuration names it. Only the request
    /// that makes a queue decides this, so nobody deletes another client's backlog by a header.
    pub(crate) fn set_auto_delete(&mut self, limits: &BrokerConfig, journal: &mut Journal) {
        if let Some(named) = self.unless_configured(limits) {
            named.auto_delete = true;
            journal.put(RowSpace::Broker, named.auto_delete_key(), Box::default());
        }
    }

    /// The named queue's state, unless the configuration defines the queue or it receives dead letters.
    pub(super) fn unless_configured(&mut self, limits: &BrokerConfig) -> Option<&mut NamedQueueState> {
        if self.is_configured(limits) { None } else { self.named.as_deref_mut() }
    }

    fn is_configured(&self, limits: &BrokerConfig) -> bool {
        let Some(name) = self.name.strip_prefix(QUEUE_PREFIX) else { return false };
        let names_it = |def: &QueueDef| *def.name == *name || def.dead_letter.as_deref() == Some(name);
        name == DEAD_LETTERS || limits.queue_defs.iter().any(names_it)
    }

    /// The last use of a named queue, if it is [dispensable](super::unused).
    pub(super) fn last_use_if_dispensable(
        &self,
        queues: &Queues,
        limits: &BrokerConfig,
    ) -> Option<UseNumber> {
        let named = self.named.as_deref()?;
        let is_idle = self.members.is_empty() && queues[self.queue].messages() == 0;
        (is_idle && !named.pins.is_pinned() && !self.is_configured(limits)).then_some(named.last_use)
    }

    /// Whether the group is an `auto-delete` queue without members.
    pub(super) fn is_unused(&self) -> bool {
        self.members.is_empty() && self.named.as_ref().is_some_and(|named| named.auto_delete)
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::Now;
    use tidegate_model::storage::CommitReceipt;

    use super::*;

    #[test]
    fn what_leaves_is_below_a_mark_that_is_durable_first() {
        let mut named = NamedQueueState::new(QueueId(1), QueueDef::default(), 0, &Pool::new(u64::MAX));
        let mut journal = Journal::new(0, u64::MAX);
        let mut durable = 0;
        let mut moved = 0;
        for seq in 1..10_000 {
            if named.advance(seq, &journal) {
                moved += 1;
            }
            // One batch for each message; the store writes when something waits for it, and now and then.
            journal.create_queue(QueueId(1));
            let batch = journal.take_batch(Now::default()).unwrap().id;
            if !journal.is_durable(named.leaves_at(seq)) || seq % 100 == 0 {
                journal.receipt(CommitReceipt::through_batch(batch));
            }
            if journal.is_durable(named.mark_at) {
                durable = named.mark;
            }
            assert!(seq < durable, "{seq} is below the durable mark");
        }
        assert!(moved < 100, "the mark moves rarely: {moved}");
    }

    #[test]
    fn failures_are_counted_until_the_message_leaves_and_a_restart_is_none() {
        let mut named = NamedQueueState::new(QueueId(1), QueueDef::default(), 10, &Pool::new(u64::MAX));
        assert_eq!([named.returns(9), named.returns(10)], [1, 0]);
        assert_eq!([9, 9, 10].map(|seq| named.count_return(seq, DeliveryAttempt::Failed)), [1, 2, 1]);
        named.forget(10);
        assert_eq!([named.returns(9), named.returns(10)], [2, 0]);
        for seq in 100..100 + RETURNED_MAX as Seq {
            named.count_return(seq, DeliveryAttempt::Failed);
        }
        assert_eq!(named.returned.len(), RETURNED_MAX);
    }

    #[test]
    fn without_memory_the_oldest_messages_are_still_counted_and_the_others_flagged() {
        let pool = Pool::new(20 * RETURN_BYTES as u64);
        let mut named = NamedQueueState::new(QueueId(1), QueueDef::default(), 0, &pool);
        for seq in (1..=100).cycle().take(300) {
            named.count_return(seq, DeliveryAttempt::Failed);
        }
        assert_eq!([1, 18, 19, 100, 101].map(|seq| named.returns(seq)), [3, 3, 1, 1, 0]);
        assert_eq!(pool.used(), 10 * RETURN_BYTES);
        for seq in 1..=18 {
            named.forget(seq);
        }
        assert_eq!(pool.used(), 0);
        assert_eq!([19, 19].map(|seq| named.count_return(seq, DeliveryAttempt::Failed)), [1, 2]);
    }
}
