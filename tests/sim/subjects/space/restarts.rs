//! Consumers and the gateway restart on a nearly full disk. In half of the seeds an outage has filled that disk. In the
//! others forgotten sessions with overlapping filters have, and an outage then needs the room.
//!
//! 1. A consumer that returns within its grace gets each acknowledged message.
//! 2. While the forgotten sessions hold over half, a message of the outage is accepted within a few checkpoints, also
//!    right after a restart.
//! 3. A session that has subscribed late, one that shares nothing with the largest, and a sleeping valve lose nothing.

use std::collections::BTreeSet;

use tidegate_model::storage::MessageSpace;
use tidegate_model::{
    BrokerConfig, ClientCommand, ClientEvent, ConnId, Delivery, PublishOutcome, SessionExpiry, StoreEvent,
};

use super::{WAL_BYTES, seeds_with};
use crate::kit::core::{Core, START, small_store};
use crate::kit::disk::{self, Disks};
use crate::kit::{Random, Tally, commands, seeds};

const PUBLISHER: ConnId = ConnId(1);
const DASHBOARD: ConnId = ConnId(2);
const HISTORIAN: ConnId = ConnId(3);
const LAPTOP: ConnId = ConnId(4);
/// The connection of each session that subscribes and leaves.
const VISITOR: ConnId = ConnId(5);

const PAYLOAD_BYTES: usize = 32_000;
const ROUNDS_PER_SECOND: u64 = 10;
const GRACE_SECS: u64 = 30;
/// A publisher that waits for room tries so often, once in a round.
const TRIES_MAX: u32 = 20;

struct Site {
    random: Random,
    limits: BrokerConfig,
    disks: Disks,
    core: Core,
    room: MessageSpace,
    outcome: Option<PublishOutcome>,
    /// The number of the last message.
    sent: u64,
    /// The deliveries that the historian has yet to acknowledge, and how many of them it leaves so.
    in_flight: Vec<Delivery>,
    lag: usize,
    /// The numbers of the messages that the historian has acknowledged.
    received: BTreeSet<u64>,
    tally: Tally,
}

impl Site {
    fn new(seed: u64) -> Self {
        let limits = BrokerConfig {
            stalled_sessions_give_way: true,
            disk_bytes_max: Some(24 << 20),
            wal_bytes: WAL_BYTES,
            store_queue_bytes_max: 128 << 10,
            ..small_store()
        };
        let disks = Disks::new(disk::options(&limits));
        let mut core = Core::start(&disks, &limits, 1, START);
        core.leave_subscribed(VISITOR, "$bridge/dc", "reading");

        let (room, outcome, sent, in_flight, lag, received, tally) = Default::default();
        let random = Random(seed);
        let mut site =
            Self { random, limits, disks, core, room, outcome, sent, in_flight, lag, received, tally };
        site.connect_devices();
        site
    }

    fn connect_devices(&mut self) {
        self.core.connect(PUBLISHER, "device", SessionExpiry::WithConnection, 20);
        self.core.connect(DASHBOARD, "dashboard", SessionExpiry::WithConnection, 20);
        self.core.subscribe(DASHBOARD, &["live"]);
        self.round();
    }

    /// Stops or kills the gateway, and starts it up to ten minutes later. The historian is offline then.
    fn restart_gateway(&mut self) {
        if self.random.one_in(2) {
            self.core.broker.shutdown(self.core.now);
        }
        // Let the store write what it has, without an acknowledgement of the historian.
        self.lag = usize::MAX;
        self.wait(2);
        self.disks.kill();
        self.core.advance_clock(self.random.below(600_000));
        self.core = Core::start(&self.disks, &self.limits, 1, self.core.now);
        self.in_flight.clear();
        self.connect_devices();
    }

    /// Publishes a message until it is accepted, at most `tries` times. Returns whether it was.
    fn publish(&mut self, topic: &str, tries: u32) -> bool {
        self.sent += 1;
        let payload = commands::payload(self.sent, PAYLOAD_BYTES);
        (0..tries).any(|_| {
            let command = commands::publish(1, topic, &payload, commands::head(self.core.now));
            let handled = self.core.broker.handle_or_wait(PUBLISHER, command, false, self.core.now);
            // Wait only for the disk, and not for a consumer that is behind.
            if let Some(later) = handled.not_now().filter(|later| later.consumer.is_some()) {
                self.core.send(PUBLISHER, *later.command);
            }
            self.round();
            self.outcome.take() == Some(PublishOutcome::Accepted)
        })
    }

    /// Publishes to random ones of the `topics` until the disk is `percent` full.
    fn fill(&mut self, topics: &[String], percent: u8) {
        while self.room.percent() < percent || self.room.total == 0 {
            let topic = self.random.pick(topics).clone();
            if !self.publish(&topic, 1) {
                return assert!(self.room.percent() >= 93, "rejected at {:?}", self.room);
            }
        }
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds * ROUNDS_PER_SECOND {
            self.round();
        }
    }

    /// The store does its work, and the connected consumers acknowledge.
    fn round(&mut self) {
        self.core.pass(1000 / ROUNDS_PER_SECOND);
        for _ in 0..3 {
            self.core.submit();
            self.core.store.turn(true);
            self.core.store.run_checkpoint(None);
            self.core.store.serve_loads();
            self.core.handle_store_events(|event| match event {
                StoreEvent::Room(None, Some(room)) => self.room = *room,
                StoreEvent::Failed(why) => panic!("{why}"),
                _ => {}
            });
            self.answer();
        }
        if self.core.now.mono.as_millis() % 1000 < 1000 / ROUNDS_PER_SECOND {
            self.core.store.check_disk();
            self.core.store.idle();
        }
        self.core.broker.check();
    }

