//! The checks of the headline, and of the state at rest. `model` checks each message as it arrives.

use std::collections::BTreeMap;

use tidegate_admin::Overview;

use super::model::{self, Exclusion, Kind, Message};
use super::world::{Role, World};
use crate::kit::CheckResult;
use crate::kit::SECOND;
use crate::kit::client::Client;
use crate::kit::mqtt::Publish;
use crate::kit::net::Host;
use crate::kit::scripted::{Protocol, Rejection};

/// What the tally calls a slow backlog that is excused.
pub const SLOW_AT_RATE_LIMIT: &str = "slow: a rate limit beside a forbidden message";
/// Far more tries than a bridge needs to find that a message is forbidden.
const TRIES_WITHOUT_VERDICT: u32 = 50;
/// The headline of a gateway that sees neither a fault nor a backlog begins so.
const FORWARDING: &str = "Forwarding to";
/// Longer than a message waits for a pack and is in flight. One that can expire does so sooner.
const OVERDUE: u64 = 30 * SECOND;
/// Time to notice a dead connection, and for the pauses and reconnects of each hop, and a failback.
const RECOVERY: u64 = 120 * SECOND;
/// several-brokers.md: a new list waits so long for a broker that acknowledges nothing.
const LIST_CHANGE: u64 = 180 * SECOND;
/// After so long without an arrival, and with empty queues, the world is at rest.
const QUIET: u64 = 60 * SECOND;
/// `src/bridge/link/packing/stream.rs`: the pause between two tries is at most as long as the unpacker has been
/// silent.
const RECEIPT_PAUSE: u64 = 330 * SECOND;
/// time.md: the longest wait of a bridge for a date that is unset or doubted.
const CLOCK_WAIT: u64 = 120 * SECOND;
/// uplink-details.md: the search for the interval of pings ends within this time.
const PING_SEARCH: u64 = 1_800 * SECOND;
const COMMANDS: u64 = 50;
const DRAIN_MAX: u64 = 7_200 * SECOND;
/// Some retained values are resent only after an hour, and a failback can take as long.
const HOUR_AND_MORE: u64 = 3_700 * SECOND;

impl World {
    /// No gateway says that all is well while one of its messages is overdue.
    pub fn check_headlines(&mut self) -> CheckResult {
        let now = self.net.now;
        for index in 0..self.sites.len() {
            let is_up = self.gateways[self.sites.len()..].iter().any(|central| central.process.is_some());
            if self.is_first_hop_real() && is_up && self.net.passes(self.setup.sites[index].host) {
                for message in self.model.sent(index) {
                    message.has_crossed = true;
                }
            }
            let Some(process) = &self.gateways[index].process else { continue };
            let health = process.overview(&self.net).health;
            let names_a_loss = health.text.contains("Since the start:");
            if !health.headline.starts_with(FORWARDING) || names_a_loss {
                continue;
            }
            self.tally.count("headline: all is well", 1);
            // uplink-details.md: packs wait longer.
            if process
                .links
                .iter()
                .any(|link| link.status.snapshot().usage.budget.is_some_and(|it| it.pack_delay_ms > 0))
            {
                continue;
            }
            let since_start = self.sites[index].ended_at + SECOND..now.saturating_sub(OVERDUE);
            let is_overdue = |message: &Message| {
                (message.site == index
                    && !matches!(message.kind, Kind::Command | Kind::Expiring)
                    && !message.has_crossed)
                    // uplinks.md: what waits for an unmetered link is no problem.
                    && !self.setup.sites[index].holds(&message.topic)
                    && message.sent_at.is_some_and(|at| since_start.contains(&at))
                    && message.acknowledged_at.is_some_and(|at| since_start.contains(&at))
            };
            if let Some((number, message)) = self.model.owed().find(|(_, message)| is_overdue(message)) {
                return Err(format!(
                    "untrue headline: all is well at site {index}, but not for {number}: {message:?}"
                ));
            }
        }
        Ok(())
    }

