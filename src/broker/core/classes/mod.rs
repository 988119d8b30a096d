//! Durability classes: what the topic rules change. When publishers are acknowledged, what is never written
//! ([`memory_queues`]), and for whom the disk is full sooner.
//!
//! The class belongs to the topic and not to a queue, because it is the publisher who gets the
//! acknowledgement. All classes share one batch and one order: a message that is written at once takes
//! everything before it along. A transaction is always written at once.

mod changed;
mod memory_queues;

pub(crate) use changed::stored_rules_hash;

use tidegate_model::limits::WHOLE_DISK;
use tidegate_model::{AckHold, BrokerConfig, Durability, Mono, TopicRule};

use crate::state::journal::AckPolicy;
use crate::state::queue::group::Group;
use crate::state::router::{Router, RuleIndex};

/// The configured topic rules, which set a topic's durability and how much of the disk it may fill.
#[derive(Debug)]
pub(crate) struct DurabilityClasses {
    rules: Vec<TopicRule>,
    /// How long a PUBACK may be delayed to save disk writes, on topics without a rule.
    hold: AckHold,
}

/// Whether a topic's messages are stored on disk, and up to which fill level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TopicStorage {
    /// Whether sessions keep the messages only in memory.
    pub(crate) in_memory: bool,
    /// The percentage at which the disk counts as full for the messages.
    pub(crate) disk_part: Option<u8>,
}

impl DurabilityClasses {
    pub(super) fn new(limits: &BrokerConfig) -> Self {
        Self { rules: limits.topic_rules.clone(), hold: limits.hold }
    }

    #[inline]
    pub(super) fn rule(&self, rule_index: RuleIndex) -> Option<&TopicRule> {
        rule_index.index().and_then(|at| self.rules.get(at))
    }

    #[inline]
    pub(super) fn storage(&self, rule_index: RuleIndex) -> TopicStorage {
        self.rule(rule_index).map_or_else(TopicStorage::default, |rule| TopicStorage {
            in_memory: is_memory_rule(rule),
            disk_part: (rule.disk_part < WHOLE_DISK).then_some(rule.disk_part),
        })
    }

    pub(super) fn storage_of(&self, topic: &str, router: &mut Router) -> TopicStorage {
        if self.rules.is_empty() {
            TopicStorage::default()
        } else {
            self.storage(router.route_and_rule(topic).1)
        }
    }

    pub(super) fn durability_of(&self, topic: &str, router: &mut Router) -> Durability {
        if self.rules.is_empty() {
            return Durability::Hold;
        }
        self.rule(router.route_and_rule(topic).1).map_or(Durability::Hold, |rule| rule.durability)
    }

    /// What the publisher of a message waits for, if the message is to be written.
    #[inline]
    pub(super) fn ack_policy(&self, rule_index: RuleIndex, now: Mono) -> AckPolicy {
        let until = |millis: u32| AckPolicy::Held(now.plus_millis(millis.into()));
        match self.rule(rule_index).map(|rule| rule.durability) {
            None | Some(Durability::Hold) => match self.hold {
                AckHold::Auto => AckPolicy::Auto,
                AckHold::OFF => AckPolicy::Sync,
                AckHold::Millis(millis) => until(millis),
            },
            Some(Durability::Sync) => AckPolicy::Sync,
            Some(Durability::Group(millis)) => until(millis.into()),
            Some(Durability::Relaxed(millis) | Durability::Memory(millis)) => AckPolicy::Relaxed(millis, now),
        }
    }
}

fn is_memory_rule(rule: &TopicRule) -> bool {
    matches!(rule.durability, Durability::Memory(_))
}

/// Whether the group only stands for one session's queue for topics with the durability `memory`. Such a
/// group has no topic filter.
pub(crate) fn is_memory_group(group: &Group) -> bool {
    group.filter().is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classes() -> (DurabilityClasses, Router) {
        let rule =
            |filter: &str, durability, disk_part| TopicRule { filter: filter.into(), durability, disk_part };
        let rules = vec![
            rule("live/#", Durability::Memory(500), WHOLE_DISK),
            rule("log/#", Durability::Group(20), 60),
        ];
        let mut router = Router::with_cache(0, 0);
        router.set_rules(rules.iter().map(|rule| &*rule.filter));
        (DurabilityClasses { rules, hold: AckHold::OFF }, router)
    }

    #[test]
    fn a_rule_says_where_the_messages_of_its_topics_may_go() {
        let (classes, mut router) = classes();
        for (topic, in_memory, disk_part) in
            [("live/a", true, None), ("log/a", false, Some(60)), ("a", false, None)]
        {
            assert_eq!(
                classes.storage_of(topic, &mut router),
                TopicStorage { in_memory, disk_part },
                "{topic}"
            );
        }
    }

    #[test]
    fn a_rule_says_what_the_publisher_waits_for() {
        let (classes, mut router) = classes();
        let mut policy = |topic| classes.ack_policy(router.route_and_rule(topic).1, Mono(0));
        assert_eq!(policy("live/a"), AckPolicy::Relaxed(500, Mono(0)));
        assert_eq!(policy("log/a"), AckPolicy::Held(Mono(20_000)));
        assert_eq!(policy("a"), AckPolicy::Sync);
    }

    #[test]
    fn a_rule_without_a_durability_follows_the_hold() {
        let (mut classes, mut router) = classes();
        classes.rules[1].durability = Durability::Hold;
        for (hold, expected) in [
            (AckHold::Auto, AckPolicy::Auto),
            (AckHold::OFF, AckPolicy::Sync),
            (AckHold::Millis(50), AckPolicy::Held(Mono(50_000))),
        ] {
            classes.hold = hold;
            assert_eq!(classes.ack_policy(router.route_and_rule("log/a").1, Mono(0)), expected);
        }
    }
}
