//! Leftovers fill the store's own file or a card, with pictures or text, and then an outage needs the room. Some
//! seeds kill the process in between, and in some another program takes each free block. In some, a crowd of
//! sessions holds a few messages each.
//!
//! 1. An acknowledged message leaves undelivered only as a leftover, from 95 %, or from 80 % if nothing was
//!    promised. An old one leaves only while leftovers hold over half.
//! 2. While they do, a message for a bridge or a named queue is accepted within a few checkpoints.
//! 3. A stalled session's queue does not change while nobody else needs room.
//! 4. Drops exceed the admitted bytes by a bounded amount.
//!
//! What the leftovers hold is computed from the payloads, not taken from the broker. The parent module checks the
//! policies that an operator writes.

use std::collections::BTreeMap;

use tidegate_broker::bridges::LinkSessionConfig;
use tidegate_model::api::SubscribeFilter;
use tidegate_model::bridge::topic_flag::TopicFlagRules;
use tidegate_model::limits::{BacklogFile, QueueRule};
use tidegate_model::storage::MessageSpace;
use tidegate_model::{
    BrokerConfig, ClientCommand, ClientEvent, ConnId, Delivery, LinkCommand, PublishOutcome, Qos, QueueDef,
    QueueLimits, SessionExpiry, StoreEvent, SubscribeOptions,
};

use super::{WAL_BYTES, seeds_with};
use crate::kit::core::{Core, START, small_store};
use crate::kit::disk::{self, Disks};
use crate::kit::{Random, Tally, commands, seeds};

const PUBLISHER: ConnId = ConnId(1);
const LINK: ConnId = ConnId(2);
const BRIDGE: &str = "$bridge/dc";
const BEST_EFFORT: &str = "$bridge/old";
const JOBS: &str = "$queue/jobs";
const DEAD: &str = "$queue/dead-letters";
const SESSIONS: [&str; 3] = ["laptop", "logger", "panel"];
/// Stands for the sessions of a crowd among the fillers. Each has a topic of its own.
const CROWD: &str = "crowd";
const CROWD_SESSIONS: u64 = 150;

const PAYLOAD_BYTES: usize = 32_000;
/// The disk space of a picture. Text takes half of it, unless several queues share it.
const PICTURE_BYTES: u64 = 32 << 10;
/// By so many percent of the disk the store's pages may differ from the sum of the messages.
const TOLERANCE_PERCENT: u64 = 7;
/// A publisher that waits for room tries so often, once in a tenth of a second.
const TRIES_MAX: u32 = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Configuration {
    SessionsGiveWay,
    SessionsStay,
    MosquittoConf,
}

/// What a seed decides.
#[derive(Debug)]
struct Scene {
    configuration: Configuration,
    is_on_card: bool,
    /// Whether all sessions collect the same messages.
    is_shared: bool,
    /// The topics that fill the disk.
    fillers: Vec<&'static str>,
    /// Those of them, and of the outage, that carry text.
    text_topics: Vec<&'static str>,
    outage_topic: &'static str,
}

struct Site {
    scene: Scene,
    random: Random,
    limits: BrokerConfig,
    disks: Disks,
    core: Core,
    is_online: bool,
    in_flight: Vec<Delivery>,
    outcome: Option<PublishOutcome>,
    room: MessageSpace,
    /// The percentages in use during the last rounds.
    recent_percents: [u8; 30],
    /// The most that leftovers have held during them.
    recent_held_bytes: [u64; 30],
    rounds: usize,
    /// The drops of each queue that were checked: at its head, and of new messages.
    checked: BTreeMap<String, (u64, u64)>,
    tally: Tally,
}

impl Scene {
    fn draw(seed: u64, random: &mut Random) -> Self {
        let configurations =
            [Configuration::SessionsGiveWay, Configuration::MosquittoConf, Configuration::SessionsStay];
        let configuration = configurations[(seed / 2 % 3) as usize];
        let is_shared = random.one_in(3);
        let mut fillers = vec!["denied", "old"];
        if configuration != Configuration::SessionsStay {
            fillers.extend(if is_shared { &["all"][..] } else { &SESSIONS[..] });
        }
        let first = *random.pick(&fillers);
        fillers.retain(|topic| *topic == first || random.one_in(2));

        if seed % 5 == 4 && configuration != Configuration::SessionsStay {
            fillers = vec![CROWD];
        }

        let outage_topic = *random.pick(&["reading", JOBS]);
        let text_topics =
            fillers.iter().copied().chain([outage_topic]).filter(|_| random.one_in(3)).collect();
        Self { configuration, is_on_card: seed % 2 == 1, is_shared, fillers, text_topics, outage_topic }
    }

