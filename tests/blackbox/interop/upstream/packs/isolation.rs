//! One site never stops another, and the unpacker says what it cannot take.

use serde_json::Value;
use tidegate_model::message::MessageId;
use tidegate_model::pack::{self, MessageToPack, PackHead, PackSequence, Receipt, ReceiptOutcome, Writer};

use super::*;
use crate::harness::PATIENCE;
use crate::interop::tools::Tools;
use crate::interop::upstream::Upstream;

const BACK: &str = "[[bridge.out]]\nfilter = 'sites/#'\nkeep_qos0 = true\n";
const SMALL_QUEUE: &str = "[[queue_rule]]\nclient = 'full'\nmessages_max = 1\noverflow = 'reject'\n";

/// A pack of a site with one message. With a `stream` it asks for a receipt.
fn pack_of(site: u32, number: u64, stream: Option<u64>, item: MessageToPack<'_>) -> Message {
    let sequence = stream.map(|stream| PackSequence { stream, number: 0, first: true, last: false });
    let mut writer = Writer::new(&PackHead { queue: "dc".into(), sequence, ..PackHead::default() });
    let topic = format!("sites/{site}/{}", item.topic);
    let id = Some(MessageId { run: 1, number });
    writer.push(&MessageToPack { topic: &topic, id, qos: tidegate_model::Qos::AtLeastOnce, ..item }).unwrap();
    Message::new(&format!("sites/{site}/pack"), writer.finish(pack::PACK_BYTES_MAX).unwrap().bytes, 1)
}

fn on(topic: &str) -> MessageToPack<'_> {
    MessageToPack { topic, payload: b"x", ..MessageToPack::default() }
}

/// An unpacker that has subscribed at Mosquitto, and a client there.
fn beside(mosquitto: &Upstream, more: &str) -> (Gateway, Client) {
    let config = format!(
        "{UNPACK}[[bridge]]\nname = 'broker'\nurl = 'mqtt://{}'\nclient_id = 'unpacker'\n\
         [[bridge.in]]\nfilter = 'sites/+/pack'\n{more}",
        mosquitto.address()
    );
    let unpacker = GatewayOptions::new().config(&config).start();
    await_drained(&unpacker);
    (unpacker, Login::fresh(Version::V5, "sites").open(mosquitto.address()).unwrap())
}

/// An offline session that takes one message of site 17.
fn add_small_session(unpacker: &Gateway) {
    let mut full = Login::persistent(Version::V5, "full").open(unpacker.address()).unwrap();
    full.subscribe("sites/17/#", 1).unwrap();
    full.disconnect().unwrap();
}

pub(super) fn await_problem(gateway: &Gateway, text: &str) {
    eventually(text, PATIENCE, || {
        let health = gateway.get("/health").1;
        (health.contains(text) && health.contains("degraded")).then_some(()).ok_or(health)
    });
}

#[test]
fn receipts_need_no_out_rule_and_a_full_site_holds_nothing_up() {
    let Some(tools) = Tools::find() else { return };
    let mosquitto = Upstream::start(&tools);
    let (unpacker, mut sites) = beside(&mosquitto, SMALL_QUEUE);
    add_small_session(&unpacker);
    let _reader = reader_of(unpacker.address(), "reader", "sites/18/#");
    sites.subscribe("sites/+/pack/receipt", 1).unwrap();
    let mut ask = |site, number| {
        sites.publish(&pack_of(site, number, Some(number), on("a"))).unwrap();
        let receipt = sites.message().unwrap();
        assert_eq!((receipt.topic, receipt.qos), (format!("sites/{site}/pack/receipt"), 0));
        Receipt::decode(&receipt.payload).unwrap().outcome
    };
    assert_eq!(ask(17, 1), ReceiptOutcome::Taken(Vec::new()));
    // More than the bridge could hold.
    for number in 2..150 {
        assert!(matches!(ask(17, number), ReceiptOutcome::NotNow(_)));
    }
    assert_eq!(ask(18, 1), ReceiptOutcome::Taken(Vec::new()));
    await_problem(&unpacker, "sites/17/pack has failed");
    assert!(unpacker.get("/metrics").1.contains("\ntidegate_unpack_failing_sites 1\n"));
    unpacker.await_line(&["sites/17/pack", "is full"]);
}

