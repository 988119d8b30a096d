//! A site that changes between a free Wi-Fi and a SIM.

use bytes::BytesMut;
use tidegate_model::api::{ConnectAck, SavedStateKind};

use super::*;
use crate::config::MqttVersion;
use crate::config::budget::BudgetConfig;
use crate::config::pack::PackConfig;
use crate::requests::Credentials;
use crate::uplink::Uplink;

const WIFI: Option<&str> = Some("wlan0");
const SIM: Option<&str> = Some("wwan0");

fn priced(bytes: u64) -> LinkConfig {
    let pictures = Rule { filter: "s/picture".into(), priority: Priority::Low, ..Rule::default() };
    LinkConfig {
        keep_alive_secs: 3_600,
        budget: Some(BudgetConfig { bytes, renews: 1 }),
        unmetered: vec!["wlan0".into()],
        out: vec![pictures, Rule::default()],
        ..config(1, false)
    }
}

fn holding() -> LinkConfig {
    LinkConfig { hold_low: true, ..priced(1 << 40) }
}

fn routes(current: Option<&str>, next: Option<&str>) -> RouteInterfaces {
    RouteInterfaces { current: current.map(str::to_owned), next: next.map(str::to_owned) }
}

/// Returns whether the link wants a ping.
fn change(link: &mut Link, current: Option<&str>, next: Option<&str>, now: u64) -> bool {
    link.handle_routes(routes(current, next), false, at(now))
}

fn connect_over(link: &mut Link, interface: Option<&str>, now: u64) {
    assert!(matches!(link.poll_transport(), Some(TransportCommand::Connect(_))));
    link.set_interface(interface.map(str::to_owned));
    link.handle_connected(at(now));
    link.handle_outcome(UpstreamOutcome::LoginAccepted(UpstreamCapabilities::default()), at(now));
    link.handle_outcome(UpstreamOutcome::Ready, at(now));
}

fn trying(config: LinkConfig, interface: Option<&str>) -> Link {
    let mut link = attached(config);
    link.handle_routes(routes(None, interface), true, at(0));
    link
}

fn connected(config: LinkConfig, interface: Option<&str>) -> Link {
    let mut link = trying(config, interface);
    connect_over(&mut link, interface, 0);
    link
}

/// A link that has connected over the Wi-Fi, and whose packets now leave by the SIM.
fn diverted_to_sim(config: LinkConfig) -> Link {
    let mut link = connected(config, WIFI);
    change(&mut link, SIM, SIM, 0);
    link
}

/// Ends the attempt that the link has asked for, after it has cost `sent` bytes.
fn fail_attempt(link: &mut Link, cause: DisconnectCause, sent: u64, now: u64) {
    assert!(matches!(link.poll_transport(), Some(TransportCommand::Connect(_))));
    link.handle_wire_bytes(WireBytes { sent, received: 0 }, at(now));
    link.handle_outcome(UpstreamOutcome::over(cause, "no"), at(now));
    assert_eq!(link.poll_transport(), Some(TransportCommand::Close));
}

fn picture(link: &mut Link, n: u8, bytes: usize) {
    let delivery = delivery(n.into(), Message::new("s/picture", &vec![n; bytes], MessageHead::default()));
    link.handle_event(Priority::Low, ClientEvent::Deliver(delivery), at(0)).unwrap();
}

/// The first byte of each message that is sent now and acknowledged.
fn forward(link: &mut Link, now: u64) -> Vec<u8> {
    let mut firsts = Vec::new();
    while let Some(UpstreamRequest::Send(out)) = link.poll_send(at(now)) {
        link.handle_sent();
        link.handle_outcome(UpstreamOutcome::Acknowledged(out.tag.unwrap()), at(now));
        firsts.push(out.message.payload()[0]);
    }
    firsts
}

fn snapshot(link: &Link, now: u64) -> LinkSnapshot {
    let mut snapshot = LinkSnapshot::default();
    link.report(&mut snapshot, at(now));
    snapshot
}