    fn limits(&self) -> BrokerConfig {
        let limits = QueueLimits { backlog: self.is_on_card.then_some(0), ..QueueLimits::default() };
        let def = |name: &str| QueueDef { name: name.into(), limits, ..QueueDef::default() };
        BrokerConfig {
            queue_rules: vec![QueueRule { client_pattern: "*".into(), limits }],
            queue_defs: vec![def("jobs"), def("dead-letters")],
            backlogs: vec![BacklogFile {
                name: "card".into(),
                path: "/card".into(),
                disk_bytes_max: Some(10 << 20),
            }],
            stalled_sessions_give_way: self.configuration != Configuration::SessionsStay,
            drops_unconfirmed_dead_letters: self.configuration == Configuration::MosquittoConf,
            disk_bytes_max: Some(12 << 20),
            wal_bytes: WAL_BYTES,
            store_queue_bytes_max: 128 << 10,
            ..small_store()
        }
    }

    /// The disk space of a message on `topic`.
    fn disk_bytes(&self, topic: &str) -> u64 {
        if topic != "all" && self.text_topics.contains(&topic) { PICTURE_BYTES / 2 } else { PICTURE_BYTES }
    }
}

impl Site {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let scene = Scene::draw(seed, &mut random);
        let limits = scene.limits();
        let mut disks = Disks::new(disk::options(&limits));
        disks.add_card().disk_bytes_max = limits.backlogs[0].disk_bytes_max;

