//! Finds the rate limit of a central broker, in messages a second. Pure.
//!
//! No message is delayed before the broker has shown that it gets too much: it said so, or it acknowledged the
//! older part of a burst and never the newer one. The rate starts at what the broker took in the last second, and
//! is lowered until nothing is lost any more. Then it is raised in steps that grow while they work. A rate that
//! has failed is a ceiling for a while, and for longer each time that it fails again, up to a minute. So a limit
//! that was a mistake, or that somebody lifted, is forgotten soon.
//!
//! A broker that takes nothing has shown no rate: it is full, or its quota is used up. Its first
//! acknowledgement begins a *slow start*: each one doubles the rate, until nothing is delayed or the
//! broker gets too much again. The same ends a rate that has delayed nothing for long.
//!
//! The rate applies only to messages that are acknowledged, since it is found by their acks.

use tidegate_model::Mono;

use crate::link::send_permission::SendPermission;

/// When a broker first shows a rate limit, the send rate is set to this fraction of the messages that it
/// accepted in the last second.
const FIRST_SHARE: f64 = 0.95;
/// The lowest send rate with which the search for a broker's rate limit begins, in messages a second.
const FIRST_MIN: f64 = 1.0;
/// The factor that lowers a send rate which exceeded the broker's limit, while no rate is known to work.
const LOWER: f64 = 0.8;
/// The factor that lowers a send rate which had worked for a while, and then exceeded the broker's limit.
const LOWER_A_LITTLE: f64 = 0.92;
/// The lowest send rate to which a broker's rate limit can slow the link, in messages a second.
const RATE_MIN: f64 = 0.2;
/// A send rate that grows to this many messages a second is lifted, so that the link sends at full speed.
const RATE_MAX: f64 = 20_000.0;
/// The fraction by which a lowered send rate is raised at the first step. Each further step doubles it.
const STEP_MIN: f64 = 0.05;
/// The largest fraction by which the send rate is raised in one step.
const STEP_MAX: f64 = 1.0;
/// How long a lowered rate is kept before its first increase.
const FIRST_STEP_MILLIS: u64 = 4_000;
/// After a send rate has exceeded the broker's limit, the link stays at or below this fraction of it for a
/// while.
const CEILING_SHARE: f64 = 0.96;
/// The shortest time for which the link stays below a send rate that has exceeded the broker's limit.
const CEILING_MILLIS_MIN: u64 = 30_000;
/// The longest time for which the link stays below a send rate that has exceeded the broker's limit.
const CEILING_MILLIS_MAX: u64 = 60_000;
/// How many messages are sent at one rate before it is raised again. [`STEP_MILLIS`] bounds the time that
/// this takes.
const STEP_MESSAGES: f64 = 20.0;
/// The shortest and the longest time between two increases of the rate.
const STEP_MILLIS: (u64, u64) = (1_500, 4_000);
/// A broker that has acknowledged nothing for this long counts as accepting no messages, not as limiting
/// their rate.
const ACKNOWLEDGED_MILLIS: u64 = 10_000;
/// A send rate that has delayed no message for this long is out of date, and the broker's limit is searched
/// anew.
const UNUSED_MILLIS: u64 = 300_000;
/// The pause after the broker's limit was exceeded. Brokers count their limits by the second.
const REST_MILLIS: u64 = 1_000;
/// If the timer for a paced message fires late, the following messages catch up by at most this time.
const SLIP_MICROS: u64 = 20_000;
/// A rate limit is assumed once the broker has closed this many connections in a row, each after about as
/// many messages as the one before.
const ALIKE_MAX: u8 = 3;
/// The fewest messages that a broker must accept before it closes a connection, for that close to suggest a
/// rate limit. The sign is about equal counts on successive connections, which small counts give by chance.
const ALIKE_COUNT_MIN: u64 = 8;
/// A connection that the broker closes suggests a rate limit only if it has lasted no longer than this.
const ALIKE_MILLIS: u64 = 3_000;
/// The length of each of the ten intervals in which the last second's acknowledgements are counted.
const SLICE_MICROS: u64 = 100_000;

/// Counts the messages that the broker has acknowledged in the last second.
#[derive(Clone, Debug, Default)]
struct RecentAcks {
    slices: [u32; 10],
    newest: u64,
}

