//! The MQTT ends of the demo's simulated clients, without IO: a device that publishes numbered readings, and
//! the central broker's consumer that hands them to the checker. The only file here that names the protocol
//! crate.
//!
//! A device keeps what was not acknowledged and sends it again, marked as a repetition, with the same packet
//! identifiers and before anything new, on its next connection. Bounds: [`IN_FLIGHT_MAX`] messages in flight;
//! what waits behind them is a number each.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::anyhow;
use serde::{Deserialize, Serialize};
use tidegate_mqtt::packet::{Ack, Connect, Packet, Publish, Subscribe, SubscribeFilter, SubscribeOptions};
use tidegate_mqtt::{
    DecodeLimits, DecodeOutcome, Encode, PacketId, PacketType, PublishHeader, Qos, ReasonCode, Version,
    decode_next, encode_publish_header,
};

use super::checker::DeliveryChecker;

/// The most messages that a device has in flight.
pub(crate) const IN_FLIGHT_MAX: u16 = 64;

/// Keep-alive that the clients announce, in seconds.
pub const KEEP_ALIVE_SECS: u16 = 30;

/// What the devices publish to and the bridge carries, before the device's number.
pub(crate) const TOPIC_PREFIX: &str = "devices/";

/// What the consumer subscribes to.
pub(crate) const TOPIC_FILTER: &str = "devices/#";

const VERSION: Version = Version::V311;

/// The checker, shared by all clients of one demo.
#[derive(Clone, Debug)]
pub struct SharedChecker(Arc<Mutex<DeliveryChecker>>);

impl SharedChecker {
    pub fn new(checker: DeliveryChecker) -> Self {
        Self(Arc::new(Mutex::new(checker)))
    }

    /// Exclusive access; hold it briefly.
    pub fn lock(&self) -> MutexGuard<'_, DeliveryChecker> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A sans-IO client. Call [`open`](Self::open) first, then [`receive`](Self::receive) for incoming bytes and
/// [`publish`](Self::publish) when messages are due.
pub trait SimulatedClient: Send {
    /// A connection was opened. Writes the login.
    fn open(&mut self, out: &mut Vec<u8>);

    /// Handles the complete packets at the start of `input`, and returns the number of bytes consumed.
    ///
    /// # Errors
    /// What the peer did wrong; the connection must be closed.
    fn receive(&mut self, input: &[u8], out: &mut Vec<u8>) -> anyhow::Result<usize>;

    /// Creates `count` messages, and writes to `out` as many as may be in flight.
    fn publish(&mut self, count: u64, out: &mut Vec<u8>);
}

/// Writes a PINGREQ.
pub(crate) fn write_ping(out: &mut Vec<u8>) {
    out.extend_from_slice(&[PacketType::Pingreq.first_byte(), 0]);
}

/// What a device measures.
#[derive(Debug, Serialize, Deserialize)]
struct Reading {
    device: usize,
    number: u32,
    celsius: f32,
    note: String,
}

/// A simulated device.
#[derive(Debug)]
pub struct SimulatedDevice {
    index: usize,
    topic: String,
    checker: SharedChecker,
    next_id: PacketId,
    waiting: VecDeque<u32>,
    in_flight: VecDeque<(PacketId, u32)>,
    accepted: bool,
    connections: u64,
}

impl SimulatedDevice {
    /// A device that has not connected.
    pub fn new(index: usize, checker: SharedChecker) -> Self {
        Self {
            index,
            topic: format!("{TOPIC_PREFIX}{index}/reading"),
            checker,
            next_id: PacketId::MIN,
            waiting: VecDeque::new(),
            in_flight: VecDeque::new(),
            accepted: false,
            connections: 0,
        }
    }

    fn on_connack(&mut self, out: &mut Vec<u8>) -> anyhow::Result<()> {
        self.accepted = true;
        self.connections += 1;
        if self.connections > 1 {
            self.checker.lock().reconnect(self.in_flight.len());
        }
        for &(id, number) in &self.in_flight {
            self.write_reading(id, number, true, out)?;
        }
        self.send_waiting(out)
    }

