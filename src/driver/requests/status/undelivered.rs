//! Logs that acknowledged messages have ended undelivered. A log wears the card, so each cause gets at most
//! one line in [`PAUSE`].

use std::time::Duration;

use tidegate_broker::Undelivered;
use tidegate_model::Mono;
use tidegate_model::status::UndeliveredCause;
use tidegate_model::text::messages;
use tracing::warn;

const PAUSE: Duration = Duration::from_secs(3600);

/// What the log has told so far.
#[derive(Debug, Default)]
pub(super) struct UndeliveredLog([Logged; UndeliveredCause::ALL.len()]);

#[derive(Debug, Default)]
struct Logged {
    messages: u64,
    silent_until: Mono,
}

impl UndeliveredLog {
    /// Writes the lines that are due.
    pub(super) fn write(&mut self, undelivered: &Undelivered, now: Mono) {
        for (cause, logged) in UndeliveredCause::ALL.into_iter().zip(&mut self.0) {
            if let Some(count) = logged.take_due(undelivered.count(cause), now) {
                let queue = undelivered.last_queue(cause);
                warn!(
                    cause = cause.code(),
                    count,
                    queue,
                    "{} {} (logged once an hour, with the last queue)",
                    messages(count),
                    cause.fate()
                );
            }
        }
    }
}

impl Logged {
    /// The messages since the last line, if a line is due. `total` counts from the start.
    fn take_due(&mut self, total: u64, now: Mono) -> Option<u64> {
        if total == self.messages || now < self.silent_until {
            return None;
        }
        self.silent_until = now + PAUSE;
        Some(total - std::mem::replace(&mut self.messages, total))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_within_the_hour_after_a_line_are_told_when_it_is_over() {
        let mut logged = Logged::default();
        let minute = |n: u64| Mono(0) + Duration::from_secs(60 * n);
        let lines = [(0, 0), (3, 1), (5, 60), (7, 61), (7, 200)]
            .map(|(total, at)| logged.take_due(total, minute(at)));
        assert_eq!(lines, [None, Some(3), None, Some(4), None]);
    }
}
