//! Queues in a status.

use serde::{Deserialize, Serialize};

use super::{CountsByCause, QueueKind};
use crate::ConnId;

/// Backlog and counters of one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStatus {
    /// The queue's owner: a client identifier, or the name of a bridge or a shared subscription.
    pub name: String,
    /// Whose queue it is. Here a dead-letter queue is a `queue` like any other named one.
    pub kind: QueueKind,
    /// Messages that are queued or in flight.
    pub messages: u64,
    /// Total size of the messages in bytes.
    pub bytes: u64,
    /// Size of the messages that are in memory, in bytes.
    pub in_memory_bytes: u64,
    /// Messages that were delivered and are not yet acknowledged.
    pub inflight: u64,
    /// How many of `messages` have failed, and wait for the end of their `redelivery_delay`.
    pub delayed: u64,
    /// Whether consumers get no further messages until a delay ends, because so many are delayed.
    pub paused: bool,
    /// Age of the oldest unsettled message in milliseconds; `None` when the queue is empty or the age is not
    /// known without reading the disk.
    pub oldest_age_ms: Option<u64>,
    /// Whether a part of the backlog is on disk only, so that new messages queue behind it.
    pub spilled: bool,
    /// Messages dropped, by cause.
    pub dropped: CountsByCause,
    /// Messages added to the queue since the start, with those that it held then.
    pub enqueued: u64,
    /// Messages that consumers took from the queue since the start.
    pub taken: u64,
    /// The number of consumers that the queue has now.
    pub consumers: u64,
    /// For the problems: whether its limits leave no room for another message of its mean size.
    #[serde(skip)]
    pub is_full: bool,
    /// For the remedies: whether a bridge takes its messages.
    #[serde(skip)]
    pub forwarding: Forwarding,
}

/// Whether a bridge takes the messages of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Forwarding {
    /// No bridge does.
    #[default]
    Local,
    /// A bridge does once it has an unmetered uplink, because of `budget.hold_low`.
    AwaitsUnmetered,
    /// A bridge does whenever it is connected.
    Forwarded,
}

impl QueueStatus {
    /// Whether the queue's consumer is no bridge. A bridge's queue for `memory` topics is listed as a
    /// session's, under the name that the broker derives from the bridge's.
    pub fn is_local(&self) -> bool {
        match self.kind {
            QueueKind::Bridge => false,
            QueueKind::Session => !self.name.starts_with("$memory/$bridge/"),
            QueueKind::Shared | QueueKind::DeadLetters | QueueKind::Named => true,
        }
    }

    /// The name for people, without the prefix of its kind.
    pub fn label(&self) -> &str {
        self.kind.label(&self.name)
    }
}

/// Sums over all queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueTotals {
    /// Number of queues.
    pub count: u64,
    /// Messages that are queued or in flight.
    pub messages: u64,
    /// Total size of the messages in bytes.
    pub bytes: u64,
    /// Size of the messages that are in memory, in bytes.
    pub in_memory_bytes: u64,
    /// Messages that were delivered and are not yet acknowledged.
    pub inflight: u64,
    /// Queues with a part of their backlog on disk only.
    pub spilled: u64,
}

/// The part of [`TrafficCounters::dropped`](super::TrafficCounters::dropped) or [`QueueStatus::dropped`] that full queues
/// have dropped.
pub fn dropped_when_full(dropped: &CountsByCause) -> u64 {
    ["queue_full_oldest", "queue_full_newest"].iter().filter_map(|cause| dropped.get(*cause)).sum()
}

/// A connected subscriber that gets no further message until it acknowledges one.
#[derive(Clone, Copy, Debug)]
pub struct FullWindow<'a> {
    /// The subscriber's connection.
    pub conn: ConnId,
    /// Client identifier.
    pub client_id: &'a str,
    /// The number of its unacknowledged deliveries.
    pub in_flight: u16,
    /// A checksum of those deliveries and their stages, which an acknowledgement changes.
    pub checksum: u64,
}
