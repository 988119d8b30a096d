//! What the broker remembers for its overview: a sample a minute for forecasts, a few more for rates, and
//! since when each problem is known. It feeds `connections`, `trend`, `uplinks`, `day` and `hours`, which
//! remember the rest.
//!
//! Times are the process's uptime, so setting the date changes no rate and no duration.
//!
//! Bounds: [`MINUTES_MAX`] samples, [`SAMPLES_MAX`] samples with [`QUEUES_SHOWN_MAX`] queues each,
//! [`KNOWN_MAX`] problems, and as many names of queues that have dropped messages.

use std::collections::{BTreeSet, VecDeque};

use tidegate_model::status::{LinkSnapshot, LinkStage, Status, dropped_when_full};
use tidegate_model::text::{name, reason};

use super::connections::ConnectionHistories;
use super::day::{DayHistory, IntervalSample};
use super::hours::{HourSample, HourlyHistory};
use super::losses::{dropped, local_drops};
use super::trend::{BridgeTrends, DROPS_MILLIS};
use super::uplinks::{LastOutage, UplinkHistories};
use super::{ChartHistory, HistoryRow, LinkActivity, LinkView, QUEUES_SHOWN_MAX, waiting};

/// The minutes that are kept: one day.
const MINUTES_MAX: usize = 1440;
/// Samples kept for rates.
const SAMPLES_MAX: usize = 8;
/// The shortest time between two samples for rates.
const SAMPLE_MILLIS_MIN: u64 = 2000;
/// The age at which a sample for rates is discarded.
const SAMPLE_MILLIS_MAX: u64 = 70_000;
/// Problems whose beginning is remembered.
const KNOWN_MAX: usize = 64;
/// A problem that is absent for less than this has not ended: problems are evaluated at least once a minute.
const KNOWN_MILLIS: u64 = 150_000;
/// The fewest minutes of samples that a forecast of a full disk needs.
const FORECAST_MINUTES_MIN: usize = 5;
/// The most minutes that the forecast of a full disk looks back.
const FORECAST_MINUTES_MAX: usize = 60;
/// Minutes that are needed to say what is written in a day.
const WEAR_MINUTES_MIN: usize = 2;
/// The interval at which the history's rows are renewed while messages wait.
const ROWS_BACKLOG_MILLIS: u64 = 5000;
/// The interval at which the history's rows are renewed while no message waits.
const ROWS_IDLE_MILLIS: u64 = 55_000;
/// A smaller change of the start time is rounding, not a new date.
const REDATED_MILLIS_MIN: u64 = 1000;

/// The sample of one minute.
#[derive(Clone, Copy, Debug, Default)]
struct Minute {
    used_kib: u32,
    /// Messages that local queues have dropped since the start.
    dropped: u32,
    /// KiB written to the store since the start.
    written_kib: u32,
    /// Whether a bridge was offline.
    offline: bool,
}

/// What had been counted at one moment, for the history.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    uptime_ms: u64,
    received: u64,
    sent: u64,
    dropped: u64,
}

/// The counters at one moment, for rates.
#[derive(Clone, Debug, Default)]
struct CounterSample {
    at: u64,
    received: u64,
    sent: u64,
    /// The name of each queue, with its counts of messages enqueued and taken.
    queues: Vec<(Box<str>, u64, u64)>,
}

/// A problem, with the uptimes at which it was first and last seen.
#[derive(Clone, Debug)]
struct KnownProblem {
    short: String,
    since: u64,
    seen: u64,
}

/// The history behind the overview.
#[derive(Debug, Default)]
pub struct OverviewSampler {
    minutes: VecDeque<Minute>,
    day: DayHistory,
    hours: HourlyHistory,
    pub(crate) connections: ConnectionHistories,
    pub(crate) trends: BridgeTrends,
    pub(crate) uplinks: UplinkHistories,
    /// When the process started, by the date of the last sample.
    started: Option<u64>,
    /// The counters at the last sample.
    last_totals: Totals,
    /// The drops of local queues at the last sample, and the uptime at which they last grew.
    local_drops: (u64, u64),
    /// The labels of the local queues that have dropped messages, since the last hour without a drop.
    pub(crate) droppers: BTreeSet<String>,
    /// The counters at the last recorded minute.
    minute_totals: Option<Totals>,
    /// The disk space in use at the last sample of a whole status.
    used_bytes: u64,
    /// The largest backlog since the last recorded minute.
    peak_waiting: u32,
    /// Whether a bridge was offline since the last recorded minute.
    was_offline: bool,
    /// Uptime when the rows were last renewed.
    renewed: u64,
    rate_samples: VecDeque<CounterSample>,
    known: Vec<KnownProblem>,
}

