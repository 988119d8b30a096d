//! Returns the blocks of redb's free pages to the disk: as holes, or by a shorter file.
//!
//! [`FileSpace`](crate::media::space::FileSpace) decides how many. Invariant: no page that a commit needs is touched.

use std::io;
use std::ops::Range;
use std::sync::PoisonError;

use super::{DatabaseRegion, FRESH_PAGES_MAX};
use crate::media::space::FreeRangeVisitor;

impl DatabaseRegion {
    /// Punches holes for free pages, as far as `need` more bytes would exceed the file's bound.
    /// `scratch_bytes` is the size of the scratch file. No write may be in progress.
    pub fn make_room(&self, scratch_bytes: u64, need: u64) {
        let excess = self.space.excess(scratch_bytes, need);
        if excess > 0 {
            self.with_free_pages(false, |each_free| self.space.give_back(excess, need, each_free));
        }
        self.space.poll(scratch_bytes, need);
    }

    /// Makes free pages, those of older commits too, available to writes that need new blocks. Only for a
    /// database that was just reopened and so has no readers.
    pub(crate) fn make_room_after_failure(&self) {
        if self.space.is_nearly_full() {
            self.with_free_pages(true, |each_free| self.space.refill_ballast(each_free));
        } else {
            self.with_free_pages(true, |each_free| self.space.give_back(u64::MAX / 2, u64::MAX, each_free));
        }
    }

    /// The region's length as redb knows it. Given that of a longer file, redb would take its next growth for
    /// a truncation, and panic over the pages that it is writing.
    pub(super) fn known_bytes(&self) -> io::Result<u64> {
        let length = *self.length.lock().unwrap_or_else(PoisonError::into_inner);
        match length {
            Some(bytes) => Ok(bytes),
            None => Ok(self.media.size()?.saturating_sub(self.base)),
        }
    }

    /// Gives the region at least the length that redb asks for. redb accepts a longer file, since a crash
    /// before the truncation leaves one too.
    pub(super) fn set_len(&self, bytes: u64) -> io::Result<()> {
        let shrinks = bytes < self.known_bytes()?;
        self.space.extend(bytes)?;
        *self.length.lock().unwrap_or_else(PoisonError::into_inner) = Some(bytes);
        // Keep some free pages when the file shrinks: a full store needs them to delete its messages.
        if shrinks && self.space.can_grow_from(bytes) { self.trim(self.space.kept_bytes()) } else { Ok(()) }
    }

    /// Shortens the file to `kept_bytes` more than redb has asked for. redb must not be growing it meanwhile.
    pub(crate) fn trim(&self, kept_bytes: u64) -> io::Result<()> {
        self.check()?;
        let length = *self.length.lock().unwrap_or_else(PoisonError::into_inner);
        match length.map(|bytes| bytes + kept_bytes) {
            Some(bytes) if self.base + bytes < self.media.size()? => self.space.truncate(bytes),
            _ => Ok(()),
        }
    }

    /// Lets `release` punch out free pages, and syncs if it returns true. `with_older` adds the pages that
    /// only older commits need.
    fn with_free_pages(&self, with_older: bool, release: impl FnOnce(FreeRangeVisitor<'_>) -> bool) {
        if self.check().is_err() {
            return;
        }
        let Some(allocation) = self.allocation() else { return };
        // Lock the list of fresh pages while punching holes: a reader may evict and write a cached page.
        let fresh = self.fresh.lock().unwrap_or_else(PoisonError::into_inner);
        let has_released = fresh.len() < FRESH_PAGES_MAX
            && release(&|visit| allocation.each_free(with_older, &mut |free| without(free, &fresh, visit)));
        drop(fresh);
        if has_released {
            // Sync, so that the punched blocks become free. The next write reports a failure of this sync.
            let _ = self.sync();
        }
    }
}

/// Calls `visit` with the parts of `range` outside of `taken`, until it returns `false`.
fn without(range: Range<u64>, taken: &[Range<u64>], visit: &mut dyn FnMut(Range<u64>) -> bool) -> bool {
    if range.is_empty() {
        return true;
    }
    let Some(at) = taken.iter().position(|part| part.start < range.end && range.start < part.end) else {
        return visit(range);
    };
    let part = &taken[at];
    let rest = &taken[at + 1..];
    without(part.end..range.end, rest, visit) && without(range.start..part.start, rest, visit)
}
