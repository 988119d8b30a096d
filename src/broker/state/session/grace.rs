//! The *grace* of a persistent subscriber: the time for which it loses nothing on a full disk, since it may only be
//! restarting. Publishers wait or are rejected meanwhile.
//!
//! A consumer that has acknowledged a message and left nothing waiting has 30 s, from then and from the end of its
//! connection. One that leaves a backlog earns a second for each second of connection, up to 30, or a display that
//! takes a few messages at each waking would be spared for ever. After a restart of the gateway each has its seconds
//! again, unless it was found stalled.
//!
//! ```text
//! grace/ queue u32 BE -> seconds u8
//! ```
//!
//! The row is written when the seconds have risen, and deleted when the consumer is found stalled. So a consumer that
//! keeps up is written once in its life. That write waits for the end of its connection, which is written anyway, or
//! until a disk is half full. A queue without a row has no grace.
//!
//! Bound: one entry, and at most one row of [`RowSpace::Broker`], for each persistent queue of subscribers.

use std::collections::BTreeSet;

use hashbrown::HashMap;
use tidegate_model::storage::RowSpace;
use tidegate_model::{Mono, QueueId};

use crate::state::journal::Journal;
use crate::state::queue::Queue;
use crate::state::queue::table::Queues;

/// A consumer that acknowledges nothing for so long is stalled, so no grace is longer.
pub(crate) const STALL_MILLIS: u64 = 30_000;
/// A consumer that returns within this time counts as connected throughout, as one that reconnects between batches.
const RECONNECT_MILLIS_MAX: u64 = 1_000;
const ROW_PREFIX: &[u8] = b"grace/";

/// The grace of each session and shared subscription, by its queue.
#[derive(Debug, Default)]
pub(crate) struct Graces {
    by_queue: HashMap<QueueId, Grace>,
    /// The queues whose rows are yet to be written.
    unstored: BTreeSet<QueueId>,
    /// When the disks were last checked. A grace ends only at a check.
    checked_at: Option<Mono>,
}

#[derive(Debug, Default)]
struct Grace {
    ends_at: Mono,
    connected_at: Mono,
    /// The last update during a connection, which includes its end.
    seen_at: Option<Mono>,
    settled_bytes: u64,
    is_connected: bool,
    /// Whether the consumer's last acknowledgement has emptied the queue, and it has not returned to a backlog since.
    keeps_up: bool,
    /// The longest grace since the consumer was last stalled.
    earned_secs: u8,
}

impl Graces {
    /// Follows the queue's consumer, which may have connected, acknowledged a message or left.
    pub(crate) fn update(&mut self, queue: &Queue, is_connected: bool, journal: &mut Journal, now: Mono) {
        let Some(id) = queue.id() else { return };
        let grace = self.by_queue.entry(id).or_default();
        let was_connected = std::mem::replace(&mut grace.is_connected, is_connected);
        let settled_bytes = std::mem::replace(&mut grace.settled_bytes, queue.settled_bytes());
        if !was_connected {
            if grace.seen_at.is_none_or(|seen| now.millis_since(seen) >= RECONNECT_MILLIS_MAX) {
                grace.connected_at = now;
            }
            grace.keeps_up &= !is_connected || queue.messages() == 0;
            return;
        }
        grace.seen_at = Some(now);

        let has_acknowledged = settled_bytes != queue.settled_bytes();
        if has_acknowledged {
            grace.keeps_up = queue.messages() == 0;
        }
        // Count whole seconds: a grace ends only at a check, so the briefest waking would stop publishers until then.
        let earned_millis = if grace.keeps_up { STALL_MILLIS } else { now.millis_since(grace.connected_at) };
        let earned_secs = earned_millis.min(STALL_MILLIS) / 1000;
        let renews = has_acknowledged || (grace.keeps_up && !is_connected);
        if renews && earned_secs > 0 {
            grace.ends_at = grace.ends_at.max(now.plus_millis(earned_secs * 1000));
            if earned_secs > u64::from(grace.earned_secs) {
                grace.earned_secs = earned_secs as u8;
                self.unstored.insert(id);
            }
        }

        if !is_connected && self.unstored.remove(&id) {
            grace.store(id, journal);
        }
    }

    /// Writes the graces that have risen, because a disk is filling, and a power cut would otherwise lose them.
    pub(crate) fn store_all(&mut self, journal: &mut Journal) {
        for id in std::mem::take(&mut self.unstored) {
            self.by_queue[&id].store(id, journal);
            journal.split_point();
        }
    }

    /// Records a check of the disks. The restored graces count from the first one, since a start can take long.
    pub(crate) fn on_check(&mut self, now: Mono) {
        if self.checked_at.replace(now).is_none() {
            for grace in self.by_queue.values_mut() {
                grace.ends_at = grace.ends_at.max(now.plus_millis(grace.earned_millis()));
            }
        }
    }

    pub(crate) fn has(&self, queue: &Queue) -> bool {
        let grace = queue.id().and_then(|id| self.by_queue.get(&id));
        grace.is_some_and(|grace| Some(grace.ends_at) > self.checked_at)
    }

    /// Records that the consumer is stalled, so that neither its own restart nor the gateway's renews its grace.
    pub(crate) fn revoke(&mut self, queue: &Queue, journal: &mut Journal) {
        if let Some(id) = queue.id()
            && let Some(grace) = self.by_queue.get_mut(&id)
        {
            grace.keeps_up = false;
            if std::mem::take(&mut grace.earned_secs) > 0 {
                self.unstored.remove(&id);
                journal.delete_leftover(RowSpace::Broker, row_key(id));
            }
        }
    }

    /// Forgets a queue that is removed.
    pub(crate) fn forget(&mut self, id: QueueId, journal: &mut Journal) {
        if self.by_queue.remove(&id).is_some_and(|grace| grace.earned_secs > 0) {
            self.unstored.remove(&id);
            journal.delete(RowSpace::Broker, row_key(id));
        }
    }

    /// Restores a row of [`RowSpace::Broker`]. Ignores other kinds of rows.
    pub(crate) fn restore(&mut self, key: &[u8], value: &[u8], queues: &Queues, journal: &mut Journal) {
        let Some(id) = key.strip_prefix(ROW_PREFIX).and_then(|id| id.try_into().ok()) else { return };
        let id = QueueId(u32::from_be_bytes(id));
        match value.first() {
            Some(&earned_secs) if queues.by_id().contains_key(&id) => {
                let grace = self.by_queue.entry(id).or_default();
                grace.earned_secs = earned_secs;
                grace.keeps_up = grace.earned_millis() == STALL_MILLIS;
            }
            _ => journal.delete_leftover(RowSpace::Broker, key.into()),
        }
    }
}

impl Grace {
    fn store(&self, id: QueueId, journal: &mut Journal) {
        journal.put(RowSpace::Broker, row_key(id), [self.earned_secs].into());
    }

    fn earned_millis(&self) -> u64 {
        (u64::from(self.earned_secs) * 1000).min(STALL_MILLIS)
    }
}

fn row_key(id: QueueId) -> Box<[u8]> {
    [ROW_PREFIX, &id.0.to_be_bytes()].concat().into()
}
