//! What other threads may know about a link: a copy that the link's task renews after each turn.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tidegate_model::status::causes;
pub use tidegate_model::status::{LinkCounters, LinkSnapshot, LinkStage, LinkState};
use tidegate_model::{Mono, Now, Wall};
use tokio::sync::Notify;

use crate::SharedBudgetAccount;
use crate::config::LinkConfig;

/// The longest time that draining a session may take. What arrives later is new traffic, not a backlog.
const DRAIN_MAX: Duration = Duration::from_secs(3600);

/// A link's status for other threads, and their requests to the link.
#[derive(Debug, Default)]
pub struct LinkStatus {
    inner: Mutex<LinkSnapshot>,
    retry: Notify,
    /// Whether the configuration was reloaded since the link last asked.
    is_reloaded: AtomicBool,
    /// The newest report for the central broker, until the link has taken it.
    report: Mutex<Option<Bytes>>,
    /// The link's new configuration, until the link has taken it.
    new_config: Mutex<Option<Box<LinkConfig>>>,
    /// Wakes the link when `is_reloaded`, `report` or `new_config` is set.
    news: Notify,
    /// Whether the link is being removed, so that its session at the central broker is to end.
    is_last: AtomicBool,
    /// `None` until the first call of [`silence`](Self::silence).
    heard: Mutex<Option<Heard>>,
    account: SharedBudgetAccount,
    /// Is notified when the link loses its connection.
    outages: Arc<Notify>,
}

/// The link's inbound activity as of the last call of [`LinkStatus::silence`].
#[derive(Clone, Copy, Debug)]
struct Heard {
    /// Connections so far.
    connects: u64,
    /// When the latest connection was first observed.
    connected: Mono,
    /// Messages and parts of messages so far.
    received: u64,
    /// When inbound activity was last observed.
    since: Mono,
}

impl LinkStatus {
    /// The status of a link that has not started yet.
    pub fn new(name: &str) -> Self {
        let snapshot = LinkSnapshot { name: name.to_owned(), ..LinkSnapshot::default() };
        Self { inner: Mutex::new(snapshot), ..Self::default() }
    }

    /// Sets the account in which the link counts its bytes.
    #[must_use]
    pub fn with_account(self, account: SharedBudgetAccount) -> Self {
        Self { account, ..self }
    }

    /// Lets the link notify `outages` whenever it loses its connection.
    #[must_use]
    pub fn notifying(self, outages: Arc<Notify>) -> Self {
        Self { outages, ..self }
    }

    /// The byte count and the data budget of the link's bridge.
    pub fn account(&self) -> &SharedBudgetAccount {
        &self.account
    }

    /// Tells a link that is pausing to retry now.
    pub fn ask_retry(&self) {
        self.retry.notify_one();
    }

    /// Ends when somebody has called [`ask_retry`](Self::ask_retry).
    pub async fn retry_asked(&self) {
        self.retry.notified().await;
    }

    /// Tells the link that the configuration was read again, which ends its pause.
    pub fn on_reload(&self) {
        self.is_reloaded.store(true, Ordering::Relaxed);
        self.news.notify_one();
    }

    /// Whether [`on_reload`](Self::on_reload) was called since the last call of this method.
    pub(crate) fn take_reload(&self) -> bool {
        self.is_reloaded.swap(false, Ordering::Relaxed)
    }

    /// Gives the link a health report to publish. It replaces a report that the link has not taken yet.
    pub fn report(&self, report: Bytes) {
        *self.report.lock().unwrap_or_else(PoisonError::into_inner) = Some(report);
        self.news.notify_one();
    }

