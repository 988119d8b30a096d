//! Queues in a status.

use serde::{Deserialize, Serialize};

use super::ByCause;

/// Backlog and counters of one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueStatus {
    /// Its owner: a client identifier, a bridge's or a shared subscription's name.
    pub name: String,
    /// Unsettled messages.
    pub messages: u64,
    /// Their sizes' sum in bytes.
    pub bytes: u64,
    /// The part that is held in memory, in bytes.
    pub in_memory_bytes: u64,
    /// Delivered and not yet settled.
    pub inflight: u64,
    /// Age of the oldest unsettled message in milliseconds; `None` when the queue is empty or the age is not
    /// known without reading the disk.
    pub oldest_age_ms: Option<u64>,
    /// New messages queue behind others that live on disk only.
    pub spilled: bool,
    /// Messages dropped, by cause.
    pub dropped: ByCause,
    /// Messages that have joined it since the start.
    pub enqueued: u64,
    /// Messages that were taken from it since the start.
    pub taken: u64,
    /// Who takes from it now.
    pub consumers: u64,
}

/// Sums over all queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueTotals {
    /// Number of queues.
    pub count: u64,
    /// Unsettled messages.
    pub messages: u64,
    /// Their sizes' sum in bytes.
    pub bytes: u64,
    /// The part that is held in memory, in bytes.
    pub in_memory_bytes: u64,
    /// Delivered and not yet settled.
    pub inflight: u64,
    /// Queues in spill mode.
    pub spilled: u64,
}

/// The part of [`Traffic::dropped`](super::Traffic::dropped) or [`QueueStatus::dropped`] that full queues have dropped.
pub fn dropped_when_full(dropped: &ByCause) -> u64 {
    ["queue_full_oldest", "queue_full_newest"].iter().filter_map(|cause| dropped.get(*cause)).sum()
}
