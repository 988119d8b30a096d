//! A connection's *window*: the most deliveries that may be in flight to it.
//!
//! MQTT 3 cannot announce a window, so an MQTT 3 subscriber's window starts at 20, and grows to what the subscriber
//! acknowledges in two seconds and one round trip. After a second without an acknowledgement it opens fully, for
//! consumers that collect batches. It also opens where that keeps a small queue with `drop-head` from dropping a message,
//! and for a moment where a QoS 0 message would overtake one of its own topic: see `core::deliver::topic_order`.
//!
//! The reason is the keep-alive: a slow client such as MQTT.js reads its PINGRESP only behind all that is in flight.

use std::time::Duration;

use tidegate_model::Mono;

/// The first window of an MQTT 3 client. It is Mosquitto's default.
const START_MESSAGES: u16 = 20;
/// The time for which acknowledgements are counted, and after which a silent client's window opens.
const PERIOD: Duration = Duration::from_secs(1);
/// The window grows to the acknowledgements of this many periods, and of those of a round trip.
const WORK_PERIODS: u16 = 2;
/// The most periods of a round trip. A client that was busy with its start gets no larger window than one this far away.
const ROUND_TRIP_PERIODS_MAX: u128 = 8;

/// Call [`on_send`](Self::on_send) for each delivery, [`on_ack`](Self::on_ack) for each that ends, and
/// [`check`](Self::check) at the times that `on_send` and `check` ask for.
#[derive(Debug)]
pub(super) struct SendWindow {
    size: u16,
    /// `None`: the window has its full size.
    growth: Option<Box<Growth>>,
}

#[derive(Debug, Default)]
struct Growth {
    size_max: u16,
    /// The acknowledgements since `turn_start`.
    acks: u16,
    turn_start: Mono,
    first_sent: Option<Mono>,
    /// The whole periods until the first acknowledgement. Later ones also include the time behind other messages.
    round_trip_periods: Option<u8>,
    /// Whether a call of `check` is pending.
    is_watched: bool,
    /// While it is watched: the last acknowledgement, or the first check. `None`: the next check starts it.
    silent_since: Option<Mono>,
}

/// The outcome of [`SendWindow::check`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum WindowCheck {
    /// The window has room, or cannot grow.
    NotLimiting,
    /// The window is full, and is to be checked again at this time.
    Again(Mono),
    Opened,
}

impl SendWindow {
    /// A window that keeps its size.
    pub(super) fn fixed(size: u16) -> Self {
        Self { size, growth: None }
    }

    /// A window that starts small, and may grow to `size_max`.
    pub(super) fn growing(size_max: u16) -> Self {
        let growth = (size_max > START_MESSAGES).then(|| Box::new(Growth { size_max, ..Growth::default() }));
        Self { size: size_max.min(START_MESSAGES), growth }
    }

    #[inline]
    pub(super) fn size(&self) -> u16 {
        self.size
    }

    /// Whether the window is not fully open yet.
    #[inline]
    pub(super) fn is_growing(&self) -> bool {
        self.growth.is_some()
    }

    /// The size of the fully open window.
    pub(super) fn size_max(&self) -> u16 {
        self.growth.as_ref().map_or(self.size, |growth| growth.size_max)
    }

    /// Sets the size unless the window is fully open, and returns the size before.
    pub(super) fn replace_growing_size(&mut self, size: u16) -> u16 {
        debug_assert!(size <= self.size_max(), "I9: a client gets no more than its window allows");
        if self.is_growing() { std::mem::replace(&mut self.size, size) } else { self.size }
    }

    /// Records a delivery, after which `in_flight` are unacknowledged. Returns whether a check is due at once.
    #[inline]
    pub(super) fn on_send(&mut self, in_flight: u16) -> bool {
        let Some(growth) = &mut self.growth else { return false };
        let needs_time = in_flight >= self.size || growth.first_sent.is_none();
        needs_time && !std::mem::replace(&mut growth.is_watched, true)
    }

    /// Records that the client has acknowledged a delivery, and still has `in_flight` others.
    #[inline]
    pub(super) fn on_ack(&mut self, in_flight: u16, now: Mono) {
        let Some(growth) = &mut self.growth else { return };
        if growth.is_watched {
            growth.silent_since = (in_flight > 0).then_some(now);
        }

        if growth.acks == 0 || now > growth.turn_start + PERIOD {
            growth.turn_start = now;
            growth.acks = 0;
        }
        growth.acks += 1;

        let periods = WORK_PERIODS + u16::from(growth.round_trip_periods(now));
        self.size = growth.acks.saturating_mul(periods).clamp(self.size, growth.size_max);
        if self.size == growth.size_max {
            self.growth = None;
        }
    }

    /// Opens a full window whose client has been silent for a period. A call that comes too early does no harm.
    pub(super) fn check(&mut self, in_flight: u16, now: Mono) -> WindowCheck {
        let Some(growth) = &mut self.growth else { return WindowCheck::NotLimiting };
        growth.first_sent.get_or_insert(now);
        growth.is_watched = in_flight >= self.size;
        if !growth.is_watched {
            growth.silent_since = None;
            return WindowCheck::NotLimiting;
        }

        let opens_at = *growth.silent_since.get_or_insert(now) + PERIOD;
        if now < opens_at {
            return WindowCheck::Again(opens_at);
        }
        *self = Self::fixed(growth.size_max);
        WindowCheck::Opened
    }

    /// Opens the window fully if it then has room for `messages`. Returns whether it has grown.
    pub(super) fn open_for(&mut self, messages: u64) -> bool {
        let Some(growth) = self.growth.take_if(|growth| messages <= growth.size_max.into()) else {
            return false;
        };
        self.size = growth.size_max;
        true
    }
}

impl Growth {
    /// The whole periods of a round trip. The first call, at the first acknowledgement, measures them.
    fn round_trip_periods(&mut self, now: Mono) -> u8 {
        *self.round_trip_periods.get_or_insert_with(|| {
            let millis = self.first_sent.map_or(0, |sent| now.millis_since(sent));
            (u128::from(millis) / PERIOD.as_millis()).min(ROUND_TRIP_PERIODS_MAX) as u8
        })
    }
}