impl RecentAcks {
    fn add(&mut self, now: Mono) {
        let slice = now.0 / SLICE_MICROS;
        let passed = slice.saturating_sub(self.newest).min(10);
        for n in 1..=passed {
            self.slices[((slice - passed + n) % 10) as usize] = 0;
        }
        self.newest = self.newest.max(slice);
        self.slices[(self.newest % 10) as usize] += 1;
    }

    fn sum(&self) -> u32 {
        self.slices.iter().sum()
    }
}

/// The stage of the search for the broker's rate limit.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Phase {
    /// The rate follows the limit that the broker has shown, or there is no limit.
    #[default]
    Steady,
    /// The broker accepts no messages. The link sends at most one a second, to notice when that changes.
    Stalled,
    /// Each acknowledgement doubles the rate, which began at this value.
    SlowStart(f64),
}

/// Detects the central broker's rate limit, and paces one link to stay below it.
#[derive(Clone, Debug, Default)]
pub(crate) struct RateDiscovery {
    /// The send rate in messages a second. `None`: as fast as the window allows.
    rate: Option<f64>,
    phase: Phase,
    /// The latest send rate that the broker has accepted for a while, in messages a second. 0: none is known.
    working_rate: f64,
    step: f64,
    /// A send rate that exceeded the broker's limit. The link stays below it until `ceiling_until`.
    ceiling: Option<f64>,
    ceiling_until: Mono,
    ceiling_millis: u64,
    /// The earliest time at which the send rate is raised again.
    grow_at: Mono,
    /// When the next message may go.
    next_at: Mono,
    sent_at: Mono,
    /// Whether the send rate has delayed a message since it was last changed. Only such a rate is raised.
    has_delayed: bool,
    /// When the send rate most recently delayed a message or was lowered.
    used_at: Mono,
    lowered_at: Option<Mono>,
    /// When the last acknowledgement came, if one has since the rate was lowered.
    acknowledged_at: Option<Mono>,
    /// Whether the broker was accepting nothing when the rate was last lowered.
    has_stalled: bool,
    /// The send rate to restore if lowering it turns out to be a mistake. `None` once the lower rate has
    /// worked for a while.
    before: Option<f64>,
    recent: RecentAcks,
    /// How many messages the broker accepted before it last closed a connection, and how many connections in
    /// a row ended after a similar number.
    similar_closes: Option<(u64, u8)>,
}

impl RateDiscovery {
    /// Delays the next message until its turn at the current rate, and records such a delay.
    pub(crate) fn send_permission(&mut self, now: Mono) -> SendPermission {
        if self.next_at <= now {
            return SendPermission::Now;
        }
        self.has_delayed = true;
        self.used_at = now;
        SendPermission::At(self.next_at)
    }

    /// Lets the next message leave only if `in_flight` is below what the send rate needs when an
    /// acknowledgement takes `ack_micros`. That keeps losses and reordering small if the rate is still too
    /// high.
    pub(crate) fn window_permission(&self, in_flight: usize, ack_micros: u64) -> SendPermission {
        let Some(rate) = self.rate else { return SendPermission::Now };
        let in_flight_max = ((1.5 * rate * ack_micros as f64 / 1e6) as usize).max(1);
        SendPermission::now_if(in_flight < in_flight_max)
    }

    /// Records a sent message, schedules the next one, and raises the rate if that is due.
    pub(crate) fn sent(&mut self, now: Mono) {
        self.sent_at = now;
        let Some(rate) = self.rate else { return };
        self.next_at = Mono(self.next_at.0.max(now.0.saturating_sub(SLIP_MICROS)) + (1e6 / rate) as u64);
        match self.phase {
            Phase::Steady if now.millis_since(self.used_at) >= UNUSED_MILLIS => {
                self.phase = Phase::SlowStart(rate);
            }
            // Raise the rate only if it has delayed a message: a site that publishes below it has not tested it.
            Phase::Steady if self.has_delayed && self.grow_at <= now => self.grow(rate, now),
            _ => {}
        }
    }

