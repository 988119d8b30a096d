//! What other threads may know about a link: a copy that the link's thread renews after each turn.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use tidegate_files::validity::Validity;
use tidegate_model::time::{Mono, Now, Wall};
use tokio::sync::Notify;

use crate::config::LinkConfig;
use crate::config::pack::PackConfig;
use crate::progress::Progress;

/// An upstream that still sends after so long does not do so because something has waited there.
const DRAIN_MAX: Duration = Duration::from_secs(3600);

/// Where a link is on its way to the upstream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LinkState {
    /// Not started, not attached to the local broker, or stopped.
    #[default]
    Idle,
    /// Looks the upstream's name up.
    Resolving,
    /// Opens the TCP connection and the TLS session.
    Connecting,
    /// Waits for the answer to CONNECT.
    Handshake,
    /// Waits for the answer to SUBSCRIBE.
    Subscribing,
    /// Messages flow.
    Up,
    /// Pauses before the next attempt.
    Backoff,
}

/// A step of an attempt to reach the upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LinkStage {
    /// Gets the password: reads its file, runs its command or signs a token.
    Credentials,
    /// Looks the upstream's name up.
    Lookup,
    /// Opens the TCP connection.
    Connect,
    /// Opens the TLS session.
    Tls,
    /// Waits for the answer to the login.
    Login,
    /// Waits for the answer to the subscriptions.
    Subscribe,
}

/// What a link has counted since it was started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LinkCounters {
    /// Connections that the upstream accepted.
    pub connects: u64,
    /// Attempts and connections that failed.
    pub failures: u64,
    /// Messages sent, repetitions included.
    pub sent: u64,
    /// Bytes of the PUBLISH packets that carried them: topic and payload.
    pub sent_bytes: u64,
    /// Packs and pieces sent.
    pub packs: u64,
    /// Bytes of the messages in them: topic and payload.
    pub pack_bytes_before: u64,
    /// Their own bytes: topic and payload.
    pub pack_bytes_after: u64,
    /// Messages that the upstream acknowledged.
    pub acked: u64,
    /// Of those sent: messages that this link had sent before.
    pub resent: u64,
    /// Answers with which the upstream refused a message.
    pub refusals: u64,
    /// Dead letters: refused for good by the upstream, or too large for it.
    pub parked: u64,
    /// Of these: larger than the upstream takes.
    pub parked_oversized: u64,
    /// Outgoing messages whose life ended before they could be sent.
    pub expired: u64,
    /// Outgoing messages that no rule matches any more.
    pub unmatched: u64,
    /// QoS 0 messages dropped because the link was down or busy.
    pub qos0_dropped: u64,
    /// Of those sent: without the time that their rule asks for, since the date of their receipt is unknown.
    pub without_time: u64,
    /// Acknowledgements for nothing that was in flight.
    pub stray_acks: u64,
    /// Messages from upstream.
    pub received: u64,
    /// Their bytes: topic and payload.
    pub received_bytes: u64,
    /// Reads that ended within a packet from upstream.
    #[serde(rename = "partial_reads")]
    pub parts: u64,
    /// Messages from upstream that are durable at the local broker.
    pub received_committed: u64,
    /// Messages from upstream dropped because they had been here before, or had crossed too many gateways.
    pub loops_dropped: u64,
    /// Messages from upstream dropped because no rule matches or the local broker refuses their topic.
    pub inbound_refused: u64,
    /// Inbound filters that the upstream refused.
    pub subscribe_refused: u64,
    /// Times that a standby took the place of home, or of another standby.
    pub fail_overs: u64,
    /// Times that the link went back home.
    pub returns: u64,
}

/// Everything that is known about a link at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LinkSnapshot {
    /// The link's name.
    pub name: String,
    /// Where it is.
    pub state: LinkState,
    /// The step at which an attempt is, or at which the last one failed. `None`: messages flow, or a
    /// connection ended that had worked.
    pub stage: Option<LinkStage>,
    /// The upstream address in use or tried last.
    pub address: String,
    /// Its place in the configuration.
    #[serde(skip)]
    pub address_index: Option<usize>,
    /// Since when this address is in use or tried, in milliseconds since the Unix epoch.
    pub address_since_millis: Option<u64>,
    /// Messages go to home, the first address, or did so last.
    pub is_at_home: bool,
    /// Since when home is down while a standby is used, in milliseconds since the Unix epoch.
    pub home_away_since_millis: Option<u64>,
    /// Why home was not used last.
    pub home_error: Option<String>,
    /// When the connection in use came up, in milliseconds since the Unix epoch.
    pub connected_since_millis: Option<u64>,
    /// When the next attempt starts, in milliseconds since the Unix epoch.
    pub backoff_until_millis: Option<u64>,
    /// Deliveries held, settled neither by the upstream nor otherwise.
    pub unsettled: u64,
    /// Of these: sent on the connection in use.
    pub in_flight: u64,
    /// Messages from upstream wait for the local broker, or for their acknowledgement.
    #[serde(skip)]
    pub is_taking_in: bool,
    /// Connections do not last: most likely another client uses the same client identifier.
    pub alarm: bool,
    /// Why the last attempt or connection ended.
    pub last_error: Option<String>,
    /// Inbound filters that the upstream does not let in.
    pub refused_filters: Vec<String>,
    /// Sentences that an operator should read about this upstream.
    pub remarks: Vec<String>,
    /// The validity of the password, if it is a token with a known expiry.
    #[serde(skip)]
    pub token: Option<Validity>,
    /// How it packs; `None`: it does not.
    #[serde(skip)]
    pub pack: Option<PackConfig>,
    /// Outages, refusals, and the message that it waits for.
    #[serde(skip)]
    pub progress: Progress,
    /// Counters.
    #[serde(flatten)]
    pub counters: LinkCounters,
}

