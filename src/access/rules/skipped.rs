//! Finds the users whom an `allow` rule with `%u` skips, because their names cannot stand for one topic level.

use tidegate_model::text::name;

use super::{Rule, RuleSet};
use crate::pattern::{ClientNames, covers, fill_in};

impl RuleSet {
    /// The number of the first rule that skips `user`, with a warning. `None` also if another rule allows that
    /// user the same.
    pub fn skips(&self, user: &str) -> Option<(u32, String)> {
        let names = ClientNames { user: Some(user), client: "any" };
        // Only a name that fails in the strictest place can fail in any.
        fill_in("%u", &names).err()?;

        let applicable = self.applicable(Some(user), names.client).into_iter().flatten();
        let allowing = applicable.map(|at| (at, self.rule(at))).filter(|(_, rule)| rule.allow);
        let (skipping, others): (Vec<_>, Vec<_>) =
            allowing.partition(|(_, rule)| fill_in(&rule.topic, &names).is_err());
        let is_replaced = |rule: &Rule| {
            let topic = rule.topic.replace("%u", user);
            others
                .iter()
                .any(|(_, other)| other.actions.has_all(rule.actions) && covers(&other.topic, &topic))
        };
        let (at, _) = skipping.into_iter().find(|(_, rule)| !is_replaced(rule))?;
        let why = "%u takes no name with /, + or #, or with $ in front; rename it, or give it its own rule";
        Some((at, format!("the rule skips the user \"{}\": {why}", name(user))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_skipped_by_the_first_rule_that_its_name_fails_in_and_no_other_rule_replaces() {
        for (rules, user, skipping) in [
            ("allow all %u/#", "yard", None),
            ("allow read news\nallow all %u/#\nallow read to/%u", "hall/1", Some(1)),
            ("allow all %u/#", "a+b", Some(0)),
            ("allow all in/%u\nallow all %u/#", "$ann", Some(1)),
            ("allow all %c/#", "hall/1", None),
            ("allow all %u/# user pump-*", "hall/1", None),
            ("allow all %u/#\nallow all hall/1/# user hall/1", "hall/1", None),
            ("allow all %u/#\nallow read hall/1/# user hall/1", "hall/1", Some(0)),
            ("allow all %u/#\nallow all hall/1/# user hall/1", "hall/2", Some(0)),
        ] {
            let set = RuleSet::parse("acl", rules, false).unwrap();
            assert_eq!(set.skips(user).map(|(at, _)| at), skipping, "{user}: {rules}");
        }
    }
}
