//! Looks for a *witness* against a late `deny`: a read or a write that it matches, and that a given earlier `allow`
//! decides. Two rules can overlap without one, for example if a third rule takes their common part.
//!
//! Only likely names are tried, so a witness can be missed. Bound: [`STEPS_MAX`].

use std::cell::Cell;
use std::ptr;

use crate::pattern::{EVERYTHING, Names, fill_in, intersection, matches, widen_deny};
use crate::rules::{Actions, NamePattern, Rule, RuleSet};

/// The most clients and rules that all searches in one ACL look at.
const STEPS_MAX: usize = 4_000_000;
/// What making up one client's request costs, in steps.
const REQUEST_STEPS: usize = 20;
/// Stands for any name or topic level that the ACL does not mention.
const OTHER: &str = "~";

pub(super) struct Witnesses<'a> {
    set: &'a RuleSet,
    steps_left: Cell<usize>,
}

/// What one client asks for.
struct Request<'a> {
    names: Names<'a>,
    listener: Option<&'a str>,
    action: Actions,
    topic: &'a str,
}

impl<'a> Witnesses<'a> {
    pub(super) fn new(set: &'a RuleSet) -> Self {
        Self { set, steps_left: Cell::new(STEPS_MAX) }
    }

    /// Whether `allow` lets something through that the `deny` with the number `at` would stop in its place.
    pub(super) fn exist(&self, allow: &Rule, at: u32) -> bool {
        let deny = self.set.rule(at);
        let rules = [allow, deny];
        let users = likely_names(rules, "%u", rules.map(|rule| rule.conditions.user.as_ref()));
        let clients = likely_names(rules, "%c", rules.map(|rule| rule.conditions.client.as_ref()));
        let groups =
            rules.into_iter().filter_map(|rule| self.set.groups.get(rule.conditions.group.as_deref()?));
        let members = groups.min_by_key(|group| group.len()).into_iter().flatten().map(|member| &**member);

        let users = users.iter().map(String::as_str).chain(members).map(Some);
        for user in [None].into_iter().chain(users) {
            for client in &clients {
                if !self.spend(REQUEST_STEPS) {
                    return false;
                }
                if self.is_witness(Names { user, client }, allow, at) {
                    return true;
                }
            }
        }
        false
    }

    fn is_witness(&self, names: Names<'_>, allow: &Rule, at: u32) -> bool {
        let deny = self.set.rule(at);
        let Some(topic) = common_topic(allow, deny, &names) else { return false };
        let listener = allow.conditions.listener.as_deref().or(deny.conditions.listener.as_deref());

        // No client may publish below `$SYS/`, whatever the rules say.
        let actions =
            if topic.starts_with("$SYS/") { &[Actions::READ][..] } else { &[Actions::READ, Actions::WRITE] };
        actions.iter().any(|&action| {
            let request = Request { names, listener, action, topic: &topic };
            let is_match = |rule: &&Rule| self.is_match(rule, &request);
            if !is_match(&allow) || !is_match(&deny) || !self.spend(at as usize) {
                return false;
            }

            // The exceptions move up with the `deny`.
            let mut matching = self.set.rules[..at as usize].iter().filter(is_match);
            matching.next().is_some_and(|first| ptr::eq(first, allow))
                && !matching.any(|rule| rule.allow && self.set.is_exception(rule, deny))
        })
    }

    fn is_match(&self, rule: &Rule, request: &Request<'_>) -> bool {
        let is_at_listener =
            rule.conditions.listener.as_deref().is_none_or(|it| Some(it) == request.listener);
        let has_topic = || match fill_in(&rule.topic, &request.names) {
            Ok(filter) => matches(&filter, request.topic),
            Err(_) => !rule.allow && matches(&widen_deny(&rule.topic), request.topic),
        };
        rule.actions.has(request.action)
            && is_at_listener
            && self.set.applies(rule, request.names.user, request.names.client)
            && has_topic()
    }

    /// Returns whether so many steps were left.
    fn spend(&self, steps: usize) -> bool {
        let left = self.steps_left.get().checked_sub(steps);
        self.steps_left.set(left.unwrap_or(0));
        left.is_some()
    }
}

/// A topic that both rules have for a client with these names.
fn common_topic(allow: &Rule, deny: &Rule, names: &Names<'_>) -> Option<String> {
    let allowed = fill_in(&allow.topic, names).ok()?;
    let denied = fill_in(&deny.topic, names).ok()?;
    let both = intersection(&allowed, &denied)?;
    let both = if *both == *EVERYTHING { "#" } else { &*both };
    Some(both.replace('#', "+/+").replace('+', OTHER))
}

/// Names that may meet both `conditions`, and those that make `placeholder` in one rule's topic equal to the level
/// of the other.
fn likely_names(rules: [&Rule; 2], placeholder: &str, conditions: [Option<&NamePattern>; 2]) -> Vec<String> {
    if let Some(name) = conditions.into_iter().flatten().find_map(NamePattern::exact) {
        return vec![name.to_owned()];
    }

    let [one, other] =
        conditions.map(|pattern| pattern.map_or(OTHER.to_owned(), |it| it.0.replace('*', OTHER)));
    let mut names = vec![format!("{one}{other}"), format!("{other}{one}"), one, other];
    for (one, other) in rules[0].topic.split('/').zip(rules[1].topic.split('/')) {
        for (pattern, level) in [(one, other), (other, one)] {
            let Some((before, after)) = pattern.split_once(placeholder) else { continue };
            names.extend(
                level.strip_prefix(before).and_then(|rest| rest.strip_suffix(after)).map(str::to_owned),
            );
        }
    }
    names
}