    /// From now on all is healthy: the backlog leaves at the speed of the link.
    pub fn check_drain(&mut self) -> CheckResult {
        let pause =
            if self.sites.iter().any(|site| site.list_changed_at.is_some()) { LIST_CHANGE } else { 0 };
        let has_receipts = self.setup.receipts && self.setup.unpacker.is_some();
        let pause = pause + if has_receipts { RECEIPT_PAUSE } else { 0 };
        let healthy_at = self.net.now;
        let allowed = RECOVERY + pause + 3 * self.ideal_drain();
        self.come_to_rest()?;
        let allowed = allowed + self.awaited_clock_at.saturating_sub(healthy_at).min(CLOCK_WAIT);
        // forwarding-details.md, "Dead letters": a rejected message may be retried for minutes.
        let arrivals = self.model.messages.iter().filter(|message| !message.was_rejected());
        let arrivals = arrivals.filter(|message| !self.may_wait_long(message));
        match arrivals.max_by_key(|message| message.arrived_at) {
            Some(last @ Message { arrived_at: Some(at), .. }) if *at > healthy_at + allowed => {
                if self.rate_limit_hides_forbidden_message() {
                    self.tally.count(SLOW_AT_RATE_LIMIT, 1);
                    return Ok(());
                }
                let took = (at - healthy_at) / SECOND;
                let allowed = allowed / SECOND;
                Err(format!("slow: the backlog took {took} s, and {allowed} s are allowed: {last:?}"))
            }
            _ => Ok(()),
        }
    }

    /// forwarding-details.md, "Dead letters": a broker that closes without a reason both at its rate limit and
    /// at a forbidden message can keep the bridge from finding either.
    fn rate_limit_hides_forbidden_message(&self) -> bool {
        let closes_at_both = self.setup.behaviour.is_some_and(|broker| {
            broker.rate_max.is_some()
                && [broker.when_too_fast, broker.when_forbidden] == [Rejection::Close; 2]
        });
        let lacks_verdict =
            |message: &Message| message.kind == Kind::Forbidden && message.rejections > TRIES_WITHOUT_VERDICT;
        closes_at_both && self.model.messages.iter().any(lacks_verdict)
    }

    /// several-brokers.md: commands wait at the primary until the bridge fails back, which may take an hour.
    /// uplinks.md: behind a NAT they may wait for the next ping.
    fn may_wait_long(&self, message: &Message) -> bool {
        message.kind == Kind::Command
            && (self.setup.brokers.len() > 1 || self.setup.sites[message.site].nat.is_some())
    }

    /// Behind a NAT, an idle bridge finds an interval of pings that keeps its connection. An alarm follows.
    pub fn check_nats(&mut self) -> CheckResult {
        let nats: Vec<_> =
            self.setup.sites.iter().enumerate().filter_map(|(at, site)| Some((at, site.nat?))).collect();
        if nats.is_empty() {
            return Ok(());
        }
        self.run(PING_SEARCH)?;
        for (site, nat) in nats {
            for link in &self.gateways[site].process.as_ref().unwrap().links {
                let secs = link.status.snapshot().ping_interval_s.map_or(0, u64::from);
                if !(1..=nat).contains(&secs) {
                    return Err(format!(
                        "pings: site {site} sends one each {secs} s behind a NAT of {nat} s"
                    ));
                }
            }
            self.tally.count("NAT: interval found", 1);
            self.publish(site, Kind::Alarm, 0);
        }
        self.come_to_rest()
    }

    /// The time that the backlog takes if the delays of all limits on its way add up.
    fn ideal_drain(&self) -> u64 {
        let time_of = |message: &Message| {
            let shape = self.setup.sites[message.site].shape;
            let bridge = &self.sites[message.site].bridge;
            let bytes = 100 + message.bytes as u64;
            let behaviour = self.setup.behaviour;
            let window = bridge
                .window
                .into_iter()
                .chain(behaviour.map(|behaviour| behaviour.receive_max.into()))
                .fold(20, u64::min);
            let pieces = 1 + bridge.pack.map_or(0, |(_, bytes_max)| bytes / bytes_max);
            let rates = [bridge.rate_max, behaviour.and_then(|behaviour| behaviour.rate_max).map(u64::from)];
            let byte_rates = [Some(shape.bytes_per_second), bridge.bytes_per_second_max];
            let isolation =
                if message.kind == Kind::Forbidden { 10 * SECOND + 20 * shape.rtt_micros } else { 0 };
            (isolation + pieces * shape.rtt_micros / if message.kind == Kind::Command { 1 } else { window })
                + rates.into_iter().flatten().map(|rate| pieces * SECOND / rate).sum::<u64>()
                + byte_rates.into_iter().flatten().map(|rate| bytes * SECOND / rate).sum::<u64>()
        };
        self.model.messages.iter().filter(|message| message.arrived_at.is_none()).map(time_of).sum()
    }

    /// Far more commands than a small queue holds come down at once. Their arrival is checked as any other.
    pub fn send_many_commands(&mut self) -> CheckResult {
        if self.setup.protocol() != Protocol::Mqtt {
            return Ok(());
        }
        for (site, variant) in (0..self.sites.len()).flat_map(|site| (0..COMMANDS).map(move |n| (site, n))) {
            self.publish(site, Kind::Command, variant);
        }
        self.come_to_rest()
    }

