//! Accounts for the space of one file, and reserves enough that redb can always take the WAL's content.
//!
//! Use is counted in redb's pages, after each commit. Free pages keep their blocks and count as room. redb
//! may write to a hole instead of a free page, so free pages are punched out where the file would otherwise
//! exceed its bound or fill the disk.
//!
//! The *ballast* is a range of allocated, unwritten blocks between the WAL and redb, as large as the WAL
//! and the writer's queue. It is released piece by piece to writes that find no space, and allocated again as
//! soon as possible. Half of it is the [`MessageSpace::reserve`]. The other half is for the store itself: deleting
//! needs pages too.
//!
//! Another program may keep the disk full, and take each block that is released before this file can use it.
//! So the file depends on released blocks as little as possible:
//!
//! - The *headroom* is the part of redb's region that redb will probably write next. Its blocks are allocated
//!   in advance, so an empty store can work without the ballast.
//! - A start keeps the ballast that the last run has left.
//! - While the disk is [nearly full](FileSpace::is_nearly_full), blocks are released only for a write that has
//!   found no space, to keep `disk_max`, and beyond the [kept pages](FileSpace::kept_bytes).
//!
//! A file system without holes has no ballast or headroom to release. [`LengthLimits`] bounds the file there.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tidegate_model::storage::MessageSpace;

use super::layout::{BLOCK_BYTES, Superblock};
use super::length::LengthLimits;
use super::{BlockAllocation, Media};

/// The reserve is half of the ballast, plus the file's space divided by this number.
const RESERVE_DIVISOR: u64 = 128;
/// A write that finds no space gets at least the ballast's size divided by this number, which bounds its
/// attempts. The piece is small because another program may take whatever the write leaves of it.
const PIECE_DIVISOR: u64 = 1024;
/// The smallest piece of free pages that is moved to the ballast at once. Pieces limit what another program
/// can take between release and allocation. A piece is otherwise half as large as the ballast so far.
const REFILL_BYTES_MIN: u64 = 16 << 10;
/// Refilling the ballast stops once other programs have taken this many of the released bytes, unless
/// [a removal keeps failing](FileSpace::record_failed_removal).
const REFILL_LOST_BYTES_MAX: u64 = 128 << 10;
/// The headroom advances in steps of its length divided by this number, because each step costs a write.
const HEADROOM_STEP_DIVISOR: u64 = 4;
/// A disk with less free space is nearly full, however small `disk_reserve` is.
const FREE_BYTES_MIN: u64 = 512 << 10;
/// On a nearly full disk a file keeps this many bytes of free pages, or twice its ballast if that is more.
const KEPT_BYTES_MIN: u64 = 32 << 20;
/// The ballast stays this far below `disk_max`: a checkpoint writes index pages beside those of its messages.
const INDEX_BYTES_MAX: u64 = 128 << 10;
/// Free pages are given back in pieces of this size: commits wait for the file meanwhile.
const HOLE_BYTES_MAX: u64 = 4 << 20;
/// The most holes that one pass over the free pages punches.
const HOLES_MAX: u64 = 4096;

/// redb's pages in use after a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageCount {
    /// Bytes of all pages that the next commit cannot write to.
    pub used_bytes: u64,
    /// Whether some pages count as used only because a reader had an older commit open.
    pub is_pinned: bool,
}

/// Calls its argument with the free ranges of redb's region, until that returns `false`.
pub(crate) type FreeRangeVisitor<'a> = &'a dyn Fn(&mut dyn FnMut(Range<u64>) -> bool);

