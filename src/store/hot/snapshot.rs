//! What a checkpoint takes from the hot tier, and what it reports back.

use std::sync::Arc;

use hashbrown::HashMap;
use tidegate_model::message::{DeliveryOptions, Message};
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::storage::{QueueId, Seq};
use tidegate_model::time::Wall;

use super::packed::PackedPart;
use super::queue::{Part, Stamp};
use super::{Packing, RowKey};
use crate::ring::Point;

/// A message to be moved to the cold tier.
#[derive(Debug)]
pub struct FoldEntry {
    /// Its number.
    pub seq: Seq,
    /// How it is to be delivered.
    pub options: DeliveryOptions,
    /// The message.
    pub message: Message,
}

/// What a checkpoint does to one queue.
#[derive(Debug)]
pub struct QueueFold {
    /// The queue.
    pub queue: QueueId,
    /// Unsettled messages before the point.
    pub entries: Vec<FoldEntry>,
    /// Where they go: to the file for backlogs at this place of the configuration. `None`: to the store's
    /// own.
    pub place: Option<u8>,
    /// What the queue has in other files.
    pub parts: Vec<Part>,
    /// Settled segments are left there.
    pub is_unswept: bool,
    /// What packing segments anew has made of the queue there.
    pub packed: Vec<PackedPart>,
    /// Several files have segments of it.
    pub is_scattered: bool,
    /// What its segments' filters are to tell; `None`: it has none.
    pub asked: Option<Arc<IndexedHeaders>>,
    /// The row, if it changed: with the state after the checkpoint.
    pub row: Option<(Stamp, Vec<(Seq, Seq)>)>,
    /// Segments in the store's own file before the checkpoint.
    pub segments: u64,
    /// Segments that lie in one of these ranges as a whole are settled.
    pub sweeps: Vec<(Seq, Seq)>,
    /// Its floor; the first sweep goes up to it.
    pub floor: Seq,
}

/// What a checkpoint writes: a consistent picture of durable state, taken between two commits.
#[derive(Debug)]
pub struct Snapshot {
    /// Where it stands.
    pub point: Point,
    /// Changed queues.
    pub queues: Vec<QueueFold>,
    /// Deleted queues.
    pub deleted: Vec<QueueId>,
    /// What those had in other files.
    pub gone: Vec<(QueueId, Part)>,
    /// What all queues have there, if somebody has asked.
    pub standing: Option<HashMap<QueueId, Vec<Part>>>,
    /// The row of the files for backlogs, if it has changed.
    pub known: Option<Vec<u8>>,
    /// Changed rows.
    pub rows: Vec<(RowKey, Option<Box<[u8]>>)>,
    /// The lowest identifier that no queue ever had.
    pub next_queue: u32,
    /// The newest time seen.
    pub newest_wall: Wall,
    /// Dead bytes that this checkpoint's sweeps will find.
    pub dead_bytes: u64,
    /// Segments are to be packed anew. The checkpoint then stands at the ring's head: no settling is replayed
    /// that came before it.
    pub packing: Option<Packing>,
    /// There may be no later one: nothing is put off.
    pub is_last: bool,
}

/// What a finished checkpoint did to one queue.
#[derive(Clone, Debug)]
pub struct FoldedQueue {
    /// The queue.
    pub queue: QueueId,
    /// Its segments in the store's own file now.
    pub segments: u64,
    /// What it has in other files now.
    pub parts: Vec<Part>,
    /// Settled segments below were removed; `None`: some are left for the next checkpoint.
    pub swept: Option<Seq>,
}
