//! The queue of page requests for the loader.
//!
//! It is no `mpsc` channel. A bounded one would allocate a slot for each possible queue at the start, or else
//! block the writer, and `tests/blackbox/tidy` allows no unbounded one.
//!
//! Bound: the broker has at most one request in flight for each queue.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use tidegate_model::PageRequest;

#[derive(Debug, Default)]
struct State {
    waiting: VecDeque<PageRequest>,
    closed: bool,
}

#[derive(Debug, Default)]
struct Inner {
    state: Mutex<State>,
    wakeup: Condvar,
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Ignore a poisoned lock: no panic leaves this plain data half changed.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The writer's end; the loader ends when it is dropped.
#[derive(Debug)]
pub struct LoadSender(Arc<Inner>);

/// The loader's end.
#[derive(Debug)]
pub(crate) struct LoadReceiver(Arc<Inner>);

/// Creates an empty queue of page requests.
pub(crate) fn load_queue() -> (LoadSender, LoadReceiver) {
    let inner = Arc::new(Inner::default());
    (LoadSender(inner.clone()), LoadReceiver(inner))
}

impl LoadSender {
    /// Adds a request; never blocks.
    pub fn send(&self, request: PageRequest) {
        self.0.lock().waiting.push_back(request);
        self.0.wakeup.notify_one();
    }
}

impl Drop for LoadSender {
    fn drop(&mut self) {
        self.0.lock().closed = true;
        self.0.wakeup.notify_one();
    }
}

impl LoadReceiver {
    /// Waits for the next request; `None`: there will be no more.
    pub(crate) fn recv(&self) -> Option<PageRequest> {
        let mut state = self.0.lock();
        loop {
            if let Some(request) = state.waiting.pop_front() {
                return Some(request);
            }
            if state.closed {
                return None;
            }
            state = self.0.wakeup.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }
}
