//! What `[[unpack]]` has done.

use serde::{Deserialize, Serialize};

/// The unpacker's counters since the start, and its incomplete messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnpackStatus {
    /// Packs that were acknowledged, pieces and dead letters included.
    pub packs: u64,
    /// Payload bytes of the acknowledged packs.
    pub pack_bytes: u64,
    /// Messages unpacked.
    pub messages: u64,
    /// Topic and payload bytes of the unpacked messages.
    pub message_bytes: u64,
    /// Messages and pieces dropped as duplicates.
    pub duplicates: u64,
    /// Packs that were a piece of a large message.
    pub pieces: u64,
    /// Packs that became dead letters.
    pub dead_letters: u64,
    /// Packs rejected because a queue or the disk was full.
    pub refused: u64,
    /// Receipts that were sent.
    pub receipts: u64,
    /// Packs that were not accepted because an earlier one of their stream was missing.
    pub out_of_sequence: u64,
    /// Messages that were rejected and stay with their gateways.
    pub rejected_messages: u64,
    /// Packs from a bridge that were dropped for lack of room: damaged ones, and those under `receipts_only`.
    pub dropped_packs: u64,
    /// Unpacked retained values that were forwarded, but found no room among this broker's retained messages.
    pub not_retained: u64,
    /// Sites whose last pack was not accepted in full, counted up to 1,000.
    pub failing_sites: u64,
    /// The sites that have failed longest, at most 20.
    pub failing: Vec<FailingSite>,
    /// Large messages that wait for further pieces.
    pub incomplete_messages: u64,
    /// Bytes received so far of the incomplete messages.
    pub incomplete_bytes: u64,
    /// Large messages whose pieces were dropped before the last one came.
    pub incomplete_dropped: u64,
    /// Pack topics tracked for duplicate detection.
    pub topics: u64,
    /// Memory for duplicate detection and for pieces, in bytes. [`MemoryUsage`](super::MemoryUsage) shows it.
    #[serde(skip)]
    pub memory_bytes: u64,
}

/// A site whose last pack the unpacker did not accept in full.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailingSite {
    /// The site's pack topic.
    pub topic: String,
    /// Why the site's last pack was not accepted in full.
    pub reason: String,
    /// Consecutive packs that failed, repetitions included.
    pub packs: u64,
    /// Time since the first of the consecutive failures.
    pub age_ms: u64,
}
