//! Problems of the limits on memory: those on retained messages, and that on unacknowledged messages of queues.

use std::time::Duration;

use tidegate_model::text::remedy::Remedy;
use tidegate_model::text::{counted, name, span};

use super::Diagnosis;
use super::HeadlineRank::{Blocked, Listed, Unreliable};
use crate::report::overview::Severity::{Info, Warn};
use crate::report::overview::{LimitUsage, OverviewFacts, PausedQueue};

/// Named queues that are paused for this long are a notice.
const PAUSE_NOTICE: Duration = Duration::from_secs(30);
/// Named queues that are paused for this long are a warning. Until then their consumers may be at long jobs.
const PAUSE_WARNING: Duration = Duration::from_secs(600);
/// A limit on retained messages is announced from this percentage on.
const RETAINED_NOTICE_PERCENT: u64 = 50;

#[derive(Debug)]
pub(super) enum MemoryFault<'a> {
    /// See [`OverviewFacts::unloaded_retained`].
    RetainedUnloaded(u64),
    /// Retained messages use `percent` of the limit with the configuration key `key`.
    ManyRetained {
        key: &'static str,
        percent: u64,
    },
    QueuesPaused(&'a PausedQueue),
}

pub(super) fn find(facts: &OverviewFacts) -> impl Iterator<Item = MemoryFault<'_>> {
    // Report no unloaded retained messages if a limit of 0 has turned retaining off.
    let retains = facts.retained_messages.max > 0 && facts.retained_memory.max > 0;
    let has_unloaded = retains && facts.unloaded_retained > 0;
    let paused = facts.paused_queue.as_ref().filter(|paused| paused.time >= PAUSE_NOTICE);

    [
        has_unloaded.then_some(MemoryFault::RetainedUnloaded(facts.unloaded_retained)),
        many_retained("limits.retained_messages_max", facts.retained_messages),
        many_retained("limits.retained_memory_max", facts.retained_memory),
        paused.map(MemoryFault::QueuesPaused),
    ]
    .into_iter()
    .flatten()
}

fn many_retained(key: &'static str, usage: LimitUsage) -> Option<MemoryFault<'static>> {
    let percent = usage.used.saturating_mul(100).checked_div(usage.max)?;
    (percent >= RETAINED_NOTICE_PERCENT).then_some(MemoryFault::ManyRetained { key, percent })
}

impl MemoryFault<'_> {
    pub(super) fn describe(&self) -> Diagnosis {
        match *self {
            Self::RetainedUnloaded(count) => {
                let subject = counted(count, "retained message is", "retained messages are");
                Diagnosis::new(
                    "retained_unloaded",
                    Warn,
                    Unreliable,
                    format!("{subject} stored, but not loaded"),
                )
                .cause("The limits had no room at the start, so no subscriber gets what is not loaded.")
                .remedy(
                    "Raise limits.retained_memory_max or limits.retained_messages_max, or delete unused \
                         retained messages. Then restart the gateway.",
                )
                .count(count)
            }
            Self::ManyRetained { key, percent } => {
                let remedy = Remedy::from("Raise that limit and restart the gateway, or delete unused ones.")
                    .run("To list them", "tidegate retained list");
                Diagnosis::new("many_retained", Info, Listed, format!("Retained messages use {percent} % of {key}"))
                    .cause(
                        "At the limit, new ones are not retained, and local publishers of QoS 1 and 2 are rejected.",
                    )
                    .remedy(remedy)
                    .subject(key)
            }
            Self::QueuesPaused(PausedQueue { queue, time }) => {
                let (severity, rank) = if *time >= PAUSE_WARNING { (Warn, Blocked) } else { (Info, Listed) };
                let time = span(time.as_secs());
                let headline =
                    format!("All named queues and shared subscriptions have been paused for {time}");
                let remedy = Remedy::from(
                    "Run fewer workers for large jobs, or raise that limit and restart the gateway.",
                )
                .run("To see what is in flight", "tidegate queue list");
                Diagnosis::new("queues_paused", severity, rank, headline)
                    .cause(format!(
                        "Unacknowledged messages exceed limits.queue_memory_max, so an idle consumer of {} gets none.",
                        name(queue)
                    ))
                    .remedy(remedy)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::overview::Severity;

    fn problems(facts: &OverviewFacts) -> Vec<(String, Severity)> {
        let problems = find(facts).map(|fault| fault.describe().problem);
        problems.map(|problem| (problem.short(), problem.severity)).collect()
    }

    fn retaining(messages: u64, bytes: u64) -> OverviewFacts {
        let retained_messages = LimitUsage { used: messages, max: 10 };
        let retained_memory = LimitUsage { used: bytes, max: 1000 };
        OverviewFacts { retained_messages, retained_memory, ..OverviewFacts::default() }
    }

    #[test]
    fn each_limit_on_retained_messages_is_a_notice_from_its_half_on() {
        let notice = |key: &str| (format!("many_retained:limits.{key}"), Info);
        assert_eq!(problems(&retaining(4, 499)), []);
        assert_eq!(problems(&retaining(5, 499)), [notice("retained_messages_max")]);
        assert_eq!(problems(&retaining(4, 1900)), [notice("retained_memory_max")]);
    }

    #[test]
    fn unloaded_retained_messages_are_a_problem_unless_retaining_is_off() {
        let mut facts = OverviewFacts { unloaded_retained: 3, ..retaining(0, 0) };
        assert_eq!(problems(&facts), [("retained_unloaded".to_owned(), Warn)]);
        facts.retained_messages.max = 0;
        assert_eq!(problems(&facts), []);
    }

    #[test]
    fn a_pause_of_all_queues_is_first_nothing_then_a_notice_and_then_a_warning() {
        for (seconds, expected) in [(29, None), (30, Some(Info)), (600, Some(Warn))] {
            let paused = PausedQueue { queue: "requests".to_owned(), time: Duration::from_secs(seconds) };
            let facts = OverviewFacts { paused_queue: Some(paused), ..OverviewFacts::default() };
            assert_eq!(problems(&facts).pop().map(|(_, severity)| severity), expected);
        }
    }
}