        let mut core = Core::start(&disks, &limits, 1, START);
        for (conn, name) in (10..).zip(SESSIONS) {
            core.leave_subscribed(ConnId(conn), name, if scene.is_shared { "all" } else { name });
        }
        if scene.fillers == [CROWD] {
            for number in 0..CROWD_SESSIONS {
                let name = format!("{CROWD}/{number}");
                core.leave_subscribed(ConnId(20 + number), &name, &name);
            }
        }
        let (in_flight, outcome, room, recent_percents, recent_held_bytes, checked, tally) =
            Default::default();
        let mut site = Self {
            scene,
            random,
            limits,
            disks,
            core,
            is_online: true,
            in_flight,
            outcome,
            room,
            recent_percents,
            recent_held_bytes,
            rounds: 0,
            checked,
            tally,
        };
        site.connect();
        site
    }

    fn connect(&mut self) {
        let old = LinkSessionConfig {
            best_effort: TopicFlagRules::new([("old", true)]),
            ..link(BEST_EFFORT, &["old"])
        };
        self.core.broker.prepare_links(&[link(BRIDGE, &["reading", "denied"]), old], self.core.now);
        self.core.connect(PUBLISHER, "device", SessionExpiry::WithConnection, 20);
        self.core.connect(LINK, BRIDGE, SessionExpiry::Never, 10);
        self.wait(20);
    }

    fn kill(&mut self) {
        self.wait(20);
        self.disks.kill();
        self.core = Core::start(&self.disks, &self.limits, 1, self.core.now);
        self.in_flight.clear();
        self.checked.clear();
        self.connect();
    }

    /// Publishes a message until it is accepted, at most `tries` times. Returns whether it was.
    fn publish(&mut self, topic: &str, tries: u32) -> bool {
        let noise_bytes =
            if self.scene.text_topics.contains(&topic) { PAYLOAD_BYTES * 9 / 25 } else { PAYLOAD_BYTES };
        let mut payload = self.random.bytes(noise_bytes);
        payload.resize(PAYLOAD_BYTES, b' ');
        self.publish_payload(topic, &payload, tries)
    }

    fn publish_payload(&mut self, topic: &str, payload: &[u8], tries: u32) -> bool {
        let topic = match topic {
            CROWD => format!("{CROWD}/{}", self.random.below(CROWD_SESSIONS)),
            _ => topic.to_owned(),
        };
        (0..tries).any(|_| {
            let command = commands::publish(1, &topic, payload, commands::head(self.core.now));
            let handled = self.core.broker.handle_or_wait(PUBLISHER, command, false, self.core.now);
            // Wait only for the disk, and not for a bridge that is behind.
            if let Some(later) = handled.not_now().filter(|later| later.consumer.is_some()) {
                self.core.send(PUBLISHER, *later.command);
            }
            self.round();
            self.outcome.take() == Some(PublishOutcome::Accepted)
        })
    }

    fn wait(&mut self, rounds: u32) {
        for _ in 0..rounds {
            self.round();
        }
    }

    /// A tenth of a second: the store does its work, and the central broker answers unless it is offline.
    fn round(&mut self) {
        self.rounds += 1;
        let slot = self.rounds % self.recent_percents.len();
        self.recent_percents[slot] = self.room.percent();
        self.recent_held_bytes[slot] = self.held_bytes();

        self.core.pass(100);
        for _ in 0..3 {
            self.core.submit();
            self.core.store.turn(true);
            self.core.store.run_checkpoint(None);
            self.core.store.serve_loads();
            self.core.handle_store_events(|event| match event {
                StoreEvent::Room(file, Some(room)) if file.is_some() == self.scene.is_on_card => {
                    self.room = *room;
                    self.recent_percents[slot] = self.recent_percents[slot].max(room.percent());
                }
                StoreEvent::Failed(why) => panic!("{why}"),
                _ => {}
            });
            self.answer();
        }
        if self.rounds.is_multiple_of(10) {
            self.core.store.check_disk();
            self.core.store.idle();
        }

        self.core.broker.check();
        self.check_drops();
    }

    fn answer(&mut self) {
        for (_, event) in self.core.take_events() {
            match event {
                ClientEvent::Published { outcome, .. } => self.outcome = Some(outcome),
                ClientEvent::Deliver(delivery) => self.in_flight.push(delivery),
                _ => {}
            }
        }
        if !self.is_online {
            return;
        }

        for Delivery { id, message, .. } in self.in_flight.drain(..) {
            let delivery = id.unwrap();
            let command = match message.topic() {
                "denied" => ClientCommand::Link(LinkCommand::DeadLetter { delivery, message }),
                _ => commands::settle(delivery),
            };
            self.core.send(LINK, command);
        }
    }

    /// The first property.
    fn check_drops(&mut self) {
        let fullest = self.recent_percents.into_iter().max().unwrap();
        let most_held_bytes = self.recent_held_bytes.into_iter().max().unwrap();
        for queue in self.core.broker.queues() {
            let now = (queue.counters.dropped_oldest, queue.counters.dropped_new);
            let before = self.checked.insert(queue.name.to_owned(), now).unwrap_or_default();
            if now == before {
                continue;
            }

            let what = format!("{} drops at {fullest} % in {:?}", queue.name, self.scene);
            assert!(![BRIDGE, JOBS].contains(&queue.name), "{what}");
            // The broker also counts the messages that the store has not reported yet.
            let mark = if queue.name == BEST_EFFORT && now.0 == before.0 { 80 } else { 95 };
            assert!(fullest >= mark - 2, "{what}");
            if now.0 > before.0 {
                let half = self.room.total * (50 - TOLERANCE_PERCENT) / 100;
                assert!(
                    most_held_bytes > half,
                    "{what}, while leftovers hold {most_held_bytes} of {:?}",
                    self.room
                );
                let kind = match queue.name {
                    name if SESSIONS.contains(&name) => "a session",
                    name if name.starts_with(CROWD) => "a crowd",
                    name => name,
                };
                self.tally.count(format!("oldest of {kind}"), now.0 - before.0);
            }
        }
    }

    fn messages(&self, name: &str) -> u64 {
        self.core.broker.queues().find(|queue| queue.name == name).map_or(0, |queue| queue.messages)
    }

    /// The disk space of all leftovers.
    fn held_bytes(&self) -> u64 {
        let of = |name: &str, topic: &str| self.messages(name) * self.scene.disk_bytes(topic);
        let sessions = match self.scene.is_shared {
            true => SESSIONS.map(|name| of(name, "all")).into_iter().max().unwrap(),
            false => SESSIONS.map(|name| of(name, name)).into_iter().sum(),
        };
        let crowd = self.core.broker.queues().filter(|queue| queue.name.starts_with(CROWD));
        let crowd_bytes = crowd.map(|queue| queue.messages).sum::<u64>() * self.scene.disk_bytes(CROWD);
        sessions + crowd_bytes + of(DEAD, "denied") + of(BEST_EFFORT, "old")
    }

    /// Publishes to the leftovers until their disk stops filling.
    fn fill(&mut self) {
        let mut most_bytes = 0;
        let mut idle = 0;
        while idle < 40 {
            let topic = *self.random.pick(&self.scene.fillers);
            self.publish(topic, 1);
            assert!(self.publish("reading", TRIES_MAX), "a healthy uplink takes all in {:?}", self.scene);
            idle = if self.held_bytes() > most_bytes { 0 } else { idle + 1 };
            most_bytes = most_bytes.max(self.held_bytes());
        }
        self.wait(30);
    }

    /// The third property.
    fn check_rest(&mut self) {
        let state = |site: &Self| SESSIONS.map(|name| site.checked.get(name).map_or(0, |dropped| dropped.0));
        let before = state(self);
        let held_bytes = self.held_bytes();
        for _ in 0..50 {
            assert!(self.publish("reading", TRIES_MAX));
        }
        assert_eq!((state(self), self.held_bytes()), (before, held_bytes), "{:?}", self.scene);
    }

    /// The second and the fourth property.
    fn check_outage(&mut self) {
        self.is_online = false;
        let topic = self.scene.outage_topic;
        let held_before = self.held_bytes();
        // Text frees more room than it takes, until the disk is back at 95 %. Up to half of the reserve is dropped ahead.
        let excess_bytes_max =
            self.room.used.saturating_sub(self.room.total * 95 / 100) + self.room.reserve / 2;
        let mut admitted_bytes = 0;
        while self.publish(topic, TRIES_MAX) {
            admitted_bytes += self.scene.disk_bytes(topic);
            let dropped_bytes = held_before - self.held_bytes();
            assert!(
                dropped_bytes <= admitted_bytes + excess_bytes_max,
                "{dropped_bytes} in {:?}",
                self.scene
            );
        }

        let half = self.room.total * (50 + TOLERANCE_PERCENT) / 100;
        assert!(
            self.held_bytes() <= half,
            "rejected beside {} of {:?} in {:?}",
            self.held_bytes(),
            self.room,
            self.scene
        );
        self.tally.count(if self.scene.is_on_card { "outages on the card" } else { "outages" }, 1);
    }

    /// The fourth property, while another program takes each free block of the disk.
    fn check_rival(&mut self) {
        self.is_online = false;
        let MessageSpace { total, reserve, .. } = self.room;
        let file = match self.scene.is_on_card {
            true => self.disks.add_card().slot.file().unwrap(),
            false => self.disks.own.clone(),
        };
        file.set_capacity(Some(file.occupied_bytes()));
        file.set_rival(true);

        let topic = self.scene.outage_topic;
        let kept_bytes = self.held_bytes().min(total * (50 - TOLERANCE_PERCENT) / 100);
        let mut admitted_bytes = 0;
        for _ in 0..300 {
            if self.publish(topic, 1) {
                admitted_bytes += self.scene.disk_bytes(topic);
            }
            assert!(self.held_bytes() + admitted_bytes + reserve >= kept_bytes, "{:?}", self.scene);
        }
        self.tally.count("rivals", 1);
    }
}

