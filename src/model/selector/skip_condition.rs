//! Derives a selector's [`SegmentSkipCondition`].

use super::{Comparison, Literal, Op, Selector};
use crate::message::skip_condition::{
    EmptySummary, QUEUE_HEADERS, STEPS_MAX, SegmentSkipCondition, SegmentSkipStep,
};
use crate::message::values::{CanonicalValue, Number, bounds, name_hash};

/// The longest header name that a skip condition tests.
const NAME_BYTES_MAX: usize = 128;

/// An entry of the program's stack, as far as it is known without a message.
#[derive(Clone, Copy)]
enum Operand<'a> {
    Name(&'a str),
    Text(&'a str),
    Number(Number),
    Bool(bool),
    /// A value that is calculated.
    Opaque,
    /// A condition, whose steps are in the skip condition already.
    Condition,
}

impl<'a> Operand<'a> {
    fn of(literal: &'a Literal) -> Self {
        match literal {
            Literal::Text(text) => Self::Text(text),
            Literal::Int(number) => Self::Number(Number::Int(*number)),
            Literal::Float(number) => Self::Number(Number::Float(*number)),
            Literal::Bool(value) => Self::Bool(*value),
        }
    }

    fn canonical(self) -> Option<CanonicalValue<'a>> {
        match self {
            Self::Text(text) => Some(CanonicalValue::of_text(text)),
            Self::Number(number) => Some(CanonicalValue::of_number(number)),
            Self::Bool(value) => Some(CanonicalValue::Bool(value)),
            Self::Name(_) | Self::Opaque | Self::Condition => None,
        }
    }
}

impl Selector {
    /// The condition by which the store can skip segments; `None` if there is none.
    pub fn skip_condition(&self) -> Option<SegmentSkipCondition> {
        let mut builder = Builder::default();
        for op in &self.program {
            builder.take(op);
        }
        let whole = builder.pop();
        builder.condition(whole);
        let condition = SegmentSkipCondition { steps: builder.steps, names: builder.names };
        (condition.steps.len() <= STEPS_MAX && !condition.may_match(&EmptySummary)).then_some(condition)
    }
}

/// Translates a selector's program to the steps of a skip condition.
#[derive(Default)]
struct Builder<'a> {
    stack: Vec<Operand<'a>>,
    steps: Vec<SegmentSkipStep>,
    names: Vec<Box<str>>,
}