/// The space accounting of one file.
#[derive(Debug)]
pub struct FileSpace {
    media: Arc<dyn Media>,
    blocks: BlockAllocation,
    cold_at: u64,
    /// The file offsets of the spare pages, which lie at the start of the ballast and are never reserved.
    spare_pages: Range<u64>,
    file_bytes_max: u64,
    disk_reserve_bytes: u64,
    state: Mutex<State>,
    /// Bytes of redb's pages that are in use.
    pages: AtomicU64,
    /// The most bytes that redb's pages and the ballast may use together.
    pages_max: AtomicU64,
    /// Set when `pages` or the list of free pages is out of date; the next commit updates both.
    is_stale: AtomicBool,
    /// The disk's free bytes at the last poll.
    polled_free: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    /// Bytes at the beginning of the ballast whose blocks are reserved.
    reserved: u64,
    /// The bytes that the file may keep when other programs use up the disk's reserve.
    owned: u64,
    /// The number of pieces of free pages that unfinished passes have punched out, and that the next one
    /// skips.
    holes: u64,
    /// Whether all free pages outside of `spared` are holes.
    is_drained: bool,
    /// The headroom that the last pass has left alone.
    spared: Range<u64>,
    /// The headroom whose blocks are known to be allocated, as offsets in redb's region.
    headroom: Range<u64>,
    /// The checkpoints in a row that would only have removed messages, and have found no space.
    failed_removals: u32,
}

/// A measurement of the disk space of the file and the scratch file together, in bytes.
#[derive(Clone, Copy, Debug)]
struct Disk {
    /// The space that both files occupy, without the ballast.
    taken: u64,
    /// The most space that both files may occupy.
    limit: u64,
    /// The size of both files above which ballast is released. On a disk that other programs have filled it
    /// is only `disk_max`, because they would take the released blocks too.
    ceiling: u64,
    /// The disk's free space.
    free: u64,
}

impl FileSpace {
    /// Starts the accounting for the file that `superblock` describes, with the ballast that it already has.
    pub fn new(
        media: Arc<dyn Media>,
        superblock: &Superblock,
        file_bytes_max: Option<u64>,
        disk_reserve_bytes: u64,
    ) -> Self {
        let space = Self {
            blocks: media.blocks(),
            media,
            cold_at: superblock.cold_at(),
            spare_pages: superblock.spare_pages(),
            file_bytes_max: file_bytes_max.unwrap_or(u64::MAX),
            disk_reserve_bytes,
            state: Mutex::default(),
            pages: AtomicU64::new(0),
            pages_max: AtomicU64::new(0),
            is_stale: AtomicBool::new(true),
            polled_free: AtomicU64::new(u64::MAX),
        };
        let reserved = space.find_ballast();
        let taken = space.media.occupied().unwrap_or(0).saturating_sub(reserved);
        *space.state() = State { reserved, owned: taken + superblock.ballast_bytes, ..State::default() };
        space
    }

