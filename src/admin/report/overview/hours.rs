//! Thirty days of hourly samples. Each is a row of the store, so the history survives a restart.
//!
//! A row causes no write of its own; it goes with the next commit, or the stop. An hour overwrites the one thirty days
//! earlier, so nothing is deleted. Bound: [`HOURS_MAX`] samples of 32 bytes.

use std::collections::VecDeque;

use tidegate_model::SharedSort;
use tidegate_model::varint::{put_varint, take_varint};

use super::ChartHistory;

/// The hours that are kept: thirty days.
pub(crate) const HOURS_MAX: u32 = 720;
/// The prefix of the rows' keys.
const KEY: &[u8] = b"history/";
/// The version of a row's value.
const VERSION: u8 = 1;
const HOUR_MILLIS: u64 = 3_600_000;
/// The current hour is stored at this interval, in minutes.
const ROW_MINUTES: u32 = 10;

/// The sums of one hour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HourSample {
    /// Hours since 1970.
    pub number: u32,
    /// Minutes that were sampled.
    pub minutes: u32,
    /// Sampled minutes in which a bridge was offline.
    pub offline: u32,
    /// Whether the gateway has bridges.
    pub has_bridges: bool,
    /// The largest number of waiting messages.
    pub waiting: u32,
    /// Messages from clients.
    pub received: u32,
    /// Messages that went out.
    pub sent: u32,
    /// Messages that a full queue has dropped.
    pub dropped: u32,
}

impl HourSample {
    /// Encodes the hour as the key and the value of a row.
    pub(crate) fn row(self) -> (Box<[u8]>, Box<[u8]>) {
        let place = (self.number % HOURS_MAX) as u16;
        let mut value = vec![VERSION];
        let has_bridges = u32::from(self.has_bridges);
        let parts = [
            self.number,
            self.minutes,
            self.offline,
            has_bridges,
            self.waiting,
            self.received,
            self.sent,
            self.dropped,
        ];
        for part in parts {
            put_varint(&mut value, part.into());
        }
        ([KEY, &place.to_be_bytes()].concat().into(), value.into())
    }

    /// Decodes a row; `None` if it is of another kind or of a newer version.
    pub(crate) fn of_row(key: &[u8], value: &[u8]) -> Option<Self> {
        key.strip_prefix(KEY)?;
        let (&VERSION, mut rest) = value.split_first()? else { return None };
        let mut next = || take_varint(&mut rest).and_then(|part| u32::try_from(part).ok());
        Some(Self {
            number: next()?,
            minutes: next()?,
            offline: next()?,
            has_bridges: next()? > 0,
            waiting: next()?,
            received: next()?,
            sent: next()?,
            dropped: next()?,
        })
    }

    /// A filler for the later hour `number`, which has no record. Only the backlog carries over.
    fn without_record(self, number: u32) -> Self {
        Self { number, minutes: 0, offline: 0, received: 0, sent: 0, dropped: 0, ..self }
    }

    /// Converts a `count` of this hour to messages a second.
    fn per_s(self, count: u32) -> f32 {
        let rate = count as f32 / (self.minutes.max(1) as f32 * 60.0);
        (rate * 100.0).round() / 100.0
    }
}

/// The known hours, the oldest first and without a gap. The last one is the current hour.
#[derive(Clone, Debug, Default)]
pub(crate) struct HourlyHistory {
    known: VecDeque<HourSample>,
    /// A complete hour that is not stored yet.
    due: Option<HourSample>,
}

impl HourlyHistory {
    /// Restores the hours that earlier processes have stored. `stored` may be in any order.
    pub(crate) fn new(mut stored: Vec<HourSample>, now: u64) -> Self {
        let this = number(now);
        stored.retain(|hour| hour.number <= this && this - hour.number < HOURS_MAX);
        stored.shared_sort_by_key(|hour| hour.number);
        let mut hours = Self::default();
        for hour in stored {
            hours.add(hour);
        }
        hours
    }

    fn add(&mut self, hour: HourSample) {
        debug_assert!(
            self.known.back().is_none_or(|last| last.number <= hour.number),
            "hours are added in chronological order"
        );
        while let Some(last) = self.known.back().copied().filter(|last| last.number + 1 < hour.number) {
            self.known.push_back(last.without_record(last.number + 1));
            self.bound();
        }
        self.known.push_back(hour);
        self.bound();
    }

    fn bound(&mut self) {
        if self.known.len() > HOURS_MAX as usize {
            self.known.pop_front();
        }
    }

