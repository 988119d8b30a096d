//! The store's threads.
//!
//! The writer commits what is queued and sends receipts. The checkpoint thread runs one checkpoint at a time
//! and frees disk space in between. The loader reads pages. The decisions are in the modules that they call.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tidegate_model::{Page, PageRequest, StoreEvent};

use super::checkpoint::{self, CheckpointOutcome};
use super::inbox::{Inbox, ShutdownMode, SleepPolicy, WakeOn};
use super::load_queue::LoadReceiver;
use super::loader;
use super::worker::{CheckpointJob, DISK_CHECK_EVERY, WriterThreadState};
use super::writer::CheckpointCause;
use crate::backlogs::{Backlogs, ColdReader};
use crate::cold::database::catch_panic::guard_pages;
use crate::counters::add;
use crate::error::StoreError;
use crate::state::SharedState;

/// How often the file's size is compared with its content.
const SPACE_CHECK_EVERY: Duration = Duration::from_secs(30);

/// How long a page load waits while the database is reopened after a full disk.
const REOPEN_WAIT_MAX: Duration = Duration::from_secs(5);

/// How often a page load is retried while the database is reopened.
const REOPEN_RETRY_EVERY: Duration = Duration::from_millis(5);

/// How long closing waits for a full disk. It waits for a slow disk as long as that takes.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(10);

/// The writer's thread.
pub(crate) struct WriterThread {
    /// The thread's state, which a compaction locks briefly. `None` once the thread has ended.
    pub worker: Arc<Mutex<Option<WriterThreadState>>>,
    pub shared: Arc<SharedState>,
    /// Requests from the driver, and outcomes of checkpoints.
    pub inbox: Arc<Inbox>,
}

impl WriterThread {
    /// Runs until the store is closed, abandoned or has failed.
    pub(crate) fn run(&self) {
        if let Err(error) = self.serve() {
            self.shared.fail(&format!("{error}{}", error.reboot_advice().unwrap_or_default()));
        }
    }

    /// A poisoned lock is harmless: the panic has failed the store.
    fn worker(&self) -> MutexGuard<'_, Option<WriterThreadState>> {
        self.worker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self) -> Result<(), StoreError> {
        let mut closing_since = None;
        loop {
            let Some(sleep_policy) = self.worker().as_ref().map(WriterThreadState::sleep_policy) else {
                return Ok(());
            };
            self.inbox.wait(sleep_policy);
            let timed_out = Instant::now() >= sleep_policy.until;

            let mut guard = self.worker();
            let Some(worker) = guard.as_mut() else { return Ok(()) };
            let signals = self.inbox.take(&mut worker.queue);
            if signals.ending == ShutdownMode::Abandon || self.shared.has_failed() {
                return Ok(());
            }

            let is_checkpoint_done = matches!(signals.outcome, Some(CheckpointOutcome::Done { .. }));
            match signals.outcome {
                Some(outcome) => worker.writer.end_checkpoint(outcome),
                None if worker.is_blocked() && timed_out => worker.writer.retry_after_full(),
                None => {}
            }

            worker.turn(signals.ending == ShutdownMode::Close)?;

            if signals.wants_checkpoint {
                worker.checkpoint(CheckpointCause::Close);
            }
            if is_checkpoint_done && self.shared.room_report.is_tight() {
                // Check for another checkpoint at once, since room is tight: a publisher may be waiting for the
                // space of messages that were settled during the last one.
                worker.checkpoint(CheckpointCause::Threshold);
            }
            if (timed_out && worker.is_idle()) || self.shared.pending_filters.is_full() {
                worker.checkpoint(CheckpointCause::Idle);
            }

            if signals.ending == ShutdownMode::Close {
                if !worker.is_blocked() && worker.queue.is_empty() {
                    return self.last_checkpoint(worker);
                }
                let since = *closing_since.get_or_insert_with(Instant::now);
                let has_room =
                    worker.writer.checkpoint_running() && signals.outcome != Some(CheckpointOutcome::NoSpace);
                if !has_room && since.elapsed() > CLOSE_WAIT_MAX {
                    return Err(StoreError::Options("closing found no room for the last batches".to_owned()));
                }
            }
        }
    }

    fn last_checkpoint(&self, worker: &mut WriterThreadState) -> Result<(), StoreError> {
        self.wait_for_checkpoint(worker);
        worker.checkpoint(CheckpointCause::Close);
        self.wait_for_checkpoint(worker);
        Ok(())
    }

    fn wait_for_checkpoint(&self, worker: &mut WriterThreadState) {
        let until = Instant::now() + CLOSE_WAIT_MAX;
        while worker.writer.checkpoint_running() && Instant::now() < until && !self.shared.has_failed() {
            let soon = Instant::now() + Duration::from_millis(200);
            self.inbox.wait(SleepPolicy { wake_on: WakeOn::Nothing, until: soon.min(until), may_end: false });
            if let Some(outcome) = self.inbox.take(&mut VecDeque::new()).outcome {
                worker.writer.end_checkpoint(outcome);
            }
        }
    }
}

