//! Which limits a queue has, and which part of the configuration gives each.
//!
//! The broker, `check`, the log and the remedies all ask [`BrokerConfig::limits_of`], so they cannot disagree.
//! The queue's name decides. So the backlog of a removed bridge keeps its limits, and a bridge that a reload
//! adds gets them too. A client may call itself like a named queue, so whoever has the queue of a session asks
//! [`BrokerConfig::limits_of_session`].

use super::{BrokerConfig, QueueDef, QueueLimits, QueueRule};
use crate::Priority;
use crate::bridge::BRIDGE_PREFIX;
use crate::glob::pattern_matches;
use crate::topic::QUEUE_PREFIX;

/// One field of [`QueueLimits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitKey {
    /// `messages_max`
    Messages,
    /// `bytes_max`
    Bytes,
    /// `age_max`
    Age,
    /// `overflow`
    Overflow,
    /// `backlog`
    Backlog,
}

impl LimitKey {
    /// All keys, in the order in which they are shown.
    pub const ALL: [Self; 5] = [Self::Messages, Self::Bytes, Self::Age, Self::Overflow, Self::Backlog];

    /// The key's name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Messages => "messages_max",
            Self::Bytes => "bytes_max",
            Self::Age => "age_max",
            Self::Overflow => "overflow",
            Self::Backlog => "backlog",
        }
    }

    /// Whether the two have different values for this key.
    #[inline]
    pub fn differs(self, one: &QueueLimits, other: &QueueLimits) -> bool {
        match self {
            Self::Messages => one.messages_max != other.messages_max,
            Self::Bytes => one.bytes_max != other.bytes_max,
            Self::Age => one.age_secs_max != other.age_secs_max,
            Self::Overflow => one.overflow != other.overflow,
            Self::Backlog => one.backlog != other.backlog,
        }
    }

    /// Whether `limits` has the built-in value for this key, which restricts nothing.
    #[inline]
    pub fn is_default_in(self, limits: &QueueLimits) -> bool {
        !self.differs(limits, &QueueLimits::default())
    }

    fn copy(self, from: &QueueLimits, to: &mut QueueLimits) {
        match self {
            Self::Messages => to.messages_max = from.messages_max,
            Self::Bytes => to.bytes_max = from.bytes_max,
            Self::Age => to.age_secs_max = from.age_secs_max,
            Self::Overflow => to.overflow = from.overflow,
            Self::Backlog => to.backlog = from.backlog,
        }
    }
}

/// A `[[bridge_queue]]`: some limits for the queues of bridges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BridgeQueueLimits {
    /// The bridge that it selects, with all its shards. `None`: every bridge.
    pub bridge: Option<Box<str>>,
    /// The priority that it selects; the normal one includes the queue of `live_first`. `None`: every one.
    pub priority: Option<Priority>,
    /// The keys that it sets. No two tables with equal selectors share one.
    pub keys: Vec<LimitKey>,
    /// The values of `keys`.
    pub limits: QueueLimits,
}

impl BridgeQueueLimits {
    /// Whether both selectors fit the queue.
    pub fn selects(&self, queue: &BridgeQueueName<'_>) -> bool {
        self.bridge.as_deref().is_none_or(|bridge| bridge == queue.bridge())
            && self.priority.is_none_or(|priority| priority == queue.priority.configured())
    }

    /// The higher one wins. A priority counts more than a bridge, so that a bridge's limit spares its alarms.
    fn precedence(&self) -> (bool, bool) {
        (self.priority.is_some(), self.bridge.is_some())
    }
}

/// The name of one queue of a bridge, such as `$bridge/dc/a:high`, taken apart.
#[derive(Clone, Copy, Debug)]
pub struct BridgeQueueName<'a> {
    name: &'a str,
    /// The name without its priority: `$bridge/dc/a`.
    pub link: &'a str,
    /// The name without its shard and priority: `$bridge/dc`.
    whole_bridge: &'a str,
    /// The priority of the queue's messages.
    pub priority: Priority,
}

impl<'a> BridgeQueueName<'a> {
    /// `None`: the queue is not a bridge's.
    pub fn parse(name: &'a str) -> Option<Self> {
        let (link, priority) = Priority::split(name)?;
        let shard_at = link.strip_prefix(BRIDGE_PREFIX)?.find('/');
        let whole_bridge = shard_at.map_or(link, |at| &link[..BRIDGE_PREFIX.len() + at]);
        Some(Self { name, link, whole_bridge, priority })
    }

    /// The bridge's name: `dc`.
    pub fn bridge(&self) -> &'a str {
        &self.whole_bridge[BRIDGE_PREFIX.len()..]
    }
}