impl Totals {
    fn of(status: &Status) -> Self {
        let received = status.traffic.messages_in.iter().sum();
        Self { uptime_ms: status.uptime_ms, received, sent: sent(status), dropped: dropped(status) }
    }

    fn since(self, before: Self) -> Self {
        Self {
            uptime_ms: self.uptime_ms.saturating_sub(before.uptime_ms),
            received: self.received.saturating_sub(before.received),
            sent: self.sent.saturating_sub(before.sent),
            dropped: self.dropped.saturating_sub(before.dropped),
        }
    }
}

impl OverviewSampler {
    /// Restores what earlier processes have stored; rows of others are ignored. `now` is in milliseconds
    /// since 1970.
    pub fn new(stored: &[HistoryRow], now: u64) -> Self {
        let hours = stored.iter().filter_map(|(key, value)| HourSample::of_row(key, value)).collect();
        let mut sampler = Self { hours: HourlyHistory::new(hours, now), ..Self::default() };
        for (key, value) in stored {
            sampler.day.restore(key, value);
            sampler.connections.restore(key, value);
        }
        sampler
    }

    /// Rows for the store that are due. They cause no write of their own.
    pub fn take_rows(&mut self, status: &Status) -> Vec<HistoryRow> {
        let every = if waiting(status).0 > 0 { ROWS_BACKLOG_MILLIS } else { ROWS_IDLE_MILLIS };
        let is_due = status.uptime_ms.saturating_sub(self.renewed) >= every;
        let mut rows: Vec<HistoryRow> =
            self.connections.take_row(status.now(), is_due, false).into_iter().collect();
        if is_due || !rows.is_empty() {
            self.renewed = status.uptime_ms;
            rows.extend(self.day.take_rows());
        }
        rows.extend(self.hours.take_due().map(HourSample::row));
        rows
    }

    /// The last 24 hours.
    pub(crate) fn history(&self, now: u64) -> ChartHistory {
        self.day.history(now)
    }

    /// The last thirty days.
    pub(crate) fn month(&self) -> ChartHistory {
        self.hours.history()
    }

    /// Samples a status, of which it needs only the times, the traffic, the bridges and their connections.
    pub fn sample(&mut self, status: &Status) {
        let before = self.started.replace(status.started_wall);
        if let Some(before) = before
            && before.abs_diff(status.started_wall) >= REDATED_MILLIS_MIN
        {
            self.day.redate(before, status.started_wall);
        }
        self.trends.sample(status);
        if local_drops(status) != self.local_drops.0 {
            self.local_drops = (local_drops(status), status.uptime_ms);
        }
        let totals = Totals::of(status);
        let passed = totals.since(std::mem::replace(&mut self.last_totals, totals));
        let sample = IntervalSample {
            millis: saturate_u32(passed.uptime_ms),
            offline_millis: saturate_u32(self.connections.sample(status)),
            waiting: saturate_u32(waiting(status).0),
            received: saturate_u32(passed.received),
            sent: saturate_u32(passed.sent),
        };
        self.uplinks.sample(status, &self.connections);
        self.peak_waiting = self.peak_waiting.max(sample.waiting);
        if sample.offline_millis > 0 {
            self.was_offline = true;
        }
        self.day.record(status.now(), sample);
    }

    /// Samples a whole status, for the rates of its queues too.
    pub fn sample_with_rates(&mut self, status: &Status) {
        self.sample(status);
        self.used_bytes = status.store.used_bytes;
        let droppers =
            status.queues.iter().filter(|queue| queue.is_local() && dropped_when_full(&queue.dropped) > 0);
        let room = KNOWN_MAX.saturating_sub(self.droppers.len());
        self.droppers.extend(droppers.take(room).map(|queue| name(queue.label()).into()));
        if self.last_local_drop_ms(status) >= DROPS_MILLIS {
            self.droppers.clear();
        }
        let Totals { uptime_ms: now, received, sent, .. } = self.last_totals;
        if self.rate_samples.back().is_some_and(|last| now.saturating_sub(last.at) < SAMPLE_MILLIS_MIN) {
            return;
        }
        let queues = status.queues.iter().take(QUEUES_SHOWN_MAX);
        let queues = queues
            .map(|queue| (queue.kind.api_name(&queue.name).into(), queue.enqueued, queue.taken))
            .collect();
        self.rate_samples.push_back(CounterSample { at: now, received, sent, queues });
        let is_old = |sample: &CounterSample| now.saturating_sub(sample.at) > SAMPLE_MILLIS_MAX;
        while self.rate_samples.len() > SAMPLES_MAX
            || (self.rate_samples.len() > 2 && is_old(&self.rate_samples[0]))
        {
            self.rate_samples.pop_front();
        }
    }

