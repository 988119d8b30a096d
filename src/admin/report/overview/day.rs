//! The last 24 hours, minute by minute, for the chart.
//!
//! Each sample adds what happened since the previous one, so a short outage or peak counts with its true
//! length. The minutes of an hour are one row of the store, which causes no write of its own. A minute
//! without a record stays empty: the gateway did not run, or wrote nothing afterwards.
//!
//! Bound: [`MINUTES_MAX`] samples, in [`ROWS`] rows.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_model::varint::{put_varint, take_varint};

use super::ChartHistory;

/// The minutes that are kept: one day.
const MINUTES_MAX: u64 = 1440;
/// Points that a history shows at most.
const POINTS_MAX: u64 = 144;
/// The number of clock hours that 24 hours can overlap. Each has one row.
const ROWS: u64 = 25;
/// The prefix of the rows' keys.
const KEY: &[u8] = b"minutes/";
/// The version of a row's value.
const VERSION: u8 = 1;
const MINUTE_MILLIS: u64 = 60_000;

/// What happened in a stretch of time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IntervalSample {
    /// The time for which the gateway ran.
    pub millis: u32,
    /// The time for which a bridge was offline.
    pub offline_millis: u32,
    /// The largest number of waiting messages.
    pub waiting: u32,
    /// Messages from clients.
    pub received: u32,
    /// Messages that went out.
    pub sent: u32,
}

/// The samples of the last 24 hours.
#[derive(Clone, Debug, Default)]
pub(crate) struct DayHistory {
    /// The samples, keyed by minutes since 1970.
    minutes: BTreeMap<u64, IntervalSample>,
    /// Hours whose rows are out of date.
    changed: BTreeSet<u64>,
}

impl IntervalSample {
    fn add(&mut self, other: Self) {
        self.millis = self.millis.saturating_add(other.millis);
        self.offline_millis = self.offline_millis.saturating_add(other.offline_millis);
        self.waiting = self.waiting.max(other.waiting);
        self.received = self.received.saturating_add(other.received);
        self.sent = self.sent.saturating_add(other.sent);
    }

    /// Takes the last `millis` off, with their share of the counts.
    fn split_off(&mut self, millis: u32) -> Self {
        debug_assert!(millis <= self.millis, "the part is no longer than the sample");
        let whole = u64::from(self.millis);
        let take = |count: &mut u32| {
            let share = (u64::from(*count) * u64::from(millis)).checked_div(whole);
            let share = share.map_or(*count, |share| share as u32);
            *count -= share;
            share
        };
        Self {
            millis: take(&mut self.millis),
            offline_millis: take(&mut self.offline_millis),
            waiting: self.waiting,
            received: take(&mut self.received),
            sent: take(&mut self.sent),
        }
    }

    fn per_s(self, count: u32) -> f32 {
        let rate = count as f32 * 1000.0 / self.millis.max(1000) as f32;
        (rate * 100.0).round() / 100.0
    }
}

impl DayHistory {
    /// Restores a row of the store, if it is one of the day's.
    pub(crate) fn restore(&mut self, key: &[u8], value: &[u8]) {
        if !key.starts_with(KEY) {
            return;
        }
        let Some((&VERSION, mut rest)) = value.split_first() else { return };
        let Some(first) = take_varint(&mut rest).and_then(|hour| hour.checked_mul(60)) else { return };
        let mut next = || take_varint(&mut rest).and_then(|part| u32::try_from(part).ok());
        let minutes = std::iter::from_fn(|| {
            let minute = first.checked_add(next()?.into())?;
            let millis = next()?;
            let offline_millis = next()?;
            Some((
                minute,
                IntervalSample { millis, offline_millis, waiting: next()?, received: next()?, sent: next()? },
            ))
        });
        self.minutes.extend(minutes.take(60));
    }

    /// Adds the stretch of time that ends `now`.
    pub(crate) fn record(&mut self, now: u64, mut sample: IntervalSample) {
        let last = minute_of(now);
        let kept = last.saturating_sub(MINUTES_MAX - 1)..=last;
        let mut end = now;
        // Spread the sample over the minutes that it covers, the latest first.
        for minute in kept.clone().rev() {
            let within = (end - minute * MINUTE_MILLIS).min(sample.millis.into());
            self.minutes.entry(minute).or_default().add(sample.split_off(within as u32));
            self.changed.insert(minute / 60);
            if sample.millis == 0 {
                break;
            }
            end -= within;
        }
        let has_expired_minutes = self.minutes.keys().next().is_some_and(|first| first < kept.start());
        // Detect minutes in the future, which remain after the clock was set back.
        let has_future_minutes = self.minutes.keys().next_back().is_some_and(|newest| newest > kept.end());
        if has_expired_minutes || has_future_minutes {
            self.minutes.retain(|minute, _| kept.contains(minute));
            self.changed.retain(|hour| (kept.start() / 60..=last / 60).contains(hour));
        }
    }

    /// Shifts this process's samples after the clock was set, which moved its start time from `old` to `new`.
    pub(crate) fn redate(&mut self, old: u64, new: u64) {
        let old = old / MINUTE_MILLIS;
        let new = new / MINUTE_MILLIS;
        for (minute, sample) in self.minutes.split_off(&old) {
            self.minutes.entry(minute - old + new).or_default().add(sample);
            self.changed.extend([minute / 60, (minute - old + new) / 60]);
        }
    }

