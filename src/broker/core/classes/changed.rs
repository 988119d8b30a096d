//! Rules that have changed since messages were stored: what a session has on the disk then comes before what
//! it gets in memory alone, since it may be of the same topics.
//!
//! The store keeps a hash of the rules under which everything in sessions' queues was stored. At a start with
//! other rules each session that has messages gets those first, and the hash says that they are mixed, until
//! a start finds no messages.

use tidegate_model::bridge::placement::fnv;
use tidegate_model::storage::{Row, RowSpace};

use super::{DurabilityClasses, is_memory_rule};
use crate::state::journal::Journal;
use crate::state::queue::table::Queues;
use crate::state::retained::RetainedMessages;
use crate::state::router::Router;
use crate::state::session::table::Sessions;

/// The most retained messages that one lookup returns while stored values of `memory` topics are deleted.
const SLICE_MESSAGES_MAX: usize = 128;

/// The key of the row with the hash of the topic rules under which the queued messages were stored.
const KEY: &[u8] = b"memory-topics";

/// Stored in place of the hash of the topic rules while the queues contain messages from earlier rules.
const MIXED: u64 = 0;

impl DurabilityClasses {
    /// Keeps messages in order if the topic rules have changed since the previous run, whose hash is
    /// `stored`: each session then delivers its stored messages before those of `memory` topics. Call it
    /// after recovery.
    pub(crate) fn compare_rules(
        &self,
        stored: Option<u64>,
        sessions: &mut Sessions,
        queues: &Queues,
        journal: &mut Journal,
    ) {
        let mut rules_hash = match self.rules_hash() {
            rules_hash if rules_hash == stored => return,
            None => return journal.delete(RowSpace::Broker, KEY.into()),
            Some(rules_hash) => rules_hash,
        };
        for (_, session) in sessions.iter_mut() {
            let queue = &queues[session.queue()];
            if queue.messages() > 0 {
                session.deliver_stored_first(queue.tail());
                rules_hash = MIXED;
            }
        }
        journal.put_with_next(RowSpace::Broker, KEY.into(), rules_hash.to_le_bytes().into());
    }

    /// Deletes from the store the retained values of topics that now have the durability `memory`. The values
    /// stay in memory until this process ends.
    pub(crate) fn forget_stored_values(
        &self,
        values: &RetainedMessages,
        router: &mut Router,
        journal: &mut Journal,
    ) {
        for rule in self.rules.iter().filter(|rule| is_memory_rule(rule)) {
            let mut after: Option<Box<str>> = None;
            loop {
                let slice = values.matching_after(&rule.filter, after.as_deref(), SLICE_MESSAGES_MAX);
                for message in &slice.messages {
                    if self.storage_of(message.topic(), router).in_memory {
                        journal.delete_leftover(RowSpace::Retained, message.topic_bytes().into());
                    }
                }
                after = slice.resume;
                if after.is_none() {
                    break;
                }
            }
        }
    }

    /// A hash of the topic rules that changes with the choice of `memory` topics. `None`: no rule has that
    /// durability.
    fn rules_hash(&self) -> Option<u64> {
        let text =
            self.rules.iter().flat_map(|rule| rule.filter.bytes().chain([0, is_memory_rule(rule).into()]));
        self.rules.iter().any(is_memory_rule).then(|| fnv(&text.collect::<Vec<u8>>()).max(MIXED + 1))
    }
}

/// Finds the hash of the previous run's topic rules among the store's rows.
pub(crate) fn stored_rules_hash(rows: &[Row]) -> Option<u64> {
    let row = rows.iter().find(|(space, key, _)| *space == RowSpace::Broker && **key == *KEY);
    row.and_then(|(_, _, value)| Some(u64::from_le_bytes((**value).try_into().ok()?)))
}
