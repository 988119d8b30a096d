//! Three Mosquittos share the topics of a bridge. One after the other goes away for a while, and every second
//! time the gateway is killed.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex};

use super::Upstream;
use super::failover::{Device, WINDOW, from_environment};
use super::several::Reader;
use crate::harness::{Gateway, GatewayOptions, PATIENCE, Proxy, Witness, eventually};
use crate::interop::tools::Tools;

/// Messages and times that a broker goes away, if nothing else is said.
const MESSAGES_DEFAULT: u64 = 2_000;
const FAIL_OVERS_DEFAULT: u64 = 2;
const TOPICS: u64 = 12;
const NAMES: [&str; 3] = ["a", "b", "c"];
const PUBLISH: u8 = 3;
const PUBACK: u8 = 4;

/// What the brokers have said that they took, in that order, whichever it was: topic and number.
type Taken = Arc<Mutex<Vec<(String, u64)>>>;

/// Cuts a stream into packets of MQTT.
#[derive(Default)]
struct Packets(Vec<u8>);

impl Packets {
    /// Type and body of each packet that is complete now.
    fn add(&mut self, bytes: &[u8]) -> Vec<(u8, Vec<u8>)> {
        self.0.extend_from_slice(bytes);
        let mut packets = Vec::new();
        while let Some((length, head)) = length(self.0.get(1..).unwrap_or_default())
            && self.0.len() > head + length
        {
            let packet: Vec<u8> = self.0.drain(..=head + length).collect();
            packets.push((packet[0] >> 4, packet[1 + head..].to_vec()));
        }
        packets
    }
}

/// A Variable Byte Integer, and how many bytes it has.
fn length(bytes: &[u8]) -> Option<(usize, usize)> {
    let end = bytes.iter().position(|byte| *byte < 0x80)?;
    let value = bytes[..=end].iter().rev().fold(0, |value, byte| value << 7 | usize::from(byte & 0x7f));
    Some((value, end + 1))
}

/// Topic, packet identifier and number of a PUBLISH of MQTT 5.0 with QoS 1.
fn published(body: &[u8]) -> (u16, (String, u64)) {
    let (topic, rest) = body[2..].split_at(usize::from(u16::from_be_bytes([body[0], body[1]])));
    let (properties, head) = length(&rest[2..]).unwrap();
    let number = std::str::from_utf8(&rest[2 + head + properties..]).unwrap().parse().unwrap();
    (u16::from_be_bytes([rest[0], rest[1]]), (String::from_utf8(topic.to_vec()).unwrap(), number))
}

/// Notes what is taken over one connection.
fn witnesses(taken: &Taken) -> [Witness; 2] {
    let under_way = Arc::new(Mutex::new(HashMap::new()));
    let sent = Arc::clone(&under_way);
    let taken = Arc::clone(taken);
    let mut there = Packets::default();
    let mut back = Packets::default();
    [
        Box::new(move |bytes| {
            let packets = there.add(bytes).into_iter().filter(|(kind, _)| *kind == PUBLISH);
            sent.lock().unwrap().extend(packets.map(|(_, body)| published(&body)));
        }),
        Box::new(move |bytes| {
            for (_, body) in back.add(bytes).into_iter().filter(|(kind, _)| *kind == PUBACK) {
                let message = under_way.lock().unwrap().remove(&u16::from_be_bytes([body[0], body[1]]));
                taken.lock().unwrap().push(message.expect("an answer to a message"));
            }
        }),
    ]
}

fn gateway(ways: &[Proxy; 3]) -> Gateway {
    let upstream = |(name, way): (&str, &Proxy)| {
        format!("[[bridge.upstream]]\nname = \"{name}\"\nurl = \"mqtt://{}\"\n", way.address())
    };
    let config = format!(
        "[[bridge]]\nname = \"dc\"\nclient_id = \"gateway\"\ndown_after = \"1s\"\nback_after = \"1s\"\nbackoff_min = \"50ms\"\n\
         backoff_max = \"200ms\"\nconnect_timeout = \"2s\"\n{}[[bridge.out]]\nfilter = \"plant/#\"\nremote_prefix = \"sites/\"\n",
        NAMES.into_iter().zip(ways).map(upstream).collect::<String>()
    );
    GatewayOptions::new().config(&config).start()
}