/// Also runs after a panic of the thread. Closing the store would otherwise wait for the other threads forever.
impl Drop for WriterThread {
    fn drop(&mut self) {
        // Drop the worker, which closes the channels to the other threads and so ends them.
        *self.worker() = None;
        // Reset the pending bytes: the waiting batches will never be committed.
        self.shared.counters.pending_bytes.store(0, Ordering::Relaxed);
    }
}

/// The loop of the checkpoint thread. It returns when the writer thread has ended.
pub(crate) fn run_checkpoints(
    shared: &SharedState,
    backlogs: &Backlogs,
    inbox: &Inbox,
    jobs: &Receiver<CheckpointJob>,
) {
    let mut space_checked_at = Instant::now();
    let mut files_checked_at = Instant::now();
    let region = shared.cold.region();
    loop {
        // Poll the backlog files only if the checkpoint lock is free: a compaction may have it for minutes.
        if files_checked_at.elapsed() >= DISK_CHECK_EVERY
            && let Some(_alone) = shared.try_checkpoint_lock()
        {
            files_checked_at = Instant::now();
            backlogs.poll(shared);
        }
        if let Some(_alone) = shared.try_checkpoint_lock() {
            backlogs.report_footprints(shared);
        }
        let result = match jobs.recv_timeout(DISK_CHECK_EVERY) {
            Ok(job) => {
                let _alone = shared.checkpoint_lock();
                region.throttle.store(!job.hurry, Ordering::Relaxed);
                guard_pages(|| checkpoint::run(shared, backlogs, job.snapshot))
                    .map(|outcome| inbox.put_outcome(outcome))
            }
            Err(RecvTimeoutError::Timeout) => {
                shared.tidy_scratch();
                if let Some(_alone) = shared.try_checkpoint_lock() {
                    shared.make_room(0);
                }
                backlogs.check_capacity(shared);
                // Try to shrink the file only now and then, unless other programs need the nearly full disk.
                if space_checked_at.elapsed() < SPACE_CHECK_EVERY && !region.space().was_nearly_full() {
                    continue;
                }
                space_checked_at = Instant::now();
                let _alone = shared.checkpoint_lock();
                region.throttle.store(true, Ordering::Relaxed);
                guard_pages(|| checkpoint::give_space_back(shared, backlogs)).map(|_| ())
            }
            Err(RecvTimeoutError::Disconnected) => break,
        };
        region.throttle.store(false, Ordering::Relaxed);
        if let Err(error) = result {
            shared.fail_reading(&error);
            inbox.wake();
            break;
        }
    }
}

/// Reads a page, if need be after the database was opened again.
///
/// # Errors
/// When the database cannot be read.
pub(crate) fn read_page(
    shared: &SharedState,
    backlogs: &Backlogs,
    reader: &mut ColdReader,
    request: &PageRequest,
) -> Result<Page, StoreError> {
    let until = Instant::now() + REOPEN_WAIT_MAX;
    loop {
        match loader::serve(shared, backlogs, reader, request) {
            Err(StoreError::Interrupted { .. }) if !shared.has_failed() && Instant::now() < until => {
                std::thread::sleep(REOPEN_RETRY_EVERY);
            }
            other => return other,
        }
    }
}

/// Sends a page to the driver. `returns` is the count of reopened backlog files before the page was read. If
/// a file has come back since, the event is repeated: otherwise a queue that starts waiting with this page
/// would wait forever.
pub fn hand_over(shared: &SharedState, backlogs: &Backlogs, request: &PageRequest, page: Page, returns: u64) {
    let is_unavailable = page.is_unavailable;
    shared.events.push_page(request, page);
    if is_unavailable && backlogs.returns() != returns {
        shared.events.push(StoreEvent::BacklogAvailable);
    }
}

/// The loop of the loader thread. It returns when the writer thread has ended.
pub(crate) fn run_loader(shared: &SharedState, backlogs: &Backlogs, loads: &LoadReceiver) {
    let mut reader = ColdReader::default();
    while let Some(request) = loads.recv()
        && shared.events.wait_for_room()
    {
        let returns = backlogs.returns();
        match guard_pages(|| read_page(shared, backlogs, &mut reader, &request)) {
            Ok(page) => hand_over(shared, backlogs, &request, page, returns),
            Err(error) => {
                add(&shared.counters.segments_damaged, 1);
                shared.fail_reading(&error);
                break;
            }
        }
    }
}