    /// Whether the disk has so little free space that a released block may never come back. The file itself
    /// stops at `disk_reserve`, so other programs have then taken at least half of that.
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.media.free_space().is_ok_and(|free| self.is_scarce(free))
    }

    /// As [`is_nearly_full`](Self::is_nearly_full), at the last [`poll`](Self::poll). Does not touch the
    /// disk.
    pub(crate) fn was_nearly_full(&self) -> bool {
        self.scarce_free_bytes().is_some()
    }

    /// The disk's free bytes, if it [was nearly full](Self::was_nearly_full).
    pub(crate) fn scarce_free_bytes(&self) -> Option<u64> {
        Some(self.polled_free.load(Ordering::Relaxed)).filter(|free| self.is_scarce(*free))
    }

    /// The bytes of free pages that the file keeps at its end when it shrinks. On a nearly full disk they
    /// are all that the next outage can count on.
    pub(crate) fn kept_bytes(&self) -> u64 {
        // Count a shortage at the last poll too, because the first blocks that a compaction frees end it.
        let is_short = self.was_nearly_full() || self.is_nearly_full();
        if !is_short || self.blocks == BlockAllocation::ByWrite {
            return 0;
        }
        KEPT_BYTES_MIN.max(2 * self.ballast_bytes())
    }

    /// Whether redb could grow its region again, if it were shortened to `bytes`. A region that is no larger
    /// than the ballast always counts as able to.
    pub(crate) fn can_grow_from(&self, bytes: u64) -> bool {
        bytes <= self.ballast_bytes()
            || self.length(self.media.free_space().unwrap_or(0)).can_grow_from(bytes)
    }

    /// Lengthens redb's region to `bytes`, unless it has them.
    ///
    /// # Errors
    /// If the file cannot be that long. Without holes it has then grown by up to the ballast's size, which
    /// redb finds when it is reopened. So the WAL's content fits, as it does elsewhere through the ballast.
    pub(crate) fn extend(&self, bytes: u64) -> io::Result<()> {
        let end = self.cold_at + bytes;
        // Report a full disk before the file exceeds its size limit, at which the kernel would raise SIGXFSZ.
        if self.media.size_max().is_some_and(|most| end > most) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let size = self.media.size()?;
        if end <= size {
            return Ok(());
        }
        if self.blocks == BlockAllocation::ByLength {
            // Count the file's allocated blocks as room too: on FAT the headroom may lie behind its end.
            let most = self.media.occupied()?.max(size).saturating_add(self.media.free_space()?);
            if end > most {
                let step = (most - size).min(self.ballast_bytes()) / BLOCK_BYTES * BLOCK_BYTES;
                self.media.set_len(size + step)?;
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        self.media.set_len(end)
    }

    /// Where the file has room for second copies of pages.
    pub(crate) fn spare_pages(&self) -> Range<u64> {
        self.spare_pages.clone()
    }

    /// The room, as of the last [`poll`](Self::poll), if `more` bytes are in use beside redb's pages. Does
    /// not touch the disk.
    pub fn room(&self, more: u64) -> MessageSpace {
        let most = self.pages_max.load(Ordering::Relaxed);
        // Keep at most half of the bound for the ballast, so that an empty file always takes messages.
        let kept = self.ballast_bytes().min(self.file_bytes_max.saturating_sub(self.spare_pages.end) / 2);
        let total = most.saturating_sub(kept + most / RESERVE_DIVISOR);
        let used = self.pages.load(Ordering::Relaxed).saturating_add(more);
        MessageSpace { used, total, reserve: most.saturating_sub(kept / 2) - total }
    }

    /// Whether the file has room for `more` bytes, if necessary by releasing the ballast.
    pub fn fits(&self, more: u64) -> bool {
        self.room(more).used < self.pages_max.load(Ordering::Relaxed)
    }

    /// Whether another commit may show more free pages than the last one.
    pub(crate) fn is_stale(&self) -> bool {
        self.is_stale.load(Ordering::Relaxed)
    }

    /// Records the pages in use after a commit of redb. Without a `count`, all pages that were ever written
    /// count as used.
    pub(crate) fn record_pages(&self, count: Option<PageCount>) {
        let mut state = self.state();
        state.is_drained = false;
        let written =
            || self.media.occupied().unwrap_or(0).saturating_sub(self.spare_pages.start + state.reserved);
        self.pages.store(count.map_or_else(written, |count| count.used_bytes), Ordering::Relaxed);
        self.is_stale.store(count.is_none_or(|count| count.is_pinned), Ordering::Relaxed);
    }

    /// Records that the commit which was just counted has removed segments. Only the next one lists their
    /// pages as free, and until then their blocks can go neither to the ballast nor back to the disk.
    pub(crate) fn record_removal(&self) {
        self.is_stale.store(true, Ordering::Relaxed);
    }

    /// Records that a checkpoint which adds no message has found no space. Only such a checkpoint can end a
    /// shortage, and each failure loses blocks to other programs. So each repetition doubles what the next
    /// refill may lose, before many small refills have lost all free pages.
    pub(crate) fn record_failed_removal(&self) {
        let mut state = self.state();
        state.failed_removals = state.failed_removals.saturating_add(1);
    }

    /// Records that a checkpoint has found the space that it needs.
    pub(crate) fn record_checkpoint(&self) {
        self.state().failed_removals = 0;
    }

    /// Checks the disk, and allocates the headroom and as much ballast as leaves room for `need` more bytes.
    pub fn poll(&self, scratch_bytes: u64, need: u64) {
        let mut state = self.state();
        let Ok(mut disk) = self.measure(&mut state, scratch_bytes) else { return };
        self.pages_max.store(self.usable_bytes(disk, state.reserved), Ordering::Relaxed);
        self.polled_free.store(disk.free, Ordering::Relaxed);
        if self.allocate_headroom(&mut state, disk, need) {
            disk = self.measure(&mut state, scratch_bytes).unwrap_or(disk);
        }
        // Cap the need at a nearly full disk's free space: beyond it, writes take blocks from the ballast.
        let need = if self.is_scarce(disk.free) { need.min(disk.free) } else { need };
        let left = |bound: u64| {
            let bound = bound.min(self.file_bytes_max.saturating_sub(INDEX_BYTES_MAX));
            let left = bound.saturating_sub(disk.taken.saturating_add(need));
            left.min(self.ballast_bytes()) / BLOCK_BYTES * BLOCK_BYTES
        };
        if state.reserved > left(disk.ceiling) {
            self.shrink_ballast(&mut state, left(disk.ceiling));
        } else if state.reserved < left(disk.limit) {
            self.grow_ballast(&mut state, left(disk.limit));
        }
    }

    /// By how many bytes the file and the scratch file would exceed their limit with the whole ballast and
    /// `need` more bytes. On a disk that is nearly full, only what the file can still grow beyond
    /// `disk_max` counts.
    pub fn excess(&self, scratch_bytes: u64, need: u64) -> u64 {
        let mut state = self.state();
        let Ok(disk) = self.measure(&mut state, scratch_bytes) else { return 0 };
        if self.is_scarce(disk.free) {
            return (disk.taken + state.reserved + need.min(disk.free)).saturating_sub(self.file_bytes_max);
        }
        (disk.taken + self.ballast_bytes()).saturating_add(need).saturating_sub(disk.limit)
    }

    /// Punches out `bytes` of the free ranges that `each_free` passes to its argument, until that returns
    /// `false`. The headroom stays, as far as it leaves room for `need` more bytes. Returns whether the file
    /// has shrunk.
    pub(crate) fn give_back(&self, bytes: u64, need: u64, each_free: FreeRangeVisitor<'_>) -> bool {
        let mut state = self.state();
        let spared = self.headroom(need);
        if state.spared != spared {
            state.spared = spared.clone();
            state.is_drained = false;
            state.holes = 0;
        }
        let Ok(before) = self.media.occupied() else { return false };
        if state.is_drained {
            return false;
        }
        let skipped = state.holes;
        let mut seen = 0;
        let mut now = before;
        let mut is_at_end = true;
        let mut punch = |free: Range<u64>| {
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
        };
        each_free(&mut |free| {
            punch(free.start.max(spared.end)..free.end) && punch(free.start..free.end.min(spared.start))
        });
        if now < before {
            state.headroom = 0..0;
        }
        if is_at_end {
            state.holes = 0;
            state.is_drained = skipped == 0;
        } else if now + bytes > before {
            state.holes = seen;
        }
        now < before
    }

    /// Moves blocks from free pages to the ballast, until the ballast is complete or another program has
    /// taken too many of the released blocks. This is for a nearly full disk, after a write has found no
    /// space. redb must not be in use. Returns whether the file may have changed.
    pub(crate) fn refill_ballast(&self, each_free: FreeRangeVisitor<'_>) -> bool {
        let mut state = self.state();
        if state.reserved == self.ballast_bytes() {
            return false;
        }
        state.headroom = 0..0;
        let repetitions = state.failed_removals.saturating_sub(1);
        let lost_max = REFILL_LOST_BYTES_MAX.saturating_mul(2_u64.saturating_pow(repetitions));
        let goes_on = |reserved, lost| reserved < self.ballast_bytes() && lost < lost_max;
        let mut lost = 0;
        each_free(&mut |free| {
            let mut end = free.end;
            while goes_on(state.reserved, lost) && end > free.start {
                let piece = (state.reserved / 2).max(REFILL_BYTES_MIN).next_multiple_of(BLOCK_BYTES);
                let bytes = piece.min(end - free.start);
                end -= bytes;
                lost += self.move_to_ballast(&mut state, || self.media.release(self.cold_at + end, bytes));
            }
            goes_on(state.reserved, lost)
        });
        if goes_on(state.reserved, lost) {
            // Set the file's length again to free the headroom behind its end, which cannot be punched out.
            self.move_to_ballast(&mut state, || self.media.set_len(self.media.size()?));
        }
        true
    }

    /// Shortens redb's region to `bytes`. That frees all blocks behind it, so headroom that begins inside
    /// the region is allocated again: a store that is closed keeps it for the next start.
    pub(crate) fn truncate(&self, bytes: u64) -> io::Result<()> {
        let mut state = self.state();
        self.media.set_len(self.cold_at + bytes)?;
        let headroom = std::mem::take(&mut state.headroom);
        if !headroom.is_empty() && headroom.start < bytes {
            self.reserve_headroom(&mut state, headroom);
        }
        Ok(())
    }

    /// Gives all of the ballast back. Returns whether that has made room.
    pub fn release(&self) -> bool {
        let mut state = self.state();
        let reserved = std::mem::take(&mut state.reserved);
        state.headroom = 0..0;
        // Punch out the whole ballast, even what is not counted: a start on a full disk may not have recognized
        // its blocks. A medium that cannot punch holes keeps them, and loses nothing.
        let freed = self.freed_by(|| self.media.release(self.spare_pages.end, self.ballast_bytes()));
        freed.is_ok_and(|freed| freed > 0 || reserved > 0)
    }

    /// Releases a piece of the ballast for a write of `bytes`. Returns `false` if no ballast is left.
    pub(crate) fn release_for(&self, bytes: u64) -> bool {
        let mut state = self.state();
        if state.reserved == 0 {
            drop(state);
            return self.release();
        }
        let piece = bytes.max(self.ballast_bytes() / PIECE_DIVISOR).next_multiple_of(BLOCK_BYTES);
        let left = state.reserved.saturating_sub(piece);
        self.shrink_ballast(&mut state, left);
        true
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ballast_bytes(&self) -> u64 {
        self.cold_at - self.spare_pages.end
    }

    fn is_scarce(&self, free: u64) -> bool {
        free < (self.disk_reserve_bytes / 2).max(FREE_BYTES_MIN)
    }

    /// The bytes of the ballast that an earlier run has left allocated. They are at its beginning, so a
    /// binary search finds their end.
    fn find_ballast(&self) -> u64 {
        let mut unknown = 0..self.ballast_bytes() / BLOCK_BYTES;
        while !unknown.is_empty() {
            let middle = unknown.start.midpoint(unknown.end);
            if self.is_allocated(self.spare_pages.end + middle * BLOCK_BYTES).unwrap_or(false) {
                unknown.start = middle + 1;
            } else {
                unknown.end = middle;
            }
        }
        unknown.start * BLOCK_BYTES
    }

    /// Whether the file has this block of the ballast: allocating it then takes no space. Only one block is
    /// tried, because tmpfs frees the whole range of a call that fails.
    fn is_allocated(&self, at: u64) -> io::Result<bool> {
        let before = self.media.occupied()?;
        self.media.reserve(at, BLOCK_BYTES)?;
        if self.media.occupied()? <= before {
            return Ok(true);
        }
        self.media.release(at, BLOCK_BYTES)?;
        Ok(false)
    }

    /// The headroom, as offsets in redb's region. redb takes the lowest free pages, so those that it takes
    /// next lie around the offset that equals the bytes in use. The headroom is as long as the ballast, and
    /// near the file's bound leaves at least half of the room beyond `need` to the ballast.
    fn headroom(&self, need: u64) -> Range<u64> {
        let used = self.pages.load(Ordering::Relaxed);
        let room = self.pages_max.load(Ordering::Relaxed).saturating_sub(used.saturating_add(need));
        let mut bytes = self.ballast_bytes();
        // Halve the headroom until it fits, so that a small change of the room does not move it.
        while bytes > room / 2 {
            bytes /= 2;
        }
        let step = (bytes / HEADROOM_STEP_DIVISOR / BLOCK_BYTES).max(1) * BLOCK_BYTES;
        let start = used / step * step;
        start..start + bytes / BLOCK_BYTES * BLOCK_BYTES
    }

    /// Allocates the headroom if it has moved and the disk has room. Returns whether that was tried.
    fn allocate_headroom(&self, state: &mut State, disk: Disk, need: u64) -> bool {
        let wanted = self.headroom(need);
        let is_allocated = state.headroom.start <= wanted.start && wanted.end <= state.headroom.end;
        let bytes = wanted.end - wanted.start;
        let fits = (disk.taken + bytes).saturating_add(need) <= disk.limit;
        // Allocate no headroom that would make the disk nearly full: the ballast could then not be allocated.
        let would_fill_disk = self.is_scarce(disk.free.saturating_sub(bytes));
        if bytes == 0 || is_allocated || !fits || would_fill_disk {
            return false;
        }
        self.reserve_headroom(state, wanted);
        true
    }

    fn reserve_headroom(&self, state: &mut State, headroom: Range<u64>) {
        if self.media.reserve(self.cold_at + headroom.start, headroom.end - headroom.start).is_ok() {
            state.headroom = headroom;
        }
    }

    /// Adds the blocks that `release` frees to the ballast. Returns the bytes that could not be allocated
    /// again.
    fn move_to_ballast(&self, state: &mut State, release: impl FnOnce() -> io::Result<()>) -> u64 {
        let freed = self.freed_by(release).unwrap_or(0);
        let wanted = (state.reserved + freed / BLOCK_BYTES * BLOCK_BYTES).min(self.ballast_bytes());
        if wanted > state.reserved {
            self.grow_ballast(state, wanted);
        }
        wanted - state.reserved
    }

    fn freed_by(&self, release: impl FnOnce() -> io::Result<()>) -> io::Result<u64> {
        let before = self.media.occupied()?;
        release()?;
        Ok(before.saturating_sub(self.media.occupied()?))
    }

    fn measure(&self, state: &mut State, scratch_bytes: u64) -> io::Result<Disk> {
        let occupied = self.media.occupied()? + scratch_bytes;
        let free = self.media.free_space()?;
        let pool = occupied.saturating_add(free);
        let reserve = self.disk_reserve_bytes;
        let taken = occupied.saturating_sub(state.reserved);
        let share = pool.saturating_sub(reserve);
        if free >= reserve {
            // Let the file's claim shrink only if space is plentiful: else it keeps what it has given back.
            let is_plenty = free - reserve >= reserve.saturating_add(self.ballast_bytes());
            let whole = (taken + self.cold_at - self.spare_pages.start).min(share);
            state.owned = if is_plenty { whole } else { state.owned.max(whole) };
        }
        let limit = share.max(state.owned).min(pool).min(self.file_bytes_max);
        let is_filled_by_others = share < state.owned || self.is_scarce(free);
        let ceiling = if is_filled_by_others { self.file_bytes_max } else { limit };
        Ok(Disk { taken, limit, ceiling, free })
    }

    /// The most bytes that redb's pages and the ballast may use together. On a disk without free space only
    /// half of the `reserved` ballast counts, since another program races for each piece of it. An empty file
    /// still takes messages.
    fn usable_bytes(&self, disk: Disk, reserved: u64) -> u64 {
        let used = self.pages.load(Ordering::Relaxed);
        let by_length = self.length(disk.free).usable_bytes(used, self.ballast_bytes());
        let most = disk.limit.saturating_sub(self.spare_pages.end).min(by_length);
        if disk.free >= FREE_BYTES_MIN {
            return most;
        }
        most.saturating_sub(reserved / 2).max(most.min(self.ballast_bytes()))
    }

    fn length(&self, free: u64) -> LengthLimits {
        LengthLimits::of(&*self.media, self.blocks, self.cold_at, free, self.disk_reserve_bytes)
    }

    fn shrink_ballast(&self, state: &mut State, to: u64) {
        if to < state.reserved {
            let _ = self.media.release(self.spare_pages.end + to, state.reserved - to);
            state.reserved = to;
        }
    }

    fn grow_ballast(&self, state: &mut State, to: u64) {
        debug_assert!(
            state.reserved < to && to <= self.ballast_bytes(),
            "the ballast grows within its range"
        );
        let at = self.spare_pages.end + state.reserved;
        let bytes = to - state.reserved;
        match self.media.reserve(at, bytes) {
            Ok(()) => state.reserved = to,
            // Release the range after a failure, because a part of it may have been reserved.
            Err(_) => drop(self.media.release(at, bytes)),
        }
    }
}
