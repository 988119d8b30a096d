//! How devices publish and consumers read.

use std::io::{self, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use tidegate_mqtt::property::PropertyId;
use tidegate_mqtt::{DecodeLimits, DecodeOutcome, PacketType, decode_next};

use super::packets::PacketLog;
use super::process::{PASSWORD, USER};
use crate::harness::{Client, Deadline, Login, Message, PATIENCE, Packet, SHORT, Version, eventually};

const PINGREQ: [u8; 2] = [0xc0, 0];
/// More than a site publishes.
const UNREAD_PACKETS_MAX: usize = 8192;
const CONNACK_BYTES_MAX: usize = 1024;

pub fn login(version: Version, id: &str, persistent: bool) -> Login {
    let login = if persistent { Login::persistent(version, id) } else { Login::fresh(version, id) };
    login.user(USER, PASSWORD)
}

/// Connects to a broker that may still be starting.
pub fn operator(broker: SocketAddr) -> Client {
    let login = login(Version::V311, "operator", false);
    eventually("a broker's start", PATIENCE, || login.open(broker).map_err(|error| error.to_string()))
}

/// A connection that logs the packets that it gets.
pub struct Connection {
    client: Client,
    id: String,
    log: PacketLog,
}

impl Connection {
    pub fn open(login: &Login, broker: SocketAddr, log: PacketLog) -> Self {
        let mut client = Client::dial(broker, login.version, None).unwrap();
        client.raw(&login.encode()).unwrap();
        let mut properties = peek_connack_properties(&client);
        if login.id.is_empty() {
            properties.retain(|property| *property != PropertyId::AssignedClientIdentifier);
        }
        log.note_connack(properties);
        client.await_connack().unwrap();
        assert_eq!(client.connack.reason, 0, "{} is not admitted", login.id);
        Self { client, id: login.id.clone(), log }
    }

    /// Waits until the broker has closed it.
    pub fn await_end(mut self) {
        for packet in self.client.closed().unwrap() {
            self.log.note(&self.id, &packet);
        }
    }

    fn poll(&mut self, wait: Duration) -> io::Result<Option<Packet>> {
        let packet = self.client.poll(wait)?;
        if let Some(packet) = &packet {
            self.log.note(&self.id, packet);
        }
        Ok(packet)
    }
}

/// Reads them from the socket, because [`Client`] keeps only the properties that it knows.
fn peek_connack_properties(client: &Client) -> Vec<PropertyId> {
    let socket = client.writer().unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut bytes = [0; CONNACK_BYTES_MAX];
    eventually("CONNACK", PATIENCE, || {
        let length = socket.peek(&mut bytes).map_err(|error| error.to_string())?;
        match decode_next(client.version, &bytes[..length], &DecodeLimits::PROTOCOL) {
            Ok(DecodeOutcome::Packet { packet: tidegate_mqtt::Packet::Connack(connack), .. }) => {
                Ok(connack.properties.iter().map(|property| property.id()).collect())
            }
            other => Err(format!("{other:?}")),
        }
    })
}

/// A device's connection, with the count of its messages in flight.
pub struct Publisher {
    connection: Connection,
    in_flight: usize,
}

impl Publisher {
    pub fn new(connection: Connection) -> Self {
        Self { connection, in_flight: 0 }
    }

    pub fn send(&mut self, mut message: Message) {
        if message.qos > 0 {
            message.id = self.connection.client.next_id();
            self.in_flight += 1;
        }
        self.connection.client.send(&message).unwrap();
    }

    /// Whether fewer than `window` messages are in flight, or will be before `wait` passes in silence.
    fn has_room_within(&mut self, window: usize, wait: Duration) -> bool {
        while self.in_flight >= window {
            if !self.read(wait) {
                return false;
            }
        }
        true
    }

    pub fn has_room(&mut self, window: usize) -> bool {
        self.has_room_within(window, SHORT)
    }

    pub fn await_room(&mut self, window: usize) {
        assert!(self.has_room_within(window, PATIENCE), "the device gets no acknowledgement");
    }

    pub fn pause(&mut self, pause: Duration) {
        let end = Deadline::after(pause);
        while let Some(left) = end.left() {
            self.read(left);
        }
    }

    /// Waits until the gateway has taken all messages, those with QoS 0 too.
    pub fn flush(&mut self) {
        self.await_room(1);
        self.connection.client.ping().unwrap();
    }

    /// Ends the connection without DISCONNECT, and waits until the gateway has noticed.
    pub fn break_off(self) {
        self.connection.client.half_close().unwrap();
        self.await_end();
    }

    pub fn await_end(self) {
        self.connection.await_end();
    }

    /// Handles one acknowledgement. Returns false if none came.
    fn read(&mut self, wait: Duration) -> bool {
        match self.connection.poll(wait).expect("the device stays connected") {
            None => return false,
            Some(Packet::Puback { reason: ..0x80, .. } | Packet::Pubcomp { .. }) => self.in_flight -= 1,
            Some(Packet::Pubrec { id, reason: ..0x80 }) => {
                self.connection.client.ack(PacketType::Pubrel, id).unwrap()
            }
            Some(other) => panic!("the device is refused with {other:?}"),
        }
        true
    }
}

/// A consumer's connection. A thread acknowledges each message at once.
pub struct Subscriber {
    socket: TcpStream,
    packets: Receiver<Packet>,
}

impl Subscriber {
    pub fn new(mut connection: Connection, filter: &str, qos: u8) -> Self {
        connection.client.subscribe(filter, qos).unwrap();
        let socket = connection.client.writer().unwrap();
        let (sender, packets) = sync_channel(UNREAD_PACKETS_MAX);
        std::thread::spawn(move || acknowledge_all(connection, &sender));
        Self { socket, packets }
    }

    /// The messages since the last call. It pings until a round trip brings no more.
    pub fn drain(&mut self) -> Vec<Message> {
        let mut messages = Vec::new();
        loop {
            let before = messages.len();
            self.socket.write_all(&PINGREQ).unwrap();
            let next = || self.packets.recv_timeout(PATIENCE).expect("the consumer stays connected");
            while let Packet::Publish(message) = next() {
                messages.push(message);
            }
            if messages.len() == before {
                return messages;
            }
        }
    }

    /// Ends the connection, and returns the last messages.
    pub fn close(self) -> Vec<Message> {
        // A broker that has stopped has closed it already.
        drop(self.socket.shutdown(Shutdown::Write));
        let mut messages = Vec::new();
        while let Ok(Packet::Publish(message)) = self.packets.recv_timeout(PATIENCE) {
            messages.push(message);
        }
        messages
    }
}

fn acknowledge_all(mut connection: Connection, packets: &SyncSender<Packet>) -> io::Result<()> {
    loop {
        let Some(packet) = connection.poll(PATIENCE)? else { continue };
        packets.send(packet.clone()).map_err(io::Error::other)?;
        if let Packet::Publish(message) = packet {
            connection.client.settle(&message)?;
        }
    }
}
