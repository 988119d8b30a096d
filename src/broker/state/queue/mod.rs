//! A queue: cursors, counters and the part that is in memory.
//!
//! Sequence numbers run from 1 and are never reused. A message is *appended* at the tail, *handed out* to a
//! consumer in ascending order, and *settled*. What was appended and not handed out lies either in the cache
//! or, from `loaded_to` on, in the store alone: then the queue is *spilled*, and whatever comes next goes to
//! the store too, so that order never changes.
//!
//! Invariants: `handed_to <= loaded_to <= tail` (the cache and what is in flight in turn lie below
//! `loaded_to`); an entry is in the cache at most once; `messages` and `bytes` count exactly what is
//! unsettled; when the queue is not spilled, `messages` is the cache's length plus what is handed out.
//! A *volatile* queue (no identifier, hence no copy in the store) is never spilled. A *scratch* queue belongs
//! to nobody who outlives this process; it is in the store for lack of memory only, recovery throws it away,
//! and once it is empty, or its consumer has caught up and all that waits is in memory, it is volatile again.

mod batches;
pub(crate) mod cache;
mod cached_topics;
mod counters;
pub(crate) mod expiry;
pub mod flow_control;
pub(crate) mod group;
mod ledger;
pub(crate) mod left;
mod loading;
pub(crate) mod oldest;
mod out_of_turn;
pub(crate) mod overflow;
mod postponed;
mod spill;
pub(crate) mod table;
mod trim;
pub(crate) mod unmatched;
pub(crate) mod unread;

use std::collections::BTreeSet;

use tidegate_model::bridge::ledger::Inflow;
use tidegate_model::status::QueueCounters;
use tidegate_model::storage::RecoveredQueue;
use tidegate_model::{
    DeliveryOptions, DropCause, GroupKey, Message, Mono, Outflow, Overflow, QueueId, QueueKey, QueueLimits,
    Seq, SessionKey, Wall,
};

use crate::state::ack_delay::SettleLag;
use crate::state::journal::{BatchMarks, CommitPoint};
use cache::{Cache, MemoryBudget, QueueEntry};
use counters::CompactCounters;
use expiry::{ExpiryPass, ExpiryState};
use flow_control::ConsumerPace;
use left::{LeftMessage, Stage};
use out_of_turn::OutOfTurnMessages;
use overflow::OverflowOutcome;
use postponed::PostponedMessages;

/// Names a queue that may be removed meanwhile. A later one with the same key has another serial number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueRef {
    /// The queue's key in the table, which may be reused.
    pub key: QueueKey,
    /// The queue's serial number, which is never reused within a run.
    pub serial: u32,
}

/// Who consumes a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueOwner {
    /// A single session.
    Session(SessionKey),
    /// The members of a shared subscription or a named queue.
    Group(GroupKey),
}

impl QueueOwner {
    #[inline]
    pub(crate) fn group(self) -> Option<GroupKey> {
        if let Self::Group(group) = self { Some(group) } else { None }
    }
}

/// The state of a queue's request for a page of stored messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PageLoadState {
    /// No request is pending.
    #[default]
    Idle,
    /// The queue waits for memory to load a page.
    Wanted,
    /// The queue waits for the unavailable backlog file that has its next messages.
    Unavailable,
    /// The store is reading a page.
    Asked {
        /// First sequence number asked for.
        from: Seq,
        /// The queue's tail at the time of the request. The store has all messages before it that were
        /// written at all.
        until: Seq,
        /// The bytes of the memory budget that are reserved for the page.
        reserved: usize,
        /// Whether the cursor has moved since the request. The page is then discarded, since it may contain
        /// settled messages.
        stale: bool,
    },
}

