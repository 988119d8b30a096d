//! A medium in memory that can lose power, run out of space, fail and lie.
//!
//! Writes and length changes since the last sync are kept apart. A power cut applies a random part of them,
//! block by block, and may turn a page that was being written into garbage. The power fails after a set
//! number of operations: from then on everything fails, and what would have reached the disk is in
//! [`SimMedia::after_power_cut`].
//!
//! A sync that fails is that of Linux: pages that could not be written are dropped and written no more,
//! readers see them all the same until the cache forgets them, and the WAL's handle and the database's are
//! notified once each.

mod rejections;
mod successor;

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Media;
use super::changes::{PAGE, UnsyncedChange, apply, apply_part, copy_pages};
pub use super::faults::PowerCutStyle;
use super::faults::{PowerSupply, WriteBackErrors, comes_due, power_is_off};

/// Called between two writes to the cold region, to let something else happen there.
pub(crate) type WriteHook = Arc<dyn Fn() + Send + Sync>;

#[derive(Clone, Default)]
struct State {
    /// The content as readers see it.
    now: Vec<u8>,
    /// The content as of the last sync.
    durable: Vec<u8>,
    unsynced: Vec<UnsyncedChange>,
    power: PowerSupply,
    /// Syncs until one fails.
    sync_error_in: Option<u64>,
    errors: WriteBackErrors,
    /// Writes until the kernel's write-back drops pages, and whether a full disk is the cause.
    drops_in: (Option<u64>, bool),
    /// Whether readers still see pages that the write-back has dropped.
    is_stale: bool,
    /// Writes until one fails.
    write_error_in: Option<u64>,
    rejections: rejections::WriteRejections,
    /// Syncs and writes that failed.
    failures: u64,
    /// Every nth sync reports success without writing anything.
    lie_every: Option<u64>,
    syncs: u64,
    /// The medium's size in bytes. Space is allocated in whole pages.
    capacity: Option<u64>,
    /// Set while another program takes all free space: how often it has raced for freed pages.
    rival_races: Option<u64>,
    used: BTreeSet<u64>,
    /// Pages that were ever written.
    written: BTreeSet<u64>,
    interlude: Option<(u64, WriteHook)>,
    /// The offsets of unreadable pages.
    unreadable: BTreeSet<u64>,
    /// The hint of `set_unreadable_marker`.
    is_marked: bool,
    /// The offset of a byte that the next read gets wrong.
    misread: Option<u64>,
    /// The offset at which the next read fails.
    failed_read: Option<u64>,
    /// Whether the file was renamed or replaced. Open handles keep working.
    is_moved: bool,
    /// Whether the disk was unplugged while the file was open.
    is_pulled_out: bool,
    succession: successor::PendingReplacement,
}

/// A simulated file in memory, into which tests inject faults.
#[derive(Default)]
pub struct SimMedia {
    state: Mutex<State>,
    /// The scratch file.
    unlinked: Mutex<Option<Arc<SimMedia>>>,
}

impl std::fmt::Debug for SimMedia {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SimMedia")
    }
}

impl State {
    fn is_off(&self) -> bool {
        self.power.is_off()
    }

    /// Fails if the power is off or the disk is unplugged.
    fn check(&self) -> io::Result<()> {
        if self.is_off() {
            return Err(power_is_off());
        }
        if self.is_pulled_out { Err(rustix::io::Errno::IO.into()) } else { Ok(()) }
    }

