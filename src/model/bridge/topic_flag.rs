//! A flag that the `out` rules of a bridge set for each topic, such as `keep_qos0` or `best_effort`.

use crate::topic;

/// The local filters of a bridge's `out` rules in their order, each with its value of one flag. The first filter
/// that matches a topic decides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicFlagRules(Vec<(Box<str>, bool)>);

impl TopicFlagRules {
    /// Takes the filter and the flag of each rule. `None`: no rule sets the flag.
    pub fn new<'a>(rules: impl IntoIterator<Item = (&'a str, bool)>) -> Option<Self> {
        let rules: Vec<(Box<str>, bool)> =
            rules.into_iter().map(|(filter, is_set)| (filter.into(), is_set)).collect();
        rules.iter().any(|(_, is_set)| *is_set).then_some(Self(rules))
    }

    /// Whether every rule sets the flag.
    pub fn is_set_by_all(&self) -> bool {
        self.0.iter().all(|(_, is_set)| *is_set)
    }

    /// Whether the first rule that matches this topic sets the flag.
    #[inline]
    pub fn is_set_for(&self, topic: &str) -> bool {
        self.0.iter().find(|(filter, _)| topic::matches(filter, topic)).is_some_and(|(_, is_set)| *is_set)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_decides() {
        let rules = TopicFlagRules::new([("a/raw", false), ("a/#", true), ("#", false)]).unwrap();
        assert_eq!(["a/raw", "a/x", "b"].map(|topic| rules.is_set_for(topic)), [false, true, false]);
        assert_eq!(TopicFlagRules::new([("#", false)]), None);
    }
}
