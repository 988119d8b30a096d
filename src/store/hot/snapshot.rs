//! What a checkpoint takes from the hot tier, and what it reports back.

use std::sync::Arc;

use hashbrown::HashMap;
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::{DeliveryOptions, Message, QueueId, Seq, Wall};

use super::packed::PackedPart;
use super::queue::{Part, Stamp};
use super::{Packing, RowKey};
use crate::ring::Point;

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
    /// Unsettled messages before the point.
    pub entries: Vec<CheckpointEntry>,
    /// The configuration index of its backlog file; `None`: the main file.
    pub place: Option<u8>,
    /// What the queue has in other files.
    pub parts: Vec<Part>,
    /// Settled segments are left there.
    pub is_unswept: bool,
    /// The results of repacking there.
    pub packed: Vec<PackedPart>,
    /// Several files have segments of it.
    pub is_scattered: bool,
    /// The headers that its filters index; `None`: it has no filters.
    pub indexed: Option<Arc<IndexedHeaders>>,
    /// The row, if it changed: with the state after the checkpoint.
    pub row: Option<(Stamp, Vec<(Seq, Seq)>)>,
    /// Segments in the main file before the checkpoint.
    pub segments: u64,
    /// Segments that lie in one of these ranges as a whole are settled.
    pub sweeps: Vec<(Seq, Seq)>,
    /// Its floor; the first sweep goes up to it.
    pub floor: Seq,
}

/// What a checkpoint writes: a consistent picture of durable state, taken between two commits.
#[derive(Debug)]
pub struct Snapshot {
    /// Its ring position.
    pub point: Point,
    pub queues: Vec<QueuePlan>,
    pub deleted: Vec<QueueId>,
    /// The backlog parts of the deleted queues.
    pub gone: Vec<(QueueId, Part)>,
    /// The backlog parts of all queues, if they were requested.
    pub all_parts: Option<HashMap<QueueId, Vec<Part>>>,
    /// The row of the backlog files, if it has changed.
    pub known: Option<Vec<u8>>,
    /// Changed rows.
    pub rows: Vec<(RowKey, Option<Box<[u8]>>)>,
    /// The lowest queue id that was never used.
    pub next_queue: u32,
    /// The newest time seen.
    pub newest_wall: Wall,
    /// Dead bytes that this checkpoint's sweeps will find.
    pub dead_bytes: u64,
    /// Set if segments are to be repacked. The checkpoint then stands at the ring's head, so no earlier
    /// settlement is replayed.
    pub packing: Option<Packing>,
    /// This may be the last checkpoint, so nothing is deferred.
    pub is_last: bool,
}

/// What a finished checkpoint did to one queue.
#[derive(Clone, Debug)]
pub struct WrittenQueue {
    pub queue: QueueId,
    /// Its segments in the main file now.
    pub segments: u64,
    /// What it has in other files now.
    pub parts: Vec<Part>,
    /// Settled segments below were removed; `None`: some are left for the next checkpoint.
    pub swept: Option<Seq>,
}
