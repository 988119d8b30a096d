//! The wills of `relaxed` topics that have no row yet.
//!
//! A battery sensor connects, publishes and disconnects. Storing its will costs one commit, and removing it
//! another. So the row of such a will is *postponed*, as long as the rule's `within` allows.
//!
//! The row waits here and not in the open batch. Any commit would take it along from there, and its removal
//! would then need a commit that takes the next sensors' rows along, and so on without end.
//!
//! When one row is due, those of all wills that have had half of their time go with it. So devices that
//! connect one after another share their commits.
//!
//! Bound: one entry for each pending will.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidegate_model::Mono;

use crate::state::journal::write_time;

/// A will is promised to be durable `within_millis` after its login.
#[derive(Clone, Copy, Debug)]
pub(super) struct DurabilityPromise {
    pub(super) login: Mono,
    pub(super) within_millis: u16,
}

impl DurabilityPromise {
    fn write_by(self) -> Mono {
        write_time(self.within_millis, self.login)
    }

    fn half_time(self) -> Mono {
        self.login.plus_millis(u64::from(self.within_millis / 2))
    }
}

/// The clients whose wills have a postponed row.
#[derive(Debug, Default)]
pub(super) struct PostponedRows {
    /// By the time at which the row must go to the store.
    promises: BTreeMap<(Mono, Arc<str>), DurabilityPromise>,
}

impl PostponedRows {
    pub(super) fn add(&mut self, client_id: Arc<str>, promise: DurabilityPromise) {
        self.promises.insert((promise.write_by(), client_id), promise);
    }

    pub(super) fn remove(&mut self, client_id: Arc<str>, promise: DurabilityPromise) {
        self.promises.remove(&(promise.write_by(), client_id));
    }

    /// When the next row must go to the store.
    #[inline]
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.promises.first_key_value().map(|((write_by, _), _)| *write_by)
    }

    #[inline]
    pub(super) fn is_due(&self, now: Mono) -> bool {
        self.deadline().is_some_and(|at| at <= now)
    }

    /// Takes the next row if its will has had half of its time.
    pub(super) fn pop_old(&mut self, now: Mono) -> Option<(Arc<str>, DurabilityPromise)> {
        let (_, first) = self.promises.first_key_value()?;
        if first.half_time() <= now { self.pop() } else { None }
    }

    pub(super) fn pop(&mut self) -> Option<(Arc<str>, DurabilityPromise)> {
        self.promises.pop_first().map(|((_, client_id), promise)| (client_id, promise))
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn len(&self) -> usize {
        self.promises.len()
    }
}
