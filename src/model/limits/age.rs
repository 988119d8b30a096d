//! The age limit of queues, `age_max`: which queue has one, and how often it is enforced.

use std::fmt;
use std::time::Duration;

use super::{BrokerConfig, DEAD_LETTERS, QueueDef};
use crate::text::units::{Bound, Span};

/// The Subscription Identifier of a delivery to a bridge that the bridge's own age limit does not apply to: a
/// job, whose queue has its own limit, or a retained message for a new `out` rule.
pub const EXEMPT_FROM_AGE_MAX: u32 = 2;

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

    /// The age limit of the named queue `name`, which `def` defines. A dead letter keeps its age, so a general
    /// limit could end it before anybody has seen it. Its queue therefore has only a limit of its own.
    pub fn age_secs_max_of(&self, name: &str, def: &QueueDef) -> Option<u32> {
        let secs_max = def.limits.age_secs_max?;
        let applies = def.has_own_age_max || !self.is_dead_letter_queue(name);
        applies.then_some(secs_max)
    }

    /// Each age limit, and each exception to the general one. Empty if no queue has a limit.
    pub fn age_limits(&self) -> Vec<AgeLimit<'_>> {
        let general = self.queue.age_secs_max;
        let mut all = Vec::new();

        for rule in self.queue_rules.iter().filter(|rule| rule.limits.age_secs_max != general) {
            all.push(AgeLimit { scope: Scope::Client(&rule.client_pattern), secs: rule.limits.age_secs_max });
        }

        for def in &self.queue_defs {
            let secs = self.age_secs_max_of(&def.name, def);
            if secs != general || (def.has_own_age_max && secs.is_some()) {
                all.push(AgeLimit { scope: Scope::Named(&def.name), secs });
            }
        }

        if general.is_some() {
            let scope = if all.is_empty() { Scope::All } else { Scope::AllOthers };
            all.push(AgeLimit { scope, secs: general });
        }
        all
    }
}

/// One setting of `age_max`. It is displayed as a sentence for operators.
#[derive(Clone, Copy, Debug)]
pub struct AgeLimit<'a> {
    scope: Scope<'a>,
    secs: Option<u32>,
}

#[derive(Clone, Copy, Debug)]
enum Scope<'a> {
    Client(&'a str),
    Named(&'a str),
    All,
    AllOthers,
}

impl fmt::Display for AgeLimit<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let age_max = Bound(self.secs.map(|secs| Span(u64::from(secs) * 1000)));
        write!(f, "age_max is {age_max} for ")?;
        match self.scope {
            Scope::Client(pattern) => write!(f, "the queues of the client {pattern:?}"),
            Scope::Named(pattern) => write!(f, "the named queue {pattern:?}"),
            Scope::All => f.write_str("all queues except dead-letter queues"),
            Scope::AllOthers => f.write_str("all other queues except dead-letter queues"),
        }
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
