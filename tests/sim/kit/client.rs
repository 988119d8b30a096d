//! An MQTT client: a device, a consumer or an operator's tool. It reconnects for ever.
//!
//! It never resends a message, so whatever arrives twice was repeated by a broker or a bridge.

use std::collections::{BTreeMap, VecDeque};

use super::mqtt::{self, Connect, Fields, Packet, Publish};
use super::net::{Host, Net, Read, Socket};
use super::{NEVER, SECOND};

/// Unacknowledged messages that it allows itself.
const WINDOW: usize = 10;
/// The Session Expiry Interval of a persistent session, in seconds.
const SESSION_SECS: u32 = 86_400;

/// What a client has seen. Its own messages have the numbers that [`Client::publish`] was given.
#[derive(Debug)]
pub enum Seen {
    /// It was written to the socket.
    Sent(u64),
    /// With this reason code.
    Answered(u64, u8),
    Message(Publish),
    Disconnected,
}

pub struct Client {
    pub host: Host,
    pub server: Host,
    id: String,
    version: u8,
    filter: Option<String>,
    is_persistent: bool,
    socket: Option<Socket>,
    input: Vec<u8>,
    /// It is logged in and subscribed.
    is_ready: bool,
    offline_until: u64,
    deaf_until: Option<u64>,
    waiting: VecDeque<(u64, Publish)>,
    in_flight: BTreeMap<u16, u64>,
    last_id: u16,
    seen: Vec<Seen>,
}

impl Client {
    /// On `host`, with a clean session and without a subscription.
    pub fn new(id: &str, host: Host, server: Host, version: u8) -> Self {
        Self {
            host,
            server,
            id: id.to_owned(),
            version,
            filter: None,
            is_persistent: false,
            socket: None,
            input: Vec::new(),
            is_ready: false,
            offline_until: 0,
            deaf_until: None,
            waiting: VecDeque::new(),
            in_flight: BTreeMap::new(),
            last_id: 0,
            seen: Vec::new(),
        }
    }

    /// It subscribes with QoS 1 whenever the broker has no session for it.
    pub fn subscribed(self, filter: &str) -> Self {
        Self { filter: Some(filter.to_owned()), ..self }
    }

    pub fn persistent(self) -> Self {
        Self { is_persistent: true, ..self }
    }

    pub fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// Each of its messages is answered, or was lost with a connection.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.is_empty()
    }

    pub fn publish(&mut self, number: u64, message: Publish) {
        self.waiting.push_back((number, message));
    }

    /// Closes the connection, and opens none before `until`.
    pub fn go_offline(&mut self, until: u64, net: &mut Net) {
        if let Some(socket) = self.socket.take() {
            net.close(socket);
        }
        self.is_ready = false;
        self.offline_until = until;
        self.input.clear();
        self.in_flight.clear();
        self.seen.push(Seen::Disconnected);
    }

    /// Reads nothing more, as behind a pulled cable, and reconnects at `until`.
    pub fn go_deaf(&mut self, until: u64) {
        self.deaf_until = Some(until);
    }

    pub fn take_seen(&mut self) -> Vec<Seen> {
        std::mem::take(&mut self.seen)
    }

    /// When [`step`](Self::step) has something to do, unless bytes arrive sooner.
    pub fn next_deadline(&self) -> u64 {
        if let Some(until) = self.deaf_until {
            return until;
        }
        match self.socket {
            None => self.offline_until,
            Some(_) if self.may_publish() => 0,
            Some(_) => NEVER,
        }
    }

    pub fn step(&mut self, net: &mut Net) {
        if let Some(until) = self.deaf_until {
            if net.now >= until {
                self.deaf_until = None;
                self.go_offline(until, net);
            }
            return;
        }
        let Some(socket) = self.socket else { return self.connect(net) };
        if net.is_open(socket) == Some(false) {
            return self.go_offline(net.now + SECOND, net);
        }
        loop {
            match net.read(socket) {
                Read::Bytes(bytes) => self.input.extend(bytes),
                Read::Nothing => break,
                Read::Closed => return self.go_offline(net.now + SECOND, net),
            }
            while let Some(packet) = Packet::take(&mut self.input) {
                let answer = self.handle(&packet);
                net.write(socket, &answer);
            }
        }
        while self.may_publish() {
            let (number, message) = self.waiting.pop_front().unwrap();
            self.last_id = self.last_id % u16::MAX + 1;
            self.in_flight.extend((message.qos > 0).then_some((self.last_id, number)));
            net.write(socket, &message.encode(self.last_id, false, self.version));
            self.seen.push(Seen::Sent(number));
        }
    }

    fn may_publish(&self) -> bool {
        self.is_ready && !self.waiting.is_empty() && self.in_flight.len() < WINDOW
    }

    fn connect(&mut self, net: &mut Net) {
        if net.now < self.offline_until {
            return;
        }
        let expiry = mqtt::seconds(mqtt::SESSION_EXPIRY, if self.is_persistent { SESSION_SECS } else { 0 });
        let connect = Connect {
            client: &self.id,
            is_clean: !self.is_persistent,
            properties: expiry,
            ..Connect::default()
        };
        let socket = *self.socket.insert(net.dial(self.host, self.server));
        net.write(socket, &connect.encode(self.version));
    }

    /// Returns the answer.
    fn handle(&mut self, packet: &Packet) -> Vec<u8> {
        match packet.kind {
            mqtt::CONNACK if packet.body[1] == 0 => {
                let is_new_session = packet.body[0] == 0;
                match &self.filter {
                    Some(filter) if is_new_session => return mqtt::subscribe(1, filter, 1, self.version),
                    _ => self.is_ready = true,
                }
            }
            mqtt::SUBACK => {
                assert_eq!(packet.body.last(), Some(&1), "{} may subscribe", self.id);
                self.is_ready = true;
            }
            mqtt::PUBLISH => {
                let (message, id) = packet.publish(self.version);
                self.seen.push(Seen::Message(message));
                if id != 0 {
                    return mqtt::ack(mqtt::PUBACK, id);
                }
            }
            mqtt::PUBACK | mqtt::PUBREC => {
                let id = Fields(&packet.body).u16();
                let reason = packet.body.get(2).copied().unwrap_or(0);
                let number = self.in_flight.remove(&id).expect("an answer is for a message in flight");
                self.seen.push(Seen::Answered(number, reason));
                if packet.kind == mqtt::PUBREC && reason < 0x80 {
                    return mqtt::ack(mqtt::PUBREL, id);
                }
            }
            _ => {}
        }
        Vec::new()
    }
}
