//! Retained values that come down: the datacenter changes setpoints during the faults, with QoS 0 and 1.
//!
//! They are states, so the model does not follow them as messages. Only the values at rest count.

use std::collections::BTreeMap;
use std::ops::Range;

use super::setup::Brokers;
use super::world::{Role, World};
use crate::kit::client::Client;
use crate::kit::mqtt::Publish;
use crate::kit::net::Host;
use crate::kit::scripted::Protocol;
use crate::kit::{CheckResult, Random, SECOND};

/// Enough that the last change of some falls into an outage.
const TOPICS: u64 = 12;
/// So few that a setpoint often returns to an earlier value.
const VALUES: u64 = 3;
const RECONNECT: u64 = 120 * SECOND;
const HOUR_AND_MORE: u64 = 3_700 * SECOND;
/// The most that a replay takes if nothing holds it up.
const QUICK_REPLAY: u64 = 5 * SECOND;

/// `SLOW_PAUSE_FACTOR` in `src/bridge/upstream/mqtt/replay/mod.rs`: after a slow replay, the next request waits
/// ten times as long. A site has so few setpoints that only a *stall* makes a replay slow: a time in which its
/// bridge is connected and cannot read.
#[derive(Default)]
pub struct ReplayPause {
    /// The last stall, joined with those that it follows closely.
    stall: Range<u64>,
    /// The latest end of a pause.
    until: u64,
}

impl ReplayPause {
    pub fn note_stall(&mut self, stall: Range<u64>) {
        if stall.start > self.stall.end + QUICK_REPLAY {
            self.stall.start = stall.start;
        }
        self.stall.end = self.stall.end.max(stall.end);
        let last_copy_at = self.stall.end + QUICK_REPLAY;
        self.until = self.until.max(last_copy_at + 10 * (last_copy_at - self.stall.start));
    }
}

impl World {
    /// One second's changes. `random` is a stream of its own, so the other draws stay as they are.
    pub fn change_setpoints(&mut self, random: &mut Random) {
        if self.setup.protocol() != Protocol::Mqtt || !random.one_in(4) {
            return;
        }
        let site = random.below(self.sites.len() as u64);
        let topic = random.below(TOPICS);
        // MQTT keeps the order only within one QoS, so each topic has its own.
        let qos = (topic % 2) as u8;
        let message =
            Publish::new(&format!("setpoints/{site}/{topic}"), random.below(VALUES).to_string(), qos);
        let broker = self.setup.first_hop();
        let planner = Client::new("planner", "consumer", broker, self.version_of(broker));
        self.clients.entry(Role::Planner).or_insert(planner).publish(0, Publish { retain: true, ..message });
    }

    /// Each site has every setpoint that its primary retains.
    pub fn check_setpoints(&mut self) -> CheckResult {
        if self.setup.protocol() != Protocol::Mqtt {
            return Ok(());
        }
        for index in 0..self.sites.len() {
            let bridge = self.sites[index].bridge.clone();
            let site = self.setup.sites[index].clone();
            // forwarding-details.md: a shard is asked only with a new subscription.
            if matches!(bridge.brokers, Brokers::Sharded(_)) {
                continue;
            }
            // mosquitto-differences.md: with MQTT 3.1.1 a live change is retained only at the next connection.
            let is_mqtt_311 =
                bridge.keys.contains(&"protocol = 4") || self.version_of(self.setup.first_hop()) == 4;
            // several-brokers.md: the old session's setpoint can come last, and stays until the next one too.
            if is_mqtt_311 || self.sites[index].changed_session_offline {
                self.net.cut(site.host, SECOND);
                self.run(RECONNECT + site.nat.unwrap_or(0) * SECOND)?;
            }
            // forwarding-details.md: with packs or a budget the bridge asks once an hour.
            // several-brokers.md: a failback can take as long.
            let may_be_late =
                bridge.pack.is_some() || site.budget.is_some() || bridge.brokers == Brokers::Failover;
            if may_be_late && self.wrong_setpoint(index)?.is_some() {
                self.tally.count("setpoints compared again after an hour", 1);
                self.run(HOUR_AND_MORE)?;
            }
            let pause = (self.sites[index].replay_pause.until + QUICK_REPLAY).saturating_sub(self.net.now);
            if pause > 0 && self.wrong_setpoint(index)?.is_some() {
                self.tally.count("setpoints compared again after a slow replay", 1);
                self.run(pause)?;
            }
            self.wrong_setpoint(index)?.map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    fn wrong_setpoint(&mut self, site: usize) -> Result<Option<String>, String> {
        let here = self.setpoints_at(self.setup.sites[site].host, site)?;
        let there = self.setpoints_at(self.setup.first_hop(), site)?;
        self.tally.count("setpoints compared", there.len() as u64);
        // limits.md: a message that finds no room among the retained ones is only delivered. So a setpoint may be
        // missing, but never outdated.
        let may_lack = self.has_reached_retained_limit(site);
        let wrong =
            there.iter().find(|(topic, value)| here.get(*topic).map_or(!may_lack, |own| own != *value));
        Ok(wrong.map(|(topic, value)| {
            format!("setpoint: {topic} is {value}, and {:?} at the site", here.get(topic))
        }))
    }

    fn setpoints_at(&mut self, host: Host, site: usize) -> Result<BTreeMap<String, String>, String> {
        let values = self.read_at(host, &format!("setpoints/{site}/#"))?;
        Ok(values.into_iter().map(|value| (value.topic, String::from_utf8(value.payload).unwrap())).collect())
    }
}