    /// Adds one or more minutes; `sample` has the sums of all of them.
    pub(crate) fn record(&mut self, now: u64, sample: HourSample) {
        let number = number(now);
        if self.known.back().is_none_or(|last| last.number < number) {
            // Mark the hour that has ended for storing, if it has minutes that were not stored yet.
            if let Some(last) = self.known.back()
                && last.minutes % ROW_MINUTES > 0
            {
                self.due = Some(*last);
            }
            self.add(HourSample { number, ..HourSample::default() });
        }
        let Some(hour) = self.known.back_mut() else { return };
        let before = hour.minutes / ROW_MINUTES;
        hour.minutes = (hour.minutes + sample.minutes).min(60);
        hour.offline = (hour.offline + sample.offline).min(60);
        hour.has_bridges = sample.has_bridges;
        hour.waiting = hour.waiting.max(sample.waiting);
        hour.received = hour.received.saturating_add(sample.received);
        hour.sent = hour.sent.saturating_add(sample.sent);
        hour.dropped = hour.dropped.saturating_add(sample.dropped);
        if hour.minutes / ROW_MINUTES > before {
            self.due = Some(*hour);
        }
    }

    /// An hour that is due to be stored.
    pub(crate) fn take_due(&mut self) -> Option<HourSample> {
        self.due.take()
    }

    /// The current hour, as far as it has come.
    pub(crate) fn current(&self) -> Option<HourSample> {
        self.known.back().copied()
    }

    /// The chart data of all known hours.
    pub(crate) fn history(&self) -> ChartHistory {
        let known = || self.known.iter();
        ChartHistory {
            from: known().next().map_or(0, |hour| (u64::from(hour.number) + 1) * HOUR_MILLIS),
            step_s: 3600,
            waiting: known().map(|hour| hour.waiting).collect(),
            in_per_s: known().map(|hour| hour.per_s(hour.received)).collect(),
            out_per_s: known().map(|hour| hour.per_s(hour.sent)).collect(),
            up: known().map(|hour| u8::from(hour.offline == 0)).collect(),
            offline_s: known().map(|hour| hour.offline * 60).collect(),
            known: known().map(|hour| u8::from(hour.minutes > 0)).collect(),
        }
    }
}

fn number(millis: u64) -> u32 {
    u32::try_from(millis / HOUR_MILLIS).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_798_104_902_000;

    fn minute(waiting: u32) -> HourSample {
        HourSample {
            minutes: 1,
            waiting,
            received: 60,
            has_bridges: true,
            offline: 1,
            ..HourSample::default()
        }
    }

    #[test]
    fn an_hour_is_the_same_after_it_was_a_row_and_takes_the_place_of_an_old_one() {
        let hour =
            HourSample { number: 499_473, minutes: 60, waiting: u32::MAX, sent: 7, ..HourSample::default() };
        let (key, value) = hour.row();
        assert_eq!(HourSample::of_row(&key, &value), Some(hour));
        assert_eq!(HourSample { number: hour.number + HOURS_MAX, ..hour }.row().0, key);
        assert_eq!(HourSample::of_row(b"upstream/x", &value), None);
        assert_eq!(HourSample::of_row(&key, &[9, 1]), None, "a newer program has written it");
        assert_eq!(HourSample::of_row(&key, &value[..5]), None);
    }

    #[test]
    fn a_restart_keeps_the_hours_and_shows_the_time_without_the_gateway() {
        let mut hours = HourlyHistory::default();
        let mut rows = std::collections::BTreeMap::new();
        for at in 0..125 {
            hours.record(NOW + at * 60_000, minute(at as u32));
            rows.extend(hours.take_due().map(HourSample::row));
        }
        // It began at 35 minutes past the hour: two hours have ended, and the third one is worth a row after
        // ten minutes.
        assert_eq!(rows.len(), 3);
        let stored: Vec<HourSample> =
            rows.iter().filter_map(|(key, value)| HourSample::of_row(key, value)).collect();
        let later = NOW + 6 * HOUR_MILLIS;
        let mut hours = HourlyHistory::new(stored, later);
        hours.record(later, HourSample { minutes: 1, ..HourSample::default() });
        let history = hours.history();
        assert_eq!(history.waiting, [24, 84, 124, 124, 124, 124, 0]);
        assert_eq!(
            (&history.up[..], &history.known[..]),
            (&[0, 0, 0, 1, 1, 1, 1][..], &[1, 1, 1, 0, 0, 0, 1][..])
        );
        assert_eq!((history.in_per_s[1], history.in_per_s[4]), (1.0, 0.0));
        assert!(
            HourlyHistory::new(vec![HourSample { number: 1, ..HourSample::default() }], later)
                .known
                .is_empty(),
            "too old"
        );
    }
}
