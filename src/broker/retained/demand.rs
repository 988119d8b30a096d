//! What a transaction asks of the limits of retained messages.
//!
//! Its messages are tried in their order, as [`publish`](Retained::publish) will treat them, on a record of what
//! the earlier ones have changed. The messages of a large commit are published over many turns, so the room that
//! they still need is reserved meanwhile.
//!
//! Bound: one entry for each topic, as far as the caller has memory for it. A topic without an entry counts again
//! with each message that makes it grow, so the demand is then too high rather than too low.

use std::collections::BTreeMap;

use tidegate_model::link::placement::fnv;
use tidegate_model::{Message, topic};

use super::table::{Growth, RetainedTable};
use super::{Policy, Retained};
use crate::origin::{MessageOrigin, NotRetained};

/// The memory of one entry, in a tree whose nodes may be half empty.
const ENTRY_BYTES: u64 = 2 * size_of::<(u64, u64)>() as u64;

/// The changes that some messages would make to the retained ones.
#[derive(Debug, Default)]
pub(crate) struct RetainedDemand {
    /// The memory of each changed topic's message, by the hash of the topic. 0 for a deletion.
    costs: BTreeMap<u64, u64>,
    growth: Growth,
    /// The most growth at which a message must still be retained: on a new topic, and on one that has a message.
    for_new_topics: Option<Growth>,
    for_replacements: Option<Growth>,
    /// The bytes that `costs` may take.
    memory_max: u64,
}

impl RetainedDemand {
    /// The bytes of memory that this takes.
    pub(crate) fn memory(&self) -> u64 {
        self.costs.len() as u64 * ENTRY_BYTES
    }

    /// Allows this to take `bytes` more memory than it does now.
    pub(crate) fn allow_memory(&mut self, bytes: u64) {
        self.memory_max = self.memory().saturating_add(bytes);
    }

    /// The most by which the retained messages have grown when one must be retained. `None`: none needs room.
    pub(crate) fn peak(&self) -> Option<Growth> {
        self.for_new_topics.into_iter().chain(self.for_replacements).reduce(Growth::max)
    }

    /// Records that a message must be retained at this `growth`.
    fn require(&mut self, growth: Growth, is_new_topic: bool) {
        let peak = if is_new_topic { &mut self.for_new_topics } else { &mut self.for_replacements };
        *peak = Some(peak.unwrap_or(growth).max(growth));
    }

    /// Records that the memory of a topic's message changes from `before` to `after`.
    fn change(&mut self, topic: u64, before: u64, after: u64) {
        let is_remembered = self.costs.contains_key(&topic) || self.memory() + ENTRY_BYTES <= self.memory_max;
        if is_remembered {
            self.costs.insert(topic, after);
        }
        if is_remembered || after > before {
            self.growth = self.growth.with(before, after);
        }
    }
}

impl Retained {
    /// Adds a message to `demand`, unless it would be rejected behind the messages that are there already.
    pub(crate) fn add_to_demand(
        &self,
        demand: &mut RetainedDemand,
        message: &Message,
        origin: MessageOrigin<'_>,
        policy: Policy,
    ) -> Result<(), NotRetained> {
        if !message.retain() || topic::is_queue(message.topic()) {
            return Ok(());
        }

        let topic = fnv(message.topic_bytes());
        let present = || self.get(message.topic()).map_or(0, RetainedTable::cost);
        let before = demand.costs.get(&topic).copied().unwrap_or_else(present);
        if message.payload().is_empty() {
            demand.change(topic, before, 0);
            return Ok(());
        }

        let after = RetainedTable::cost(message);
        let growth = demand.growth.with(before, after);
        let is_within_limits = after <= before || self.table().allows(growth, before == 0);
        let obstacle = if !is_within_limits || (policy.is_stored && self.is_too_large(message)) {
            Some(NotRetained::Limit)
        } else {
            (policy.is_stored && policy.store_is_full).then_some(NotRetained::StoreFull)
        };

        match obstacle {
            Some(cause) if origin.is_rejected_if_not_retained(message.qos(), cause) => return Err(cause),
            // The topic's older message is deleted.
            Some(_) => demand.change(topic, before, 0),
            None => {
                if after > before && origin.is_rejected_if_not_retained(message.qos(), NotRetained::Limit) {
                    demand.require(growth, before == 0);
                }
                demand.change(topic, before, after);
            }
        }
        Ok(())
    }

    /// What counts against the limits now, as the growth of an empty table.
    pub(crate) fn level(&self) -> Growth {
        Growth { topics: self.table().counted_messages() as i64, bytes: self.table().counted_bytes() as i64 }
    }

    /// Keeps the room for these `needs` from all messages, in place of what was reserved before.
    pub(crate) fn reserve(&mut self, needs: impl IntoIterator<Item = Growth>) {
        let none = Growth::default();
        self.rows.reserve(needs.into_iter().fold(none, |sum, need| sum + need.max(none)));
    }

    /// Whether a large commit holds room, which it may not use up.
    pub(crate) fn has_reserved_room(&self) -> bool {
        self.table().reserved.topics > 0 || self.table().reserved.bytes > 0
    }

    /// Whether the limits still have the room that `demand` has found.
    pub(crate) fn has_room_for(&self, demand: &RetainedDemand) -> bool {
        demand.for_new_topics.is_none_or(|growth| self.table().allows(growth, true))
            && demand.for_replacements.is_none_or(|growth| self.table().allows(growth, false))
    }
}
