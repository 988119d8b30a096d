//! Finds the STOMP subscribers of topics that stop themselves by sending no ACK.
//!
//! A session is *stalled* once messages have waited for [`STALL`] behind unacknowledged ones. Some programs
//! never acknowledge, and do not know that their library asks for `ack:client`. They get a warning.
//!
//! Others acknowledge only after more messages than their prefetch allows, so a stall ends the prefetch. That
//! hurts a program whose handlers run in threads and take longer: one ACK may settle another's message.
//!
//! A NACK that delays its message settles nothing, but counts as an acknowledgement.
//!
//! Bound: one entry for each session.

use std::collections::BTreeMap;
use std::time::Duration;

use tidegate_model::{ConnId, Mono, QueueKey, SessionKey};

use crate::core::named::delays::RedeliveryDelays;
use crate::state::session::queues::SessionQueues;

const STALL: Duration = Duration::from_secs(60);
/// Subscriptions are sampled this often, so that a delivery costs nothing here.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The sessions whose STOMP client has to acknowledge messages of topics.
#[derive(Debug, Default)]
pub(crate) struct AckWatch {
    watched: BTreeMap<SessionKey, Watched>,
    check_at: Option<Mono>,
}

/// What limits a session's unacknowledged messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckLimit {
    /// The count that a durable subscription has asked for.
    Prefetch(u16),
    /// The gateway's limits on messages and bytes in flight.
    Window,
}

#[derive(Debug)]
struct Watched {
    conn: ConnId,
    limit: AckLimit,
    /// What the session had settled at the last check.
    settled_bytes: u64,
    /// The session's count of delaying NACKs at the last check.
    delaying_nacks: u16,
    /// The first check since the last acknowledgement at which the limit blocked messages.
    blocked_since: Option<Mono>,
}

impl AckWatch {
    /// Watches a session until its connection `conn` ends. If it is watched already, nothing changes.
    pub(crate) fn watch(&mut self, key: SessionKey, conn: ConnId, limit: AckLimit, now: Mono) {
        if self.watched.get(&key).is_some_and(|watched| watched.conn == conn) {
            return;
        }
        self.watched
            .insert(key, Watched { conn, limit, settled_bytes: 0, delaying_nacks: 0, blocked_since: None });
        self.check_at.get_or_insert(now + CHECK_INTERVAL);
    }

    /// When to call [`take_stalled`](Self::take_stalled).
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.check_at
    }

    /// The stalled sessions, which are no longer watched, and the limit that stops each.
    pub(crate) fn take_stalled(
        &mut self,
        tables: SessionQueues<'_>,
        delays: &RedeliveryDelays,
        now: Mono,
    ) -> Vec<(SessionKey, AckLimit)> {
        let mut stalled = Vec::new();
        if self.check_at.is_none_or(|at| at > now) {
            return stalled;
        }
        self.watched.retain(|key, watched| tables.sessions.of_conn(watched.conn) == Some(*key));
        for (key, watched) in &mut self.watched {
            if watched.sample(*key, tables, delays, now) >= STALL {
                stalled.push((*key, watched.limit));
            }
        }
        for (key, _) in &stalled {
            self.watched.remove(key);
        }
        self.check_at = (!self.watched.is_empty()).then(|| now + CHECK_INTERVAL);
        stalled
    }
}

impl Watched {
    /// Returns how long the limit has blocked messages without an acknowledgement.
    fn sample(
        &mut self,
        key: SessionKey,
        tables: SessionQueues<'_>,
        delays: &RedeliveryDelays,
        now: Mono,
    ) -> Duration {
        let session = tables.session(key);
        let settled_bytes = tables.of(key).map(|queue| queue.settled_bytes()).sum();
        if settled_bytes != self.settled_bytes || session.delaying_nacks() != self.delaying_nacks {
            self.settled_bytes = settled_bytes;
            self.delaying_nacks = session.delaying_nacks();
            self.blocked_since = None;
        }

        let has_in_flight = |queue: QueueKey| tables.queues[queue].unsettled() > delays.count(queue);
        let awaits_ack = match self.limit {
            AckLimit::Prefetch(messages) => session.in_flight().count() >= messages,
            // Check for any topic message in flight, as one large one can fill the window. Ignore jobs: they may
            // take long.
            AckLimit::Window => session.queues(tables.groups).any(has_in_flight),
        };
        // Ignore the waiting messages of a paused queue, since no ACK would release them.
        let has_more = |queue: QueueKey| {
            delays.first_due(queue).is_some()
                || (tables.queues[queue].has_waiting() && !delays.is_paused(queue))
        };
        let is_blocked = awaits_ack && session.queues(tables.groups).any(has_more);
        self.blocked_since = is_blocked.then(|| self.blocked_since.unwrap_or(now));
        self.blocked_since.map_or(Duration::ZERO, |since| now.since(since))
    }
}
