//! Compacts the store by copying it to a new file, which then takes the old one's name. A kill on the way
//! leaves the old file intact.
//!
//! Checkpoints wait meanwhile; commits and page loads go on. At the switch, commits wait while the WAL's
//! content is copied.

use std::sync::{Arc, Mutex, PoisonError};

use redb::ReadableDatabase;

use super::worker::WriterThreadState;
use crate::backlogs::{BacklogFile, Backlogs};
use crate::cold::copy::copy_tables;
use crate::cold::create::FileSettings;
use crate::cold::{ColdTier, redb_error};
use crate::error::StoreError;
use crate::media::Media;
use crate::media::layout::{BLOCK_BYTES, Superblock, WAL_AT};
use crate::state::SharedState;

/// Bytes of the WAL that are copied at once.
const COPY_BYTES: u64 = 256 << 10;

/// Rewrites the main file. `false`: there is no room for a second file, and nothing has changed.
///
/// # Errors
/// If the medium or redb fails. The store goes on with the old file, unless it reports that it has failed.
pub(crate) fn rewrite(
    shared: &SharedState,
    backlogs: &Backlogs,
    worker: &Mutex<Option<WriterThreadState>>,
    settings: &FileSettings,
) -> Result<bool, StoreError> {
    let _no_checkpoint = shared.checkpoint_lock();
    let superblock = Superblock::read(&*shared.media)?;
    if !has_room(&*shared.media, shared.meta().stored_bytes, settings, &superblock) {
        return Ok(false);
    }
    let Some(successor) = shared.media.successor().map_err(StoreError::io("create a copy of its file"))?
    else {
        return Ok(false);
    };
    let copied = copy_cold(&shared.cold, &successor, &superblock, settings);
    let result = copied.and_then(|()| switch_files(shared, worker, &successor, &superblock));
    if result.is_err() {
        shared.media.drop_successor();
    }
    backlogs.check_capacity(shared);
    result.map(|()| true)
}

/// Rewrites a backlog file, whose WAL is always empty. Returns `false` if there is no room for a copy.
///
/// # Errors
/// If the medium or redb fails. The file is then unchanged.
pub(crate) fn rewrite_backlog(
    shared: &SharedState,
    file: &BacklogFile,
    settings: &FileSettings,
) -> Result<bool, StoreError> {
    let _no_checkpoint = shared.checkpoint_lock();
    let superblock = Superblock::read(&*file.media)?;
    if !has_room(&*file.media, file.meta().stored_bytes, settings, &superblock) {
        return Ok(false);
    }
    let Some(successor) = file.media.successor().map_err(StoreError::io("create a copy of its file"))? else {
        return Ok(false);
    };
    let copied = copy_cold(&file.cold, &successor, &superblock, settings);
    let result = copied.and_then(|()| {
        file.cold.exchange(|| {
            successor.sync_data().map_err(StoreError::io("copy its file"))?;
            file.media.succeed().map_err(StoreError::io("rename the copy of its file"))
        })
    });
    if result.is_err() {
        file.media.drop_successor();
    }
    result.map(|()| true)
}

fn has_room(media: &dyn Media, stored: u64, settings: &FileSettings, superblock: &Superblock) -> bool {
    let need = superblock.wal_bytes + stored + stored / 2 + 64 * BLOCK_BYTES;
    let reserve = settings.disk_reserve_bytes + superblock.ballast_bytes;
    media.free_space().is_ok_and(|free| free >= need.saturating_add(reserve))
}

fn copy_cold(
    cold: &ColdTier,
    successor: &Arc<dyn Media>,
    superblock: &Superblock,
    settings: &FileSettings,
) -> Result<(), StoreError> {
    crate::cold::create::create_as(successor, *superblock, settings)?;
    let target = crate::cold::create::open_for_copy(successor, settings)?;
    let access = cold.access()?;
    let source = access.begin_read().map_err(redb_error("begin"))?;
    copy_tables(&source, &*target.access()?, None)?;
    // Compact the new file in place, which blocks nobody: it is not in use yet.
    target.compact()?;
    target.close()
}

/// Switches from the old file to the new one.
fn switch_files(
    shared: &SharedState,
    worker: &Mutex<Option<WriterThreadState>>,
    successor: &Arc<dyn Media>,
    superblock: &Superblock,
) -> Result<(), StoreError> {
    shared.cold.exchange(|| {
        // Lock the worker, so that no WAL record is written while the WAL is copied and the file is renamed.
        let worker = worker.lock().unwrap_or_else(PoisonError::into_inner);
        let writer = worker.as_ref().map(|worker| &worker.writer);
        let writer = writer.ok_or_else(|| StoreError::Options("the store was closed".to_owned()))?;
        let failed = "copy its write-ahead log";
        copy_wal(&*shared.media, &**successor, superblock.wal_bytes, writer.needed())
            .map_err(StoreError::io(failed))?;
        successor.sync_data().map_err(StoreError::io(failed))?;
        shared.media.succeed().map_err(StoreError::io("rename the copy of its file")).inspect_err(|error| {
            // Fail the store, so that nothing is acknowledged: a power cut could leave either file under the name.
            shared.fail(&error.to_string());
        })
    })
}

/// Copies the blocks at `positions` of a WAL of `wal_bytes`.
fn copy_wal(
    source: &dyn Media,
    target: &dyn Media,
    wal_bytes: u64,
    positions: std::ops::Range<u64>,
) -> std::io::Result<()> {
    let mut at = positions.start;
    let mut buffer = vec![0; COPY_BYTES as usize];
    while at < positions.end {
        let place = at % wal_bytes;
        let part = &mut buffer[..(positions.end - at).min(wal_bytes - place).min(COPY_BYTES) as usize];
        source.read_at(WAL_AT + place, part)?;
        target.write_at(WAL_AT + place, part)?;
        at += part.len() as u64;
    }
    Ok(())
}
