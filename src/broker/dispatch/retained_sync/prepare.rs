//! Follows the configuration: rules, links, and the list of central brokers in force.
//!
//! The store remembers all three, so a change counts the same after a restart as after a reload. Only values
//! whose destination has changed are resent.
//!
//! A value that loses its rule stays at the central brokers. It gets a gap that waits for the rule's return,
//! and then brings the present value or the deletion. A bridge that is removed altogether is forgotten.

use std::collections::BTreeSet;

use tidegate_model::link::LINK_PREFIX;
use tidegate_model::link::placement::Brokers;
use tidegate_model::link::priority::Priority;
use tidegate_model::link::retained::{RetainedBridge, RetainedLink, RetainedRule};
use tidegate_model::link::sharding::BrokerList;
use tidegate_model::storage::Space;
use tidegate_model::time::Now;
use tidegate_model::topic;

use super::bridge::{Bridge, Link, Target};
use super::gaps::{CentralId, Change};
use super::{LinkAt, rows};
use crate::Broker;
use crate::dispatch::Dispatcher;
use crate::dispatch::placement::bridge_of;
use crate::journal::Journal;

/// Central brokers of a bridge that are remembered while no link uses them.
const UNUSED_CENTRALS_MAX: usize = 32;
/// Retained values that are compared at a time after a change.
const SCAN_VALUES_MAX: usize = 1024;

/// Where the rules send the retained value of a topic. `None`: nowhere.
pub(super) fn target_of(rules: &[RetainedRule], topic: &str) -> Option<u64> {
    rules.iter().find(|rule| topic.starts_with(&*rule.prefix) && topic::matches(&rule.filter, topic))?.target
}

impl Broker {
    /// Puts the configuration into force. To be called behind [`prepare_upstreams`](Self::prepare_upstreams).
    pub fn prepare_retained(&mut self, wanted: Vec<RetainedBridge>, now: Now) {
        self.dispatcher.prepare_retained(wanted, now);
    }
}

impl Dispatcher {
    fn prepare_retained(&mut self, wanted: Vec<RetainedBridge>, now: Now) {
        let bridges = std::mem::take(&mut self.retained_sync.bridges);
        let is_wanted = |bridge: &Bridge| wanted.iter().any(|other| other.name == bridge.name);
        let is_configured = |bridge: &Bridge| {
            let clients = self.sessions.by_client().iter();
            clients.filter(|(_, key)| self.sessions[**key].internal).any(|(client_id, _)| {
                Priority::split(client_id)
                    .is_some_and(|(link, _)| bridge_of(link).strip_prefix(LINK_PREFIX) == Some(&bridge.name))
            })
        };
        let (kept, removed): (Vec<Bridge>, Vec<Bridge>) =
            bridges.into_iter().partition(|bridge| is_wanted(bridge) || is_configured(bridge));
        let without_rules: Vec<usize> = (0..kept.len()).filter(|at| !is_wanted(&kept[*at])).collect();
        self.retained_sync.bridges = kept;
        removed.into_iter().for_each(|bridge| self.delete_retained_rows(bridge));
        for RetainedBridge { name, rules, links } in wanted {
            let at = self.retained_sync.bridge_named(&name);
            self.prepare_retained_links(at, links, now);
            let bridge = &mut self.retained_sync.bridges[at];
            bridge.inbound.retain(|topic| {
                let exists = self.retained.values().get(topic).is_some();
                if !exists {
                    self.journal.delete_leftover(Space::Broker, rows::inbound_key(&name, topic));
                }
                exists
            });
            self.follow_placement(at, Some(rules), now);
        }
        without_rules.into_iter().for_each(|at| self.follow_placement(at, Some(Vec::new()), now));
        self.resend_after_crash(now);
    }

    fn delete_retained_rows(&mut self, mut bridge: Bridge) {
        self.journal.delete(Space::Broker, rows::bridge_key(&bridge.name));
        bridge.gaps.retain(&mut self.journal, |_, _, _| false);
        for topic in &bridge.inbound {
            self.journal.delete_leftover(Space::Broker, rows::inbound_key(&bridge.name, topic));
        }
    }

    fn prepare_retained_links(&mut self, at: usize, wanted: Vec<RetainedLink>, now: Now) {
        let goes_on =
            |old: &Link, new: &RetainedLink| old.client_id == new.client_id && old.home.central == new.home;
        for link in 0..self.retained_sync.bridges[at].links.len() {
            if !wanted.iter().any(|new| goes_on(&self.retained_sync.bridges[at].links[link], new)) {
                self.on_down(LinkAt { bridge: at, link }, now);
            }
        }
        let bridge = &mut self.retained_sync.bridges[at];
        let mut old = std::mem::take(&mut bridge.links);
        for new in wanted {
            bridge.gaps.add_central(new.home, false);
            let before = old.iter().position(|old| old.client_id == new.client_id).map(|at| old.remove(at));
            let link = match before {
                Some(before) if goes_on(&before, &new) => {
                    Link { is_over: new.is_over, pack_within_millis: new.pack_within_millis, ..before }
                }
                before => {
                    if let Some(before) = before.filter(|_| !new.is_over) {
                        // The new address may be another way to the same broker.
                        bridge.copy_deletions(before.home.central, new.home, &mut self.journal);
                    }
                    let RetainedLink { client_id, home, is_over, pack_within_millis } = new;
                    Link {
                        client_id,
                        is_over,
                        pack_within_millis,
                        home: Target::new(home),
                        standby: None,
                        connection: None,
                    }
                }
            };
            bridge.links.push(link);
        }
        bridge.forget_unused_centrals(&mut self.journal);
    }