impl<'a> Builder<'a> {
    fn pop(&mut self) -> Operand<'a> {
        debug_assert!(!self.stack.is_empty(), "the parser gives each step its operands");
        self.stack.pop().unwrap_or(Operand::Opaque)
    }

    fn take(&mut self, op: &'a Op) {
        let result = match op {
            Op::Text(text) => Operand::Text(text),
            Op::Int(number) => Operand::Number(Number::Int(*number)),
            Op::Float(number) => Operand::Number(Number::Float(*number)),
            Op::Bool(value) => Operand::Bool(*value),
            Op::Field(name) if QUEUE_HEADERS.contains(&&**name) || name.len() > NAME_BYTES_MAX => {
                Operand::Opaque
            }
            Op::Field(name) => Operand::Name(name),
            Op::Plus | Op::Negate => self.signed(*op == Op::Negate),
            Op::Arithmetic(_) => {
                self.stack.truncate(self.stack.len().saturating_sub(2));
                Operand::Opaque
            }
            Op::Compare(comparison) => {
                let right = self.pop();
                let left = self.pop();
                self.compare(*comparison, left, right)
            }
            Op::Between { negated } => {
                let high = self.pop();
                let low = self.pop();
                let value = self.pop();
                self.between(*negated, value, low, high)
            }
            Op::In { negated, list } => {
                let value = self.pop();
                self.is_in(*negated, value, list)
            }
            Op::Like { .. } | Op::IsNull { .. } => {
                self.pop();
                self.step(SegmentSkipStep::Any)
            }
            Op::Not => {
                let operand = self.pop();
                self.condition(operand);
                self.step(SegmentSkipStep::Not)
            }
            Op::And | Op::Or => {
                let operands = [self.pop(), self.pop()];
                // Turn both operands into conditions, in any order: AND and OR are commutative.
                for operand in operands {
                    self.condition(operand);
                }
                self.step(if *op == Op::And { SegmentSkipStep::And } else { SegmentSkipStep::Or })
            }
        };
        self.stack.push(result);
    }

    fn step(&mut self, step: SegmentSkipStep) -> Operand<'a> {
        self.steps.push(step);
        Operand::Condition
    }

    fn signed(&mut self, is_negative: bool) -> Operand<'a> {
        match self.pop() {
            Operand::Number(Number::Int(number)) if is_negative => {
                number.checked_neg().map_or(Operand::Opaque, |number| Operand::Number(Number::Int(number)))
            }
            Operand::Number(Number::Float(number)) if is_negative => Operand::Number(Number::Float(-number)),
            Operand::Number(number) => Operand::Number(number),
            _ => Operand::Opaque,
        }
    }

    /// Turns an operand into a condition. A bare header name means that the header is `true`.
    fn condition(&mut self, operand: Operand<'a>) {
        match operand {
            Operand::Condition => {}
            Operand::Name(name) => drop(self.equal(name, CanonicalValue::Bool(true))),
            _ => drop(self.step(SegmentSkipStep::Any)),
        }
    }

    fn name(&mut self, name: &str) -> u32 {
        if !self.names.iter().any(|known| **known == *name) {
            self.names.push(name.into());
        }
        name_hash(name)
    }

    fn equal(&mut self, name: &str, value: CanonicalValue<'_>) -> Operand<'a> {
        let hash = self.name(name);
        self.step(SegmentSkipStep::Item { name: hash, item: value.item(name) })
    }

    fn compare(&mut self, comparison: Comparison, left: Operand<'a>, right: Operand<'a>) -> Operand<'a> {
        let (name, value, comparison) = match (left, right) {
            (Operand::Name(name), value) => (name, value, comparison),
            (value, Operand::Name(name)) => (name, value, mirrored(comparison)),
            _ => return self.step(SegmentSkipStep::Any),
        };
        match (comparison, value) {
            (Comparison::Equal, _) => match value.canonical() {
                Some(canonical) => {
                    self.equal(name, canonical);
                    if let Operand::Number(number) = value {
                        self.range(name, Some(number), Some(number));
                        self.step(SegmentSkipStep::And);
                    }
                    Operand::Condition
                }
                None => self.step(SegmentSkipStep::Any),
            },
            (Comparison::Less | Comparison::LessOrEqual, Operand::Number(number)) => {
                self.range(name, None, Some(number))
            }
            (Comparison::Greater | Comparison::GreaterOrEqual, Operand::Number(number)) => {
                self.range(name, Some(number), None)
            }
            _ => self.step(SegmentSkipStep::Any),
        }
    }

    /// Adds a step that tests a header against a range. Whole numbers suffice: the ceiling of a value of at
    /// least `low` is at least the ceiling of `low`, and likewise for floors and `high`.
    fn range(&mut self, name: &str, low: Option<Number>, high: Option<Number>) -> Operand<'a> {
        let name = self.name(name);
        let low = low.map_or(i64::MIN, |low| bounds(low).1);
        let high = high.map_or(i64::MAX, |high| bounds(high).0);
        self.step(SegmentSkipStep::Range { name, low, high })
    }

    fn between(
        &mut self,
        negated: bool,
        value: Operand<'a>,
        low: Operand<'a>,
        high: Operand<'a>,
    ) -> Operand<'a> {
        match (value, low, high) {
            (Operand::Name(name), Operand::Number(low), Operand::Number(high)) if !negated => {
                self.range(name, Some(low), Some(high))
            }
            _ => self.step(SegmentSkipStep::Any),
        }
    }

    fn is_in(&mut self, negated: bool, value: Operand<'a>, list: &'a [Literal]) -> Operand<'a> {
        let Operand::Name(name) = value else { return self.step(SegmentSkipStep::Any) };
        if negated || list.is_empty() || list.len() > STEPS_MAX {
            return self.step(SegmentSkipStep::Any);
        }
        for (at, literal) in list.iter().enumerate() {
            match Operand::of(literal).canonical() {
                Some(canonical) => self.equal(name, canonical),
                None => self.step(SegmentSkipStep::Any),
            };
            if at > 0 {
                self.step(SegmentSkipStep::Or);
            }
        }
        Operand::Condition
    }
}

/// The equivalent comparison with its operands swapped.
fn mirrored(comparison: Comparison) -> Comparison {
    match comparison {
        Comparison::Less => Comparison::Greater,
        Comparison::LessOrEqual => Comparison::GreaterOrEqual,
        Comparison::Greater => Comparison::Less,
        Comparison::GreaterOrEqual => Comparison::LessOrEqual,
        Comparison::Equal | Comparison::Unequal => comparison,
    }
}