    /// Samples the status and records this minute. Missed minutes get the same values.
    pub fn record_minute(&mut self, status: &Status) {
        self.sample_with_rates(status);
        let minute = |totals: Totals| totals.uptime_ms / 60_000;
        let missed = self
            .minute_totals
            .map_or(1, |minute_totals| minute(self.last_totals).saturating_sub(minute(minute_totals)));
        let missed = missed.min(MINUTES_MAX as u64) as u32;
        if missed == 0 {
            return;
        }
        self.record_in_hour(status, missed);
        let sample = Minute {
            used_kib: saturate_u32(status.store.used_bytes >> 10),
            dropped: saturate_u32(local_drops(status)),
            written_kib: saturate_u32(status.store.bytes_written_total() >> 10),
            offline: status.links.iter().any(|link| link.connected_since.is_none()),
        };
        self.minutes.extend((0..missed).map(|_| sample));
        let excess = self.minutes.len().saturating_sub(MINUTES_MAX);
        self.minutes.drain(..excess);
    }

    /// Records the last seconds before a stop, and returns all rows that are not stored yet.
    pub fn take_last_rows(&mut self, status: &Status) -> Vec<HistoryRow> {
        self.sample(status);
        let mut rows = Vec::from_iter(self.hours.take_due().map(HourSample::row));
        self.record_in_hour(status, 1);
        rows.extend(self.hours.take_due().into_iter().chain(self.hours.current()).map(HourSample::row));
        rows.extend(self.connections.take_row(status.now(), true, true));
        rows.extend(self.day.take_rows());
        rows
    }

    /// Adds what has happened since the last recorded minute to the current hour, as so many `minutes`.
    fn record_in_hour(&mut self, status: &Status, minutes: u32) {
        let passed = self.last_totals.since(self.minute_totals.replace(self.last_totals).unwrap_or_default());
        let waiting = std::mem::take(&mut self.peak_waiting);
        let was_offline = std::mem::take(&mut self.was_offline);
        // Count the few seconds at a start or a stop as a minute only if a bridge was offline, to keep that outage.
        let minutes = if passed.uptime_ms < 30_000 && !was_offline { 0 } else { minutes };
        let hour = HourSample {
            number: 0,
            minutes,
            offline: if was_offline { minutes } else { 0 },
            has_bridges: !status.links.is_empty(),
            waiting,
            received: saturate_u32(passed.received),
            sent: saturate_u32(passed.sent),
            dropped: saturate_u32(passed.dropped),
        };
        self.hours.record(status.now(), hour);
    }

    /// Messages a second from clients.
    pub(crate) fn in_per_s(&self) -> Option<f64> {
        self.per_s(|sample| Some(sample.received))
    }

    /// Messages a second to central brokers; without a bridge, to clients.
    pub(crate) fn out_per_s(&self) -> Option<f64> {
        self.per_s(|sample| Some(sample.sent))
    }

    /// Messages a second that are added to the queue that the API calls `name`, and that are taken from it.
    pub(crate) fn queue_per_s(&self, name: &str) -> (Option<f64>, Option<f64>) {
        let find = |sample: &CounterSample| {
            sample.queues.iter().find(|(known, ..)| **known == *name).map(|(_, a, b)| (*a, *b))
        };
        (self.per_s(|sample| Some(find(sample)?.0)), self.per_s(|sample| Some(find(sample)?.1)))
    }

    fn per_s(&self, read: impl Fn(&CounterSample) -> Option<u64>) -> Option<f64> {
        let last = self.rate_samples.back()?;
        let first = self.rate_samples.iter().find(|sample| sample.at < last.at && read(sample).is_some())?;
        let count = read(last)?.saturating_sub(read(first)?);
        Some(count as f64 * 1000.0 / (last.at - first.at) as f64)
    }

    /// Seconds until the disk is full at the current rate. `None`: it is full already, it is not filling, or
    /// there are too few samples.
    pub(crate) fn full_in_s(&self, room_bytes: Option<u64>) -> Option<u64> {
        let room_bytes = room_bytes.filter(|room| *room > 0)?;
        let outage = self.minutes.iter().rev().take_while(|minute| minute.offline).count();
        if outage > 0 && self.connections.are_up() {
            // Give no forecast while the backlog of an outage is being sent.
            return None;
        }
        let last = self.minutes.len().saturating_sub(1);
        let mut span = last.min(FORECAST_MINUTES_MAX);
        if outage > 0 {
            // Measure only within the outage: earlier minutes would understate how fast the disk fills now.
            span = span.min(outage - 1);
        }
        if span < FORECAST_MINUTES_MIN {
            return None;
        }
        let used = |back: usize| u64::from(self.minutes[last - back].used_kib) << 10;
        // A disk that has stopped filling in the last minutes, or was emptied just now, gets no forecast.
        if used(0).min(self.used_bytes) <= used(FORECAST_MINUTES_MIN) {
            return None;
        }
        // Nor does one that has stood still for longer than ever between two steps of its growth.
        let steps: Vec<usize> = (0..span).filter(|back| used(*back) > used(back + 1)).collect();
        if *steps.first()? >= steps.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(1) {
            return None;
        }
        let grown = used(0).checked_sub(used(span)).filter(|grown| *grown > 0)?;
        Some((u128::from(room_bytes) * span as u128 * 60 / u128::from(grown)) as u64)
    }

