//! The state of the writer thread, which stages batches in order, commits them, and starts checkpoints.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use tidegate_model::StoreEvent;
use tidegate_model::storage::Batch;

use super::inbox::{LINGER_BYTES_MAX, SleepPolicy, WakeOn, WriterRequest};
use super::load_queue::LoadSender;
use super::oversize::take_ahead;
use super::writer::{CheckpointCause, StageOutcome, Writer};
use crate::error::StoreError;
use crate::hot::CheckpointSnapshot;
use crate::state::SharedState;

/// How often a full disk is tried again.
pub(crate) const DISK_CHECK_EVERY: Duration = Duration::from_secs(5);

/// How often the scratch file is tried on a full disk.
const SCRATCH_RETRY_EVERY: Duration = Duration::from_millis(500);

/// After so long without work, settled segments are removed.
pub(crate) const IDLE_AFTER: Duration = Duration::from_secs(5);

/// A checkpoint to run.
pub struct CheckpointJob {
    pub snapshot: CheckpointSnapshot,
    /// Whether a batch or a request waits for the checkpoint, which is then not throttled.
    pub hurry: bool,
}

/// The [`Writer`], with its waiting requests and its timers.
pub struct WriterThreadState {
    pub writer: Writer,
    /// Requests that were taken from the inbox and are not staged yet.
    pub queue: VecDeque<WriterRequest>,
    shared: Arc<SharedState>,
    /// The channel to the checkpoint thread.
    jobs: SyncSender<CheckpointJob>,
    /// The channel to the loader thread.
    loads: LoadSender,
    /// How long a batch that is not urgent may wait.
    linger: Duration,
    /// Whether a batch waits for a checkpoint: an unlogged one, or the first in `queue` for room in the WAL.
    blocked: bool,
    /// The deadline for committing the staged batches.
    flush_by: Option<Instant>,
    worked_at: Instant,
    /// When the scratch file was last tried on a full disk.
    scratch_tried: Instant,
}

impl WriterThreadState {
    pub fn new(
        writer: Writer,
        shared: Arc<SharedState>,
        jobs: SyncSender<CheckpointJob>,
        loads: LoadSender,
        linger: Duration,
    ) -> Self {
        Self {
            writer,
            queue: VecDeque::new(),
            shared,
            jobs,
            loads,
            linger,
            blocked: false,
            flush_by: None,
            worked_at: Instant::now(),
            scratch_tried: Instant::now(),
        }
    }

    /// What the writer thread waits for.
    pub(crate) fn sleep_policy(&self) -> SleepPolicy {
        let now = Instant::now();
        match self.flush_by {
            _ if self.blocked => {
                SleepPolicy { wake_on: WakeOn::Nothing, until: now + DISK_CHECK_EVERY, may_end: false }
            }
            Some(until) => SleepPolicy { wake_on: WakeOn::UrgentItem, until, may_end: true },
            None => {
                let idle_at = self.worked_at + IDLE_AFTER;
                let until = if idle_at > now { idle_at } else { now + IDLE_AFTER };
                SleepPolicy { wake_on: WakeOn::AnyItem, until, may_end: true }
            }
        }
    }

    /// Whether a batch waits for a checkpoint.
    pub fn is_blocked(&self) -> bool {
        self.blocked
    }

    /// Whether no batch waits, and the last commit was at least [`IDLE_AFTER`] ago.
    pub fn is_idle(&self) -> bool {
        !self.blocked && self.flush_by.is_none() && self.worked_at.elapsed() >= IDLE_AFTER
    }

