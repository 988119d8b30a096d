//! What a transaction asks of the limits of retained messages: a record of what its messages would change.
//!
//! Bound: one entry for each topic, as far as the caller has memory for it. A topic without an entry counts again
//! with each message that makes it grow, so the demand is then too high rather than too low.

use std::collections::BTreeMap;

/// The memory of one entry, in a tree whose nodes may be half empty.
const ENTRY_BYTES: u64 = 2 * size_of::<(u64, u64)>() as u64;

/// The changes that some messages would make to the retained ones.
#[derive(Debug, Default)]
pub(crate) struct RetainedDemand {
    /// The memory of each changed topic's message, by the hash of the topic. 0 for a deletion.
    costs: BTreeMap<u64, u64>,
    growth: TableGrowth,
    /// The most growth at which a message must still be retained: on a new topic, and on one that has a message.
    for_new_topics: Option<TableGrowth>,
    for_replacements: Option<TableGrowth>,
    /// The bytes that `costs` may take.
    memory_max: u64,
}

impl RetainedDemand {
    /// The bytes of memory that this takes.
    pub(crate) fn memory(&self) -> u64 {
        self.costs.len() as u64 * ENTRY_BYTES
    }

    /// Allows this to take `bytes` more memory than it does now.
    pub(crate) fn allow_memory(&mut self, bytes: u64) {
        self.memory_max = self.memory().saturating_add(bytes);
    }

    /// The most by which the retained messages have grown when one must be retained. `None`: none needs room.
    pub(crate) fn peak(&self) -> Option<TableGrowth> {
        self.for_new_topics.into_iter().chain(self.for_replacements).reduce(TableGrowth::max)
    }

    /// The growth after all recorded changes.
    pub(crate) fn growth(&self) -> TableGrowth {
        self.growth
    }

    /// The memory of a topic's message after all recorded changes. `None`: no change is recorded for the topic.
    pub(crate) fn cost_of(&self, topic: u64) -> Option<u64> {
        self.costs.get(&topic).copied()
    }

    /// Whether `allows` accepts each growth at which a message must be retained. Its flag is set for a new topic.
    pub(crate) fn fits(&self, allows: impl Fn(TableGrowth, bool) -> bool) -> bool {
        self.for_new_topics.is_none_or(|growth| allows(growth, true))
            && self.for_replacements.is_none_or(|growth| allows(growth, false))
    }

    /// Records that a message must be retained at this `growth`.
    pub(crate) fn require(&mut self, growth: TableGrowth, is_new_topic: bool) {
        let peak = if is_new_topic { &mut self.for_new_topics } else { &mut self.for_replacements };
        *peak = Some(peak.unwrap_or(growth).max(growth));
    }

    /// Records that the memory of a topic's message changes from `before` to `after`.
    pub(crate) fn change(&mut self, topic: u64, before: u64, after: u64) {
        let is_remembered = self.costs.contains_key(&topic) || self.memory() + ENTRY_BYTES <= self.memory_max;
        if is_remembered {
            self.costs.insert(topic, after);
        }
        if is_remembered || after > before {
            self.growth = self.growth.with(before, after);
        }
    }
}

/// By how much the retained messages would change. Deletions make it negative.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TableGrowth {
    pub(crate) topics: i64,
    pub(crate) bytes: i64,
}

impl TableGrowth {
    /// Adds that the memory of a topic's message changes. 0 stands for no message.
    pub(crate) fn with(self, before: u64, after: u64) -> Self {
        Self {
            topics: self.topics + i64::from(after > 0) - i64::from(before > 0),
            bytes: self.bytes.saturating_add_unsigned(after).saturating_sub_unsigned(before),
        }
    }

    /// The larger figure of both, for each limit.
    pub(crate) fn max(self, other: Self) -> Self {
        Self { topics: self.topics.max(other.topics), bytes: self.bytes.max(other.bytes) }
    }
}

impl std::ops::Add for TableGrowth {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { topics: self.topics + other.topics, bytes: self.bytes + other.bytes }
    }
}

impl std::ops::Sub for TableGrowth {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self { topics: self.topics - other.topics, bytes: self.bytes - other.bytes }
    }
}
