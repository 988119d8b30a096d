//! Tries to open redb without writing: an overlay keeps what redb would write in memory.
//!
//! At start-up, and after an error, this tells whether the database opens with a given page 0.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use redb::{BackendError, Builder, StorageBackend};

use super::catch_panic::{abandon, guarded};
use super::pages::{RawPageReader, first_page, is_header};
use crate::cold::damaged;
use crate::cold::open_database;
use crate::error::StoreError;
use crate::media::Media;
use crate::media::layout::{BLOCK_BYTES, WAL_AT};

const BLOCK: usize = BLOCK_BYTES as usize;

/// redb's cache for a dry run, in bytes.
const CACHE_BYTES: usize = 1 << 20;

/// Gives page 0 [the content that it must have](first_page()).
///
/// # Errors
/// As [`set_header`].
pub(crate) fn restore_header(media: &Arc<dyn Media>, base: u64) -> Result<(), StoreError> {
    set_header(media, base, &*first_page(media, base)?)
}

/// Makes `first`, which names a durable commit, the database's page 0.
///
/// # Errors
/// If redb cannot open the database with it, or the medium fails. No older commit is tried.
pub(crate) fn set_header(media: &Arc<dyn Media>, base: u64, first: &[u8; BLOCK]) -> Result<(), StoreError> {
    debug_assert!(base > WAL_AT);
    let overlay =
        || MemoryOverlay::new(media.clone(), base, Some(first)).map_err(StoreError::io("read its database"));
    if RawPageReader::has_damaged_system_tables(media, base, first) {
        return Err(damaged("the database's list of tables or of free pages"));
    }
    if !opens_at_once(overlay()?) {
        // Evict the page cache before redb's repair scan: it may contain pages that the disk does not have.
        media.forget_cached(u64::MAX);
        open_database(overlay()?, CACHE_BYTES).map(abandon)?;
    }
    let mut found = [0; BLOCK];
    let is_sound = media.read_at(base, &mut found).is_ok() && is_header(&found);
    if !is_sound {
        tracing::warn!("the database's first page was torn; it is restored from its copy");
    } else if found == *first {
        return Ok(());
    } else {
        // Log without a warning: a kill in a compaction, or before page 0 follows its copy, leaves this too.
        tracing::info!("the database's first page is renewed from its copy");
    }

    // Sync before writing page 0: after a kill in a compaction its pages may be only in the page cache.
    media.sync_database().map_err(StoreError::io("repair its database"))?;
    media.write_at(base, first).map_err(StoreError::io("repair its database"))?;
    media.sync_database().map_err(StoreError::io("repair its database"))
}

/// Whether the database opens without a full repair scan.
fn opens_at_once(overlay: MemoryOverlay) -> bool {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE_BYTES).set_repair_callback(|session| session.abort());
    // Drop the sound database normally: `abandon` would page in 0.7 MiB of unwind tables.
    guarded(|| builder.create_with_backend(overlay).is_ok()).unwrap_or(false)
}

/// The region of a file, with changes that stay in memory.
#[derive(Debug)]
pub(crate) struct MemoryOverlay {
    media: Arc<dyn Media>,
    base: u64,
    changes: Mutex<Changes>,
}

#[derive(Debug)]
struct Changes {
    len: u64,
    /// The length that the file still backs; less after a truncation.
    backed: u64,
    blocks: HashMap<u64, Box<[u8; BLOCK]>>,
}

impl MemoryOverlay {
    /// The region from `base` on; `page` stands in for its first page.
    pub(crate) fn new(media: Arc<dyn Media>, base: u64, page: Option<&[u8; BLOCK]>) -> io::Result<Self> {
        let len = media.size()?.saturating_sub(base);
        let blocks = page.map(|page| (0, Box::new(*page))).into_iter().collect();
        Ok(Self { media, base, changes: Mutex::new(Changes { len, backed: len, blocks }) })
    }

    fn block(&self, changes: &Changes, number: u64) -> io::Result<Box<[u8; BLOCK]>> {
        if let Some(block) = changes.blocks.get(&number) {
            return Ok(block.clone());
        }
        let mut block = Box::new([0; BLOCK]);
        let at = number * BLOCK_BYTES;
        let n = usize::try_from(changes.backed.saturating_sub(at)).map_or(BLOCK, |n| n.min(BLOCK));
        self.media.read_at(self.base + at, &mut block[..n])?;
        Ok(block)
    }
}

impl StorageBackend for MemoryOverlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.changes.lock().unwrap_or_else(PoisonError::into_inner).len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let changes = self.changes.lock().unwrap_or_else(PoisonError::into_inner);
        let end = offset + out.len() as u64;
        if end > changes.len {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let numbers = offset / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES);
        if end <= changes.backed && !numbers.clone().any(|n| changes.blocks.contains_key(&n)) {
            return Ok(self.media.read_at(self.base + offset, out)?);
        }
        for number in numbers {
            let block = self.block(&changes, number)?;
            let (from, to) = overlap(number, offset, end);
            let at = usize::try_from(number * BLOCK_BYTES + from as u64 - offset).expect("inside the buffer");
            out[at..at + to - from].copy_from_slice(&block[from..to]);
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut changes = self.changes.lock().unwrap_or_else(PoisonError::into_inner);
        changes.blocks.retain(|number, _| number * BLOCK_BYTES < len);
        changes.backed = changes.backed.min(len);
        changes.len = len;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut changes = self.changes.lock().unwrap_or_else(PoisonError::into_inner);
        let end = offset + data.len() as u64;
        for number in offset / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES) {
            let mut block = self.block(&changes, number)?;
            let (from, to) = overlap(number, offset, end);
            let at = usize::try_from(number * BLOCK_BYTES + from as u64 - offset).expect("inside the buffer");
            block[from..to].copy_from_slice(&data[at..at + to - from]);
            changes.blocks.insert(number, block);
        }
        Ok(())
    }
}

/// Which bytes of a block lie in `offset..end`.
fn overlap(number: u64, offset: u64, end: u64) -> (usize, usize) {
    let start = number * BLOCK_BYTES;
    let from = offset.saturating_sub(start);
    let to = (end - start).min(BLOCK_BYTES);
    (from as usize, to as usize)
}