    fn use_pages(&mut self, offset: u64, len: u64) -> io::Result<()> {
        let capacity = self.capacity.unwrap_or(u64::MAX);
        let pages = offset / PAGE..(offset + len).div_ceil(PAGE);
        let new = pages.clone().filter(|page| !self.used.contains(page)).count() as u64;
        let fits = (self.used.len() as u64 + new) * PAGE <= capacity;
        if fits {
            self.used.extend(pages);
        }
        self.let_rival_write();
        if fits { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    fn let_rival_write(&mut self) {
        if self.rival_races.is_some() {
            self.capacity = Some(self.used.len() as u64 * PAGE);
        }
    }

    /// Called after pages were freed. Every second time, the rival takes them before this file's next write.
    fn race_with_rival(&mut self) {
        self.rival_races = self.rival_races.map(|races| races + 1);
        if self.rival_races.is_some_and(|races| races.is_multiple_of(2)) {
            self.let_rival_write();
        }
    }

    /// Writes back the unsynced pages for which `is_written` is true.
    fn write_back(&mut self, is_written: impl Fn(u64) -> bool) {
        for change in &std::mem::take(&mut self.unsynced) {
            copy_pages(&mut self.durable, &self.now, change, &is_written);
        }
        self.durable.resize(self.now.len(), 0);
    }

    fn drop_pages(&mut self, is_full: bool, is_written: impl Fn(u64) -> bool) {
        self.write_back(is_written);
        self.is_stale = true;
        if !is_full {
            self.failures += 1;
        }
        self.errors = WriteBackErrors { count: self.errors.count + 1, is_full, ..self.errors };
    }

    /// Drops about half of the unsynced pages, a different half each time.
    fn drop_some_pages(&mut self, is_full: bool) {
        let seed = self.errors.count;
        self.drop_pages(is_full, |page| (page ^ seed).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 63 == 0);
    }

    fn sync(&mut self, handle: usize) -> io::Result<()> {
        self.check()?;
        self.let_rival_write();
        self.power.burn()?;
        if comes_due(&mut self.sync_error_in) {
            self.drop_some_pages(false);
            return self.errors.report(handle);
        }
        self.syncs += 1;
        if self.lie_every.is_some_and(|n| self.syncs.is_multiple_of(n)) {
            return Ok(());
        }
        self.write_back(|_| true);
        self.errors.report(handle)
    }
}

impl SimMedia {
    /// A medium that holds `image`, all of it durable.
    pub fn from_image(image: Vec<u8>) -> Self {
        let used: BTreeSet<u64> = (0..(image.len() as u64).div_ceil(PAGE)).collect();
        let written = used.clone();
        let state = State { now: image.clone(), durable: image, used, written, ..State::default() };
        Self { state: Mutex::new(state), unlinked: Mutex::default() }
    }

    /// The scratch file, if it was created.
    pub(crate) fn unlinked_now(&self) -> Option<Arc<Self>> {
        self.unlinked.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The power fails at the `operations`th write, sync or length change from now on.
    pub fn cut_power_after(&self, operations: u64) {
        self.state().power.set(operations.max(1));
    }

    /// Replaces the content by that of `other`, atomically and durably, as a rename over this file would.
    ///
    /// # Errors
    /// When the power is off.
    #[cfg(test)]
    pub(crate) fn become_like(&self, other: &Self) -> io::Result<()> {
        let image = other.image();
        let mut state = self.state();
        state.power.burn()?;
        state.used = (0..(image.len() as u64).div_ceil(PAGE)).collect();
        state.written = state.used.clone();
        state.unsynced.clear();
        state.unreadable.clear();
        state.is_stale = false;
        state.now = image.clone();
        state.durable = image;
        Ok(())
    }

    /// Makes this medium lose power together with `other`.
    pub fn share_power_of(&self, other: &Self) {
        let power = other.state().power.clone();
        self.state().power = power;
    }

    /// The content as readers see it now.
    pub fn image(&self) -> Vec<u8> {
        self.state().now.clone()
    }

    /// Whether the power has failed.
    pub fn is_off(&self) -> bool {
        self.state().is_off()
    }

    /// Makes the page at `offset` unreadable until it is written again, which makes a disk remap the sector.
    #[cfg(test)]
    pub(crate) fn make_unreadable(&self, offset: u64) {
        self.state().unreadable.insert(offset);
    }

    /// Makes the `n`th sync from now on fail.
    pub fn fail_sync(&self, n: u64) {
        self.state().sync_error_in = Some(n);
    }

    /// Whether a sync or a write has failed.
    pub fn has_failed_once(&self) -> bool {
        self.state().failures > 0 || self.unlinked_now().is_some_and(|scratch| scratch.has_failed_once())
    }

    /// Writes back the unsynced pages before the offset `from`, and drops the others. `is_full` reports that
    /// as a full disk.
    #[cfg(test)]
    pub(crate) fn drop_unsynced(&self, from: u64, is_full: bool) {
        self.state().drop_pages(is_full, |page| page < from / PAGE);
    }

    /// Schedules a write-back that drops about half of the pages, after the `n`th write from now on.
    #[cfg(test)]
    pub(crate) fn drop_pages_after(&self, n: u64, is_full: bool) {
        self.state().drops_in = (Some(n), is_full);
    }

    /// Makes the WAL and the database share one handle, so that only one of them sees an error.
    #[cfg(test)]
    pub(crate) fn use_one_handle(&self) {
        self.state().errors.is_one_handle = true;
    }

    /// Times that pages were dropped.
    #[cfg(test)]
    pub fn drops(&self) -> u64 {
        self.state().errors.count
    }

    /// Makes every `n`th sync report success without writing anything.
    pub fn lie_every(&self, n: u64) {
        self.state().lie_every = Some(n);
    }

    /// Limits the medium's size, including the space that is already in use.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state().capacity = bytes;
        if let Some(scratch) = self.unlinked_now() {
            scratch.set_capacity(bytes);
        }
    }

    /// Starts or stops a simulated program that takes all free space, and each block that is freed.
    pub fn set_rival(&self, is_writing: bool) {
        let mut state = self.state();
        state.rival_races = is_writing.then_some(0);
        state.capacity = None;
        state.let_rival_write();
        drop(state);
        if let Some(scratch) = self.unlinked_now() {
            scratch.set_rival(is_writing);
        }
    }

    /// Fills the disk and cancels all reservations, so that the file keeps only the pages that it has
    /// written.
    pub fn fill_up(&self) {
        let mut state = self.state();
        let written = state.written.clone();
        state.used = written;
        state.capacity = Some(state.used.len() as u64 * PAGE);
        drop(state);
        if let Some(scratch) = self.unlinked_now() {
            scratch.fill_up();
        }
    }

    /// Flips a bit of the byte at `offset` in the next read of it.
    #[cfg(test)]
    pub(crate) fn misread_once(&self, offset: u64) {
        self.state().misread = Some(offset);
    }

    /// Makes the next read that begins at `offset` fail.
    #[cfg(test)]
    pub(crate) fn fail_read_once(&self, offset: u64) {
        self.state().failed_read = Some(offset);
    }

    /// Calls `interlude` after each write at or behind `from`, but not from inside itself.
    pub(crate) fn set_interlude(&self, from: u64, interlude: Option<WriteHook>) {
        self.state().interlude = interlude.map(|call| (from, call));
    }

    /// The medium as it is after a power cut. `random` decides which unsynced changes survive.
    pub fn after_power_cut(&self, style: PowerCutStyle, random: &mut dyn FnMut() -> u64) -> Self {
        let state = self.state();
        let mut image = state.durable.clone();
        for change in &state.unsynced {
            match change {
                UnsyncedChange::SetLen(_) if random().is_multiple_of(2) => {}
                UnsyncedChange::SetLen(_) => apply(&mut image, change),
                UnsyncedChange::Write { offset, data } => {
                    apply_part(&mut image, *offset, data, style, random)
                }
            }
        }
        let after = Self::from_image(image);
        after.state().is_marked = state.is_marked;
        after
    }

    /// What the next process finds after this one was killed: everything written, synced or not.
    pub fn after_kill(&self) -> Self {
        let state = self.state();
        let kept = State {
            now: state.now.clone(),
            durable: state.durable.clone(),
            unsynced: state.unsynced.clone(),
            lie_every: state.lie_every,
            syncs: state.syncs,
            capacity: state.capacity,
            rival_races: state.rival_races,
            used: state.used.clone(),
            written: state.written.clone(),
            is_marked: state.is_marked,
            is_stale: state.is_stale,
            // Report a write-back error to the new handles only if no handle has seen it yet, as Linux does.
            errors: WriteBackErrors {
                reported: [state.errors.reported[0].max(state.errors.reported[1]); 2],
                ..state.errors
            },
            ..State::default()
        };
        Self { state: Mutex::new(kept), unlinked: Mutex::default() }
    }
}

/// Faults for simulations of a whole gateway.
#[cfg(feature = "simulation")]
impl SimMedia {
    /// Cuts the power now.
    pub fn cut_power(&self) {
        self.state().power.set(0);
    }

    /// Cancels a scheduled power cut.
    pub fn keep_power(&self) {
        self.state().power.keep();
    }

    /// Moves the file away from its path, or back. Open handles keep working.
    pub fn put_in_place(&self, is_there: bool) {
        self.state().is_moved = !is_there;
    }

    /// Unplugs the disk, so that reads, writes and syncs fail.
    pub fn pull_out(&self) {
        self.state().is_pulled_out = true;
    }

    /// Makes the `n`th write from now on fail half done: in the scratch file if one exists and `n` is even.
    pub fn fail_write(&self, n: u64) {
        match self.unlinked_now() {
            Some(scratch) if n.is_multiple_of(2) => scratch.fail_write(n),
            _ => self.state().write_error_in = Some(n),
        }
    }

    /// Whether a sync or a write has failed, or is scheduled to fail.
    pub fn is_failing(&self) -> bool {
        let state = self.state();
        let fails = state.sync_error_in.is_some() || state.write_error_in.is_some() || state.failures > 0;
        drop(state);
        fails || self.unlinked_now().is_some_and(|scratch| scratch.is_failing())
    }

    /// Bytes that the file occupies on the medium.
    pub fn occupied_bytes(&self) -> u64 {
        self.state().used.len() as u64 * PAGE
    }

    /// Cancels the scheduled failures of syncs and writes.
    pub fn stop_failing(&self) {
        let mut state = self.state();
        state.sync_error_in = None;
        state.write_error_in = None;
        drop(state);
        if let Some(scratch) = self.unlinked_now() {
            scratch.stop_failing();
        }
    }
}

impl Media for SimMedia {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        let mut state = self.state();
        state.check()?;
        let fails_once = state.failed_read.take_if(|at| *at == offset).is_some();
        if fails_once
            || state.unreadable.range(offset / PAGE * PAGE..offset + buf.len() as u64).next().is_some()
        {
            return Err(rustix::io::Errno::IO.into());
        }
        let at = offset as usize;
        let bytes = state.now.get(at..at + buf.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        buf.copy_from_slice(bytes);
        if let Some(at) = state.misread.take_if(|at| (offset..offset + buf.len() as u64).contains(at)) {
            buf[(at - offset) as usize] ^= 1;
        }
        Ok(())
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let interlude = {
            let mut state = self.state();
            state.check()?;
            state.rejections.count_write()?;
            state.use_pages(offset, data.len() as u64)?;
            if comes_due(&mut state.write_error_in) {
                state.failures += 1;
                let change = UnsyncedChange::Write { offset, data: data[..data.len() / 2].to_vec() };
                apply(&mut state.now, &change);
                state.unsynced.push(change);
                return Err(io::Error::other("the medium failed"));
            }
            let end = offset + data.len() as u64;
            state.written.extend(offset / PAGE..end.div_ceil(PAGE));
            state.unreadable.retain(|page| *page < offset || page + PAGE > end);
            let change = UnsyncedChange::Write { offset, data: data.to_vec() };
            apply(&mut state.now, &change);
            state.unsynced.push(change);
            if comes_due(&mut state.drops_in.0) {
                let is_full = state.drops_in.1;
                state.drop_some_pages(is_full);
            }
            state.power.burn()?;
            // Take the write hook out while it runs, because its own writes would call it again.
            match &state.interlude {
                Some((from, _)) if offset >= *from => state.interlude.take(),
                _ => None,
            }
        };
        if let Some((from, call)) = interlude {
            call();
            self.set_interlude(from, Some(call));
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.state().sync(0)
    }

    fn sync_database(&self) -> io::Result<()> {
        self.state().sync(1)
    }

    fn forget_cached(&self, len: u64) {
        let state = &mut *self.state();
        if !state.is_stale {
            return;
        }
        let mut image = state.durable.clone();
        for change in &state.unsynced {
            copy_pages(&mut image, &state.now, change, |_| true);
        }
        image.resize(state.now.len(), 0);
        let len = usize::try_from(len).map_or(image.len(), |len| len.min(image.len()));
        state.is_stale = len < image.len();
        state.now[..len].copy_from_slice(&image[..len]);
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.state();
        state.check()?;
        // Free the pages behind the new end, reserved ones too, unless the file grows. ext4 does the same.
        if len <= state.now.len() as u64 {
            state.used.retain(|page| page * PAGE < len);
            state.race_with_rival();
        }
        apply(&mut state.now, &UnsyncedChange::SetLen(len));
        state.unsynced.push(UnsyncedChange::SetLen(len));
        state.written.retain(|page| page * PAGE < len);
        state.power.burn()
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.state().now.len() as u64)
    }

    fn reserve(&self, offset: u64, len: u64) -> io::Result<()> {
        let mut state = self.state();
        state.check()?;
        state.use_pages(offset, len)
    }

    fn release(&self, offset: u64, len: u64) -> io::Result<()> {
        let mut state = self.state();
        state.check()?;
        let used_before = state.used.len();
        for page in offset / PAGE..(offset + len).min(state.now.len() as u64) / PAGE {
            state.used.remove(&page);
            if state.written.remove(&page) {
                // Zero the page in the durable image too: the worst case for a page that is still needed.
                let State { now, durable, .. } = &mut *state;
                let bytes = (page * PAGE) as usize..((page + 1) * PAGE) as usize;
                for old in [now, durable].into_iter().filter_map(|image| image.get_mut(bytes.clone())) {
                    old.fill(0);
                }
            }
        }
        if state.used.len() < used_before {
            state.race_with_rival();
        }
        Ok(())
    }

    fn successor(&self) -> io::Result<Option<Arc<dyn Media>>> {
        Ok(Some(self.create_copy()?))
    }

    fn succeed(&self) -> io::Result<()> {
        self.rename_copy()
    }

    fn drop_successor(&self) {
        self.remove_copy();
    }

    fn unlinked(&self) -> io::Result<Arc<dyn Media>> {
        let scratch = Arc::new(Self::default());
        scratch.set_capacity(self.state().capacity);
        scratch.state().rival_races = self.state().rival_races;
        scratch.state().let_rival_write();
        *self.unlinked.lock().unwrap_or_else(PoisonError::into_inner) = Some(scratch.clone());
        Ok(scratch)
    }

    fn set_unreadable_marker(&self, unreadable: bool) {
        let mut state = self.state();
        if state.check().is_ok() {
            state.is_marked = unreadable;
        }
    }

    fn has_unreadable_marker(&self) -> bool {
        self.state().is_marked
    }

    fn is_in_place(&self) -> bool {
        let state = self.state();
        !state.is_moved && !state.is_pulled_out
    }

    fn occupied(&self) -> io::Result<u64> {
        Ok(self.state().used.len() as u64 * PAGE)
    }

    fn free_space(&self) -> io::Result<u64> {
        let mut state = self.state();
        state.let_rival_write();
        Ok(state.capacity.map_or(u64::MAX, |c| c.saturating_sub(state.used.len() as u64 * PAGE)))
    }
}
