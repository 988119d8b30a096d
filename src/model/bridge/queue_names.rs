//! Which queues of a bridge a name stands for in an operator's command.

use super::BRIDGE_PREFIX;
use super::priority::Priority;

/// The suffix of a queue name that selects the messages of removed rules.
pub const UNMATCHED_SUFFIX: &str = ":unmatched";

/// A name that stands for queues of a bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BridgeQueueSelector<'a> {
    /// The bridge, or one of its central brokers: `dc`, `dc/a`.
    pub link: &'a str,
    /// The selected priority. `None`: all priorities.
    priority: Option<Priority>,
    /// Whether the name selects only the messages that wait for a removed rule.
    pub only_unmatched: bool,
}

impl<'a> BridgeQueueSelector<'a> {
    /// Reads a name with or without `$bridge/`. `None`: it has an unknown suffix.
    pub fn parse(name: &'a str) -> Option<Self> {
        let name = name.strip_prefix(BRIDGE_PREFIX).unwrap_or(name);
        let (link, suffix) = name.split_at(name.find(':').unwrap_or(name.len()));
        let priority = match suffix {
            "" | UNMATCHED_SUFFIX => None,
            ":normal" => Some(Priority::Normal),
            _ => Some(Priority::ALL.into_iter().find(|priority| priority.suffix() == suffix)?),
        };
        Some(Self { link, priority, only_unmatched: suffix == UNMATCHED_SUFFIX })
    }

    /// Whether this name selects the queue called `queue`.
    pub fn contains(&self, queue: &str) -> bool {
        let Some((link, priority)) = Priority::split(queue) else { return false };
        let broker = link.strip_prefix(BRIDGE_PREFIX).and_then(|link| link.strip_prefix(self.link));
        broker.is_some_and(|broker| broker.is_empty() || broker.starts_with('/'))
            && self.priority.is_none_or(|wanted| wanted == priority)
    }
}
