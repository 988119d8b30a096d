//! What the store's threads have in common, and the events they leave for the driver.

mod scratch;
pub(crate) mod scratch_read;
pub(crate) mod scratch_write;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};
use std::time::Duration;

use tidegate_model::storage::{Capacity, StoreEvent};

use crate::backlogs::Backlogs;
use crate::cold::filter::pending::FoundFilters;
use crate::cold::{Cold, Meta};
use crate::counters::{Counters, set};
use crate::engine::free_space::Gauge;
use crate::error::StoreError;
use crate::hot::Hot;
use crate::media::Media;
use crate::repair::loss::LossRecord;
use scratch::Scratch;

/// Called when events are waiting.
pub type Notify = Arc<dyn Fn() + Send + Sync>;

/// How often a write that found no space is tried again.
const SPACE_LOOK_EVERY: Duration = Duration::from_millis(500);

/// Shared by the writer, the checkpoint, the page loader and the handle.
pub struct Shared {
    /// The file.
    pub media: Arc<dyn Media>,
    /// The index of the ring.
    pub hot: Mutex<Hot>,
    /// The database.
    pub cold: Cold,
    /// Other files that queues have messages in.
    pub backlogs: Backlogs,
    /// The scratch file.
    pub scratch: Scratch,
    /// The last durable checkpoint. Only one checkpoint runs at a time.
    pub meta: Mutex<Meta>,
    /// That checkpoint stood at the ring's head, so it is the state of one moment. Others have settlements
    /// and rows that are newer than their messages.
    pub is_meta_whole: AtomicBool,
    /// What damage has cost.
    pub loss: LossRecord,
    /// Filters that are not in the file yet.
    pub found: FoundFilters,
    /// Where the ring's next record begins: everything acknowledged is before.
    pub head: AtomicU64,
    /// What was done.
    pub counters: Arc<Counters>,
    /// For the driver.
    pub outbox: Outbox,
    /// What it has heard about room.
    pub gauge: Gauge,
    capacity: Mutex<Capacity>,
    failed: AtomicBool,
    folding: Mutex<()>,
    ending: AtomicBool,
}

impl Shared {
    /// After recovery.
    #[must_use]
    pub fn new(
        media: Arc<dyn Media>,
        hot: Hot,
        cold: Cold,
        meta: Meta,
        counters: Arc<Counters>,
        notify: Notify,
    ) -> Self {
        Self {
            media,
            hot: Mutex::new(hot),
            cold,
            backlogs: Backlogs::default(),
            scratch: Scratch::default(),
            meta: Mutex::new(meta),
            is_meta_whole: AtomicBool::new(false),
            loss: LossRecord::default(),
            found: FoundFilters::default(),
            head: AtomicU64::new(0),
            counters,
            outbox: Outbox::new(notify),
            gauge: Gauge::default(),
            capacity: Mutex::default(),
            failed: AtomicBool::new(false),
            folding: Mutex::default(),
            ending: AtomicBool::new(false),
        }
    }

    /// The index. A thread that panicked while it held the lock has poisoned the store, not the lock.
    pub fn hot(&self) -> MutexGuard<'_, Hot> {
        self.hot.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last durable checkpoint.
    pub fn meta(&self) -> MutexGuard<'_, Meta> {
        self.meta.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For whoever changes the cold tier: a checkpoint or a compaction, one at a time.
    pub fn folding(&self) -> MutexGuard<'_, ()> {
        self.folding.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// As [`folding`](Self::folding), if nobody is at it.
    pub fn try_folding(&self) -> Option<MutexGuard<'_, ()>> {
        match self.folding.try_lock() {
            Ok(alone) => Some(alone),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// The store is closed or dropped: nobody waits for space any more.
    pub fn end(&self) {
        self.ending.store(true, Ordering::Release);
    }

    /// For a write that found no space: gives the ballast back, or waits a moment. `false`: it is not to be
    /// tried again.
    pub fn wait_for_space(&self) -> bool {
        self.note_no_space();
        if self.cold.region().space().release() {
            return true;
        }
        if self.ending.load(Ordering::Acquire) || self.has_failed() {
            return false;
        }
        std::thread::sleep(SPACE_LOOK_EVERY);
        true
    }

    /// The store has failed: nothing is written and no receipt given any more.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Stops the store for good and tells the driver, once.
    pub fn fail(&self, reason: &str) {
        if !self.failed.swap(true, Ordering::AcqRel) {
            self.cold.region().stop();
            tracing::error!(reason, "the store has failed and acknowledges nothing any more");
            self.outbox.push(StoreEvent::Failed(reason.to_owned()));
        }
    }

    /// As [`fail`](Self::fail), for what is read from the cold tier. If that is damaged, the next start finds
    /// out what can still be read, instead of failing at the same place.
    pub fn fail_reading(&self, error: &StoreError) {
        if !error.is_damage() {
            return self.fail(&error.to_string());
        }
        if !self.has_failed() {
            self.media.note_unreadable(true);
        }
        self.fail(&format!("{error}; the next start copies what can be read to a new file"));
    }

    /// Tells the driver whether new messages may come in, if that has changed.
    pub fn set_capacity(&self, now: Capacity) {
        let mut before = self.capacity.lock().unwrap_or_else(PoisonError::into_inner);
        if *before != now {
            *before = now;
            set(&self.counters.capacity_full, u64::from(now == Capacity::Full));
            self.outbox.push(StoreEvent::Capacity(now));
        }
    }

    /// Whether new messages may come in, as last told to the driver.
    #[must_use]
    pub fn capacity(&self) -> Capacity {
        *self.capacity.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Events that wait for the driver. Receipts are merged; pages are bounded by what the driver has asked for.
pub struct Outbox {
    events: Mutex<Vec<StoreEvent>>,
    notified: AtomicBool,
    notify: Notify,
}

impl Outbox {
    /// `notify` wakes the driver.
    pub fn new(notify: Notify) -> Self {
        Self { events: Mutex::default(), notified: AtomicBool::new(false), notify }
    }

    /// Adds an event and wakes the driver, unless it was woken and has not come yet.
    pub fn push(&self, event: StoreEvent) {
        let mut events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        match (events.last_mut(), &event) {
            (Some(StoreEvent::Committed(last)), StoreEvent::Committed(new)) => *last = *new,
            _ => events.push(event),
        }
        drop(events);
        if !self.notified.swap(true, Ordering::AcqRel) {
            (self.notify)();
        }
    }

    /// Moves all events to `out`.
    pub fn take(&self, out: &mut Vec<StoreEvent>) {
        self.notified.store(false, Ordering::Release);
        out.append(&mut self.events.lock().unwrap_or_else(PoisonError::into_inner));
    }
}
