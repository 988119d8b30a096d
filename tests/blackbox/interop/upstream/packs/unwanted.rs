//! A receipt means that somebody will get the message.

use super::isolation::await_problem;
use super::*;

const PACK: &str = "pack = { topic = 'sites/17/pack', receipts = true }";
const SHORT_WAIT: &str = "subscriber_wait = '1s'\n";

/// An unpacker beside Mosquitto, whose `out` rule covers no site.
fn start_unpacker(mosquitto: &Upstream) -> Gateway {
    let config = format!("{UNPACK}{}[[bridge.out]]\nfilter = 'ships/#'\n", packs_from(mosquitto.address()));
    let unpacker = GatewayOptions::new().expect_error("client_id").config(&config).start();
    await_subscription(&unpacker, mosquitto);
    unpacker
}

fn edit_and_reload(unpacker: &Gateway, old: &str, new: &str) {
    let file = unpacker.folder().join("tidegate.toml");
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace(old, new)).unwrap();
    let reloaded = unpacker.run(&["reload"]);
    assert!(reloaded.status.success(), "{reloaded:?}");
}

fn publish_readings(gateway: &Gateway) {
    publish(gateway, (0..5).map(|n| Message::new("sensors/level", n.to_string(), 1)));
}

fn assert_readings_arrive(reader: &mut Client) {
    for n in 0..5 {
        assert_eq!(reader.message().unwrap().text(), n.to_string());
    }
}

#[test]
#[ignore = "slow"]
fn a_gateway_keeps_what_no_rule_forwards_and_both_sides_say_so_until_the_rule_is_corrected() {
    let Some(tools) = Tools::find() else { return };
    let mosquitto = Upstream::start(&tools);
    let mut reader = reader_of(mosquitto.address(), "reader", "sites/17/sensors/#");
    let unpacker = start_unpacker(&mosquitto);
    let gateway = site(mosquitto.address(), PACK);
    publish_readings(&gateway);
    for side in [&unpacker, &gateway] {
        await_problem(side, "no out rule");
    }
    assert_eq!(gateway.status()["links"][0]["queue_messages"], 5);

    edit_and_reload(&unpacker, "ships/#", "sites/#");
    assert_readings_arrive(&mut reader);
    await_drained(&gateway);
    assert_eq!(["dead_letters", "failing_sites"].map(|counter| unpacked(&unpacker, counter)), [0, 0]);
}

#[test]
fn after_the_subscriber_wait_of_either_side_the_pack_is_a_dead_letter_that_queue_move_unpacks() {
    let Some(tools) = Tools::find() else { return };
    for (of_gateway, of_unpacker) in [(SHORT_WAIT, ""), ("", SHORT_WAIT)] {
        let mosquitto = Upstream::start(&tools);
        let unpacker = start_unpacker(&mosquitto);
        edit_and_reload(&unpacker, "[[bridge.in]]", &format!("{of_unpacker}[[bridge.in]]"));
        let gateway = site(mosquitto.address(), &format!("{of_gateway}{PACK}"));
        publish_readings(&gateway);
        await_drained(&gateway);
        await_problem(&unpacker, "no out rule");
        assert!(!unpacker.run(&["queue", "move", "dead-letters"]).status.success());

        let mut reader = reader(unpacker.address());
        let moved = unpacker.run(&["queue", "move", "dead-letters"]);
        assert!(moved.status.success(), "{moved:?}");
        assert_readings_arrive(&mut reader);
    }
}

#[test]
#[ignore = "slow"]
fn what_the_unpacker_excludes_stays_at_the_gateway_like_a_message_without_a_rule() {
    let Some(tools) = Tools::find() else { return };
    let mosquitto = Upstream::start(&tools);
    let mut reader = reader_of(mosquitto.address(), "reader", "sites/17/sensors/#");
    let unpacker = start_unpacker(&mosquitto);
    edit_and_reload(&unpacker, "ships/#", "sites/#");
    edit_and_reload(&unpacker, "[[bridge.in]]", "exclude = ['sites/+/sensors/#']\n[[bridge.in]]");
    let gateway = site(mosquitto.address(), PACK);
    publish_readings(&gateway);
    await_problem(&gateway, "no out rule");
    assert_eq!(gateway.status()["links"][0]["queue_messages"], 5);

    edit_and_reload(&unpacker, "exclude", "#exclude");
    assert_readings_arrive(&mut reader);
}
