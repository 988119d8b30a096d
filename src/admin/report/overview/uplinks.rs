//! The outages and the data volume of each connection to a central broker, since the start.
//!
//! An outage lasts from the failure to the first good login or health check at the broker that has failed. The
//! wait for the failback is kept apart, and the failback is no outage. None is listed that the gateway has not seen.
//!
//! Both come from the samples of a status, so several outages between two samples count as one. Times are the
//! process's uptime. Bounds for each connection: [`OUTAGES_MAX`] outages, [`VOLUMES_MAX`] byte counts.

use std::collections::{BTreeMap, VecDeque};

use tidegate_model::status::{LinkSnapshot, Status};
use tidegate_model::text::reason;

use super::connections::{CONNECTING_MILLIS, ConnectionHistories, ConnectionHistory};
use crate::report::bridge::{LinkHistory, Outage};

/// The most outages that are remembered for a connection.
const OUTAGES_MAX: usize = 20;
/// The byte counts that are kept: one for each hour of a day, and the current one.
const VOLUMES_MAX: usize = 25;
const HOUR_MILLIS: u64 = 3_600_000;
const DAY_MILLIS: u64 = 24 * HOUR_MILLIS;
/// The shortest measurement that is extrapolated to a day.
const MEASURED_MILLIS_MIN: u64 = 60_000;
/// The most by which two computations of an outage's start differ through rounding.
const ROUNDING_MILLIS: u64 = 250;

/// The outages and data volumes of all connections, by link name.
#[derive(Clone, Debug, Default)]
pub(crate) struct UplinkHistories(BTreeMap<String, UplinkHistory>);

#[derive(Clone, Debug, Default)]
struct UplinkHistory {
    /// The most recent outages, the latest first.
    outages: VecDeque<RecordedOutage>,
    outages_total: u64,
    reconnects: u64,
    /// The bridge's own byte counters at the last sample. They restart when a reload changes the bridge.
    counted: [u64; 2],
    latest: Volume,
    /// The byte counts at each hour, the oldest first.
    volumes: VecDeque<Volume>,
}

/// An outage. It is known by its end, because it may have begun before the process.
#[derive(Clone, Debug)]
struct RecordedOutage {
    end: u64,
    millis: u64,
    is_ongoing: bool,
    is_lower_bound: bool,
    error: Option<String>,
    /// Whether the outage has ended at a standby, and the primary is not back yet.
    is_at_standby: bool,
    /// The time from `end` until the primary responded again.
    standby_millis: u64,
    /// The time from then until the failback.
    failback_millis: u64,
}

/// The latest outage of a connection, once it is over.
#[derive(Clone, Copy, Debug)]
pub struct LastOutage {
    /// The number of outages since the start, this one included.
    pub number: u64,
    /// The length of the outage. While a standby is used: the time that the link was without a connection.
    pub millis: u64,
    /// Whether the outage may have begun before this process, at a time that was not recorded.
    pub is_lower_bound: bool,
}

/// Bytes sent and received until an uptime.
#[derive(Clone, Copy, Debug, Default)]
struct Volume {
    at: u64,
    bytes: [u64; 2],
}

impl UplinkHistories {
    /// Samples a status that `connections` has sampled.
    pub(crate) fn sample(&mut self, status: &Status, connections: &ConnectionHistories) {
        self.0.retain(|name, _| status.links.iter().any(|link| link.name == *name));
        for link in &status.links {
            let uplink = self.0.entry(link.name.clone()).or_default();
            uplink.record_outage(link, status, connections.of(link));
            uplink.record_volume(link, status.uptime_ms);
        }
    }

    /// The latest outage of a connection. `None`: there was none, or it still lasts.
    pub(crate) fn last_outage(&self, link: &LinkSnapshot) -> Option<LastOutage> {
        let uplink = self.0.get(&link.name)?;
        let &RecordedOutage { millis, is_ongoing, is_lower_bound, is_at_standby, standby_millis, .. } =
            uplink.outages.front()?;
        let millis = if is_at_standby { millis } else { millis + standby_millis };
        (!is_ongoing).then_some(LastOutage { number: uplink.outages_total, millis, is_lower_bound })
    }

    /// What is remembered of a connection.
    pub(crate) fn history(&self, link: &LinkSnapshot, status: &Status) -> LinkHistory {
        let Some(uplink) = self.0.get(&link.name) else { return LinkHistory::default() };
        let outage = |recorded: &RecordedOutage| Outage {
            since: (status.started_wall + recorded.end).saturating_sub(recorded.millis),
            duration_ms: recorded.millis + recorded.standby_millis,
            failback_wait_ms: recorded.failback_millis,
            ongoing: recorded.is_ongoing || (recorded.is_at_standby && link.home_back_since.is_none()),
            error: recorded.error.clone(),
        };
        let first = uplink.volumes.front().copied().unwrap_or_default();
        let millis = uplink.latest.at.saturating_sub(first.at);
        let per_day = |direction: usize| {
            let bytes = u128::from(uplink.latest.bytes[direction] - first.bytes[direction]);
            (millis >= MEASURED_MILLIS_MIN)
                .then(|| (bytes * u128::from(DAY_MILLIS) / u128::from(millis)) as u64)
        };
        LinkHistory {
            outages: uplink.outages.iter().map(outage).collect(),
            outages_total: uplink.outages_total,
            sent_bytes_per_day: per_day(0),
            received_bytes_per_day: per_day(1),
            measured_s: millis / 1000,
        }
    }
}

