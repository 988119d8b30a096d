//! What the machines have counted as lost, and which message each count can stand for.
//!
//! Counters name no message. So they are read each second, and each rise by one becomes an *entry* with its
//! time. At the end each missing message needs an entry of its own, whose cause applied to it at that time.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_model::status::LedgerCounts;

use super::model::{Kind, LIFETIME_SECS, Message};
use super::setup::BOUNDED_MESSAGES;
use super::world::World;
use crate::kit::gateway::{Clock, Counters, DateError};
use crate::kit::{CheckResult, SECOND, trace};

/// The rest of a lifetime travels in whole seconds, over at most two hops.
const ROUNDING: u64 = 2 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Expired,
    QueueFull,
    NoSubscriber,
    /// It is still queued at rest.
    Waiting,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    /// Its index among the gateways.
    machine: usize,
    cause: Cause,
    at: u64,
}

#[derive(Default)]
pub struct Ledgers {
    entries: Vec<Entry>,
    /// By machine, the last reading of its running process.
    last: BTreeMap<usize, Counters>,
    /// By machine, each state of its clock, and since when.
    dates: BTreeMap<usize, Vec<(u64, DateError)>>,
}

impl World {
    pub fn read_clocks(&mut self) {
        for (machine, gateway) in self.gateways.iter().enumerate() {
            let dates = self.ledgers.dates.entry(machine).or_default();
            if dates.last().is_none_or(|(_, last)| *last != gateway.date_error()) {
                dates.push((self.net.now, gateway.date_error()));
            }
        }
    }

    pub fn read_ledgers(&mut self) -> CheckResult {
        for machine in 0..self.gateways.len() {
            if let Some(process) = &self.gateways[machine].process {
                let counters = Counters::of(process, &self.net);
                self.enter(machine, &counters)?;
                self.ledgers.last.insert(machine, counters);
            }
        }
        Ok(())
    }

    /// Checks and enters what has changed since the last reading, and forgets that reading.
    pub fn enter(&mut self, machine: usize, counters: &Counters) -> CheckResult {
        let before = self.ledgers.last.remove(&machine).unwrap_or_default();
        let host = self.gateways[machine].host;
        let ledger = &counters.ledger;
        if entered(ledger) != left(ledger) + ledger.waiting {
            return Err(format!("unbalanced: {host} has {ledger:?}"));
        }
        let is_bounded = self.setup.sites.get(machine).is_some_and(|site| site.overflow.is_some());
        let may_be_full = is_bounded && entered(ledger) >= left(&before.ledger) + BOUNDED_MESSAGES;
        for (cause, count) in &ledger.dropped {
            let new = count - before.ledger.dropped.get(cause).unwrap_or(&0);
            // Nothing is promised for QoS 0 that is not queued, so its drops stand for no message.
            if new == 0 || cause.starts_with("qos0_") {
                continue;
            }
            if cause != "queue_full" || !may_be_full {
                return Err(format!("dropped: {host} had no cause for {cause}: {ledger:?}"));
            }
            self.add_entries(machine, Cause::QueueFull, new);
        }
        self.add_entries(machine, Cause::NoSubscriber, ledger.no_subscribers - before.ledger.no_subscribers);
        self.add_entries(machine, Cause::Expired, expired(counters) - expired(&before));
        if let Some(site) = self.sites.get_mut(machine) {
            site.no_room.add(&before, counters);
        }
        Ok(())
    }

    fn add_entries(&mut self, machine: usize, cause: Cause, count: u64) {
        for _ in 0..count {
            trace(self.net.now, self.gateways[machine].host, format_args!("counts {cause:?}"));
            self.ledgers.entries.push(Entry { machine, cause, at: self.net.now });
        }
    }

    /// Each message that is owed at rest, and is no dead letter, has an entry of its own.
    pub fn check_entries(&mut self) -> CheckResult {
        self.read_ledgers()?;
        for machine in 0..self.gateways.len() {
            self.add_entries(machine, Cause::Waiting, self.waiting_at(machine));
        }
        let entries = &self.ledgers.entries;
        let mut matching = Matching::default();
        for (number, message) in self.model.owed().filter(|(_, message)| !message.is_dead_letter) {
            let fitting = (0..entries.len()).filter(|entry| self.explains(entries[*entry], message));
            matching.candidates.insert(number, fitting.collect());
            if !matching.assign(number, &mut BTreeSet::new()) {
                return Err(format!("lost: {number} is in no ledger with a cause: {message:?}"));
            }
        }
        for (entry, number) in &matching.owners {
            let cause = entries[*entry].cause;
            self.tally.count(format!("messages counted: {cause:?}"), 1);
            if cause == Cause::Expired && self.model.messages[*number].kind != Kind::Expiring {
                self.tally.count("age_max: messages ended", 1);
            }
        }
        Ok(())
    }

