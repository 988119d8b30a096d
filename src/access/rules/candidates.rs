//! Narrows down the rules that can overlap a given one, so that not all pairs are compared.
//!
//! A *column* is the user, the client, or one level of the topic. Two rules with different literal values in
//! a column cannot overlap. A column is indexed when it is first needed.

use std::cell::{Cell, OnceCell};
use std::ops::Range;

use hashbrown::HashMap;

use super::{Rule, RuleSet};
use crate::pattern::EVERYTHING;

/// The user, the client, and the first six levels.
const COLUMNS: usize = 8;
/// So few rules are compared without a look at further columns.
const FEW_RULES: usize = 4;
/// The most rules in all larger selections together. It bounds the time for a long file that no column
/// divides, such as one with thousands of patterns for names.
const COMPARISONS_MAX: usize = 250_000;

/// All `allow` rules of a set, or all `deny` rules.
pub(super) struct CandidateRules<'a> {
    set: &'a RuleSet,
    all: Vec<u32>,
    columns: [OnceCell<Column<'a>>; COLUMNS],
    comparisons_left: Cell<usize>,
}

#[derive(Default)]
struct Column<'a> {
    by_value: HashMap<&'a str, Vec<u32>>,
    /// The rules without a literal value here.
    open: Vec<u32>,
}

/// Some rules, in two sorted lists of their numbers.
pub(super) struct RuleSelection<'a> {
    set: &'a RuleSet,
    lists: [&'a [u32]; 2],
}

impl<'a> CandidateRules<'a> {
    pub(super) fn new(set: &'a RuleSet, allow: bool) -> Self {
        let all = (0..).zip(&set.rules).filter(|(_, rule)| rule.allow == allow).map(|(at, _)| at).collect();
        Self { set, all, columns: Default::default(), comparisons_left: Cell::new(COMPARISONS_MAX) }
    }

    /// A selection with every rule that overlaps the clients of `rule` on `topic`. `None`: it is too large.
    pub(super) fn near(&self, rule: &Rule, topic: &str) -> Option<RuleSelection<'_>> {
        let mut fewest = RuleSelection { set: self.set, lists: [&self.all, &[]] };
        for (number, value) in literals(rule, topic).enumerate() {
            if fewest.len() <= FEW_RULES {
                break;
            }
            let Some(value) = value else { continue };
            let column = self.columns[number].get_or_init(|| self.index(number));
            let equal = column.by_value.get(value).map_or(&[][..], Vec::as_slice);
            if equal.len() + column.open.len() < fewest.len() {
                fewest.lists = [equal, &column.open];
            }
        }

        if fewest.len() > FEW_RULES {
            self.comparisons_left.set(self.comparisons_left.get().checked_sub(fewest.len())?);
        }
        Some(fewest)
    }

    fn index(&self, number: usize) -> Column<'a> {
        let mut column = Column::default();
        for &at in &self.all {
            let rule = self.set.rule(at);
            match literals(rule, &rule.topic).nth(number).flatten() {
                Some(value) => column.by_value.entry(value).or_default().push(at),
                None => column.open.push(at),
            }
        }
        column
    }
}

impl<'a> RuleSelection<'a> {
    /// The first rule with a number in `range` that `is_wanted`.
    pub(super) fn first_in(&self, range: Range<u32>, is_wanted: impl Fn(&Rule) -> bool) -> Option<&'a Rule> {
        let is_found = |at: &&u32| range.contains(at) && is_wanted(self.set.rule(**at));
        let first = self.lists.iter().filter_map(|list| list.iter().find(is_found)).min()?;
        Some(self.set.rule(*first))
    }

    fn len(&self) -> usize {
        self.lists[0].len() + self.lists[1].len()
    }
}

/// The literal value of each column, up to the end of the topic.
fn literals<'r>(rule: &'r Rule, topic: &'r str) -> impl Iterator<Item = Option<&'r str>> {
    let is_literal =
        move |level: &str| topic != EVERYTHING && !matches!(level, "+" | "#") && !level.contains('%');
    let levels = topic.split('/').map(move |level| is_literal(level).then_some(level));
    [rule.conditions.exact_user(), rule.conditions.exact_client()].into_iter().chain(levels).take(COLUMNS)
}
