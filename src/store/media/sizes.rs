//! What is known of a store that is not open: its sizes, and how its last run ended.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::layout::{BALLAST_BYTES_MAX, BLOCK_BYTES, Superblock};
use super::live_copy::is_open;
use super::{RealFile, UNFINISHED_SUFFIX, with_suffix};

/// The disk space of a new store.
#[derive(Clone, Copy, Debug)]
pub struct EmptyStoreSize {
    /// The size of the write-ahead log.
    pub wal_bytes: u64,
    /// The bound on the batches that wait for the writer.
    pub queue_bytes_max: u64,
}

impl EmptyStoreSize {
    /// The bytes that no backlog can use: the write-ahead log and the ballast.
    pub fn fixed_bytes(&self) -> u64 {
        self.wal_bytes + self.ballast_bytes()
    }

    /// The bytes that the file takes on a disk with plenty of room, which include the headroom.
    pub fn allocated_bytes(&self) -> u64 {
        self.fixed_bytes() + self.ballast_bytes()
    }

    pub(crate) fn ballast_bytes(&self) -> u64 {
        let bytes = self.wal_bytes.saturating_add(self.queue_bytes_max);
        bytes.min(BALLAST_BYTES_MAX).next_multiple_of(BLOCK_BYTES)
    }
}

/// The size of the write-ahead log of the store at `path`, which may be in use. `None` if there is no
/// readable store.
pub fn wal_bytes_of(path: &Path) -> Option<u64> {
    Some(Superblock::read(&to_read(path)?).ok()?.wal_bytes)
}

/// Whether the last process that opened the store at `path` has not closed it, as after a power cut. `false`
/// if there is no readable store.
pub fn was_left_open(path: &Path) -> bool {
    to_read(path).is_some_and(|file| Superblock::read(&file).is_ok_and(|found| is_open(&file, &found)))
}

/// Opens a store's file without locking it.
fn to_read(path: &Path) -> Option<RealFile> {
    // Open only a regular file: opening a pipe would block.
    if !path.is_file() {
        return None;
    }
    Some(RealFile::plain(File::open(path).ok()?, path.to_owned()))
}

/// The bytes that the disk has for a new store at `path`, whose folder need not exist yet. `None` if the
/// store exists, or the file system does not tell.
pub fn room_for_new(path: &Path) -> Option<u64> {
    if path.try_exists().ok()? {
        return None;
    }
    let path = std::path::absolute(path).ok()?;
    let disk = path.ancestors().find_map(|folder| rustix::fs::statvfs(folder).ok())?;
    // Count the file of an interrupted creation as room, because a new store takes it over.
    let unfinished = with_suffix(&path, UNFINISHED_SUFFIX).metadata().map_or(0, |file| file.blocks() * 512);
    (disk.f_blocks > 0).then(|| disk.f_bavail.saturating_mul(disk.f_frsize).saturating_add(unfinished))
}
