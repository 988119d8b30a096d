//! A gateway with a device, and four scripted central brokers with an unpacker behind each.

use std::cell::RefMut;
use std::sync::LazyLock;

use tidegate_bridge::link::DetachReason;
use tidegate_bridge::status::{LinkSnapshot, LinkState};
use tidegate_broker::Broker;
use tidegate_broker::operate::SearchAction;
use tidegate_model::api::Will;
use tidegate_model::message::MessageId;
use tidegate_model::{ClientCommand, CloseReason, ConnectRequest, Now, SessionExpiry, pack};
use tidegate_net::hub::Hub;
use tidegate_settings::Settings;

use super::ledger::Observed;
use super::*;
use crate::kit::gateway::{self, Clock, End, Gateway};
use crate::kit::mqtt::Publish;
use crate::kit::net::{Host, LAN, Net, Shape};
use crate::kit::process::{COMMIT_MICROS_MAX, Process};
use crate::kit::scripted::{Behaviour, Outcome, Scripted};
use crate::kit::trace;

pub const PACK_TOPIC: &str = "s/pack";
/// How often an operator waits for the page of a search.
const PAGE_WAITS_MAX: usize = 4;
const SITE: Host = "gateway";

static DEFAULTS: LazyLock<Settings> = LazyLock::new(|| gateway::load("# defaults"));

pub fn limits() -> BrokerConfig {
    DEFAULTS.limits.clone()
}

/// A message that a central broker has accepted, or that came out of a pack there.
pub struct Arrival {
    pub host: Host,
    pub topic: String,
    pub payload: String,
    pub retain: bool,
    /// As on the wire. Empty for a message from a pack.
    pub properties: Vec<u8>,
}

/// A central broker and its unpacker.
pub struct Central {
    pub broker: Scripted,
    /// With the values that came in packs.
    pub retained: BTreeMap<String, String>,
    /// The number of messages in each pack.
    pub packs: Vec<usize>,
    /// Queue and ID of each message that came in a pack.
    seen: BTreeSet<(String, MessageId)>,
}

pub struct World {
    pub random: Random,
    pub net: Net,
    pub gateway: Gateway,
    pub centrals: BTreeMap<Host, Central>,
    /// In order, until somebody takes them.
    pub arrived: Vec<Arrival>,
    /// It connects again after each start.
    pub device: ConnId,
    pub observed: Observed,
    /// One way over the uplink.
    pub latency: u64,
    /// Each start and reload turns packing on or off at random.
    pub toggles_packs: bool,
    /// Times that a link has lost its sessions at the gateway.
    pub detachments: u64,
    settings: Settings,
}

impl World {
    pub fn new(seed: u64, limits: BrokerConfig, bridges: Vec<LinkConfig>) -> Self {
        let mut random = Random(!seed);
        let settings = Settings { limits, bridges, ..DEFAULTS.clone() };
        let behaviour = Behaviour { version_min: 5, reports_no_subscribers: false, ..Behaviour::default() };
        let central = |host| {
            let (retained, packs, seen) = Default::default();
            (host, Central { broker: Scripted::new(host, behaviour), retained, packs, seen })
        };
        let mut world = Self {
            gateway: Gateway::new(SITE, settings.clone(), Clock::Battery, Random(random.number())),
            random,
            net: Net::default(),
            centrals: ["a", "b", "c", "d"].map(central).into(),
            arrived: Vec::new(),
            device: ConnId::default(),
            observed: Observed::default(),
            latency: 0,
            toggles_packs: false,
            detachments: 0,
            settings,
        };
        world.set_latency(20_000);
        for central in world.centrals.values_mut() {
            central.broker.step(&mut world.net);
        }
        world.start();
        world
    }

    /// For new connections.
    pub fn set_latency(&mut self, micros: u64) {
        self.latency = micros;
        self.net.add_uplink(SITE, Shape { rtt_micros: 2 * micros, ..LAN });
    }

    pub fn process(&self) -> &Process {
        self.gateway.process.as_ref().unwrap()
    }

    pub fn at(&self) -> Now {
        self.process().now(&self.net)
    }

