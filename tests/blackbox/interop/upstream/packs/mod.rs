//! Packs from end to end: a gateway that packs, a tidegate that unpacks, and Mosquitto.

mod bounds;
mod database;
mod faults;
mod isolation;
mod lossy;
mod older;
mod onward;
mod recipes;
mod retained;
mod spare;
mod unwanted;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use tidegate_mqtt::Version;

use crate::harness::{
    Client, Deadline, Filter, Gateway, GatewayOptions, Login, Message, PATIENCE, Random, eventually,
};
use crate::interop::tools::Tools;
use crate::interop::upstream::Upstream;

const PACK_TOPIC: &str = "sites/17/pack";
const UNPACK: &str = "[[unpack]]\nfilter = 'sites/+/pack'\n";
/// How long a large backlog may take to drain.
const DRAIN_PATIENCE: Duration = Duration::from_secs(300);

/// The value of `TIDEGATE_<name>`.
fn parameter(name: &str) -> Option<u64> {
    std::env::var(format!("TIDEGATE_{name}")).ok().map(|text| text.parse().expect("a number"))
}

/// A gateway with `more` in its bridge, which forwards `sensors/` and, with high priority, `alarms/`.
fn site(central: SocketAddr, more: &str) -> Gateway {
    site_options(17, central, more).start()
}

fn site_options(number: u64, central: SocketAddr, more: &str) -> GatewayOptions {
    let config = format!(
        "[[bridge]]\nname = 'datacenter'\nurl = 'mqtt://{central}'\nclient_id = 'gateway-{number}'\n\
         backoff_min = '50ms'\nbackoff_max = '100ms'\n{more}\n\
         [[bridge.out]]\nfilter = 'sensors/#'\nremote_prefix = 'sites/{number}/'\n\
         [[bridge.out]]\nfilter = 'alarms/#'\nremote_prefix = 'sites/{number}/'\npriority = 'high'\n"
    );
    // Short connections look like another client with the same identifier.
    GatewayOptions::new().expect_error("client_id").config(&config)
}

/// A bridge that takes the packs from `broker`.
fn packs_from(broker: SocketAddr) -> String {
    format!(
        "[[bridge]]\nname = 'broker'\nurl = 'mqtt://{broker}'\nclient_id = 'unpacker'\n\
         backoff_min = '50ms'\nbackoff_max = '100ms'\n[[bridge.in]]\nfilter = 'sites/+/pack'\n"
    )
}

fn publish(gateway: &Gateway, messages: impl IntoIterator<Item = Message>) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish_all(messages, 50).unwrap();
}

/// A persistent session with all topics of the sites.
fn reader(broker: SocketAddr) -> Client {
    reader_of(broker, "reader", "sites/#")
}

fn reader_of(broker: SocketAddr, id: &str, filter: &str) -> Client {
    let mut client = Login::persistent(Version::V5, id).keep_alive(0).open(broker).unwrap();
    if !client.connack.session_present {
        let filter = Filter::new(filter, 1).retain_as_published();
        assert_eq!(client.subscribe_all(None, &[filter]).unwrap(), [1]);
    }
    client
}

fn await_drained(gateway: &Gateway) {
    eventually("an empty queue", DRAIN_PATIENCE, || {
        let link = gateway.status()["links"][0].take();
        (link["state"] == "up" && link["queue_messages"] == 0).then_some(()).ok_or_else(|| link.to_string())
    });
}

fn unpacked(unpacker: &Gateway, counter: &str) -> u64 {
    unpacker.status()["unpack"][counter].as_u64().expect("a counter of `unpack`")
}

/// Publishes packs without messages until one is unpacked.
fn await_subscription(unpacker: &Gateway, mosquitto: &Upstream) {
    let mut client = Login::fresh(Version::V5, "probe").open(mosquitto.address()).unwrap();
    let empty = Message::new("sites/0/pack", gzip(b"{\"pack\":1,\"queue\":\"probe\"}\n"), 1);
    eventually("the unpacker's subscription", PATIENCE, || {
        client.publish(&empty).unwrap();
        (unpacked(unpacker, "packs") > 0).then_some(()).ok_or_else(String::new)
    });
}

fn gzip(text: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut encoder, text).unwrap();
    encoder.finish().unwrap()
}

