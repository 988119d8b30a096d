//! A central broker that behaves as real services do: it forgets sessions, is full, limits the rate, and
//! disconnects at a message. It does that to bridges only; other clients are served without fault.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::mqtt::{self, Fields, Packet, Publish};
use super::net::{Host, Net, Read, Socket};
pub use super::sinks::Protocol;
use super::{NEVER, Random, SECOND, sinks};

/// Messages in flight to one client. Like many brokers, it does not read Receive Maximum.
const WINDOW: usize = 20;
/// Topics with this suffix are forbidden.
pub const FORBIDDEN: &str = "/forbidden";

/// What it does with a message that it does not accept. Without reason codes, each closes the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    Close,
    /// It never answers.
    Discard,
    PubAck(u8),
    PubAckAndClose(u8),
    Disconnect(u8),
}

#[derive(Clone, Copy, Debug)]
pub struct Behaviour {
    pub protocol: Protocol,
    /// The highest version of MQTT, 4 or 5.
    pub version: u8,
    pub version_min: u8,
    /// It answers 0x10 for a message without a subscriber.
    pub reports_no_subscribers: bool,
    /// The session of a gateway outlives its connection.
    pub keeps_sessions: bool,
    pub receive_max: u16,
    /// Messages that it accepts from a bridge in each second of the clock.
    pub rate_max: Option<u32>,
    pub when_too_fast: Rejection,
    pub when_full: Rejection,
    pub when_forbidden: Rejection,
}

impl Default for Behaviour {
    fn default() -> Self {
        Self {
            protocol: Protocol::Mqtt,
            version: 5,
            version_min: 4,
            reports_no_subscribers: true,
            keeps_sessions: true,
            receive_max: u16::MAX,
            rate_max: None,
            when_too_fast: Rejection::Discard,
            when_full: Rejection::PubAck(0x97),
            when_forbidden: Rejection::PubAck(0x87),
        }
    }
}

/// A passing fault at one type of packet from bridges.
#[derive(Clone, Copy, Debug)]
pub struct Trouble {
    /// CONNECT, SUBSCRIBE or PUBLISH.
    pub packet: u8,
    pub answer: TroubleAnswer,
    /// Only every second such packet is affected.
    pub alternates: bool,
    pub until: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TroubleAnswer {
    Close,
    /// A reason code of MQTT 5.0.
    Code(u8),
    Silence,
}

/// What became of a message.
#[derive(Debug)]
pub enum Outcome {
    /// It was queued for these clients. With a reason code, the publisher learns when there is none.
    Accepted {
        receivers: Vec<String>,
        has_reason_code: bool,
    },
    Rejected,
    /// It was dropped with the session of this client.
    Lost(String),
}

#[derive(Default)]
struct Session {
    filters: BTreeSet<String>,
    /// With the packet identifier of each that was sent.
    queue: VecDeque<(Publish, Option<u16>)>,
    /// How many of them were sent on this connection.
    sent: usize,
    last_id: u16,
    socket: Option<Socket>,
    is_persistent: bool,
    /// Its subscriptions have Retain As Published.
    keeps_retain: bool,
}

#[derive(Default)]
struct Connection {
    input: Vec<u8>,
    client: String,
    /// The version of MQTT. 0 for STOMP and NATS, which have no reason codes.
    version: u8,
    will: Option<Publish>,
}

pub struct Scripted {
    pub host: Host,
    pub behaviour: Behaviour,
    /// Until this time it accepts nothing from bridges.
    pub full_until: u64,
    /// Until this time it rejects the logins of bridges.
    pub rejects_logins_until: u64,
    /// It answers a login without Clean Start with "not authorized".
    pub forbids_sessions: bool,
    /// It never answers a login with this version of MQTT.
    pub ignores_version: Option<u8>,
    /// One more topic that is forbidden.
    pub forbidden: Option<&'static str>,
    /// It acknowledges and drops one in ten packs, and as many receipts.
    pub loses_packs: Option<Random>,
    /// Logins with Clean Start.
    pub clean_starts: u64,
    /// Each message with its publisher and its outcome, until the simulation takes them.
    pub outcomes: Vec<(String, Publish, Outcome)>,
    /// The client of each accepted login, and whether it had a session, until the simulation takes them.
    pub logins: Vec<(String, bool)>,
    pub trouble: Option<Trouble>,
    packets_in_trouble: u64,
    down_until: Option<u64>,
    connections: BTreeMap<Socket, Connection>,
    sessions: BTreeMap<String, Session>,
    retained: BTreeMap<String, Publish>,
    /// By client: a second of the clock, and the messages in it.
    rates: BTreeMap<String, (u64, u32)>,
}

impl Scripted {
    pub fn new(host: Host, behaviour: Behaviour) -> Self {
        Self {
            host,
            behaviour,
            full_until: 0,
            rejects_logins_until: 0,
            forbids_sessions: false,
            ignores_version: None,
            forbidden: None,
            loses_packs: None,
            clean_starts: 0,
            outcomes: Vec::new(),
            logins: Vec::new(),
            trouble: None,
            packets_in_trouble: 0,
            down_until: Some(0),
            connections: BTreeMap::new(),
            sessions: BTreeMap::new(),
            retained: BTreeMap::new(),
            rates: BTreeMap::new(),
        }
    }

