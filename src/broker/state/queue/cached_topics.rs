//! An index of the topics at the front of a cache. It saves a search for each QoS 0 message that passes a backlog.
//!
//! Invariant: the index has the topic of each cached message below `indexed_to`. It may also have topics that have left.
//!
//! Bound: one hash for each topic, and at most [`HASHES_PER_ENTRY_MAX`] for each entry of the cache.

use std::collections::VecDeque;
use std::hash::BuildHasher;

use hashbrown::HashSet;
use tidegate_model::{Message, Seq};

use super::cache::QueueEntry;

const HASHES_PER_ENTRY_MAX: usize = 2;

/// Call [`last_of_topic`](Self::last_of_topic) with the same cache each time. Drop the index when an entry joins that
/// cache other than at its end, and when it [`is_outdated`](Self::is_outdated).
#[derive(Debug, Default)]
pub(super) struct CachedTopics {
    hashes: HashSet<u32>,
    indexed_to: Seq,
}

impl CachedTopics {
    /// The position of the last entry with the topic of `message`, among the first `reach` of `entries`.
    pub(super) fn last_of_topic(
        &mut self,
        entries: &VecDeque<QueueEntry>,
        reach: usize,
        message: &Message,
    ) -> Option<usize> {
        let mut front = entries.range(..reach.min(entries.len()));
        let end = front.clone().next_back()?.seq + 1;
        let indexed_to = self.indexed_to;
        for entry in front.clone().rev().take_while(|entry| entry.seq >= indexed_to) {
            self.hashes.insert(self.hash(&entry.message));
        }
        self.indexed_to = indexed_to.max(end);

        if !self.hashes.contains(&self.hash(message)) {
            return None;
        }
        let found = front.rposition(|entry| entry.message.topic_bytes() == message.topic_bytes());
        // Start anew after a search in vain, or a stream on a topic that has left would search each time.
        if found.is_none() {
            *self = Self::default();
        }
        found
    }

    /// Whether most of the index is of messages that have left a cache with this many `entries`.
    pub(super) fn is_outdated(&self, entries: usize) -> bool {
        self.hashes.len() >= entries * HASHES_PER_ENTRY_MAX
    }

    fn hash(&self, message: &Message) -> u32 {
        self.hashes.hasher().hash_one(message.topic_bytes()) as u32
    }
}
