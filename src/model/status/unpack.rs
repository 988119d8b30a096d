//! What `[[unpack]]` has done.

use serde::{Deserialize, Serialize};

/// Counters since the start, and what waits now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnpackStatus {
    /// Packs that were acknowledged, pieces and dead letters included.
    pub packs: u64,
    /// Their payloads in bytes.
    pub pack_bytes: u64,
    /// Messages that came out.
    pub messages: u64,
    /// Their topics and payloads in bytes.
    pub message_bytes: u64,
    /// Messages and pieces that were dropped because they had come before.
    pub duplicates: u64,
    /// Packs that were a piece of a large message.
    pub pieces: u64,
    /// Packs that became dead letters.
    pub dead_letters: u64,
    /// Packs that were refused for lack of room.
    pub refused: u64,
    /// Receipts that were sent.
    pub receipts: u64,
    /// Packs that were not taken because one before them in their stream was missing.
    pub out_of_sequence: u64,
    /// Messages that were rejected and stay with their gateways.
    pub rejected_messages: u64,
    /// Packs from a bridge that were dropped for lack of room: damaged ones, and those under `receipts_only`.
    pub dropped_packs: u64,
    /// Retained values that came out and found no room among those of this broker.
    pub not_retained: u64,
    /// Sites whose last pack was not taken in full, counted up to 1,000.
    pub failing_sites: u64,
    /// Up to 20 of them, those that have failed longest.
    pub failing: Vec<FailingSite>,
    /// Large messages that wait for further pieces.
    pub incomplete_messages: u64,
    /// The bytes that have arrived of them.
    pub incomplete_bytes: u64,
    /// Large messages whose pieces were dropped before the last one came.
    pub incomplete_dropped: u64,
    /// Pack topics with a note of what was seen.
    pub topics: u64,
    /// Memory of the notes and of the pieces in bytes. It is shown in [`Memory`](super::Memory).
    #[serde(skip)]
    pub memory_bytes: u64,
}

/// See [`UnpackStatus::failing`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailingSite {
    /// Its pack topic.
    pub topic: String,
    /// Why its last pack was not taken in full.
    pub reason: String,
    /// Such packs in a row, repetitions included.
    pub packs: u64,
    /// Time since the first of them.
    pub age_ms: u64,
}
