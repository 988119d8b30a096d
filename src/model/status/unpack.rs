//! What `[[unpack]]` has done.

use serde::{Deserialize, Serialize};

/// Counters since the start, and what waits now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
