//! An MQTT client that plays one role, keeps its session state across connections, and reports to the model.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tidegate_model::{ClientCommand, ConnId};
use tidegate_mqtt::PacketType;

use super::action::Draft;
use super::packets::{self, Incoming, Outgoing, RECEIVE_MAX};
use super::roles::{BRIDGE, BRIDGE_FILTER, QUEUE_CONSUMER, ROLES, Role, is_durable};
use super::topics::{Arrival, Number, TopicModel};
use super::wire::Wire;
use crate::kit::commands::{number, payload};
use crate::kit::mqtt::{self, Publish};
use crate::kit::{CheckResult, Random};

/// Messages that a client has in flight.
const WINDOW: usize = 8;
/// Messages that wait for a connection or the window. More are dropped.
const BACKLOG_MAX: usize = 60;

/// Seconds of delay of a will, if it has one.
const WILL_DELAY_SECS: u32 = 10;

#[derive(Clone, Copy, Debug)]
struct InFlight {
    id: u16,
    n: Number,
    released: bool,
}

#[derive(Clone, Debug)]
enum Request {
    Subscribe(String),
    Unsubscribe(String),
}

/// One end of a connection.
#[derive(Debug)]
pub struct Conn {
    pub wire: Wire,
    /// Commands of the bridge that the hub has not read yet.
    pub commands: VecDeque<ClientCommand>,
    /// CONNACK has come.
    pub open: bool,
    requests: BTreeMap<u16, Request>,
    withheld: Vec<(PacketType, u16)>,
    got: BTreeSet<Number>,
    unacked: BTreeSet<u16>,
}

impl Conn {
    pub fn new(id: ConnId) -> Self {
        Self {
            wire: Wire::new(id),
            commands: VecDeque::new(),
            open: false,
            requests: BTreeMap::new(),
            withheld: vec![],
            got: BTreeSet::new(),
            unacked: BTreeSet::new(),
        }
    }
}

pub struct Client {
    pub number: usize,
    pub role: Role,
    pub conn: Option<Conn>,
    pub stalled: bool,
    pub holding: bool,
    in_flight: VecDeque<InFlight>,
    backlog: VecDeque<Draft>,
    last_id: u16,
    /// QoS 2 messages received and not released.
    received: BTreeMap<u16, Number>,
    /// The will of this connection, or of the last one.
    pub will: Option<Number>,
    /// The will that a DISCONNECT in flight cancels, and those that were cancelled.
    cancelling: Option<Number>,
    pub cancelled: Vec<Number>,
    /// Values that came with the retain flag, by topic.
    pub retained: BTreeMap<String, Number>,
}

impl Client {
    pub fn new(number: usize) -> Self {
        Self {
            number,
            role: ROLES[number],
            conn: None,
            stalled: false,
            holding: false,
            in_flight: VecDeque::new(),
            backlog: VecDeque::new(),
            last_id: 0,
            received: BTreeMap::new(),
            will: None,
            cancelling: None,
            cancelled: vec![],
            retained: BTreeMap::new(),
        }
    }

    pub fn is_open(&self) -> bool {
        self.conn.as_ref().is_some_and(|conn| conn.open && !conn.wire.ended)
    }

    /// All its messages are answered.
    pub fn is_done(&self) -> bool {
        self.in_flight.is_empty() && self.backlog.is_empty()
    }

    pub fn describe(&self) -> String {
        format!("{}: {:?}, {} waiting", self.role.name, self.in_flight, self.backlog.len())
    }

    fn write(&mut self, packet: &Outgoing) {
        let Some(conn) = &mut self.conn else { return };
        if conn.wire.ended {
            return;
        }
        if self.number == BRIDGE {
            conn.commands.push_back(packet.command(&self.role));
        } else {
            conn.wire.up.extend(packet.encode(&self.role));
        }
    }

    fn next_id(&mut self) -> u16 {
        loop {
            self.last_id = self.last_id % 60_000 + 1;
            let id = self.last_id;
            let requested = self.conn.as_ref().is_some_and(|conn| conn.requests.contains_key(&id));
            if !requested && self.in_flight.iter().all(|message| message.id != id) {
                return id;
            }
        }
    }

    /// Sends CONNECT on a new connection.
    pub fn connect(&mut self, id: ConnId, clean: bool, random: &mut Random, model: &mut TopicModel) {
        // Before MQTT 5.0 a clean session also ends with the connection. Other roles cover that.
        let clean = clean && self.role.version.is_v5() && self.number != QUEUE_CONSUMER;
        // A client keeps its side of a session no longer than the gateway.
        let clean = clean
            || (is_durable(self.number) && self.role.expiry != u32::MAX && model.may_be_over(self.number));
        self.lose(model);
        if let Some(n) = self.will.take() {
            model.abandon(n);
        }
        if clean {
            self.forget_session(model);
        }
        self.conn = Some(Conn::new(id));
        self.stalled = false;
        model.connecting(self.number, clean);
        let will = self.role.will.then(|| {
            let qos = 1 + random.below(2) as u8;
            let topic = format!("w/{}", self.number);
            let draft = Draft { topic: topic.clone(), qos, retain: false, len: 20, expiry: None };
            let n = model.leave_will(self.number, &draft);
            self.will = Some(n);
            let is_delayed = self.role.version.is_v5() && random.one_in(2);
            let properties =
                if is_delayed { mqtt::seconds(mqtt::WILL_DELAY, WILL_DELAY_SECS) } else { Vec::new() };
            Publish { topic, payload: payload(n, draft.len), qos, retain: false, properties }
        });
        self.write(&Outgoing::Connect { clean, will });
    }

