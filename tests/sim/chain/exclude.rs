//! Operators change the `exclude` of a site's bridge, by a reload or a restart, also behind a backlog.
//!
//! It acts where a message joins the queue. So the list at that moment decides whether a message must arrive
//! or must not, and only one that meets a change may do either.

use std::collections::BTreeSet;

use super::model::{Exclusion, Kind};
use super::world::World;
use crate::kit::gateway::End;
use crate::kit::scripted::Protocol;
use crate::kit::{CheckResult, Random, SECOND, mqtt};

/// Seeds of `seeds.txt` that failed before bridges drew `exclude`. They stay the runs that they were.
const SEEDS_WITHOUT_EXCLUDE: [u64; 12] = [108, 174, 203, 297, 349, 1064, 1067, 1079, 1177, 1492, 1829, 1885];
const FILTERS: [&str; 7] =
    ["sensors/0", "+/1", "sensors/qos0", "sensors/picture", "state/#", "logs/#", "events/+"];
/// A bridge has queued the existing retained values so long after a filter was taken out.
const RESEND: u64 = 2 * SECOND;
const OUTAGE: u64 = 15 * SECOND;
/// The list changes so long after the start of an outage.
const CHANGE_AFTER: u64 = 5 * SECOND;

/// It has a random source of its own, so the other draws of a seed stay as they are.
pub struct Excluder {
    random: Random,
    is_active: bool,
    /// The site and the time of the next change.
    next: Option<(usize, u64)>,
}

impl Excluder {
    pub fn new(seed: u64) -> Self {
        let mut random = Random(seed ^ (91 << 32));
        let is_active = random.one_in(3) && !SEEDS_WITHOUT_EXCLUDE.contains(&seed);
        Self { random, is_active, next: None }
    }

    /// One second's work, if there is any. Returns when the site is healthy again.
    pub fn work(&mut self, world: &mut World) -> u64 {
        let now = world.net.now;
        if let Some((site, _)) = self.next.take_if(|(_, at)| *at <= now) {
            self.change(world, site);
            return now + 3 * SECOND;
        }
        if !self.is_active || self.next.is_some() || !self.random.one_in(40) {
            return now;
        }
        let site = self.random.below(world.sites.len() as u64) as usize;
        self.next = Some((site, now + CHANGE_AFTER));
        if self.random.one_in(2) {
            return now;
        }
        world.net.cut(world.setup.sites[site].host, OUTAGE);
        for kind in [Kind::Reading, Kind::Reading, Kind::Log, Kind::State, Kind::Deletion, Kind::Event] {
            world.publish(site, kind, self.random.number());
        }
        now + OUTAGE
    }

    fn change(&mut self, world: &mut World, site: usize) {
        let is_emptied = !world.sites[site].bridge.exclude.is_empty() && self.random.one_in(3);
        let list = FILTERS.into_iter().filter(|_| !is_emptied && self.random.one_in(3)).collect();
        if world.gateways[site].is_running() && self.random.one_in(3) {
            world.gateways[site].end(End::Orderly, SECOND, &world.net);
        }
        let way = if world.gateways[site].is_running() { "exclude: reload" } else { "exclude: restart" };
        world.tally.count(way, 1);
        world.set_exclude(site, list);
    }
}

