//! A Message Expiry Interval of 0, which Mosquitto reads as no expiry.

use super::*;
use crate::harness::{Gateway, Message, Will};

/// A device publishes a state and leaves its will, both retained with the `expiry`, while a logger is offline.
/// Returns what the logger gets later, and what a new subscriber gets.
fn queued_and_retained(address: SocketAddr, expiry: u32) -> [Vec<Message>; 2] {
    let logger = Login::persistent(Version::V5, "logger");
    let mut offline = logger.open(address).unwrap();
    offline.subscribe("s/#", 1).unwrap();
    offline.disconnect().unwrap();

    let will = Will { retain: true, expiry: Some(expiry), ..Will::new("s/online", "gone", 1) };
    let mut device = Login::fresh(Version::V5, "device").will(will).open(address).unwrap();
    assert_eq!(device.publish(&Message::retained("s/state", "on", 1).with_expiry(expiry)).unwrap(), 0);
    device.disconnect_with(tidegate_mqtt::ReasonCode::DisconnectWithWill, None).unwrap();
    // Longer than an interval of one second, whatever the rounding.
    std::thread::sleep(std::time::Duration::from_millis(2100));

    let mut panel = Login::fresh(Version::V5, "panel").open(address).unwrap();
    panel.subscribe("s/#", 1).unwrap();
    panel.publish(&Message::new("s/end", "end", 1)).unwrap();
    [logger.open(address).unwrap(), panel].map(|mut client| client.messages_until("end").unwrap())
}

#[test]
fn an_expiry_interval_of_0_is_none_on_every_file() {
    let site = Site::new(OPEN);
    let _on_mosquitto_conf = site.run();
    let on_toml = Gateway::start();

    for messages in [site.address, on_toml.address()].into_iter().flat_map(|at| queued_and_retained(at, 0)) {
        let mut found: Vec<_> = messages.iter().map(|message| (message.text(), message.expiry)).collect();
        found.sort();
        assert_eq!(found, [("gone".to_owned(), None), ("on".to_owned(), None)]);
    }
}

#[test]
fn any_other_expiry_interval_applies() {
    let site = Site::new(OPEN);
    let _gateway = site.run();
    assert_eq!(queued_and_retained(site.address, 1), [[], []]);
}
