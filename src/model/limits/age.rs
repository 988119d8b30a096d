//! The age limit of queues, `age_max`: what is exempt from it, and how often it is enforced.

use std::time::Duration;

use super::{BrokerConfig, DEAD_LETTERS};

const SWEEP_INTERVAL_MIN: Duration = Duration::from_secs(1);
const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(600);

/// How long a message may stay in a queue beyond the limit of `age_secs_max`, unsent. In a long outage
/// messages reach the limit one by one, and each removal costs a write, so they are removed together.
pub fn sweep_interval(age_secs_max: u32) -> Duration {
    (Duration::from_secs(age_secs_max.into()) / 2).clamp(SWEEP_INTERVAL_MIN, SWEEP_INTERVAL_MAX)
}

impl BrokerConfig {
    /// Whether the named queue `name` gets the dead letters of any other.
    pub fn is_dead_letter_queue(&self, name: &str) -> bool {
        name == DEAD_LETTERS || self.queue_defs.iter().any(|def| def.dead_letter.as_deref() == Some(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_messages_are_removed_after_half_of_a_short_limit_and_at_least_every_ten_minutes() {
        assert_eq!([1, 60, 7 * 86_400].map(|secs| sweep_interval(secs).as_secs()), [1, 30, 600]);
    }
}
