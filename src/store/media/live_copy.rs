//! Distinguishes a store that was copied while in use from one that its disk has damaged.
//!
//! `cp` reads a changing file, so the parts of the copy are of different moments. Such a copy is marked open
//! but is not the file that was opened. Two hints show that: the superblock holds its file's creation time,
//! and a closed file has an extended attribute, which stays when a copy overwrites its content. A file system
//! with neither gives no diagnosis.

use std::fs::File;

use rustix::fs::{AtFlags, StatxFlags, XattrFlags, fgetxattr, fremovexattr, fsetxattr, statx};

use crate::media::Media;
use crate::media::layout::{BLOCK_BYTES, Superblock, le32, le64};

/// The offset in a superblock's block of the file's creation time, which a checksum follows. Zeroes mean
/// that the time is unknown.
const BIRTH_AT: usize = 64;

/// The extended attribute that records the epoch in which the file was closed.
const CLOSED_ATTRIBUTE: &str = "user.tidegate.closed";

/// The offset of the flags in redb's first page.
const REDB_FLAGS_AT: u64 = 9;
/// The flag that redb sets while the database is open.
const REDB_IS_OPEN: u8 = 2;

/// The diagnosis for the operator.
pub(crate) const COPIED_IN_USE: &str = "the file is a copy (cp, rsync) of a store that was in use or was not stopped \
    cleanly. Only `tidegate store backup` makes a consistent copy of a running gateway";

/// Whether the medium contains a copy of a store that was open. Must be called before the store is opened.
pub(crate) fn is_copy_of_open_store(media: &dyn Media) -> bool {
    let Ok(superblock) = Superblock::read(media) else { return false };
    let Some(birth) = stamped_birth(media, &superblock) else { return false };
    let is_other = media.birth().is_some_and(|own| own != birth)
        || media.closed_in().is_some_and(|epoch| epoch >= superblock.epoch);
    is_other && is_open(media, &superblock)
}

/// Whether redb has closed the database whose page 0 is `first`.
pub(crate) fn is_closed(first: &[u8; BLOCK_BYTES as usize]) -> bool {
    first[REDB_FLAGS_AT as usize] & REDB_IS_OPEN == 0
}

/// Marks the medium as cleanly closed, provided that redb's header agrees.
pub(crate) fn record_closed(media: &dyn Media) {
    let superblock = Superblock::read(media).ok().filter(|found| !is_open(media, found));
    media.record_closed(superblock.map(|found| found.epoch));
}

/// Adds the medium's time of creation to a superblock's block.
pub fn stamp(block: &mut [u8], media: &dyn Media) {
    if let Some(birth) = media.birth().map(u64::to_le_bytes) {
        block[BIRTH_AT..][..8].copy_from_slice(&birth);
        block[BIRTH_AT + 8..][..4].copy_from_slice(&crc32c::crc32c(&birth).to_le_bytes());
    }
}

fn stamped_birth(media: &dyn Media, superblock: &Superblock) -> Option<u64> {
    let mut raw = [0; 12];
    media.read_at(superblock.sequence % 2 * BLOCK_BYTES + BIRTH_AT as u64, &mut raw).ok()?;
    (le32(&raw[8..]) == crc32c::crc32c(&raw[..8])).then(|| le64(&raw))
}

/// Whether redb's first page says that the database is open.
pub(super) fn is_open(media: &dyn Media, superblock: &Superblock) -> bool {
    let mut flags = [0];
    media.read_at(superblock.cold_at() + REDB_FLAGS_AT, &mut flags).is_ok() && flags[0] & REDB_IS_OPEN != 0
}

/// See [`Media::birth`].
pub(crate) fn birth_of(file: &File) -> Option<u64> {
    let found = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::BTIME).ok()?;
    let time = (found.stx_mask & StatxFlags::BTIME.bits() != 0).then_some(found.stx_btime)?;
    u64::try_from(time.tv_sec).ok()?.checked_mul(1_000_000_000)?.checked_add(time.tv_nsec.into())
}

/// See [`Media::closed_in`].
pub(crate) fn closed_in(file: &File) -> Option<u64> {
    let mut raw = [0; 8];
    let len = fgetxattr(file, CLOSED_ATTRIBUTE, &mut raw[..]).ok()?;
    (len == raw.len()).then(|| u64::from_le_bytes(raw))
}

/// See [`Media::record_closed`].
pub(crate) fn set_closed_in(file: &File, epoch: Option<u64>) {
    let _only_a_hint = match epoch {
        Some(epoch) => fsetxattr(file, CLOSED_ATTRIBUTE, &epoch.to_le_bytes(), XattrFlags::empty()),
        None => fremovexattr(file, CLOSED_ATTRIBUTE),
    };
}
