//! Checks the [`RetainedDemand`] of a transaction against the limits of retained messages.
//!
//! Its messages are tried in their order, as [`publish`](RetainedMessages::publish) will treat them. The messages of a large
//! commit are published over many turns, so the room that they still need is reserved meanwhile.

use tidegate_model::bridge::placement::fnv;
use tidegate_model::{Message, topic};

use super::table::RetainedTable;
use super::{RetainPolicy, RetainedMessages};
use crate::state::demand::{RetainedDemand, TableGrowth};
use crate::state::origin::{MessageOrigin, NotRetained};

impl RetainedMessages {
    /// Adds a message to `demand`, unless it would be rejected behind the messages that are there already.
    pub(crate) fn add_to_demand(
        &self,
        demand: &mut RetainedDemand,
        message: &Message,
        origin: MessageOrigin<'_>,
        policy: RetainPolicy,
    ) -> Result<(), NotRetained> {
        if !message.retain() || topic::is_queue(message.topic()) {
            return Ok(());
        }

        let topic = fnv(message.topic_bytes());
        let present = || self.get(message.topic()).map_or(0, RetainedTable::cost);
        let before = demand.cost_of(topic).unwrap_or_else(present);
        if message.payload().is_empty() {
            demand.change(topic, before, 0);
            return Ok(());
        }

        let after = RetainedTable::cost(message);
        let growth = demand.growth().with(before, after);
        let is_within_limits = after <= before || self.table().allows(growth, before == 0);
        let obstacle = if !is_within_limits || (policy.is_stored && self.is_too_large(message)) {
            Some(NotRetained::Limit)
        } else {
            (policy.is_stored && policy.store_is_full).then_some(NotRetained::StoreFull)
        };

        match obstacle {
            Some(cause) if origin.is_rejected_if_not_retained(message.qos(), cause) => return Err(cause),
            // Count a message that cannot be retained as a deletion, since it deletes the topic's older value.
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
    pub(crate) fn level(&self) -> TableGrowth {
        TableGrowth {
            topics: self.table().counted_messages() as i64,
            bytes: self.table().counted_bytes() as i64,
        }
    }

    /// Keeps the room for these `needs` from all messages, in place of what was reserved before.
    pub(crate) fn reserve(&mut self, needs: impl IntoIterator<Item = TableGrowth>) {
        let none = TableGrowth::default();
        self.rows.reserve(needs.into_iter().fold(none, |sum, need| sum + need.max(none)));
    }

    /// Whether a large commit has reserved room, which it may not use up.
    pub(crate) fn has_reserved_room(&self) -> bool {
        self.table().reserved.topics > 0 || self.table().reserved.bytes > 0
    }

    /// Whether the limits still have the room that `demand` has found.
    pub(crate) fn has_room_for(&self, demand: &RetainedDemand) -> bool {
        demand.fits(|growth, is_new_topic| self.table().allows(growth, is_new_topic))
    }
}
