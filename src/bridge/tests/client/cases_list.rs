//! Another list of central brokers while a bridge runs: the bridge keeps its connection and what is in
//! flight.

use std::time::Duration;

use super::cases_failover::{numbers, standby_in_use};
use super::upstream::{Peer, Published, Upstream};
use super::*;
use crate::config;
use crate::config::standbys::StandbyKind;

/// One of several central brokers. The others stand in for it in this order.
fn one_of(primary: &Upstream, others: &[&Upstream]) -> LinkConfig {
    let one = config(MqttVersion::V5, primary.port());
    let address = |other: &&Upstream| Address { port: other.port(), ..one.addresses[0].clone() };
    LinkConfig {
        addresses: std::iter::once(&primary).chain(others).map(address).collect(),
        standbys: StandbyKind::OtherShards,
        upstream: Some(config::ShardConfig { name: "a".into(), weight: 1, ..config::ShardConfig::default() }),
        down_after_millis: 60,
        // After a failover the wait for a subscriber would keep all but one message out of flight.
        subscriber_wait_millis: 0,
        ack_timeout_millis: 5_000,
        connect_timeout_millis: 5_000,
        ..one
    }
}

async fn take(peer: &mut Peer, published: &[Published]) {
    for one in published {
        peer.puback(one.id).await;
    }
}

#[tokio::test]
async fn a_connection_and_what_is_in_flight_outlive_a_change_of_the_list_behind_it() {
    let primary = Upstream::start(MqttVersion::V5).await;
    let first = Upstream::start(MqttVersion::V5).await;
    let second = Upstream::start(MqttVersion::V5).await;
    let link = Running::start(one_of(&primary, &[]));
    link.broker.enqueue_numbers(0..10);
    let mut peer = primary.login().await;
    let under_way = peer.publishes(10).await;
    link.status.reconfigure(one_of(&primary, &[&first]));
    assert_eq!(peer.read_within(Duration::from_millis(50)).await, None);
    take(&mut peer, &under_way).await;
    let counters = link.until("answers", |s| s.counters.acked == 10).await.counters;
    assert_eq!((counters.connects, counters.resent), (1, 0));

    // A broker that has joined takes the place of this one.
    let away = one_of(&primary, &[&second, &first]);
    drop((primary, peer));
    link.until("away", |s| s.state != crate::status::LinkState::Up).await;
    link.broker.enqueue_numbers(10..20);
    let (mut peer, _) = standby_in_use(&first, false, false).await;
    let under_way = peer.publishes(10).await;
    link.until("a standby", |s| s.address_index == Some(1)).await;
    link.status.reconfigure(away.clone());
    link.until("its new place", |s| s.address_index == Some(2)).await;
    take(&mut peer, &under_way[..5]).await;
    let counters = link.until("answers", |s| s.counters.acked == 15).await.counters;
    assert_eq!((counters.connects, counters.resent), (2, 0));

    // It is taken out, and another one gets what it has not answered for.
    let left = away.addresses[..2].to_vec();
    link.status.reconfigure(LinkConfig { addresses: left, ..away });
    assert_eq!(peer.read().await, None);
    let (mut peer, _) = standby_in_use(&second, false, false).await;
    assert_eq!(numbers(&peer.serve(5).await), (15..20).collect::<Vec<_>>());
    link.stop().await;
}
