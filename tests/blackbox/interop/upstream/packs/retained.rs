//! The gateway is the truth for retained values, and the unpacker has only copies.

use super::*;

/// An unpacker beside Mosquitto, a gateway with receipts, and a reader of its values at Mosquitto.
fn start(mosquitto: &Upstream) -> (Gateway, Gateway, Client) {
    let config = format!("{UNPACK}{}[[bridge.out]]\nfilter = 'sites/#'\n", packs_from(mosquitto.address()));
    let unpacker = GatewayOptions::new().expect_error("client_id").config(&config).start();
    await_subscription(&unpacker, mosquitto);
    let gateway = site(mosquitto.address(), "pack = { topic = 'sites/17/pack', receipts = true }");
    await_drained(&gateway);
    (unpacker, gateway, reader_of(mosquitto.address(), "reader", "sites/17/sensors/#"))
}

fn value(topic: &str, text: &str) -> Message {
    Message { retain: true, ..Message::new(topic, text, 1) }
}

fn run(gateway: &Gateway, arguments: &[&str]) {
    let done = gateway.run(arguments);
    assert!(done.status.success(), "{done:?}");
}

#[test]
fn retained_resend_of_a_gateway_brings_a_value_that_the_unpacker_has_already() {
    let Some(tools) = Tools::find() else { return };
    let mosquitto = Upstream::start(&tools);
    let (_unpacker, gateway, mut reader) = start(&mosquitto);
    publish(&gateway, [value("sensors/valve", "open")]);
    assert_eq!(reader.message().unwrap().text(), "open");
    await_drained(&gateway);

    run(&gateway, &["retained", "resend"]);
    let resent = reader.message().unwrap();
    assert_eq!((resent.text(), resent.retain), ("open".into(), true));
}

#[test]
fn a_restored_unpacker_resends_its_own_values_and_none_of_a_gateway() {
    let Some(tools) = Tools::find() else { return };
    let mosquitto = Upstream::start(&tools);
    let (mut unpacker, gateway, mut reader) = start(&mosquitto);
    // Values are resent in the order of their topics, so this one comes last.
    publish(&unpacker, [value("sites/17/sensors/zone", "own")]);
    publish(&gateway, [value("sensors/valve", "open")]);
    reader.messages_until("open").unwrap();
    await_drained(&unpacker);
    let backup = unpacker.folder().join("backup").display().to_string();
    run(&unpacker, &["store", "backup", &backup]);
    publish(&gateway, [value("sensors/valve", "closed")]);
    reader.messages_until("closed").unwrap();
    await_drained(&gateway);
    assert!(unpacker.stop().success());
    run(&unpacker, &["store", "restore", &backup]);

    let mut assert_only_own_value_is_resent = || {
        let before = reader.messages_until("own").unwrap();
        assert!(before.iter().all(|message| message.text() != "open"), "{before:?}");
    };
    unpacker.restart();
    assert_only_own_value_is_resent();
    await_drained(&unpacker);
    assert!(unpacker.stop().success());
    unpacker.restart();
    run(&unpacker, &["retained", "resend"]);
    assert_only_own_value_is_resent();
}