#[test]
fn lost_addresses_blame_neither_the_message_in_flight_nor_the_primary() {
    let mut link = connected(LinkConfig { down_after_millis: 0, ..config(2, false) }, WIFI);
    deliver(&mut link, 1);
    for (second, interface) in (1..=20).zip([SIM, WIFI].into_iter().cycle()) {
        assert_eq!(sends(&mut link, second * SECOND).len(), 1);
        change(&mut link, None, interface, second * SECOND);
        connect_over(&mut link, interface, second * SECOND);
        assert_eq!((link.address(), snapshot(&link, 0).interface.as_deref()), (0, interface));
    }
    deliver(&mut link, 2);
    assert_eq!(sends(&mut link, 21 * SECOND).len(), 2, "no message is sent alone as a suspect");
}

#[test]
fn a_connection_without_any_route_is_kept_until_another_route_appears() {
    let mut link = connected(config(1, false), WIFI);
    for (current, next, is_pinged) in
        [(None, None, false), (WIFI, WIFI, true), (WIFI, SIM, false), (None, None, false)]
    {
        assert_eq!(change(&mut link, current, next, SECOND), is_pinged);
        assert_eq!((link.state(), link.poll_transport()), (LinkState::Up, None));
    }
    change(&mut link, None, SIM, SECOND);
    assert_eq!(link.poll_transport(), Some(TransportCommand::Connect(0)));
}

#[test]
fn a_connection_whose_route_was_never_known_is_left_alone() {
    let mut link = connected(config(1, false), None);
    change(&mut link, None, SIM, SECOND);
    assert_eq!((link.state(), link.poll_transport()), (LinkState::Up, None));
}

/// An idle bridge with `keep_alive = "auto"`, which has been silent for 100 s on its SIM.
fn idle_uplink() -> Uplink {
    let config = LinkConfig { protocol: MqttVersion::V4, is_keep_alive_auto: true, ..priced(20_000_000) };
    let mut uplink = Uplink::new(config, 3);
    uplink.link.handle_attached();
    uplink.handle_event(Priority::Normal, ClientEvent::Connected(Box::default()), at(0)).unwrap();
    uplink.handle_routes(routes(None, SIM), true, at(0));
    assert_eq!(uplink.poll_transport(), Some(TransportCommand::Connect(0)));
    uplink.link.set_interface(SIM.map(str::to_owned));
    uplink.handle_connected(Credentials::default(), at(0));
    uplink.handle_event(Priority::Normal, ClientEvent::Synced { tag: ReplyTag(0) }, at(0)).unwrap();
    uplink.fill(&mut BytesMut::new(), at(0));
    uplink.handle_input(&mut BytesMut::from(&[0x20, 2, 0, 0][..]), at(0));
    uplink.fill(&mut BytesMut::new(), at(0));
    assert_eq!(uplink.link.state(), LinkState::Up);
    uplink
}

#[test]
fn another_interface_a_returned_route_or_a_retry_causes_a_ping_and_only_silence_a_reconnect() {
    let causes: [fn(&mut Uplink); 3] = [
        |uplink| {
            uplink.handle_routes(routes(None, None), false, at(95 * SECOND));
            uplink.handle_routes(routes(SIM, SIM), false, at(100 * SECOND));
        },
        |uplink| uplink.handle_routes(routes(WIFI, WIFI), false, at(100 * SECOND)),
        |uplink| uplink.handle_retry(at(100 * SECOND)),
    ];
    for (cause, is_dead) in causes.into_iter().flat_map(|cause| [(cause, false), (cause, true)]) {
        let mut uplink = idle_uplink();
        let interval = snapshot(&uplink.link, 0).ping_interval_s;
        cause(&mut uplink);
        let mut out = BytesMut::new();
        uplink.fill(&mut out, at(100 * SECOND));
        assert_eq!(out[..], [0xc0, 0]);

        if !is_dead {
            uplink.handle_input(&mut BytesMut::from(&[0xd0, 0][..]), at(101 * SECOND));
        }
        uplink.handle_timeout(at(106 * SECOND));
        assert_eq!(uplink.poll_transport(), is_dead.then_some(TransportCommand::Connect(0)));
        assert_eq!(snapshot(&uplink.link, 0).ping_interval_s, interval);
    }
}