    /// Raises the send rate by one step, because `rate` has worked. It stays below a rate that has failed
    /// lately.
    fn grow(&mut self, rate: f64, now: Mono) {
        self.working_rate = rate;
        self.before = None;
        if now >= self.ceiling_until {
            self.ceiling = None;
        }
        let most = self.ceiling.map_or(f64::MAX, |ceiling| (ceiling * CEILING_SHARE).max(rate));
        let higher = (rate * (1.0 + self.step)).min(most);
        self.rate = (higher < RATE_MAX).then_some(higher);
        self.step = (self.step * 2.0).min(STEP_MAX);
        let millis = (STEP_MESSAGES / higher * 1000.0) as u64;
        self.grow_at = now.plus_millis(millis.clamp(STEP_MILLIS.0, STEP_MILLIS.1));
        self.has_delayed = false;
    }

    /// Counts an acknowledgement toward the broker's measured rate. During a stall or a slow start, also
    /// doubles the send rate.
    pub(crate) fn acknowledged(&mut self, now: Mono) {
        self.recent.add(now);
        self.acknowledged_at = Some(now);
        if self.phase != Phase::Steady {
            self.double();
        }
    }

    fn double(&mut self) {
        let Some(rate) = self.rate.filter(|rate| 2.0 * rate < RATE_MAX) else { return self.forget() };
        if self.phase == Phase::Stalled {
            self.phase = Phase::SlowStart(rate);
        }
        let higher = (2.0 * rate).max(FIRST_MIN);
        self.rate = Some(higher);
        self.next_at = self.next_at.min(Mono(self.sent_at.0 + (1e6 / higher) as u64));
    }

    /// Removes the rate, so that no message is delayed until the broker's limit is exceeded again.
    pub(crate) fn forget(&mut self) {
        let recent = std::mem::take(&mut self.recent);
        let acknowledged_at = self.acknowledged_at;
        let sent_at = self.sent_at;
        let has_stalled = self.has_stalled;
        *self = Self { recent, acknowledged_at, sent_at, has_stalled, ..Self::default() };
    }

    /// Lowers the rate, because the broker's rate limit is exceeded.
    pub(crate) fn on_rate_exceeded(&mut self, now: Mono) {
        // Ignore failures for a second after lowering the rate, since those messages were sent at the old rate.
        let is_slow_start = matches!(self.phase, Phase::SlowStart(_));
        if !is_slow_start && self.lowered_at.is_some_and(|at| now.millis_since(at) < REST_MILLIS) {
            return;
        }
        self.before = self.before.or(Some(self.rate.unwrap_or(RATE_MAX)));
        // Date the loss to the last send if the broker seemed stalled last time: silent drops are noticed so late
        // that the acks before them would otherwise look too old to count.
        let lost_at = if self.has_stalled { self.sent_at } else { now };
        let has_acknowledged =
            self.acknowledged_at.take().is_some_and(|at| lost_at.millis_since(at) <= ACKNOWLEDGED_MILLIS);
        self.has_stalled = !has_acknowledged;
        let (rate, phase) = match has_acknowledged {
            true => (self.lower(now).max(RATE_MIN), Phase::Steady),
            false => (self.rate.map_or(FIRST_MIN, |rate| rate.min(FIRST_MIN)), Phase::Stalled),
        };
        self.rate = Some(rate);
        self.phase = phase;
        self.step = STEP_MIN;
        self.grow_at = now.plus_millis(FIRST_STEP_MILLIS);
        self.next_at = self.sent_at.plus_millis(REST_MILLIS.max((1000.0 / rate) as u64)).max(now);
        self.has_delayed = false;
        self.lowered_at = Some(now);
        self.used_at = now;
    }

    /// Returns a lower send rate, in messages a second, after the broker has accepted only some of the
    /// messages.
    fn lower(&mut self, now: Mono) -> f64 {
        let measured_rate = f64::from(self.recent.sum()) * FIRST_SHARE;
        let Some(failed) = self.rate else { return measured_rate.max(FIRST_MIN) };
        if let Phase::SlowStart(from) = self.phase {
            self.working_rate = 0.0;
            self.ceiling = None;
            // Use the measured rate, unless it is at most one message a second, which is too little to measure.
            return if measured_rate > FIRST_MIN { measured_rate } else { from.min(FIRST_MIN) * LOWER };
        }
        self.set_ceiling(failed, now);
        match self.working_rate {
            // Lower the rate by a large step if none has worked yet, since the limit may be far lower.
            0.0 => failed * LOWER,
            // Return to the last working rate, since an increase has crossed the limit.
            working_rate if failed > working_rate => working_rate.min(failed * CEILING_SHARE),
            // Lower a rate that had worked only a little, since it is probably close to the limit.
            _ => failed * LOWER_A_LITTLE,
        }
    }