/// The messages that wait for one session or group. The module's documentation has the invariants.
#[derive(Debug)]
pub struct Queue {
    owner: QueueOwner,
    serial: u32,
    id: Option<QueueId>,
    scratch: bool,
    spills: u8,
    limits: QueueLimits,
    tail: Seq,
    loaded_to: Seq,
    handed_to: Seq,
    cache: Cache,
    messages: u64,
    bytes: u64,
    unsettled: u32,
    settled_bytes: u64,
    appended_bytes: u64,
    /// Whether the consumer keeps up with the publishers.
    pub(crate) flow: ConsumerPace,
    /// How soon the consumer settles a message.
    pub(crate) lag: SettleLag,
    /// Waiting messages below this sequence number have been checked: none may be dropped for a message whose
    /// share of the disk is capped.
    pub(crate) spares_below: Seq,
    load: PageLoadState,
    /// The messages handed out of turn. Allocated for the first one.
    out_of_turn: Option<Box<OutOfTurnMessages>>,
    postponed: Option<Box<PostponedMessages>>,
    /// Set while messages may wait for a bridge's removed `out` rule.
    unmatched: Option<Box<unmatched::UnmatchedRange>>,
    /// The messages settled since a page was requested for an operator.
    #[expect(clippy::box_collection, reason = "few queues have the set, and it would enlarge each")]
    settled_during_read: Option<Box<BTreeSet<Seq>>>,
    /// About when the first message that is only in the store was published; 0: not known.
    spilled_since: Wall,
    /// Whether those messages are all [copies](oldest), so that the next other one is their oldest.
    has_spilled_only_copies: bool,
    /// The next pass over expired messages.
    pub(crate) pass: ExpiryPass,
    last_pass_at: Wall,
    /// When the queue has all its prompt passes again.
    passes_earned_at: Mono,
    expiring: ExpiryState,
    /// The bytes above the limits with which the queue was recovered. 0 once it has dropped them.
    excess_at_start: u64,
    counters: CompactCounters,
    marks: BatchMarks,
    /// The sequence number at which the current run of unwritten messages starts.
    stored_to: Seq,
}

impl Queue {
    /// An empty queue; without an identifier it is volatile.
    pub fn new(owner: QueueOwner, serial: u32, id: Option<QueueId>, limits: QueueLimits) -> Self {
        Self {
            owner,
            serial,
            id,
            scratch: false,
            spills: 0,
            limits,
            tail: 1,
            loaded_to: 1,
            handed_to: 1,
            cache: Cache::default(),
            messages: 0,
            bytes: 0,
            unsettled: 0,
            settled_bytes: 0,
            appended_bytes: 0,
            flow: ConsumerPace::default(),
            lag: SettleLag::default(),
            spares_below: 0,
            load: PageLoadState::Idle,
            out_of_turn: None,
            postponed: None,
            unmatched: None,
            settled_during_read: None,
            spilled_since: Wall(0),
            has_spilled_only_copies: false,
            pass: ExpiryPass::None,
            last_pass_at: Wall(0),
            passes_earned_at: Mono(0),
            expiring: ExpiryState::of_empty(&limits),
            excess_at_start: 0,
            counters: CompactCounters::default(),
            marks: BatchMarks::default(),
            stored_to: 1,
        }
    }

    /// A queue as recovery found it: everything unsettled is in the store alone.
    pub fn recovered(owner: QueueOwner, serial: u32, found: &RecoveredQueue, limits: QueueLimits) -> Self {
        let tail = found.tail.max(1);
        let head = if found.messages == 0 { tail } else { found.head.clamp(1, tail) };
        let queue = Self {
            tail,
            loaded_to: head,
            handed_to: head,
            stored_to: tail,
            messages: found.messages,
            bytes: found.bytes,
            counters: CompactCounters::recovered(found.messages),
            expiring: if found.messages > 0 { ExpiryState::Maybe } else { ExpiryState::of_empty(&limits) },
            ..Self::new(owner, serial, Some(found.queue), limits)
        };
        Self { excess_at_start: queue.excess_bytes(), ..queue }
    }

    /// Counts the age of recovered messages from `start`, until the first of them is read.
    pub(crate) fn wait_at_least_since(&mut self, start: Wall) {
        self.spilled_since = start;
    }

    /// The session or group that consumes the queue.
    pub fn owner(&self) -> QueueOwner {
        self.owner
    }

    /// The number that distinguishes this queue from all others of this run.
    pub fn serial(&self) -> u32 {
        self.serial
    }

    /// The queue's ID in the store. `None` for a volatile queue.
    pub fn id(&self) -> Option<QueueId> {
        self.id
    }

    /// Whether the queue's messages are only in memory.
    pub(crate) fn is_volatile(&self) -> bool {
        self.id.is_none()
    }

    /// Whether the queue is stored only for lack of memory, so that a restart discards it.
    pub(crate) fn is_scratch(&self) -> bool {
        self.scratch
    }

    /// Whether the queue survives a restart.
    pub(crate) fn is_persistent(&self) -> bool {
        self.id.is_some() && !self.scratch
    }

    /// Makes a scratch queue survive a restart, because its owner now does.
    pub(crate) fn make_persistent(&mut self) {
        self.scratch = false;
    }

