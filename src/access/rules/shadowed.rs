//! Finds the rules of an ACL that come too late, because the first rule that matches decides.
//!
//! A rule is *shadowed* in two cases:
//! - An earlier opposite rule *covers* it: that has all of its clients, actions and topics.
//! - It is a `deny` of what the default denies anyway, and an earlier `allow` lets a part of that through. An
//!   `allow` that lies wholly within the `deny` does not count, since that is how an exception is written.
//!
//! In doubt nothing is reported. [`Candidates`] keeps the time linear in the number of rules.

use std::borrow::Cow;

use tidegate_model::glob::patterns_overlap;

use super::candidates::Candidates;
use super::{Actions, Conditions, NamePattern, Rule, RuleSet};
use crate::pattern::{Names, covers, fill_in, has_names, intersection, widen_deny, with_any_names};

/// The largest group whose members are compared one by one. A larger one may overlap any other.
const COMPARED_MEMBERS_MAX: usize = 64;

/// A rule that does not do what its author expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shadowed {
    /// The rule's number.
    pub at: u32,
    /// Whether it is an `allow`.
    pub allows: bool,
    /// The line of the earlier rule that decides the opposite.
    pub by_line: u32,
    /// Whether the rule decides nothing at all. A shadowed `deny` can still stop a shared subscription, a dead
    /// letter, or a client whose name is no topic level.
    pub is_without_effect: bool,
}

impl RuleSet {
    /// The shadowed rules from the end of the file upwards, since most have been appended. With
    /// `has_token_rules`, the rules of a client's token follow these.
    pub fn shadowed(&self, has_token_rules: bool) -> impl Iterator<Item = Shadowed> {
        let search = Search {
            set: self,
            allows: Candidates::new(self, true),
            denies: Candidates::new(self, false),
            denies_the_rest: !self.default_allow && !has_token_rules,
        };
        let written = (0..self.rules.len() as u32).rev().filter(|at| !is_spared(self.rule(*at)));
        written.filter_map(move |at| if self.rule(at).allow { search.allow(at) } else { search.deny(at) })
    }
}

/// Whether a rule is never reported: it is converted from Mosquitto's ACL, where the order does not count, or
/// it is a common precaution, such as a closing `deny all #`.
fn is_spared(rule: &Rule) -> bool {
    let is_closing = restates_default(rule) && has_all_actions(rule.actions, Actions::ALL);
    rule.file.is_some() || rule.actions == Actions::SUBSCRIBE || is_closing
}

/// Whether a rule denies its actions on all topics to all users, like `deny write #`. Moved up, it would lock
/// every device out.
fn restates_default(rule: &Rule) -> bool {
    let is_for_all_users = || {
        let others = Conditions { user: None, ..rule.conditions.clone() };
        others == Conditions::default() && rule.conditions.user.as_ref().is_none_or(|user| &*user.0 == "*")
    };
    !rule.allow && covers(&rule.topic, "#") && is_for_all_users()
}

struct Search<'a> {
    set: &'a RuleSet,
    allows: Candidates<'a>,
    denies: Candidates<'a>,
    /// Whether all that no rule of the file matches is denied.
    denies_the_rest: bool,
}

