//! Finds the topics whose retained values a change of a bridge's rules sends elsewhere.
//!
//! The event thread asks this for each retained value, so a lookup must not cost more with more rules. The
//! rules are kept in trees for that, and are compared only for a topic that a changed rule matches.

use std::collections::BTreeMap;

use tidegate_model::bridge::retained::RetainedRule;

/// The rules of a bridge before and after a change.
#[derive(Debug)]
pub(super) struct RuleChange<'a> {
    old: RuleTree<'a>,
    new: RuleTree<'a>,
    /// The old and new rules, without those that both lists begin or end with.
    changed: RuleTree<'a>,
}

/// Where two lists of rules send the retained value of one topic. `None`: nowhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TargetChange {
    pub(super) from: Option<u64>,
    pub(super) to: Option<u64>,
}

impl<'a> RuleChange<'a> {
    pub(super) fn new(old: &'a [RetainedRule], new: &'a [RetainedRule]) -> Self {
        let head = old.iter().zip(new).take_while(|(old, new)| old == new).count();
        let from_end = old[head..].iter().rev().zip(new[head..].iter().rev());
        let tail = from_end.take_while(|(old, new)| old == new).count();
        let changed = old[head..old.len() - tail].iter().chain(&new[head..new.len() - tail]);

        Self { old: RuleTree::new(old), new: RuleTree::new(new), changed: RuleTree::new(changed) }
    }

    /// How the change moves the topic. `None`: its value goes where it went before.
    pub(super) fn move_of(&self, topic: &str) -> Option<TargetChange> {
        self.changed.first_match(topic)?;
        let from = self.old.first_match(topic).and_then(|rule| rule.target);
        let to = self.new.first_match(topic).and_then(|rule| rule.target);
        (from != to).then_some(TargetChange { from, to })
    }
}

/// Rules by the levels of their filters. It is as deep as the longest filter of the configuration.
#[derive(Debug, Default)]
struct RuleTree<'a> {
    /// The rules whose filters end here, each after its position in the list.
    rules: Vec<(usize, &'a RetainedRule)>,
    children: BTreeMap<&'a str, Self>,
}

impl<'a> RuleTree<'a> {
    fn new(rules: impl IntoIterator<Item = &'a RetainedRule>) -> Self {
        let mut root = Self::default();
        for (position, rule) in rules.into_iter().enumerate() {
            let mut node = &mut root;
            for level in rule.filter.split('/') {
                node = node.children.entry(level).or_default();
            }
            node.rules.push((position, rule));
        }
        root
    }

    /// The first rule of the list that matches the topic.
    fn first_match(&self, topic: &str) -> Option<&'a RetainedRule> {
        self.first_below(Some(topic), topic).map(|(_, rule)| rule)
    }

    /// The first rule at or below this node that matches `topic`, of which the levels in `rest` are left.
    fn first_below(&self, rest: Option<&str>, topic: &str) -> Option<(usize, &'a RetainedRule)> {
        let first_at = |node: &Self| node.rules.iter().copied().find(|(_, rule)| rule.matches(topic));
        let for_all_below = self.children.get("#").and_then(first_at);

        let by_level = match rest {
            None => [first_at(self), None],
            Some(rest) => {
                let (level, rest) = rest.split_once('/').map_or((rest, None), |(it, rest)| (it, Some(rest)));
                [level, "+"].map(|name| self.children.get(name)?.first_below(rest, topic))
            }
        };
        by_level.into_iter().chain([for_all_below]).flatten().min_by_key(|(position, _)| *position)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::prepare::target_of;
    use super::*;

    const FILTERS: [(&str, &str); 11] = [
        ("#", ""),
        ("+", ""),
        ("a", ""),
        ("a/#", ""),
        ("a/#", "a/"),
        ("a/+", ""),
        ("a/b/#", ""),
        ("+/b", ""),
        ("+/+/c", ""),
        ("/+", ""),
        ("$s/#", ""),
    ];
    const TOPICS: [&str; 11] = ["a", "b", "a/", "a/b", "a/c", "b/b", "a/b/c", "b/c/c", "/b", "$s", "$s/b"];

    fn rule(filter: &str, target: Option<u64>) -> RetainedRule {
        RetainedRule { filter: filter.into(), prefix: "".into(), target }
    }

    fn rules() -> impl Strategy<Value = Vec<RetainedRule>> {
        let parts = (prop::sample::select(FILTERS.to_vec()), prop::option::of(0..2_u64));
        let one = parts.prop_map(|((filter, prefix), target)| RetainedRule {
            prefix: prefix.into(),
            ..rule(filter, target)
        });
        prop::collection::vec(one, 0..4)
    }

    proptest! {
        #![proptest_config(tidegate_model::testing::proptest_config())]

        #[test]
        fn a_topic_moves_as_a_search_of_both_whole_lists_says(
            head in rules(),
            removed in rules(),
            added in rules(),
            tail in rules(),
        ) {
            let old = [&head[..], &removed, &tail].concat();
            let new = [&head[..], &added, &tail].concat();
            let change = RuleChange::new(&old, &new);
            for topic in TOPICS {
                let expected = TargetChange { from: target_of(&old, topic), to: target_of(&new, topic) };
                prop_assert_eq!(change.move_of(topic), Some(expected).filter(|it| it.from != it.to), "{}", topic);
            }
        }
    }

    #[test]
    fn only_the_topics_of_one_changed_rule_among_fifty_are_compared() {
        let old: Vec<_> = (0..50).map(|hall| rule(&format!("site/{hall}/#"), Some(1))).collect();
        let mut new = old.clone();
        new[20].target = Some(2);

        let change = RuleChange::new(&old, &new);
        let is_compared = |hall: &u32| change.changed.first_match(&format!("site/{hall}/door")).is_some();
        assert_eq!((0..50).filter(is_compared).collect::<Vec<_>>(), [20]);
    }
}
