//! Events that wait for the driver.
//!
//! Bounds: receipts are merged, and the broker has reserved memory for each page. The last message of a page
//! may exceed that reservation, so the loader pauses while the excess of all waiting pages is above
//! [`PAGES_EXCESS_BYTES_HIGH`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use tidegate_model::limits::PAGES_EXCESS_BYTES_HIGH;
use tidegate_model::{Page, PageRequest, StoreEvent};

use super::EventNotifier;

/// The queue of events from the store's threads to the driver.
pub struct EventQueue {
    waiting: Mutex<Waiting>,
    /// Wakes the loader.
    room: Condvar,
    notified: AtomicBool,
    notify: EventNotifier,
}

#[derive(Default)]
struct Waiting {
    events: Vec<StoreEvent>,
    /// Memory that the waiting pages use beyond their reservations.
    excess_bytes: u64,
    is_closed: bool,
}

impl Waiting {
    fn has_room(&self) -> bool {
        self.excess_bytes <= PAGES_EXCESS_BYTES_HIGH
    }
}

impl EventQueue {
    /// `notify` wakes the driver.
    pub fn new(notify: EventNotifier) -> Self {
        Self { waiting: Mutex::default(), room: Condvar::new(), notified: AtomicBool::new(false), notify }
    }

    /// Adds an event and wakes the driver, unless a wake-up is already pending.
    pub fn push(&self, event: StoreEvent) {
        let mut waiting = self.lock();
        match (waiting.events.last_mut(), &event) {
            (Some(StoreEvent::Committed(last)), StoreEvent::Committed(new)) => *last = *new,
            _ => waiting.events.push(event),
        }
        drop(waiting);
        self.wake_driver();
    }

    /// As [`push`](Self::push), for the response to `request`.
    pub(crate) fn push_page(&self, request: &PageRequest, page: Page) {
        let excess_bytes = page.memory().saturating_sub(request.memory());
        let mut waiting = self.lock();
        waiting.excess_bytes += excess_bytes;
        waiting.events.push(StoreEvent::Page(page));
        drop(waiting);
        self.wake_driver();
    }

    /// Moves all events to `out`.
    pub fn take(&self, out: &mut Vec<StoreEvent>) {
        self.notified.store(false, Ordering::Release);
        let mut waiting = self.lock();
        out.append(&mut waiting.events);
        if !waiting.has_room() {
            self.room.notify_one();
        }
        waiting.excess_bytes = 0;
    }

    /// Whether the loader may read another page.
    #[cfg(feature = "simulation")]
    pub fn has_room(&self) -> bool {
        self.lock().has_room()
    }

    /// Waits until another page may be read. `false`: the store is closed, and there is no room.
    pub(crate) fn wait_for_room(&self) -> bool {
        let waiting = self.room.wait_while(self.lock(), |waiting| !waiting.has_room() && !waiting.is_closed);
        waiting.unwrap_or_else(PoisonError::into_inner).has_room()
    }

    /// Stops the loader from waiting for the driver, now and later.
    pub fn close(&self) {
        self.lock().is_closed = true;
        self.room.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    fn wake_driver(&self) {
        if !self.notified.swap(true, Ordering::AcqRel) {
            (self.notify)();
        }
    }
}