    /// The connection is gone. A will may follow, unless a new connection comes first.
    pub fn lose(&mut self, model: &mut TopicModel) {
        let Some(conn) = self.conn.take() else { return };
        self.cancelling = None;
        if conn.open {
            model.note_connected(self.number);
            if let Some(n) = self.will {
                model.will_may_come(n);
            }
        } else {
            self.will = None;
        }
        if !is_durable(self.number) {
            self.forget_session(model);
        }
    }

    fn forget_session(&mut self, model: &mut TopicModel) {
        for message in self.in_flight.drain(..) {
            model.abandon(message.n);
        }
        self.received.clear();
    }

    pub fn disconnect(&mut self) {
        let open = self.is_open();
        self.write(&Outgoing::Disconnect);
        let will = self.will.take();
        self.cancelling = if open { will } else { None };
    }

    /// The gateway has closed the connection. If it read everything first, it has seen the DISCONNECT.
    pub fn closed(&mut self, model: &mut TopicModel) {
        let was_read = self.conn.as_ref().is_some_and(|conn| conn.wire.up.is_empty() && !conn.wire.blocked);
        let will = self.cancelling.take();
        if was_read {
            self.cancelled.extend(will);
        }
        self.lose(model);
    }

    pub fn publish(&mut self, draft: &Draft, model: &mut TopicModel) {
        if draft.qos == 0 {
            if self.is_open() && self.backlog.is_empty() {
                let n = model.publish(self.number, draft);
                self.send(n, 0, false, model);
            }
        } else if self.backlog.len() < BACKLOG_MAX {
            self.backlog.push_back(draft.clone());
            self.drain_backlog(model);
        }
    }

    fn drain_backlog(&mut self, model: &mut TopicModel) {
        while self.is_open()
            && self.in_flight.len() < WINDOW
            && let Some(draft) = self.backlog.pop_front()
        {
            let n = model.publish(self.number, &draft);
            let id = self.next_id();
            self.in_flight.push_back(InFlight { id, n, released: false });
            self.send(n, id, false, model);
        }
    }

    fn send(&mut self, n: Number, id: u16, dup: bool, model: &TopicModel) {
        let Some(sent) = model.sent(n) else { return };
        let draft = sent.draft.clone();
        let payload = if draft.len == 0 { vec![] } else { payload(n, draft.len) };
        let Draft { topic, qos, retain, expiry, .. } = draft;
        let properties = expiry.map_or(Vec::new(), |secs| mqtt::seconds(mqtt::MESSAGE_EXPIRY, secs));
        self.write(&Outgoing::Publish {
            id,
            dup,
            message: Publish { topic, payload, qos, retain, properties },
        });
    }

    pub fn subscribe(&mut self, filter: &str, qos: u8, model: &mut TopicModel) {
        if self.is_open() {
            let id = self.next_id();
            model.subscribing(self.number, filter, qos);
            self.request(id, Request::Subscribe(filter.to_owned()));
            self.write(&Outgoing::Subscribe { id, filter: filter.to_owned(), qos });
        }
    }

    pub fn unsubscribe(&mut self, filter: &str, model: &mut TopicModel) {
        if self.is_open() {
            let id = self.next_id();
            model.unsubscribing(self.number, filter);
            self.request(id, Request::Unsubscribe(filter.to_owned()));
            self.write(&Outgoing::Unsubscribe { id, filter: filter.to_owned() });
        }
    }

    fn request(&mut self, id: u16, request: Request) {
        if let Some(conn) = &mut self.conn {
            // Only the last request for a filter counts.
            let (Request::Subscribe(new) | Request::Unsubscribe(new)) = &request;
            conn.requests.retain(|_, (Request::Subscribe(old) | Request::Unsubscribe(old))| old != new);
            conn.requests.insert(id, request);
        }
    }

    /// Acknowledges what was withheld.
    pub fn settle(&mut self) {
        self.holding = false;
        let withheld = self.conn.as_mut().map(|conn| std::mem::take(&mut conn.withheld)).unwrap_or_default();
        for (kind, id) in withheld {
            self.acknowledge(kind, id);
        }
    }

    fn acknowledge(&mut self, kind: PacketType, id: u16) {
        if let Some(conn) = &mut self.conn {
            if self.holding {
                return conn.withheld.push((kind, id));
            }
            if kind != PacketType::Pubrec {
                conn.unacked.remove(&id);
            }
        }
        self.write(&Outgoing::Ack(kind, id));
    }

