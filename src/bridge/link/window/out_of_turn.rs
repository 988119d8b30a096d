//! Deliveries that are sent out of turn, as [probes](crate::link::subscribers). All others keep their order.

use tidegate_model::Priority;

use super::{Entry, Overtaker, SPREAD_MAX, Window};
use crate::requests::MessageTag;

impl Window {
    /// The tag of the oldest delivery of this priority on this topic, if it may be sent now. Deliveries that
    /// are suspended after repeated failures are ignored.
    pub(crate) fn oldest_on(&mut self, priority: Priority, topic: &str) -> Option<MessageTag> {
        let is_on = |entry: &Entry| {
            entry.priority == priority && !entry.state.is_suspended() && entry.message.topic() == topic
        };
        let index = match self.slots.iter().position(|slot| slot.as_ref().is_some_and(is_on)) {
            Some(index) => index,
            None => {
                // Give slots, and so tags, to this new delivery and all before it in its priority, to keep their
                // order.
                let before = self.fresh.iter().filter(|entry| entry.priority == priority).position(is_on)?;
                let index = Some(self.slots.len() + before).filter(|index| (*index as u64) < SPREAD_MAX)?;
                for _ in 0..=before {
                    self.slots.push_back(self.fresh.take_of(priority));
                }
                index
            }
        };
        let position = self.base + index as u64;
        self.slot(position).filter(|entry| !self.must_wait(entry)).map(|_| MessageTag(position))
    }

    /// Selects the delivery that [`oldest_on`](Self::oldest_on) has found to be sent next, and returns it if
    /// it fits into the window.
    pub(crate) fn peek_at(&mut self, tag: MessageTag) -> Option<&Entry> {
        self.overtaker = Some(Overtaker::Chosen(tag.0));
        self.slot(tag.0).filter(|entry| self.has_room_for(entry))
    }
}
