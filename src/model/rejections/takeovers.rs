//! Finds two devices that use one client identifier: each new connection ends the other one, again and again.
//!
//! A sensor that powers off without DISCONNECT looks similar, since each login finds its old connection open.
//! But it has one address, and sleeps longer than most libraries wait to reconnect. Two slow programs on one
//! host are mistaken for it.
//!
//! Bounds: [`CLIENTS_MAX`] clients with [`TAKEOVERS_MAX`] takeovers each; the client whose last takeover is
//! the oldest makes room.

use std::time::Duration;

use super::text::plain;
use super::{CLIENT_BYTES_MAX, MINUTE_MILLIS};
use crate::time::Mono;

/// The most clients that are tracked.
const CLIENTS_MAX: usize = 32;
/// The number of takeovers in a row, each within a minute of the last, that indicates a shared client
/// identifier.
const TAKEOVERS_MIN: usize = 3;
/// Only the latest takeovers count, so that days of a sleeper do not hide a second program that joins it.
const TAKEOVERS_MAX: usize = 9;
/// The shortest mean interval between the takeovers of a sleeper.
const SLEEP_MIN: Duration = Duration::from_secs(8);

/// What the latest takeovers of a client suggest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeoverPattern {
    /// A device reconnects now and then.
    Occasional,
    /// One device sleeps between its connections.
    Sleeper,
    /// Two devices or programs have the client identifier.
    SharedId,
}

#[derive(Debug)]
struct Takeover {
    at: Mono,
    is_same_address: bool,
}

#[derive(Debug)]
struct Watched {
    client: Box<str>,
    /// The latest takeovers in a row, the oldest first.
    in_a_row: Vec<Takeover>,
}

/// The clients whose session was taken over recently.
#[derive(Debug, Default)]
pub(super) struct Takeovers(Vec<Watched>);

impl Takeovers {
    /// Records a takeover of the client's session.
    pub(super) fn record(&mut self, client: &str, is_same_address: bool, now: Mono) -> TakeoverPattern {
        let client = plain(client, CLIENT_BYTES_MAX);
        let takeover = Takeover { at: now, is_same_address };
        if let Some(watched) = self.0.iter_mut().find(|watched| watched.client == client) {
            watched.add(takeover);
            return watched.pattern(now);
        }
        if self.0.len() >= CLIENTS_MAX
            && let Some(oldest) = (0..self.0.len()).min_by_key(|at| self.0[*at].last())
        {
            self.0.swap_remove(oldest);
        }
        self.0.push(Watched { client, in_a_row: vec![takeover] });
        TakeoverPattern::Occasional
    }
}

impl Watched {
    fn last(&self) -> Option<Mono> {
        self.in_a_row.last().map(|takeover| takeover.at)
    }

    fn add(&mut self, takeover: Takeover) {
        if self.last().is_some_and(|last| takeover.at.millis_since(last) >= MINUTE_MILLIS) {
            self.in_a_row.clear();
        }
        if self.in_a_row.len() == TAKEOVERS_MAX {
            self.in_a_row.remove(0);
        }
        self.in_a_row.push(takeover);
    }

    fn pattern(&self, now: Mono) -> TakeoverPattern {
        if self.in_a_row.len() < TAKEOVERS_MIN {
            return TakeoverPattern::Occasional;
        }
        let intervals = self.in_a_row.len() as u64 - 1;
        let mean = Duration::from_millis(now.millis_since(self.in_a_row[0].at) / intervals);
        let has_one_address = self.in_a_row.iter().all(|takeover| takeover.is_same_address);
        if has_one_address && mean >= SLEEP_MIN {
            TakeoverPattern::Sleeper
        } else {
            TakeoverPattern::SharedId
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TakeoverPattern::{Occasional, SharedId, Sleeper};
    use super::*;

    /// The pattern after takeovers from one address at these seconds.
    fn from_one_address(seconds: impl IntoIterator<Item = u64>) -> TakeoverPattern {
        let mut takeovers = Takeovers::default();
        seconds
            .into_iter()
            .fold(Occasional, |_, second| takeovers.record("a", true, Mono(second * 1_000_000)))
    }

    #[test]
    fn three_takeovers_within_a_minute_of_each_other_are_two_devices() {
        let mut takeovers = Takeovers::default();
        let mut at = |seconds: u64| takeovers.record("a", false, Mono(seconds * 1_000_000));
        assert_eq!([0, 59, 118, 119].map(&mut at), [Occasional, Occasional, SharedId, SharedId]);
        assert_eq!([300, 301, 400, 500].map(&mut at), [Occasional; 4]);
    }

    #[test]
    fn takeovers_from_one_address_are_a_sleeper_from_a_mean_of_eight_seconds() {
        assert_eq!(from_one_address([0, 8, 16]), Sleeper);
        assert_eq!(from_one_address([0, 20, 21]), Sleeper);
        assert_eq!(from_one_address([0, 8, 15]), SharedId);
    }

    #[test]
    fn a_day_of_sleep_does_not_hide_a_second_program() {
        assert_eq!(from_one_address((0..86_400).step_by(20).chain(86_400..86_410)), SharedId);
    }

    #[test]
    fn many_clients_take_bounded_memory() {
        let mut takeovers = Takeovers::default();
        for client in 0..1000 {
            takeovers.record(&client.to_string(), true, Mono(client));
        }
        assert_eq!(takeovers.0.len(), CLIENTS_MAX);
        assert_eq!([1000, 1001].map(|at| takeovers.record("999", true, Mono(at))), [Occasional, SharedId]);
    }
}
