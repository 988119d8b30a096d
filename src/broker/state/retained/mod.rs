//! The retained messages, with all that follows from them.
//!
//! | module | keeps |
//! |---|---|
//! | [`table`] | the message of each topic, within the limits |
//! | [`rows`] | the table with its rows in the store, and its next expiry |
//! | [`fingerprints`] | the messages of bridges that have found no room in the table |
//! | [`turns`] | which new subscription gets its retained messages next |
//! | [`sync`] | what each central broker may lack |
//!
//! [`RetainedMessages`] owns them all. It writes to the journal, and only reads sessions and queues: it returns what is
//! to be delivered, and `core/retained` appends that to the queues. [`publish`] has the methods that change a
//! retained message, [`demand`] those that check a transaction, and [`bridges`] those for central brokers.

mod bridges;
mod demand;
mod fingerprints;
mod publish;
mod rows;
mod sync;
mod table;
mod turns;

use bytes::Bytes;
use tidegate_model::bridge::{BRIDGE_PREFIX, state_topic};
use tidegate_model::message::BadRecord;
use tidegate_model::rejections::RoomShortage;
use tidegate_model::storage::RowSpace;
use tidegate_model::{BrokerConfig, Calendar, Message, Mono, Now, Priority, SessionKey, Wall};

use crate::state::journal::Journal;
use crate::state::placement::ShardPlacements;
use crate::state::session::RetainedJob;
use crate::state::session::queues::SessionQueues;
use crate::state::topics::is_sys;
pub(crate) use bridges::{ResendOutcome, ValueToResend};
use fingerprints::UnretainedFingerprints;
pub(crate) use publish::{ReplayDecision, RetainOutcome, RetainPolicy};
use rows::RetainedRows;
use sync::RetainedSync;
pub(crate) use sync::{Qos0Deferral, UnpackerHandover};
pub use table::RetainedSlice;
use table::RetainedTable;
use turns::SubscriberTurns;

/// The retained message of each topic, here and at the central brokers.
#[derive(Debug)]
pub(crate) struct RetainedMessages {
    rows: RetainedRows,
    fingerprints: UnretainedFingerprints,
    turns: SubscriberTurns,
    sync: RetainedSync,
}

/// What [`RetainedMessages`] reads during one call, and the journal for its rows.
pub(crate) struct RetainedContext<'a> {
    pub(crate) placements: &'a ShardPlacements,
    pub(crate) queues: SessionQueues<'a>,
    pub(crate) limits: &'a BrokerConfig,
    pub(crate) calendar: &'a Calendar,
    pub(crate) journal: &'a mut Journal,
    pub(crate) has_free_commit: bool,
    pub(crate) now: Now,
}

/// How many messages are retained, and their memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetainedUsage {
    pub(crate) messages: usize,
    pub(crate) bytes: u64,
    /// Those that count against the limits. The states of this gateway's bridges do not.
    pub(crate) counted_messages: usize,
    pub(crate) counted_bytes: u64,
}

impl RetainedMessages {
    pub(crate) fn new(limits: &BrokerConfig) -> Self {
        Self {
            rows: RetainedRows::new(limits),
            fingerprints: UnretainedFingerprints::default(),
            turns: SubscriberTurns::new(limits),
            sync: RetainedSync::default(),
        }
    }

    pub(crate) fn get(&self, topic: &str) -> Option<&Message> {
        self.table().get(topic)
    }

    /// See [`RetainedTable::matching_after`].
    pub(crate) fn matching_after(
        &self,
        filter: &str,
        after: Option<&str>,
        messages_max: usize,
    ) -> RetainedSlice {
        self.table().matching_after(filter, after, messages_max)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table().is_empty()
    }

    pub(crate) fn usage(&self) -> RetainedUsage {
        let table = self.table();
        RetainedUsage {
            messages: table.len(),
            bytes: table.bytes(),
            counted_messages: table.counted_messages(),
            counted_bytes: table.counted_bytes(),
        }
    }

    /// The number of retained messages below `$SYS/`.
    pub(crate) fn sys_count(&self) -> usize {
        self.table().iter_after(Some("$SYS/")).take_while(|message| is_sys(message.topic())).count()
    }

    /// Whether the link of the session `client_id` is up, and since when. `None`: it has not said.
    pub(crate) fn link_state(&self, client_id: &str) -> Option<(bool, Wall)> {
        let (link, _) = Priority::split(client_id)?;
        let state = self.get(&state_topic(link.strip_prefix(BRIDGE_PREFIX)?))?;
        Some((state.payload() == b"1", state.published()))
    }

    /// Whether the store cannot retain a message of this size, however much room it has.
    pub(crate) fn is_too_large(&self, message: &Message) -> bool {
        self.rows.is_too_large(message)
    }

