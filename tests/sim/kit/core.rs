//! The core of a gateway: the real broker on the real store, without hub and network. A simulation that
//! decides itself when the store commits, loads and takes a checkpoint uses this in place of a `Gateway`.

use std::collections::VecDeque;

use tidegate_broker::{Broker, Effect};
use tidegate_model::{
    AckHold, BrokerConfig, ClientCommand, ClientEvent, ConnId, Delivery, Mono, Now, Qos, RecoveredState,
    SessionExpiry, StoreEvent, Wall,
};
use tidegate_store::simulation::InlineStore;

use super::disk::{self, Disks};
use super::{commands, digest};

/// The time at which a run begins.
pub const START: Now = Now { mono: Mono(0), wall: Wall(1_700_000_000_000) };

pub struct Core {
    pub broker: Broker,
    pub store: InlineStore,
    pub now: Now,
    /// Why the store has failed.
    pub failure: Option<String>,
    /// Messages that the store has loaded for the broker.
    pub loaded: u64,
    events: VecDeque<(ConnId, ClientEvent)>,
}

/// The base of limits that make the store work all the time. No acknowledgement is held.
pub fn small_store() -> BrokerConfig {
    let store_queue_bytes_max = 64 << 10;
    let store_cache_bytes = 1 << 20;
    BrokerConfig {
        store_queue_bytes_max,
        store_cache_bytes,
        disk_reserve_bytes: 0,
        hold: AckHold::OFF,
        ..BrokerConfig::default()
    }
}

impl Core {
    /// On an empty store.
    pub fn new(limits: &BrokerConfig) -> Self {
        Self::start(&Disks::new(disk::options(limits)), limits, 1, START)
    }

    pub fn start(disks: &Disks, limits: &BrokerConfig, seed: u64, now: Now) -> Self {
        Self::restore(disks.open().unwrap(), Broker::new(limits.clone(), seed), now)
    }

    pub fn restore((store, recovered): (InlineStore, RecoveredState), mut broker: Broker, now: Now) -> Self {
        broker.restore(recovered, now).unwrap();
        Self { broker, store, now, failure: None, loaded: 0, events: VecDeque::new() }
    }

    pub fn send(&mut self, conn: ConnId, command: ClientCommand) {
        self.broker.handle(conn, command, self.now);
    }

    pub fn connect(&mut self, conn: ConnId, name: &str, expiry: SessionExpiry, receive_max: u16) {
        self.send(conn, commands::connect(commands::login(name, expiry, receive_max)));
    }

    /// With QoS 1.
    pub fn subscribe(&mut self, conn: ConnId, filters: &[&str]) {
        self.send(conn, commands::subscribe(1, filters, Qos::AtLeastOnce));
    }

    /// Leaves a persistent session that is subscribed and offline.
    pub fn leave_subscribed(&mut self, conn: ConnId, name: &str, filter: &str) {
        self.connect(conn, name, SessionExpiry::Never, 10);
        self.run();
        self.subscribe(conn, &[filter]);
        self.send(conn, ClientCommand::Lost);
    }

    /// With QoS 1.
    pub fn publish(&mut self, conn: ConnId, topic: &str, payload: &[u8], life_secs: Option<u64>) {
        let mut head = commands::head(self.now);
        head.expires = life_secs.map(|secs| self.now.wall.plus_secs(secs));
        self.send(conn, commands::publish(1, topic, payload, head));
    }

    /// What the broker has sent to its clients since the last call.
    pub fn take_events(&mut self) -> Vec<(ConnId, ClientEvent)> {
        self.events.drain(..).collect()
    }

    /// Runs until nothing is left to do, and takes the oldest delivery. Other events before it are dropped.
    pub fn next_delivery(&mut self) -> Option<Delivery> {
        self.run();
        std::iter::from_fn(|| self.events.pop_front()).find_map(delivery)
    }

    /// Time passes, and the broker handles its deadlines.
    pub fn pass(&mut self, millis: u64) {
        self.advance_clock(millis);
        self.broker.tick(self.now);
    }

    pub fn advance_clock(&mut self, millis: u64) {
        self.now = Now { mono: self.now.mono.plus_millis(millis), wall: Wall(self.now.wall.0 + millis) };
    }

    /// Hands the broker's batch and page requests to the store. Returns whether the broker had any output.
    pub fn submit(&mut self) -> bool {
        let batch = self.broker.take_batch(self.now);
        let mut effects = Vec::new();
        self.broker.take_effects(&mut effects);
        let has_output = batch.is_some() || !effects.is_empty();
        if let Some(batch) = batch {
            digest::add_batch(&batch, self.now);
            self.store.submit(batch);
        }
        for effect in effects {
            match effect {
                Effect::Load(request) => {
                    digest::add_load(&request, self.now);
                    self.store.load(request);
                }
                Effect::Client(conn, event) => {
                    digest::add_event(conn, &event, self.now);
                    self.events.push_back((conn, event));
                }
            }
        }
        has_output
    }

    /// Shows the store's events to `observe`, and hands them to the broker. Returns whether there were any.
    pub fn handle_store_events(&mut self, mut observe: impl FnMut(&StoreEvent)) -> bool {
        let mut events = Vec::new();
        self.store.poll_events(&mut events);
        let has_events = !events.is_empty();
        for event in events {
            observe(&event);
            match &event {
                StoreEvent::Page(page) => self.loaded += page.entries.len() as u64,
                StoreEvent::Failed(reason) => self.failure = Some(reason.clone()),
                _ => {}
            }
            self.broker.store_event(event, self.now);
        }
        has_events
    }

    /// The store commits and loads all that it is asked for. Returns whether anything has happened.
    pub fn round(&mut self, takes_checkpoints: bool) -> bool {
        let has_output = self.submit();
        self.store.turn(true);
        if takes_checkpoints {
            self.store.run_checkpoint(None);
        }
        self.store.serve_loads();
        self.handle_store_events(|_| {}) || has_output
    }

    /// Runs until nothing is left to do.
    pub fn run(&mut self) {
        while self.round(true) || self.store.has_work() && self.failure.is_none() {}
    }
}

fn delivery((_, event): (ConnId, ClientEvent)) -> Option<Delivery> {
    if let ClientEvent::Deliver(delivery) = event { Some(delivery) } else { None }
}