    fn on_puback(&mut self, id: PacketId) {
        // Look up the packet ID among the messages in flight. A PUBACK for any other ID is ignored.
        if let Some(place) = self.in_flight.iter().position(|(in_flight, _)| *in_flight == id)
            && let Some((_, number)) = self.in_flight.remove(place)
        {
            self.checker.lock().acknowledge(self.index, number);
        }
    }

    fn send_waiting(&mut self, out: &mut Vec<u8>) -> anyhow::Result<()> {
        while self.may_send()
            && let Some(number) = self.waiting.pop_front()
        {
            let id = self.next_id;
            self.next_id = id.next();
            self.in_flight.push_back((id, number));
            self.write_reading(id, number, false, out)?;
        }
        Ok(())
    }

    fn may_send(&self) -> bool {
        // Compare only the oldest ID in flight: IDs are counted up, so the next one reaches that first.
        let is_id_free = self.in_flight.front().is_none_or(|(oldest, _)| *oldest != self.next_id);
        self.accepted && self.in_flight.len() < usize::from(IN_FLIGHT_MAX) && is_id_free
    }

    fn write_reading(&self, id: PacketId, number: u32, dup: bool, out: &mut Vec<u8>) -> anyhow::Result<()> {
        let celsius = 20.0 + f32::from(u8::try_from(number % 100).unwrap_or(0)) / 10.0;
        let note = "a reading of the demo, about 100 bytes".to_owned();
        let reading = Reading { device: self.index, number, celsius, note };
        let payload = serde_json::to_vec(&reading)?;
        let topic = self.topic.as_str();
        let qos = Qos::AtLeastOnce;
        let header = PublishHeader { dup, qos, retain: false, topic, packet_id: Some(id), properties: () };
        encode_publish_header(out, VERSION, &header, payload.len())?;
        out.extend_from_slice(&payload);
        Ok(())
    }
}

impl SimulatedClient for SimulatedDevice {
    fn open(&mut self, out: &mut Vec<u8>) {
        self.accepted = false;
        write_login(&format!("demo-device-{}", self.index), out);
    }

    fn receive(&mut self, input: &[u8], out: &mut Vec<u8>) -> anyhow::Result<usize> {
        let taken = each_packet(input, |packet| match packet {
            Packet::Connack(connack) if connack.reason == ReasonCode::Success => self.on_connack(out),
            Packet::Connack(connack) => Err(anyhow!("the login was rejected: {}", connack.reason)),
            Packet::Puback(ack) => {
                self.on_puback(ack.packet_id);
                Ok(())
            }
            Packet::Pingresp => Ok(()),
            _ => Err(anyhow!("a device received an unexpected packet")),
        })?;
        self.send_waiting(out)?;
        Ok(taken)
    }

    fn publish(&mut self, count: u64, out: &mut Vec<u8>) {
        for _ in 0..count {
            let Some(number) = self.checker.lock().publish(self.index) else {
                break;
            };
            self.waiting.push_back(number);
        }
        self.send_waiting(out).expect("a reading is always small enough for a packet");
    }
}

/// The central broker's consumer: a persistent session on all readings.
#[derive(Debug)]
pub struct CentralConsumer {
    checker: SharedChecker,
    subscribed: tokio::sync::watch::Sender<bool>,
}

impl CentralConsumer {
    /// A consumer that has not connected; `subscribed` is set once its subscription is granted.
    pub fn new(checker: SharedChecker, subscribed: tokio::sync::watch::Sender<bool>) -> Self {
        Self { checker, subscribed }
    }

    fn on_publish(&self, publish: &Publish<'_>, out: &mut Vec<u8>) -> anyhow::Result<()> {
        match parse_reading(publish.topic, publish.payload) {
            Some((device, number)) => {
                let mut checker = self.checker.lock();
                checker.arrive(device, number);
                checker.check_drain(std::time::Instant::now());
            }
            None => self.checker.lock().arrive_foreign(),
        }
        match publish.packet_id {
            Some(packet_id) => Ack { packet_id, reason: ReasonCode::Success, properties: () }
                .encode_as(PacketType::Puback, VERSION, out)
                .map_err(Into::into),
            None => Ok(()),
        }
    }
}

impl SimulatedClient for CentralConsumer {
    fn open(&mut self, out: &mut Vec<u8>) {
        write_login("demo-consumer", out);
    }