impl QueueRule {
    /// Whether the rule matches the queue. One for a bridge or a shard matches all of its queues.
    pub fn matches(&self, queue: &BridgeQueueName<'_>) -> bool {
        let BridgeQueueName { name, link, whole_bridge, .. } = *queue;
        let matches = |name| pattern_matches(&self.client_pattern, name);
        matches(whole_bridge)
            || (link.len() > whole_bridge.len() && matches(link))
            || (name.len() > link.len() && matches(name))
    }
}

/// The part of the configuration that decides one limit of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitSource {
    /// `[queue]`, or the built-in default.
    General,
    /// This one of [`BrokerConfig::queue_rules`]. If it omits the key, it has the value of `[queue]`.
    Rule(usize),
    /// This one of [`BrokerConfig::queue_defs`]. If it omits the key, it has the value of `[queue]`.
    Definition(usize),
    /// This one of [`BrokerConfig::bridge_queues`].
    Table(usize),
    /// The exemption of dead-letter queues from an age limit that is not their own.
    DeadLetters,
}

/// The limits in effect for one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResolvedLimits {
    /// The values.
    pub limits: QueueLimits,
    /// The first rule or definition that matches the queue, or else `[queue]`.
    pub first_match: LimitSource,
    sources: [LimitSource; LimitKey::ALL.len()],
}

impl ResolvedLimits {
    /// What decides this key.
    pub fn source(&self, key: LimitKey) -> LimitSource {
        self.sources[key as usize]
    }

    fn all_from(first_match: LimitSource, limits: QueueLimits) -> Self {
        Self { limits, first_match, sources: [first_match; LimitKey::ALL.len()] }
    }

    fn replace(&mut self, key: LimitKey, source: LimitSource, limits: &QueueLimits) {
        key.copy(limits, &mut self.limits);
        self.sources[key as usize] = source;
    }
}

impl BrokerConfig {
    /// The limits of the queue called `name`: a named queue's topic, `$share/<group>/<filter>`, or a queue of
    /// a bridge.
    pub fn limits_of(&self, name: &str) -> ResolvedLimits {
        match name.strip_prefix(QUEUE_PREFIX) {
            Some(name) => self.limits_of_named(name),
            None => self.limits_of_session(name),
        }
    }

    /// The limits of the queue of a client's or a bridge's session.
    pub fn limits_of_session(&self, client_id: &str) -> ResolvedLimits {
        match BridgeQueueName::parse(client_id) {
            Some(queue) => self.limits_of_bridge(&queue),
            None => self.first_rule(|rule| pattern_matches(&rule.client_pattern, client_id)),
        }
    }

    /// The definition in effect for a named queue, given by its name or its topic.
    pub fn queue_def(&self, topic: &str) -> QueueDef {
        let resolved = self.limits_of_named(topic.strip_prefix(QUEUE_PREFIX).unwrap_or(topic));
        let def = match resolved.first_match {
            LimitSource::Definition(at) => self.queue_defs[at].clone(),
            _ => QueueDef::default(),
        };
        QueueDef { limits: resolved.limits, ..def }
    }

    fn limits_of_named(&self, name: &str) -> ResolvedLimits {
        let first = self.queue_defs.iter().position(|def| pattern_matches(&def.name, name));
        let mut resolved = match first {
            Some(at) => ResolvedLimits::all_from(LimitSource::Definition(at), self.queue_defs[at].limits),
            None => ResolvedLimits::all_from(LimitSource::General, self.queue),
        };

        // Exempt a dead-letter queue from an inherited age limit: dead letters keep their age, and could expire
        // before anybody has seen them.
        let is_own_age = first.is_some_and(|at| self.queue_defs[at].has_own_age_max);
        if resolved.limits.age_secs_max.is_some() && !is_own_age && self.is_dead_letter_queue(name) {
            resolved.replace(LimitKey::Age, LimitSource::DeadLetters, &QueueLimits::default());
        }
        resolved
    }

    fn limits_of_bridge(&self, queue: &BridgeQueueName<'_>) -> ResolvedLimits {
        let mut resolved = self.first_rule(|rule| rule.matches(queue));
        for key in LimitKey::ALL {
            let tables = self.bridge_queues.iter().enumerate();
            let setting = tables.filter(|(_, table)| table.keys.contains(&key) && table.selects(queue));
            if let Some((at, table)) = setting.max_by_key(|(_, table)| table.precedence()) {
                resolved.replace(key, LimitSource::Table(at), &table.limits);
            }
        }
        resolved
    }

    fn first_rule(&self, matches: impl Fn(&QueueRule) -> bool) -> ResolvedLimits {
        match self.queue_rules.iter().position(matches) {
            Some(at) => ResolvedLimits::all_from(LimitSource::Rule(at), self.queue_rules[at].limits),
            None => ResolvedLimits::all_from(LimitSource::General, self.queue),
        }
    }
}