    /// It is down for a while. If it `forgets`, it comes back without sessions and retained values.
    pub fn restart(&mut self, micros: u64, forgets: bool, net: &mut Net) {
        for socket in self.connections.keys().copied().collect::<Vec<_>>() {
            self.connections.get_mut(&socket).unwrap().will = None;
            self.close(socket, net);
        }
        net.stop(self.host, [], true);
        self.down_until = self.down_until.max(Some(net.now + micros));
        if forgets {
            for client in &self.sessions.keys().cloned().collect::<Vec<_>>() {
                self.end_session(client);
            }
            self.retained.clear();
        }
    }

    /// The subscriptions of a client that has a session.
    pub fn filters(&self, client: &str) -> Option<&BTreeSet<String>> {
        self.sessions.get(client).map(|session| &session.filters)
    }

    /// The version of MQTT in which a client is logged in.
    pub fn version_of(&self, client: &str) -> Option<u8> {
        Some(self.connections[&self.sessions.get(client)?.socket?].version)
    }

    /// The topic of the will of a client that is logged in.
    pub fn will_of(&self, client: &str) -> Option<&str> {
        Some(&self.connections[&self.sessions.get(client)?.socket?].will.as_ref()?.topic)
    }

    pub fn next_deadline(&self) -> u64 {
        self.down_until.unwrap_or(NEVER)
    }

    pub fn step(&mut self, net: &mut Net) {
        if self.down_until.take_if(|until| *until <= net.now).is_some() {
            net.listen(self.host);
        }
        while let Some(socket) = net.accept(self.host) {
            self.connections.insert(socket, Connection::default());
            if self.protocol(socket, net) == Protocol::Nats {
                net.write(socket, sinks::NATS_INFO);
            }
        }
        for socket in self.connections.keys().copied().collect::<Vec<_>>() {
            self.read(socket, net);
        }
        for session in self.sessions.values_mut() {
            session.deliver(&self.connections, net);
        }
    }

    fn protocol(&self, socket: Socket, net: &Net) -> Protocol {
        if net.is_remote(socket) { self.behaviour.protocol } else { Protocol::Mqtt }
    }

    fn read(&mut self, socket: Socket, net: &mut Net) {
        while self.connections.contains_key(&socket) {
            let protocol = self.protocol(socket, net);
            let input = &mut self.connections.get_mut(&socket).unwrap().input;
            if let Some(packet) = (protocol == Protocol::Mqtt).then(|| Packet::take(input)).flatten() {
                match self.trouble_at(socket, &packet, net) {
                    Some(TroubleAnswer::Close) => self.close(socket, net),
                    Some(TroubleAnswer::Code(code)) => self.reject(socket, &packet, code, net),
                    Some(TroubleAnswer::Silence) => {}
                    None => self.handle(socket, &packet, net),
                }
            } else if let Some(request) =
                (protocol != Protocol::Mqtt).then(|| sinks::take(protocol, input)).flatten()
            {
                match request.message.map(|message| self.publish("gateway", message, false, net.now)) {
                    Some(Err(_)) => self.close(socket, net),
                    _ => net.write(socket, request.answer.as_bytes()),
                }
            } else {
                match net.read(socket) {
                    Read::Bytes(bytes) => input.extend(bytes),
                    Read::Nothing => return,
                    Read::Closed => self.close(socket, net),
                }
            }
        }
    }