    fn receive(&mut self, input: &[u8], out: &mut Vec<u8>) -> anyhow::Result<usize> {
        each_packet(input, |packet| match packet {
            Packet::Connack(connack) if connack.reason == ReasonCode::Success => write_subscribe(out),
            Packet::Connack(connack) => Err(anyhow!("the login was rejected: {}", connack.reason)),
            Packet::Suback(suback) => match suback.reasons.iter().next() {
                Some(ReasonCode::GrantedQos1) => {
                    self.subscribed.send_replace(true);
                    Ok(())
                }
                Some(other) => Err(anyhow!("the subscription was not granted: {other}")),
                None => Err(anyhow!("the subscription was not granted")),
            },
            Packet::Publish(publish) => self.on_publish(&publish, out),
            Packet::Pingresp => Ok(()),
            _ => Err(anyhow!("the consumer received an unexpected packet")),
        })
    }

    fn publish(&mut self, _: u64, _: &mut Vec<u8>) {}
}

fn write_login(client_id: &str, out: &mut Vec<u8>) {
    let connect = Connect {
        version: VERSION,
        bridge: false,
        clean_start: false,
        keep_alive: KEEP_ALIVE_SECS,
        client_id,
        will: None,
        user_name: None,
        password: None,
        properties: (),
    };
    connect.encode(VERSION, out).expect("the demo's client identifiers are short");
}

fn write_subscribe(out: &mut Vec<u8>) -> anyhow::Result<()> {
    let options = SubscribeOptions::with_qos(Qos::AtLeastOnce);
    let filters = [SubscribeFilter { filter: TOPIC_FILTER, options }];
    Subscribe { packet_id: PacketId::MIN, properties: (), filters }.encode(VERSION, out).map_err(Into::into)
}

fn each_packet(
    input: &[u8],
    mut take: impl FnMut(Packet<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<usize> {
    let mut taken = 0;
    loop {
        match decode_next(VERSION, &input[taken..], &DecodeLimits::default()) {
            Ok(DecodeOutcome::Packet { packet, consumed }) => {
                take(packet)?;
                taken += consumed;
            }
            Ok(DecodeOutcome::Incomplete { .. }) => return Ok(taken),
            Err(error) => return Err(error.into()),
        }
    }
}

/// The device and the number, if topic and payload are those of a reading and agree.
fn parse_reading(topic: &str, payload: &[u8]) -> Option<(usize, u32)> {
    let reading: Reading = serde_json::from_slice(payload).ok()?;
    let device = topic.strip_prefix(TOPIC_PREFIX)?.strip_suffix("/reading")?.parse().ok()?;
    (reading.device == device).then_some((device, reading.number))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONNACK: [u8; 4] = [0x20, 2, 0, 0];

    fn puback(id: u8) -> [u8; 4] {
        [0x40, 2, 0, id]
    }

    /// Repetition flag, packet identifier and number of every PUBLISH in `bytes`.
    fn publishes(bytes: &[u8]) -> Vec<(bool, u16, u32)> {
        let mut found = Vec::new();
        let taken = each_packet(bytes, |packet| {
            if let Packet::Publish(publish) = packet {
                let (_, number) = parse_reading(publish.topic, publish.payload).unwrap();
                found.push((publish.dup, publish.packet_id.unwrap().get(), number));
            }
            Ok(())
        });
        assert_eq!(taken.unwrap(), bytes.len(), "only whole packets are written");
        found
    }

    fn connected_device() -> (SimulatedDevice, SharedChecker) {
        let checker = SharedChecker::new(DeliveryChecker::new(1));
        let mut device = SimulatedDevice::new(0, checker.clone());
        let mut out = Vec::new();
        device.open(&mut out);
        assert_eq!(device.receive(&CONNACK, &mut out).unwrap(), 4);
        (device, checker)
    }

    #[test]
    fn nothing_is_published_before_the_login_is_granted() {
        let checker = SharedChecker::new(DeliveryChecker::new(1));
        let mut device = SimulatedDevice::new(0, checker.clone());
        let mut out = Vec::new();
        device.open(&mut out);
        device.publish(2, &mut out);
        assert_eq!(publishes(&out), []);
        out.clear();
        device.receive(&CONNACK, &mut out).unwrap();
        assert_eq!(publishes(&out), [(false, 1, 1), (false, 2, 2)]);
        assert_eq!(checker.lock().tally().published, 2);
    }

    #[test]
    fn unacknowledged_messages_are_sent_again_first_in_order_and_marked() {
        let (mut device, checker) = connected_device();
        device.publish(3, &mut Vec::new());
        device.receive(&puback(2), &mut Vec::new()).unwrap();
        let mut out = Vec::new();
        device.open(&mut out);
        device.publish(1, &mut out);
        assert_eq!(publishes(&out), []);
        out.clear();
        device.receive(&CONNACK, &mut out).unwrap();
        assert_eq!(publishes(&out), [(true, 1, 1), (true, 3, 3), (false, 4, 4)]);
        let tally = checker.lock().tally();
        assert_eq!((tally.acknowledged, tally.resent, tally.reconnects), (1, 2, 1));
    }

    #[test]
    fn at_most_a_window_is_in_flight_and_an_acknowledgement_lets_the_next_one_go() {
        let (mut device, _) = connected_device();
        let mut out = Vec::new();
        device.publish(u64::from(IN_FLIGHT_MAX) + 5, &mut out);
        assert_eq!(publishes(&out).len(), usize::from(IN_FLIGHT_MAX));
        out.clear();
        device.receive(&puback(1), &mut out).unwrap();
        let next = u32::from(IN_FLIGHT_MAX) + 1;
        assert_eq!(publishes(&out), [(false, IN_FLIGHT_MAX + 1, next)]);
    }

    #[test]
    fn a_stray_acknowledgement_changes_nothing() {
        let (mut device, checker) = connected_device();
        device.receive(&puback(9), &mut Vec::new()).unwrap();
        assert_eq!(checker.lock().tally(), DeliveryChecker::new(1).tally());
    }

    #[test]
    fn a_partial_packet_is_left_and_a_refused_login_is_an_error() {
        let checker = SharedChecker::new(DeliveryChecker::new(1));
        let mut device = SimulatedDevice::new(0, checker);
        assert_eq!(device.receive(&CONNACK[..3], &mut Vec::new()).unwrap(), 0);
        assert!(device.receive(&[0x20, 2, 0, 5], &mut Vec::new()).is_err());
    }

    #[test]
    fn the_consumer_subscribes_acknowledges_and_reports_what_arrives() {
        let (mut device, checker) = connected_device();
        let mut readings = Vec::new();
        device.publish(1, &mut readings);
        let (subscribed, granted) = tokio::sync::watch::channel(false);
        let mut consumer = CentralConsumer::new(checker.clone(), subscribed);
        let mut out = Vec::new();
        consumer.receive(&CONNACK, &mut out).unwrap();
        assert_eq!(out[0], 0x82, "it subscribes once it is connected");
        consumer.receive(&[0x90, 3, 0, 1, 1], &mut Vec::new()).unwrap();
        assert!(*granted.borrow());
        out.clear();
        consumer.receive(&readings, &mut out).unwrap();
        assert_eq!(out, puback(1));
        assert_eq!(checker.lock().tally().arrived, 1);
    }

    #[test]
    fn a_payload_that_is_no_reading_is_foreign_and_still_acknowledged() {
        let checker = SharedChecker::new(DeliveryChecker::new(1));
        let mut consumer = CentralConsumer::new(checker.clone(), tokio::sync::watch::channel(false).0);
        let mut out = Vec::new();
        consumer.receive(&[0x32, 6, 0, 1, b'x', 0, 7, b'!'], &mut out).unwrap();
        assert_eq!(out, puback(7));
        assert_eq!(checker.lock().tally().foreign, 1);
    }

    #[test]
    fn a_reading_under_another_devices_topic_is_foreign() {
        assert_eq!(
            parse_reading("devices/1/reading", br#"{"device":2,"number":1,"celsius":1,"note":""}"#),
            None
        );
    }
}