    pub fn come_to_rest(&mut self) -> CheckResult {
        let since = self.net.now;
        let mut busy_at = self.net.now;
        while self.net.now < busy_at + QUIET {
            self.run(5 * SECOND)?;
            self.check_headlines()?;
            if (0..self.sites.len()).any(|site| self.clock_wait_millis(site).is_some()) {
                self.awaited_clock_at = self.net.now;
            }
            let statuses =
                self.gateways.iter().filter_map(|one| Some(one.process.as_ref()?.overview(&self.net)));
            // forwarding-details.md: a rejected message with nothing behind it waits for the next one.
            let may_wait = self
                .model
                .owed()
                .filter(|(_, one)| one.kind == Kind::Forbidden && one.was_rejected())
                .count() as u64;
            let waiting = statuses.into_iter().find(|status| waiting_in(status) > may_wait);
            let may_come = self.net.now < since + HOUR_AND_MORE
                && self.model.owed().any(|(_, message)| self.may_wait_long(message));
            if waiting.is_some()
                || may_come
                || self.awaits_unpacker()
                || !self.clients.values().all(Client::is_idle)
            {
                busy_at = self.net.now;
            }
            busy_at =
                self.model.messages.iter().filter_map(|message| message.arrived_at).fold(busy_at, u64::max);
            if self.net.now > since + DRAIN_MAX {
                return Err(format!("stuck: {:?}", waiting.map(|status| status.health)));
            }
        }
        Ok(())
    }

    /// A gateway's status says that old retained values may still come out of the unpacker.
    pub fn awaits_unpacker(&self) -> bool {
        let statuses = self.gateways.iter().filter_map(|one| Some(one.process.as_ref()?.overview(&self.net)));
        statuses.flat_map(|status| status.health.problems).any(|problem| problem.code == "awaits_unpacker")
    }

    pub fn waiting_at(&self, gateway: usize) -> u64 {
        waiting_in(&self.gateways[gateway].process.as_ref().unwrap().overview(&self.net))
    }

    /// Each acknowledged message has arrived, or is a dead letter or counted in a ledger, with a cause.
    pub fn check_losses(&mut self) -> CheckResult {
        for index in 0..self.gateways.len() {
            for letter in self.read_at(self.gateways[index].host, "$queue/dead-letters")? {
                self.check_dead_letter(index, &letter)?;
            }
        }
        self.check_entries()
    }

    /// Only what a central broker has rejected, or would reject, becomes a dead letter.
    fn check_dead_letter(&mut self, machine: usize, letter: &Publish) -> CheckResult {
        if letter.topic.ends_with("/pack") {
            return self.check_dead_pack(letter);
        }
        let prefix = if machine < self.sites.len() { format!("sites/{machine}/") } else { String::new() };
        let topic = format!("{prefix}{}", letter.topic);
        let number = self.model.identify(&letter.payload);
        let name = match number.map(|number| &self.model.messages[number]) {
            Some(message) if message.kind == Kind::Forbidden => "dead letters: forbidden",
            // forwarding-details.md: a full broker that accepts a message now and then gets a good one blamed.
            Some(message) if message.was_rejected() => "dead letters: others",
            None if letter.payload.is_empty() && self.model.rejected_deletions.contains_key(&topic) => {
                "dead letters: deletions"
            }
            // bridges.md, "Exclude topics".
            _ if self.was_excluded_beside_a_rejection(machine, &letter.topic) => "dead letters: excluded",
            other => {
                return Err(format!("dead letter: nobody has rejected {number:?} on {topic}: {other:?}"));
            }
        };
        self.tally.count(name, 1);
        if let Some(number) = number {
            self.model.messages[number].is_dead_letter = true;
        }
        // forwarding.md: a rejected retained value is not retried.
        self.model.excuse_changes(number.or(self.model.rejected_deletions.get(&topic).copied()));
        Ok(())
    }

    /// Reads what has come out of the unpacker.
    pub fn check_unpacker(&mut self) -> CheckResult {
        if let Some(auditor) = self.clients.get_mut(&Role::Auditor) {
            auditor.go_offline(0, &mut self.net);
        }
        self.run(30 * SECOND)
    }

    /// Each site retains the same as the central broker that gets the topic.
    pub fn check_retained(&mut self) -> CheckResult {
        if self.setup.protocol() != Protocol::Mqtt || self.compare_retained()?.is_none() {
            return Ok(());
        }
        // packs.md: receipts leave no old value.
        // forwarding-details.md, "Retained messages": a lost session may take an hour.
        if self.setup.receipts
            && self.setup.unpacker.is_some()
            && self.forgot_at.is_none()
            && self.setup.behaviour.is_none_or(|it| it.keeps_sessions)
        {
            return self.compare_retained()?.map_or(Ok(()), Err);
        }
        self.tally.count("retained values compared again after an hour", 1);
        self.run(HOUR_AND_MORE)?;
        self.compare_retained()?.map_or(Ok(()), Err)
    }