    /// Stages the queued batches, and commits them if they are urgent, overdue or large enough.
    ///
    /// # Errors
    /// Any error is fatal: the store must stop.
    pub fn turn(&mut self, closing: bool) -> Result<(), StoreError> {
        if self.shared.scratch.is_stuck() && self.scratch_tried.elapsed() >= SCRATCH_RETRY_EVERY {
            self.writer.write_scratch()?;
            self.scratch_tried = Instant::now();
        }

        // Try to commit an unlogged batch first: its receipt is due as soon as its checkpoint has ended.
        if self.writer.has_unlogged() {
            self.commit()?;
        }

        let (lacks_room, urgent) = self.stage_all()?;
        self.blocked = lacks_room || self.writer.has_unlogged();
        if self.blocked {
            // Stop throttling the running checkpoint: the writer waits for it, so it can delay no commit.
            self.shared.cold.region().throttle.store(false, Ordering::Relaxed);
        }

        let is_overdue = self.flush_by.is_some_and(|at| Instant::now() >= at);
        let is_large = || self.writer.gathered_bytes() >= LINGER_BYTES_MAX;
        if urgent || is_overdue || closing || self.writer.has_unlogged() || is_large() {
            self.commit()?;
        }

        let deadline = || self.flush_by.unwrap_or_else(|| Instant::now() + self.linger);
        self.flush_by = self.writer.has_staged().then(deadline);
        Ok(())
    }

    /// Stages the queued batches, and commits whenever a record is full. Returns whether a batch waits for
    /// room, and whether a staged batch is urgent.
    fn stage_all(&mut self) -> Result<(bool, bool), StoreError> {
        let mut urgent = false;
        while let Some(item) = self.queue.pop_front() {
            let mut batch = match item {
                WriterRequest::Batch(batch) => self.first_part(batch),
                WriterRequest::Load(request) => {
                    // Pass the page request to the loader thread, which ends early only after a reported failure.
                    self.loads.send(request);
                    continue;
                }
                WriterRequest::Hurry => {
                    urgent = true;
                    continue;
                }
            };

            let is_batch_urgent = batch.urgent;
            let memory = batch.memory as u64;
            loop {
                match self.writer.stage(batch)? {
                    StageOutcome::Taken => break,
                    StageOutcome::FlushFirst(unstaged) => {
                        batch = unstaged;
                        urgent = false;
                        self.commit()?;
                    }
                    StageOutcome::NoRoom(unstaged, bytes) => {
                        self.queue.push_front(WriterRequest::Batch(unstaged));
                        self.checkpoint(CheckpointCause::Room(bytes));
                        return Ok((true, urgent));
                    }
                }
            }

            urgent |= is_batch_urgent;
            debug_assert!(
                self.shared.counters.pending_bytes.load(Ordering::Relaxed) >= memory,
                "I4: a batch counts as pending until it is staged"
            );
            self.shared.counters.pending_bytes.fetch_sub(memory, Ordering::Relaxed);
        }
        Ok((false, urgent))
    }

    /// Returns `batch`, or its first part if it may be larger than a record. The other parts are queued next.
    fn first_part(&mut self, mut batch: Batch) -> Batch {
        if batch.memory as u64 <= self.writer.record_bytes_max() {
            return batch;
        }
        let mut ahead = take_ahead(&mut batch, self.writer.group_bytes_max()).into_iter();
        let Some(first) = ahead.next() else { return batch };
        self.queue.push_front(WriterRequest::Batch(batch));
        for part in ahead.rev() {
            self.queue.push_front(WriterRequest::Batch(part));
        }
        first
    }

    fn commit(&mut self) -> Result<(), StoreError> {
        if let Some(committed) = self.writer.flush()? {
            // Withhold the receipt if another thread has failed the store during the write (I7).
            if self.shared.has_failed() {
                return Ok(());
            }
            self.worked_at = Instant::now();
            self.shared.events.push(StoreEvent::Committed(committed));
        }

        self.checkpoint(CheckpointCause::Threshold);
        Ok(())
    }

    /// Starts a checkpoint, if `cause` calls for one.
    pub(crate) fn checkpoint(&mut self, cause: CheckpointCause) {
        if let Some(snapshot) = self.writer.start_checkpoint(cause) {
            let hurry = matches!(cause, CheckpointCause::Close | CheckpointCause::Room(_))
                || self.writer.has_unlogged();
            // Ignore a failed send: the checkpoint thread ends early only after a failure that it has reported.
            let _ = self.jobs.send(CheckpointJob { snapshot, hurry });
        }
    }
}