    pub fn broker(&self) -> RefMut<'_, Broker> {
        RefMut::map(self.process().hub(), Hub::broker_mut)
    }

    /// An operator purges or moves the first page of a queue. Returns how many messages that were.
    pub fn operate(&mut self, queue: &str, action: SearchAction<'_>) -> u64 {
        for _ in 0..PAGE_WAITS_MAX {
            let now = self.at();
            let step = commands::search_front(&mut self.broker(), queue, action, now);
            if let Some(done) = step {
                return done;
            }
            // A page is loaded with the next commit.
            self.run(COMMIT_MICROS_MAX + 200);
        }
        0
    }

    pub fn central(&mut self, host: &str) -> &mut Central {
        self.centrals.get_mut(host).unwrap()
    }

    /// The links of the configuration.
    pub fn configured(&self) -> Vec<LinkConfig> {
        self.settings.bridges.clone()
    }

    /// The links that are up, each by its name in the list of brokers, with the host that it is connected to.
    pub fn connections(&self) -> impl Iterator<Item = (&str, &str)> {
        let up = self.process().links.iter().filter(|driver| driver.uplink.link.state() == LinkState::Up);
        up.map(|driver| {
            (driver.config.broker(), &*driver.config.addresses[driver.uplink.link.address()].host)
        })
    }

    /// The packs that all central brokers have got.
    pub fn packs(&self) -> u64 {
        self.centrals.values().map(|central| central.packs.len() as u64).sum()
    }

    /// The sum of a figure over the running links.
    pub fn sum(&self, of: impl Fn(LinkSnapshot) -> u64) -> u64 {
        self.process().links.iter().map(|driver| of(driver.status.snapshot())).sum()
    }

    pub fn connect(&mut self, name: &str, will: Option<Will>) -> ConnId {
        let conn = self.process().hub().open_port();
        let login = commands::login(name, SessionExpiry::WithConnection, 100);
        self.command(conn, commands::connect(ConnectRequest { will, ..login }));
        conn
    }

    pub fn command(&mut self, conn: ConnId, command: ClientCommand) {
        self.process().hub().command(conn, command, self.at());
    }

    pub fn publish(&mut self, conn: ConnId, topic: &str, payload: &str, head: MessageHead) {
        trace(
            self.net.now,
            "device",
            format_args!("{topic}={payload}, {:?}, retain {}", head.qos, head.retain),
        );
        self.observed.published(topic, &self.settings.bridges);
        let head = MessageHead { published: self.at().wall, ..head };
        self.command(conn, commands::publish(1, topic, payload.as_bytes(), head));
    }

    /// The device publishes a message.
    pub fn send(&mut self, topic: &str, payload: &str, qos: Qos) {
        self.publish(self.device, topic, payload, MessageHead { qos, ..MessageHead::default() });
    }

    /// The device writes a retained value, or deletes it.
    pub fn retain(&mut self, topic: &str, payload: &str, qos: Qos) {
        self.publish(
            self.device,
            topic,
            payload,
            MessageHead { qos, retain: true, ..MessageHead::default() },
        );
    }

    /// The device publishes a message that expires.
    pub fn send_expiring(&mut self, topic: &str, payload: &str, head: MessageHead, life_secs: u64) {
        let expires = Some(self.at().wall.plus_secs(life_secs));
        self.publish(self.device, topic, payload, MessageHead { expires, ..head });
    }

    pub fn add_backlog(&mut self, topic: &str, messages: u64) {
        for _ in 0..messages {
            self.send(topic, "", QOS1);
        }
    }

    /// `tidegate reload`. Returns when the new links run.
    pub fn reload(&mut self, bridges: Vec<LinkConfig>) {
        self.configure(bridges);
        self.run_until(|world| !world.process().is_reloading());
    }

    pub fn kill(&mut self) {
        self.restart(self.configured());
    }

    /// A kill, and a start with these links. What was written to a socket still arrives.
    pub fn restart(&mut self, bridges: Vec<LinkConfig>) {
        self.gateway.end(End::Kill, 0, &self.net);
        self.gateway.step(&mut self.net);
        self.configure(bridges);
        self.start();
    }

    /// The gateway starts from its last backup. Nothing of its last run is in flight any more.
    pub fn restore(&mut self) {
        self.cut(None, 0);
        self.gateway.restores = true;
        self.kill();
    }

    fn configure(&mut self, mut bridges: Vec<LinkConfig>) {
        if self.toggles_packs {
            let pack = self.random.pick(&[None, Some(0), Some(300), Some(10_000)]).map(packs::within);
            for link in &mut bridges {
                link.pack.clone_from(&pack);
            }
        }
        trace(self.net.now, SITE, format_args!("is configured: {bridges:?}"));
        self.settings.bridges = bridges;
        self.gateway.reload(self.settings.clone());
    }

    fn start(&mut self) {
        self.observed = Observed::default();
        self.net.capture.iter_mut().for_each(Vec::clear);
        self.gateway.step(&mut self.net);
        self.device = self.connect("device", None);
    }

    /// The uplink, or the way to one central broker, is down for a while. What is in flight is lost.
    pub fn cut(&mut self, host: Option<&str>, micros: u64) {
        trace(self.net.now, "world", format_args!("cut of {host:?} for {} ms", micros / 1000));
        self.net.cut(host.map_or(SITE, |host| self.centrals[host].broker.host), micros);
    }

    /// A central broker loses its sessions and retained values. Its unpacker still knows the IDs.
    pub fn lose_state(&mut self, host: &str) {
        let central = self.centrals.get_mut(host).unwrap();
        central.broker.restart(0, true, &mut self.net);
        central.retained.clear();
    }

    /// A central broker and its unpacker lose everything.
    pub fn forget(&mut self, host: &str) {
        self.lose_state(host);
        self.central(host).seen.clear();
    }

    pub fn run(&mut self, micros: u64) {
        let until = self.net.now + micros;
        self.step(true);
        while self.advance(until) {}
        self.net.now = until;
    }

    /// Stops at the first instant at which `is_done`.
    pub fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let until = self.net.now + 2 * MINUTE;
        self.step(true);
        while !is_done(self) {
            assert!(self.advance(until), "it happens within two minutes");
        }
    }

    /// Runs until a central broker has got more. Its acknowledgement is still in flight.
    pub fn run_until_received(&mut self) {
        let before = self.arrived.len();
        self.run_until(|world| world.arrived.len() > before);
    }

    /// Runs for a minute, and takes what has arrived at `host`. `!` marks RETAIN.
    pub fn arrivals(&mut self, host: &str) -> Vec<String> {
        self.run(MINUTE);
        let line =
            |one: Arrival| format!("{}={}{}", one.topic, one.payload, if one.retain { "!" } else { "" });
        self.arrived.extract_if(.., |one| one.host == host).map(line).collect()
    }

    /// Goes on to the next event, if that is not later than `until`.
    fn advance(&mut self, until: u64) -> bool {
        let next = self.gateway.next_deadline().min(self.net.next_arrival());
        if next <= until {
            self.net.now = self.net.now.max(next);
            self.step(false);
        }
        next <= until
    }

    fn step(&mut self, wakes_all: bool) {
        let woken = self.net.take_woken();
        for (host, central) in self.centrals.iter_mut().filter(|(host, _)| wakes_all || woken.contains(*host))
        {
            central.broker.step(&mut self.net);
            assert_eq!(central.broker.clean_starts, 0, "a bridge asks for its session");
            for (_, message, outcome) in std::mem::take(&mut central.broker.outcomes) {
                let Publish { topic, payload, retain, .. } = &message;
                trace(
                    self.net.now,
                    host,
                    format_args!("{topic}={}, retain {retain}: {outcome:?}", payload.escape_ascii()),
                );
                if let Outcome::Accepted { .. } = outcome {
                    central.receive(host, message, &mut self.arrived);
                }
            }
        }
        if wakes_all || woken.contains(SITE) || self.gateway.next_deadline() <= self.net.now {
            self.gateway.step(&mut self.net);
        }
        let links = self.gateway.process.iter_mut().flat_map(|process| &mut process.links);
        for why in links.flat_map(|link| link.detached.drain(..)) {
            assert_eq!(
                why,
                DetachReason::Closed(CloseReason::Administrative),
                "only an operator detaches a link"
            );
            self.detachments += 1;
        }
        for seen in self.net.capture.iter_mut().flat_map(std::mem::take) {
            self.observed.captured(seen);
        }
    }
}

