//! What is remembered of each connection to a central broker: how long it has been offline, also before a
//! restart, and how long it has made no progress.
//!
//! Times are the process's uptime, so setting the date changes none of them. Bound: one entry for each
//! configured connection, and one row of the store.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tidegate_model::status::{LinkSnapshot, Status};

/// The key of the row with the ongoing outages.
const KEY: &[u8] = b"outages";
/// A first connection may take so long before the time counts as an outage.
pub(crate) const CONNECTING_MILLIS: u64 = 10_000;
/// An outage goes on over a restart that takes less than this, even if nothing waits.
const RESTART_MILLIS: u64 = 180_000;
/// After so long offline, a lack of progress before is forgotten.
const STALL_KEPT_MILLIS: u64 = 120_000;
/// The duration assumed for a connection that began and ended between two samples.
const ATTEMPT_MILLIS: u64 = 1000;
/// Two readings of one moment may differ by so much.
const ROUNDING_MILLIS: u64 = 5;
/// Shortest interval for a rate.
const RATE_MILLIS_MIN: u64 = 2000;
/// So many messages must wait before a connection shows how fast it can be.
const BACKLOG_MIN: u64 = 100;

/// All connections, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Connections {
    known: BTreeMap<String, Connection>,
    /// Uptime at the last sample.
    looked: Option<u64>,
    /// What the store has.
    stored: Outages,
}

/// The value of the row. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Outages {
    at: u64,
    since: BTreeMap<String, u64>,
}

/// One connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Connection {
    /// `None`: it is connected.
    pub offline_ms: Option<u64>,
    /// The outage may have begun before the start, and no record says when.
    pub is_lower_bound: bool,
    /// For so long it was connected with messages to send, and got no further.
    pub stalled_ms: u64,
    /// The most messages a second that it has sent from a backlog.
    pub best_per_s: f64,
    position: Position,
    reconnects: u64,
    /// Uptime, acknowledged and waiting messages at the last sample that counted for `best_per_s`.
    measured: (u64, u64, u64),
}

/// How far a connection has come.
#[derive(Clone, Copy, Debug, Default)]
enum Position {
    /// It has nothing to send, or nothing that its budget allows.
    #[default]
    Idle,
    /// It waits for the acknowledgement of a message that was sent at this uptime.
    Awaiting(u64),
    /// Messages wait, none is in flight, and so many were sent.
    Holding(u64),
}

impl Connections {
    /// Restores a row of the store, if it is that of the outages.
    pub(crate) fn restore(&mut self, key: &[u8], value: &[u8]) {
        if key == KEY {
            self.stored = serde_json::from_slice(value).unwrap_or_default();
        }
    }

    /// Samples a status. Returns how long a connection was offline since the last sample.
    pub(crate) fn look(&mut self, status: &Status) -> u64 {
        let millis = status.uptime_ms.saturating_sub(self.looked.unwrap_or(0));
        self.known.retain(|name, _| status.links.iter().any(|link| link.name == *name));
        let mut offline = 0;
        for link in &status.links {
            let (mut connection, millis) = match (self.known.get(&link.name), self.looked) {
                (Some(known), _) => (*known, millis),
                (None, None) => (self.at_start(link, status), millis),
                // A reload has added it.
                (None, Some(_)) => (Connection { offline_ms: Some(0), ..Connection::default() }, 0),
            };
            offline = offline.max(connection.look(link, status, millis));
            self.known.insert(link.name.clone(), connection);
        }
        self.looked = Some(status.uptime_ms);
        offline
    }

    /// The row goes with other writes, so it may be out of date. It is not if messages wait: they were
    /// written.
    fn at_start(&self, link: &LinkSnapshot, status: &Status) -> Connection {
        let bridge = status.bridges.iter().find(|bridge| bridge.name == link.bridge());
        let had_backlog = bridge.is_some_and(|bridge| bridge.ledger.waiting_at_start > 0);
        let is_fresh = had_backlog || status.started_wall.saturating_sub(self.stored.at) < RESTART_MILLIS;
        let since = self.stored.since.get(&link.name).filter(|_| is_fresh);
        Connection {
            offline_ms: Some(since.map_or(0, |since| status.started_wall.saturating_sub(*since))),
            is_lower_bound: since.is_none() && had_backlog,
            ..Connection::default()
        }
    }