fn link(name: &str, filters: &[&str]) -> LinkSessionConfig {
    let options = SubscribeOptions { qos: Qos::AtLeastOnce, ..SubscribeOptions::default() };
    LinkSessionConfig {
        client_id: name.into(),
        filters: filters.iter().map(|filter| SubscribeFilter { filter: (*filter).into(), options }).collect(),
        exclusions: Vec::new(),
        priority: None,
        live: None,
        keep_qos0: None,
        best_effort: None,
        last_value_only: None,
        sends_ids: false,
        needs_unmetered: false,
    }
}

#[test]
#[ignore = "slow"]
fn leftovers_keep_half_of_the_disk_and_give_the_rest_to_an_outage() {
    let tally = seeds::run_all(seeds_with([9, 61]), |seed| {
        let mut site = Site::new(seed);
        site.fill();
        if site.random.one_in(2) {
            site.kill();
        }
        site.check_rest();
        if seed % 7 == 0 {
            site.check_rival();
        } else {
            site.check_outage();
        }
        site.tally
    });
    tally.require(&["outages", "outages on the card", "rivals"]);
    tally.require(&["oldest of a crowd"]);
    tally.require(&["oldest of a session", "oldest of $queue/dead-letters", "oldest of $bridge/old"]);
}

/// Each reading is a segment of its own here, so the store's pages stay partly empty.
#[test]
#[ignore = "slow"]
fn the_half_of_a_crowd_includes_the_empty_part_of_its_pages() {
    let mut site = Site::new(24);
    assert_eq!(site.scene.fillers, [CROWD]);
    while site.room.used <= site.room.total * 95 / 100 {
        let reading = site.random.bytes(1000);
        site.publish_payload(CROWD, &reading, 1);
    }
    site.kill();

    site.is_online = false;
    let mut admitted_bytes = 0;
    while site.publish("reading", TRIES_MAX) {
        admitted_bytes += site.scene.disk_bytes("reading");
    }
    let percent = admitted_bytes * 100 / site.room.total;
    assert!(percent.abs_diff(50) <= TOLERANCE_PERCENT, "{percent} % of {:?}", site.room);
}