    /// Tells the link to switch to `new`, which it [can become](LinkConfig::can_become).
    pub fn reconfigure(&self, new: LinkConfig) {
        *self.new_config.lock().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(new));
        self.news.notify_one();
    }

    /// Marks the link as removed, so that its shutdown also ends its session at the central broker.
    pub fn end_for_good(&self) {
        self.is_last.store(true, Ordering::Relaxed);
    }

    /// Whether [`end_for_good`](Self::end_for_good) was called.
    pub fn ends_for_good(&self) -> bool {
        self.is_last.load(Ordering::Relaxed)
    }

    /// How long no message has come from the central broker, as observed by the calls of this method. The
    /// time starts at the first call, and again with each connection. Once a connection is an hour old, the
    /// result is its age, so that draining ends.
    pub fn silence(&self, now: Mono) -> Duration {
        let (counters, is_taking_in) = {
            let seen = self.lock();
            (seen.counters, seen.is_taking_in)
        };
        let received = counters.received + counters.parts;
        let new = Heard { connects: counters.connects, connected: now, received, since: now };
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        let known = heard.get_or_insert(new);
        if known.connects != new.connects {
            *known = new;
        } else if known.received != received || is_taking_in {
            known.received = received;
            known.since = now;
        }
        let since = |at| Duration::from_millis(now.millis_since(at));
        if since(known.connected) >= DRAIN_MAX { since(known.connected) } else { since(known.since) }
    }

    /// Completes when one of the `take_*` methods has something new.
    pub(crate) async fn has_news(&self) {
        self.news.notified().await;
    }

    /// Takes the configuration that was passed to [`reconfigure`](Self::reconfigure).
    pub fn take_new_config(&self) -> Option<Box<LinkConfig>> {
        self.new_config.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Takes the health report that was passed to [`report`](Self::report).
    pub(crate) fn take_report(&self) -> Option<Bytes> {
        self.report.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// A snapshot for display, with its ages computed for `now` and the fields derived from counters filled
    /// in.
    pub fn snapshot_at(&self, now: Mono) -> LinkSnapshot {
        let mut link = self.snapshot();
        link.advance(now);
        let LinkCounters { connects, fail_overs, returns, sent, acked, resent, parked, received, .. } =
            link.counters;
        let reconnects = connects.saturating_sub(1);
        let handovers = causes([("away", fail_overs), ("back", returns)]);
        LinkSnapshot { reconnects, handovers, sent, acked, resent, parked, received, ..link }
    }

    /// The snapshot as the link has left it after its last turn.
    pub fn snapshot(&self) -> LinkSnapshot {
        self.lock().clone()
    }

    /// Changes the snapshot. Keep `change` short: readers wait for it.
    pub fn update(&self, change: impl FnOnce(&mut LinkSnapshot)) {
        let mut snapshot = self.lock();
        let was_connected = snapshot.connected_since.is_some();
        change(&mut snapshot);
        if was_connected && snapshot.connected_since.is_none() {
            self.outages.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, LinkSnapshot> {
        // Ignore a poisoned mutex: the snapshot is plain data, which a panic cannot leave inconsistent in any
        // harmful way.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The wall time that corresponds to `at`, which may lie before or after `now`.
pub(crate) fn wall_at(now: Now, at: Mono) -> Wall {
    Wall((now.wall.0 + at.millis_since(now.mono)).saturating_sub(now.mono.millis_since(at)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_monotonic_instant_is_told_in_wall_time() {
        let now = Now { mono: Mono(5_000_000), wall: Wall(100_000) };
        assert_eq!(wall_at(now, Mono(7_000_000)), Wall(102_000));
        assert_eq!(wall_at(now, Mono(1_000_000)), Wall(96_000));
    }

    #[test]
    fn a_link_that_was_away_for_hours_takes_in_what_waits_before_it_counts_as_silent() {
        let status = LinkStatus::new("dc");
        let silence = |seconds: u64, connects, received| {
            status.update(|s| {
                s.counters.connects = connects;
                s.counters.received = received;
            });
            status.silence(Mono(0).plus_millis(seconds * 1000)).as_secs()
        };
        assert_eq!((silence(0, 1, 5), silence(9, 1, 5)), (0, 9));
        assert_eq!((silence(7200, 2, 5), silence(7201, 2, 6), silence(7205, 2, 6)), (0, 0, 4));
        assert_eq!(silence(10_800, 2, 7), 3600, "an upstream that never ends is left all the same");
    }
}
