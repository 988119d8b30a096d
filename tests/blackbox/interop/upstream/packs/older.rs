//! Without receipts, gateways and unpackers of an older release work with these.
//!
//! `TIDEGATE_OTHER_BIN` is the older program.

use std::path::PathBuf;

use super::*;
use crate::harness::{Proxy, needs};

const PACK: &str = "pack = { topic = 'sites/17/pack', within = '20ms', receipts = false }";
const OUT: &str = "[[bridge.out]]\nfilter = 'sites/#'\nkeep_qos0 = true\n";

/// The older program first, then this one first. Empty without an older program.
fn both_ways() -> Vec<[Option<PathBuf>; 2]> {
    let Some(older) = needs::previous_release() else { return vec![] };
    vec![[Some(older.clone()), None], [None, Some(older)]]
}

fn publications() -> Vec<Message> {
    let mut random = Random::for_test("packs of an older release");
    (0..parameter("PACK_MESSAGES").unwrap_or(400)).map(|n| publication(n, &mut random)).collect()
}

#[test]
fn a_gateway_and_the_unpacker_that_it_connects_to_may_be_of_different_releases() {
    for [packer, unpacker] in both_ways() {
        let unpacker = GatewayOptions::new().program(unpacker).config(UNPACK).start();
        let mut reader = reader(unpacker.address());
        let sent = publications();
        let gateway = site_options(17, unpacker.address(), PACK).program(packer).start();
        await_drained(&gateway);
        publish(&gateway, sent.clone());
        assert_eq!(assert_arrive(&mut reader, &sent, &["gateway-17"]), []);
        await_drained(&gateway);
        assert!(unpacked(&unpacker, "pieces") > 1);
    }
}

#[test]
fn a_gateway_and_an_unpacker_beside_mosquitto_may_be_of_different_releases() {
    let Some(tools) = Tools::find() else { return };
    for [packer, unpacker] in both_ways() {
        let mosquitto = Upstream::start(&tools);
        let config = format!("{UNPACK}{}{OUT}", packs_from(mosquitto.address()));
        let unpacker = GatewayOptions::new().program(unpacker).config(&config).start();
        await_subscription(&unpacker, &mosquitto);
        let mut reader = reader(mosquitto.address());
        let sent = publications();
        let gateway = site_options(17, mosquitto.address(), PACK).program(packer).start();
        await_drained(&gateway);
        publish(&gateway, sent.clone());
        assert!(assert_arrive(&mut reader, &sent, &["gateway-17", "unpacker"]).len() > 1);
        await_drained(&gateway);
    }
}

#[test]
fn an_unpacker_forwards_what_another_release_has_unpacked_into_its_store() {
    for [first, second] in both_ways() {
        let central = Gateway::start();
        let mut reader = reader(central.address());
        let onward = Proxy::to(central.address()).unwrap();
        onward.cut();
        let bridge =
            format!("[[bridge]]\nname = 'onward'\nurl = 'mqtt://{}'\nclient_id = 'u'\n", onward.address());
        let mut unpacker =
            GatewayOptions::new().program(first).config(&format!("{UNPACK}{bridge}{OUT}")).start();
        let gateway = site(unpacker.address(), PACK);
        publish(&gateway, ["alarms/a", "sensors/a"].map(|topic| Message::new(topic, topic, 1)));
        await_drained(&gateway);
        unpacker.kill();
        unpacker.use_program(second);
        onward.mend();
        unpacker.restart();
        let mut payloads = [(); 2].map(|()| reader.message().unwrap().payload);
        payloads.sort();
        assert_eq!(payloads, [b"alarms/a".to_vec(), b"sensors/a".to_vec()]);
    }
}