    /// All were connected at the last sample.
    pub(crate) fn are_up(&self) -> bool {
        self.known.values().all(|known| known.offline_ms.is_none())
    }

    /// What is known of a connection.
    pub(crate) fn of(&self, link: &LinkSnapshot) -> Connection {
        self.known.get(&link.name).copied().unwrap_or_default()
    }

    /// The row, if an outage has begun or ended. With `renew` also if one goes on.
    pub(crate) fn take_row(&mut self, now: u64, renew: bool) -> Option<super::Row> {
        let offline = self.known.iter().filter(|(_, known)| !known.is_lower_bound);
        let since =
            offline.filter_map(|(name, known)| Some((name.clone(), now.saturating_sub(known.offline_ms?))));
        let outages = Outages { at: now, since: since.collect() };
        let is_due =
            !outages.since.keys().eq(self.stored.since.keys()) || (renew && !outages.since.is_empty());
        if !is_due {
            return None;
        }
        self.stored = outages;
        Some((KEY.into(), serde_json::to_vec(&self.stored).ok()?.into()))
    }
}

impl Connection {
    /// `millis` have passed since the last sample. Returns how many of them it was offline.
    fn look(&mut self, link: &LinkSnapshot, status: &Status, millis: u64) -> u64 {
        let connected_ms = link.connected_since.map(|since| status.now().saturating_sub(since));
        let has_reconnected = std::mem::replace(&mut self.reconnects, link.reconnects) != link.reconnects;
        let before = self.offline_ms;
        let goes_on = || before.map_or(0, |before| before + millis);
        self.offline_ms = connected_ms.is_none().then(|| link.progress.offline_ms.unwrap_or_else(goes_on));
        self.is_lower_bound &= connected_ms.is_none() && link.progress.offline_ms.is_none();
        let attempt = if has_reconnected { ATTEMPT_MILLIS } else { 0 };
        self.note_position(link, status.uptime_ms, connected_ms.unwrap_or(0).max(attempt).min(millis));
        self.measure(link, status.uptime_ms, connected_ms);
        let has_failed = link.last_error.is_some();
        let offline = match (connected_ms, self.offline_ms) {
            (Some(connected), _) if before.is_some() && has_failed => millis.saturating_sub(connected),
            (Some(_), _) if has_reconnected => link.progress.last_outage_ms,
            (None, Some(offline)) if has_failed || offline >= CONNECTING_MILLIS => offline,
            _ => 0,
        };
        offline.min(millis)
    }

    /// It was connected for `millis` since the last sample.
    fn note_position(&mut self, link: &LinkSnapshot, uptime: u64, millis: u64) {
        let awaited = link.progress.unacknowledged.as_ref().map(|message| message.age_ms);
        let is_held =
            link.usage.budget.is_some_and(|budget| budget.held.is_some() || budget.pack_delay_ms > 0);
        let position = match awaited {
            _ if is_held && link.in_flight == 0 => Position::Idle,
            Some(age) => Position::Awaiting(uptime.saturating_sub(age)),
            None if link.queue_oldest_ms >= Some(link.progress.pack_within_ms()) => {
                Position::Holding(link.sent + link.acked + link.parked)
            }
            None => Position::Idle,
        };
        let is_same = match (std::mem::replace(&mut self.position, position), position) {
            (Position::Awaiting(before), Position::Awaiting(now)) => before.abs_diff(now) <= ROUNDING_MILLIS,
            (Position::Holding(before), Position::Holding(now)) => before == now,
            _ => false,
        };
        self.stalled_ms = match self.offline_ms {
            Some(offline) if offline >= STALL_KEPT_MILLIS => 0,
            _ if is_same => self.stalled_ms + millis,
            _ => awaited.unwrap_or(0).min(millis),
        };
    }

    fn measure(&mut self, link: &LinkSnapshot, uptime: u64, connected_ms: Option<u64>) {
        let (at, acked, waiting) = self.measured;
        let millis = uptime.saturating_sub(at);
        if millis < RATE_MILLIS_MIN {
            return;
        }
        if connected_ms.is_some_and(|connected| connected >= millis) && waiting >= BACKLOG_MIN {
            let per_s = link.acked.saturating_sub(acked) as f64 * 1000.0 / millis as f64;
            self.best_per_s = self.best_per_s.max(per_s);
        }
        self.measured = (uptime, link.acked, link.queue_messages);
    }
}
