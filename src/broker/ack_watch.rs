//! Finds the durable STOMP subscriptions that their own prefetch stops.
//!
//! Some programs acknowledge only after more messages than their prefetch allows. Such a subscription is
//! *stalled* once messages have waited for [`STALL`] without an acknowledgement, and its prefetch then ends.
//! That hurts a program whose handlers run in threads and take longer: one ACK may settle another's message.
//!
//! Bound: one entry for each session.

use std::collections::BTreeMap;
use std::time::Duration;

use tidegate_model::{ConnId, Mono, SessionKey};

use crate::dispatch::session_queues::SessionQueues;

const STALL: Duration = Duration::from_secs(60);
/// Subscriptions are sampled this often, so that a delivery costs nothing here.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The sessions whose window is a prefetch.
#[derive(Debug, Default)]
pub(crate) struct AckWatch {
    watched: BTreeMap<SessionKey, Prefetch>,
    check_at: Option<Mono>,
}

#[derive(Debug)]
struct Prefetch {
    conn: ConnId,
    messages: u16,
    /// What the session had settled at the last check.
    settled_bytes: u64,
    /// The first check since the last acknowledgement at which the prefetch held messages back.
    holds_since: Option<Mono>,
}

impl AckWatch {
    /// Watches a session with a prefetch of `messages`, until its connection `conn` ends.
    pub(crate) fn watch(&mut self, key: SessionKey, conn: ConnId, messages: u16, now: Mono) {
        self.watched.insert(key, Prefetch { conn, messages, settled_bytes: 0, holds_since: None });
        self.check_at.get_or_insert(now + CHECK_INTERVAL);
    }

    /// When to call [`take_stalled`](Self::take_stalled).
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.check_at
    }

    /// The stalled sessions, which are no longer watched.
    pub(crate) fn take_stalled(&mut self, tables: SessionQueues<'_>, now: Mono) -> Vec<SessionKey> {
        let mut stalled = Vec::new();
        if self.check_at.is_none_or(|at| at > now) {
            return stalled;
        }
        self.watched.retain(|key, prefetch| tables.sessions.of_conn(prefetch.conn) == Some(*key));
        for (key, prefetch) in &mut self.watched {
            if prefetch.sample(*key, tables, now) >= STALL {
                stalled.push(*key);
            }
        }
        for key in &stalled {
            self.watched.remove(key);
        }
        self.check_at = (!self.watched.is_empty()).then(|| now + CHECK_INTERVAL);
        stalled
    }
}

impl Prefetch {
    /// Returns how long the prefetch has held messages back without an acknowledgement.
    fn sample(&mut self, key: SessionKey, tables: SessionQueues<'_>, now: Mono) -> Duration {
        let settled_bytes = tables.of(key).map(|queue| queue.settled_bytes()).sum();
        if settled_bytes != self.settled_bytes {
            self.settled_bytes = settled_bytes;
            self.holds_since = None;
        }
        let is_full = tables.session(key).inflight().count() >= self.messages;
        let holds = is_full && tables.of(key).any(|queue| queue.has_waiting());
        self.holds_since = holds.then(|| self.holds_since.unwrap_or(now));
        self.holds_since.map_or(Duration::ZERO, |since| now.since(since))
    }
}