#[test]
#[ignore = "slow"]
fn a_pack_that_an_in_rule_holds_is_a_problem_in_status_health_and_log() {
    let Some(tools) = Tools::find() else { return };
    let mosquitto = Upstream::start(&tools);
    let (unpacker, mut sites) = beside(&mosquitto, SMALL_QUEUE);
    add_small_session(&unpacker);
    (1..=2).for_each(|number| _ = sites.publish(&pack_of(17, number, None, on("a"))).unwrap());
    await_problem(&unpacker, "Messages from broker have been held");
    unpacker.await_line(&["WARN", "are held", PACK_TOPIC]);
    let held = |status: &Value| status["links"][0]["inbound_held"]["topic"].clone();
    assert_eq!(held(&unpacker.status()), PACK_TOPIC);
    let mut full = Login::persistent(Version::V5, "full").open(unpacker.address()).unwrap();
    (0..2).for_each(|_| _ = full.message().unwrap());
    unpacker.await_status("nothing held", |status| held(status).is_null().then_some(()));
}

#[test]
fn values_beyond_the_retained_limit_are_retained_by_mosquitto_and_an_odd_topic_cuts_no_link() {
    let Some(tools) = Tools::find() else { return };
    let mosquitto = Upstream::start(&tools);
    let (unpacker, mut sites) = beside(&mosquitto, &format!("{BACK}[limits]\nretained_messages_max = 2\n"));
    sites.subscribe("sites/+/last", 1).unwrap();
    for number in 1..=5 {
        let topic = format!("value/{number}");
        sites.publish(&pack_of(17, number, None, MessageToPack { retain: true, ..on(&topic) })).unwrap();
    }
    sites.publish(&pack_of(17, 6, None, on("odd\r"))).unwrap();
    sites.publish(&pack_of(18, 1, None, on("last"))).unwrap();
    assert_eq!(sites.message().unwrap().topic, "sites/18/last");
    await_drained(&unpacker);
    let link = unpacker.status()["links"][0].take();
    assert_eq!((&link["reconnects"], unpacked(&unpacker, "not_retained")), (&0.into(), 3));
    sites.subscribe("sites/17/value/+", 1).unwrap();
    for _ in 0..5 {
        assert!(sites.message().is_ok_and(|value| value.retain && value.payload == b"x"));
    }
}

#[test]
fn queue_move_brings_a_message_that_was_too_large_for_the_unpacker() {
    let Some(tools) = Tools::find() else { return };
    let mosquitto = Upstream::start(&tools);
    let (mut unpacker, _) = beside(&mosquitto, "[limits]\npacket_max = '64KiB'\n");
    reader_of(unpacker.address(), "next", "sites/17/sensors/next").disconnect().unwrap();
    let gateway =
        site(mosquitto.address(), &format!("pack = {{ topic = '{PACK_TOPIC}', receipts = false }}"));
    let large = Message::new("sensors/large", Random::for_test("dead pieces").bytes(100_000), 1);
    publish(&gateway, [large.clone(), Message::new("sensors/next", "x", 1)]);
    unpacker.await_status("the next one", |status| (status["unpack"]["messages"] == 1).then_some(()));
    assert!(unpacker.stop().success());
    unpacker.use_config(UNPACK);
    unpacker.restart();
    let mut reader = reader(unpacker.address());
    let moved = unpacker.run(&["queue", "move", "dead-letters"]);
    assert!(moved.status.success(), "{moved:?}");
    assert!(reader.message().unwrap().payload == large.payload);
}

#[test]
fn a_connected_gateway_keeps_its_messages_when_none_of_a_pack_may_come_out() {
    for protocol in [5, 4] {
        let folder = tempfile::tempdir().unwrap();
        let acl = folder.path().join("acl");
        let rules =
            |writes: &str| format!("allow write {writes} client gateway-17\nallow read # client reader\n");
        std::fs::write(&acl, rules(PACK_TOPIC)).unwrap();
        let config = format!("{UNPACK}[access]\nacl_file = '{}'\n", acl.display());
        let unpacker = GatewayOptions::new().config(&config).start();
        let mut reader = reader(unpacker.address());
        let gateway = site(
            unpacker.address(),
            &format!("protocol = {protocol}\npack = {{ topic = '{PACK_TOPIC}', receipts = false }}"),
        );
        publish(&gateway, [Message::new("sensors/a", "kept", 1)]);
        await_problem(&gateway, "datacenter");
        await_problem(&unpacker, "ACL");
        std::fs::write(&acl, rules("sites/17/#")).unwrap();
        unpacker.signal_reload();
        assert_eq!(reader.message().unwrap().payload, b"kept");
        assert_eq!(unpacked(&unpacker, "dead_letters"), 0);
    }
}