#[test]
fn a_new_route_ends_the_pause_only_after_an_attempt_without_bytes_or_over_another_interface() {
    for (cause, bytes, back, ends) in [
        (DisconnectCause::Unreachable, 0, SIM, true),
        (DisconnectCause::Unreachable, 400, SIM, false),
        (DisconnectCause::LoginRejected, 0, SIM, false),
        (DisconnectCause::LoginRejected, 6_000, WIFI, true),
    ] {
        let mut link = trying(config(1, false), SIM);
        fail_attempt(&mut link, cause, bytes, 0);
        change(&mut link, None, None, 1);
        assert_eq!(link.poll_transport(), None);
        change(&mut link, None, back, 2);
        assert_eq!(link.poll_transport().is_some(), ends, "{cause:?}, {bytes} bytes");
    }
}

#[test]
fn a_route_that_appears_during_an_attempt_ends_its_pause_but_that_of_another_peer_does_not() {
    for is_new_peer in [false, true] {
        let mut link = trying(config(1, false), SIM);
        assert!(link.poll_transport().is_some());
        link.handle_wire_bytes(WireBytes { sent: 400, received: 0 }, at(0));
        link.handle_routes(routes(None, WIFI), is_new_peer, at(1));
        link.handle_unreachable("timeout".into(), at(2));
        assert_eq!(link.state() == LinkState::Backoff, is_new_peer);
    }
}

#[test]
fn links_that_flap_for_a_day_do_not_spend_the_budget_on_attempts() {
    let mut link = trying(priced(20_000_000), SIM);
    let mut metered_bytes = 0;
    for (turn, interface) in (1..=8_640).zip([WIFI, SIM].into_iter().cycle()) {
        let now = turn * 10 * SECOND;
        if link.state() == LinkState::Resolving {
            let bytes = if link.interface() == SIM { 6_000 } else { 0 };
            metered_bytes += bytes;
            fail_attempt(&mut link, DisconnectCause::Unavailable, bytes, now);
        }
        change(&mut link, None, interface, now);
        assert!(interface == SIM || link.state() == LinkState::Resolving, "the free link is always tried");
    }
    assert!((60_000..1_300_000).contains(&metered_bytes), "{metered_bytes}");
}

#[test]
fn the_budget_holds_only_on_the_metered_interface() {
    let mut link = diverted_to_sim(priced(1_000_000));
    picture(&mut link, 1, 500_000);
    assert_eq!(forward(&mut link, 0), b"");
    assert!(snapshot(&link, 0).usage.held().is_some());

    change(&mut link, WIFI, WIFI, SECOND);
    assert_eq!(snapshot(&link, SECOND).usage.held(), None);
    assert_eq!(forward(&mut link, SECOND), [1]);

    // An interface that the budget does not name is metered.
    change(&mut link, Some("tun0"), Some("tun0"), 2 * SECOND);
    picture(&mut link, 2, 500_000);
    assert_eq!(forward(&mut link, 2 * SECOND), b"");
}

