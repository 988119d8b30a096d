//! Skip conditions, by which the store skips messages that a selector cannot match.
//!
//! A skip condition is the selector's program without what a summary of many messages cannot decide. Each step
//! yields two results: whether it may be true of some message, and whether it may be false of one. An unknown
//! step may be both, so NOT can never hide a message.

use smallvec::SmallVec;

use crate::time::Wall;

/// The most steps of a skip condition; a longer one would cost more than it saves.
pub(crate) const STEPS_MAX: usize = 128;
/// Headers that the queue supplies, not the message, so no summary has them.
pub(crate) const QUEUE_HEADERS: [&str; 4] =
    ["redelivery-count", "redelivered", "JMSRedelivered", "JMSXDeliveryCount"];

/// A summary of some messages.
pub trait MessageSummary {
    /// Whether one of the messages may have a header with the name hash `name` and this
    /// [`item`](super::values::item).
    fn may_have(&self, name: u32, item: u64) -> bool;
    /// Whether one of the messages may have a number in this header whose ceiling is at least `low` and whose
    /// floor is at most `high`.
    fn may_have_number(&self, name: u32, low: i64, high: i64) -> bool;
    /// Whether one of the messages may have been published at `from` or later, and before `until`.
    fn may_be_from(&self, from: Wall, until: Wall) -> bool;
}

/// A step, in postfix order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SegmentSkipStep {
    /// A condition that a summary cannot decide.
    Any,
    /// A header has this value.
    Item {
        name: u32,
        item: u64,
    },
    /// A header is a number between `low` and `high`, see [`MessageSummary::may_have_number`].
    Range {
        name: u32,
        low: i64,
        high: i64,
    },
    /// The message was published in `from..until`.
    Published {
        from: Wall,
        until: Wall,
    },
    And,
    Or,
    Not,
}

/// A selector, reduced to what a [`MessageSummary`] can decide.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentSkipCondition {
    pub(crate) steps: Vec<SegmentSkipStep>,
    pub(crate) names: Vec<Box<str>>,
}

impl SegmentSkipCondition {
    /// Matches messages published at `from` or later, and before `until`.
    pub fn published(from: Wall, until: Wall) -> Self {
        Self { steps: vec![SegmentSkipStep::Published { from, until }], names: Vec::new() }
    }

    /// Whether the condition is valid: summaries contain timeline instants, so date conditions need the timeline
    /// to equal the date.
    pub fn is_valid_with(&self, calendar: &crate::time::Calendar) -> bool {
        !self.names.iter().any(|name| super::fields::is_date(name)) || calendar.is_timeline()
    }

    /// Whether one of the messages may be wanted.
    pub fn may_match(&self, messages: &impl MessageSummary) -> bool {
        // Evaluate on a stack of pairs: whether a subcondition may be true of some message, and whether it may be
        // false of one.
        let mut stack: SmallVec<[(bool, bool); 8]> = SmallVec::new();
        for step in &self.steps {
            let mut pop = || stack.pop().unwrap_or((true, true));
            let value = match *step {
                SegmentSkipStep::Any => (true, true),
                SegmentSkipStep::Item { name, item } => (messages.may_have(name, item), true),
                SegmentSkipStep::Range { name, low, high } => {
                    (messages.may_have_number(name, low, high), true)
                }
                SegmentSkipStep::Published { from, until } => (messages.may_be_from(from, until), true),
                SegmentSkipStep::Not => {
                    let (is_true, is_false) = pop();
                    (is_false, is_true)
                }
                SegmentSkipStep::And => {
                    let one = pop();
                    let other = pop();
                    (one.0 && other.0, one.1 || other.1)
                }
                SegmentSkipStep::Or => {
                    let one = pop();
                    let other = pop();
                    (one.0 || other.0, one.1 && other.1)
                }
            };
            stack.push(value);
        }
        debug_assert!(stack.len() == 1, "the steps form one condition");
        stack.pop().is_none_or(|(is_true, _)| is_true)
    }

    /// The names of the headers that the condition tests.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(|name| &**name)
    }

    /// The disjunction of the conditions; `None` if there are none, or it would be too long.
    pub fn any_of(conditions: impl IntoIterator<Item = Self>) -> Option<Self> {
        conditions.into_iter().map(Some).reduce(|all, next| all?.join(next?, SegmentSkipStep::Or)).flatten()
    }

    /// The conjunction of both conditions.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        // Keep one condition alone if the conjunction is too long: it matches all that both match.
        self.clone().join(other, SegmentSkipStep::And).unwrap_or(self)
    }

    fn join(mut self, other: Self, how: SegmentSkipStep) -> Option<Self> {
        if self == other {
            return Some(self);
        }
        self.steps.extend(other.steps);
        self.steps.push(how);
        for name in other.names {
            if !self.names.contains(&name) {
                self.names.push(name);
            }
        }
        (self.steps.len() <= STEPS_MAX).then_some(self)
    }

    /// Whether this one message may match: the most selective filter possible, for tests.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn may_match_message(&self, message: &super::Message) -> bool {
        self.may_match(&SingleMessage { message, names: &self.names })
    }
}

/// The summary of no messages.
pub(crate) struct EmptySummary;

impl MessageSummary for EmptySummary {
    fn may_have(&self, _: u32, _: u64) -> bool {
        false
    }

    fn may_have_number(&self, _: u32, _: i64, _: i64) -> bool {
        false
    }

    fn may_be_from(&self, _: Wall, _: Wall) -> bool {
        false
    }
}

#[cfg(any(test, feature = "simulation"))]
struct SingleMessage<'a> {
    message: &'a super::Message,
    names: &'a [Box<str>],
}

#[cfg(any(test, feature = "simulation"))]
impl SingleMessage<'_> {
    fn field(&self, name: u32) -> Option<(&str, super::fields::Field<'_>)> {
        let name = self.names.iter().find(|known| super::values::name_hash(known) == name)?;
        Some((name, super::fields::Fields::field(self.message, name)?))
    }
}

#[cfg(any(test, feature = "simulation"))]
impl MessageSummary for SingleMessage<'_> {
    fn may_have(&self, name: u32, wanted: u64) -> bool {
        self.field(name).is_some_and(|(name, value)| super::values::item(name, value) == wanted)
    }

    fn may_have_number(&self, name: u32, low: i64, high: i64) -> bool {
        let bounds = self
            .field(name)
            .and_then(|(name, value)| super::values::HeaderHasher::named(name).describe(value).1);
        bounds.is_some_and(|(least, greatest)| least <= high && greatest >= low)
    }

    fn may_be_from(&self, from: Wall, until: Wall) -> bool {
        (from..until).contains(&self.message.published())
    }
}