impl Search<'_> {
    fn allow(&self, at: u32) -> Option<Shadowed> {
        let rule = self.set.rule(at);
        let topic = with_known_names(&rule.topic, rule, rule);
        let by = self.denies.near(rule, &topic)?.first_in(0..at, |deny| self.covers(deny, rule))?;
        Some(Shadowed { at, allows: true, by_line: by.line, is_without_effect: true })
    }

    fn deny(&self, at: u32) -> Option<Shadowed> {
        let rule = self.set.rule(at);
        let topic = with_known_names(&rule.topic, rule, rule);
        let near = self.allows.near(rule, &topic)?;
        let reads = rule.actions.has(Actions::READ);
        // A denied topic also stays hidden in a named queue that a later rule opens.
        let limits_later_allow =
            || self.is_allowed_later(at, &topic) || (reads && self.is_allowed_later(at, "$queue/#"));

        let (by, has_side_effect) = match near.first_in(0..at, |allow| self.covers(allow, rule)) {
            Some(by) => (by, reads && limits_later_allow()),
            None if self.denies_the_rest && !restates_default(rule) => {
                // `%u/#` lets `cmd/#` through only for a user who is named `cmd`. Below an exception, such a
                // `deny` is where its author wants it.
                let reserves_branch = !topic.starts_with(['+', '#', '%'])
                    && near.first_in(0..at, |allow| self.covers(rule, allow)).is_some();
                let is_coincidence = |allow: &Rule| {
                    reserves_branch && with_known_names(&allow.topic, allow, rule).starts_with('%')
                };
                let lets_through = |allow: &Rule| {
                    self.overlaps(allow, rule, &topic) && !self.covers(rule, allow) && !is_coincidence(allow)
                };
                let by = near.first_in(0..at, lets_through)?;
                if limits_later_allow() {
                    return None;
                }
                (by, false)
            }
            None => return None,
        };

        let stops_unsafe_names = has_names(&topic) && self.is_allowed_later(at, &widen_deny(&rule.topic));
        let is_without_effect = !has_side_effect && !stops_unsafe_names;
        Some(Shadowed { at, allows: false, by_line: by.line, is_without_effect })
    }

    /// Whether anything behind the rule `at` may allow its clients its actions on a part of `topic`.
    fn is_allowed_later(&self, at: u32, topic: &str) -> bool {
        if !self.denies_the_rest {
            return true;
        }
        let rule = self.set.rule(at);
        let Some(near) = self.allows.near(rule, topic) else { return true };
        near.first_in(at..u32::MAX, |allow| self.overlaps(allow, rule, topic)).is_some()
    }

    fn covers(&self, wide: &Rule, narrow: &Rule) -> bool {
        has_all_actions(wide.actions, narrow.actions)
            && self.has_all_clients(&wide.conditions, &narrow.conditions)
            && covers(
                &with_known_names(&wide.topic, narrow, narrow),
                &with_known_names(&narrow.topic, narrow, narrow),
            )
    }

    /// Whether `allow` may decide a request that `deny` would decide, if that had `topic`.
    fn overlaps(&self, allow: &Rule, deny: &Rule, topic: &str) -> bool {
        let shares_actions = decided(allow.actions).has(decided(deny.actions));
        if !shares_actions || !self.may_share_clients(&allow.conditions, &deny.conditions) {
            return false;
        }
        let allowed = with_known_names(&allow.topic, allow, deny);
        let denied = with_known_names(topic, allow, deny);
        intersection(&with_any_names(&allowed), &with_any_names(&denied)).is_some()
    }

    fn has_all_clients(&self, wide: &Conditions, narrow: &Conditions) -> bool {
        let includes = |wide: &Option<NamePattern>, narrow: &Option<NamePattern>| {
            wide.as_ref().is_none_or(|wide| wide.matches(narrow.as_ref().map_or("*", |narrow| &narrow.0)))
        };
        let has_listener = wide.listener.is_none() || wide.listener == narrow.listener;
        if !has_listener || !includes(&wide.client, &narrow.client) {
            return false;
        }

        if let Some(mut users) = self.listed_users(narrow) {
            return users.all(|user| self.set.admits_user(wide, Some(user)));
        }
        includes(&wide.user, &narrow.user)
            && (wide.group.is_none() || wide.group == narrow.group)
            && (!wide.needs_user() || narrow.needs_user())
            && (!wide.anonymous || narrow.anonymous)
    }

    fn may_share_clients(&self, one: &Conditions, other: &Conditions) -> bool {
        let overlap = |one: &Option<NamePattern>, other: &Option<NamePattern>| {
            one.as_ref().zip(other.as_ref()).is_none_or(|(one, other)| patterns_overlap(&one.0, &other.0))
        };
        let excludes = |one: &Conditions, other: &Conditions| match self.listed_users(one) {
            Some(mut users) => !users.any(|user| self.set.admits_user(other, Some(user))),
            None => one.anonymous && other.needs_user(),
        };

        (one.listener.is_none() || other.listener.is_none() || one.listener == other.listener)
            && overlap(&one.client, &other.client)
            && overlap(&one.user, &other.user)
            && !excludes(one, other)
            && !excludes(other, one)
    }

    /// The one user that the conditions name, or the members of their small group.
    fn listed_users<'c>(&'c self, conditions: &'c Conditions) -> Option<impl Iterator<Item = &'c str>> {
        let user = conditions.exact_user();
        let group = match user {
            Some(_) => None,
            None => Some(self.set.groups.get(conditions.group.as_deref()?)?),
        };
        let is_small = group.is_none_or(|group| group.len() <= COMPARED_MEMBERS_MAX);
        is_small.then(|| user.into_iter().chain(group.into_iter().flatten().map(|member| &**member)))
    }
}