#[test]
fn a_connection_that_was_opened_over_the_sim_stays_metered_until_the_link_has_moved() {
    let mut link = connected(holding(), SIM);
    let mut status = LinkSnapshot::default();
    picture(&mut link, 1, 10);
    assert!(change(&mut link, WIFI, WIFI, 0));
    link.report(&mut status, at(0));
    assert_eq!((status.interface.as_deref(), status.unmetered), (WIFI, false));
    assert_eq!(forward(&mut link, 0), b"");

    let now = 30 * SECOND;
    assert_eq!(link.poll_route_probe(at(now)), Some(0));
    link.handle_route_probe(None, at(now));
    assert!(matches!(requests(&mut link, now)[..], [UpstreamRequest::Ping]));
    link.handle_outcome(UpstreamOutcome::Alive, at(now));
    assert!(matches!(requests(&mut link, now)[..], [UpstreamRequest::Goodbye { .. }]));
    assert_eq!(link.poll_transport(), Some(TransportCommand::Leave));

    connect_over(&mut link, WIFI, now);
    link.report(&mut status, at(now));
    assert_eq!((status.interface.as_deref(), status.unmetered), (WIFI, true));
    assert_eq!(forward(&mut link, now), [1]);
}

#[test]
fn held_messages_let_others_pass_and_leave_in_order_with_those_that_were_in_flight() {
    let mut link = connected(holding(), WIFI);
    for n in 1..=6 {
        picture(&mut link, n, 10);
    }
    assert_eq!(sends(&mut link, 0).len(), 4);
    change(&mut link, SIM, SIM, SECOND);
    picture(&mut link, 7, 10);
    lost(&mut link, "reset", SECOND);
    connect_over(&mut link, SIM, SECOND);
    assert!(!link.has_unsettled_before(at(SECOND).wall));

    // More than can overtake a resend before its packet ID is needed.
    for _ in 0..5_000 {
        deliver(&mut link, 1);
        assert_eq!(forward(&mut link, 2 * SECOND), b"x");
    }
    assert_eq!(snapshot(&link, 2 * SECOND).usage.held(), None);

    picture(&mut link, 8, 10);
    change(&mut link, None, WIFI, 3 * SECOND);
    connect_over(&mut link, WIFI, 3 * SECOND);
    assert_eq!(forward(&mut link, 3 * SECOND), [1, 2, 3, 4, 5, 6, 7, 8]);
}

#[test]
fn a_suspect_of_low_priority_is_isolated_on_an_unmetered_link() {
    let mut link = connected(holding(), WIFI);
    for n in 1..=3 {
        picture(&mut link, n, 10);
    }
    assert_eq!(sends(&mut link, 0).len(), 3);

    lost(&mut link, "reset", 0);
    assert_eq!(link.poll_transport(), Some(TransportCommand::Close));
    link.handle_timeout(at(10 * SECOND));
    connect_over(&mut link, WIFI, 10 * SECOND);
    assert_eq!(sends(&mut link, 10 * SECOND).len(), 1);
}

#[test]
fn no_pack_of_held_messages_is_made() {
    let pack = Some(PackConfig {
        topic: "s/pack".into(),
        within_millis: 0,
        receipts: false,
        ..PackConfig::default()
    });
    let mut link = diverted_to_sim(LinkConfig { pack, ..holding() });
    picture(&mut link, 1, 10);
    assert_eq!((forward(&mut link, SECOND).len(), link.has_unsettled_before(at(SECOND).wall)), (0, false));
    change(&mut link, WIFI, WIFI, 2 * SECOND);
    assert_eq!(forward(&mut link, 2 * SECOND).len(), 1);
}

#[test]
fn each_failed_test_of_an_unmetered_route_doubles_its_pause() {
    let mut link = connected(priced(20_000_000), SIM);
    change(&mut link, SIM, WIFI, 0);
    let mut tests = Vec::new();
    for second in 0..500 {
        if link.poll_route_probe(at(second * SECOND)).is_some() {
            tests.push(second);
            link.handle_route_probe(Some("a portal".into()), at(second * SECOND));
        }
    }
    assert_eq!(tests, [30, 90, 210, 450]);
    assert!(requests(&mut link, 500 * SECOND).is_empty());
    link.doubt_connection(at(500 * SECOND));
    assert_eq!(link.poll_route_probe(at(500 * SECOND)), Some(0));
}

