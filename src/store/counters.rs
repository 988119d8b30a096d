//! The store's metrics: atomics that one thread writes and any thread reads.
//!
//! The names of the fields are published by `tidegate store stats`. In them, `ring` is the write-ahead log.

use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident),* $(,)?) => {
        /// The store's counters since it was opened, and a few gauges.
        #[derive(Debug, Default)]
        pub struct Counters {
            $($(#[$doc])* pub $name: AtomicU64,)*
        }

        impl Counters {
            /// All numbers with their names, for a metrics page.
            pub fn all(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name.load(Ordering::Relaxed)),)*]
            }
        }
    };
}

counters! {
    /// Group commits.
    commits,
    /// Batches committed.
    batches,
    /// Syncs of the WAL: one per commit.
    ring_syncs,
    /// Bytes written to the WAL, padding included.
    ring_bytes,
    /// Syncs by the cold tier.
    cold_syncs,
    /// Bytes written by the cold tier.
    cold_bytes,
    /// Syncs of superblocks and header copies.
    header_syncs,
    /// Bytes of superblocks and header copies.
    header_bytes,
    /// Bytes written to the scratch file, most of which never get to the disk.
    scratch_bytes,
    /// Pages read from the scratch file.
    scratch_pages,
    /// Messages enqueued, counted per queue.
    messages_enqueued,
    /// Total size of the enqueued messages, counted per queue.
    message_bytes_enqueued,
    /// Messages settled.
    messages_settled,
    /// Checkpoints that became durable.
    checkpoints,
    /// Checkpoints that failed because the disk was full.
    checkpoints_failed,
    /// Messages moved to the cold tier, counted per queue.
    messages_folded,
    /// Shared blocks written: messages that several queues wanted, each stored once.
    packs_written,
    /// Segments removed from the cold tier.
    segments_removed,
    /// Segments repacked, because consumers had left holes in them.
    segments_packed,
    /// Segments read for pages, whole or in part.
    segments_read,
    /// Segments that were not read, because their filters ruled out a match for the selector.
    segments_skipped,
    /// Bytes of filters written.
    filter_bytes,
    /// Segments that could not be read: their messages are lost.
    segments_damaged,
    /// Times that space was given back to the disk.
    compactions,
    /// Page requests served.
    pages_loaded,
    /// Messages in the loaded pages.
    page_messages,
    /// Times that a batch waited for room in the WAL.
    ring_waits,
    /// Gauge: bytes of the WAL in use.
    ring_used_bytes,
    /// Gauge: size of the WAL.
    ring_size_bytes,
    /// Gauge: length of the file.
    file_bytes,
    /// Gauge: bytes of messages and rows in the cold tier.
    cold_stored_bytes,
    /// Gauge: memory of batches that were submitted and not yet applied.
    pending_bytes,
    /// Gauge: 1 while the disk or its budget is full.
    capacity_full,
}

/// Adds to a counter.
pub(crate) fn add(counter: &AtomicU64, amount: u64) {
    counter.fetch_add(amount, Ordering::Relaxed);
}

/// Sets a gauge.
pub(crate) fn set(gauge: &AtomicU64, value: u64) {
    gauge.store(value, Ordering::Relaxed);
}