    /// The rows that have changed since the last call.
    pub(crate) fn take_rows(&mut self) -> Vec<super::HistoryRow> {
        let row = |hour: u64| {
            let mut value = vec![VERSION];
            put_varint(&mut value, hour);
            for (minute, one) in self.minutes.range(hour * 60..(hour + 1) * 60) {
                put_varint(&mut value, minute % 60);
                let parts = [one.millis, one.offline_millis, one.waiting, one.received, one.sent];
                for part in parts {
                    put_varint(&mut value, part.into());
                }
            }
            ([KEY, &[(hour % ROWS) as u8]].concat().into(), value.into())
        };
        std::mem::take(&mut self.changed).into_iter().map(row).collect()
    }

    /// The minutes up to `now` in at most [`POINTS_MAX`] steps. The last step is still incomplete.
    pub(crate) fn history(&self, now: u64) -> ChartHistory {
        let end = minute_of(now) + 1;
        let first = self.minutes.keys().next().map_or(end, |first| *first.min(&end));
        let minutes = (end - first).min(MINUTES_MAX);
        let step = minutes.div_ceil(POINTS_MAX).max(1);
        let count = minutes.div_ceil(step);
        let begin = end.saturating_sub(count * step);
        let mut steps = vec![IntervalSample::default(); count as usize];
        for (minute, sample) in self.minutes.range(begin..end) {
            steps[((minute - begin) / step) as usize].add(*sample);
        }
        let known: Vec<u8> = steps.iter().map(|step| u8::from(*step != IntervalSample::default())).collect();
        // Carry the backlog over steps without a record: those messages were still on the disk.
        for at in 1..steps.len() {
            if known[at] == 0 {
                steps[at].waiting = steps[at - 1].waiting;
            }
        }
        ChartHistory {
            from: (begin + step) * MINUTE_MILLIS,
            step_s: step * 60,
            waiting: steps.iter().map(|step| step.waiting).collect(),
            in_per_s: steps.iter().map(|step| step.per_s(step.received)).collect(),
            out_per_s: steps.iter().map(|step| step.per_s(step.sent)).collect(),
            up: steps.iter().map(|step| u8::from(step.offline_millis == 0)).collect(),
            offline_s: steps.iter().map(|step| step.offline_millis.div_ceil(1000)).collect(),
            known,
        }
    }
}

/// The minute, counted from 1970, of an interval that ends at `millis`.
fn minute_of(millis: u64) -> u64 {
    millis.saturating_sub(1) / MINUTE_MILLIS
}

#[cfg(test)]
mod tests {
    use super::*;

    /// On a full hour.
    const START: u64 = 1_798_102_800_000;

    fn restarted(day: &mut DayHistory) -> DayHistory {
        let mut next = DayHistory::default();
        for (key, value) in &day.take_rows() {
            next.restore(key, value);
        }
        next
    }

    #[test]
    fn a_restart_keeps_each_minute_and_invents_nothing_for_the_time_without_the_gateway() {
        let mut day = DayHistory::default();
        day.record(
            START + 90_000,
            IntervalSample { millis: 90_000, received: 3, sent: 180, ..IntervalSample::default() },
        );
        let outage = IntervalSample {
            millis: 12_000,
            offline_millis: 12_000,
            waiting: 7,
            ..IntervalSample::default()
        };
        day.record(START + 102_000, outage);
        let mut day = restarted(&mut day);
        day.record(
            START + 270_000,
            IntervalSample { millis: 10_000, received: 50, ..IntervalSample::default() },
        );
        let history = day.history(START + 270_000);
        assert_eq!((history.from, history.step_s), (START + 60_000, 60));
        assert_eq!(history.in_per_s, [0.03, 0.02, 0.0, 0.0, 5.0]);
        assert_eq!(history.out_per_s[0], 2.0);
        assert_eq!((history.offline_s, history.up), (vec![0, 12, 0, 0, 0], vec![1, 0, 1, 1, 1]));
        assert_eq!((history.known, history.waiting), (vec![1, 1, 0, 0, 1], vec![0, 7, 7, 7, 0]));
    }

    #[test]
    fn a_day_is_bounded_and_rows_of_others_and_broken_ones_do_no_harm() {
        let mut day = DayHistory::default();
        day.restore(b"history/a", &[VERSION, 1, 1, 1, 1, 1, 1, 1]);
        day.restore(b"minutes/a", &[VERSION, 1, 1, 1]);
        assert!(day.minutes.is_empty());
        for days in 1..4 {
            day.record(
                START + days * 86_400_000,
                IntervalSample { millis: u32::MAX, ..IntervalSample::default() },
            );
        }
        assert_eq!((day.minutes.len(), day.take_rows().len()), (1440, 24));
    }

    #[test]
    fn when_the_date_is_set_only_the_minutes_of_this_process_move() {
        let mut day = DayHistory::default();
        day.record(
            START + 60_000,
            IntervalSample { millis: 60_000, waiting: 1, ..IntervalSample::default() },
        );
        day.record(
            START + 120_000,
            IntervalSample { millis: 60_000, waiting: 2, ..IntervalSample::default() },
        );
        day.redate(START + 60_000, START + 180_000);
        assert_eq!(day.history(START + 240_000).known, [1, 0, 0, 1]);
    }
}