impl Central {
    fn receive(&mut self, host: Host, message: Publish, arrived: &mut Vec<Arrival>) {
        if message.topic != PACK_TOPIC {
            let arrival = self.accept(host, message.topic, message.payload, message.retain);
            return arrived.push(Arrival { properties: message.properties, ..arrival });
        }
        let pack = pack::read(&message.payload).unwrap();
        self.packs.push(pack.entries.len());
        for entry in pack.entries {
            assert!(pack::may_contain(PACK_TOPIC, &entry.topic), "{}", entry.topic);
            let is_new = entry.id.is_none_or(|id| self.seen.insert((pack.head.queue.clone(), id)));
            let retained = self.retained.get(&entry.topic).map_or(&[][..], String::as_bytes);
            let is_needless = entry.id.is_some_and(MessageId::is_resent) && *retained == *entry.payload;
            if is_new && !(is_needless && entry.retain) {
                arrived.push(self.accept(host, entry.topic, entry.payload, entry.retain));
            }
        }
    }

    fn accept(&mut self, host: Host, topic: String, payload: Vec<u8>, retain: bool) -> Arrival {
        let payload = String::from_utf8(payload).unwrap();
        if retain && payload.is_empty() {
            self.retained.remove(&topic);
        } else if retain {
            self.retained.insert(topic.clone(), payload.clone());
        }
        Arrival { host, topic, payload, retain, properties: Vec::new() }
    }
}
