//! The publishers and consumers of a run. Each payload has a number, by which a consumer knows it.

use std::collections::{HashSet, VecDeque};
use std::io;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tidegate_mqtt::PacketType;

use super::plan::Plan;
use super::site::{Door, Site};
use crate::harness::{Client, Deadline, Login, Message, PATIENCE, Packet, Random, Version, eventually};

/// The bytes of all payloads. Nothing compresses them.
static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| Random(1).bytes(10 << 20));
/// Messages that a camera has in flight.
const WINDOW: usize = 10;
/// How often a waiting consumer looks whether it is done.
const POLL: Duration = Duration::from_millis(20);

/// Runs `work` for all items, each on a thread of its own.
pub fn each_at_once<T: Send>(items: &mut [T], work: impl Fn(&mut T) + Sync) {
    std::thread::scope(|scope| {
        for item in items {
            scope.spawn(|| work(item));
        }
    });
}

/// A payload: its number and its length, and then noise.
fn payload(number: u64, bytes: usize) -> Vec<u8> {
    [&number.to_be_bytes(), &(bytes as u64).to_be_bytes(), &NOISE[16..bytes]].concat()
}

/// The number of a payload. Fails unless the payload is whole.
fn number_of(received: &[u8]) -> u64 {
    let number = u64::from_be_bytes(*received.first_chunk().expect("a payload begins with its number"));
    assert!(received == payload(number, received.len()), "the payload of message {number} has changed");
    number
}

pub struct Cameras {
    door: Door,
    count: usize,
    qos: u8,
    payload_bytes: usize,
    next_number: u64,
}

impl Cameras {
    pub fn new(plan: &Plan, site: &Site) -> Self {
        let Plan { cameras, qos, payload_bytes, .. } = *plan;
        Self { door: site.door.clone(), count: cameras, qos, payload_bytes, next_number: 0 }
    }

    /// Publishes so many messages for all consumers. Returns the numbers of the acknowledged ones, and counts
    /// them in `progress` as they come.
    pub fn publish(&mut self, messages: usize, progress: &AtomicUsize) -> Vec<u64> {
        self.send(messages, false, progress)
    }

    /// Retains so many messages, each on its own topic. Returns the numbers of the acknowledged ones.
    pub fn retain(&mut self, messages: usize) -> Vec<u64> {
        self.send(messages, true, &AtomicUsize::new(0))
    }

    fn send(&mut self, messages: usize, retain: bool, progress: &AtomicUsize) -> Vec<u64> {
        let numbers = self.next_number..self.next_number + messages as u64;
        self.next_number = numbers.end;

        let mut cameras: Vec<_> = (0..self.count).map(|camera| (camera, Vec::new())).collect();
        each_at_once(&mut cameras, |(camera, acknowledged)| {
            let own = numbers.clone().skip(*camera).step_by(self.count);
            let note = |number| {
                acknowledged.push(number);
                progress.fetch_add(1, Relaxed);
            };
            if let Err(error) = self.send_as(*camera, own, retain, note) {
                eprintln!("camera {camera} has lost its connection: {error}");
            }
        });
        cameras.into_iter().flat_map(|(_, acknowledged)| acknowledged).collect()
    }