    /// The room that the message lacks within the limits. `None`: it is within them.
    pub(crate) fn lack_for(&self, message: &Message) -> Option<RoomShortage> {
        let has_room = self.table().has_room_for(message);
        (!has_room).then(|| RoomShortage::Retained { bytes: RetainedTable::cost(message) })
    }

    /// What the message counts against the limit on memory.
    pub(crate) fn cost(message: &Message) -> u64 {
        RetainedTable::cost(message)
    }

    /// Whether a message that takes `bytes` of memory would fit under a topic that has none yet.
    pub(crate) fn has_room_for_new_topic(&self, bytes: u64) -> bool {
        self.table().has_room_for_new_topic(bytes)
    }

    /// Whether the new subscription of `job` has yet to get the retained message of `topic`.
    pub(crate) fn is_pending(job: &RetainedJob, topic: &str) -> bool {
        tidegate_model::topic::matches(&job.filter, topic)
            && RetainedTable::is_ahead(topic, job.after.as_deref())
    }

    /// Lines the session up for the next slice of its new subscriptions.
    pub(crate) fn request_turn(&mut self, key: SessionKey) {
        self.turns.push(key);
    }

    /// Takes the session whose turn it is. A session whose slice `is_stored` may have to wait for a commit.
    #[inline]
    pub(crate) fn next_turn(&mut self, is_stored: impl Fn(SessionKey) -> bool) -> Option<SessionKey> {
        self.turns.pop(is_stored)
    }

    /// Ends a turn that has added `bytes` to the store's queue.
    pub(crate) fn end_turn(&mut self, bytes: u64, journal: &mut Journal) {
        self.turns.count_stored(bytes, journal);
    }

    /// Lets the turns go on if the commit for which they pause is durable.
    #[inline]
    pub(crate) fn resume_turns(&mut self, journal: &Journal) {
        self.turns.end_due_pause(journal);
    }

    /// When work is next due: an expiry, a resend to a central broker or, if `may_send` allows it, a turn.
    #[inline]
    pub(crate) fn deadline(&self, journal: &Journal, may_send: impl FnOnce() -> bool) -> Option<Mono> {
        if self.turns.is_due(journal) && may_send() {
            return Some(Mono(0));
        }
        Mono::earliest([self.rows.next_expiry(), self.sync.deadline()])
    }

    /// Removes a bounded number of expired messages from memory and from the store. Returns how many.
    #[inline]
    pub(crate) fn expire(&mut self, cx: &mut RetainedContext<'_>) -> u64 {
        if self.rows.next_expiry().is_none_or(|at| at > cx.now.mono) {
            return 0;
        }

        let topics = self.rows.expire(cx.now);
        for topic in &topics {
            if !is_sys(topic) {
                cx.journal.delete_leftover(RowSpace::Retained, topic.as_bytes().into());
            }
            self.with_sync(cx, |sync, cx| sync.on_expiry(topic, cx));
        }
        topics.len() as u64
    }

    /// Restores a row of [`RowSpace::Retained`]. Returns whether there was room for its message.
    pub(crate) fn restore_message(&mut self, value: &[u8], now: Now) -> Result<bool, BadRecord> {
        let message = Message::decode(&Bytes::copy_from_slice(value))?;
        Ok(self.rows.restore(message, now))
    }

    /// Restores a row of [`RowSpace::Broker`], and ignores those of other parts.
    pub(crate) fn restore_row(&mut self, key: &[u8], value: &[u8], cx: &mut RetainedContext<'_>) {
        self.fingerprints.restore(key, value);
        self.rows.restore_incomplete(key, value, cx.journal, cx.now.wall);
        self.sync.restore(key, value);
    }

    /// See [`RetainedTable::may_lack`].
    #[cfg(test)]
    pub(crate) fn may_lack(&self, message: &Message) -> bool {
        self.table().may_lack(message)
    }

    fn table(&self) -> &RetainedTable {
        self.rows.values()
    }

    /// Runs `call` with the sync, and lends it the table beside the context.
    fn with_sync<T>(
        &mut self,
        cx: &mut RetainedContext<'_>,
        call: impl FnOnce(&mut RetainedSync, &mut sync::SyncContext<'_>) -> T,
    ) -> T {
        let RetainedContext { placements, queues, limits, calendar, has_free_commit, now, .. } = *cx;
        let values = self.rows.values();
        let journal = &mut *cx.journal;
        call(
            &mut self.sync,
            &mut sync::SyncContext {
                values,
                placements,
                queues,
                limits,
                calendar,
                journal,
                has_free_commit,
                now,
            },
        )
    }
}