    fn answer(&mut self) {
        for (conn, event) in self.core.take_events() {
            match event {
                ClientEvent::Published { outcome, .. } => self.outcome = Some(outcome),
                ClientEvent::Deliver(delivery) if conn == HISTORIAN => self.in_flight.push(delivery),
                ClientEvent::Deliver(delivery) => {
                    self.core.send(conn, commands::settle(delivery.id.unwrap()))
                }
                _ => {}
            }
        }
        while self.in_flight.len() > self.lag {
            let Delivery { id, message, .. } = self.in_flight.remove(0);
            self.received.insert(commands::number(message.payload()).unwrap());
            self.core.send(HISTORIAN, commands::settle(id.unwrap()));
        }
    }

    fn messages(&self, name: &str) -> u64 {
        self.core.broker.queues().find(|queue| queue.name == name).unwrap().messages
    }

    /// Publishes to the historian and the dashboard in each round of `seconds`. Adds what is accepted to `promised`.
    fn publish_live(&mut self, seconds: u64, promised: &mut BTreeSet<u64>) {
        for _ in 0..seconds * ROUNDS_PER_SECOND {
            if self.publish("live", 1) {
                promised.insert(self.sent);
            } else {
                self.tally.count("rejections within a grace", 1);
            }
        }
    }

    /// The first property.
    fn check_graces(&mut self) {
        self.fill(&["reading".into()], 95);
        let mut promised = BTreeSet::new();
        for _ in 0..4 {
            // The historian either catches up in a short connection, or stays behind in a longer one.
            let keeps_up = self.random.one_in(2);
            let connected_secs = if keeps_up { 1 } else { 8 + self.random.below(4) };
            self.lag = if keeps_up { 0 } else { 3 };
            self.core.connect(HISTORIAN, "historian", SessionExpiry::Never, 20);
            self.round();
            self.core.subscribe(HISTORIAN, &["live"]);
            self.publish_live(connected_secs, &mut promised);
            if keeps_up {
                let idle_secs = self.random.below(2 * GRACE_SECS);
                self.wait(idle_secs);
            }

            let (leaves, gateway_restarts) = *self.random.pick(&[(true, false), (false, true), (true, true)]);
            if leaves {
                self.core.send(HISTORIAN, ClientCommand::Lost);
                self.in_flight.clear();
            }
            if gateway_restarts {
                self.restart_gateway();
            }
            let grace_secs = if keeps_up { GRACE_SECS } else { connected_secs };
            let offline_secs = 2 + self.random.below(grace_secs - 4);
            self.publish_live(offline_secs, &mut promised);
            self.tally.count(
                if gateway_restarts { "restarts of the gateway" } else { "restarts of a consumer" },
                1,
            );
        }

        self.lag = 0;
        self.core.connect(HISTORIAN, "historian", SessionExpiry::Never, 20);
        self.wait(3);
        let missed: Vec<_> = promised.difference(&self.received).collect();
        assert!(missed.is_empty(), "the historian misses {missed:?}");
    }

    /// Lets a laptop that has once kept up, and displays with narrower filters, fill the disk. Returns the sessions
    /// that must lose nothing, each with the number of its messages.
    fn fill_with_overlaps(&mut self) -> Vec<(&'static str, u64)> {
        let halls: Vec<_> =
            (0..*self.random.pick(&[1, 2, 6, 20])).map(|hall| format!("hall/{hall}")).collect();
        self.core.connect(LAPTOP, "laptop", SessionExpiry::Never, 20);
        self.round();
        self.core.subscribe(LAPTOP, &["hall/#"]);
        assert!(self.publish("hall/first", 1));
        self.core.send(LAPTOP, ClientCommand::Lost);

        let sleepers = [("valve", "hall/valve", 3), ("panel", "other", 12), ("second panel", "other", 12)];
        for (name, topic, _) in sleepers {
            self.core.leave_subscribed(VISITOR, name, topic);
        }
        for (_, topic, count) in &sleepers[..2] {
            assert!((0..*count).all(|_| self.publish(topic, 1)));
        }

        if self.random.one_in(2) {
            self.core.leave_subscribed(VISITOR, "second laptop", "hall/#");
        }
        for hall in &halls {
            if !self.random.one_in(5) {
                self.core.leave_subscribed(VISITOR, &format!("display {hall}"), hall);
            }
        }
        self.fill(&halls, 80);
        self.core.leave_subscribed(VISITOR, "logger", "hall/#");
        self.fill(&halls, 94);
        self.wait(GRACE_SECS + 1);

        let late = ("logger", self.messages("logger"));
        sleepers.into_iter().map(|(name, _, count)| (name, count)).chain([late]).collect()
    }

    /// The second and the third property.
    fn check_overlaps(&mut self) {
        let spared = self.fill_with_overlaps();
        let readings = self.room.total * 40 / 100 / (32 << 10);
        for number in 0..readings {
            if self.random.one_in(readings / 2) {
                self.restart_gateway();
                self.tally.count("restarts in an outage", 1);
            }
            assert!(self.publish("reading", TRIES_MAX), "reading {number} of {readings} at {:?}", self.room);
        }
        for (name, count) in spared {
            assert_eq!(self.messages(name), count, "{name}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn restarts_and_overlapping_filters_cost_only_the_forgotten_sessions() {
    let tally = seeds::run_all(seeds_with([]), |seed| {
        let mut site = Site::new(seed);
        if seed % 2 == 0 {
            site.check_graces();
        } else {
            site.check_overlaps();
        }
        site.tally
    });
    tally.require(&["restarts of a consumer", "restarts of the gateway", "restarts in an outage"]);
    tally.require(&["rejections within a grace"]);
}
