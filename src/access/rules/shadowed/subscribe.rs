//! Finds a `deny subscribe` that forbids nothing, because an earlier `allow` grants its filter.
//!
//! An `allow` for reading grants each filter that has any of its topics. So `allow read public/#` grants `#` too,
//! and a later `deny subscribe exactly #` never matches. The witness is decided by [`Rights`], as in the broker.

use std::sync::Arc;

use super::compare::QUEUES;
use super::{LateDeny, Search, ShadowedRule, restates_default};
use crate::pattern::{ClientNames, covers, fill_in, with_any_names};
use crate::rights::{DecisionReason, Rights};
use crate::rules::{Actions, Rule, RuleSet};

impl Search<'_> {
    /// The rule `at`, if it is such a `deny`. `set` is the one that is searched.
    pub(super) fn subscription(&self, set: &Arc<RuleSet>, at: u32) -> Option<ShadowedRule> {
        let deny = set.rule(at);
        if deny.allow || deny.actions != Actions::SUBSCRIBE || deny.file.is_some() || restates_default(deny) {
            return None;
        }

        let part = self.parts(deny).pop()?;
        let grants_to_all = |allow: &Rule| set.grants_filter_to_all(allow, &part);
        let is_wider = |allow: &Rule| match deny.exactly {
            true => !allow.exactly,
            false => !allow.exactly && !covers(&deny.topic, &allow.topic),
        };
        let has_witness = |allow: &Rule| {
            let is_granted =
                |names: ClientNames<'_>| self.witnesses.spend(at as usize) && grants(set, allow, deny, names);
            set.overlaps(allow, deny, &deny.topic) && self.witnesses.any_client([allow, deny], is_granted)
        };

        // Find the `allow` rules that may overlap the `deny`. If it limits a later one, it is reported only when
        // an earlier one lets all of its clients past.
        let near = self.allows.near(deny, &deny.topic)?;
        let closes_queues = deny.denies_all_topics() && !deny.exactly && self.is_allowed_later(at, QUEUES);
        let limits_later_allow = self.is_allowed_later(at, &deny.topic) || closes_queues;
        let for_all = near.first_in(0..at, |allow| grants_to_all(allow) && has_witness(allow));
        let by = match for_all {
            Some(allow) => allow,
            None if limits_later_allow => return None,
            None => near.first_in(0..at, |allow| is_wider(allow) && has_witness(allow))?,
        };

        let may_stay_above = |allow: &&Rule| {
            allow.allow
                && allow.line > by.line
                && set.overlaps(allow, deny, &deny.topic)
                && !grants_to_all(allow)
        };
        let overruled =
            set.rules[..at as usize].iter().filter(may_stay_above).map(|allow| allow.line).collect();
        let deny = LateDeny { is_without_effect: true, is_movable: true, overruled, ..LateDeny::default() };
        Some(ShadowedRule { at, by_line: by.line, deny: Some(deny) })
    }
}

impl RuleSet {
    /// Whether `allow` grants every client of `deny` each filter that this forbids, whatever the client's names.
    fn grants_filter_to_all(&self, allow: &Rule, deny: &Rule) -> bool {
        if allow.exactly {
            return deny.exactly && allow.topic == deny.topic && self.covers(allow, deny);
        }
        let reads_a_part = allow.actions.has(Actions::READ)
            && covers(&deny.topic, &with_any_names(&allow.topic))
            && self.has_all_clients(&allow.conditions, &deny.conditions);
        self.covers(allow, deny) || (deny.exactly && reads_a_part)
    }
}

/// Whether it is `allow` that grants the filter of `deny` to a client with these names.
fn grants(set: &Arc<RuleSet>, allow: &Rule, deny: &Rule, names: ClientNames<'_>) -> bool {
    let Ok(filter) = fill_in(&deny.topic, &names) else { return false };
    let listener = allow.conditions.listener.as_deref().or(deny.conditions.listener.as_deref());
    let decision =
        Rights::at_listener(set, names.user, names.client, None, listener).subscribe(&filter, false);
    matches!(decision.reason, DecisionReason::Rule(place) if std::ptr::eq(set.rule(place.at()), allow))
}
