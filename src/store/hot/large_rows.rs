//! Tells when retained values have become so much shorter that a checkpoint would free room.
//!
//! A changed row does not say how long its predecessor in the cold tier is, so the lengths of large values
//! are kept here. Only their sum is compared: values that keep changing shrink and grow in turn, and a
//! checkpoint would gain nothing from them.
//!
//! Bound: about 20 bytes for each retained value of [`LARGE_BYTES_MIN`] or more. Two topics with one hash make
//! the sum too small, which can only cost or save a checkpoint.

use std::hash::BuildHasher;

use hashbrown::HashMap;
use tidegate_model::storage::{Row, RowSpace};

/// A smaller row counts as empty. Many of them share a page, which a shorter one does not free.
const LARGE_BYTES_MIN: usize = 256;
/// The least gain that is worth a checkpoint.
const GAIN_BYTES_MIN: u64 = 64 << 10;

/// Whether a value of `new` bytes in place of one of `old` bytes leaves room that is worth getting back.
pub(crate) fn is_much_shorter(new: usize, old: usize) -> bool {
    old >= LARGE_BYTES_MIN && new < old / 2
}

/// The lengths of the large retained values.
#[derive(Debug, Default)]
pub(crate) struct LargeRowLengths {
    /// By the hash of the topic.
    lengths: HashMap<u32, u32>,
    bytes: u64,
    /// The value of `bytes` at the last checkpoint.
    checkpointed_bytes: u64,
    /// Whether a value has lost more than half of its length since the last checkpoint.
    has_shortened: bool,
}

impl LargeRowLengths {
    /// Adds the rows that a start has loaded. Its first checkpoint needs no reason from here.
    pub(crate) fn restore(&mut self, rows: &[Row]) {
        for (space, key, value) in rows {
            self.record_length(*space, key, value.len());
        }
        self.record_checkpoint();
    }

    /// Records that a row's value has this length now; 0 if it is deleted.
    pub(super) fn record_length(&mut self, space: RowSpace, key: &[u8], length: usize) {
        let new = if length < LARGE_BYTES_MIN { 0 } else { u32::try_from(length).unwrap_or(u32::MAX) };
        if space != RowSpace::Retained || (new == 0 && self.lengths.is_empty()) {
            return;
        }

        let hash = self.lengths.hasher().hash_one(key) as u32;
        let old = if new == 0 { self.lengths.remove(&hash) } else { self.lengths.insert(hash, new) };
        let old = old.unwrap_or(0);
        self.bytes = self.bytes + u64::from(new) - u64::from(old);
        debug_assert!(
            self.lengths.is_empty() == (self.bytes == 0),
            "I4: the sum covers exactly the large rows"
        );
        self.has_shortened |= is_much_shorter(length, old as usize);
    }

    /// Records that a checkpoint takes all changed rows.
    pub(super) fn record_checkpoint(&mut self) {
        self.checkpointed_bytes = self.bytes;
        self.has_shortened = false;
    }

    /// Whether a checkpoint would free the room of values that much shorter ones have replaced.
    pub(super) fn have_shrunk(&self) -> bool {
        self.has_shortened && self.bytes + GAIN_BYTES_MIN <= self.checkpointed_bytes
    }
}
