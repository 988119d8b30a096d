//! Packs in the window. Each is one entry, from its placeholder to its ack or the end of its connection.

use tidegate_model::Message;

use super::Window;
use crate::requests::MessageTag;

impl Window {
    /// Stores the newly built `pack` in the empty entry that has reserved its turn and is in flight with this
    /// tag, and adds its size to the bytes in flight.
    pub(crate) fn fill_placeholder(&mut self, tag: MessageTag, pack: Message) {
        let Some(entry) = self.sent_mut(tag) else { return };
        debug_assert!(entry.is_pack && entry.message.payload().is_empty(), "I6: a pack replaces no delivery");
        let added = u64::from(pack.size() - entry.message.size());
        entry.flight.bytes += added;
        entry.message = pack;
        self.in_flight_bytes += added;
    }

    /// Whether the message in flight with this tag is a pack.
    pub(crate) fn is_pack(&self, tag: MessageTag) -> bool {
        self.sent(tag).is_some_and(|entry| entry.is_pack)
    }

    /// The number of packs that wait for the central broker's acknowledgement.
    pub(crate) fn packs_in_flight(&self) -> usize {
        self.slots.iter().flatten().filter(|entry| entry.is_pack && entry.is_in_flight).count()
    }

    /// Removes the packs in flight when the connection has ended. Their messages are packed anew.
    pub(crate) fn remove_packs_in_flight(&mut self) {
        for tag in self.tags(|entry| entry.is_pack && entry.is_in_flight) {
            self.remove(tag);
        }
    }
}