/// Gives the unpacker a moment to get a pack, so that the next fault meets packs in flight. After a fault the
/// gateways may wait longer than that before they try again.
fn let_packs_flow(unpacker: &Gateway) {
    let before = unpacked(unpacker, "packs");
    let deadline = Deadline::after(Duration::from_millis(500));
    while unpacked(unpacker, "packs") == before && !deadline.is_over() {
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// About 95 bytes of JSON from one of 50 devices.
fn reading(n: u64, random: &mut Random) -> Message {
    let [device, volts, amperes, energy] = [50, 100, 16_000, 90_000].map(|end| random.below(end));
    let payload = format!(
        r#"{{"seq":{n},"ts":{},"voltage":23{}.{},"current":{amperes},"state":"running","energy":{energy}}}"#,
        1_790_000_000_000 + 100 * n,
        volts / 10,
        volts % 10
    );
    Message::new(&format!("sensors/hall-{}/meter-{device:03}/state", device % 4), payload, 1)
}

/// A message of any kind. One in 20 is an alarm, so both queues have gaps between their ids.
fn publication(n: u64, random: &mut Random) -> Message {
    let topic = format!("{}/ü {}", if random.percent(5) { "alarms" } else { "sensors" }, random.below(20));
    let len = random.below(300) as usize;
    let retain = random.percent(15);
    let payload = match random.below(10) {
        _ if n % 400 == 399 => random.bytes(40_000 + len),
        // With RETAIN this is a deletion.
        0 | 1 => Vec::new(),
        2 | 3 => random.bytes(len),
        4 => format!("\"{n}\"\\\r\n\0\u{2028}€😀").into_bytes(),
        _ => reading(n, random).payload,
    };
    let text = std::str::from_utf8(&payload).is_ok() && random.percent(20);
    let user = (0..random.below(3)).map(|_| ("n".into(), format!("\"{n}\" °C"))).collect();
    Message {
        retain,
        text,
        bytes: !text && random.percent(10),
        expiry: random.percent(10).then_some(100_000),
        content_type: random.percent(10).then(|| "application/json".into()),
        response_topic: random.percent(10).then(|| format!("answers/{n}")),
        correlation: random.percent(10).then(|| random.bytes(len % 9)),
        user,
        ..Message::new(&topic, payload, 1)
    }
}

/// Checks that `got` is `sent` at the central broker, after it has crossed the gateways `via`.
fn assert_same(sent: &Message, got: Message, via: &[&str]) {
    assert!(is_same(sent, &got, via), "sent {sent:?}\ngot {got:?}");
}

fn is_same(sent: &Message, got: &Message, via: &[&str]) -> bool {
    let site = via[0].trim_start_matches("gateway-");
    let mut expected = Message { topic: format!("sites/{site}/{}", sent.topic), ..sent.clone() };
    expected.user.extend(via.iter().map(|name| ("tidegate-via".into(), (*name).into())));
    let has_same_expiry = got.expiry <= sent.expiry && got.expiry.is_some() == sent.expiry.is_some();
    let mut got = Message { id: 0, dup: false, expiry: sent.expiry, ..got.clone() };
    for (_, mark) in got.user.iter_mut().filter(|(name, _)| name == "tidegate-via") {
        mark.truncate(mark.find('#').unwrap_or(mark.len()));
    }
    has_same_expiry && got == expected
}

/// A deletion is resent without the properties of the original.
fn is_resent(value: &Message, got: &Message, via: &[&str]) -> bool {
    if value.payload.is_empty() { got.retain && got.payload.is_empty() } else { is_same(value, got, via) }
}

/// Checks that the reader's session holds nothing more, but for retained values that were resent.
fn assert_no_more(reader: &mut Client, gateway: &Gateway) {
    await_drained(gateway);
    publish(gateway, [Message::new("sensors/end", "end", 1)]);
    let more = reader.messages_until("end").unwrap();
    assert!(more.iter().all(|message| message.retain), "{more:?}");
}

/// Reads as many messages as were sent, and compares each priority with its order. Returns the packs among
/// them. As on any bridge, a retained value that a later one replaces may come without RETAIN, and the
/// present value of a topic may be resent.
fn assert_arrive(reader: &mut Client, sent: &[Message], via: &[&str]) -> Vec<Message> {
    let mut queues = [false, true]
        .map(|high| sent.iter().filter(move |m| m.topic.starts_with("alarms") == high).peekable());
    let last_retained: HashMap<_, _> = sent.iter().filter(|m| m.retain).map(|m| (&m.topic, m)).collect();
    let mut packs = Vec::new();
    let mut count = 0;
    let mut present: HashMap<String, &Message> = HashMap::new();
    while count < sent.len() {
        let mut got = reader.message().unwrap();
        if got.topic == PACK_TOPIC {
            packs.push(got);
            continue;
        }
        if got.topic.ends_with("/pack/receipt") {
            continue;
        }
        let queue = &mut queues[usize::from(got.topic.contains("/alarms/"))];
        let is_resent = present.get(&got.topic).is_some_and(|value| is_resent(value, &got, via));
        if is_resent && !queue.peek().is_some_and(|next| is_same(next, &got, via)) {
            continue;
        }
        let next = queue.next().unwrap_or_else(|| panic!("one too many: {got:?}"));
        if next.retain {
            present.insert(got.topic.clone(), next);
        }
        got.retain |= next.retain && !std::ptr::eq(next, last_retained[&next.topic]);
        assert_same(next, got, via);
        count += 1;
    }
    packs
}
