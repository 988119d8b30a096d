//! Ends of a connection that depend on what it waits for.

use tidegate_model::rejections::RejectionCause;

use super::*;

#[test]
fn a_stop_sends_an_error_only_to_the_producer_whose_frames_wait_for_a_reply() {
    let mut rig = Rig::with(BrokerConfig { receive_max: 1, ..BrokerConfig::default() });
    let idle = rig.connect();
    let blocked = rig.connect();
    rig.hub.received(blocked, format!("{SEND}\0{SEND}\0").as_bytes(), rig.now());
    assert!(rig.hub.is_blocked(blocked));

    rig.hub.shutdown(rig.now());
    assert!(rig.receive(blocked)[0].starts_with("ERROR"));
    assert!(rig.receive(idle).is_empty() && rig.hub.is_ending(idle));
}

#[test]
fn the_operator_learns_of_a_client_that_is_closed_for_its_unacknowledged_copies() {
    let mut rig = Rig::with(BrokerConfig { subscriptions_bytes_max: 64 << 10, ..BrokerConfig::default() });
    let sender = rig.connect();
    let id = rig.connect();
    for name in ["a", "b"] {
        rig.say(id, &[&format!("SUBSCRIBE\nid:{name}\ndestination:/topic/t\nack:client\n\n")]);
    }
    rig.say(sender, &["SEND\ndestination:/topic/t\n\nx"; 500]);

    assert!(rig.receive(id).last().unwrap().starts_with("ERROR"));
    let entries = rig.hub.recent_rejections().entries();
    assert_eq!(entries[0].cause, RejectionCause::Stalled);
    assert!(entries[0].text().contains("limits.subscriptions_memory_max"));
    assert!(!rig.hub.is_ending(sender));
}
