//! Sizes the window to the uplink when `window` is not set: large enough to fill it, and small enough that an
//! urgent message waits behind only a few round trips of backlog. Pure.
//!
//! Each acknowledgement is a sample of the delivery rate: what was in flight when the message left, divided
//! by its round-trip time. The window is the best recent rate times a little more than two base round trips,
//! as in TCP BBR. Less would not grow: brokers that use Nagle's algorithm, such as Mosquitto, hold
//! acknowledgements back for one more round trip.
//!
//! The samples come from the broker's acknowledgements, not from TCP, so they hold behind a proxy too.
//!
//! A standing queue hides the base round-trip time. When no sample has come near it for a while, the window
//! drains once and the next message measures it anew.

use tidegate_model::Mono;

/// The bytes that may be in flight before an acknowledgement has shown the uplink's speed.
const BYTES_INITIAL: u64 = 16 << 10;
/// The smallest window, in bytes.
const BYTES_MIN: u64 = 4 << 10;
/// The window holds what the uplink carries in two round trips plus this time, which absorbs jitter.
const SLACK_MICROS: u64 = 300_000;
/// After this many round trips, the uplink's shortest round-trip time is measured anew. [`BASE_AGE_MICROS`]
/// bounds that interval.
const BASE_AGE_ROUND_TRIPS: u64 = 40;
/// The lower and upper bound on how long a measurement of the uplink's shortest round-trip time is valid.
const BASE_AGE_MICROS: (u64, u64) = (10_000_000, 120_000_000);
/// The size above which a message's round-trip time is mostly transmission time.
const SMALL_BYTES_MAX: u32 = 4 << 10;

/// An amount of messages in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InFlightAmount {
    /// The number of messages.
    pub messages: u64,
    /// The total size of the messages.
    pub bytes: u64,
}

impl InFlightAmount {
    fn max(self, other: Self) -> Self {
        Self { messages: self.messages.max(other.messages), bytes: self.bytes.max(other.bytes) }
    }
}

/// The shortest recent round trip.
#[derive(Clone, Copy, Debug)]
struct BaseRtt {
    micros: u64,
    /// The size of the message whose round trip was measured.
    bytes: u32,
    valid_until: Mono,
}

impl BaseRtt {
    fn new(micros: u64, bytes: u32, now: Mono) -> Self {
        let age = (micros * BASE_AGE_ROUND_TRIPS).clamp(BASE_AGE_MICROS.0, BASE_AGE_MICROS.1);
        Self { micros, bytes, valid_until: Mono(now.0 + age) }
    }

    /// Whether the round-trip time must be measured anew: it is too old, or was measured with a message much
    /// larger than the next one, which has `bytes`.
    fn is_stale(self, bytes: u32, now: Mono) -> bool {
        now > self.valid_until || (self.bytes > SMALL_BYTES_MAX && bytes < self.bytes / 4)
    }
}

/// Adapts how much a bridge may have in flight to the measured speed of its uplink. Call
/// [`allows`](Self::allows) before each message and [`acknowledged`](Self::acknowledged) for each
/// acknowledgement.
#[derive(Clone, Debug)]
pub(crate) struct AdaptiveWindow {
    floor: InFlightAmount,
    limit: InFlightAmount,
    /// The largest window size that an acknowledgement has suggested in the current measuring period.
    best: InFlightAmount,
    round_began: Mono,
    /// Whether the window has blocked a message in this measuring period, or the uplink was saturated. Only
    /// then may the window shrink: otherwise the measured rate is that of the devices, not of the uplink.
    is_limiting: bool,
    base: Option<BaseRtt>,
    /// Whether the next acknowledgement's round-trip time replaces the shortest one known.
    is_measuring: bool,
}

impl AdaptiveWindow {
    /// Creates a window that always allows `messages_min` messages in flight, if their bytes fit.
    pub(crate) fn new(messages_min: u16) -> Self {
        let floor = InFlightAmount { messages: messages_min.into(), bytes: BYTES_MIN };
        Self {
            floor,
            limit: InFlightAmount { bytes: BYTES_INITIAL, ..floor },
            best: floor,
            round_began: Mono::default(),
            is_limiting: false,
            base: None,
            is_measuring: false,
        }
    }

