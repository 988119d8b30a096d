//! QoS 2 messages that a client has sent and not yet released: what makes a repeated PUBLISH harmless.
//!
//! Bounds: one entry for each packet identifier, and a fair part of the pool.

use hashbrown::HashMap;
use tidegate_model::memory::{Charge, Pool};
use tidegate_model::{ReplyTag, SharedSort};

use crate::state::journal::{CommitPoint, Journal, OpIndex};

/// A message that was received and not released.
#[derive(Clone, Copy, Debug)]
pub struct UnreleasedMessage {
    /// The commit point from which a repeated PUBLISH may be acknowledged.
    at: CommitPoint,
    /// The position of the row in the journal, if the message was acknowledged before that row was durable.
    pub row: Option<OpIndex>,
    /// Whether the packet identifier has a row in the store.
    pub is_written: bool,
}

/// The set of identifiers received and unreleased.
#[derive(Debug)]
pub struct UnreleasedMessages {
    /// `None`: nothing was received; most sessions never get a QoS 2 message.
    tags: Option<Box<HashMap<ReplyTag, UnreleasedMessage>>>,
    charge: Charge,
}

/// The bytes charged for a table of `capacity` identifiers, including their entries in the connection's
/// table.
fn table_bytes(capacity: usize) -> usize {
    128 + capacity * (size_of::<(ReplyTag, UnreleasedMessage)>() * 8 / 7 + 16)
}

impl UnreleasedMessages {
    /// An empty set that counts against `pool`.
    pub fn new(pool: &Pool) -> Self {
        Self { tags: None, charge: pool.charge() }
    }

    /// Whether one more identifier fits, or the table may grow for it.
    pub fn has_room(&self) -> bool {
        let (len, capacity) = self.tags.as_ref().map_or((0, 0), |tags| (tags.len(), tags.capacity()));
        len < capacity || self.charge.pool().has_fair_room(table_bytes(2 * len + 4))
    }

    fn put(&mut self, tag: ReplyTag, received: UnreleasedMessage) {
        let tags = self.tags.get_or_insert_default();
        tags.insert(tag, received);
        // Never lower the charge here: removals reduce the map's reported capacity for a while, but free no memory.
        self.charge.set(self.charge.bytes().max(table_bytes(tags.capacity())));
    }

    /// When the message `tag` is durable, if it was received.
    pub(crate) fn durable_at(&self, tag: ReplyTag) -> Option<CommitPoint> {
        self.tags.as_ref()?.get(&tag).map(|received| received.at)
    }

    /// Remembers the message `tag`, which is durable at the commit point `at`.
    pub fn insert(&mut self, tag: ReplyTag, at: CommitPoint) {
        self.put(tag, UnreleasedMessage { at, row: None, is_written: true });
    }

    /// Remembers the message `tag`, which is acknowledged before its `row` is durable. Without `is_written`
    /// it has no row.
    pub(crate) fn insert_early(&mut self, tag: ReplyTag, row: Option<OpIndex>, is_written: bool) {
        self.put(tag, UnreleasedMessage { at: CommitPoint::PAST, row, is_written });
    }

    /// Forgets the message `tag`. Returns `None` if it was unknown.
    pub fn release(&mut self, tag: ReplyTag) -> Option<UnreleasedMessage> {
        let tags = self.tags.as_mut()?;
        let known = tags.remove(&tag);
        let may_idle =
            self.charge.bytes() <= table_bytes(IDLE_CAPACITY_MAX) && self.charge.pool().has_room_above(0, 2);
        if tags.is_empty() && !may_idle {
            self.tags = None;
            self.charge.set(0);
        }
        known
    }

    /// All identifiers, in ascending order.
    pub fn tags(&self) -> Vec<ReplyTag> {
        self.sorted(|_| true)
    }

    /// The identifiers of messages that are durable, in ascending order: those whose repetition may be
    /// acknowledged at once.
    pub(crate) fn durable_tags(&self, journal: &Journal) -> Vec<ReplyTag> {
        self.sorted(|at| journal.is_durable(at))
    }

    fn sorted(&self, wanted: impl Fn(CommitPoint) -> bool) -> Vec<ReplyTag> {
        let entries = self.tags.iter().flat_map(|tags| tags.iter());
        let mut tags: Vec<ReplyTag> =
            entries.filter(|(_, known)| wanted(known.at)).map(|(tag, _)| *tag).collect();
        tags.shared_sort();
        tags
    }

    pub fn len(&self) -> usize {
        self.tags.as_ref().map_or(0, |tags| tags.len())
    }
}

/// The largest capacity that an empty set may keep allocated.
const IDLE_CAPACITY_MAX: usize = 32;