    /// Describes a difference between the retained values, if there is one.
    pub fn compare_retained(&mut self) -> Result<Option<String>, String> {
        for index in 0..self.sites.len() {
            let here = self.retained_at(self.setup.sites[index].host, "state/#")?;
            for variant in 0..4 {
                let topic = format!("sites/{index}/state/{variant}");
                let broker = self.broker_of(index, variant)?;
                let here = here.get(&format!("state/{variant}"));
                let there = self.retained_at(broker, &topic)?.remove(&topic);
                // forwarding.md: the gateway cannot delete a topic that is not in its backup.
                let is_unknown = here.is_none() && self.sites[index].was_restored;
                if here != there.as_ref() && !is_unknown && !self.model.may_differ(&topic) {
                    return Ok(Some(format!(
                        "retained: {topic} is {here:?} at the gateway, and {there:?} at {broker}"
                    )));
                }
                self.tally.count("retained values compared", 1);
            }
        }
        Ok(None)
    }

    /// Finds the central broker of a retained topic, with a message on it that is not retained.
    fn broker_of(&mut self, site: usize, variant: u64) -> Result<Host, String> {
        if self.setup.brokers.len() == 1 {
            return Ok("a");
        }
        let (number, message) = self.model.create(site, Kind::State, variant, 0);
        self.model.messages[number as usize].is_retained = false;
        // It replaces no value, so one that was excluded may still be resent behind it. So may one that has
        // reached its age limit; forwarding-details.md: a value is resent after the backlog.
        let age_max = self.setup.sites[site].age_max.map_or(u64::MAX, |secs| secs * SECOND);
        for earlier in self.model.sent(site).filter(|earlier| earlier.topic == message.topic) {
            let is_too_old = earlier.sent_at.is_some_and(|at| self.net.now - at >= age_max);
            earlier.excuses.order |=
                earlier.exclusion == Exclusion::Either || (earlier.is_retained && is_too_old);
        }
        self.clients
            .get_mut(&Role::Device(site))
            .unwrap()
            .publish(number, Publish { retain: false, ..message });
        self.run(20 * SECOND)?;
        // time.md: a bridge that a reload has started waits two minutes for an unset clock.
        if let Some(millis) = self.clock_wait_millis(site) {
            self.run(millis.min(100_000) * 1000 + 20 * SECOND)?;
        }
        self.model
            .consumer_of(number as usize)
            .ok_or_else(|| format!("slow: {number} does not arrive at rest"))
    }

    /// How much longer the site says that its messages may wait for the clock.
    pub fn clock_wait_millis(&self, site: usize) -> Option<u64> {
        let links = &self.gateways[site].process.as_ref()?.links;
        links.iter().filter_map(|link| link.status.snapshot().clock_wait_ms).max()
    }

    pub fn retained_at(&mut self, host: Host, filter: &str) -> Result<BTreeMap<String, usize>, String> {
        let values = self.read_at(host, filter)?.into_iter().filter(|value| value.retain);
        Ok(values.map(|value| (value.topic, model::number(&value.payload).unwrap())).collect())
    }

    /// What a new subscriber gets.
    pub fn read_at(&mut self, host: Host, filter: &str) -> Result<Vec<Publish>, String> {
        self.clients.insert(
            Role::Reader,
            Client::new("reader", host, host, self.version_of(host)).subscribed(filter),
        );
        self.run(5 * SECOND)?;
        let mut reader = self.clients.remove(&Role::Reader).unwrap();
        assert!(reader.is_ready(), "{host} serves a new client");
        reader.go_offline(0, &mut self.net);
        Ok(std::mem::take(&mut self.read))
    }

    /// A central broker that loses everything gets the retained values again, and no old event.
    pub fn check_resend(&mut self) -> CheckResult {
        if self.scripted.is_empty() || self.setup.protocol() != Protocol::Mqtt {
            return Ok(());
        }
        self.model.repeats.clear();
        for broker in &mut self.scripted {
            broker.restart(0, true, &mut self.net);
        }
        self.come_to_rest()?;
        let mut repeats = self.model.repeats.iter().map(|number| &self.model.messages[*number]);
        repeats
            .find(|message| message.kind != Kind::State)
            .map_or(Ok(()), |old| Err(format!("old event: {old:?}")))
    }
}

fn waiting_in(status: &Overview) -> u64 {
    status.bridges.iter().map(|bridge| bridge.ledger.waiting).sum()
}
