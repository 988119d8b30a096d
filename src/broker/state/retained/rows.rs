//! The retained values with their rows in the store, and when they expire.

use std::time::Duration;

use tidegate_model::storage::RowSpace;
use tidegate_model::{BrokerConfig, Message, Mono, Now, Qos, Wall};

use super::table::{RetainedTable, SetOutcome};
use crate::state::demand::TableGrowth;
use crate::state::journal::{CommitPoint, Journal};

/// The key of a row in stores of releases up to 0.15.0, which queued a message without room like any other. Without
/// the row, such a message would pass for a deleted value, and be deleted at the central broker. The row's value is
/// the time up to which such messages were published.
const INCOMPLETE_ROW: &[u8] = b"unpack/not-retained";
/// The most values that expire in one round of the event loop.
const EXPIRED_PER_TURN_MAX: usize = 1024;
/// A topic whose last value is younger than this is taken for a sensor's, which soon replaces a value that a
/// power cut has lost. A setting that changes rarely would stay lost.
const SENSOR_INTERVAL_MAX: Duration = Duration::from_secs(15 * 60);

/// The retained message of each topic, kept in memory and written to the store.
#[derive(Debug, Default)]
pub(super) struct RetainedRows {
    values: RetainedTable,
    /// See [`BrokerConfig::retainable_bytes_max`].
    stored_bytes_max: u64,
    /// The disk write that contains the latest change of a retained value by a client.
    changed_at: CommitPoint,
    /// Set if the store has values that found no room in memory at the start.
    store_has_more: bool,
    next_expiry: Option<Mono>,
}

/// Whether and when a retained value is written to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteMode {
    Never,
    Now,
    /// The write is deferred if the message has QoS 0 and its topic changes often.
    MayDefer,
    /// The topic is `relaxed`: its latest value is written within these milliseconds.
    Within(u16),
}

impl RetainedRows {
    pub(super) fn new(limits: &BrokerConfig) -> Self {
        Self {
            values: RetainedTable::new(limits),
            stored_bytes_max: limits.retainable_bytes_max(),
            ..Self::default()
        }
    }

    pub(super) fn reserve(&mut self, room: TableGrowth) {
        debug_assert!(room.topics >= 0 && room.bytes >= 0, "the reserved room is never negative");
        self.values.reserved = room;
    }

    pub(super) fn values(&self) -> &RetainedTable {
        &self.values
    }

    #[inline]
    pub(super) fn next_expiry(&self) -> Option<Mono> {
        self.next_expiry
    }

    /// See [`RetainedTable::exempt`].
    pub(super) fn exempt(&mut self, topic: &str) {
        self.values.exempt(topic);
    }

    /// Restores the [`INCOMPLETE_ROW`], and ignores any other row. The first start that meets it adds the time.
    pub(super) fn restore_incomplete(&mut self, key: &[u8], value: &[u8], journal: &mut Journal, now: Wall) {
        if key != INCOMPLETE_ROW {
            return;
        }

        let stored = value.try_into().ok().map(u64::from_be_bytes).map(Wall);
        if stored.is_none() {
            journal.put(RowSpace::Broker, INCOMPLETE_ROW.into(), now.0.to_be_bytes().into());
        }
        self.values.mark_incomplete_until(stored.unwrap_or(now));
    }

    /// Deletes the topic's row, in case the start has left it unloaded. Nobody is served that row, so the write
    /// is deferred: a sensor would otherwise cost a commit for each reading.
    pub(super) fn remove_unloaded(&mut self, topic: &str, journal: &mut Journal, now: Mono) {
        if self.store_has_more {
            journal.defer_rows(now);
            journal.put_latest(RowSpace::Retained, topic.as_bytes().into(), None);
        }
    }