impl UplinkHistory {
    fn record_outage(&mut self, link: &LinkSnapshot, status: &Status, known: ConnectionHistory) {
        let ConnectionHistory { offline_ms, is_lower_bound, .. } = known;
        let mut has_reconnected = self.reconnects < link.reconnects;
        self.reconnects = link.reconnects;
        let connected_ms = link.connected_since.map_or(0, |since| status.now().saturating_sub(since));
        let end = status.uptime_ms.saturating_sub(connected_ms);

        let is_connected = link.connected_since.is_some();
        let mut is_at_standby = is_connected && link.home_away_since.is_some();
        if let Some(failover) = self.outages.iter_mut().find(|recorded| recorded.is_at_standby) {
            let is_back = is_connected && !is_at_standby;
            let until = if is_back { end } else { status.uptime_ms };
            let back = link
                .home_back_since
                .map_or(until, |since| since.saturating_sub(status.started_wall).min(until));
            failover.standby_millis = back.saturating_sub(failover.end);
            failover.failback_millis = until - back;
            failover.is_at_standby = !is_back;
            // Record neither the failback, nor a second failover for an outage of the standby.
            has_reconnected &= !is_back;
            is_at_standby = false;
        }

        let error = if is_at_standby { &link.home_error } else { &link.last_error };
        let error = error.as_deref().map(|error| reason(error).to_owned());
        if let Some(recorded) = self.outages.front_mut().filter(|recorded| recorded.is_ongoing) {
            let millis = (recorded.millis + end).saturating_sub(recorded.end);
            let is_same_outage = offline_ms.is_none_or(|offline| offline + ROUNDING_MILLIS >= millis);
            if is_same_outage {
                *recorded = RecordedOutage {
                    end,
                    millis,
                    is_ongoing: offline_ms.is_some(),
                    error: error.or(recorded.error.take()),
                    is_at_standby,
                    ..*recorded
                };
                return;
            }
            // End the recorded outage: the link has connected and dropped again since the last sample.
            recorded.is_ongoing = false;
        }
        // A failback has a short gap too, in which the link still has the primary's error.
        let has_failed = error.is_some() && !self.outages.iter().any(|recorded| recorded.is_at_standby);
        let seen_millis = if known.is_continued { u64::MAX } else { status.uptime_ms };
        let millis = match offline_ms {
            Some(millis) if has_failed || millis.min(seen_millis) >= CONNECTING_MILLIS => millis,
            None if has_reconnected => link.progress.last_outage_ms,
            _ => return,
        };
        self.outages.truncate(OUTAGES_MAX - 1);
        let is_ongoing = offline_ms.is_some();
        self.outages.push_front(RecordedOutage {
            end,
            millis,
            is_ongoing,
            is_lower_bound,
            error,
            is_at_standby,
            standby_millis: 0,
            failback_millis: 0,
        });
        self.outages_total += 1;
    }

