//! A [`Media`] whose operations time out, see [`timed`](super::timed).
//!
//! A call may outlive its caller. So it works on a copy of the caller's bytes, and keeps the file open and
//! locked until it returns.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::timed::CallSeries;
use crate::media::Media;
use crate::media::file_systems::BlockAllocation;

/// A wrapper that runs a medium's operations on helper threads, with a timeout.
#[derive(Debug)]
pub(crate) struct TimedFile {
    /// The wrapped medium; `None` only during `drop`.
    file: Option<Arc<dyn Media>>,
    calls: CallSeries,
}

impl TimedFile {
    /// Wraps `file`. All operations fail once a timeout has ended the series `calls`.
    pub(crate) fn around(file: Arc<dyn Media>, calls: &CallSeries) -> Arc<dyn Media> {
        Arc::new(Self { file: Some(file), calls: calls.clone() })
    }

    fn file(&self) -> &Arc<dyn Media> {
        self.file.as_ref().expect("it is there until it is dropped")
    }

    fn call<T: Send + 'static>(&self, work: impl FnOnce(&dyn Media) -> T + Send + 'static) -> io::Result<T> {
        let file = self.file().clone();
        self.calls.run(move || work(&*file))
    }

    fn sync(&self, sync: fn(&dyn Media) -> io::Result<()>) -> io::Result<()> {
        self.call(sync)?.inspect(|()| self.calls.record_sync())
    }
}

impl Drop for TimedFile {
    fn drop(&mut self) {
        self.calls.close(self.file.take());
    }
}

impl Media for TimedFile {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        let mut copy = vec![0; buf.len()];
        buf.copy_from_slice(&self.call(move |file| file.read_at(offset, &mut copy).map(|()| copy))??);
        Ok(())
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let copy = data.to_vec();
        self.call(move |file| file.write_at(offset, &copy))??;
        self.calls.record_write(data.len() as u64);
        Ok(())
    }

    fn forget_cached(&self, len: u64) {
        let _ = self.call(move |file| file.forget_cached(len));
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync(|file| file.sync_data())
    }

    fn sync_database(&self) -> io::Result<()> {
        self.sync(|file| file.sync_database())
    }

    fn longest_sync(&self) -> Option<Duration> {
        self.file().longest_sync()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.call(move |file| file.set_len(len))?
    }

    fn size(&self) -> io::Result<u64> {
        self.call(|file| file.size())?
    }

    fn reserve(&self, offset: u64, len: u64) -> io::Result<()> {
        self.call(move |file| file.reserve(offset, len))?
    }

    fn release(&self, offset: u64, len: u64) -> io::Result<()> {
        self.call(move |file| file.release(offset, len))?
    }

    fn occupied(&self) -> io::Result<u64> {
        self.call(|file| file.occupied())?
    }

    fn free_space(&self) -> io::Result<u64> {
        self.call(|file| file.free_space())?
    }

    fn size_max(&self) -> Option<u64> {
        self.call(|file| file.size_max()).ok()?
    }

    fn blocks(&self) -> BlockAllocation {
        self.call(|file| file.blocks()).unwrap_or(BlockAllocation::Sparse)
    }

    fn successor(&self) -> io::Result<Option<Arc<dyn Media>>> {
        Ok(self.call(|file| file.successor())??.map(|next| Self::around(next, &self.calls)))
    }

    fn succeed(&self) -> io::Result<()> {
        self.call(|file| file.succeed())?
    }

    fn drop_successor(&self) {
        let _ = self.call(|file| file.drop_successor());
    }

    fn is_in_place(&self) -> bool {
        self.call(|file| file.is_in_place()).unwrap_or(false)
    }

    fn has_hung(&self) -> bool {
        self.calls.has_ended()
    }

    fn set_unreadable_marker(&self, unreadable: bool) {
        let _ = self.call(move |file| file.set_unreadable_marker(unreadable));
    }

    fn has_unreadable_marker(&self) -> bool {
        self.call(|file| file.has_unreadable_marker()).unwrap_or(false)
    }
}
