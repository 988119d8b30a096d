//! Accounts for the space of one file, and reserves enough that redb can always take the ring's content.
//!
//! Use is counted in redb's pages, after each commit. Free pages keep their blocks and count as room. redb
//! may write to a hole instead of a free page, so free pages are punched out where the file would otherwise
//! exceed its bound or fill the disk.
//!
//! The *ballast* is a range of allocated, unwritten blocks between the ring and redb, as large as the ring
//! and the writer's queue. It is released piece by piece to writes that find no space, and allocated again as
//! soon as possible. Half of it is the [`Room::reserve`]. The other half is for the store itself: deleting
//! needs pages too.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tidegate_model::storage::Room;

use super::Media;
use super::layout::{BLOCK_BYTES, Superblock};

/// Beside half of the ballast, this part of the file's space is in reserve.
const RESERVE_PART: u64 = 128;
/// A write that finds no space gets at least so much of the ballast.
const PIECE_BYTES_MIN: u64 = 256 << 10;
/// The ballast stays this far below `disk_max`: a checkpoint writes index pages beside those of its messages.
const INDEX_BYTES_MAX: u64 = 128 << 10;
/// Free pages are given back in pieces of this size: commits wait for the file meanwhile.
const HOLE_BYTES_MAX: u64 = 4 << 20;
/// Pieces of one pass over the free pages.
const HOLES_MAX: u64 = 4096;

/// redb's pages in use after a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageCount {
    /// Bytes of all pages that the next commit cannot write to.
    pub used_bytes: u64,
    /// Some of them are in use only because somebody was reading an older commit.
    pub is_pinned: bool,
}

/// The space accounting of one file.
#[derive(Debug)]
pub struct Space {
    media: Arc<dyn Media>,
    cold_at: u64,
    /// At the beginning of the ballast, and never reserved.
    spare_pages: Range<u64>,
    file_bytes_max: u64,
    disk_reserve_bytes: u64,
    state: Mutex<State>,
    /// Bytes of redb's pages that are in use.
    pages: AtomicU64,
    /// Bytes that they and the ballast may take.
    pages_max: AtomicU64,
    /// The count is out of date until the next commit.
    is_stale: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// Bytes at the beginning of the ballast whose blocks are reserved.
    held: u64,
    /// What the file may keep when others use up the disk's reserve.
    owned: u64,
    /// Pieces of the free pages that the last passes have given back.
    holes: u64,
    /// All free pages are holes.
    is_drained: bool,
}

/// What the disk has for the file and the scratch file, in bytes.
#[derive(Clone, Copy, Debug)]
struct Disk {
    /// What they take, without the ballast.
    taken: u64,
    /// What they may take.
    limit: u64,
    /// The ballast is given back so that they take no more than this. On a disk that others have filled it is
    /// kept: they would take it too.
    ceiling: u64,
}

impl Space {
    /// For the file that the superblock describes.
    pub fn new(
        media: Arc<dyn Media>,
        superblock: &Superblock,
        file_bytes_max: Option<u64>,
        disk_reserve_bytes: u64,
    ) -> Self {
        let space = Self {
            media,
            cold_at: superblock.cold_at(),
            spare_pages: superblock.spare_pages(),
            file_bytes_max: file_bytes_max.unwrap_or(u64::MAX),
            disk_reserve_bytes,
            state: Mutex::default(),
            pages: AtomicU64::new(0),
            pages_max: AtomicU64::new(0),
            is_stale: AtomicBool::new(true),
        };
        // An earlier run may have allocated the ballast; start from a known state.
        space.release();
        space.state().owned = space.media.occupied().unwrap_or(0) + superblock.ballast_bytes;
        space
    }

    /// Where the file has room for second copies of pages.
    pub(crate) fn spare_pages(&self) -> Range<u64> {
        self.spare_pages.clone()
    }

    /// The room, as of the last [`poll`](Self::poll), if `more` bytes are in use beside redb's pages. Does
    /// not touch the disk.
    pub fn room(&self, more: u64) -> Room {
        let most = self.pages_max.load(Ordering::Relaxed);
        // An empty file takes messages, however small its bound is.
        let kept = self.ballast_bytes().min(self.file_bytes_max.saturating_sub(self.spare_pages.end) / 2);
        let total = most.saturating_sub(kept + most / RESERVE_PART);
        let used = self.pages.load(Ordering::Relaxed).saturating_add(more);
        Room { used, total, reserve: most.saturating_sub(kept / 2) - total }
    }

    /// The file can take `more` bytes, if need be in place of the ballast.
    pub fn fits(&self, more: u64) -> bool {
        self.room(more).used < self.pages_max.load(Ordering::Relaxed)
    }

    /// More pages may be free than were counted.
    pub(crate) fn is_stale(&self) -> bool {
        self.is_stale.load(Ordering::Relaxed)
    }

    /// redb has committed. `None`: its pages cannot be counted, so all that were ever written count as in
    /// use.
    pub(crate) fn note_pages(&self, count: Option<PageCount>) {
        let mut state = self.state();
        state.is_drained = false;
        let written =
            || self.media.occupied().unwrap_or(0).saturating_sub(self.spare_pages.start + state.held);
        self.pages.store(count.map_or_else(written, |count| count.used_bytes), Ordering::Relaxed);
        self.is_stale.store(count.is_none_or(|count| count.is_pinned), Ordering::Relaxed);
    }

