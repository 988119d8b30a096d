//! Reads the system's date for the [`Calendar`], which all threads of the process share.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use rustix::time::{ClockId, clock_gettime};
use tidegate_model::time::{Calendar, JUMP_MILLIS_MIN, Mono, Start, SystemDate, Timeline, Wall, rfc3339};
use tracing::warn;

/// A busy thread reads the date at most this often.
pub const READ_EVERY_MILLIS: u64 = 20;
/// A reading that took longer is repeated: the thread was descheduled between the two clocks.
const READING_MILLIS_MAX: u64 = 10;
const READINGS_MAX: usize = 8;
/// Exists while systemd-timesyncd is in use.
const TIMESYNC: &str = "/run/systemd/timesync";
/// Exists once it has the time from a server.
const SYNCHRONIZED: &str = "/run/systemd/timesync/synchronized";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Follows the system's date.
#[derive(Debug)]
pub struct SystemClock {
    started: Instant,
    timeline: Timeline,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    calendar: Arc<Calendar>,
    /// The system's date at the last jump, and when that was.
    last: (Mono, Wall),
}

impl SystemClock {
    /// Reads what the calendar needs at a start. Monotonic time counts from `started`.
    #[must_use]
    pub fn read_start(started: Instant) -> Start {
        let (is_unsynchronized, boot_id) = (is_unsynchronized(), boot_id());
        let (mono, (date, uptime_millis)) = timed(started, || (date(), millis(ClockId::Monotonic)));
        Start { mono, system: SystemDate { date, is_unsynchronized }, boot_id, uptime_millis }
    }

    /// Goes on from the `timeline` and the `calendar` that were resumed at `start`.
    #[must_use]
    pub fn new(started: Instant, start: Start, timeline: Timeline, calendar: Arc<Calendar>) -> Self {
        let state = State { calendar, last: (start.mono, start.system.date) };
        Self { started, timeline, state: Mutex::new(state) }
    }

    /// Reads the date, and returns the calendar. It is the same allocation as long as nothing changes.
    pub fn calendar(&self) -> Arc<Calendar> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        // Before the date: the system sets the clock first, and says so afterwards.
        let is_unsynchronized = !state.calendar.is_set() && is_unsynchronized();
        let (mono, date) = timed(self.started, date);
        let expected = Wall(state.last.1.0.saturating_add(mono.millis_since(state.last.0)));
        if expected.0.abs_diff(date.0) >= JUMP_MILLIS_MIN {
            warn!(from = %rfc3339(expected), to = %rfc3339(date), "the system date jumped");
            state.last = (mono, date);
        }
        let system = SystemDate { date, is_unsynchronized };
        if let Some(calendar) = state.calendar.observe(system, self.timeline.at(mono).wall) {
            state.calendar = Arc::new(calendar);
        }
        Arc::clone(&state.calendar)
    }
}

/// The system's date; 0 for one before 1970. The standard library's clock ends in 2038 where the C library
/// counts seconds in 32 bits, as it does on 32-bit ARM up to Debian 11.
#[must_use]
pub fn date() -> Wall {
    Wall(millis(ClockId::Realtime))
}

/// The system has its time from a server.
#[must_use]
pub fn is_synchronized() -> bool {
    Path::new(SYNCHRONIZED).exists()
}

fn is_unsynchronized() -> bool {
    Path::new(TIMESYNC).exists() && matches!(Path::new(SYNCHRONIZED).try_exists(), Ok(false))
}

fn millis(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    let Ok(seconds) = u64::try_from(time.tv_sec) else { return 0 };
    seconds.saturating_mul(1000).saturating_add(u64::try_from(time.tv_nsec).unwrap_or(0) / 1_000_000)
}

/// What `read` returns, and the monotonic time at which it did.
fn timed<T>(started: Instant, read: impl Fn() -> T) -> (Mono, T) {
    let mono = || Mono(u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX));
    let mut readings = 0;
    loop {
        let (before, value, after) = (mono(), read(), mono());
        readings += 1;
        if after.millis_since(before) <= READING_MILLIS_MAX || readings == READINGS_MAX {
            return (after, value);
        }
    }
}

/// 0: the system does not tell it.
fn boot_id() -> u64 {
    let text = std::fs::read_to_string(BOOT_ID).unwrap_or_default().replace('-', "");
    u128::from_str_radix(text.trim(), 16).map_or(0, |id| (id >> 64) as u64 ^ id as u64)
}
