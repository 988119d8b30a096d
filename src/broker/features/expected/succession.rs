//! Which of a name's new rules takes over the state of which former device, after a reload or a start.
//!
//! A rule takes over the device with its filter, or else the one with its state topic. The rules that are left take
//! over the devices that are left, in their order, since their filters may only have been edited. But a hub's sensor
//! whose state topic is gone too was removed, and must not make a new sensor overdue.

use hashbrown::HashMap;
use tidegate_model::expected::ExpectedDevice;

/// What a former device is recognized by.
#[derive(Clone, Debug, Default)]
pub(super) struct FormerDeviceKey {
    /// The filter of the device's rule, empty if that had none. `None`: it is not known.
    pub(super) filter: Option<Box<str>>,
    pub(super) state_topic: Option<Box<str>>,
}

/// For each rule, the index of the former device that it takes over. No index occurs twice.
pub(super) fn assign(rules: &[ExpectedDevice], former: &[FormerDeviceKey]) -> Vec<Option<usize>> {
    let mut pairs = Pairs { of_rules: vec![None; rules.len()], is_taken: vec![false; former.len()] };
    pairs.match_by(
        rules.iter().map(|rule| Some(rule.filter.as_deref().unwrap_or_default())),
        former.iter().map(|device| device.filter.as_deref()),
    );
    pairs.match_by(
        rules.iter().map(|rule| rule.state_topic.as_deref()),
        former.iter().map(|device| device.state_topic.as_deref()),
    );

    let Pairs { mut of_rules, is_taken } = pairs;
    let may_be_edited =
        |at: &usize| !is_taken[*at] && (former.len() == 1 || former[*at].state_topic.is_none());
    let rules_left = of_rules.iter_mut().filter(|taken| taken.is_none());
    for (taken, at) in rules_left.zip((0..former.len()).filter(may_be_edited)) {
        *taken = Some(at);
    }
    of_rules
}

struct Pairs {
    of_rules: Vec<Option<usize>>,
    /// For each former device, whether a rule has it.
    is_taken: Vec<bool>,
}

impl Pairs {
    /// Gives each rule that has no device yet the first free one with the same text.
    fn match_by<'a>(
        &mut self,
        of_rules: impl Iterator<Item = Option<&'a str>>,
        of_devices: impl Iterator<Item = Option<&'a str>>,
    ) {
        let mut free = HashMap::new();
        for (at, text) in of_devices.enumerate() {
            if let Some(text) = text
                && !self.is_taken[at]
            {
                free.entry(text).or_insert(at);
            }
        }

        for (taken, text) in self.of_rules.iter_mut().zip(of_rules) {
            if taken.is_none()
                && let Some(at) = text.and_then(|text| free.remove(text))
            {
                *taken = Some(at);
                self.is_taken[at] = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tidegate_model::expected::NameKind;

    use super::*;

    /// Each word is a filter, and optionally `:` and a state topic. The filter `?` is not known.
    fn assigned(rules: &str, former: &str) -> Vec<Option<usize>> {
        let parse = |word: &str| {
            let mut parts = word.split(':').map(Box::from);
            FormerDeviceKey {
                filter: parts.next().filter(|_| !word.starts_with('?')),
                state_topic: parts.next(),
            }
        };
        let rule = |FormerDeviceKey { filter, state_topic }| ExpectedDevice {
            name: "hub".into(),
            kind: NameKind::Client,
            within: Duration::from_secs(1),
            filter,
            state_topic,
        };
        let rules: Vec<_> = rules.split(' ').map(parse).map(rule).collect();
        assign(&rules, &Vec::from_iter(former.split(' ').map(parse)))
    }

    #[test]
    fn a_state_follows_its_filter_wherever_the_rule_moves() {
        assert_eq!(assigned("new b:x a:y", "a:x b:y"), [None, Some(1), Some(0)]);
        assert_eq!(assigned("b", "a b"), [Some(1)]);
    }

    #[test]
    fn an_edited_filter_keeps_its_state() {
        assert_eq!(assigned("new:z b2:y a2:x", "a:x b:y"), [None, Some(1), Some(0)]);
        assert_eq!(assigned("a2 b c2", "a b c"), [Some(0), Some(1), Some(2)]);
        assert_eq!(assigned("a2:y", "a:x"), [Some(0)]);
    }

    #[test]
    fn a_row_without_a_filter_belongs_to_the_first_rule() {
        assert_eq!(assigned("a b", "?"), [Some(0), None]);
        assert_eq!(assigned("a:x b:y", "?:x"), [Some(0), None]);
    }

    #[test]
    fn a_new_sensor_takes_nothing_over_from_one_with_another_state_topic() {
        assert_eq!(assigned("a:x new:z", "a:x b:y"), [Some(0), None]);
    }
}
