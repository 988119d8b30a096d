//! The one record of a queue's figures, which the broker fills.
//!
//! Each shape in which the gateway reports a queue is one conversion from it: [`QueueStatus`] here, and the views and
//! lines of the admin interface there.

use super::{Forwarding, QueueKind, QueueStatus, causes};
use crate::{Calendar, QueueId, Wall};

/// All figures of one queue, or of all queues of one owner. They allocate nothing, since each queue has them while
/// queues are searched, sorted and summed.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueueFigures<'a> {
    /// Client identifier, or `$share/<group>/<filter>`.
    pub name: &'a str,
    /// Whose queue it is. A dead-letter queue is a named one here.
    pub kind: QueueKind,
    /// The queue's ID in the store. `None`: the queue is only in memory.
    pub id: Option<QueueId>,
    /// Whether the queue survives a restart.
    pub persistent: bool,
    /// Whether a consumer of the queue is connected.
    pub connected: bool,
    /// The number of consumers of a named queue. For any other queue 1 if it is `connected`, or else 0.
    pub consumers: usize,
    /// The number of messages in the queue, whether they wait or are in flight.
    pub messages: u64,
    /// The total size of the queue's messages, whether they wait or are in flight.
    pub bytes: u64,
    /// Messages sent and not acknowledged.
    pub in_flight: u32,
    /// Messages that have failed, and wait for the end of their `redelivery_delay`.
    pub delayed: u32,
    /// Whether so many messages are delayed that consumers get no others.
    pub paused: bool,
    /// Messages that a durable subscription has rejected, and gets again only after its next SUBSCRIBE.
    pub awaiting_subscribe: u64,
    /// The memory that the queue's waiting messages use.
    pub in_memory_bytes: usize,
    /// Whether some of the queue's messages are only on disk.
    pub spilled: bool,
    /// Whether its limits leave no room for another message of its mean size.
    pub is_full: bool,
    /// Whether a bridge takes its messages.
    pub forwarding: Forwarding,
    /// How many messages have joined the queue, were delivered, or were dropped.
    pub counters: QueueCounters,
    /// When the oldest message was published that nobody has acknowledged, as far as it is known.
    pub waiting_since: Option<Wall>,
    /// Who takes from the queue. Set only where the queues of one owner are merged.
    pub clients: Option<QueueClients>,
}

/// Who takes from the merged queues of one owner.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueueClients {
    /// The clients that are connected.
    pub connected: u64,
    /// The clients that are offline.
    pub offline: u64,
    /// Whether it is a named queue that a bridge forwards.
    pub is_forwarded: bool,
}

impl<'a> QueueFigures<'a> {
    /// The name for people, without the prefix of its kind.
    pub fn label(&self) -> &'a str {
        self.kind.label(self.name)
    }

    /// The queue in a sentence, with at most `bytes_max` of its label.
    pub fn owner(&self, bytes_max: usize) -> String {
        self.kind.owner(self.name, bytes_max)
    }

    /// Adds the figures of a further queue of the same owner.
    pub fn add(&mut self, part: &Self) {
        self.messages += part.messages;
        self.bytes += part.bytes;
        self.in_flight += part.in_flight;
        self.delayed += part.delayed;
        self.awaiting_subscribe += part.awaiting_subscribe;
        self.paused |= part.paused;
        self.waiting_since = self.waiting_since.into_iter().chain(part.waiting_since).min();

        let sum = &mut self.counters;
        let part = &part.counters;
        sum.enqueued += part.enqueued;
        sum.restored += part.restored;
        sum.delivered += part.delivered;
        sum.rejected += part.rejected;
        sum.expired += part.expired;
        sum.denied += part.denied;
        sum.dropped_oldest += part.dropped_oldest;
        sum.dropped_new += part.dropped_new;
        sum.moved += part.moved;
        sum.purged += part.purged;
    }

    /// The age of the oldest message in milliseconds, as far as it is known.
    pub fn oldest_age_millis(&self, calendar: &Calendar, now: Wall) -> Option<u64> {
        self.waiting_since.map(|since| calendar.age_millis(since, now))
    }

    /// The queue's kind. `is_dead` tells by its label whether a named queue is a dead-letter queue.
    pub fn exact_kind(&self, is_dead: impl Fn(&str) -> bool) -> QueueKind {
        if self.kind == QueueKind::Named && is_dead(self.label()) {
            QueueKind::DeadLetters
        } else {
            self.kind
        }
    }

    /// The queue's entry for the status.
    pub fn status(&self, calendar: &Calendar, now: Wall) -> QueueStatus {
        let counters = &self.counters;
        QueueStatus {
            name: self.name.to_owned(),
            kind: self.kind,
            messages: self.messages,
            bytes: self.bytes,
            in_memory_bytes: self.in_memory_bytes as u64,
            inflight: self.in_flight.into(),
            delayed: self.delayed.into(),
            paused: self.paused,
            oldest_age_ms: self.oldest_age_millis(calendar, now),
            spilled: self.spilled,
            is_full: self.is_full,
            forwarding: self.forwarding,
            dropped: causes([
                ("denied", counters.denied),
                ("expired", counters.expired),
                ("queue_full_oldest", counters.dropped_oldest),
                ("queue_full_newest", counters.dropped_new),
                ("refused_by_client", counters.rejected),
            ]),
            enqueued: counters.enqueued,
            taken: counters.delivered,
            consumers: self.consumers as u64,
        }
    }
}

/// The numbers of a queue's messages by outcome. They only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueCounters {
    /// Messages that have joined the queue.
    pub enqueued: u64,
    /// The part of `enqueued` that the queue already held at the start.
    pub restored: u64,
    /// Messages that a consumer has acknowledged.
    pub delivered: u64,
    /// Messages that a consumer has rejected without requeueing them.
    pub rejected: u64,
    /// Messages that expired before their delivery.
    pub expired: u64,
    /// Messages that were dropped because the ACL no longer lets the consumer read them.
    pub denied: u64,
    /// Queued messages that were dropped to make room.
    pub dropped_oldest: u64,
    /// New messages that were dropped for lack of room.
    pub dropped_new: u64,
    /// The size of the last of those, if it exceeded the queue's `bytes_max` by itself.
    pub last_oversize_bytes: Option<u32>,
    /// Messages that were moved to another queue.
    pub moved: u64,
    /// Messages that an operator has removed.
    pub purged: u64,
}

impl QueueCounters {
    /// Messages that were dropped for lack of room.
    pub fn dropped_when_full(&self) -> u64 {
        self.dropped_oldest + self.dropped_new
    }

    /// Messages that joined and have left.
    pub fn gone(&self) -> u64 {
        let dropped = self.expired + self.dropped_oldest + self.denied + self.purged;
        self.delivered + self.rejected + self.moved + dropped
    }
}
