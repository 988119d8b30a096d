//! QoS 2 messages that a client has sent and not yet released: what makes a repeated PUBLISH harmless.
//!
//! Bound: one entry for each packet identifier.

use hashbrown::HashMap;
use tidegate_model::api::ReplyTag;

use crate::journal::{Journal, Moment, Place};

/// A message that was received and not released.
#[derive(Clone, Copy, Debug)]
pub struct Received {
    /// Its repetition may be answered from then on.
    at: Moment,
    /// Its row, if it was acknowledged before that is durable.
    pub row: Option<Place>,
    /// It has a row.
    pub is_written: bool,
}

/// The set of identifiers received and unreleased.
#[derive(Debug, Default)]
pub struct Inbound {
    /// `None`: nothing was received; most sessions never get a QoS 2 message.
    tags: Option<Box<HashMap<ReplyTag, Received>>>,
}

impl Inbound {
    /// When the message `tag` is durable, if it was received.
    #[must_use]
    pub fn durable_at(&self, tag: ReplyTag) -> Option<Moment> {
        self.tags.as_ref()?.get(&tag).map(|received| received.at)
    }

    /// The message `tag` was received; it is durable `at` that moment.
    pub fn insert(&mut self, tag: ReplyTag, at: Moment) {
        self.tags.get_or_insert_default().insert(tag, Received { at, row: None, is_written: true });
    }

    /// The message `tag` was received and is acknowledged at once, though its `row` is not durable. Without
    /// `is_written` it has none.
    pub fn insert_early(&mut self, tag: ReplyTag, row: Option<Place>, is_written: bool) {
        self.tags.get_or_insert_default().insert(tag, Received { at: Moment::PAST, row, is_written });
    }

    /// The message `tag` is released; `None` when it was not known.
    pub fn release(&mut self, tag: ReplyTag) -> Option<Received> {
        let tags = self.tags.as_mut()?;
        let known = tags.remove(&tag);
        if tags.is_empty() && tags.capacity() > IDLE_CAPACITY_MAX {
            self.tags = None;
        }
        known
    }

    /// All identifiers, in ascending order.
    #[must_use]
    pub fn tags(&self) -> Vec<ReplyTag> {
        self.sorted(|_| true)
    }

    /// The identifiers of messages that are durable, in ascending order: those whose repetition may be
    /// answered at once.
    #[must_use]
    pub fn durable_tags(&self, journal: &Journal) -> Vec<ReplyTag> {
        self.sorted(|at| journal.is_durable(at))
    }

    fn sorted(&self, wanted: impl Fn(Moment) -> bool) -> Vec<ReplyTag> {
        let entries = self.tags.iter().flat_map(|tags| tags.iter());
        let mut tags: Vec<ReplyTag> =
            entries.filter(|(_, known)| wanted(known.at)).map(|(tag, _)| *tag).collect();
        tags.sort_unstable();
        tags
    }

    /// How many.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tags.as_ref().map_or(0, |tags| tags.len())
    }
}

/// Places that an empty set may keep allocated.
const IDLE_CAPACITY_MAX: usize = 32;
