//! How the ledger of each bridge changes: whether the backlog grows or shrinks, when a message was last
//! dropped, and what was published since the last one that matched a rule.
//!
//! Times are the process's uptime. Bounds for each bridge: [`SAMPLES_MAX`] samples, one entry for each cause.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use heapless::Deque;

use tidegate_model::status::{BridgeStatus, Status};

const SAMPLES_MAX: usize = 64;
/// Time between two samples, at least.
const SAMPLE_MILLIS_MIN: u64 = 900;
/// The age at which a sample is discarded.
const SAMPLE_MILLIS_MAX: u64 = 70_000;
/// The shortest time over which a trend is reported.
const TREND_MILLIS_MIN: u64 = 2000;
/// After this long in one direction, or unchanged, earlier samples of a backlog no longer count.
const STEADY_MILLIS: u64 = 15_000;
/// Drops that lie further apart are separate events.
pub(crate) const DROPS_MILLIS: u64 = 3_600_000;

/// The trends of all bridges, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct BridgeTrends(BTreeMap<String, BridgeTrend>);

/// The trend of one bridge.
#[derive(Clone, Debug, Default)]
pub(crate) struct BridgeTrend {
    /// Uptime and backlog while the bridge has been connected.
    samples: Deque<(u64, u64), SAMPLES_MAX>,
    drops: BTreeMap<String, DropSeries>,
    filters: Vec<String>,
    matched: u64,
    /// Whether a message has matched since the rules were last changed.
    pub has_matched: bool,
    /// The publish counters at the time when a message last matched a rule.
    pub last_match: PublishCounts,
}

/// Drops for one cause.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DropSeries {
    count: u64,
    /// The uptime at which the latest series of drops began.
    pub first: u64,
    /// The uptime at which the last drop was seen.
    pub last: u64,
}

/// What clients had published at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PublishCounts {
    pub at: u64,
    pub messages: u64,
    /// Messages that matched no bridge and no subscriber.
    pub unmatched: u64,
}

/// How a backlog has changed lately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BacklogChange {
    pub before: u64,
    pub now: u64,
    pub millis: u64,
}

impl PublishCounts {
    pub(crate) fn of(status: &Status) -> Self {
        let traffic = &status.traffic;
        Self {
            at: status.uptime_ms,
            messages: traffic.messages_in.iter().sum(),
            unmatched: traffic.unmatched,
        }
    }
}

impl BacklogChange {
    /// Messages a second; negative if the backlog shrinks.
    pub(crate) fn per_s(self) -> f64 {
        debug_assert!(self.millis > 0, "a change spans some time");
        (self.now as f64 - self.before as f64) * 1000.0 / self.millis as f64
    }

    /// Seconds until the backlog has drained at this rate. `None`: it is not shrinking.
    pub(crate) fn drain_s(self) -> Option<u64> {
        (self.now < self.before).then(|| (self.now as f64 / -self.per_s()).ceil() as u64)
    }
}

impl BridgeTrends {
    /// Samples a status.
    pub(crate) fn sample(&mut self, status: &Status) {
        self.0.retain(|name, _| status.bridges.iter().any(|bridge| bridge.name == *name));
        for bridge in &status.bridges {
            let new = || BridgeTrend { filters: bridge.filters.clone(), ..BridgeTrend::default() };
            let trend = self.0.entry(bridge.name.clone()).or_insert_with(new);
            trend.sample(bridge, status);
            trend.record_drops(bridge, status.uptime_ms);
            trend.record_matches(bridge, status);
        }
    }

    /// The trend of `bridge`. `None`: the bridge was never sampled.
    pub(crate) fn of(&self, bridge: &BridgeStatus) -> Option<&BridgeTrend> {
        self.0.get(&bridge.name)
    }
}

