//! Which dead letters are [leftovers](super::leftovers).
//!
//! Those of rejected messages are *expendable*; failed jobs and dead packs never are. A bridge's dead letter is
//! *unconfirmed* until a central broker has accepted a later message, and only then becomes expendable. So a central
//! ACL that denies everything stops the site, and deletes nothing. The policy `drops_unconfirmed_dead_letters`
//! waives that confirmation.
//!
//! ```text
//! dead-letters/ queue u32 BE -> 1 | confirmed_below | expendable_bytes | unconfirmed_bytes, as varints
//! ```
//!
//! Bound: one entry and one row of [`RowSpace::Broker`] for each dead-letter queue.

use std::collections::BTreeMap;

use tidegate_model::limits::DURABLE_SUBSCRIPTION_PREFIX;
use tidegate_model::message::dead_letter::{ORIGIN, REASON};
use tidegate_model::storage::RowSpace;
use tidegate_model::topic::QUEUE_PREFIX;
use tidegate_model::varint::{put_varint, take_varint};
use tidegate_model::{Message, QueueId, Seq};

use crate::core::named::dead_letters::{DeadLetterReason, property};
use crate::state::journal::Journal;
use crate::state::queue::Queue;
use crate::state::queue::group::table::Groups;
use crate::state::queue::table::Queues;

const ROW_PREFIX: &[u8] = b"dead-letters/";
const ROW_VERSION: u8 = 1;

/// Who has rejected the message of a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RejectedBy {
    CentralBroker,
    /// A durable subscription, or the gateway itself.
    Site,
}

/// What is known of the messages in each dead-letter queue.
#[derive(Debug, Default)]
pub(crate) struct DeadLetterTallies {
    tallies: BTreeMap<QueueId, Tally>,
    has_unconfirmed: bool,
    drops_unconfirmed: bool,
}

/// The sizes are upper bounds: consumers and operators take dead letters without telling which.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    /// The queue's tail when a central broker last confirmed its dead letters.
    confirmed_below: Seq,
    expendable_bytes: u64,
    unconfirmed_bytes: u64,
    /// No waiting dead letter below this number is expendable. It is not stored.
    checked_below: Seq,
}

impl RejectedBy {
    /// `None`: the dead letter is a failed job, a dead pack, or something else that is never dropped.
    pub(super) fn of(letter: &Message, groups: &Groups) -> Option<Self> {
        let reason = property(letter, REASON)?;
        if reason == DeadLetterReason::Poison.text() {
            return Some(Self::CentralBroker);
        }

        // Check that no named queue has this name, since one may be called like a durable subscription.
        let is_subscription = |origin: &str| {
            origin.starts_with(DURABLE_SUBSCRIPTION_PREFIX)
                && !groups.by_name().contains_key(&*format!("{QUEUE_PREFIX}{origin}"))
        };
        (reason == DeadLetterReason::Topic.text() || property(letter, ORIGIN).is_some_and(is_subscription))
            .then_some(Self::Site)
    }
}

impl DeadLetterTallies {
    pub(super) fn new(drops_unconfirmed: bool) -> Self {
        Self { drops_unconfirmed, ..Self::default() }
    }

    /// Whether the queue has got dead letters.
    pub(super) fn has(&self, queue: &Queue) -> bool {
        self.tally(queue).is_some()
    }

    #[inline]
    pub(crate) fn has_unconfirmed(&self) -> bool {
        self.has_unconfirmed
    }

    /// The size of the queue's dead letters that may be dropped.
    pub(super) fn expendable_bytes(&self, queue: &Queue) -> u64 {
        let Some(tally) = self.tally(queue) else { return 0 };
        let unconfirmed_bytes = if self.drops_unconfirmed { tally.unconfirmed_bytes } else { 0 };
        (tally.expendable_bytes + unconfirmed_bytes).min(queue.bytes())
    }

    /// Whether the dead letter with the number `seq` may be dropped.
    pub(super) fn is_expendable(&self, queue: &Queue, seq: Seq, by: RejectedBy) -> bool {
        self.needs_no_confirmation(by) || self.tally(queue).is_some_and(|tally| seq < tally.confirmed_below)
    }

    pub(super) fn needs_no_confirmation(&self, by: RejectedBy) -> bool {
        by == RejectedBy::Site || self.drops_unconfirmed
    }

    /// Counts a dead letter of `size` bytes that is about to join the queue.
    pub(super) fn record_new(
        &mut self,
        queue: &Queue,
        size: u32,
        by: Option<RejectedBy>,
        journal: &mut Journal,
    ) {
        let Some(id) = queue.id() else { return };
        let tally = self.tallies.entry(id).or_default();
        tally.expendable_bytes = tally.expendable_bytes.min(queue.bytes());
        tally.unconfirmed_bytes = tally.unconfirmed_bytes.min(queue.bytes());
        match by {
            Some(RejectedBy::Site) => tally.expendable_bytes += u64::from(size),
            Some(RejectedBy::CentralBroker) => tally.unconfirmed_bytes += u64::from(size),
            None => {}
        }
        self.has_unconfirmed |= tally.unconfirmed_bytes > 0;
        tally.store(id, journal);
    }

