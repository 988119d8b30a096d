//! MQTT clients that send and receive numbered messages with QoS 1. At the cluster, they move to the next
//! node when a connection fails.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, SystemTime};

use super::network::{address, others};
use super::{BACKEND, BACKEND_PASSWORD, await_that};
use crate::harness::{Client, Login, Message, Packet, Version};

pub const MQTT_PORT: u16 = 1883;
/// The time between two messages of a sender, and between two connections of any client.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long a sender waits for an acknowledgement before it reconnects.
const ACK_WAIT: Duration = Duration::from_secs(10);

/// Where a client connects.
#[derive(Clone, Copy, Debug)]
pub enum Place {
    Gateway(SocketAddr),
    Node(usize),
}

impl Place {
    /// Logs in without a persistent session.
    pub fn visit(self, id: &str) -> io::Result<Client> {
        self.open(Login::fresh(Version::V311, id))
    }

    /// Logs in with a persistent session, and subscribes.
    pub fn subscribe(self, id: &str, filter: &str) -> io::Result<Client> {
        let mut client = self.open(Login::persistent(Version::V311, id))?;
        client.subscribe(filter, 1)?;
        Ok(client)
    }

    fn open(self, login: Login) -> io::Result<Client> {
        match self {
            Self::Gateway(address) => login.open(address),
            Self::Node(node) => login.user(BACKEND, BACKEND_PASSWORD).open(address(node, MQTT_PORT)),
        }
    }

    fn next(self) -> Self {
        match self {
            Self::Gateway(_) => self,
            Self::Node(node) => Self::Node(others(node)[0]),
        }
    }
}

/// A message at its destination.
#[derive(Clone, Debug)]
pub struct Arrival {
    pub sender: String,
    pub number: u64,
    pub at: SystemTime,
}

impl Arrival {
    pub fn new(payload: &[u8], at: SystemTime) -> Self {
        let text = String::from_utf8_lossy(payload);
        let (sender, number) = text.split_once(' ').expect("a numbered message");
        Self { sender: sender.into(), number: number.parse().unwrap(), at }
    }
}

pub fn numbered(topic: &str, sender: &str, number: u64) -> Message {
    Message::new(topic, format!("{sender} {number}"), 1)
}

/// Publishes until it is stopped. It sends no number twice, so it causes no repeat itself.
pub struct Sender {
    pub name: String,
    worker: Worker<u64>,
}

impl Sender {
    pub fn start(place: Place, name: String, topic: String) -> Self {
        let id = name.clone();
        let mut number = 0;
        let worker = Worker::start(place, move |place, shared| {
            let mut client = place.visit(&id)?;
            while shared.is_running() {
                number += 1;
                let message = Message { id: client.next_id(), ..numbered(&topic, &id, number) };
                client.send(&message)?;
                match client.poll(ACK_WAIT)? {
                    Some(Packet::Puback { .. }) => shared.note(number),
                    _ => return Err(io::ErrorKind::TimedOut.into()),
                }
                sleep(INTERVAL);
            }
            Ok(())
        });
        Self { name, worker }
    }

    /// The numbers that were acknowledged, in ascending order.
    pub fn acknowledged(&self) -> Vec<u64> {
        self.worker.notes()
    }

    pub fn stop(&mut self) {
        self.worker.stop();
    }
}

/// A subscriber with a persistent session.
pub struct Receiver(Worker<Arrival>);

impl Receiver {
    /// Returns when it has subscribed.
    pub fn start(place: Place, id: &str, filter: &str) -> Self {
        let mut first = Some(await_that("a subscription", || place.subscribe(id, filter)));
        let id = id.to_owned();
        let filter = filter.to_owned();
        Self(Worker::start(place, move |place, shared| {
            let mut client = first.take().map_or_else(|| place.subscribe(&id, &filter), Ok)?;
            while shared.is_running() {
                if let Some(Packet::Publish(message)) = client.poll(INTERVAL)? {
                    shared.note(Arrival::new(&message.payload, SystemTime::now()));
                    client.settle(&message)?;
                }
            }
            Ok(())
        }))
    }

    pub fn arrivals(&self) -> Vec<Arrival> {
        self.0.notes()
    }
}

/// A thread that makes one connection after another, and notes what happens on them.
struct Worker<T> {
    shared: Arc<Shared<T>>,
    thread: Option<JoinHandle<()>>,
}

struct Shared<T> {
    is_running: AtomicBool,
    notes: Mutex<Vec<T>>,
}

impl<T> Shared<T> {
    fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Relaxed)
    }

    fn note(&self, note: T) {
        self.notes.lock().unwrap().push(note);
    }
}

impl<T: Clone + Send + 'static> Worker<T> {
    fn start(
        mut place: Place,
        mut connection: impl FnMut(Place, &Shared<T>) -> io::Result<()> + Send + 'static,
    ) -> Self {
        let shared = Arc::new(Shared { is_running: AtomicBool::new(true), notes: Mutex::default() });
        let own = shared.clone();
        let thread = std::thread::spawn(move || {
            while own.is_running() && connection(place, &own).is_err() {
                place = place.next();
                sleep(INTERVAL);
            }
        });
        Self { shared, thread: Some(thread) }
    }

    fn notes(&self) -> Vec<T> {
        self.shared.notes.lock().unwrap().clone()
    }

    fn stop(&mut self) {
        self.shared.is_running.store(false, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
    }
}

impl<T> Drop for Worker<T> {
    fn drop(&mut self) {
        self.shared.is_running.store(false, Ordering::Relaxed);
    }
}
