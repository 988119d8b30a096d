//! Follows the configuration: rules, links, and the list of central brokers in force.
//!
//! The store remembers all three, so a change counts the same after a restart as after a reload. Only values
//! whose destination has changed are resent.
//!
//! A value that loses its rule stays at the central brokers. It gets a gap that waits for the rule's return,
//! and then brings the present value or the deletion. A bridge that is removed altogether is forgotten.

use std::collections::BTreeSet;

use tidegate_model::bridge::placement::BrokerRanking;
use tidegate_model::bridge::retained::{RetainedBridge, RetainedLink, RetainedRule};
use tidegate_model::bridge::sharding::BrokerList;
use tidegate_model::storage::RowSpace;

use super::bridge::{BridgeSync, CentralBrokerSync, LinkSync};
use super::gaps::{CentralId, RetainedChange};
use super::rule_change::RuleChange;
use super::{RetainedSync, SyncContext, rows};
use crate::state::journal::Journal;
use crate::state::placement::bridge_name;

/// Central brokers of a bridge that are remembered while no link uses them.
const UNUSED_CENTRALS_MAX: usize = 32;

/// Where the rules send the retained value of a topic. `None`: nowhere.
pub(super) fn target_of(rules: &[RetainedRule], topic: &str) -> Option<u64> {
    rules.iter().find(|rule| rule.matches(topic))?.target
}

impl RetainedSync {
    /// Applies the configured bridges, links and rules, and schedules a resend of the retained values whose
    /// destination has changed. Call it after the bridges' sessions and shards are set up.
    pub(crate) fn configure(&mut self, wanted: Vec<RetainedBridge>, cx: &mut SyncContext<'_>) {
        let is_wanted = |bridge: &BridgeSync| wanted.iter().any(|other| other.name == bridge.name);
        self.bridges.retain_mut(|bridge| {
            let mut links = cx.queues.sessions.iter().filter(|(_, session)| session.kind().is_bridge());
            let stays = is_wanted(bridge)
                || links.any(|(_, link)| bridge_name(link.client_id()) == Some(&bridge.name));
            if !stays {
                bridge.delete_rows(cx.journal);
            }
            stays
        });
        self.divide_gap_memory();
        let without_rules: Vec<usize> =
            (0..self.bridges.len()).filter(|at| !is_wanted(&self.bridges[*at])).collect();
        for RetainedBridge { name, rules, exclusions, links } in wanted {
            let at = self.bridge_named(&name);
            let bridge = &mut self.bridges[at];
            bridge.set_links(links, cx);
            bridge.inbound.retain(|topic| {
                let exists = cx.values.get(topic).is_some();
                if !exists {
                    cx.journal.delete_leftover(RowSpace::Broker, rows::inbound_key(&name, topic));
                }
                exists
            });
            bridge.exclusions = exclusions;
            bridge.follow_placement(Some(rules), cx);
        }
        for at in without_rules {
            self.bridges[at].follow_placement(Some(Vec::new()), cx);
        }
        self.resend_after_crash(cx);
    }
}

impl BridgeSync {
    /// Adopts new `rules`, if given, and the current list of central brokers. Schedules a resend of the
    /// retained values whose destination changes by that.
    pub(super) fn follow_placement(&mut self, rules: Option<Vec<RetainedRule>>, cx: &mut SyncContext<'_>) {
        let list = cx.placements.list_in_force(&self.name).cloned().unwrap_or_default();
        if rules.is_none() && self.list == list {
            return;
        }
        let rules = rules.unwrap_or_else(|| self.rules.clone());
        let old_rules = std::mem::replace(&mut self.rules, rules);
        let old_list = std::mem::replace(&mut self.list, list);
        // Open gaps for moved topics, unless the bridge is new and has no row yet: its first sweep sends all values.
        if !self.stored.is_empty() && (old_rules != self.rules || old_list != self.list) {
            self.gaps.expect_strays_everywhere();
            self.open_moved(&old_rules, &old_list, cx);
        }
        self.save(cx.journal);
        self.drop_needless_gaps(cx);
        for link in 0..self.links.len() {
            self.schedule_all(link, cx);
        }
    }

    /// Stops tracking unconfirmed retained values for central brokers that no longer get their topics.
    pub(super) fn drop_needless_gaps(&mut self, cx: &mut SyncContext<'_>) {
        let is_needed = |central: CentralId, topic: &str| {
            let Some(owner) = self.owner(topic, cx) else { return false };
            self.forwards(topic) && self.links[owner].targets().any(|target| target.central == central)
        };
        // Keep a deletion for any central broker, unless the topic has a value that is forwarded again.
        let has_value = |topic: &str| self.forwards(topic) && cx.values.get(topic).is_some();
        let needless = self.gaps.iter().filter(|(central, topic, gap)| {
            (!gap.is_deletion() || has_value(topic)) && !is_needed(*central, topic)
        });
        let needless: Vec<_> = needless.map(|(central, topic, _)| (central, topic.clone())).collect();
        for (central, topic) in needless {
            cx.journal.split_point();
            self.close(central, &topic, cx.journal);
        }
    }

    fn delete_rows(&mut self, journal: &mut Journal) {
        journal.delete(RowSpace::Broker, rows::bridge_key(&self.name));
        self.gaps.retain(journal, |_, _, _| false);
        for topic in &self.inbound {
            journal.delete_leftover(RowSpace::Broker, rows::inbound_key(&self.name, topic));
        }
    }

