//! The state that the store's threads share, the events for the driver, and the scratch file.
//!
//! One checkpoint or compaction runs at a time. A failure is permanent and is reported once.

pub(crate) mod events;
mod free_space;
pub(crate) mod loss;
mod scratch;
pub(crate) mod scratch_read;
pub(crate) mod scratch_write;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};
use std::time::Duration;

use tidegate_model::{Capacity, StoreEvent};

use self::events::EventQueue;
pub(crate) use self::free_space::RoomByFile;
use self::free_space::RoomReport;
use crate::cold::filter::pending::PendingFilters;
use crate::cold::{CheckpointMeta, ColdTier};
use crate::counters::{Counters, set};
use crate::error::StoreError;
use crate::hot::HotTier;
use crate::media::Media;
use crate::state::loss::LossRecord;
use scratch::ScratchFile;

/// Called when events are waiting.
pub type EventNotifier = Arc<dyn Fn() + Send + Sync>;

/// How often a write that found no space is tried again.
const SPACE_RETRY_EVERY: Duration = Duration::from_millis(500);

/// The state that the writer, the checkpoint thread, the page loader and the handle share.
pub struct SharedState {
    pub media: Arc<dyn Media>,
    /// The index of the WAL.
    pub hot: Mutex<HotTier>,
    pub cold: ColdTier,
    pub scratch: ScratchFile,
    /// The last durable checkpoint. Only one checkpoint runs at a time.
    pub meta: Mutex<CheckpointMeta>,
    /// Whether the last checkpoint was taken at the WAL's head, and so is a consistent state. Other
    /// checkpoints have settlements and rows that are newer than their messages.
    pub is_meta_whole: AtomicBool,
    /// Unacknowledged losses.
    pub loss: LossRecord,
    /// Filters that are not written yet.
    pub pending_filters: PendingFilters,
    /// The position of the WAL's next record. Everything acknowledged lies before it.
    pub head: AtomicU64,
    /// The encoded size of the batch that waits for a checkpoint instead of a record; 0 if there is none.
    pub unlogged_bytes: AtomicU64,
    pub counters: Arc<Counters>,
    /// Events that wait for the driver.
    pub events: EventQueue,
    /// The room of each file as last reported to the broker.
    pub room_report: RoomReport,
    capacity: Mutex<Capacity>,
    failed: AtomicBool,
    checkpoint_lock: Mutex<()>,
    ending: AtomicBool,
}

impl SharedState {
    /// Builds the state from the tiers that recovery has loaded.
    pub fn new(
        media: Arc<dyn Media>,
        hot: HotTier,
        cold: ColdTier,
        meta: CheckpointMeta,
        counters: Arc<Counters>,
        notify: EventNotifier,
    ) -> Self {
        Self {
            media,
            hot: Mutex::new(hot),
            cold,
            scratch: ScratchFile::default(),
            meta: Mutex::new(meta),
            is_meta_whole: AtomicBool::new(false),
            loss: LossRecord::default(),
            pending_filters: PendingFilters::default(),
            head: AtomicU64::new(0),
            unlogged_bytes: AtomicU64::new(0),
            counters,
            events: EventQueue::new(notify),
            room_report: RoomReport::default(),
            capacity: Mutex::default(),
            failed: AtomicBool::new(false),
            checkpoint_lock: Mutex::default(),
            ending: AtomicBool::new(false),
        }
    }

    /// Locks the hot tier. A poisoned lock is ignored, because the panic has already failed the store.
    pub(crate) fn hot(&self) -> MutexGuard<'_, HotTier> {
        self.hot.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last durable checkpoint.
    pub fn meta(&self) -> MutexGuard<'_, CheckpointMeta> {
        self.meta.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks out other checkpoints and compactions.
    pub(crate) fn checkpoint_lock(&self) -> MutexGuard<'_, ()> {
        self.checkpoint_lock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// As [`checkpoint_lock`](Self::checkpoint_lock), without waiting.
    pub(crate) fn try_checkpoint_lock(&self) -> Option<MutexGuard<'_, ()>> {
        match self.checkpoint_lock.try_lock() {
            Ok(alone) => Some(alone),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Ends all waiting for space or for the driver, because the store is closed or dropped.
    pub fn end(&self) {
        self.ending.store(true, Ordering::Release);
        self.events.close();
    }

    /// Releases the ballast, or waits a moment. Returns whether a write that found no space is to be retried.
    pub(crate) fn release_or_wait(&self) -> bool {
        if self.cold.region().space().release() {
            return true;
        }
        if self.ending.load(Ordering::Acquire) || self.has_failed() {
            return false;
        }
        std::thread::sleep(SPACE_RETRY_EVERY);
        true
    }

    /// Whether the store has failed, after which it writes and acknowledges nothing.
    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Stops the store for good and tells the driver, once.
    pub fn fail(&self, reason: &str) {
        if !self.failed.swap(true, Ordering::AcqRel) {
            self.cold.region().stop();
            tracing::error!(reason, "the store has failed and acknowledges nothing any more");
            self.events.push(StoreEvent::Failed(reason.to_owned()));
        }
    }

    /// As [`fail`](Self::fail), for a read from the cold tier. Damage is marked, so that the next start
    /// salvages the file instead of failing again.
    pub(crate) fn fail_reading(&self, error: &StoreError) {
        if !error.is_damage() {
            return self.fail(&error.to_string());
        }
        if !self.has_failed() {
            self.media.set_unreadable_marker(true);
        }
        self.fail(&format!("{error}; the next start recovers what can be read"));
    }

    /// Tells the driver whether new messages may come in, if that has changed.
    pub fn set_capacity(&self, now: Capacity) {
        let mut before = self.capacity.lock().unwrap_or_else(PoisonError::into_inner);
        if *before != now {
            *before = now;
            set(&self.counters.capacity_full, u64::from(now == Capacity::Full));
            self.events.push(StoreEvent::Capacity(now));
        }
    }

    /// Whether new messages may come in, as last told to the driver.
    pub fn capacity(&self) -> Capacity {
        *self.capacity.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