    /// Checks the disk, and allocates as much ballast as leaves room for `need` more bytes. `beside` is the
    /// size of the scratch file.
    pub fn poll(&self, beside: u64, need: u64) {
        let mut state = self.state();
        let Ok(disk) = self.measure(&mut state, beside) else { return };
        let left = |bound: u64| {
            let bound = bound.min(self.file_bytes_max.saturating_sub(INDEX_BYTES_MAX));
            let left = bound.saturating_sub(disk.taken.saturating_add(need));
            left.min(self.ballast_bytes()) / BLOCK_BYTES * BLOCK_BYTES
        };
        if state.held > left(disk.ceiling) {
            self.shrink_ballast(&mut state, left(disk.ceiling));
        } else if state.held < left(disk.limit) {
            self.grow_ballast(&mut state, left(disk.limit));
        }
        let most = disk.limit.saturating_sub(self.spare_pages.end).min(self.region_bytes_max());
        self.pages_max.store(most, Ordering::Relaxed);
    }

    /// By how many bytes the file and the scratch file would exceed their limit with the whole ballast and
    /// `need` more bytes.
    pub fn excess(&self, beside: u64, need: u64) -> u64 {
        let Ok(disk) = self.measure(&mut self.state(), beside) else { return 0 };
        (disk.taken + self.ballast_bytes()).saturating_add(need).saturating_sub(disk.limit)
    }

    /// Punches out `bytes` of the free ranges that `each_free` passes to its argument, until that returns
    /// `false`. Returns whether the file has shrunk.
    pub fn give_back(&self, bytes: u64, each_free: impl FnOnce(&mut dyn FnMut(Range<u64>) -> bool)) -> bool {
        let mut state = self.state();
        let (Ok(before), false) = (self.media.occupied(), state.is_drained) else { return false };
        let (skipped, mut seen, mut now) = (state.holes, 0, before);
        let mut is_at_end = true;
        each_free(&mut |free| {
            for at in free.clone().step_by(HOLE_BYTES_MAX as usize) {
                seen += 1;
                if seen <= skipped {
                    continue;
                }
                let released = self.media.release(self.cold_at + at, HOLE_BYTES_MAX.min(free.end - at));
                now = released.and_then(|()| self.media.occupied()).unwrap_or(now);
                if now + bytes <= before || seen >= skipped + HOLES_MAX {
                    is_at_end = false;
                    return false;
                }
            }
            true
        });
        if is_at_end {
            (state.holes, state.is_drained) = (0, skipped == 0);
        } else if now + bytes > before {
            state.holes = seen;
        }
        now < before
    }

    /// Gives all of the ballast back. Returns whether that has made room.
    pub fn release(&self) -> bool {
        let held = std::mem::take(&mut self.state().held);
        // A medium that cannot give blocks back fails here and keeps them: nothing is lost by that.
        self.media.release(self.spare_pages.end, self.ballast_bytes()).is_ok() && held > 0
    }

    /// Gives a piece of the ballast back, for a write of `bytes`. `false`: nothing is left of it.
    pub(crate) fn release_for(&self, bytes: u64) -> bool {
        let mut state = self.state();
        let (held, piece) = (state.held, bytes.max(PIECE_BYTES_MIN).next_multiple_of(BLOCK_BYTES));
        self.shrink_ballast(&mut state, held.saturating_sub(piece));
        held > 0
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ballast_bytes(&self) -> u64 {
        self.cold_at - self.spare_pages.end
    }

    fn measure(&self, state: &mut State, beside: u64) -> io::Result<Disk> {
        let (occupied, free) = (self.media.occupied()? + beside, self.media.free_space()?);
        let (pool, reserve) = (occupied.saturating_add(free), self.disk_reserve_bytes);
        let (taken, share) = (occupied.saturating_sub(state.held), pool.saturating_sub(reserve));
        if free >= reserve {
            // On a disk that is nearly full the file keeps its claim to what it has given back.
            let is_plenty = free - reserve >= reserve.saturating_add(self.ballast_bytes());
            let whole = (taken + self.cold_at - self.spare_pages.start).min(share);
            state.owned = if is_plenty { whole } else { state.owned.max(whole) };
        }
        let limit = share.max(state.owned).min(pool).min(self.file_bytes_max);
        Ok(Disk { taken, limit, ceiling: if share >= state.owned { limit } else { self.file_bytes_max } })
    }

    /// redb doubles its region when it needs more. Where the file cannot get so long, what is in the region
    /// has to do.
    fn region_bytes_max(&self) -> u64 {
        let Some(most) = self.media.size_max() else { return u64::MAX };
        let region = self.media.size().unwrap_or(0).saturating_sub(self.cold_at);
        region.max(most.saturating_sub(self.cold_at) / 2)
    }

    fn shrink_ballast(&self, state: &mut State, to: u64) {
        if to < state.held {
            let _ = self.media.release(self.spare_pages.end + to, state.held - to);
            state.held = to;
        }
    }

    fn grow_ballast(&self, state: &mut State, to: u64) {
        let (at, bytes) = (self.spare_pages.end + state.held, to - state.held);
        match self.media.reserve(at, bytes) {
            Ok(()) => state.held = to,
            // A part may have been reserved.
            Err(_) => drop(self.media.release(at, bytes)),
        }
    }
}
