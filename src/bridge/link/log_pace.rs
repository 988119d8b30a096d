//! Keeps an event that can recur with each message from filling the card with log lines.
//!
//! The first event is logged at once. Further ones are counted, and share one line after a pause that doubles.

use std::time::Duration;

use tidegate_model::Mono;

const PAUSE_MIN: Duration = Duration::from_secs(60);
/// The longest pause. If as much time passes beyond a pause without an event, the pauses begin anew.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// The lines for one kind of event.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LogRateLimiter {
    /// The events since the last line.
    count: u64,
    pause: Duration,
    paused_until: Mono,
}

impl LogRateLimiter {
    pub(super) fn count_event(&mut self) {
        self.count += 1;
    }

    /// When the next line is due. `None`: no event waits for one.
    pub(super) fn deadline(&self) -> Option<Mono> {
        (self.count > 0).then_some(self.paused_until)
    }

    /// The number of events that a line stands for, if one is due.
    pub(super) fn take_line(&mut self, now: Mono) -> Option<u64> {
        if self.deadline()? > now {
            return None;
        }
        let was_quiet = now.since(self.paused_until) >= PAUSE_MAX;
        self.pause = if was_quiet { PAUSE_MIN } else { (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX) };
        self.paused_until = now + self.pause;
        Some(std::mem::take(&mut self.count))
    }

    pub(super) fn end_pause(&mut self) {
        *self = Self { count: self.count, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_of_events_makes_a_line_an_hour_at_any_rate_and_each_event_is_counted() {
        for every_secs in [1, 90, 1200] {
            let mut pace = LogRateLimiter::default();
            let mut lines = Vec::new();
            for secs in (0..86_400).step_by(every_secs) {
                pace.count_event();
                lines.extend(pace.take_line(Mono(0) + Duration::from_secs(secs)));
            }
            pace.end_pause();
            lines.extend(pace.take_line(Mono(0) + Duration::from_secs(86_400)));
            assert!(lines[0] == 1 && (24..=31).contains(&lines.len()), "{lines:?}");
            assert_eq!(lines.iter().sum::<u64>(), 86_400 / every_secs as u64);
        }
    }
}
