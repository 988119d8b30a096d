//! Timeouts for calls to a backlog disk.
//!
//! Linux can wait for a card or a server forever without an error, and checkpoints and page loads serve all
//! queues. So a helper thread makes each call, and the caller times out. The file then counts as failed. The
//! main file has no timeout, because nothing could take its place.
//!
//! A call that timed out may still take effect. So its whole [series](CallSeries) fails from then on, and no new
//! series begins before the call has returned. Bound: one helper for each concurrent caller.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use tidegate_model::limits::BACKLOG_BYTES_PER_SECOND_MIN;

/// A disk that may hang.
#[derive(Debug)]
pub(crate) struct TimedDisk {
    /// The timeout while nothing is unsynced.
    wait_max: Duration,
    /// Bytes written since the last sync. Any call may have to wait until the disk has written them.
    unsynced_bytes: AtomicU64,
    /// Counts timeouts.
    hangs: AtomicU64,
    helpers: Mutex<Helpers>,
}

/// A series of calls to a disk. It ends when any call to that disk times out.
#[derive(Clone, Debug)]
pub(crate) struct CallSeries {
    disk: Arc<TimedDisk>,
    hangs_before: u64,
}

#[derive(Debug, Default)]
struct Helpers {
    idle: Vec<Helper>,
    /// Helpers whose call timed out. Each ends when its call returns.
    abandoned: Vec<JoinHandle<()>>,
}

#[derive(Debug)]
struct Helper {
    work: SyncSender<Box<dyn FnOnce() + Send>>,
    thread: JoinHandle<()>,
}

impl TimedDisk {
    /// A call may take `wait_max`, and longer while much waits for a sync.
    pub(crate) fn new(wait_max: Duration) -> Arc<Self> {
        Arc::new(Self {
            wait_max,
            unsynced_bytes: AtomicU64::new(0),
            hangs: AtomicU64::new(0),
            helpers: Mutex::default(),
        })
    }

    /// Whether a call has timed out and not returned yet.
    pub(crate) fn hangs(&self) -> bool {
        self.helpers().hangs()
    }

    /// Begins a series.
    ///
    /// # Errors
    /// While the disk [hangs](Self::hangs).
    pub(crate) fn calls(self: &Arc<Self>) -> io::Result<CallSeries> {
        let mut helpers = self.helpers();
        if helpers.hangs() {
            return Err(timeout_error());
        }
        Ok(CallSeries { disk: self.clone(), hangs_before: self.hangs.load(Ordering::Acquire) })
    }

    fn helpers(&self) -> MutexGuard<'_, Helpers> {
        self.helpers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait_now(&self) -> Duration {
        let bytes = self.unsynced_bytes.load(Ordering::Relaxed);
        self.wait_max + Duration::from_millis(bytes.saturating_mul(1000) / BACKLOG_BYTES_PER_SECOND_MIN)
    }

    fn run<T: Send + 'static>(
        &self,
        wait: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let idle = self.helpers().idle.pop();
        let helper = idle.map_or_else(Helper::start, Ok)?;
        let (sender, receiver) = sync_channel(1);
        // Ignore a failed send: if the helper thread has ended, the wait for its result fails too.
        let _ = helper.work.send(Box::new(move || drop(sender.send(work()))));
        let outcome = receiver.recv_timeout(wait);
        let mut helpers = self.helpers();
        if outcome.is_ok() {
            helpers.idle.push(helper);
        } else {
            helpers.abandoned.push(helper.thread);
            self.hangs.fetch_add(1, Ordering::AcqRel);
        }
        outcome.map_err(|_| timeout_error())
    }
}

impl CallSeries {
    /// Whether a call to the disk has timed out since the series began.
    pub(crate) fn has_ended(&self) -> bool {
        self.disk.hangs.load(Ordering::Acquire) != self.hangs_before
    }

    /// Runs `work` on a helper thread.
    ///
    /// # Errors
    /// [`io::ErrorKind::TimedOut`] if the series has ended, or the work takes too long. It may still take
    /// effect then.
    pub(crate) fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        if self.has_ended() {
            return Err(timeout_error());
        }
        self.disk.run(self.disk.wait_now(), work)
    }

    /// Drops a file on a helper thread, because closing may hang too. Does not wait while the disk hangs.
    pub(crate) fn close(&self, file: impl Send + 'static) {
        let wait = if self.disk.hangs() { Duration::ZERO } else { self.disk.wait_now() };
        let _ = self.disk.run(wait, move || drop(file));
    }

    /// Adds unsynced bytes, which extend the timeout.
    pub(crate) fn record_write(&self, bytes: u64) {
        self.disk.unsynced_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Records a completed sync, which resets the timeout to its minimum.
    pub(crate) fn record_sync(&self) {
        self.disk.unsynced_bytes.store(0, Ordering::Relaxed);
    }
}

impl Helpers {
    fn hangs(&mut self) -> bool {
        self.abandoned.retain(|thread| !thread.is_finished());
        !self.abandoned.is_empty()
    }
}

impl Helper {
    fn start() -> io::Result<Self> {
        let (work, all) = sync_channel::<Box<dyn FnOnce() + Send>>(1);
        let serve = move || {
            for work in all {
                work();
            }
        };
        Ok(Self { work, thread: Builder::new().name("store-backlog".to_owned()).spawn(serve)? })
    }
}

fn timeout_error() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the disk does not answer")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives a call up. It returns when the sender is dropped.
    fn hang(disk: &Arc<TimedDisk>) -> SyncSender<()> {
        let (ends, end) = sync_channel(1);
        let abandoned = disk.run(Duration::ZERO, move || end.recv()).unwrap_err();
        assert_eq!(abandoned.kind(), io::ErrorKind::TimedOut);
        ends
    }

    #[test]
    fn a_series_stays_over_after_a_hang_and_the_next_one_begins_behind_the_late_call() {
        let disk = TimedDisk::new(Duration::from_secs(60));
        let before = disk.calls().unwrap();
        assert_eq!(before.run(|| 7).unwrap(), 7);
        let ends = hang(&disk);
        assert!(disk.calls().is_err() && before.run(|| unreachable!("nothing is done")).is_err());
        drop(ends);
        while disk.hangs() {
            std::thread::yield_now();
        }
        assert!(before.run(|| unreachable!("nothing is done")).is_err());
        assert_eq!(disk.calls().unwrap().run(|| 8).unwrap(), 8);
    }

    #[test]
    fn calls_in_a_row_share_one_helper() {
        let calls = TimedDisk::new(Duration::from_secs(60)).calls().unwrap();
        let [first, second] = [(); 2].map(|()| calls.run(|| std::thread::current().id()).unwrap());
        assert!(first == second && first != std::thread::current().id());
    }

    #[test]
    fn a_slow_card_gets_the_time_to_write_what_waits() {
        let disk = TimedDisk::new(Duration::from_secs(10));
        let calls = disk.calls().unwrap();
        calls.record_write(20 * BACKLOG_BYTES_PER_SECOND_MIN);
        assert_eq!(disk.wait_now(), Duration::from_secs(30));
        calls.record_sync();
        assert_eq!(disk.wait_now(), Duration::from_secs(10));
    }
}