    /// The bytes written in the last day, given the total `written` since the start.
    pub(crate) fn written_of_day(&self, written: u64) -> u64 {
        match self.minutes.front() {
            Some(day_ago) if self.minutes.len() == MINUTES_MAX => {
                written.saturating_sub(u64::from(day_ago.written_kib) << 10)
            }
            _ => written,
        }
    }

    /// Bytes that are written in a day at the rate of the last day, or of the time since the start.
    pub(crate) fn written_per_day(&self) -> Option<u64> {
        let span = self.minutes.len().checked_sub(1).filter(|span| *span >= WEAR_MINUTES_MIN)?;
        let kib = self.minutes.back()?.written_kib.saturating_sub(self.minutes.front()?.written_kib);
        Some((u64::from(kib) << 10) * MINUTES_MAX as u64 / span as u64)
    }

    /// Messages that local queues have dropped in the last hour, and when that began.
    pub(crate) fn dropped_lately(&self, dropped: u64, now: u64) -> Option<(u64, u64)> {
        let hour = self.minutes.iter().rev().take(60);
        let before = hour.clone().next_back().map_or(0, |minute| u64::from(minute.dropped));
        let count = dropped.checked_sub(before).filter(|count| *count > 0)?;
        let since = hour.take_while(|minute| u64::from(minute.dropped) > before).count() as u64;
        Some((count, now.saturating_sub(since * 60_000)))
    }

    /// The time since a local queue last dropped a message.
    pub(crate) fn last_local_drop_ms(&self, status: &Status) -> u64 {
        status.uptime_ms.saturating_sub(self.local_drops.1)
    }

    /// The latest outage of a connection. `None`: there was none, or it still lasts.
    pub fn last_outage(&self, link: &LinkSnapshot) -> Option<LastOutage> {
        self.uplinks.last_outage(link)
    }

    pub(crate) fn link_view(&self, link: &LinkSnapshot, status: &Status) -> LinkView {
        let known = self.connections.of(link);
        let now = status.now();
        let is_up = link.connected_since.is_some();
        let bridge = status.bridges.iter().find(|bridge| bridge.name == link.bridge());
        let drain = match is_up {
            true => bridge.and_then(|bridge| self.trends.of(bridge)?.change()?.drain_s()),
            false => {
                (known.best_per_s > 0.0).then(|| (link.backlog() as f64 / known.best_per_s).ceil() as u64)
            }
        };
        LinkView {
            name: link.name.clone(),
            url: link.address.clone(),
            interface: link.interface.clone(),
            unmetered: link.unmetered,
            state: if is_up { "connected" } else { "away" }.to_owned(),
            since: link.connected_since.unwrap_or(now.saturating_sub(known.offline_ms.unwrap_or(0))),
            primary_failed_since: link.home_away_since,
            primary_back_since: link.home_back_since.filter(|_| link.home_away_since.is_some()),
            stage: if is_up { None } else { link.stage.map(LinkStage::name) },
            error: if is_up {
                None
            } else {
                link.last_error.as_deref().map(|error| reason(error).to_owned())
            },
            next_try_ms: link.next_attempt.map(|at| at.saturating_sub(now)),
            waiting: link.queue_messages,
            drain_s: if link.backlog() > 0 { drain } else { None },
            activity: LinkActivity::new(
                link,
                self.last_outage(link).filter(|_| link.home_away_since.is_none()).map(|outage| outage.millis),
            ),
        }
    }

    /// Records that the problem `short` exists at the uptime `now`. Returns the uptime when it began.
    pub(crate) fn record_problem(&mut self, short: &str, now: u64) -> u64 {
        self.known.retain(|known| now.saturating_sub(known.seen) < KNOWN_MILLIS);
        if let Some(known) = self.known.iter_mut().find(|known| known.short == short) {
            known.seen = now;
            return known.since;
        }
        if self.known.len() < KNOWN_MAX {
            self.known.push(KnownProblem { short: short.to_owned(), since: now, seen: now });
        }
        now
    }
}

/// See [`super::FlowView::out_per_s`].
fn sent(status: &Status) -> u64 {
    match status.links.is_empty() {
        true => status.traffic.messages_out.iter().sum(),
        false => status.sum_of(|ledger| ledger.forwarded()),
    }
}

fn saturate_u32(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