    /// Makes the message its topic's retained value. Returns `false` if there is no room for it.
    pub(super) fn set(
        &mut self,
        message: &Message,
        write: WriteMode,
        journal: &mut Journal,
        now: Now,
    ) -> bool {
        let age = |last: &Message| Duration::from_millis(message.published().millis_since(last.published()));
        // Defer the write for sensors that retain each reading with QoS 0, as ESPHome does. They would otherwise
        // wear the card with commits that nobody waits for.
        let is_deferred = write == WriteMode::MayDefer
            && message.qos() == Qos::AtMostOnce
            && self.values.get(message.topic()).is_some_and(|last| age(last) < SENSOR_INTERVAL_MAX);
        if write != WriteMode::Never && self.is_too_large(message) {
            return false;
        }
        if let SetOutcome::Rejected(_) = self.values.set(message.clone()) {
            return false;
        }
        if message.expires().is_some() {
            self.plan_expiry(now);
        }
        if write != WriteMode::Never {
            let mut row = Vec::with_capacity(message.size() as usize);
            message.encode(&mut row);
            self.changed_at = journal.commit_point();
            if let WriteMode::Within(millis) = write {
                journal.defer_rows_within(millis, now.mono);
                journal.put_latest(RowSpace::Retained, message.topic_bytes().into(), Some(row.into()));
            } else if is_deferred {
                journal.defer_rows(now.mono);
                journal.put_latest(RowSpace::Retained, message.topic_bytes().into(), Some(row.into()));
            } else {
                journal.put(RowSpace::Retained, message.topic_bytes().into(), row.into());
            }
        }
        true
    }

    /// Removes the topic's retained value. Returns whether that needs a disk write.
    pub(super) fn remove(&mut self, topic: &str, is_stored: bool, journal: &mut Journal) -> bool {
        let existed = self.values.remove(topic).is_some();
        // Delete the row even if memory lacks the value: it may have found no room, or its deletion is not durable.
        let has_row = is_stored && (existed || self.store_has_more || !journal.is_durable(self.changed_at));
        if has_row {
            self.changed_at = journal.commit_point();
            journal.delete(RowSpace::Retained, topic.as_bytes().into());
        }
        has_row
    }

    /// Restores a value that was read from the store. Returns whether there was room for it.
    pub(super) fn restore(&mut self, message: Message, now: Now) -> bool {
        let has_room = !matches!(self.values.restore(message), SetOutcome::Rejected(_));
        if !has_room {
            self.store_has_more = true;
            self.values.mark_incomplete_until(now.wall);
        }
        self.plan_expiry(now);
        has_room
    }

    /// Removes up to [`EXPIRED_PER_TURN_MAX`] expired values, and returns their topics. Their rows stay.
    pub(super) fn expire(&mut self, now: Now) -> Vec<Box<str>> {
        let topics = self.values.expire(now.wall, EXPIRED_PER_TURN_MAX);
        self.plan_expiry(now);
        topics
    }

    /// Whether the store cannot retain a message of this size, however much room it has.
    pub(super) fn is_too_large(&self, message: &Message) -> bool {
        u64::from(message.size()) > self.stored_bytes_max
    }

    fn plan_expiry(&mut self, now: Now) {
        let deadline = |at: Wall| now.mono.plus_millis(at.millis_since(now.wall));
        self.next_expiry = self.values.next_expiry().map(deadline);
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::MessageHead;

    use super::*;

    #[test]
    fn a_deletion_is_written_only_if_the_store_may_have_the_value() {
        let mut retained = RetainedRows::new(&BrokerConfig::default());
        let mut journal = Journal::new(0, u64::MAX);
        let value = Message::new("t", b"1", MessageHead { retain: true, ..MessageHead::default() });
        assert!(!retained.remove("t", true, &mut journal));
        assert!(retained.set(&value, WriteMode::Never, &mut journal, Now::default()));
        assert!(!retained.remove("t", false, &mut journal));
        assert_eq!(journal.memory(), 0);

        assert!(retained.set(&value, WriteMode::Now, &mut journal, Now::default()));
        assert!(retained.remove("t", true, &mut journal));
        assert!(retained.remove("t", true, &mut journal), "the first deletion is not durable yet");
    }
}
