//! When clients last connected or published, for detecting silent ones.
//!
//! Bound: [`ARRIVALS_MAX`] connects between two calls of [`Hub::take_last_seen`].

use tidegate_model::time::Now;

use super::Hub;

/// Connects that are remembered.
pub const ARRIVALS_MAX: usize = 1024;
/// Bytes of their names from which on only short ones are noted.
const NAMES_BYTES_MAX: usize = 128 << 10;

/// Activity since the last call.
#[derive(Debug, Default)]
pub(super) struct LastSeen {
    /// Client identifiers, and when they came, in seconds since the start.
    arrivals: Vec<(Box<str>, u32)>,
    asked_s: u32,
}

impl Hub {
    /// Notes the login of a client with its own client identifier.
    pub(super) fn note_arrival(&mut self, client: &str, now: Now) {
        let arrivals = &mut self.heard.arrivals;
        let names_bytes = || arrivals.iter().map(|(name, _)| name.len()).sum::<usize>();
        let fits =
            client.len() <= NAMES_BYTES_MAX / ARRIVALS_MAX || names_bytes() + client.len() <= NAMES_BYTES_MAX;
        if arrivals.len() < ARRIVALS_MAX && !client.is_empty() && fits {
            arrivals.push((client.into(), seconds(now)));
        }
    }

    /// Clients that came or sent a message since the last call, and when, in seconds since the start. One may
    /// be named twice.
    pub fn take_last_seen(&mut self, now: Now) -> Vec<(Box<str>, u32)> {
        let mut found = std::mem::take(&mut self.heard.arrivals);
        let since = std::mem::replace(&mut self.heard.asked_s, seconds(now));
        for (_, slot) in &self.slots {
            let spoke = slot.sent.get().published_s();
            if spoke > 0
                && spoke >= since
                && slot.origin.is_some()
                && let Some(client) = self.broker.client_id(slot.id)
            {
                found.push(((*client).into(), spoke));
            }
        }
        found
    }
}

fn seconds(now: Now) -> u32 {
    (now.mono.as_millis() / 1000) as u32
}
