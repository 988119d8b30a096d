//! Decides whether a rejected message becomes a dead letter or is dropped.
//!
//! Dead letters may take half of the disk. Once they do, a message that arrives from then on and is rejected is
//! dropped. Otherwise one forbidden topic, or a program that uses NACK as a filter, would stop all other traffic.
//! Two exceptions keep a passing fault from deleting messages:
//!
//! - An older message is kept, because a backlog that turns into dead letters needs no further room.
//! - What a central broker rejects is kept while nothing gets through, because its ACL is then probably wrong.
//!
//! A bridge of a mosquitto.conf makes neither exception. Mosquitto keeps no rejected message, so its users may use
//! the central ACL as a filter.
//!
//! Bound: one entry for each dead-letter queue of the configuration. Nothing is stored, so after a restart all
//! queued messages count as older.

use std::collections::BTreeMap;
use std::time::Duration;

use tidegate_model::Wall;

/// Messages count as getting through for this long after a central broker has accepted one.
const PASSING_TIME: Duration = Duration::from_secs(3600);

/// Who has rejected a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RejectedBy {
    CentralBroker {
        /// The size of the rejected messages that stay in the bridge's queue, because the dead-letter queue is at
        /// a limit of its own. They count as dead letters, or they would fill the disk.
        waiting_bytes: u64,
    },
    /// A local consumer, or the gateway itself.
    Site,
}

#[derive(Debug, Default)]
pub(crate) struct DeadLetterRoom {
    /// For each dead-letter queue, when dead letters were first found to take half of its disk.
    full_since: BTreeMap<Box<str>, Wall>,
    /// When a central broker last accepted a queued message.
    forwarded_at: Wall,
}

impl DeadLetterRoom {
    /// Records whether dead letters take half of the disk of the dead-letter queue `name`.
    pub(super) fn set_full(&mut self, name: &str, is_full: bool, now: Wall) {
        if !is_full {
            self.full_since.remove(name);
        } else if !self.full_since.contains_key(name) {
            self.full_since.insert(name.into(), now);
        }
    }

    /// Records that a central broker has accepted a queued message.
    #[inline]
    pub(crate) fn note_forwarded(&mut self, now: Wall) {
        self.forwarded_at = now;
    }

    /// Makes all queued messages count as older, so that those which an operator moves back are kept if they are
    /// rejected again.
    pub(crate) fn note_move(&mut self) {
        self.full_since.clear();
    }

    /// Whether a rejected message that has arrived at `published` may join the dead-letter queue `name`.
    pub(crate) fn takes(
        &self,
        name: &str,
        published: Wall,
        by: RejectedBy,
        is_mosquitto_conf: bool,
        now: Wall,
    ) -> bool {
        let Some(&since) = self.full_since.get(name) else { return true };
        let is_older = published <= since;
        let others_pass =
            self.forwarded_at > since && now <= self.forwarded_at.plus_secs(PASSING_TIME.as_secs());

        match by {
            RejectedBy::CentralBroker { .. } => !is_mosquitto_conf && (is_older || !others_pass),
            RejectedBy::Site => is_older,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CENTRAL: RejectedBy = RejectedBy::CentralBroker { waiting_bytes: 0 };

    fn full_since(millis: u64) -> DeadLetterRoom {
        let mut room = DeadLetterRoom::default();
        room.set_full("dead", true, Wall(millis));
        room
    }

    fn takes(room: &DeadLetterRoom, published: u64, by: RejectedBy, now: u64) -> bool {
        room.takes("dead", Wall(published), by, false, Wall(now))
    }

    #[test]
    fn only_what_arrives_after_half_is_dropped() {
        let mut room = full_since(10);
        room.set_full("dead", true, Wall(11));
        room.note_forwarded(Wall(12));
        for by in [RejectedBy::Site, CENTRAL] {
            assert_eq!([10, 11].map(|published| takes(&room, published, by, 13)), [true, false], "{by:?}");
        }
    }

    #[test]
    fn a_bridge_drops_only_within_an_hour_after_a_message_that_has_passed_since_half() {
        let mut room = full_since(10);
        room.note_forwarded(Wall(9));
        assert!(takes(&room, 11, CENTRAL, 12));

        room.note_forwarded(Wall(20));
        assert_eq!([3_600_020, 3_600_021].map(|now| takes(&room, 11, CENTRAL, now)), [false, true]);
    }

    #[test]
    fn on_a_mosquitto_conf_only_a_bridge_drops_older_messages() {
        let room = full_since(10);
        let takes = |by| room.takes("dead", Wall(5), by, true, Wall(12));
        assert_eq!([CENTRAL, RejectedBy::Site].map(takes), [false, true]);
    }

    #[test]
    fn after_a_move_all_queued_messages_count_as_older() {
        let mut room = full_since(10);
        room.note_move();
        room.set_full("dead", true, Wall(14));
        assert_eq!([11, 15].map(|published| takes(&room, published, RejectedBy::Site, 16)), [true, false]);
    }

    #[test]
    fn below_half_nothing_is_dropped_any_more() {
        let mut room = full_since(10);
        room.set_full("dead", false, Wall(11));
        assert!(takes(&room, 12, RejectedBy::Site, 13));
    }
}