    fn record_volume(&mut self, link: &LinkSnapshot, now: u64) {
        let counts = [link.counters.sent_bytes, link.counters.received_bytes];
        for (direction, count) in counts.into_iter().enumerate() {
            self.latest.bytes[direction] += count.saturating_sub(self.counted[direction]);
        }
        self.counted = counts;
        self.latest.at = now;
        debug_assert!(self.volumes.len() <= VOLUMES_MAX, "the hourly byte counts stay within their bound");
        if self.volumes.back().is_none_or(|last| now.saturating_sub(last.at) >= HOUR_MILLIS) {
            if self.volumes.len() == VOLUMES_MAX {
                self.volumes.pop_front();
            }
            self.volumes.push_back(self.latest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::OverviewSampler;
    use super::*;

    const START: u64 = 1_798_102_800_000;

    fn sample(watch: &mut OverviewSampler, seconds: u64, link: LinkSnapshot) -> LinkHistory {
        let links = vec![link];
        let status = Status { started_wall: START, uptime_ms: seconds * 1000, links, ..Status::default() };
        watch.sample(&status);
        watch.uplinks.history(&status.links[0], &status)
    }

    fn connected(since_s: u64, reconnects: u64) -> LinkSnapshot {
        LinkSnapshot { connected_since: Some(START + since_s * 1000), reconnects, ..LinkSnapshot::default() }
    }

    fn offline(for_s: u64, reconnects: u64) -> LinkSnapshot {
        let mut link = LinkSnapshot { last_error: Some("timeout".into()), reconnects, ..Default::default() };
        link.progress.offline_ms = Some(for_s * 1000);
        link
    }

    /// Start and length in seconds, and whether it goes on.
    fn outages(history: &LinkHistory) -> Vec<(u64, u64, bool)> {
        let short = |one: &Outage| ((one.since - START) / 1000, one.duration_ms / 1000, one.ongoing);
        history.outages.iter().map(short).collect()
    }

    #[test]
    fn each_outage_is_listed_once_with_its_start_its_length_and_its_error() {
        let watch = &mut OverviewSampler::default();
        assert_eq!(outages(&sample(watch, 1, LinkSnapshot::default())), [], "the first attempt is none");
        sample(watch, 5, connected(2, 0));
        sample(watch, 10, offline(3, 0));
        assert_eq!(outages(&sample(watch, 15, offline(8, 0))), [(7, 8, true)]);
        let history = sample(watch, 20, connected(18, 1));
        assert_eq!(outages(&history), [(7, 11, false)]);
        assert_eq!(history.outages[0].error.as_deref(), Some("timeout"));

        let mut between_samples = connected(24, 2);
        between_samples.progress.last_outage_ms = 2000;
        sample(watch, 25, between_samples);
        sample(watch, 30, offline(4, 2));
        let history = sample(watch, 35, offline(1, 3));
        assert_eq!(outages(&history), [(34, 1, true), (26, 4, false), (22, 2, false), (7, 11, false)]);
    }

    #[test]
    fn an_outage_that_ends_at_a_standby_lasts_until_the_primary_responds_and_hides_no_outage_of_the_standby()
    {
        let watch = &mut OverviewSampler::default();
        let at_standby = |link| LinkSnapshot { home_away_since: Some(START + 10_000), ..link };
        sample(watch, 5, connected(2, 0));
        sample(watch, 15, offline(5, 0));
        sample(watch, 45, at_standby(connected(40, 1)));
        assert_eq!(outages(&sample(watch, 100, at_standby(connected(40, 1)))), [(10, 90, true)]);

        sample(watch, 215, at_standby(offline(15, 1)));
        sample(watch, 225, at_standby(connected(220, 2)));
        let responds = |link| LinkSnapshot { home_back_since: Some(START + 550_000), ..link };
        assert_eq!(
            outages(&sample(watch, 560, responds(at_standby(connected(220, 2)))))[1],
            (10, 540, false)
        );
        sample(watch, 610, responds(offline(0, 2)));
        sample(watch, 615, responds(connected(610, 3)));
        let history = sample(watch, 700, responds(connected(610, 3)));
        assert_eq!((outages(&history), history.outages_total), (vec![(200, 20, false), (10, 540, false)], 2));
        assert_eq!(history.outages[1].failback_wait_ms, 60_000);
    }

    #[test]
    fn only_the_last_outages_are_listed_and_all_are_counted() {
        let watch = &mut OverviewSampler::default();
        let history = (0..=50).map(|n| sample(watch, n * 10 + 1, connected(n * 10, n))).last().unwrap();
        assert_eq!((history.outages.len(), history.outages_total), (OUTAGES_MAX, 50));
    }

    #[test]
    fn bytes_per_day_follow_the_last_day_and_survive_a_restart_of_the_link() {
        let watch = &mut OverviewSampler::default();
        let mut per_day = |seconds: u64, sent: u64| {
            let mut link = connected(0, 0);
            link.counters.sent_bytes = sent;
            sample(watch, seconds, link).sent_bytes_per_day
        };
        assert_eq!([per_day(0, 0), per_day(30, 30), per_day(3600, 3600)], [None, None, Some(86_400)]);
        assert_eq!([per_day(3600, 0), per_day(7200, 3600)], [Some(86_400); 2]);
        let quieter = (1..=24).map(|hour| per_day(7200 + hour * 3600, 3600 + hour * 10)).last();
        assert_eq!(quieter, Some(Some(240)));
    }

    #[test]
    fn a_stored_outage_is_listed_only_if_it_is_known_to_have_lasted() {
        let row = format!(r#"{{"at":{0},"since":{{"":{0}}}}}"#, START - 120_000);
        let stored = [(b"outages"[..].into(), row.as_bytes().into())];
        let watch = &mut OverviewSampler::new(&stored, START);
        sample(watch, 0, LinkSnapshot::default());
        assert_eq!(sample(watch, 5, connected(1, 0)).outages_total, 0);

        let watch = &mut OverviewSampler::new(&stored, START);
        let failing = LinkSnapshot { last_error: Some("timeout".into()), ..LinkSnapshot::default() };
        assert_eq!(sample(watch, 5, failing).outages[0].duration_ms, 125_000);

        let offline = Status {
            links: vec![LinkSnapshot::default()],
            uptime_ms: 6000,
            started_wall: START,
            ..Status::default()
        };
        let watch = &mut OverviewSampler::new(&watch.take_last_rows(&offline), START);
        sample(watch, 0, LinkSnapshot::default());
        assert_eq!(sample(watch, 5, connected(1, 0)).outages_total, 1, "a normal stop has seen it");
    }
}
