//! What comes out of a pack keeps its time, ID, priority and expiry.

use std::time::SystemTime;

use serde_json::{Value, json};

use super::*;
use crate::harness::Proxy;

/// An unpacker whose bridge has these rules and is offline, and a reader at its central broker.
struct Datacenter {
    unpacker: Gateway,
    onward: Proxy,
    reader: Client,
    _central: Gateway,
}

impl Datacenter {
    fn start(rules: &str) -> Self {
        let central = Gateway::start();
        let reader = reader(central.address());
        let onward = Proxy::to(central.address()).unwrap();
        onward.cut();
        let config = format!(
            "{UNPACK}[[bridge]]\nname = 'onward'\nurl = 'mqtt://{}'\nclient_id = 'unpacker'\n\
             backoff_min = '50ms'\nbackoff_max = '100ms'\n{rules}",
            onward.address()
        );
        Self { unpacker: GatewayOptions::new().config(&config).start(), onward, reader, _central: central }
    }

    /// The messages that the bridge forwards from its disk.
    fn forwarded(mut self, count: usize) -> Vec<Message> {
        self.unpacker.kill();
        self.unpacker.restart();
        self.onward.mend();
        let messages = (0..count).map(|_| self.reader.message().unwrap()).collect();
        await_drained(&self.unpacker);
        assert_eq!(self.unpacker.status()["links"][0]["sent"], count);
        messages
    }
}

/// Publishes a pack of these lines as the gateway of `site`.
fn send_pack(unpacker: &Gateway, site: u64, lines: &[Value]) {
    let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
    publish(unpacker, [Message::new(&format!("sites/{site}/pack"), gzip(text.as_bytes()), 1)]);
}

fn property<'a>(message: &'a Message, name: &str) -> Option<&'a str> {
    message.user.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
}

#[test]
fn the_time_and_the_id_that_leave_the_unpacker_are_the_gateways_and_no_other_site_can_have_that_id() {
    let datacenter = Datacenter::start(
        "[[bridge.out]]\nfilter = 'sites/#'\ntime_property = 'time'\ntime_field = 'at'\nid_property = 'id'\n",
    );
    let gateway = site(
        datacenter.unpacker.address(),
        "pack = { topic = 'sites/17/pack', within = '200ms', receipts = false }\n[[bridge.out]]\nfilter = 'stamped'\n\
         remote_prefix = 'sites/17/'\ntime_property = 'own-time'\nid_property = 'own-id'\n",
    );
    let mut local = reader(datacenter.unpacker.address());
    publish(&gateway, [Message::new("stamped", "{}", 1)]);
    let packed = local.message().unwrap();
    let [time, id] = ["own-time", "own-id"].map(|name| property(&packed, name).unwrap());
    let forged = json!({ "id": id, "topic": "sites/18/a", "text": "{}" });
    send_pack(&datacenter.unpacker, 18, &[json!({ "pack": 1, "queue": "datacenter" }), forged]);

    let got = datacenter.forwarded(2);
    let stamps = |at: usize| {
        let [time, id] = ["time", "id"].map(|name| property(&got[at], name));
        (time, id.unwrap().to_owned(), String::from_utf8(got[at].payload.clone()).unwrap())
    };
    assert_eq!(stamps(0), (Some(time), format!("sites/17/{id}"), json!({ "at": time }).to_string()));
    // A time that the gateway did not know stays unknown.
    assert_eq!(stamps(1), (None, format!("sites/18/{id}"), "{}".into()));
}

#[test]
fn an_alarm_passes_the_backlog_of_the_unpacker_unless_a_rule_sets_its_priority() {
    let datacenter = Datacenter::start(
        "[[bridge.out]]\nfilter = 'sites/18/#'\npriority = 'normal'\n\
         [[bridge.out]]\nfilter = 'sites/19/#'\npriority = 'high'\n\
         [[bridge.out]]\nfilter = 'sites/#'\n",
    );
    let send = |site, queue: &str, texts: &[&str]| {
        let line = |text: &&str| json!({ "topic": format!("sites/{site}/a"), "text": text });
        let lines = [json!({ "pack": 1, "queue": queue })].into_iter().chain(texts.iter().map(line));
        send_pack(&datacenter.unpacker, site, &lines.collect::<Vec<_>>());
    };
    send(17, "datacenter", &["old"; 1000]);
    send(18, "datacenter:high", &["lowered"]);
    send(19, "datacenter", &["raised"]);
    send(17, "datacenter:high", &["alarm"]);
    let got = datacenter.forwarded(1003);
    let place = |text: &str| got.iter().position(|message| message.payload == text.as_bytes()).unwrap();
    // The queues attach one after the other, so a window of the backlog may be first.
    assert!(place("raised") < place("alarm") && place("alarm") < 500, "{}", place("alarm"));
    assert_eq!(place("lowered"), 1002);
}

#[test]
fn an_expired_value_deletes_what_the_central_broker_retains_though_the_unpacker_has_no_copy() {
    let mut datacenter = Datacenter::start("[[bridge.out]]\nfilter = 'sites/#'\n");
    let made = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 - 600_000;
    let head = json!({ "pack": 1, "queue": "datacenter", "time": made });
    let value = json!({ "topic": "sites/17/valve", "text": "open", "expiry": 60, "retain": true });
    send_pack(&datacenter.unpacker, 17, &[head, value]);
    datacenter.onward.mend();
    let deletion = datacenter.reader.message().unwrap();
    assert!(deletion.retain && deletion.payload.is_empty(), "{deletion:?}");
}

#[test]
fn the_time_since_a_pack_was_made_counts_towards_the_expiry_of_its_messages() {
    let unpacker = GatewayOptions::new().config(UNPACK).start();
    let mut reader = reader(unpacker.address());
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let line = |name: &str, expiry: u32, retain: bool| {
        let topic = format!("sites/17/{name}");
        json!({ "topic": topic, "text": "21.5", "expiry": expiry, "retain": retain })
    };
    let head = |time: Option<u64>| json!({ "pack": 1, "queue": "datacenter", "time": time });
    send_pack(&unpacker, 17, &[head(None), line("unknown", 1000, true)]);
    send_pack(&unpacker, 17, &[head(Some(now + 600_000)), line("ahead", 1000, false)]);
    let expired =
        [line("expired", 500, false), line("never-retained", 500, true), line("unknown", 500, true)];
    send_pack(
        &unpacker,
        17,
        &[&[head(Some(now - 600_000))], &expired[..], &[line("late", 1000, false)]].concat(),
    );

    let mut next = || {
        let Message { topic, payload, expiry, .. } = reader.message().unwrap();
        (topic, payload.len(), expiry.map(|secs| secs.div_ceil(200) * 200))
    };
    assert_eq!(next(), ("sites/17/unknown".into(), 4, Some(1000)));
    assert_eq!(next(), ("sites/17/ahead".into(), 4, Some(1000)));
    assert_eq!(next(), ("sites/17/unknown".into(), 0, None), "the value that it replaces is deleted");
    assert_eq!(next(), ("sites/17/late".into(), 4, Some(400)));
}