/// Waits until what belongs to a broker goes there, or to another one.
fn await_place(gateway: &Gateway, broker: usize, is_primary: bool) {
    let name = format!("dc/{}", NAMES[broker]);
    gateway.await_status(if is_primary { "its own broker" } else { "another broker" }, |status| {
        let link = status["links"].as_array()?.iter().find(|link| link["name"] == *name)?;
        (link["state"] == "up" && link["at_home"] == is_primary).then_some(())
    });
}

/// How many messages were taken after a later one on their topic, and how often one was taken that some
/// broker had already.
fn faults(taken: &[(String, u64)]) -> (u64, u64) {
    let mut wrong = 0;
    let mut twice = 0;
    let mut seen: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for (topic, number) in taken {
        let seen = seen.entry(topic).or_default();
        let is_last = seen.last().is_none_or(|last| last < number);
        let is_new = seen.insert(*number);
        wrong += u64::from(is_new && !is_last);
        twice += u64::from(!is_new);
    }
    (wrong, twice)
}

fn await_all(readers: &[Reader; 3], count: u64) {
    eventually("all messages at the readers", PATIENCE.saturating_mul(4), || {
        let of_topic = |topic| -> BTreeSet<u64> {
            readers.iter().flat_map(|reader| reader.of(&format!("sites/plant/{topic}"))).collect()
        };
        let found: usize = (0..TOPICS).map(|topic| of_topic(topic).len()).sum();
        if found as u64 == count { Ok(()) } else { Err(format!("{found} of {count}")) }
    });
}

#[test]
fn three_mosquittos_go_away_in_turn_and_every_message_arrives_in_order() {
    let Some(tools) = Tools::find() else { return };
    let count = from_environment("TIDEGATE_RING_MESSAGES", MESSAGES_DEFAULT);
    let fail_overs = from_environment("TIDEGATE_RING_FAIL_OVERS", FAIL_OVERS_DEFAULT);
    let mut brokers = [(); 3].map(|()| Upstream::start(&tools));
    let readers = [0, 1, 2].map(|at| Reader::start(&brokers[at]));
    let taken = Taken::default();
    let ways = [0, 1, 2].map(|at| {
        let taken = Arc::clone(&taken);
        Proxy::watched(brokers[at].address(), move || witnesses(&taken)).unwrap()
    });
    let mut gateway = gateway(&ways);
    let device = Device::start(gateway.address(), count, TOPICS);
    let step = count / (2 * fail_overs);
    for round in 0..fail_overs {
        let at = (round % 3) as usize;
        let is_cut = (round + round / 2) % 2 == 1;
        device.allow((2 * round + 1) * step);
        device.await_taken(2 * round * step + step / 2);
        if is_cut {
            ways[at].cut()
        } else {
            brokers[at].stop()
        }
        if round % 2 == 1 {
            gateway.kill();
            gateway.spawn();
        }
        await_place(&gateway, at, false);
        let is_last = round + 1 == fail_overs;
        device.allow(if is_last { count } else { (2 * round + 2) * step });
        device.await_taken((2 * round + 1) * step + step / 2);
        if is_cut {
            ways[at].mend()
        } else {
            brokers[at].restart()
        }
        await_place(&gateway, at, true);
    }
    device.await_taken(count);
    gateway.await_status("empty queues", |status| (status["queues_total"]["messages"] == 0).then_some(()));
    await_all(&readers, count);
    let (wrong, twice) = faults(&taken.lock().unwrap());
    let kills = fail_overs / 2;
    let of_device = device.repeated();
    eprintln!(
        "{count} messages, {fail_overs} fail-overs among three brokers, {kills} kills: 0 lost, {wrong} out of order, {twice} twice, of these \
         up to {of_device} by the device"
    );
    assert_eq!(wrong, 0);
    // A kill ends the connections to all three.
    assert!(twice <= WINDOW * (fail_overs + 3 * kills) + of_device, "{twice}");
}
