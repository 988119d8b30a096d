//! Logs the MQTT subscribers that have stopped acknowledging. Their window is full, so they get no further
//! message until they reconnect, and nothing tells them. The broker's `ack_watch` has those of STOMP.
//!
//! A stall gets one line. A log wears the card, so a client gets at most one line in [`PAUSE`], and all clients
//! together [`LINES_MAX`]; a stall that lasts is logged afterwards. Bound: one entry for each full window.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tidegate_model::status::FullWindow;
use tidegate_model::text::messages;
use tidegate_model::{ConnId, Mono, Protocol};
use tidegate_net::hub::Hub;
use tracing::warn;

const STALL: Duration = Duration::from_secs(60);
/// The least time between two passes over the sessions.
const CHECK_INTERVAL: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_secs(3600);
const LINES_MAX: usize = 50;

/// The full windows at the last check, and the recent lines.
#[derive(Debug, Default)]
pub(super) struct StuckSubscriberLog {
    windows: BTreeMap<ConnId, Unchanged>,
    /// The clients that were named within the last [`PAUSE`], the earliest first.
    named: VecDeque<(Mono, Box<str>)>,
    check_at: Mono,
}

#[derive(Clone, Copy, Debug)]
struct Unchanged {
    checksum: u64,
    since: Mono,
    is_logged: bool,
}

impl StuckSubscriberLog {
    /// Writes the lines that are due.
    pub(super) fn write(&mut self, hub: &Hub, now: Mono) {
        if now < self.check_at {
            return;
        }
        self.check_at = now + CHECK_INTERVAL;

        // Consider only MQTT clients whose socket is being read: a paused one may have sent its acks already.
        let is_read_mqtt = |window: &FullWindow<'_>| {
            hub.slots().protocol(window.conn) == Some(Protocol::Mqtt) && hub.waits_for(window.conn).is_none()
        };
        for window in self.take_due(hub.broker().full_windows().filter(is_read_mqtt), now) {
            warn!(
                client = window.client_id,
                "this MQTT subscriber has acknowledged none of its {} in flight for a minute, so further ones \
                 wait; let it send PUBACK (PUBREC and PUBCOMP with QoS 2) also when its handler fails, or reconnect",
                messages(window.in_flight.into())
            );
        }
    }

    /// Takes all windows that are full now. Returns those to log.
    fn take_due<'a>(&mut self, full: impl Iterator<Item = FullWindow<'a>>, now: Mono) -> Vec<FullWindow<'a>> {
        self.named.retain(|(at, _)| now.since(*at) < PAUSE);
        let before = std::mem::take(&mut self.windows);

        let mut due = Vec::new();
        for window in full {
            let mut unchanged = match before.get(&window.conn) {
                Some(known) if known.checksum == window.checksum => *known,
                _ => Unchanged { checksum: window.checksum, since: now, is_logged: false },
            };
            if !unchanged.is_logged && now.since(unchanged.since) >= STALL && self.may_name(window.client_id)
            {
                unchanged.is_logged = true;
                self.named.push_back((now, window.client_id.into()));
                due.push(window);
            }
            self.windows.insert(window.conn, unchanged);
        }
        due
    }

    fn may_name(&self, client_id: &str) -> bool {
        self.named.len() < LINES_MAX && self.named.iter().all(|(_, named)| **named != *client_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The minutes of three hours in which a client is named whose window has this checksum at each minute.
    fn named_at(checksum: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut log = StuckSubscriberLog::default();
        let is_named = |minute: &u64| {
            let window =
                FullWindow { conn: ConnId(1), client_id: "a", in_flight: 9, checksum: checksum(*minute) };
            !log.take_due([window].into_iter(), Mono(0) + Duration::from_secs(60 * minute)).is_empty()
        };
        (0..180).filter(is_named).collect()
    }

    #[test]
    fn a_stall_is_logged_once() {
        assert_eq!(named_at(|_| 7), [1]);
    }

    #[test]
    fn a_slow_subscriber_that_acknowledges_each_minute_is_not_logged() {
        assert!(named_at(|minute| minute).is_empty());
    }

    #[test]
    fn a_subscriber_that_stalls_again_and_again_is_logged_once_an_hour() {
        assert_eq!(named_at(|minute| minute / 5), [1, 61, 121]);
    }

    #[test]
    fn subscribers_beyond_the_lines_of_an_hour_are_logged_in_the_next() {
        let names: Vec<String> = (0..LINES_MAX + 3).map(|number| number.to_string()).collect();
        let mut log = StuckSubscriberLog::default();
        let lines = [0, 1, 2, 61, 62].map(|minute| {
            let windows = names.iter().zip(0..);
            let windows = windows.map(|(client_id, conn)| FullWindow {
                conn: ConnId(conn),
                client_id,
                in_flight: 9,
                checksum: 7,
            });
            log.take_due(windows, Mono(0) + Duration::from_secs(60 * minute)).len()
        });
        assert_eq!(lines, [0, LINES_MAX, 0, 3, 0]);
    }
}