    fn trouble_at(&mut self, socket: Socket, packet: &Packet, net: &Net) -> Option<TroubleAnswer> {
        let applies = |it: &Trouble| it.packet == packet.kind && net.now < it.until && net.is_remote(socket);
        let trouble = self.trouble.filter(applies)?;
        self.packets_in_trouble += 1;
        (!trouble.alternates || self.packets_in_trouble % 2 == 1).then_some(trouble.answer)
    }

    fn reject(&mut self, socket: Socket, packet: &Packet, code: u8, net: &mut Net) {
        let mut fields = Fields(&packet.body);
        match packet.kind {
            mqtt::CONNECT => {
                let (_, version) = (fields.text(), fields.byte());
                let body: &[u8] = if version == 5 { &[0, code, 0] } else { &[0, 3] };
                net.write(socket, &mqtt::packet(mqtt::CONNACK, 0, &[body]));
                self.close(socket, net);
            }
            mqtt::SUBSCRIBE => {
                let (id, _, mut codes) = (fields.bytes(2), fields.properties(5), Vec::new());
                while !fields.0.is_empty() {
                    fields.text();
                    fields.byte();
                    codes.push(code);
                }
                net.write(socket, &mqtt::packet(mqtt::SUBACK, 0, &[id, &[0], &codes]));
            }
            _ => {
                if let (_, id @ 1..) = packet.publish(5) {
                    net.write(socket, &mqtt::packet(mqtt::PUBACK, 0, &[&id.to_be_bytes(), &[code]]));
                }
            }
        }
    }

    fn handle(&mut self, socket: Socket, packet: &Packet, net: &mut Net) {
        let connection = self.connections.get_mut(&socket).unwrap();
        let client = connection.client.clone();
        let version = connection.version;
        let mut fields = Fields(&packet.body);
        match packet.kind {
            mqtt::CONNECT => self.log_in(socket, fields, net),
            mqtt::PUBLISH => {
                let (message, id) = packet.publish(version);
                let (reason, end) = match self.publish(&client, message, version == 5, net.now) {
                    Ok(reason) => (Some(reason), None),
                    Err(Rejection::Discard) => (None, None),
                    Err(Rejection::PubAck(reason)) if version == 5 => (Some(reason), None),
                    Err(Rejection::PubAckAndClose(reason)) if version == 5 => (Some(reason), Some(None)),
                    Err(Rejection::Disconnect(reason)) if version == 5 => (None, Some(Some(reason))),
                    Err(_) => (None, Some(None)),
                };
                if let Some(reason) = reason
                    && id != 0
                {
                    let reason = if version == 5 { &[reason][..] } else { &[] };
                    net.write(socket, &mqtt::packet(mqtt::PUBACK, 0, &[&id.to_be_bytes(), reason]));
                }
                if let Some(reason) = end {
                    reason.inspect(|reason| {
                        net.write(socket, &mqtt::packet(mqtt::DISCONNECT, 0, &[&[*reason, 0]]))
                    });
                    self.close(socket, net);
                }
            }
            mqtt::PUBACK => self.sessions.get_mut(&client).unwrap().acknowledge(fields.u16()),
            mqtt::SUBSCRIBE | mqtt::UNSUBSCRIBE => {
                net.write(socket, &self.change_filters(&client, packet, version))
            }
            mqtt::PINGREQ => net.write(socket, &mqtt::packet(mqtt::PINGRESP, 0, &[])),
            mqtt::DISCONNECT => {
                connection.will = None;
                // The only property that a bridge sends here is a Session Expiry Interval of 0.
                self.sessions.get_mut(&client).unwrap().is_persistent &= packet.body.len() <= 2;
                self.close(socket, net);
            }
            kind => panic!("{client} sends a packet of type {kind}"),
        }
    }