    /// The next message's sequence number.
    pub fn tail(&self) -> Seq {
        self.tail
    }

    /// The sequence number from which messages have not been handed out, or wait to be handed out again.
    pub(crate) fn handed_to(&self) -> Seq {
        self.handed_to
    }

    /// The number of unsettled messages.
    pub fn messages(&self) -> u64 {
        self.messages
    }

    /// Sum of the unsettled messages' sizes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The number of messages handed out and not settled: in flight, or delayed after a failure.
    pub fn unsettled(&self) -> u32 {
        self.unsettled
    }

    /// Sum of the sizes of all messages that its consumers have settled.
    pub(crate) fn settled_bytes(&self) -> u64 {
        self.settled_bytes
    }

    /// What waits in memory.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn cache_entries(&self) -> impl Iterator<Item = &QueueEntry> {
        self.cache.iter()
    }

    /// Memory of the cache in bytes.
    pub(crate) fn cache_memory(&self) -> usize {
        self.cache.memory()
    }

    /// The number of messages in the cache.
    pub(crate) fn cache_len(&self) -> usize {
        self.cache.len()
    }

    /// Whether some waiting messages are only in the store.
    #[inline]
    pub(crate) fn is_spilled(&self) -> bool {
        self.loaded_to < self.tail
    }

    /// Messages older than `seq` that are in the store alone; 0 when `seq` is the next one to be loaded.
    #[inline]
    pub(crate) fn spilled_below(&self, seq: Seq) -> u64 {
        seq.saturating_sub(self.loaded_to)
    }

    /// The sequence number from which messages are only in the store.
    pub(crate) fn spilled_from(&self) -> Seq {
        self.loaded_to
    }

    /// The policy that applies when the queue is full.
    pub fn overflow(&self) -> Overflow {
        self.limits.overflow
    }

    /// The index of the `[[backlog]]` file for this queue. `None` for the main store.
    pub fn backlog(&self) -> Option<u8> {
        self.limits.backlog
    }

    /// Whether messages wait to be handed out.
    #[inline]
    pub fn has_waiting(&self) -> bool {
        self.cache.len() > 0 || self.is_spilled()
    }

    /// The numbers of the queue's messages by outcome.
    pub fn counters(&self) -> QueueCounters {
        self.counters.all()
    }

    /// The state of the queue's page request.
    pub fn load(&self) -> PageLoadState {
        self.load
    }

    /// What the queue's configured limits mean for one more message of `size` bytes.
    #[inline]
    pub fn verdict(&self, size: u32) -> OverflowOutcome {
        if self.limits.messages_max.is_none() && self.limits.bytes_max.is_none() {
            return OverflowOutcome::Accept;
        }
        overflow::verdict(&self.limits, self.messages, self.bytes, size)
    }

    /// Whether the queue drops its oldest messages and holds more than its bounds allow.
    pub(crate) fn is_over_bound(&self) -> bool {
        self.limits.overflow == Overflow::DropHead
            && (self.limits.messages_max.is_some_and(|max| self.messages > max)
                || self.limits.bytes_max.is_some_and(|max| self.bytes > max))
    }

    /// Appends a message of `size` bytes that is durable `at` that commit point, and returns its sequence number.
    /// It counts as only stored until [`pass`](Self::pass) or [`keep`](Self::keep) is called.
    pub fn append(&mut self, inflow: Inflow, size: u32, published: Wall, at: CommitPoint) -> Seq {
        let seq = self.tail;
        if self.loaded_to == seq || self.messages == 0 || self.has_spilled_only_copies {
            let is_copy = matches!(inflow, Inflow::RetainedResent) && self.ledger().is_some();
            self.spilled_since = if is_copy { Wall(0) } else { published };
            self.has_spilled_only_copies = is_copy;
        }
        self.tail += 1;
        self.messages += 1;
        self.bytes += u64::from(size);
        self.appended_bytes += u64::from(size);
        self.counters.entered(inflow);
        self.marks.enqueue(seq, at);
        seq
    }

    /// Hands out the message that was just appended, without putting it into the cache.
    pub fn pass(&mut self, seq: Seq) {
        assert!(
            self.cache.len() == 0 && self.loaded_to == seq && seq + 1 == self.tail,
            "I3: nothing is overtaken"
        );
        self.loaded_to = self.tail;
        self.handed_to = self.tail;
        self.unsettled += 1;
    }

    /// Puts the message that was just appended into the cache.
    pub fn keep(&mut self, seq: Seq, message: Message, options: DeliveryOptions, budget: &mut MemoryBudget) {
        assert!(self.loaded_to == seq && seq + 1 == self.tail, "I3: nothing is overtaken");
        debug_assert!(
            self.is_volatile() || budget.has_room(cache::added_memory(&message)),
            "I5: a stored queue caches a new message only within the budget"
        );
        self.loaded_to = self.tail;
        let volatile = self.is_volatile();
        self.cache.push_back(QueueEntry { seq, message, options }, budget, volatile);
    }

    /// Drops the message that was just appended to a volatile queue, for lack of memory.
    pub(crate) fn drop_appended(
        &mut self,
        seq: Seq,
        message: &Message,
        budget: &mut MemoryBudget,
    ) -> LeftMessage {
        assert!(self.is_volatile() && self.loaded_to == seq && seq + 1 == self.tail, "nothing else is lost");
        self.loaded_to = self.tail;
        let left = self.remove(seq, message, Outflow::Dropped(DropCause::MemoryFull), budget);
        self.counters.recount_as_dropped_new();
        LeftMessage { stage: Stage::Arriving, ..left }
    }

    /// The next message to hand out, if it is in memory.
    #[inline]
    pub fn front(&self) -> Option<&QueueEntry> {
        self.cache.front()
    }

    /// How many messages must leave so that none of the next `reach` in memory has the topic of `message`.
    pub(crate) fn count_through_topic(&mut self, message: &Message, reach: u16) -> Option<u16> {
        self.cache.last_of_topic(message, reach.into()).map(|at| at as u16 + 1)
    }

    /// Removes the first message from the cache, and counts it as in flight.
    pub(crate) fn hand_out(&mut self, budget: &mut MemoryBudget) -> Option<QueueEntry> {
        let volatile = self.is_volatile();
        let entry = self.cache.remove(0, budget, volatile)?;
        self.handed_to = self.handed_to.max(entry.seq + 1);
        self.unsettled += 1;
        debug_assert!(
            self.handed_to <= self.loaded_to && self.loaded_to <= self.tail,
            "I2: only a loaded message is handed out"
        );
        Some(entry)
    }

    /// Removes the first message in the cache that `may_go` accepts.
    pub(crate) fn discard(
        &mut self,
        budget: &mut MemoryBudget,
        outflow: Outflow,
        mut may_go: impl FnMut(Seq) -> bool,
    ) -> Option<(QueueEntry, LeftMessage)> {
        let at = self.cache.iter().position(|entry| may_go(entry.seq))?;
        let volatile = self.is_volatile();
        let entry = self.cache.remove(at, budget, volatile)?;
        let left = self.remove(entry.seq, &entry.message, outflow, budget);
        self.uncount_unmatched(&entry);
        Some((entry, left))
    }

    /// Removes a message that was handed out and that no consumer has.
    pub(crate) fn discard_handed_out(
        &mut self,
        seq: Seq,
        message: &Message,
        outflow: Outflow,
        budget: &mut MemoryBudget,
    ) -> LeftMessage {
        assert!(self.unsettled > 0, "the message was handed out");
        self.unsettled -= 1;
        self.remove(seq, message, outflow, budget)
    }

    /// Drops the newest message of a volatile queue to free memory.
    pub(crate) fn discard_newest(&mut self, budget: &mut MemoryBudget) -> Option<LeftMessage> {
        let volatile = self.is_volatile();
        assert!(volatile, "what is in the store is trimmed, not dropped");
        let entry = self.cache.pop_back(budget, volatile)?;
        let left = self.remove(entry.seq, &entry.message, Outflow::Dropped(DropCause::MemoryFull), budget);
        self.uncount_unmatched(&entry);
        Some(left)
    }

    /// Removes a message that was handed out.
    #[inline]
    pub(crate) fn settle(
        &mut self,
        seq: Seq,
        size: u32,
        outflow: Outflow,
        budget: &mut MemoryBudget,
    ) -> LeftMessage {
        assert!(self.unsettled > 0, "I6: only what was handed out is settled");
        self.unsettled -= 1;
        self.settled_bytes += u64::from(size);
        LeftMessage { stage: Stage::HandedOut, ..self.leave(seq, size, outflow, budget) }
    }

    /// Like [`leave`](Self::leave), and also records a dropped message's topic in the ledger.
    fn remove(
        &mut self,
        seq: Seq,
        message: &Message,
        outflow: Outflow,
        budget: &mut MemoryBudget,
    ) -> LeftMessage {
        self.record_dropped_topic(outflow, message);
        self.leave(seq, message.size(), outflow, budget)
    }

    /// Every message that leaves the queue permanently does so here, and is counted, unless it is [`unread`].
    #[inline]
    fn leave(&mut self, seq: Seq, size: u32, outflow: Outflow, budget: &mut MemoryBudget) -> LeftMessage {
        assert!(self.messages > 0, "I6: a message leaves a queue once");
        self.messages -= 1;
        // Saturate the byte count: the stored sum may be a little off, as releases count some messages differently.
        self.bytes = if self.messages == 0 { 0 } else { self.bytes.saturating_sub(size.into()) };
        self.counters.left(outflow);
        debug_assert!(
            self.counters().gone() + self.messages == self.counters().enqueued,
            "I4: each message that has joined is queued, or is counted as gone"
        );
        debug_assert!(
            self.counters().restored > 0
                || self.cache.len() as u64 + u64::from(self.unsettled) <= self.messages,
            "I6: a settled message is neither in the cache nor in flight"
        );
        budget.make_room();
        LeftMessage { seq, size, outflow, stage: Stage::Waiting, must_be_written: false }
    }

    /// Returns a message that was handed out to its position in the queue.
    pub fn give_back(&mut self, entry: QueueEntry, budget: &mut MemoryBudget) {
        assert!(self.unsettled > 0, "only what was handed out comes back");
        self.unsettled -= 1;
        if self.returned_out_of_turn(entry.seq) && entry.seq >= self.loaded_to {
            return;
        }
        assert!(entry.seq < self.loaded_to, "what was handed out in turn lies below");
        let volatile = self.is_volatile();
        self.skip_unmatched_to(0);
        self.cache.insert(entry, budget, volatile);
    }

    /// Empties the cache after the consumer has disconnected, so that all unsettled messages are loaded
    /// again. `first_unsettled` is the oldest message that was in flight.
    pub(crate) fn rewind(&mut self, first_unsettled: Option<Seq>, budget: &mut MemoryBudget) {
        assert!(!self.is_volatile(), "a volatile queue could not be loaded again");
        let waiting = self.cache.front().map_or(self.loaded_to, |entry| entry.seq);
        let first = first_unsettled
            .into_iter()
            .chain(self.postponed.take().and_then(|postponed| postponed.first))
            .min();
        let to = first.map_or(waiting, |seq| seq.min(waiting));
        self.unsettled = 0;
        self.spares_below = 0;
        if let Some(since) = self.cache_since() {
            self.date_spilled(since);
        }
        self.cache.clear(budget, false);
        self.move_back(to);
        self.handed_to = to;
    }

    fn move_back(&mut self, to: Seq) {
        debug_assert!(to <= self.loaded_to, "I2: the load cursor moves forward only by a page or an append");
        self.loaded_to = to;
        match &mut self.load {
            PageLoadState::Asked { stale, .. } => *stale = true,
            PageLoadState::Wanted | PageLoadState::Unavailable | PageLoadState::Idle => {}
        }
    }

    /// Frees the queue's memory before the queue is removed.
    pub fn release(&mut self, budget: &mut MemoryBudget) {
        let volatile = self.is_volatile();
        self.cache.clear(budget, volatile);
        if self.messages > 0 {
            budget.make_room();
        }
    }

    /// Checks the invariants that can be seen from here.
    ///
    /// # Panics
    /// When one does not hold.
    pub fn check(&self) {
        assert!(self.handed_to <= self.loaded_to && self.loaded_to <= self.tail, "I2: cursors are in order");
        let seen = self.cache.len() as u64
            + u64::from(self.unsettled)
            + self.postponed.as_ref().map_or(0, |postponed| postponed.messages);
        assert!(seen <= self.messages, "I4: what is in memory is counted");
        assert!(self.messages_unmatched() <= self.messages, "I4: what is unmatched still waits");
        assert!(self.is_spilled() || seen == self.messages, "I4: everything unsettled is known");
        assert!(!self.is_volatile() || !self.is_spilled(), "a volatile queue is never spilled");
        let memory: usize = self.cache.iter().map(|entry| entry.own_memory() + entry.message.memory()).sum();
        assert_eq!(memory, self.cache.memory(), "I4: the window's memory");
        let counters = self.counters();
        assert_eq!(counters.gone() + self.messages, counters.enqueued, "I4: every message is accounted for");
    }
}