    fn set_ceiling(&mut self, failed: f64, now: Mono) {
        let has_expired = self.ceiling.is_none() && self.ceiling_millis > 0;
        let millis = if has_expired { self.ceiling_millis * 2 } else { CEILING_MILLIS_MIN };
        self.ceiling_millis = millis.min(CEILING_MILLIS_MAX);
        self.ceiling = Some(failed);
        self.ceiling_until = now.plus_millis(self.ceiling_millis);
    }

    /// Records that the broker has closed a connection after `millis` and `count` accepted messages, as some
    /// do at their rate limit. Lowers the send rate if one is set, or if several short connections in a row
    /// have ended at about the same count.
    pub(crate) fn closed(&mut self, count: u64, millis: u64, now: Mono) {
        if self.rate.is_some() {
            return self.on_rate_exceeded(now);
        }
        if millis > ALIKE_MILLIS || count < ALIKE_COUNT_MIN {
            self.similar_closes = None;
            return;
        }
        let times = match self.similar_closes {
            Some((before, times)) if count.abs_diff(before) <= before / 4 + 2 => times + 1,
            _ => 1,
        };
        self.similar_closes = Some((count, times));
        if times >= ALIKE_MAX {
            self.similar_closes = None;
            self.on_rate_exceeded(now);
        }
    }

    /// Confirms the lowered send rate, so that [`restore_rate`](Self::restore_rate) does not undo it.
    pub(crate) fn keep(&mut self) {
        self.before = None;
    }

    /// Undoes the lowering of the send rate, because the failures behind it were not due to a rate limit.
    pub(crate) fn restore_rate(&mut self) {
        self.similar_closes = None;
        if let Some(rate) = self.before.take() {
            self.rate = (rate < RATE_MAX).then_some(rate);
            self.ceiling = None;
            self.phase = Phase::Steady;
            self.next_at = Mono::default();
        }
    }

    /// The current send rate in messages a second. `None`: no message is delayed.
    pub(crate) fn rate(&self) -> Option<f64> {
        self.rate
    }