    /// Opens gaps for the values that other `rules`, or another list of central brokers, send elsewhere.
    pub(super) fn follow_placement(&mut self, at: usize, rules: Option<Vec<RetainedRule>>, now: Now) {
        let list = self.list_in_force(&self.retained_sync.bridges[at].name).cloned().unwrap_or_default();
        let bridge = &mut self.retained_sync.bridges[at];
        if rules.is_none() && bridge.list == list {
            return;
        }
        let rules = rules.unwrap_or_else(|| bridge.rules.clone());
        let old_rules = std::mem::replace(&mut bridge.rules, rules);
        let old_list = std::mem::replace(&mut bridge.list, list);
        // A new bridge has its sweeps.
        if !bridge.stored.is_empty() && (old_rules != bridge.rules || old_list != bridge.list) {
            bridge.gaps.expect_strays_everywhere();
            self.open_gaps_of_moved(at, &old_rules, &old_list, now);
        }
        self.retained_sync.bridges[at].save(&mut self.journal);
        self.drop_needless_gaps(at);
        for link in 0..self.retained_sync.bridges[at].links.len() {
            self.schedule_all(LinkAt { bridge: at, link }, now);
        }
    }

    fn open_gaps_of_moved(&mut self, at: usize, old_rules: &[RetainedRule], old_list: &BrokerList, now: Now) {
        let old_brokers = Brokers::new(old_list.iter().map(|(name, weight)| (&**name, *weight)));
        self.for_each_retained_topic(|dispatcher, topic| {
            let bridge = &dispatcher.retained_sync.bridges[at];
            let (before, target) = (target_of(old_rules, topic), target_of(&bridge.rules, topic));
            let has_other_broker = || {
                *old_list != bridge.list
                    && !dispatcher.had_same_broker(&bridge.name, old_list, &old_brokers, topic)
            };
            if before.is_some() && target.is_none() {
                dispatcher.open_gaps_without_rule(at, topic, now);
            } else if bridge.syncs(topic) && (before != target || has_other_broker()) {
                dispatcher.open_gaps_at_owner(at, topic, now);
            }
        });
    }

    /// The work on each topic is followed by a split point.
    pub(super) fn for_each_retained_topic(&mut self, mut work: impl FnMut(&mut Self, &str)) {
        let mut after: Option<Box<str>> = None;
        loop {
            let values = self.retained.values().iter_after(after.as_deref()).take(SCAN_VALUES_MAX);
            let mut topics: Vec<Box<str>> = values.map(|value| value.topic().into()).collect();
            for topic in &topics {
                work(self, topic);
                self.journal.split_point();
            }
            after = topics.pop();
            if after.is_none() {
                return;
            }
        }
    }

    fn open_gaps_without_rule(&mut self, at: usize, topic: &str, now: Now) {
        let change = Change { is_deletion: true, is_stored: self.is_stored_topic(topic), queue: None };
        let has_room = self.has_room_for_gap(at, now);
        let bridge = &mut self.retained_sync.bridges[at];
        for (central, _) in bridge.gaps.centrals().collect::<Vec<_>>() {
            bridge.open(central, topic, change, has_room, &mut self.journal);
        }
    }

    fn open_gaps_at_owner(&mut self, at: usize, topic: &str, now: Now) {
        let Some(owner) = self.retained_owner(at, topic) else { return };
        let targets = self.retained_sync.bridges[at].links[owner.link].targets();
        let lacking = targets.filter(|target| !target.awaits_everything()).map(|target| target.central);
        for central in lacking.collect::<Vec<CentralId>>() {
            self.reopen_gap(at, central, topic, now);
        }
    }

    /// Drops the gaps for values at central brokers that do not get their topics now.
    pub(super) fn drop_needless_gaps(&mut self, at: usize) {
        let bridge = &self.retained_sync.bridges[at];
        let is_needed = |central: CentralId, topic: &str| {
            let owner = self.retained_owner(at, topic).filter(|_| bridge.forwards(topic));
            owner.is_some_and(|owner| {
                bridge.links[owner.link].targets().any(|target| target.central == central)
            })
        };
        // A deletion is kept for any central broker, unless the topic has a value that is forwarded again.
        let has_value = |topic: &str| bridge.forwards(topic) && self.retained.values().get(topic).is_some();
        let needless = bridge.gaps.iter().filter(|(central, topic, gap)| {
            (!gap.is_deletion() || has_value(topic)) && !is_needed(*central, topic)
        });
        for (central, topic) in
            needless.map(|(central, topic, _)| (central, topic.clone())).collect::<Vec<_>>()
        {
            self.journal.split_point();
            self.retained_sync.bridges[at].close(central, &topic, &mut self.journal);
        }
    }
}

impl Bridge {
    fn copy_deletions(&mut self, from: CentralId, to: CentralId, journal: &mut Journal) {
        let deletions = self.gaps.iter().filter(|(central, _, gap)| *central == from && gap.is_deletion());
        for topic in deletions.map(|(_, topic, _)| topic.clone()).collect::<Vec<_>>() {
            journal.split_point();
            self.gaps.open(to, &topic, Change { is_deletion: true, is_stored: true, queue: None }, journal);
        }
    }

    /// A central broker that no link uses any more keeps its values, and may be used again.
    fn forget_unused_centrals(&mut self, journal: &mut Journal) {
        let in_use: BTreeSet<CentralId> =
            self.links.iter().flat_map(Link::targets).map(|target| target.central).collect();
        let unused = self.gaps.centrals().map(|(id, _)| id).filter(|id| !in_use.contains(id));
        for (count, central) in unused.collect::<Vec<_>>().into_iter().enumerate() {
            if count < UNUSED_CENTRALS_MAX {
                self.gaps.add_central(central, true);
            } else {
                self.gaps.remove_central(central, journal);
            }
        }
    }
}