    fn send_as(
        &self,
        camera: usize,
        mut numbers: impl Iterator<Item = u64>,
        retain: bool,
        mut note_acknowledged: impl FnMut(u64),
    ) -> io::Result<()> {
        let login = self.door.admit(Login::fresh(Version::V5, &format!("camera-{camera}")));
        let mut client = login.open(self.door.address)?;
        let mut in_flight = VecDeque::new();
        loop {
            for number in numbers.by_ref().take(WINDOW - in_flight.len()) {
                let topic = format!("{}/{number}", if retain { "latest" } else { "data" });
                let message = Message::new(&topic, payload(number, self.payload_bytes), self.qos);
                let id = client.next_id();
                client.send(&Message { id, retain, ..message })?;
                in_flight.push_back((id, number));
            }
            let Some((id, number)) = in_flight.pop_front() else { return Ok(()) };
            if client.finish(self.qos, id)? < 0x80 {
                note_acknowledged(number);
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Persistent,
    Clean,
    /// The only member of its shared subscription.
    Shared,
    /// A persistent session that returns at the end of the run.
    Offline,
    /// Takes the jobs of one named queue at the end of the run.
    Worker,
    /// Subscribes to the retained messages.
    Viewer,
    /// Gets from the central broker what the bridge forwards.
    Datacenter,
}

pub struct Consumer {
    role: Role,
    door: Door,
    login: Login,
    filter: String,
    qos: u8,
    client: Option<Client>,
    /// The numbers that have arrived, or that this consumer is no longer owed.
    received: HashSet<u64>,
}

impl Consumer {
    pub fn new(role: Role, number: usize, qos: u8, site: &Site) -> Self {
        let door = if role == Role::Datacenter { site.central() } else { site.door.clone() };
        let filter = match role {
            Role::Persistent | Role::Clean | Role::Offline => "data/#".to_owned(),
            Role::Shared => format!("$share/group-{number}/data/#"),
            Role::Worker => format!("$queue/jobs-{number}"),
            Role::Viewer => "latest/#".to_owned(),
            Role::Datacenter => "+/data/#".to_owned(),
        };

        let version = if number % 3 == 2 { Version::V311 } else { Version::V5 };
        let id = format!("{role:?}-{number}");
        let is_clean =
            matches!(role, Role::Clean | Role::Worker) || (role == Role::Viewer && number % 4 == 3);
        let login = if is_clean { Login::fresh(version, &id) } else { Login::persistent(version, &id) };
        Self { role, login: door.admit(login), door, filter, qos, client: None, received: HashSet::new() }
    }

    /// Drops the connection, if there is one, and opens another. Subscribes if the session is new.
    pub fn connect(&mut self) {
        self.client = None;
        // When all reconnect at once, their old and new connections together can exceed `connections_max`.
        let open = || self.login.open(self.door.address).map_err(|error| error.to_string());
        let mut client = eventually("a login", super::WAIT_MAX, open);
        if !client.connack.session_present {
            client.subscribe(&self.filter, self.qos).unwrap();
        }
        self.client = Some(client);
    }

    pub fn disconnect(&mut self) {
        self.client.take().expect("it is connected").disconnect().unwrap();
    }

    /// Leaves a persistent session with its subscription behind. A named queue needs none.
    pub fn leave_session(&mut self) {
        if self.role != Role::Worker {
            self.connect();
            self.disconnect();
        }
    }

    pub fn end_session(&mut self) {
        self.disconnect();
        let login = self.door.admit(Login::fresh(self.login.version, &self.login.id));
        login.open(self.door.address).unwrap().disconnect().unwrap();
    }

    /// A clean session is not owed what was published before its connection ends.
    pub fn excuse_if_clean(&mut self, published: &[u64]) {
        if self.role == Role::Clean {
            self.received.extend(published);
        }
    }

    /// How many of these messages have not arrived.
    pub fn lacks(&self, owed: &[u64]) -> usize {
        owed.iter().filter(|number| !self.received.contains(number)).count()
    }

    /// Takes and acknowledges messages until `is_done`, or until none has come for [`PATIENCE`].
    pub fn read_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let mut deadline = Deadline::after(PATIENCE);
        while !is_done(self) && !deadline.is_over() {
            // `is_done` can be slow, so it is asked only when nothing more has arrived.
            while self.take_packet().unwrap_or_else(|error| panic!("{}: {error}", self.login.id)) {
                deadline = Deadline::after(PATIENCE);
            }
        }
    }

    /// Answers the next packet. Returns whether one has come within [`POLL`].
    fn take_packet(&mut self) -> io::Result<bool> {
        let client = self.client.as_mut().expect("it is connected");
        match client.poll(POLL)? {
            Some(Packet::Publish(message)) => {
                self.received.insert(number_of(&message.payload));
                client.ack(
                    if message.qos == 2 { PacketType::Pubrec } else { PacketType::Puback },
                    message.id,
                )?;
            }
            Some(Packet::Pubrel { id, .. }) => client.ack(PacketType::Pubcomp, id)?,
            Some(other) => return Err(io::Error::other(format!("unexpected {other:?}"))),
            None => return Ok(false),
        }
        Ok(true)
    }
}
