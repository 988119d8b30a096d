//! The age limit: a site first sends no message that is older. `ledgers` checks that it loses no younger one.
//!
//! The check reads what the links encode, since a packet can be on its way for long, or never arrive.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{self, Kind};
use super::world::World;
use super::{FIXED, run_all};
use crate::kit::mqtt::{self, Packet};
use crate::kit::net::Socket;
use crate::kit::scripted::Protocol;
use crate::kit::{CheckResult, SECOND};

/// Seeds of `seeds.txt` that failed before sites drew age limits. They stay the runs that they were.
const SEEDS_BEFORE_AGE_LIMITS: [u64; 21] = [
    56, 108, 174, 203, 297, 349, 967, 1064, 1067, 1079, 1146, 1177, 1492, 1755, 1829, 1885, 20480, 20515,
    20710, 21351, 21488,
];
/// The position of the protocol's version in the body of a CONNECT.
const VERSION_AT: usize = 6;
/// A gateway's clock counts whole milliseconds.
const ROUNDING: u64 = SECOND / 1000;

/// Whether the sites of this seed may have an age limit.
pub fn may_be_drawn(seed: u64) -> bool {
    !FIXED.contains(&seed) && !SEEDS_BEFORE_AGE_LIMITS.contains(&seed)
}

#[derive(Default)]
pub struct FirstSends {
    /// The messages of which a site has sent at least a piece.
    sent: BTreeSet<usize>,
    /// The version of MQTT of each connection.
    versions: BTreeMap<Socket, u8>,
}

impl World {
    /// Checks what the links have encoded since the last call.
    pub fn check_first_sends(&mut self) -> CheckResult {
        let Some(encoded) = self.net.encoded.as_mut().map(std::mem::take) else { return Ok(()) };
        for (host, socket, bytes) in encoded {
            let Some(site) = self.setup.sites.iter().position(|site| site.host == host) else { continue };
            let length = bytes.len() as u64;
            let numbers = self.numbers_in(socket, bytes);
            if self.net.crosses_sim(socket) {
                self.check_metered_send(site, &numbers, length)?;
            }

            let Some(age_max) = self.setup.sites[site].age_max else { continue };
            for number in numbers {
                if self.first_sends.sent.insert(number) {
                    self.check_first_send(number, age_max * SECOND)?;
                }
            }
        }
        Ok(())
    }

    fn check_first_send(&mut self, number: usize, age_max: u64) -> CheckResult {
        let message = &self.model.messages[number];
        // age-limit.md: retained messages still reach the central broker.
        // QoS 0 without `keep_qos0` is not queued.
        let is_unqueued = message.kind == Kind::Qos0 && !self.setup.sites[message.site].keep_qos0;
        if is_unqueued || matches!(message.kind, Kind::State | Kind::Event) {
            return Ok(());
        }

        // time.md: the time before a boot may not count.
        let Some(acknowledged_at) = message.acknowledged_at else { return Ok(()) };
        let since = acknowledged_at.max(self.gateways[message.site].counts_time_since);
        let age = self.net.now - since;
        if age > age_max + ROUNDING {
            return Err(format!("too old: {number} is first sent after {} ms: {message:?}", age / 1000));
        }
        self.tally.count("age_max: first sends checked", 1);
        Ok(())
    }

    /// The messages in whole packets or frames.
    fn numbers_in(&mut self, socket: Socket, mut bytes: Vec<u8>) -> Vec<usize> {
        if self.setup.protocol() != Protocol::Mqtt {
            let starts = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"{\"n\":"));
            return starts.filter_map(|at| model::number(&bytes[at..])).collect();
        }
        let mut numbers = Vec::new();
        while let Some(packet) = Packet::take(&mut bytes) {
            if packet.kind == mqtt::CONNECT {
                self.first_sends.versions.insert(socket, packet.body[VERSION_AT]);
            } else if packet.kind == mqtt::PUBLISH {
                let (publish, _) = packet.publish(self.first_sends.versions[&socket]);
                numbers.extend(self.model.contents(&publish).0);
            }
        }
        numbers
    }
}

#[test]
#[ignore = "slow"]
fn an_age_limit_ends_no_younger_message_and_lets_no_older_one_leave() {
    let has_limit = |seed: &u64| World::new(*seed).setup.sites.iter().any(|site| site.age_max.is_some());
    let tally = run_all((FIXED.end..).filter(has_limit).take(12));
    tally.require(&[
        "age_max: first sends checked",
        "age_max: messages ended",
        "pack",
        "retained values compared",
    ]);
}