    fn explains(&self, entry: Entry, message: &Message) -> bool {
        let Some(sent_at) = message.sent_at.filter(|at| *at <= entry.at) else { return false };
        let is_central = entry.machine >= self.sites.len();
        if message.kind == Kind::Command || entry.machine != message.site && !is_central {
            return false;
        }
        match entry.cause {
            Cause::Expired => {
                let own_secs = (message.kind == Kind::Expiring).then_some(u64::from(LIFETIME_SECS));
                let age_max = self.setup.sites[message.site].age_max.filter(|_| !is_central);
                let Some(secs) = own_secs.into_iter().chain(age_max).min() else { return false };
                let age = entry.at - sent_at + self.lead_of_clocks(message.site, sent_at, entry);
                let rounding = if is_central { ROUNDING } else { SECOND / 1000 };
                age + rounding >= secs * SECOND
            }
            Cause::QueueFull => true,
            Cause::NoSubscriber => message.no_subscriber == Some(true),
            // forwarding-details.md: a rejected message with nothing behind it waits for the next one.
            Cause::Waiting => message.kind == Kind::Forbidden,
        }
    }

    /// How much older than its true age a message can look by the dates on its way to the entry.
    fn lead_of_clocks(&self, site: usize, sent_at: u64, entry: Entry) -> u64 {
        let at_site = self.ledgers.dates_between(site, sent_at, entry.at);
        let at_entry = self.ledgers.dates_between(entry.machine, sent_at, entry.at);
        let mut millis = 0;
        // time.md: a confirmed date that was in the past makes a power cut look longer.
        if self.setup.sites.get(entry.machine).is_none_or(|site| site.clock == Clock::Battery) {
            for pair in at_entry.windows(2).filter(|pair| pair[0].boot != pair[1].boot) {
                millis = millis.max(pair[1].millis - pair[0].millis);
            }
        }
        // packs-details.md: without receipts, the unpacker compares the date in a pack with its own.
        if self.gateways[entry.machine].host == "unpacker" && !self.setup.receipts {
            for packed in &at_site {
                millis = at_entry.iter().map(|own| own.millis - packed.millis).fold(millis, i64::max);
            }
        }
        millis as u64 * 1000
    }
}

impl Ledgers {
    fn dates_between(&self, machine: usize, from: u64, to: u64) -> Vec<DateError> {
        let dates = &self.dates[&machine];
        let first = dates.iter().rposition(|(since, _)| *since < from).unwrap_or(0);
        dates[first..].iter().take_while(|(since, _)| *since <= to).map(|(_, date)| *date).collect()
    }
}

/// A bipartite matching of messages to entries.
#[derive(Default)]
struct Matching {
    /// By message, the entries that can stand for it.
    candidates: BTreeMap<usize, Vec<usize>>,
    /// By entry, its message.
    owners: BTreeMap<usize, usize>,
}

impl Matching {
    /// Finds a free entry, or one whose owner can take another.
    fn assign(&mut self, message: usize, tried: &mut BTreeSet<usize>) -> bool {
        let candidates = self.candidates[&message].clone();
        let free = candidates.iter().find(|entry| !self.owners.contains_key(entry));
        let is_freed = |entry: &&usize| tried.insert(**entry) && self.assign(self.owners[*entry], tried);
        let Some(entry) = free.or_else(|| candidates.iter().find(is_freed)) else { return false };
        self.owners.insert(*entry, message);
        true
    }
}

fn entered(ledger: &LedgerCounts) -> u64 {
    ledger.entered().iter().map(|(_, count)| count).sum()
}

fn left(ledger: &LedgerCounts) -> u64 {
    ledger.left().iter().map(|(_, count)| count).chain(ledger.dropped.values()).sum()
}

/// The auditor's copies are not on the way to a consumer.
fn expired(counters: &Counters) -> u64 {
    counters.expired - counters.expired_by_queue.get("auditor").unwrap_or(&0)
}