    fn log_in(&mut self, socket: Socket, mut fields: Fields, net: &mut Net) {
        let (_, version, flags, _) = (fields.text(), fields.byte(), fields.byte(), fields.u16());
        if self.ignores_version == Some(version) {
            return;
        }
        if self.forbids_sessions && flags & 2 == 0 {
            let not_authorized: &[u8] = if version == 5 { &[0, 0x87, 0] } else { &[0, 5] };
            net.write(socket, &mqtt::packet(mqtt::CONNACK, 0, &[not_authorized]));
            return self.close(socket, net);
        }
        if !(self.behaviour.version_min..=self.behaviour.version).contains(&version) {
            net.write(socket, &mqtt::packet(mqtt::CONNACK, 0, &[&[0, 1]]));
            return self.close(socket, net);
        }
        if net.now < self.rejects_logins_until && net.is_remote(socket) {
            let bad_password: &[u8] = if version == 5 { &[0, 0x86, 0] } else { &[0, 4] };
            net.write(socket, &mqtt::packet(mqtt::CONNACK, 0, &[bad_password]));
            return self.close(socket, net);
        }
        let properties = fields.properties(version);
        let client = fields.text();
        let will = (flags & 4 != 0).then(|| {
            let (_, topic, payload) = (fields.properties(version), fields.text(), fields.text().into_bytes());
            Publish { topic, payload, qos: 1, retain: flags & 0x20 != 0, properties: Vec::new() }
        });
        if let Some(old) = self.sessions.get(&client).and_then(|session| session.socket) {
            self.close(old, net);
        }
        if flags & 2 != 0 {
            self.clean_starts += 1;
            self.end_session(&client);
        }
        let is_present = self.sessions.contains_key(&client);
        self.logins.push((client.clone(), is_present));
        let expires_later = properties.first() == Some(&mqtt::SESSION_EXPIRY) && properties[1..5] != [0; 4];
        let session = self.sessions.entry(client.clone()).or_default();
        session.is_persistent = if version == 5 { expires_later } else { flags & 2 == 0 }
            && (self.behaviour.keeps_sessions || !client.starts_with("gateway"));
        session.socket = Some(socket);
        session.sent = 0;
        let receive_max = mqtt::receive_maximum(self.behaviour.receive_max);
        let fields = [&[is_present.into(), 0], &mqtt::properties(&receive_max, version)[..]];
        net.write(socket, &mqtt::packet(mqtt::CONNACK, 0, &fields));
        super::trace(
            net.now,
            self.host,
            format_args!("{client} logs in: version {version}, session {is_present}"),
        );
        let connection = self.connections.get_mut(&socket).unwrap();
        connection.client = client;
        connection.version = version;
        connection.will = will;
    }

    /// Returns the answer.
    fn change_filters(&mut self, client: &str, packet: &Packet, version: u8) -> Vec<u8> {
        let session = self.sessions.get_mut(client).unwrap();
        let mut fields = Fields(&packet.body);
        let (id, _, mut reasons) = (fields.bytes(2), fields.properties(version), Vec::new());
        while !fields.0.is_empty() {
            let filter = fields.text();
            if packet.kind == mqtt::UNSUBSCRIBE {
                session.filters.remove(&filter);
                reasons.extend((version == 5).then_some(0));
                continue;
            }
            let options = fields.byte();
            reasons.push(options & 1);
            session.keeps_retain = options & 8 != 0;
            let retain_handling = options >> 4;
            if retain_handling == 0 || (retain_handling == 1 && !session.filters.contains(&filter)) {
                let retained = self.retained.values().filter(|value| mqtt::matches(&filter, &value.topic));
                session.queue.extend(retained.map(|value| (value.clone(), None)));
            }
            session.filters.insert(filter);
        }
        let kind = if packet.kind == mqtt::SUBSCRIBE { mqtt::SUBACK } else { mqtt::UNSUBACK };
        mqtt::packet(kind, 0, &[id, &mqtt::properties(&[], version), &reasons])
    }

