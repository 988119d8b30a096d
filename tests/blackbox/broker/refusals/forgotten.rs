//! A device that never comes back must not fill the disk for the others.

use tidegate_mqtt::ReasonCode;

use crate::harness::{
    Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Random, Version, eventually,
};

/// So small a store that a few thousand messages fill it.
fn start() -> Gateway {
    let settings =
        ["store.ring=1MiB", "store.disk_max=32MiB", "limits.packet_max=64KiB", "limits.store_queue_max=1MiB"];
    settings
        .iter()
        .fold(GatewayOptions::new().config("# a small store\n"), |options, setting| options.set(setting))
        .start()
}

/// Eight kilobytes that the store cannot compress.
fn noise(topic: &str, number: u64) -> Message {
    Message::new(topic, Random(number).bytes(8000), 1)
}

/// Publishes until a message is refused; how many were acknowledged.
fn fill(publisher: &mut Client, topic: &str) -> u64 {
    for number in 0..100_000 {
        let reason = publisher.publish(&noise(topic, number)).unwrap();
        if reason >= 0x80 {
            assert_eq!(reason, ReasonCode::QuotaExceeded.byte());
            return number;
        }
    }
    unreachable!("the store is full sooner")
}

#[test]
#[ignore = "slow"]
fn one_forgotten_session_is_named_before_the_disk_is_full_and_those_who_are_there_go_on() {
    let gateway = start();
    let forgotten = Login::persistent(Version::V5, "old-logger");
    forgotten.open(gateway.address()).unwrap().subscribe("plant/#", 1).unwrap();
    let mut publisher = Login::fresh(Version::V5, "plc").open(gateway.address()).unwrap();
    let mut present = Login::persistent(Version::V5, "panel").open(gateway.address()).unwrap();
    present.subscribe("panel/#", 1).unwrap();

    let acknowledged = fill(&mut publisher, "plant/1");
    let session = "tidegate session end old-logger";
    gateway.await_line(&[" WARN ", "the disk is filling", "old-logger", session]);
    gateway.await_line(&[" WARN ", "the disk is nearly full", "old-logger", session]);
    gateway
        .await_line(&["plc at 127.0.0.1 cannot publish to plant/1", "kept for old-logger, which is offline"]);
    assert!(
        !gateway.status()["health"]["reasons"].to_string().contains("budget is full"),
        "there is a last room"
    );
    for number in 0..400 {
        assert_eq!(publisher.publish(&noise("panel/1", number)).unwrap(), 0, "{number}");
        let message = present.message().unwrap();
        present.settle(&message).unwrap();
    }

    let (_, clients) = gateway.get("/api/v1/clients");
    let clients: serde_json::Value = serde_json::from_str(&clients).unwrap();
    let first = &clients["clients"][0];
    assert_eq!((&first["client"], &first["waiting"]), (&"old-logger".into(), &acknowledged.into()));

    let list = gateway.run(&["session", "list"]);
    assert!(list.output.lines().nth(1).is_some_and(|line| line.starts_with("old-logger")), "{}", list.output);
    let told = gateway.run(&["why", "old-logger"]).output;
    assert!(told.contains("old-logger has been offline") && told.contains("plant/# (QoS 1)"), "{told}");
    let refused = gateway.run(&["session", "end", "panel", "--yes"]);
    assert!(!refused.status.success() && refused.output.contains("is connected"), "{}", refused.output);
    let unsure = gateway.run(&["session", "end", "old-logger"]);
    assert!(!unsure.status.success() && unsure.output.contains("would be lost"), "{}", unsure.output);
    let ended = gateway.run(&["session", "end", "old-logger", "--yes"]);
    let lost =
        format!("Deleted the session and {},{:03} messages.", acknowledged / 1000, acknowledged % 1000);
    assert!(ended.status.success() && ended.output.contains(&lost), "{} {acknowledged}", ended.output);
    eventually("room", PATIENCE, || match publisher.publish(&noise("plant/1", 0)).unwrap() {
        reason if reason < 0x80 => Ok(()),
        reason => Err(format!("PUBACK 0x{reason:02x}")),
    });
    let anew = forgotten.open(gateway.address()).unwrap();
    assert!(!anew.connack.session_present);
}