    /// The broker's detected rate limit in messages a second. `None`: it has shown no limit, accepts nothing,
    /// or its limit is being searched anew.
    pub(crate) fn limit(&self) -> Option<f64> {
        if self.phase == Phase::Steady { self.rate } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    /// Counts like a broker that takes `limit` messages in each second of the clock.
    struct Limit {
        limit: u32,
        second: u64,
        count: u32,
    }

    impl Limit {
        fn takes(&mut self, now: Mono) -> bool {
            if now.0 / SECOND != self.second {
                self.second = now.0 / SECOND;
                self.count = 0;
            }
            self.count += 1;
            self.count <= self.limit
        }
    }

    /// Sends `count` messages one after the other. A lost one is noticed after a second. Returns how many
    /// seconds it takes.
    fn drain(limit: u32, count: u32, start: u64) -> f64 {
        let mut probe = RateDiscovery::default();
        let mut upstream = Limit { limit, second: 0, count: 0 };
        let mut now = Mono(start);
        let mut done = 0;
        while done < count {
            now = probe.send_permission(now).resume_at().unwrap_or(now);
            probe.sent(now);
            if upstream.takes(now) {
                now = Mono(now.0 + 200);
                probe.acknowledged(now);
                done += 1;
            } else {
                now = now.plus_millis(1_000);
                probe.on_rate_exceeded(now);
            }
        }
        (now.0 - start) as f64 / 1e6
    }

    #[test]
    fn nearly_all_of_a_limit_is_used_wherever_its_seconds_begin() {
        for start in [0, 300_000, 900_000, 990_000, 998_000] {
            for (limit, count, least) in [(100, 10_000, 85.0), (10, 1_000, 8.4), (1_000, 50_000, 850.0)] {
                let rate = f64::from(count) / drain(limit, count, 10 * SECOND + start);
                assert!(rate >= least, "limit {limit}, start {start}: {rate}");
            }
        }
    }

    #[test]
    fn nothing_is_held_back_without_cause_and_a_mistake_is_forgotten_soon() {
        let mut probe = RateDiscovery::default();
        let mut now = Mono(10 * SECOND);
        for _ in 0..10 {
            assert_eq!(probe.send_permission(now), SendPermission::Now);
            assert_eq!(probe.window_permission(usize::MAX, 1), SendPermission::Now);
            probe.sent(now);
            probe.acknowledged(now);
        }
        probe.on_rate_exceeded(now);
        assert_eq!(probe.rate(), Some(9.5));
        while probe.rate().is_some() {
            now = probe.send_permission(now).resume_at().unwrap_or(now);
            probe.sent(now);
        }
        assert!(now.0 < 60 * SECOND, "{now:?}");
    }

    #[test]
    fn connections_that_end_after_as_many_messages_show_a_limit_and_others_do_not() {
        let mut probe = RateDiscovery::default();
        for count in [100, 3_000, 20, 700, 101, 0, 102, 110] {
            probe.closed(count, 1_000, Mono(SECOND));
        }
        assert_eq!(probe.rate(), None);
        for _ in 0..50 {
            probe.acknowledged(Mono(SECOND));
        }
        probe.closed(104, 1_000, Mono(SECOND));
        assert_eq!(probe.rate(), Some(47.5));
    }

    #[test]
    fn a_rate_that_was_lowered_for_another_reason_comes_back() {
        let mut probe = RateDiscovery::default();
        probe.on_rate_exceeded(Mono(SECOND));
        assert_eq!(probe.rate(), Some(FIRST_MIN));
        probe.acknowledged(Mono(2 * SECOND));
        probe.on_rate_exceeded(Mono(3 * SECOND));
        assert_eq!(probe.rate(), Some(FIRST_MIN * LOWER));
        probe.restore_rate();
        assert_eq!((probe.rate(), probe.send_permission(Mono(SECOND)).resume_at()), (None, None));
    }

    /// The broker has taken 100 messages in the second before `at`, and no more.
    fn limited(at: Mono) -> RateDiscovery {
        let mut probe = RateDiscovery::default();
        for _ in 0..100 {
            probe.acknowledged(at);
        }
        probe.on_rate_exceeded(at);
        assert_eq!(probe.limit(), Some(95.0));
        probe
    }

    /// The broker takes all. Returns when nothing is held back any more.
    fn speed_up(probe: &mut RateDiscovery, mut now: Mono) -> Mono {
        while probe.rate().is_some() {
            now = probe.send_permission(now).resume_at().unwrap_or(now);
            probe.sent(now);
            probe.acknowledged(now);
        }
        now
    }

    #[test]
    fn an_upstream_that_takes_nothing_has_shown_no_rate() {
        let mut probe = limited(Mono(SECOND));
        for second in 2..600 {
            probe.sent(Mono(second * SECOND));
            probe.on_rate_exceeded(Mono(second * SECOND));
            assert_eq!(
                (probe.limit(), probe.send_permission(Mono(second * SECOND)).resume_at()),
                (None, Some(Mono((second + 1) * SECOND)))
            );
        }
        assert!(speed_up(&mut probe, Mono(600 * SECOND)) <= Mono(601 * SECOND));
    }

    #[test]
    fn a_loss_that_shows_late_begins_the_slow_start_only_once() {
        let mut probe = RateDiscovery::default();
        let limits = [1, 2].map(|round| {
            let burst = Mono(round * 60 * SECOND);
            probe.sent(burst);
            for _ in 0..20 {
                probe.acknowledged(burst);
            }
            probe.on_rate_exceeded(burst.plus_millis(2 * ACKNOWLEDGED_MILLIS));
            probe.limit()
        });
        assert_eq!(limits, [None, Some(19.0)]);
    }

    #[test]
    fn a_rate_that_has_held_nothing_back_for_long_ends_with_the_next_messages() {
        let mut probe = limited(Mono(SECOND));
        let later = Mono(SECOND).plus_millis(UNUSED_MILLIS);
        assert!(speed_up(&mut probe, later) <= later.plus_millis(100));
    }
}