#[test]
fn a_route_that_does_not_last_or_a_bound_bridge_causes_no_test() {
    let mut link = connected(priced(20_000_000), SIM);
    for (second, next) in (0..20).zip([WIFI, SIM].into_iter().cycle()) {
        assert_eq!(link.poll_route_probe(at(29 * second * SECOND)), None);
        change(&mut link, SIM, next, 29 * second * SECOND);
    }

    let mut link = connected(LinkConfig { interface: Some("wwan0".into()), ..priced(20_000_000) }, SIM);
    change(&mut link, SIM, WIFI, 0);
    assert_eq!(link.poll_route_probe(at(3_600 * SECOND)), None);
}

#[test]
fn a_move_waits_for_what_is_in_flight_in_both_directions() {
    let now = 30 * SECOND;
    let mut link = connected(priced(20_000_000), SIM);
    change(&mut link, SIM, WIFI, 0);
    deliver(&mut link, 1);
    let tag = sends(&mut link, now)[0].tag.unwrap();
    assert_eq!(link.poll_route_probe(at(now)), Some(0));
    link.handle_route_probe(None, at(now));
    deliver(&mut link, 2);
    assert!(requests(&mut link, now).is_empty());

    link.handle_outcome(UpstreamOutcome::Acknowledged(tag), at(now));
    assert!(matches!(requests(&mut link, now)[..], [UpstreamRequest::Ping]));
    link.handle_outcome(UpstreamOutcome::Alive, at(now));
    assert!(matches!(requests(&mut link, now)[..], [UpstreamRequest::Goodbye { .. }]));
    assert_eq!(link.poll_transport(), Some(TransportCommand::Leave));

    connect_over(&mut link, WIFI, now);
    assert_eq!((forward(&mut link, now).len(), snapshot(&link, now).counters.resent), (1, 0));
    assert_eq!(link.poll_route_probe(at(3_600 * SECOND)), None);
}

/// The last data usage that the link has asked to store.
fn stored_usage(link: &mut Link) -> Option<Box<str>> {
    locals(link).into_iter().rev().find_map(|command| match command {
        ClientCommand::Link(LinkCommand::SaveState { kind: SavedStateKind::Usage, texts }) => {
            texts.first().cloned()
        }
        _ => None,
    })
}

/// An offline link after a restart, whose queue of low priority may have a backlog.
fn restarted(saved_usage: Option<Box<str>>, has_backlog: bool) -> Link {
    let mut link = Link::new(priced(1_000_000), 3);
    link.handle_attached();
    let low = ConnectAck { has_backlog, ..ConnectAck::default() };
    let normal = ConnectAck { saved_usage, has_backlog: true, ..ConnectAck::default() };
    for (priority, connected) in [(Priority::Low, low), (Priority::Normal, normal)] {
        link.handle_event(priority, ClientEvent::Connected(Box::new(connected)), at(0)).unwrap();
    }
    link
}

#[test]
fn a_restart_resumes_a_hold_of_the_budget_only_while_it_lasts() {
    let is_held = |link: &Link| snapshot(link, 0).usage.held().is_some();
    let mut link = diverted_to_sim(priced(1_000_000));
    link.handle_wire_bytes(WireBytes { sent: 1, received: 0 }, at(0));
    picture(&mut link, 1, 500_000);
    assert_eq!(forward(&mut link, 0), b"");
    link.handle_wire_bytes(WireBytes { sent: 4_000, received: 0 }, at(0));
    let during = stored_usage(&mut link);
    assert!(is_held(&restarted(during.clone(), true)));

    let mut purged = restarted(during, false);
    assert!(!is_held(&purged));
    assert!(!is_held(&restarted(Some(stored_usage(&mut purged).unwrap()), true)));

    change(&mut link, WIFI, WIFI, SECOND);
    assert!(!is_held(&restarted(Some(stored_usage(&mut link).unwrap()), true)));
}