    /// Returns the reason code of its PUBACK.
    pub fn publish(
        &mut self,
        client: &str,
        message: Publish,
        has_reasons: bool,
        now: u64,
    ) -> Result<u8, Rejection> {
        if let Some(rejection) = self.rejection(client, &message.topic, now) {
            self.outcomes.push((client.to_owned(), message, Outcome::Rejected));
            return Err(rejection);
        }
        if message.topic.contains("/pack")
            && self.loses_packs.as_mut().is_some_and(|random| random.one_in(10))
        {
            self.outcomes.push((client.to_owned(), message, Outcome::Lost("unpacker".to_owned())));
            return Ok(0);
        }
        if message.retain && message.payload.is_empty() {
            self.retained.remove(&message.topic);
        } else if message.retain {
            self.retained.insert(message.topic.clone(), Publish { qos: 1, ..message.clone() });
        }
        let mut receivers = Vec::new();
        for (receiver, session) in &mut self.sessions {
            let is_missed = message.qos == 0 && message.retain && session.socket.is_none();
            if !is_missed && session.filters.iter().any(|filter| mqtt::matches(filter, &message.topic)) {
                let retain = message.retain && session.keeps_retain;
                session.queue.push_back((Publish { qos: 1, retain, ..message.clone() }, None));
                receivers.push(receiver.clone());
            }
        }
        let reason = if receivers.is_empty() && self.behaviour.reports_no_subscribers { 0x10 } else { 0 };
        self.outcomes.push((
            client.to_owned(),
            message,
            Outcome::Accepted { receivers, has_reason_code: has_reasons },
        ));
        Ok(reason)
    }

    fn rejection(&mut self, client: &str, topic: &str, now: u64) -> Option<Rejection> {
        if !client.starts_with("gateway") && client != "unpacker" || topic.ends_with("/online") {
            return None;
        }
        let (second, count) = self.rates.entry(client.to_owned()).or_default();
        *count = if std::mem::replace(second, now / SECOND) == now / SECOND { *count + 1 } else { 1 };
        let cases = [
            (self.behaviour.rate_max.is_some_and(|max| *count > max), self.behaviour.when_too_fast),
            (topic.ends_with(FORBIDDEN) || self.forbidden == Some(topic), self.behaviour.when_forbidden),
            (now < self.full_until, self.behaviour.when_full),
        ];
        cases.into_iter().find_map(|(applies, rejection)| applies.then_some(rejection))
    }

    fn close(&mut self, socket: Socket, net: &mut Net) {
        let Connection { client, will, .. } = self.connections.remove(&socket).unwrap();
        net.close(socket);
        if let Some(session) = self.sessions.get_mut(&client) {
            session.socket = None;
            if !session.is_persistent {
                self.end_session(&client);
            }
        }
        if let Some(will) = will {
            self.publish("will", will, false, net.now).expect("no habit applies to a will");
        }
    }

    pub fn end_session(&mut self, client: &str) {
        let queued = self.sessions.remove(client).into_iter().flat_map(|session| session.queue);
        self.outcomes
            .extend(queued.map(|(message, _)| (String::new(), message, Outcome::Lost(client.to_owned()))));
    }
}

impl Session {
    fn deliver(&mut self, connections: &BTreeMap<Socket, Connection>, net: &mut Net) {
        let Some(socket) = self.socket else { return };
        while let Some((message, id)) = self.queue.get_mut(self.sent)
            && self.sent < WINDOW
        {
            let is_duplicate = id.is_some();
            self.last_id = self.last_id % u16::MAX + 1;
            let id = *id.get_or_insert(self.last_id);
            net.write(socket, &message.encode(id, is_duplicate, connections[&socket].version));
            self.sent += 1;
        }
    }

    fn acknowledge(&mut self, id: u16) {
        if let Some(at) = self.queue.iter().take(self.sent).position(|(_, sent)| *sent == Some(id)) {
            self.queue.remove(at);
            self.sent -= 1;
        }
    }
}
