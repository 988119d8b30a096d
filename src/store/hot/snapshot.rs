//! What a checkpoint takes from the hot tier, and what it reports back.

use std::sync::Arc;

use hashbrown::HashMap;
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::{DeliveryOptions, Message, QueueId, Seq, Wall};

use super::queue::{BacklogPart, QueueRow};
use super::repacked::RepackedPart;
use super::{RepackGoal, RowKey};
use crate::wal::WalPoint;

/// A message to be moved to the cold tier.
#[derive(Debug)]
pub struct CheckpointEntry {
    pub seq: Seq,
    pub options: DeliveryOptions,
    pub message: Message,
}

/// A checkpoint's work for one queue.
#[derive(Debug)]
pub struct QueuePlan {
    pub queue: QueueId,
    /// The unsettled messages before the checkpoint's position, which move to the cold tier.
    pub entries: Vec<CheckpointEntry>,
    /// The configuration index of the queue's backlog file; `None` for the main file.
    pub place: Option<u8>,
    /// The queue's parts in backlog files.
    pub parts: Vec<BacklogPart>,
    /// Whether a backlog file still has settled segments of the queue to remove.
    pub is_unswept: bool,
    /// The results of repacking the queue in backlog files.
    pub repacked: Vec<RepackedPart>,
    /// Whether the queue has segments in more than one file.
    pub is_scattered: bool,
    /// The headers that the queue's filters index; `None` if it has no filters.
    pub indexed: Option<Arc<IndexedHeaders>>,
    /// The queue's row and settled runs after the checkpoint; `None` if they are unchanged.
    pub row: Option<(QueueRow, Vec<(Seq, Seq)>)>,
    /// Segments in the main file before the checkpoint.
    pub segments: u64,
    /// Settled ranges of sequence numbers. A segment that lies entirely within one can be removed.
    pub sweeps: Vec<(Seq, Seq)>,
    /// All messages below this sequence number are settled. The first of `sweeps` ends here.
    pub floor: Seq,
}

/// What a checkpoint writes: a consistent picture of durable state, taken between two commits.
#[derive(Debug)]
pub struct CheckpointSnapshot {
    /// The checkpoint's position in the WAL.
    pub point: WalPoint,
    pub queues: Vec<QueuePlan>,
    pub deleted: Vec<QueueId>,
    /// The backlog parts of the deleted queues.
    pub gone: Vec<(QueueId, BacklogPart)>,
    /// The backlog parts of all queues, if they were requested.
    pub all_parts: Option<HashMap<QueueId, Vec<BacklogPart>>>,
    /// The encoded list of the store's backlog files, if it has changed.
    pub known: Option<Vec<u8>>,
    /// Changed rows.
    pub rows: Vec<(RowKey, Option<Box<[u8]>>)>,
    /// The lowest queue id that was never used.
    pub next_queue: u32,
    /// The newest time seen.
    pub newest_wall: Wall,
    /// Bytes of settled messages in the cold tier that this checkpoint is expected to remove.
    pub dead_bytes: u64,
    /// Set if segments are to be repacked. The checkpoint then stands at the WAL's head, so no earlier
    /// settlement is replayed.
    pub repacking: Option<RepackGoal>,
    /// Whether this may be the last checkpoint before the store closes, so that no work may be deferred.
    pub is_last: bool,
}

/// What a finished checkpoint did to one queue.
#[derive(Clone, Debug)]
pub struct WrittenQueue {
    pub queue: QueueId,
    /// The number of the queue's segments in the main file.
    pub segments: u64,
    /// The queue's parts in backlog files.
    pub parts: Vec<BacklogPart>,
    /// The sequence number below which all settled segments were removed; `None` if some are left for the
    /// next checkpoint.
    pub swept: Option<Seq>,
}