impl BridgeTrend {
    fn sample(&mut self, bridge: &BridgeStatus, status: &Status) {
        let now = status.uptime_ms;
        let Some(since) = status.links_of(&bridge.name).filter_map(|link| link.connected_since).min() else {
            return self.samples.clear();
        };
        // Discard the samples from before this connection: they would mix an outage's growth into the trend.
        let oldest = since.saturating_sub(status.started_wall).max(now.saturating_sub(SAMPLE_MILLIS_MAX));
        self.samples.retain(|(at, _)| *at >= oldest);
        if self.samples.back().is_none_or(|(at, _)| now.saturating_sub(*at) >= SAMPLE_MILLIS_MIN) {
            if self.samples.is_full() {
                self.samples.pop_front();
            }
            self.samples.push_back((now, bridge.backlog())).expect("there is room");
        }
    }

    fn record_drops(&mut self, bridge: &BridgeStatus, now: u64) {
        for (cause, &count) in &bridge.ledger.dropped {
            if count == 0 {
                continue;
            }
            let drops = self.drops.entry(cause.clone()).or_default();
            if drops.count == count {
                continue;
            }
            let is_new_series = drops.count == 0 || now.saturating_sub(drops.last) >= DROPS_MILLIS;
            if is_new_series {
                drops.first = now;
            }
            drops.count = count;
            drops.last = now;
        }
    }

    fn record_matches(&mut self, bridge: &BridgeStatus, status: &Status) {
        if self.matched != bridge.ledger.matched {
            self.matched = bridge.ledger.matched;
            self.has_matched = true;
            self.last_match = PublishCounts::of(status);
        }
        if self.filters != bridge.filters {
            self.filters.clone_from(&bridge.filters);
            self.has_matched = false;
        }
    }

    /// When messages were dropped for this cause.
    pub(crate) fn drops(&self, cause: &str) -> Option<DropSeries> {
        self.drops.get(cause).copied()
    }

    /// The change since the backlog last turned. One that turns often, as under periodic bursts, is judged by
    /// all samples. `None`: too few samples.
    pub(crate) fn change(&self) -> Option<BacklogChange> {
        let mut turns = 0;
        let mut direction = Ordering::Equal;
        let mut turned_at = 0;
        let mut steady_from = 0;
        let neighbours = self.samples.iter().zip(self.samples.iter().skip(1));
        for (at, ((_, before), (_, after))) in neighbours.enumerate() {
            let step = after.cmp(before);
            if step != Ordering::Equal {
                steady_from = at + 1;
            }
            if step != Ordering::Equal && step != direction {
                if direction != Ordering::Equal {
                    turns += 1;
                }
                direction = step;
                turned_at = at;
            }
        }
        let (end, now) = *self.samples.back()?;
        let since = |at: usize| {
            let (start, before) = *self.samples.get(at).expect("the index comes from the samples");
            BacklogChange { before, now, millis: end - start }
        };
        let is_steady = since(steady_from).millis >= STEADY_MILLIS;
        let run = since(if is_steady { steady_from } else { turned_at });
        let change = if turns <= 1 || run.millis >= STEADY_MILLIS { run } else { since(0) };
        (change.millis >= TREND_MILLIS_MIN).then_some(change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of a backlog that was sampled each second.
    fn per_s(backlog: impl IntoIterator<Item = u64>) -> Option<f64> {
        let mut samples = Deque::new();
        samples.extend((0..).step_by(1000).zip(backlog));
        BridgeTrend { samples, ..BridgeTrend::default() }.change().map(BacklogChange::per_s)
    }

    #[test]
    fn a_backlog_shrinks_after_one_burst_and_grows_under_bursts_that_outrun_the_uplink() {
        assert_eq!(per_s([0, 0, 1000, 990]), None);
        assert_eq!(per_s([0, 0, 1000, 990, 980]), Some(-10.0));
        assert_eq!(per_s([900, 800, 700, 720, 740]), Some(20.0));
        let bursts = || (0..21u64).map(|second| 500 + second.div_ceil(5) * 100 - second * 10);
        assert_eq!(per_s(bursts()), Some(10.0));
        assert_eq!(per_s(bursts().chain((1..15).map(|second| 700 - second * 10))), Some(-10.0));
        assert_eq!(per_s([7, 7, 7]), Some(0.0));
        assert_eq!(per_s([0].into_iter().chain([3; 16])), Some(0.0), "it grew once, long ago");
    }
}
