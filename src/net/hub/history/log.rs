//! Writes to the log which devices were here and when they went offline, because the records of
//! [`ClientHistory`](super::ClientHistory) end with the process.
//!
//! The log may lie on flash, so the rate of lines is bounded. A loss that is not logged at once stays marked
//! in its record, and is logged later if the device is still offline.
//!
//! Bounds: [`BURST_LINES`] of each kind at once, then one each [`ARRIVAL_MILLIS`] or [`ABSENCE_MILLIS`]. The
//! absences of one client are logged [`REPEAT_MILLIS`] apart.

use tidegate_broker::Broker;
use tidegate_model::text::{name, span};
use tidegate_model::{Mono, Now};
use tracing::info;

use super::{ClientRecord, seconds};

pub(super) const BURST_LINES: u64 = 50;
/// The interval between lines about new clients. It is long, because a script that makes up a client ID for
/// each run is a new client every time.
const ARRIVAL_MILLIS: u64 = 60_000;
const ABSENCE_MILLIS: u64 = 6_000;
/// The shortest time between two logged absences of one client. A device with a weak signal loses its
/// connection all day.
const REPEAT_MILLIS: u64 = 3_600_000;
/// A regular device is logged as silent after this many seconds at the earliest.
const SILENT_AFTER_S: u32 = 600;

/// The rate limits for log lines about new clients and about absent clients.
#[derive(Debug, Default)]
pub(super) struct ClientLog {
    arrivals: LineRate,
    absences: LineRate,
}

impl ClientLog {
    /// Logs the first login of a client, if the rate allows it. An assigned identifier names no device.
    pub(super) fn log_arrival(&mut self, client: &str, record: &ClientRecord, now: Mono) {
        if !Broker::is_assigned(client) && self.arrivals.take(ARRIVAL_MILLIS, now) {
            info!("{} has connected for the first time since the start", who(client, record));
        }
    }

    /// Logs that the client was lost or has become silent, if that is new and the rate allows it.
    pub(super) fn log_absence(&mut self, client: &str, record: &mut ClientRecord, now: Now) {
        if let Some(logged) = &record.absence_logged {
            let has_sent = record.pattern.last_s() > Some(seconds(logged.mono));
            let has_left = record.end().is_some_and(|(at, _)| at > logged.wall);
            let is_new_absence = has_sent || has_left;
            if !is_new_absence || now.mono.millis_since(logged.mono) < REPEAT_MILLIS {
                return;
            }
        }
        let what = match (record.end(), record.pattern.silence(SILENT_AFTER_S, seconds(now.mono))) {
            (Some((at, ending)), _) if ending.is_loss() => {
                let (_, why) = ending.describe();
                format!("went offline {} ago: {why}", span(now.wall.millis_since(at) / 1000))
            }
            (_, Some((for_s, every_s))) => {
                format!("has been silent for {}: it sent every {}", span(for_s.into()), span(every_s.into()))
            }
            _ => return,
        };
        if self.absences.take(ABSENCE_MILLIS, now.mono) {
            record.absence_logged = Some(Box::new(now));
            info!("{} {what}", who(client, record));
        }
    }
}

/// A token bucket of [`BURST_LINES`].
#[derive(Debug, Default)]
struct LineRate {
    /// When the bucket is full again.
    full_at: Mono,
}

impl LineRate {
    /// Takes the token for one line. A token comes back each `step_millis`.
    fn take(&mut self, step_millis: u64, now: Mono) -> bool {
        let full_at = self.full_at.max(now).plus_millis(step_millis);
        if full_at.millis_since(now) > BURST_LINES * step_millis {
            return false;
        }
        self.full_at = full_at;
        true
    }
}

/// `The client pump-3 at 192.0.2.7`. The user name is left out, because some devices send a token as theirs.
fn who(client: &str, record: &ClientRecord) -> String {
    let address = record.address().map(|address| format!(" at {address}")).unwrap_or_default();
    format!("The client {}{address}", name(client))
}