    /// Replaces the bridge's links by the configured ones. A link with the same client ID and primary keeps
    /// its state; any other one starts by sending all retained values.
    fn set_links(&mut self, wanted: Vec<RetainedLink>, cx: &mut SyncContext<'_>) {
        let is_same = |old: &LinkSync, new: &RetainedLink| {
            old.client_id == new.client_id && old.primary.central == new.primary
        };
        for link in 0..self.links.len() {
            if !wanted.iter().any(|new| is_same(&self.links[link], new)) {
                self.on_down(link, cx);
            }
        }
        let mut old = std::mem::take(&mut self.links);
        let awaiting: Vec<bool> = wanted.iter().map(|new| new.awaits_unpacker).collect();
        for new in wanted {
            self.gaps.add_central(new.primary, false);
            let before = old.iter().position(|old| old.client_id == new.client_id).map(|at| old.remove(at));
            let link = match before {
                Some(before) if is_same(&before, &new) => before,
                before => {
                    if let Some(before) = before
                        && !new.is_over
                    {
                        // Copy the pending deletions to the new address, which may be another way to the same broker.
                        self.copy_deletions(before.primary.central, new.primary, cx.journal);
                    }
                    LinkSync::new(new.client_id, CentralBrokerSync::new(new.primary))
                }
            };
            self.links.push(LinkSync {
                is_over: new.is_over,
                pack_within_millis: new.pack_within_millis,
                is_metered: new.has_budget || new.pack_within_millis.is_some(),
                ..link
            });
        }
        for gone in &old {
            self.gaps.remove_central(gone.unpacker(), cx.journal);
        }
        for (link, awaits_unpacker) in awaiting.into_iter().enumerate() {
            // Stop waiting for the unpacker if the link packs again: the present values then follow the old ones
            // there.
            if awaits_unpacker { self.await_unpacker(link, cx) } else { self.resend_after_unpacker(link, cx) }
        }
        self.forget_unused_centrals(cx.journal);
    }

    /// Records a *gap*, a possible difference at a central broker, for each retained value that has another
    /// destination now than under `old_rules` and `old_list`.
    fn open_moved(&mut self, old_rules: &[RetainedRule], old_list: &BrokerList, cx: &mut SyncContext<'_>) {
        let old_brokers = BrokerRanking::new(old_list.iter().map(|(name, weight)| (&**name, *weight)));
        let has_new_list = *old_list != self.list;
        let new_rules = self.rules.clone();
        let change = RuleChange::new(old_rules, &new_rules);

        cx.for_each_topic(|topic, cx| {
            if self.restored_at.is_value_outdated(topic, cx) {
                return;
            }
            let moved = change.move_of(topic);
            let has_other_broker = || {
                has_new_list
                    && !cx.placements.had_same_link(
                        &self.name,
                        old_list,
                        &old_brokers,
                        topic,
                        cx.queues.sessions,
                    )
            };
            if moved.is_some_and(|moved| moved.to.is_none()) {
                // Open a gap as a deletion for a topic that has lost its rule. It waits for the rule's return,
                // and covers a deletion in the meantime.
                let change =
                    RetainedChange { is_deletion: true, is_stored: cx.is_stored(topic), queue: None };
                let has_room = self.has_room_for_gap(cx);
                for (central, _) in self.gaps.centrals().collect::<Vec<_>>() {
                    // Keep the gap's queue: the queued changes of an excluded topic still leave, in their order.
                    let queue = self.gaps.get(central, topic).and_then(|gap| gap.queue());
                    self.open(central, topic, RetainedChange { queue, ..change }, has_room, cx.journal);
                }
            } else if (moved.is_some() || has_other_broker())
                && self.syncs(topic)
                && let Some(owner) = self.owner(topic, cx)
            {
                let lacking = self.links[owner].targets().filter(|target| !target.awaits_everything());
                let lacking: Vec<_> = lacking.map(|target| target.central).collect();
                for central in lacking {
                    self.reopen(central, topic, cx);
                }
            }
        });
    }

    /// Makes the deletions of retained values that are pending for the central broker `from` pending for `to`
    /// as well.
    pub(super) fn copy_deletions(&mut self, from: CentralId, to: CentralId, journal: &mut Journal) {
        let deletions = self.gaps.iter().filter(|(central, _, gap)| *central == from && gap.is_deletion());
        let topics: Vec<_> = deletions.map(|(_, topic, _)| topic.clone()).collect();
        for topic in topics {
            journal.split_point();
            self.gaps.open(
                to,
                &topic,
                RetainedChange { is_deletion: true, is_stored: true, queue: None },
                journal,
            );
        }
    }

    /// Forgets the central brokers that no link uses, beyond [`UNUSED_CENTRALS_MAX`]. The others are
    /// remembered, since they keep their values and may be used again.
    fn forget_unused_centrals(&mut self, journal: &mut Journal) {
        let targets = self.links.iter().flat_map(LinkSync::targets).map(|target| target.central);
        let in_use: BTreeSet<CentralId> = targets.chain(self.links.iter().map(LinkSync::unpacker)).collect();
        let unused: Vec<_> =
            self.gaps.centrals().map(|(id, _)| id).filter(|id| !in_use.contains(id)).collect();
        for (count, central) in unused.into_iter().enumerate() {
            if count < UNUSED_CENTRALS_MAX {
                self.gaps.add_central(central, true);
            } else {
                self.gaps.remove_central(central, journal);
            }
        }
    }
}
