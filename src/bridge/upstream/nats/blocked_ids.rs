//! Gets a message into a stream that knows its ID, but has not stored it.
//!
//! Such an ID is *blocked*, and the stream responds with `{"seq":0,"duplicate":true}`. A replicated stream of NATS
//! 2.10 blocks an ID for a moment while it replicates another copy, so the first remedy is a pause. But if it
//! was full or has lost its leader meanwhile, the ID stays blocked for the whole duplicate window, and only
//! another one helps. The price: a copy whose replication outlasts the pause is stored twice.
//!
//! The other IDs end in `~1`, `~2` and so on. So a restarted gateway or a second bridge arrives at the one
//! that was stored.

use std::collections::BTreeMap;

use crate::requests::MessageTag;

/// The most messages with a blocked ID: more than the adaptive window and the quarantine hold together.
/// Forgetting one loses nothing, because its IDs are then tried from the first.
const MESSAGES_MAX: usize = 4_096;
/// The most changes of one message's ID on one connection. They follow each other without a pause, so a
/// server that blocks every ID would keep the uplink busy.
pub(super) const CHANGES_PER_CONNECTION_MAX: u32 = 100;

/// What to do with a message whose ID is blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockedIdRemedy {
    /// Resend it with the same ID, after a pause.
    Pause,
    /// Resend it at once. It has its next ID.
    NextId,
    /// End the connection. The next one goes on from this ID.
    Reconnect,
}

/// The unacknowledged messages whose ID was blocked.
#[derive(Debug, Default)]
pub(super) struct BlockedIds {
    messages: BTreeMap<MessageTag, Changes>,
}

/// How often the ID of a message was changed.
#[derive(Debug, Default)]
struct Changes {
    total: u64,
    on_connection: u32,
}

impl BlockedIds {
    /// Records that the present ID of the message `tag` is blocked. `has_waited`: the message has already
    /// had a pause since it was last sent.
    pub(super) fn blocked(&mut self, tag: MessageTag, has_waited: bool) -> BlockedIdRemedy {
        let is_first = !self.messages.contains_key(&tag);
        if is_first && self.messages.len() == MESSAGES_MAX {
            self.messages.pop_first();
        }
        let changes = self.messages.entry(tag).or_default();
        if is_first && !has_waited {
            return BlockedIdRemedy::Pause;
        }
        if changes.on_connection == CHANGES_PER_CONNECTION_MAX {
            return BlockedIdRemedy::Reconnect;
        }
        changes.total += 1;
        changes.on_connection += 1;
        BlockedIdRemedy::NextId
    }

    /// The ID that replaces `id`, which is that of the message `tag`. `None`: it keeps its own.
    pub(super) fn replacement(&self, tag: MessageTag, id: &str) -> Option<String> {
        let changes = self.messages.get(&tag)?.total;
        (changes > 0).then(|| format!("{id}~{changes}"))
    }

    /// Forgets a message that will not be sent again.
    pub(super) fn forget(&mut self, tag: MessageTag) {
        self.messages.remove(&tag);
    }

    pub(super) fn begin_connection(&mut self) {
        for changes in self.messages.values_mut() {
            changes.on_connection = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_that_are_never_acknowledged_make_room_for_newer_ones() {
        let mut ids = BlockedIds::default();
        for tag in 0..=MESSAGES_MAX as u64 {
            ids.blocked(MessageTag(tag), true);
        }
        assert_eq!(ids.replacement(MessageTag(0), "a"), None);
        assert_eq!(ids.blocked(MessageTag(1), false), BlockedIdRemedy::NextId);
        assert_eq!(ids.replacement(MessageTag(1), "b").as_deref(), Some("b~2"));
    }
}