/// A rule for `read` decides subscriptions too.
fn decided(actions: Actions) -> Actions {
    if actions.has(Actions::READ) { Actions(actions.0 | Actions::SUBSCRIBE.0) } else { actions }
}

fn has_all_actions(wide: Actions, narrow: Actions) -> bool {
    narrow.0 & !decided(wide).0 == 0
}

/// The topic for a client of both rules: `%u` and `%c` are filled in as far as the conditions fix them.
fn with_known_names<'t>(topic: &'t str, one: &Rule, other: &Rule) -> Cow<'t, str> {
    if !topic.contains('%') {
        return Cow::Borrowed(topic);
    }
    // A percent sign in a name would be taken for a placeholder afterwards.
    let is_plain = |name: &&str| !name.contains('%');
    let user = one.conditions.exact_user().or(other.conditions.exact_user()).filter(is_plain);
    let client = one.conditions.exact_client().or(other.conditions.exact_client()).filter(is_plain);
    let names = Names { user: user.or(Some("%u")), client: client.unwrap_or("%c") };
    fill_in(topic, &names).unwrap_or(Cow::Borrowed(topic))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tidegate_model::testing::Random;

    use super::*;
    use crate::Rights;

    const DEVICES: &str = "allow all %u/# user *";

    /// The line of each shadowed rule, with the line that shadows it. `;` separates the lines of `text`.
    fn found(text: &str) -> Vec<(u32, u32)> {
        let set = RuleSet::parse("acl", &text.replace(';', "\n"), false).unwrap();
        set.shadowed(false).map(|it| (set.rule(it.at).line, it.by_line)).collect()
    }

    #[test]
    fn a_rule_that_comes_too_late_is_found_with_the_line_that_decides() {
        for (first, rest) in [
            (DEVICES, "deny everything user pump-4"),
            (DEVICES, "deny everything user pump-4;allow read # user dashboard"),
            (DEVICES, "deny everything client stolen"),
            (DEVICES, "deny all pump-4/# user pump-4;allow read #"),
            (DEVICES, "deny write %u/commands/# user *"),
            ("allow readwrite plant/# group staff", "deny all plant/a user bob;group staff ann bob"),
            ("deny write +/commands/#", "allow write +/commands/# user ann"),
        ] {
            assert_eq!(found(&format!("{first};{rest}")), [(2, 1)], "{rest}");
        }
    }

    #[test]
    fn a_rule_that_can_be_meant_is_not_reported() {
        for (first, rest) in [
            ("deny everything user pump-4", DEVICES),
            ("allow everything user ann", "deny all #"),
            ("allow everything user ann", "deny all # user *"),
            (DEVICES, "deny write #"),
            (DEVICES, "allow write cmd/# user ann;deny write cmd/#"),
            (DEVICES, "deny subscribe exactly #"),
            (DEVICES, "deny everything anonymous"),
            (DEVICES, "deny read +/camera/# user ann;allow read # user ann"),
            (DEVICES, "deny read +/camera/#;allow read $queue/dead-letters user ann"),
            (DEVICES, "deny write pump-3/# user pump-4"),
            ("allow write a/b user ann", "deny write a/#"),
            ("allow all # group a", "deny write x group b;group a ann;group b bob"),
        ] {
            assert_eq!(found(&format!("{first};{rest}")), [], "{rest}");
        }
    }

    #[test]
    fn a_deny_that_limits_tokens_or_the_default_is_not_reported() {
        let text = format!("{DEVICES}\ndeny write +/firmware/#");
        for (default_allow, has_token_rules, count) in [(false, false, 1), (true, false, 0), (false, true, 0)]
        {
            let set = RuleSet::parse("acl", &text, default_allow).unwrap();
            assert_eq!(set.shadowed(has_token_rules).count(), count);
        }
    }

    #[test]
    fn a_slip_at_the_top_of_a_long_file_is_found() {
        for pair in ["deny write a/b user uN;allow all a/# user uN;", "deny write +/N/set;allow all +/N/#;"] {
            let rest: String = (0..2000).map(|n| pair.replace('N', &n.to_string())).collect();
            assert_eq!(found(&format!("allow all x/y/# user x;deny write x/y/z user x;{rest}")), [(2, 1)]);
        }
    }

    fn draw_rule(random: &mut Random) -> String {
        let mut pick = |choices: &'static str| {
            let choices: Vec<&str> = choices.split('|').collect();
            choices[random.below(choices.len() as u64) as usize]
        };
        let verb = pick("allow|deny");
        let actions = pick("read|write|readwrite|all|all|subscribe|subscribe exactly|everything");
        let topic = pick("#|#|a/#|a/b|+/b|+/+|%u/#|%u/b|a/%c|$queue/#");
        let topic = if actions == "everything" { "" } else { topic };
        let user = pick("|||user a|user b|user *|user a*|user a/b|group g|anonymous");
        let user = if user == "anonymous" && topic.contains("%u") { "" } else { user };
        format!("{verb} {actions} {topic} {user} {}", pick("||||client b|client c*|listener l"))
    }

    fn decisions(set: RuleSet, token: Option<&Arc<RuleSet>>) -> Vec<bool> {
        let set = Arc::new(set);
        let mut all = Vec::new();
        for user in [None, Some("a"), Some("b"), Some("ab"), Some("a/b")] {
            for (client, listener) in [("b", None), ("c", None), ("b", Some("l")), ("c/+", Some("l"))] {
                let rights = Rights::at_listener(&set, user, client, token, listener);
                for topic in ["a", "a/b", "a/c", "b/b", "ab/b", "x/y/z", "$queue/q"] {
                    all.extend([rights.read(topic).allowed, rights.write(topic).allowed]);
                    all.push(rights.reads_from_queue("$queue/q", topic));
                }
                for filter in ["#", "a/#", "+/b", "a/b", "b/#", "$queue/q"] {
                    all.extend([false, true].map(|shared| rights.subscribe(filter, shared).allowed));
                }
            }
        }
        all
    }

    #[test]
    #[ignore = "slow"]
    fn deleting_a_rule_without_effect_changes_no_decision() {
        let token = Arc::new(RuleSet::parse("token", "allow everything", false).unwrap());
        let mut deleted = 0;
        for seed in 0..1500 {
            let mut random = Random(seed);
            let lines: Vec<String> = (0..2 + random.below(12)).map(|_| draw_rule(&mut random)).collect();
            let default_allow = random.chance(4);
            let token = random.chance(4).then_some(&token);
            let parse = |lines: &[String]| {
                RuleSet::parse("acl", &(lines.join("\n") + "\ngroup g a ab"), default_allow).unwrap()
            };

            let set = parse(&lines);
            for found in set.shadowed(token.is_some()).filter(|found| found.is_without_effect) {
                let mut rest = lines.clone();
                rest.remove(found.at as usize);
                let is_same = decisions(parse(&rest), token) == decisions(set.clone(), token);
                assert!(is_same, "seed {seed}: {found:?} in {lines:#?}");
                deleted += 1;
            }
        }
        assert!(deleted > 500, "{deleted}");
    }
}
