//! One gateway whose bridge has several central brokers: retained values, subscriptions, packs, the ledger
//! and the order of messages, through outages, kills, restores and reloads. See `../README.md`.

mod cases;
mod failover;
mod healing;
mod jobs;
mod ledger;
mod logins;
mod overtaking;
mod packs;
mod resends;
mod retained;
mod ring;
mod world;

use std::collections::{BTreeMap, BTreeSet};

use tidegate_bridge::config::address::Address;
use tidegate_bridge::config::standbys::StandbyKind;
use tidegate_bridge::config::{LinkConfig, Rule};
use tidegate_broker::operate::SearchAction;
use tidegate_model::bridge::placement::backups;
use tidegate_model::{BrokerConfig, ConnId, MessageHead, Priority, Qos};

use crate::kit::{NEVER, Random, SECOND, Tally, commands, seeds};
use world::{World, limits};

const MINUTE: u64 = 60 * SECOND;
const QOS0: Qos = Qos::AtMostOnce;
const QOS1: Qos = Qos::AtLeastOnce;
const QUEUE: &str = "$bridge/dc";
/// Forwarded with RETAIN, each by a rule of its own.
const TREES: [&str; 2] = ["s", "t"];

fn rule(filter: &str) -> Rule {
    Rule { filter: filter.into(), ..Rule::default() }
}

/// A bridge for the topics below `s/` and `t/`, without addresses.
fn bridge() -> LinkConfig {
    LinkConfig {
        backoff_max_millis: 8_000,
        down_after_millis: 5_000,
        back_after_millis: 10_000,
        ..default_bridge()
    }
}

/// The same with the default timers.
fn default_bridge() -> LinkConfig {
    LinkConfig {
        name: "dc".into(),
        client_id: "gateway".into(),
        gateway_id: "gateway".into(),
        out: TREES.map(|tree| rule(&format!("{tree}/#"))).into(),
        ..LinkConfig::default()
    }
}

/// The links of `bridge`. Hosts with a comma between them are a failover list; with a space they are a ring.
fn links(hosts: &str, bridge: &LinkConfig) -> Vec<LinkConfig> {
    if hosts.contains(' ') {
        return ring_of(&hosts.split(' ').map(|host| (host, 1)).collect::<Vec<_>>(), bridge);
    }
    vec![LinkConfig { addresses: hosts.split(',').map(address).collect(), ..bridge.clone() }]
}

/// The links to hosts that share the topics by their weights.
fn ring_of(list: &[(&str, u8)], bridge: &LinkConfig) -> Vec<LinkConfig> {
    let link = |(name, weight): &(&str, u8)| {
        let addresses = [*name].into_iter().chain(backups(list, name, "gateway")).map(address).collect();
        LinkConfig { addresses, standbys: StandbyKind::OtherShards, ..bridge.clone() }
            .for_broker(name, *weight)
    };
    list.iter().map(link).collect()
}

fn address(host: &str) -> Address {
    Address { host: host.into(), port: 1883, tls: false }
}

/// A gateway whose bridge is up.
fn site(hosts: &str, bridge: &LinkConfig) -> World {
    let mut world = World::new(1, limits(), links(hosts, bridge));
    world.run(MINUTE);
    world
}