impl World {
    pub fn set_exclude(&mut self, index: usize, list: Vec<&'static str>) {
        let site = &mut self.sites[index];
        let old = std::mem::replace(&mut site.bridge.exclude, list.clone());
        let is_added = |topic: &str| excludes(&list, topic) && !excludes(&old, topic);
        let is_removed = |topic: &str| excludes(&old, topic) && !excludes(&list, topic);
        if !self.net.passes(self.setup.sites[index].host) {
            let backlog = self.model.owed().filter(|(_, one)| one.site == index && is_added(&one.topic));
            let form = if site.bridge.pack.is_some() { "packed" } else { "plain" };
            self.tally.count(format!("exclude: {form} backlog in an outage"), backlog.count() as u64);
        }
        let mut replaced = BTreeSet::new();
        for message in self.model.sent(index).rev() {
            let is_retained = matches!(message.kind, Kind::State | Kind::Deletion | Kind::Event);
            let may_be_current = !replaced.contains(&message.topic) || site.backed_up_at.is_some();
            // Taking a filter out acts like adding a rule, which forwards the current retained values.
            let is_resent = is_retained && may_be_current && is_removed(&message.topic);
            let may_be_unread = message.acknowledged_at.is_none();
            let meets_change = may_be_unread && (is_added(&message.topic) || is_removed(&message.topic));
            if meets_change || is_resent && message.exclusion == Exclusion::Excluded {
                message.exclusion = Exclusion::Either;
            }
            message.excuses.repeat |= is_resent;
            if is_retained && !may_be_unread {
                replaced.insert(message.topic.clone());
            }
        }
        site.old_excludes.push(old);
        site.all_excludes.push(list);
        self.reconfigure(index);
    }

    /// Whether one list has excluded both this topic and a message that was rejected repeatedly.
    pub fn was_excluded_beside_a_rejection(&self, index: usize, topic: &str) -> bool {
        let Some(site) = self.sites.get(index) else { return false };
        let rejected = || self.model.messages.iter().filter(|one| one.site == index && one.rejections > 1);
        let mut lists = site.all_excludes.iter().filter(|list| excludes(list, topic));
        lists.any(|list| rejected().any(|one| excludes(list, &one.topic)))
    }

    /// Of a message that a device sends now.
    pub fn exclusion_of(&mut self, index: usize, topic: &str) -> Exclusion {
        let site = &mut self.sites[index];
        if site.old_excludes.iter().any(|old| excludes(old, "events/door")) {
            site.resends_event_until = self.net.now + RESEND;
        }
        if self.gateways[index].process.as_ref().is_some_and(|process| !process.is_reloading()) {
            site.old_excludes.clear();
        }
        let is_excluded = excludes(&site.bridge.exclude, topic);
        if site.old_excludes.iter().any(|old| excludes(old, topic) != is_excluded) {
            return Exclusion::Either;
        }
        if is_excluded { Exclusion::Excluded } else { Exclusion::Forwarded }
    }

    /// At rest, takes all filters out. The later checks then demand the retained values that were left out.
    pub fn end_excludes(&mut self) -> CheckResult {
        for site in 0..self.sites.len() {
            if !self.sites[site].bridge.exclude.is_empty() {
                self.set_exclude(site, Vec::new());
                self.come_to_rest()?;
            }
        }
        Ok(())
    }

    /// At rest, an excluded retained value is neither sent nor deleted, until its filter is taken out.
    pub fn check_excluded_values(&mut self, excluder: &Excluder) -> CheckResult {
        if !excluder.is_active || self.setup.protocol() != Protocol::Mqtt || self.setup.brokers.len() > 1 {
            return Ok(());
        }
        for variant in 0..4 {
            self.publish(0, Kind::State, variant);
        }
        self.come_to_rest()?;
        let before = self.retained_at("a", "sites/0/state/#")?;
        self.set_exclude(0, vec!["state/#"]);
        self.come_to_rest()?;
        self.publish(0, Kind::State, 0);
        self.publish(0, Kind::Deletion, 1);
        self.come_to_rest()?;
        let after = self.retained_at("a", "sites/0/state/#")?;
        if before != after {
            return Err(format!("excluded: the central broker had {before:?}, and has {after:?}"));
        }
        self.tally.count("exclude: retained values left alone", before.len() as u64);
        self.end_excludes()?;
        self.check_retained()
    }
}

fn excludes(list: &[&str], topic: &str) -> bool {
    list.iter().any(|filter| mqtt::matches(filter, topic))
}
