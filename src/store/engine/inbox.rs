//! The queue of batches and page requests from the broker's thread. The writer thread sleeps on it.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tidegate_model::PageRequest;
use tidegate_model::storage::Batch;

use super::checkpoint::CheckpointOutcome;

/// Batches that nobody waits for are written once they have this many bytes.
pub(crate) const LINGER_BYTES_MAX: u64 = 256 << 10;

/// A request from the driver. Requests are processed in order.
pub enum WriterRequest {
    /// A batch to commit.
    Batch(Batch),
    /// A page request, which is served once all earlier batches are in the hot tier.
    Load(PageRequest),
    /// Makes the earlier batches urgent.
    Hurry,
}

/// How a store is to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownMode {
    /// Keep running.
    Open,
    /// Commit everything, take a last checkpoint.
    Close,
    /// Stop at once.
    Abandon,
}

/// Which new items wake the writer thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeOn {
    Nothing,
    AnyItem,
    /// An urgent item, or the end of the linger time.
    UrgentItem,
}

struct State {
    items: VecDeque<WriterRequest>,
    bytes: u64,
    urgent: bool,
    outcome: Option<CheckpointOutcome>,
    /// A full checkpoint was requested.
    wants_checkpoint: bool,
    ending: ShutdownMode,
    failed: bool,
    wake_on: WakeOn,
}

/// The queue between the driver and the store's threads.
pub struct Inbox {
    state: Mutex<State>,
    wakeup: Condvar,
}

impl Default for Inbox {
    fn default() -> Self {
        let state = State {
            items: VecDeque::new(),
            bytes: 0,
            urgent: false,
            outcome: None,
            wants_checkpoint: false,
            ending: ShutdownMode::Open,
            failed: false,
            wake_on: WakeOn::Nothing,
        };
        Self { state: Mutex::new(state), wakeup: Condvar::new() }
    }
}

impl Inbox {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Hands over a batch. Wakes the writer only if it has reason to work now.
    pub fn submit(&self, batch: Batch) {
        let mut state = self.state();
        state.urgent |= batch.urgent;
        state.bytes += batch.memory as u64;
        state.items.push_back(WriterRequest::Batch(batch));
        self.wake_if_due(state);
    }

    /// Hands over a page request.
    pub fn load(&self, request: PageRequest) {
        let mut state = self.state();
        state.urgent = true;
        state.items.push_back(WriterRequest::Load(request));
        self.wake_if_due(state);
    }

    /// Makes the batches handed over so far urgent.
    pub fn hurry(&self) {
        let mut state = self.state();
        state.urgent = true;
        state.items.push_back(WriterRequest::Hurry);
        self.wake_if_due(state);
    }

    /// Tells the writer thread to stop in the given way.
    pub fn end(&self, ending: ShutdownMode) {
        self.state().ending = ending;
        self.wakeup.notify_all();
    }

    /// Wakes the writer after a failure.
    pub fn wake(&self) {
        self.state().failed = true;
        self.wakeup.notify_all();
    }

    /// Requests a full checkpoint. The writer may ignore the request, so the caller repeats it until one is
    /// done.
    pub(crate) fn want_checkpoint(&self) {
        self.state().wants_checkpoint = true;
        self.wakeup.notify_all();
    }

    /// Passes the outcome of a checkpoint to the writer thread.
    pub(crate) fn put_outcome(&self, outcome: CheckpointOutcome) {
        self.state().outcome = Some(outcome);
        self.wakeup.notify_all();
    }

    fn wake_if_due(&self, state: MutexGuard<'_, State>) {
        let wake = match state.wake_on {
            WakeOn::Nothing => false,
            WakeOn::AnyItem => true,
            WakeOn::UrgentItem => state.urgent || state.bytes >= LINGER_BYTES_MAX,
        };
        // Unlock before notifying, so that the writer does not wake only to block on the mutex.
        drop(state);
        if wake {
            self.wakeup.notify_all();
        }
    }

    /// Sleeps until there is reason to work or `until` has come.
    pub fn wait(&self, sleep_policy: SleepPolicy) {
        let mut state = self.state();
        loop {
            let for_items = match sleep_policy.wake_on {
                WakeOn::AnyItem => !state.items.is_empty(),
                WakeOn::UrgentItem => state.urgent || state.bytes >= LINGER_BYTES_MAX,
                WakeOn::Nothing => false,
            };
            let ended = state.ending == ShutdownMode::Abandon
                || (state.ending == ShutdownMode::Close && sleep_policy.may_end);
            let now = Instant::now();
            let has_work =
                for_items || state.outcome.is_some() || (state.wants_checkpoint && sleep_policy.may_end);
            let must_stop = ended || state.failed;
            if has_work || must_stop || now >= sleep_policy.until {
                return;
            }
            state.wake_on = sleep_policy.wake_on;
            let result = self.wakeup.wait_timeout(state, sleep_policy.until - now);
            state = result.unwrap_or_else(PoisonError::into_inner).0;
            state.wake_on = WakeOn::Nothing;
        }
    }

    /// Moves what was handed over to `items`.
    pub fn take(&self, items: &mut VecDeque<WriterRequest>) -> InboxSignals {
        let mut state = self.state();
        items.append(&mut state.items);
        state.urgent = false;
        state.bytes = 0;
        let wants_checkpoint = std::mem::take(&mut state.wants_checkpoint);
        InboxSignals { outcome: state.outcome.take(), ending: state.ending, wants_checkpoint }
    }
}

/// What the inbox has for the writer thread, apart from the items.
pub struct InboxSignals {
    /// The result of a finished checkpoint.
    pub outcome: Option<CheckpointOutcome>,
    /// Whether and how the store ends.
    pub ending: ShutdownMode,
    /// A full checkpoint was requested.
    pub wants_checkpoint: bool,
}

/// How the writer's thread sleeps.
#[derive(Clone, Copy)]
pub struct SleepPolicy {
    /// Which new items wake the thread.
    pub wake_on: WakeOn,
    /// The latest time to wake up.
    pub until: Instant,
    /// Whether a request to close, or for a checkpoint, wakes the thread.
    pub may_end: bool,
}
