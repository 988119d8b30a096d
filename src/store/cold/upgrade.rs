//! Brings the file of an older release up to the current format.
//!
//! Each step leads from one format to the next, in one redb transaction, and is idempotent: the superblock
//! names the new format only after all steps, so that a power cut in between repeats them. A step takes time
//! and memory by the number of queues and rows at most, never by the number of messages: what it would have
//! to rewrite, it lets the reader understand instead. `tests/data` holds a file of each format.

use super::{ColdTier, SHARE, redb_error};
use crate::cold::begin_write;
use crate::error::StoreError;
use crate::media::layout::FORMAT_VERSION;

type Step = fn(&redb::WriteTransaction) -> Result<(), StoreError>;

/// The step at index N leads from format N + 1 to N + 2.
const STEPS: [Step; FORMAT_VERSION as usize - 1] = [add_shared_blocks, allow_compressed_segments];

/// Runs all steps from the format `found` on; the caller then writes the superblock.
pub fn run(cold: &ColdTier, found: u32) -> Result<(), StoreError> {
    for (step, from) in STEPS.iter().zip(1u32..).skip_while(|(_, from)| *from < found) {
        tracing::info!(from, to = from + 1, "upgrading the store's format");
        let database = cold.access()?;
        let tx = begin_write(&database)?;
        step(&tx)?;
        tx.commit().map_err(redb_error("commit"))?;
    }
    Ok(())
}

/// Segments and rows of format 1 mean the same in format 2; only the shared blocks' table is new.
fn add_shared_blocks(tx: &redb::WriteTransaction) -> Result<(), StoreError> {
    tx.open_table(SHARE).map(drop).map_err(redb_error("create its tables"))
}

/// Format 3 needs no change of the data; it only makes older releases refuse compressed segments.
fn allow_compressed_segments(_: &redb::WriteTransaction) -> Result<(), StoreError> {
    Ok(())
}
