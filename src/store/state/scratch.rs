//! The scratch file: backlogs of slow consumers whose sessions end with the process.
//!
//! They need no sync, WAL or tables. The file is unlinked and written through the page cache, so what is
//! read soon hardly ever reaches the disk. Queues own it in extents, see `hot::extents`. Invariant: an extent
//! that is freed while a page is read is not reused before that read ends.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use crate::hot::extents::EXTENT_BYTES;
use crate::media::Media;

/// Returned instead of an extent's index when the file has reached its largest size.
pub(crate) const NOWHERE: u32 = u32::MAX;

/// The allocator of extents.
#[derive(Debug, Default)]
struct Extents {
    /// Extents in the file.
    count: u32,
    /// Free extents that are still allocated on the disk.
    free: Vec<u32>,
    /// Free extents whose disk blocks were released by punching a hole.
    empty: Vec<u32>,
    /// Extents that were freed during the current read, and may not be reused before it ends.
    resting: Vec<u32>,
    reading: bool,
    /// Allocations since the last `tidy`.
    taken: usize,
}

/// The scratch file.
#[derive(Debug, Default)]
pub struct ScratchFile {
    /// The file, which is created on first use, and the most extents that it may have.
    file: OnceLock<(Arc<dyn Media>, u32)>,
    extents: Mutex<Extents>,
    /// Whether messages wait in memory because they could not be written.
    stuck: AtomicBool,
}

/// A guard that prevents the reuse of freed extents while a page is read.
pub struct ScratchReadGuard<'a>(&'a ScratchFile);

impl Drop for ScratchReadGuard<'_> {
    fn drop(&mut self) {
        let mut extents = self.0.extents();
        extents.reading = false;
        let Extents { free, resting, .. } = &mut *extents;
        free.append(resting);
    }
}

impl ScratchFile {
    fn extents(&self) -> MutexGuard<'_, Extents> {
        self.extents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates the scratch file in the folder of `media`, unless it exists.
    pub(crate) fn open_beside(&self, media: &dyn Media) -> io::Result<()> {
        if self.file.get().is_none() {
            let file = media.unlinked()?;
            let most = file
                .size_max()
                .map_or(u32::MAX, |bytes| u32::try_from(bytes / EXTENT_BYTES).unwrap_or(u32::MAX));
            // Ignore the result: only the writer thread creates the file, so the cell is still empty.
            let _ = self.file.set((file, most));
        }
        Ok(())
    }

    fn file(&self) -> io::Result<&dyn Media> {
        self.file.get().map(|(file, _)| &**file).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Allocates an extent, or returns [`NOWHERE`].
    pub fn take(&self) -> u32 {
        let most = self.file.get().map_or(0, |(_, most)| *most);
        let mut extents = self.extents();
        extents.taken += 1;
        let used = extents.free.pop().or_else(|| extents.empty.pop());
        used.unwrap_or_else(|| {
            if extents.count >= most {
                return NOWHERE;
            }
            extents.count += 1;
            extents.count - 1
        })
    }

    /// Frees extents.
    pub fn give_back(&self, places: &mut Vec<u32>) {
        places.retain(|place| *place != NOWHERE);
        if !places.is_empty() {
            let mut extents = self.extents();
            if extents.reading { extents.resting.append(places) } else { extents.free.append(places) }
        }
    }

    /// Bytes that the file takes on the disk, at most.
    pub fn bytes(&self) -> u64 {
        let extents = self.extents();
        u64::from(extents.count).saturating_sub(extents.empty.len() as u64) * EXTENT_BYTES
    }

    /// Bytes of the extents that queues own.
    pub(crate) fn bytes_in_use(&self) -> u64 {
        let Extents { count, free, empty, resting, .. } = &*self.extents();
        debug_assert!(
            free.len() + empty.len() + resting.len() <= *count as usize,
            "no extent is freed twice"
        );
        u64::from(*count).saturating_sub((free.len() + empty.len() + resting.len()) as u64) * EXTENT_BYTES
    }

    /// Punches out free extents, but keeps as many as were allocated since the last call: they will soon be
    /// needed again.
    pub fn tidy(&self) {
        let kept = std::mem::take(&mut self.extents().taken);
        self.release_all_but(kept);
    }

    /// Punches out all free extents.
    pub(crate) fn release_unused(&self) {
        self.release_all_but(0);
    }

    fn release_all_but(&self, kept: usize) {
        let Ok(file) = self.file() else { return };
        loop {
            let place = {
                let mut extents = self.extents();
                if extents.free.len() <= kept {
                    return;
                }
                extents.free.pop()
            };
            let Some(place) = place else { return };
            // Ignore a failure to punch the hole: the extent can be reused all the same.
            let _ = file.release(u64::from(place) * EXTENT_BYTES, EXTENT_BYTES);
            self.extents().empty.push(place);
        }
    }

    /// Prevents the reuse of extents until the guard is dropped.
    pub fn reading(&self) -> ScratchReadGuard<'_> {
        debug_assert!(!self.extents().reading, "one page is read at a time");
        self.extents().reading = true;
        ScratchReadGuard(self)
    }

    /// Writes `data`, which lies within one extent.
    pub fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file()?.write_at(offset, data)
    }

    /// Fills `buf` from within one extent.
    pub fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        self.file()?.read_at(offset, buf)
    }

    /// Whether messages wait in memory for space on the disk.
    pub fn is_stuck(&self) -> bool {
        self.stuck.load(Ordering::Relaxed)
    }

    /// Sets whether messages wait in memory for space on the disk, and returns the previous value.
    pub(crate) fn set_stuck(&self, stuck: bool) -> bool {
        self.stuck.swap(stuck, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::media::simulated::SimMedia;

    #[test]
    fn space_that_is_in_use_again_and_again_is_given_back_only_when_that_is_over() {
        let scratch = ScratchFile::default();
        let media = SimMedia::default();
        scratch.open_beside(&media).unwrap();
        for _ in 0..3 {
            let mut places: Vec<u32> = (0..20).map(|_| scratch.take()).collect();
            scratch.give_back(&mut places);
            scratch.tidy();
            assert_eq!(scratch.bytes(), 20 * EXTENT_BYTES);
        }
        scratch.take();
        scratch.tidy();
        assert_eq!(scratch.bytes(), 2 * EXTENT_BYTES, "one is in use, and one more will be");
        scratch.tidy();
        assert_eq!(scratch.bytes(), EXTENT_BYTES);
    }
}