/// Shared between the link's thread, which writes, and anyone who reads.
#[derive(Debug, Default)]
pub struct LinkStatus {
    inner: Mutex<LinkSnapshot>,
    retry: Notify,
    /// The newest report for the upstream, until the link has taken it.
    report: Mutex<Option<Bytes>>,
    /// What the link is to become, until it has taken it.
    wanted: Mutex<Option<Box<LinkConfig>>>,
    /// There is one of the two.
    news: Notify,
    /// The upstream will not see the link again.
    is_last: AtomicBool,
    /// `None`: nobody has asked yet.
    heard: Mutex<Option<Heard>>,
}

/// What those have seen who ask for a link's silence.
#[derive(Clone, Copy, Debug)]
struct Heard {
    /// Connections so far.
    connects: u64,
    /// When the last one of these was seen first.
    connected: Mono,
    /// Messages and parts of messages so far.
    received: u64,
    /// Since when there are no more.
    since: Mono,
}

impl LinkStatus {
    /// The status of a link that has not started yet.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let snapshot = LinkSnapshot { name: name.to_owned(), ..LinkSnapshot::default() };
        Self { inner: Mutex::new(snapshot), ..Self::default() }
    }

    /// Tells the link to try its upstream now, if it pauses.
    pub fn ask_retry(&self) {
        self.retry.notify_one();
    }

    /// Ends when somebody has called [`ask_retry`](Self::ask_retry).
    pub async fn retry_asked(&self) {
        self.retry.notified().await;
    }

    /// Gives the link a report of the gateway's health for its upstream, in place of one that it has not
    /// taken yet.
    pub fn report(&self, report: Bytes) {
        *self.report.lock().unwrap_or_else(PoisonError::into_inner) = Some(report);
        self.news.notify_one();
    }

    /// Tells the link to go on as `new`, which it [can become](LinkConfig::can_become).
    pub fn relist(&self, new: LinkConfig) {
        *self.wanted.lock().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(new));
        self.news.notify_one();
    }

    /// The link is about to end, and there will be none with its name: the upstream is to forget it.
    pub fn end_for_good(&self) {
        self.is_last.store(true, Ordering::Relaxed);
    }

    /// See [`end_for_good`](Self::end_for_good).
    #[must_use]
    pub fn ends_for_good(&self) -> bool {
        self.is_last.load(Ordering::Relaxed)
    }

    /// For so long nothing has come from the upstream, as far as those who ask have seen. The first question
    /// begins it, and so does each connection. After an hour on one connection everything counts as silence.
    #[must_use]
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
            (known.received, known.since) = (received, now);
        }
        let since = |at| Duration::from_millis(now.millis_since(at));
        if since(known.connected) >= DRAIN_MAX { since(known.connected) } else { since(known.since) }
    }

    /// Ends when [`take_report`](Self::take_report) or [`take_wanted`](Self::take_wanted) gives something
    /// new.
    pub async fn has_news(&self) {
        self.news.notified().await;
    }

    /// What the link is to become, once.
    pub fn take_wanted(&self) -> Option<Box<LinkConfig>> {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// The newest report, once.
    pub fn take_report(&self) -> Option<Bytes> {
        self.report.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// A copy of everything.
    #[must_use]
    pub fn snapshot(&self) -> LinkSnapshot {
        self.lock().clone()
    }

    /// Where the link is.
    #[must_use]
    pub fn state(&self) -> LinkState {
        self.lock().state
    }

    /// Messages flow.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.state() == LinkState::Up
    }

    /// Changes the copy. Keep `change` short: readers wait for it.
    pub fn update(&self, change: impl FnOnce(&mut LinkSnapshot)) {
        change(&mut self.lock());
    }

    fn lock(&self) -> MutexGuard<'_, LinkSnapshot> {
        // A reader that panicked cannot leave the plain data half changed in a way that matters.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The wall time that corresponds to `at`, which may lie before or after `now`.
#[must_use]
pub fn wall_at(now: Now, at: Mono) -> Wall {
    Wall((now.wall.0 + at.millis_since(now.mono)).saturating_sub(now.mono.millis_since(at)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_flat_json_with_the_state_as_a_word() {
        let status = LinkStatus::new("cloud");
        status.update(|s| {
            s.state = LinkState::Backoff;
            s.counters.acked = 7;
        });
        let json = serde_json::to_value(status.snapshot()).unwrap();
        assert_eq!(json["name"], "cloud");
        assert_eq!(json["state"], "backoff");
        assert_eq!(json["acked"], 7);
        assert_eq!(json["connected_since_millis"], serde_json::Value::Null);
    }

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
            status.update(|s| (s.counters.connects, s.counters.received) = (connects, received));
            status.silence(Mono(0).plus_millis(seconds * 1000)).as_secs()
        };
        assert_eq!((silence(0, 1, 5), silence(9, 1, 5)), (0, 9));
        assert_eq!((silence(7200, 2, 5), silence(7201, 2, 6), silence(7205, 2, 6)), (0, 0, 4));
        assert_eq!(silence(10_800, 2, 7), 3600, "an upstream that never ends is left all the same");
    }
}
