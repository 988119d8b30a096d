//! Which priorities of one link wait for the budget, and until when.

use tidegate_model::status::BudgetHold;
use tidegate_model::{Mono, Priority};

/// How long the status still reports a wait for the budget after messages could leave again. A backlog stops
/// and goes many times, which is to show as one wait.
const WAIT_GAP_MILLIS: u64 = 60_000;

/// For each priority of a link, its current or recent wait for the budget.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BudgetWaits([Option<BudgetWait>; Priority::ALL.len()]);

#[derive(Clone, Copy, Debug)]
struct BudgetWait {
    /// When the budget is expected to let the waiting message leave, or when it did.
    until: Mono,
    /// The estimated uplink bytes of the message that waits for the budget. `None`: that message has left.
    next_bytes: Option<u64>,
}

impl BudgetWaits {
    /// Records that the next message of `priority`, which costs `next_bytes`, is expected to wait for the
    /// budget until `until`.
    pub(super) fn begin(&mut self, priority: Priority, next_bytes: u64, until: Mono) {
        self.0[priority as usize] = Some(BudgetWait { until, next_bytes: Some(next_bytes) });
    }

    /// Records that the budget lets `priority` send again. The status reports the wait for
    /// [`WAIT_GAP_MILLIS`] more.
    pub(super) fn release(&mut self, priority: Priority, now: Mono) {
        self.0[priority as usize] = Some(BudgetWait { until: now, next_bytes: None });
    }

    /// Forgets the wait of `priority`, which has nothing to send any more, or needs no budget.
    pub(super) fn end(&mut self, priority: Priority) {
        self.0[priority as usize] = None;
    }

    pub(super) fn is_only_low(&self) -> bool {
        self.0[..Priority::Low as usize].iter().all(Option::is_none)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(Option::is_none)
    }

    pub(super) fn is_waiting(&self, priority: Priority, now: Mono) -> bool {
        self.0[priority as usize].is_some_and(|wait| wait.next_bytes.is_some() && now < wait.end())
    }

    /// Removes the waits for the budget that are over. While the link is not connected (`is_up`), all are
    /// extended instead, since no message could leave.
    pub(super) fn expire(&mut self, is_up: bool, now: Mono) {
        for slot in &mut self.0 {
            match slot {
                Some(wait) if !is_up => wait.until = now,
                Some(wait) if wait.end() <= now => *slot = None,
                _ => {}
            }
        }
    }

    /// The next time at which the budget may let a waiting message leave, or the status stops reporting a
    /// wait.
    pub(super) fn next_deadline(&self, now: Mono) -> Option<Mono> {
        self.0.iter().flatten().map(|wait| if wait.until > now { wait.until } else { wait.end() }).min()
    }

    pub(super) fn status(&self, age_ms: u64) -> Option<BudgetHold> {
        let highest = self.0.iter().flatten().next()?;
        let only_low = self.is_only_low();
        Some(BudgetHold { age_ms, only_low, next_bytes: highest.next_bytes.unwrap_or(0) })
    }
}

impl BudgetWait {
    fn end(&self) -> Mono {
        self.until.plus_millis(WAIT_GAP_MILLIS)
    }
}