    /// Reads everything that has arrived.
    pub fn read(&mut self, model: &mut TopicModel) -> CheckResult {
        let Some(conn) = &mut self.conn else { return Ok(()) };
        let mut input = conn.wire.take_input();
        let mut at = 0;
        while let Some((incoming, used)) = packets::decode(self.role.version, &input[at..])? {
            at += used;
            self.handle(incoming, model)?;
        }
        input.drain(..at);
        if let Some(conn) = &mut self.conn {
            conn.wire.half = input;
        }
        Ok(())
    }

    pub fn handle(&mut self, incoming: Incoming, model: &mut TopicModel) -> CheckResult {
        match incoming {
            Incoming::Connack { reason: 0, present } => self.connected(present, model)?,
            Incoming::Connack { .. } | Incoming::Other => {}
            Incoming::Publish { id, dup, message } => self.arrived(id, dup, &message, model)?,
            Incoming::Ack(PacketType::Pubrel, id, _) => {
                self.received.remove(&id);
                self.acknowledge(PacketType::Pubcomp, id);
            }
            Incoming::Ack(kind, id, reason) => self.answered(kind, id, reason, model)?,
            Incoming::Suback(id, code) => {
                let request = self.conn.as_mut().and_then(|conn| conn.requests.remove(&id));
                if let Some(Request::Subscribe(filter)) = request {
                    model.subscribed(self.number, &filter, code)?;
                }
            }
            Incoming::Unsuback(id) => {
                let request = self.conn.as_mut().and_then(|conn| conn.requests.remove(&id));
                if let Some(Request::Unsubscribe(filter)) = request {
                    model.unsubscribed(self.number, &filter);
                }
            }
        }
        self.drain_backlog(model);
        Ok(())
    }

    fn connected(&mut self, present: bool, model: &mut TopicModel) -> CheckResult {
        let Some(conn) = &mut self.conn else { return Ok(()) };
        conn.open = true;
        // MQTT 3.1 has no Session Present flag, so its roles keep no session.
        model.connected(self.number, present)?;
        if !present {
            self.forget_session(model);
        }
        let again: Vec<InFlight> = self.in_flight.iter().copied().collect();
        for message in again {
            if message.released {
                self.write(&Outgoing::Ack(PacketType::Pubrel, message.id));
            } else {
                model.publish_again(message.n);
                self.send(message.n, message.id, true, model);
            }
        }
        if self.number == BRIDGE {
            self.subscribe(BRIDGE_FILTER, 2, model);
        }
        Ok(())
    }

    fn answered(&mut self, kind: PacketType, id: u16, reason: u8, model: &mut TopicModel) -> CheckResult {
        let name = self.role.name;
        let Some(at) = self.in_flight.iter().position(|message| message.id == id) else {
            return Err(format!("{name} got {kind:?} {id} for nothing"));
        };
        let message = self.in_flight[at];
        match kind {
            PacketType::Pubrec if !message.released => {
                model.answered(message.n, reason)?;
                if reason >= 0x80 {
                    self.in_flight.remove(at);
                } else {
                    self.in_flight[at].released = true;
                    self.write(&Outgoing::Ack(PacketType::Pubrel, id));
                }
            }
            PacketType::Pubrec => self.write(&Outgoing::Ack(PacketType::Pubrel, id)),
            PacketType::Pubcomp if message.released => {
                self.in_flight.remove(at);
            }
            PacketType::Puback => {
                self.in_flight.remove(at);
                model.answered(message.n, reason)?;
            }
            _ => return Err(format!("{name} got {kind:?} {id} before its time")),
        }
        Ok(())
    }

    fn arrived(&mut self, id: u16, dup: bool, message: &Publish, model: &mut TopicModel) -> CheckResult {
        let Publish { ref topic, ref payload, qos, retain, .. } = *message;
        let name = self.role.name;
        let n = number(payload).unwrap_or(0);
        if retain {
            self.retained.insert(topic.to_owned(), n);
        }
        let Some(conn) = &mut self.conn else { return Ok(()) };
        if qos > 0 {
            conn.unacked.insert(id);
            if self.role.version.is_v5() && conn.unacked.len() > usize::from(RECEIVE_MAX) {
                return Err(format!("{name} has {} unacknowledged deliveries", conn.unacked.len()));
            }
        }
        let again = qos == 2 && self.received.contains_key(&id);
        if again && (self.received[&id] != n || !dup) {
            return Err(format!("{name}: identifier {id} of {} names {n}, DUP {dup}", self.received[&id]));
        }
        let same_connection = !retain && n > 0 && !conn.got.insert(n);
        if again && same_connection {
            return Err(format!("{name} got message {n} again without being asked to repeat anything"));
        }
        model.arrived(self.number, &Arrival { topic, payload, qos, retain, again, same_connection })?;
        match qos {
            0 => {}
            1 => self.acknowledge(PacketType::Puback, id),
            _ => {
                self.received.insert(id, n);
                self.acknowledge(PacketType::Pubrec, id);
            }
        }
        Ok(())
    }
}
