//! Compares what has arrived with what was acknowledged to its sender.

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, SystemTime};

use super::traffic::Arrival;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub sent: usize,
    pub lost: usize,
    pub repeated: usize,
    /// Messages whose first copy came after a newer message of their sender.
    pub overtaken: usize,
    /// The longest time in which nothing new arrived from one sender.
    pub pause: Duration,
}

impl Tally {
    /// Adds the messages of one sender. One that was not acknowledged has no guarantee, and does not count.
    pub fn add(&mut self, sender: &str, acknowledged: &[u64], arrivals: &[Arrival]) {
        let counts = |it: &&Arrival| it.sender == sender && acknowledged.binary_search(&it.number).is_ok();
        let mut seen = BTreeSet::new();
        let mut previous_at = None;
        for arrival in arrivals.iter().filter(counts) {
            if !seen.insert(arrival.number) {
                self.repeated += 1;
                continue;
            }
            if seen.last() != Some(&arrival.number) {
                self.overtaken += 1;
            }
            if let Some(previous_at) = previous_at.replace(arrival.at) {
                self.pause = self.pause.max(arrival.at.duration_since(previous_at).unwrap_or_default());
            }
        }
        self.sent += acknowledged.len();
        self.lost += acknowledged.len() - seen.len();
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sent, lost, repeated, overtaken, pause } = self;
        match sent {
            0 => write!(out, "-"),
            _ => write!(out, "{lost}/{repeated}/{overtaken}, {:.0} s", pause.as_secs_f64()),
        }
    }
}

#[test]
fn a_loss_a_repeat_a_change_of_order_and_a_pause_are_each_counted() {
    let arrivals = [("a 1", 0), ("a 4", 1), ("b 5", 3), ("a 1", 4), ("a 2", 8), ("a 3", 9), ("a 7", 30)];
    let at = |secs| SystemTime::UNIX_EPOCH + Duration::from_secs(secs);
    let arrivals = arrivals.map(|(text, secs)| Arrival::new(text.as_bytes(), at(secs)));
    let mut tally = Tally::default();
    tally.add("a", &[1, 2, 3, 4, 5], &arrivals);
    assert_eq!(tally, Tally { sent: 5, lost: 1, repeated: 1, overtaken: 2, pause: Duration::from_secs(7) });
}