    /// Makes the bridges' dead letters expendable, because a central broker has accepted a message.
    #[cold]
    pub(crate) fn confirm(&mut self, queues: &Queues, journal: &mut Journal) {
        self.has_unconfirmed = false;
        for (id, tally) in self.tallies.iter_mut().filter(|(_, tally)| tally.unconfirmed_bytes > 0) {
            let Some(&key) = queues.by_id().get(id) else { continue };
            tally.checked_below = tally.checked_below.min(tally.confirmed_below);
            tally.confirmed_below = queues[key].tail();
            tally.expendable_bytes += std::mem::take(&mut tally.unconfirmed_bytes);
            tally.store(*id, journal);
        }
    }

    /// The number from which to look for expendable dead letters in the queue.
    pub(super) fn checked_below(&self, queue: &Queue) -> Seq {
        self.tally(queue).map_or(0, |tally| tally.checked_below)
    }

    /// Records that a search has dropped `dropped_bytes`, and has left no expendable dead letter below `seq`.
    pub(super) fn record_search(
        &mut self,
        queue: &Queue,
        seq: Seq,
        dropped_bytes: u64,
        journal: &mut Journal,
    ) {
        let Some((id, tally)) = queue.id().and_then(|id| Some((id, self.tallies.get_mut(&id)?))) else {
            return;
        };
        let before = (tally.expendable_bytes, tally.unconfirmed_bytes);
        if self.drops_unconfirmed {
            tally.expendable_bytes += std::mem::take(&mut tally.unconfirmed_bytes);
        }

        tally.checked_below = seq;
        tally.expendable_bytes = tally.expendable_bytes.saturating_sub(dropped_bytes);
        if seq >= queue.tail() {
            tally.expendable_bytes = 0;
        }
        if (tally.expendable_bytes, tally.unconfirmed_bytes) != before {
            tally.store(id, journal);
        }
    }

    /// Forgets a queue that is removed.
    pub(super) fn forget(&mut self, id: QueueId, journal: &mut Journal) {
        if self.tallies.remove(&id).is_some() {
            journal.delete(RowSpace::Broker, row_key(id));
        }
    }

    /// Restores a row of [`RowSpace::Broker`]. Ignores other kinds of rows, and rows of a newer version.
    pub(super) fn restore(&mut self, key: &[u8], value: &[u8], queues: &Queues, journal: &mut Journal) {
        let Some(id) = key.strip_prefix(ROW_PREFIX).and_then(|id| id.try_into().ok()) else { return };
        let id = QueueId(u32::from_be_bytes(id));
        let Some(&queue) = queues.by_id().get(&id) else {
            return journal.delete_leftover(RowSpace::Broker, key.into());
        };
        let Some(mut tally) = Tally::decode(value) else { return };

        // Clamp to the queue's tail: damage may have cost the newest messages, whose numbers are then used again.
        tally.confirmed_below = tally.confirmed_below.min(queues[queue].tail());
        self.has_unconfirmed |= tally.unconfirmed_bytes > 0;
        self.tallies.insert(id, tally);
    }

    /// Counts all messages of a restored dead-letter queue as unconfirmed if it has no row, as after an upgrade.
    pub(crate) fn restore_uncounted(&mut self, queue: &Queue) {
        if let Some(id) = queue.id()
            && queue.messages() > 0
            && !self.has(queue)
        {
            self.tallies.insert(id, Tally { unconfirmed_bytes: queue.bytes(), ..Tally::default() });
            self.has_unconfirmed = true;
        }
    }

    fn tally(&self, queue: &Queue) -> Option<&Tally> {
        self.tallies.get(&queue.id()?)
    }
}

impl Tally {
    fn store(&self, id: QueueId, journal: &mut Journal) {
        let mut value = vec![ROW_VERSION];
        for number in [self.confirmed_below, self.expendable_bytes, self.unconfirmed_bytes] {
            put_varint(&mut value, number);
        }
        journal.put(RowSpace::Broker, row_key(id), value.into());
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let mut rest = value.strip_prefix(&[ROW_VERSION])?;
        Some(Self {
            confirmed_below: take_varint(&mut rest)?,
            expendable_bytes: take_varint(&mut rest)?,
            unconfirmed_bytes: take_varint(&mut rest)?,
            checked_below: 0,
        })
    }
}

fn row_key(id: QueueId) -> Box<[u8]> {
    [ROW_PREFIX, &id.0.to_be_bytes()].concat().into()
}
