//! When a gateway and its central broker may retain different values.
//!
//! A *change* is a value or a deletion, and has the number of its message. A fault excuses the change that it
//! can have taken. The next value that arrives on the topic ends the excuse. A deletion ends none, because
//! nothing shows which one has arrived.

use super::model::{self, Kind, Message, Model};
use super::setup::Unpacker;
use super::world::World;
use crate::kit::mqtt::Publish;

impl Model {
    /// Whether the two sides may differ on this topic of the central broker.
    pub fn may_differ(&self, topic: &str) -> bool {
        let Some(excused) = self.excused_values.get(topic) else { return false };
        let mut later = self.changes(topic).filter(|(number, _)| number > excused);
        !later.any(|(_, value)| value.is_retained && value.arrived_at.is_some())
    }

    /// The central broker may lack these changes.
    pub fn excuse_changes(&mut self, numbers: impl IntoIterator<Item = usize>) {
        for number in numbers {
            let newest = self.excused_values.entry(self.messages[number].remote_topic()).or_default();
            *newest = number.max(*newest);
        }
    }

    /// The central broker may lack every change that was sent by this time.
    pub fn excuse_changes_until(&mut self, time: u64) {
        for number in 0..self.messages.len() {
            if self.messages[number].sent_at.is_some_and(|at| at <= time) {
                self.excuse_changes([number]);
            }
        }
    }

    /// The change with this payload. An empty one is taken for the newest deletion.
    pub fn change_of(&self, topic: &str, payload: &[u8]) -> Option<usize> {
        if !payload.is_empty() {
            return model::number(payload);
        }
        self.changes(topic).rfind(|(_, change)| change.kind == Kind::Deletion).map(|(number, _)| number)
    }

    /// The changes that were sent on a topic, oldest first.
    fn changes(&self, topic: &str) -> impl DoubleEndedIterator<Item = (usize, &Message)> {
        self.messages.iter().enumerate().filter(move |(_, message)| {
            matches!(message.kind, Kind::State | Kind::Deletion)
                && message.sent_at.is_some()
                && message.remote_topic() == topic
        })
    }
}

impl World {
    /// The central broker has taken `publish`. packs-details.md: a restored unpacker resends the values that came
    /// without a pack, and so undoes the changes between its backup and the restore.
    pub fn excuse_restored_value(&mut self, publish: &Publish) {
        let Some(number) = model::number(&publish.payload) else { return };
        let value = &mut self.model.messages[number];
        value.came_singly |=
            self.setup.unpacker == Some(Unpacker::Central) && self.sites[value.site].bridge.pack.is_none();

        let Some(replaced_at) = self.store_replaced_at else { return };
        // A real central broker shows a message only to its consumer, which does not see RETAIN.
        let may_be_retained = publish.retain || self.scripted.is_empty();
        if value.came_singly && may_be_retained && value.arrived_at.is_some_and(|at| at < replaced_at) {
            let undone =
                self.model.changes(&publish.topic).rfind(|(_, change)| change.sent_at <= Some(replaced_at));
            self.model.excuse_changes(undone.map(|(number, _)| number));
        }
    }

    /// The central broker has taken `publish`. packs.md: without receipts, an older change that was with the
    /// unpacker when `pack` was turned off can replace a newer one.
    pub fn excuse_replaced_change(&mut self, publish: &Publish) {
        if self.sites.iter().all(|site| site.packed_until.is_none()) {
            return;
        }
        let number = model::number(&publish.payload);
        let may_be_packed = self.model.changes(&publish.topic).any(|(own, change)| {
            let is_this = number.map_or(change.kind == Kind::Deletion, |number| number == own);
            is_this && change.sent_at <= self.sites[change.site].packed_until
        });
        if may_be_packed {
            let newest = self.model.changes(&publish.topic).next_back().map(|(number, _)| number);
            self.model.excuse_changes(newest);
        }
    }
}
