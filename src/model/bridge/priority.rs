//! The priorities of a bridge, the names of their queues, and which one a message gets.

use std::sync::Arc;

use super::BRIDGE_PREFIX;
use crate::topic;

/// The priority queues of a link, in the order in which they are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Priority {
    /// Sent before all others.
    High,
    /// What is published while the link catches up after an outage.
    Live,
    /// The default; its queue has the link's name.
    #[default]
    Normal,
    /// Sent after all others.
    Low,
}

impl Priority {
    /// All priorities, in the order in which they are sent.
    pub const ALL: [Self; 4] = [Self::High, Self::Live, Self::Normal, Self::Low];

    /// The priority whose rules fill this queue. The queue of `live_first` has no rules of its own.
    pub fn configured(self) -> Self {
        if self == Self::Live { Self::Normal } else { self }
    }

    /// The value of `priority` in the configuration that stands for this queue.
    pub fn word(self) -> &'static str {
        match self {
            Self::High => "high",
            Self::Live | Self::Normal => "normal",
            Self::Low => "low",
        }
    }

    /// The end of the name of this priority's queue.
    pub fn suffix(self) -> &'static str {
        match self {
            Self::High => ":high",
            Self::Live => ":live",
            Self::Normal => "",
            Self::Low => ":low",
        }
    }

    /// The queue of this priority, where `link` is the link's own queue.
    pub fn queue_of(self, link: &str) -> String {
        format!("{link}{}", self.suffix())
    }

    /// The link's own queue, and the priority of the queue called `name`. `None`: it is not the queue of a
    /// link.
    pub fn split(name: &str) -> Option<(&str, Self)> {
        if !name.starts_with(BRIDGE_PREFIX) {
            return None;
        }
        let priority = Self::ALL
            .into_iter()
            .find(|priority| *priority != Self::Normal && name.ends_with(priority.suffix()));
        let priority = priority.unwrap_or_default();
        Some((name.strip_suffix(priority.suffix())?, priority))
    }
}

/// What one `out` rule says about the priority of its messages.
#[derive(Clone, Debug)]
pub struct PriorityRule {
    /// The rule's filter at the local broker.
    pub filter: Box<str>,
    /// The priority that the rule names, or else the normal one.
    pub priority: Priority,
    /// Whether a message that had high priority in its pack keeps it.
    pub keeps_high: bool,
    /// The indices of the rules that decide in place of this one where they match.
    pub yields_to: Vec<usize>,
}

/// The `out` rules of a bridge, as far as they decide the priority of a message.
#[derive(Clone, Debug)]
pub struct PriorityRules(pub Arc<[PriorityRule]>);

impl PriorityRules {
    /// The priority of a message on `topic`: the highest of the rules that match and do not yield. `was_high`:
    /// the message had high priority in its pack, and keeps it if all those rules allow that.
    pub fn priority_of(&self, topic: &str, was_high: bool) -> Option<Priority> {
        self.decide(|rule| topic::matches(&rule.filter, topic), was_high)
    }

    /// The priority of the topics of `filter`, apart from those that a narrower or overlapping rule matches too.
    pub fn priority_of_filter(&self, filter: &str) -> Option<Priority> {
        self.decide(|rule| topic::covers(&rule.filter, filter), false)
    }

    #[inline]
    fn decide(&self, matches: impl Fn(&PriorityRule) -> bool, was_high: bool) -> Option<Priority> {
        let yields = |rule: &PriorityRule| rule.yields_to.iter().any(|other| matches(&self.0[*other]));
        let mut deciding = self.0.iter().filter(|rule| matches(rule) && !yields(rule));
        let highest = deciding.clone().map(|rule| rule.priority).min()?;
        let stays_high = was_high && deciding.all(|rule| rule.keeps_high);
        Some(if stays_high { Priority::High } else { highest })
    }
}

/// Selects the messages of one queue, of a bridge whose rules have several priorities.
#[derive(Clone, Debug)]
pub struct PriorityFilter {
    /// All rules of the bridge.
    pub rules: PriorityRules,
    /// The priority of the queue's messages.
    pub own: Priority,
}

impl PriorityFilter {
    /// Whether a message on `topic` may join the queue. `was_high`: it had high priority in its pack.
    pub fn admits(&self, topic: &str, was_high: bool) -> bool {
        self.rules.priority_of(topic, was_high).is_none_or(|priority| priority == self.own)
    }
}