    /// Whether a message of `bytes` may join those in flight. An urgent one may exceed the window by a
    /// quarter, so that it need not wait for an acknowledgement.
    pub(crate) fn allows(
        &mut self,
        in_flight: InFlightAmount,
        bytes: u32,
        is_urgent: bool,
        now: Mono,
    ) -> bool {
        // Check whether the base round-trip time is outdated. If so, the window drains, to measure it without
        // queueing.
        let is_stale = !self.is_measuring && self.base.is_some_and(|base| base.is_stale(bytes, now));
        if in_flight.messages == 0 {
            self.is_measuring |= is_stale;
            return true;
        }
        if is_urgent {
            return self.has_room(InFlightAmount {
                messages: in_flight.messages * 4 / 5,
                bytes: in_flight.bytes * 4 / 5,
            });
        }
        let has_room = self.has_room(in_flight);
        self.is_limiting |= !has_room;
        has_room && !is_stale
    }

    /// Whether the window is larger than `in_flight`.
    pub(crate) fn has_room(&self, in_flight: InFlightAmount) -> bool {
        in_flight.messages < self.limit.messages && in_flight.bytes < self.limit.bytes
    }

    /// Resizes the window by the delivery rate that an acknowledgement shows. The message had `bytes`, and
    /// was acknowledged after `rtt_micros`. `flight`: what was in flight when it was sent, itself included.
    pub(crate) fn acknowledged(&mut self, flight: InFlightAmount, bytes: u32, rtt_micros: u64, now: Mono) {
        let rtt = rtt_micros.max(1);
        let base = self.update_base(rtt, bytes, now);
        // Compute the time whose worth of bytes the window should allow: two base round trips plus slack.
        let target = 2 * base + SLACK_MICROS;
        // End the measuring period after twice the target time. Only then may the window shrink, and only if it
        // was full.
        if now.0.saturating_sub(self.round_began.0) >= 2 * target {
            if std::mem::take(&mut self.is_limiting) {
                self.limit = self.best;
            }
            self.best = self.floor;
            self.round_began = now;
        }
        // Estimate the window from the delivery rate, with few spare messages: a lost connection resends them all.
        let estimate =
            InFlightAmount { messages: flight.messages * 3 * base / rtt, bytes: flight.bytes * target / rtt };
        self.is_limiting |= rtt > target;
        self.best = self.best.max(estimate);
        self.limit = self.limit.max(estimate);
    }

    /// Updates the base round-trip time, that of an uplink without queueing, with the sample `rtt` of a
    /// message of `bytes`. Returns the base. Both times are in microseconds.
    fn update_base(&mut self, rtt: u64, bytes: u32, now: Mono) -> u64 {
        let is_remeasured = self.base.is_some() && std::mem::take(&mut self.is_measuring);
        let known = if is_remeasured { None } else { self.base };
        let base = match known {
            // Keep the base round-trip time if the sample is clearly longer, as after queueing in a modem's buffer.
            Some(base) if rtt > base.micros + base.micros / 8 => base,
            // Renew the base round-trip time if the sample is close to it, so that the window need not drain.
            Some(base) if rtt >= base.micros => BaseRtt::new(base.micros, base.bytes, now),
            Some(_) => BaseRtt::new(rtt, bytes, now),
            None => {
                self.best = self.floor;
                BaseRtt::new(rtt, bytes, now)
            }
        };
        self.base = Some(base);
        base.micros
    }

    /// Shrinks the window to at most its initial size and forgets the measurements, because the next
    /// connection may take another route.
    pub(crate) fn restart(&mut self) {
        self.limit = InFlightAmount { bytes: self.limit.bytes.min(BYTES_INITIAL), ..self.floor };
        self.best = self.floor;
        self.base = None;
        self.is_limiting = false;
        self.is_measuring = false;
    }

    /// Bytes that may be in flight now.
    pub(crate) fn bytes(&self) -> u64 {
        self.limit.bytes
    }

    /// Messages that may be in flight now.
    pub(crate) fn messages(&self) -> u64 {
        self.limit.messages
    }
}
