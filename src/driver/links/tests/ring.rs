//! Several central brokers in virtual time: the broker's core with a store that forgets what was not synced,
//! the machines of the links, lists that change as `tidegate reload` changes them, and central brokers that
//! die. All of it in one thread.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::BytesMut;
use tidegate_bridge::config::address::Address;
use tidegate_bridge::config::standbys::Standbys;
use tidegate_bridge::config::{LinkConfig, Rule};
use tidegate_bridge::link::Transport;
use tidegate_bridge::link::backoff::Jitter;
use tidegate_bridge::orders::Credentials;
use tidegate_bridge::status::LinkSnapshot;
use tidegate_bridge::uplink::Uplink;
use tidegate_broker::{Broker, Effect};
use tidegate_model::api::{
    ClientCommand, ClientEvent, ConnId, ConnectRequest, PublishRequest, ReplyTag, SessionExpiry, SessionKind,
};
use tidegate_model::limits::Limits;
use tidegate_model::link::placement::backups;
use tidegate_model::message::{Message, MessageHead, Qos};
use tidegate_model::storage::StoreEvent;
use tidegate_model::time::{Mono, Now, Wall};

use crate::links::{Plan, configured, has_idle, leftovers, prepare};
use tidegate_model::storage::fake::FakeStore;

const SECOND: u64 = 1_000_000;
/// One way over the uplink.
const LATENCY: u64 = 20_000;
/// Between two events.
const ROUND: u64 = 240 * SECOND;
/// Messages, if `TIDEGATE_RING_MESSAGES` does not say otherwise.
const MESSAGES_DEFAULT: u32 = 3_000;
const TOPICS: u32 = 30;
const PUBLISHER: ConnId = ConnId(1);
/// What the publisher and each link may have in flight.
const WINDOW: u16 = 100;
const LISTS: [&[(&str, u8)]; 4] = [
    &[("a", 1), ("b", 1), ("c", 1), ("d", 1)],
    &[("a", 1), ("b", 3), ("d", 1)],
    &[("a", 0), ("b", 1), ("c", 1)],
    &[("a", 1), ("b", 1), ("c", 1)],
];

enum Event {
    Opened(u64),
    Refused(u64),
    ToCentral(u64, Vec<u8>),
    ToLink(u64, Vec<u8>),
    Closed(u64),
    /// The link with this name has probed its home.
    Looked(String, bool),
    Commit,
    Publish(u32),
}

struct Link {
    config: LinkConfig,
    uplink: Uplink,
    conn: ConnId,
    /// The connection in use or tried.
    wire: u64,
    is_open: bool,
}

struct World {
    now: u64,
    random: Jitter,
    broker: Broker,
    store: FakeStore,
    links: Vec<Link>,
    /// Everything that was ever connected, and to whom.
    wires: BTreeMap<u64, String>,
    /// Central brokers that are dead until then.
    dead: BTreeMap<String, u64>,
    cut_until: u64,
    events: BTreeMap<(u64, u64), Event>,
    number: u64,
    next: u32,
    /// Published, and not acknowledged to the publisher.
    unsure: VecDeque<(u16, u32)>,
    /// By topic: what some central broker has taken.
    taken: BTreeMap<String, BTreeSet<u32>>,
    twice: u64,
    overtaken: u64,
    /// What may have come twice because a connection was lost, or the publisher was not answered.
    excused: u64,
}

fn configs(list: &[(&str, u8)]) -> Vec<LinkConfig> {
    let address = |name: &str| Address { host: name.into(), port: 1883, tls: false };
    let one = |(name, weight): &(&str, u8)| {
        let bridge = LinkConfig {
            name: "dc".into(),
            client_id: "gateway".into(),
            gateway_id: "gateway".into(),
            window: WINDOW,
            inbound_window: WINDOW / list.len() as u16,
            standbys: Standbys::Others,
            addresses: [*name].into_iter().chain(backups(list, name, "gateway")).map(address).collect(),
            out: vec![Rule { filter: "t/#".into(), ..Rule::default() }],
            ..LinkConfig::default()
        };
        bridge.for_broker(name, *weight)
    };
    list.iter().map(one).collect()
}

/// A Variable Byte Integer and its width.
fn variable(bytes: &[u8]) -> (usize, usize) {
    let width = bytes.iter().position(|byte| *byte < 0x80).unwrap() + 1;
    let value = bytes[..width].iter().rev().fold(0, |value, byte| value << 7 | usize::from(byte & 0x7f));
    (value, width)
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = Self {
            now: SECOND,
            random: Jitter::new(seed),
            broker: Broker::new(Limits::default(), seed),
            store: FakeStore::default(),
            links: Vec::new(),
            wires: BTreeMap::new(),
            dead: BTreeMap::new(),
            cut_until: 0,
            events: BTreeMap::new(),
            number: 0,
            next: 0,
            unsure: VecDeque::new(),
            taken: BTreeMap::new(),
            twice: 0,
            overtaken: 0,
            excused: 0,
        };
        world.start(configs(LISTS[3]));
        world
    }

    fn at(&self) -> Now {
        Now { mono: Mono(self.now), wall: Wall(1_700_000_000_000 + self.now / 1000) }
    }

    fn plan(&mut self, after: u64, event: Event) {
        self.number += 1;
        self.events.insert((self.now + after, self.number), event);
    }

    /// What the driver does at a start.
    fn start(&mut self, mut links: Vec<LinkConfig>) {
        let now = self.at();
        prepare(&mut self.broker, &mut links, now);
        links.into_iter().for_each(|link| self.start_link(link));
        let request = ConnectRequest {
            client_id: "publisher".into(),
            clean_start: true,
            expiry: SessionExpiry::WithConnection,
            receive_max: WINDOW,
            will: None,
            kind: SessionKind::Client,
        };
        self.broker.handle(PUBLISHER, ClientCommand::Connect(Box::new(request)), now);
    }

    fn start_link(&mut self, config: LinkConfig) {
        self.number += 1;
        let mut uplink = Uplink::new(config.clone(), self.number);
        uplink.link.handle_attached();
        let conn = ConnId(PUBLISHER.0 + self.number);
        self.links.push(Link { config, uplink, conn, wire: 0, is_open: false });
    }

    /// What `tidegate reload` does. Links end as if their process had been killed.
    fn change(&mut self, new: &[LinkConfig]) {
        let old = self.configs();
        let left = leftovers(&self.broker, new);
        let mut plan = Plan::new(&old, &[new, &left].concat());
        let now = self.at();
        let (ending, links): (Vec<Link>, Vec<Link>) = std::mem::take(&mut self.links)
            .into_iter()
            .partition(|link| plan.ending.contains(&link.config.name));
        self.links = links;
        for link in ending {
            self.excused += u64::from(WINDOW);
            self.broker.handle(link.conn, ClientCommand::Lost, now);
        }
        plan.tell_broker(&mut self.broker, now);
        for config in plan.links_of(&plan.relisted) {
            let link = self.links.iter_mut().find(|link| link.config.name == config.name).unwrap();
            link.uplink.relist(&config, now);
        }
        for link in &mut self.links {
            link.config = plan.links_of(std::slice::from_ref(&link.config.name)).remove(0);
        }
        plan.links_of(&plan.starting).into_iter().for_each(|config| self.start_link(config));
    }

    /// kill -9 and a new start: what the store has not synced is gone.
    fn kill(&mut self) {
        let old = self.configs();
        self.excused += u64::from(WINDOW) * self.links.len() as u64 + self.unsure.len() as u64;
        self.links.clear();
        self.events.retain(|_, event| !matches!(event, Event::Commit));
        self.broker = Broker::new(Limits::default(), self.now);
        let recovered = self.store.restart();
        self.broker.restore(recovered, self.at()).expect("what was stored can be read");
        self.start(configured(&old));
        for (tag, number) in self.unsure.clone() {
            self.send(tag, number);
        }
    }

    fn publish(&mut self) {
        let number = self.next;
        self.next += 1;
        let tag = (number % 60_000 + 1) as u16;
        self.unsure.push_back((tag, number));
        self.send(tag, number);
    }

    fn send(&mut self, tag: u16, number: u32) {
        let now = self.at();
        let head = MessageHead { qos: Qos::AtLeastOnce, published: now.wall, ..MessageHead::default() };
        let message = Message::new(&format!("t/{}", number % TOPICS), number.to_string().as_bytes(), head);
        let request = PublishRequest { tag: ReplyTag(tag), message };
        self.broker.handle(PUBLISHER, ClientCommand::Publish(request), now);
    }

    /// Ends connections to `host`, or all. What is on its way is lost.
    fn cut(&mut self, host: Option<&str>) {
        let is_cut = |wire: &u64| host.is_none_or(|host| self.wires.get(wire).is_some_and(|to| to == host));
        self.events.retain(|_, event| match event {
            Event::ToCentral(wire, _) | Event::ToLink(wire, _) => !is_cut(wire),
            _ => true,
        });
        let over: Vec<u64> = self.wires.keys().copied().filter(is_cut).collect();
        for wire in over {
            self.wires.remove(&wire);
            self.plan(0, Event::Closed(wire));
        }
    }

    fn is_reached(&self, host: &str) -> bool {
        self.cut_until <= self.now && self.dead.get(host).is_none_or(|until| *until <= self.now)
    }

    fn run(&mut self, until: u64) {
        loop {
            self.turn();
            let event = self.events.first_key_value().map(|((at, _), _)| *at);
            let timers = self.links.iter().filter_map(|link| link.uplink.next_deadline());
            let timer = timers.chain(self.broker.next_deadline()).min().map(|at| at.0);
            let Some(at) = event.into_iter().chain(timer).min().filter(|at| *at <= until) else {
                self.now = self.now.max(until);
                return;
            };
            self.now = self.now.max(at);
            let now = self.at();
            if event.is_some_and(|event| event <= self.now) {
                let (_, event) = self.events.pop_first().unwrap();
                self.handle(event);
                continue;
            }
            for link in &mut self.links {
                if link.uplink.next_deadline().is_some_and(|at| at <= now.mono) {
                    link.uplink.handle_timeout(now);
                }
            }
            if self.broker.next_deadline().is_some_and(|at| at <= now.mono) {
                self.broker.tick(now);
            }
        }
    }

    /// Passes everything on until nobody has anything to say.
    fn turn(&mut self) {
        loop {
            let now = self.at();
            if let Some(batch) = self.broker.take_batch(now) {
                self.store.submit(batch);
                let after = self.random.between(500, 20_000);
                self.plan(after, Event::Commit);
            }
            let mut effects = Vec::new();
            self.broker.take_effects(&mut effects);
            let mut is_quiet = effects.is_empty();
            for effect in effects {
                match effect {
                    Effect::Client(conn, event) => self.tell(conn, event),
                    Effect::Load(request) => {
                        self.broker.store_event(StoreEvent::Page(self.store.page(request)), now);
                    }
                }
            }
            for at in 0..self.links.len() {
                is_quiet &= self.pump(at);
            }
            if is_quiet {
                return;
            }
        }
    }

    fn tell(&mut self, conn: ConnId, event: ClientEvent) {
        let now = self.at();
        if let ClientEvent::Published { tag, .. } = event
            && conn == PUBLISHER
        {
            self.unsure.retain(|(unsure, _)| *unsure != tag.0);
        } else if let Some(link) = self.links.iter_mut().find(|link| link.conn == conn) {
            link.uplink.handle_event(Default::default(), event, now).expect("the link stays attached");
        }
    }

    fn pump(&mut self, at: usize) -> bool {
        let now = self.at();
        let mut is_quiet = true;
        while let Some(wish) = self.links[at].uplink.poll_transport() {
            self.transport(at, wish);
            is_quiet = false;
        }
        let link = &mut self.links[at];
        let mut out = BytesMut::new();
        if link.is_open {
            link.uplink.fill(&mut out, now);
        }
        let (wire, look) = (link.wire, link.uplink.link.poll_probe(now));
        while let Some((_, command)) = link.uplink.link.poll_local() {
            self.broker.handle(link.conn, command, now);
            is_quiet = false;
        }
        while link.uplink.link.poll_notice().is_some() {}
        if look.is_some() {
            let name = link.config.name.clone();
            let is_well = self.is_reached(&self.links[at].config.addresses[0].host);
            self.plan(4 * LATENCY, Event::Looked(name, is_well));
        }
        if !out.is_empty() {
            self.plan(LATENCY, Event::ToCentral(wire, out.to_vec()));
            is_quiet = false;
        }
        is_quiet
    }

    fn transport(&mut self, at: usize, wish: Transport) {
        self.number += 1;
        let wire = self.number;
        let link = &mut self.links[at];
        // What was written before a DISCONNECT is answered.
        self.excused += if link.is_open && wish != Transport::Leave { u64::from(WINDOW) } else { 0 };
        (link.wire, link.is_open) = (wire, false);
        if let Transport::Connect(index) = wish {
            let host = link.config.addresses[index].host.clone();
            let is_reached = self.is_reached(&host);
            if is_reached {
                self.wires.insert(wire, host);
            }
            self.plan(2 * LATENCY, if is_reached { Event::Opened(wire) } else { Event::Refused(wire) });
        }
    }

    fn handle(&mut self, event: Event) {
        let now = self.at();
        match event {
            Event::Commit => {
                if let Some(receipt) = self.store.commit(usize::MAX) {
                    self.broker.store_event(StoreEvent::Committed(receipt), now);
                }
            }
            Event::Publish(count) => (0..count).for_each(|_| self.publish()),
            Event::ToCentral(wire, bytes) if self.wires.contains_key(&wire) => self.central(wire, &bytes),
            Event::ToCentral(..) => {}
            Event::Looked(name, is_well) => {
                let error = (!is_well).then(|| "refused".to_owned());
                if let Some(link) = self.links.iter_mut().find(|link| link.config.name == name) {
                    link.uplink.link.handle_probe(error, now);
                }
            }
            Event::Opened(wire) | Event::Refused(wire) | Event::ToLink(wire, _) | Event::Closed(wire) => {
                if let Some(at) = self.links.iter().position(|link| link.wire == wire) {
                    self.on_wire(at, event);
                }
            }
        }
    }

    fn on_wire(&mut self, at: usize, event: Event) {
        let (now, is_there) = (self.at(), self.wires.contains_key(&self.links[at].wire));
        let link = &mut self.links[at];
        match event {
            Event::Opened(_) if is_there => {
                link.is_open = true;
                link.uplink.link.handle_connecting();
                link.uplink.handle_connected(Credentials::default(), now);
            }
            Event::ToLink(_, bytes) if link.is_open => {
                link.uplink.handle_input(&mut BytesMut::from(&bytes[..]), now);
            }
            Event::Closed(_) if link.is_open => {
                link.is_open = false;
                self.excused += u64::from(WINDOW);
                link.uplink.handle_lost("the connection broke".into(), now);
            }
            Event::Refused(_) | Event::Opened(_) | Event::Closed(_) => {
                link.uplink.link.handle_unreachable("refused".into(), now);
            }
            _ => {}
        }
    }

    /// A central broker that takes everything.
    fn central(&mut self, wire: u64, mut bytes: &[u8]) {
        let mut answer = Vec::new();
        while !bytes.is_empty() {
            let (length, width) = variable(&bytes[1..]);
            let (packet, rest) = bytes.split_at(1 + width + length);
            bytes = rest;
            match packet[0] >> 4 {
                1 => answer.extend([0x20, 3, 0, 0, 0]),
                3 => answer.extend(self.take(&packet[1 + width..])),
                12 => answer.extend([0xd0, 0]),
                _ => {}
            }
        }
        if !answer.is_empty() {
            self.plan(LATENCY, Event::ToLink(wire, answer));
        }
    }

    /// A PUBLISH of MQTT 5.0 with QoS 1; its acknowledgement.
    fn take(&mut self, body: &[u8]) -> [u8; 4] {
        let (topic, rest) = body[2..].split_at(usize::from(u16::from_be_bytes([body[0], body[1]])));
        let (properties, width) = variable(&rest[2..]);
        let number = std::str::from_utf8(&rest[2 + width + properties..]).unwrap().parse().unwrap();
        let seen = self.taken.entry(String::from_utf8(topic.to_vec()).unwrap()).or_default();
        let is_last = seen.last().is_none_or(|last| *last < number);
        let is_new = seen.insert(number);
        self.overtaken += u64::from(is_new && !is_last);
        self.twice += u64::from(!is_new);
        [0x40, 2, rest[0], rest[1]]
    }

    /// Times that a standby has taken the place of a home.
    fn fail_overs(&self) -> u64 {
        let mut snapshot = LinkSnapshot::default();
        let of = |link: &Link| {
            link.uplink.link.report(&mut snapshot, self.at());
            snapshot.counters.fail_overs
        };
        self.links.iter().map(of).sum()
    }
}

/// What has happened in a run.
#[derive(Debug, Default)]
struct Tally {
    dead: usize,
    cuts: usize,
    lists: usize,
    kills: usize,
    /// Times that a standby has taken the place of a home.
    handovers: u64,
    /// Of these: only the uplink was cut.
    needless: u64,
}

impl World {
    fn configs(&self) -> Vec<LinkConfig> {
        self.links.iter().map(|link| link.config.clone()).collect()
    }

    /// Messages at random moments, and one event. Of twelve rounds five have a dead broker, five a cut
    /// uplink, and two another list.
    fn round(&mut self, round: u32, messages: u32, tally: &mut Tally) {
        let begin = self.now;
        let event = self.random.between(SECOND, ROUND / 8);
        // Half of them are on their way when it happens, or come soon after it.
        for at in 0..10 {
            let after = match at {
                0 | 1 => event - self.random.between(0, 4 * LATENCY),
                2..=4 => event + self.random.between(0, 5 * SECOND),
                _ => self.random.between(0, ROUND),
            };
            self.plan(after, Event::Publish(messages / 10));
        }
        self.run(begin + event);
        let mut before = self.fail_overs();
        let is_cut = [1, 3, 6, 8, 11].contains(&(round % 12));
        if is_cut {
            tally.cuts += 1;
            self.cut_until = self.now + self.random.between(1, 90) * SECOND;
            self.cut(None);
        } else if self.disturb(round % 12, tally) {
            tally.kills += 1;
            let after = self.random.between(0, 2 * SECOND);
            self.plan(after.saturating_sub(LATENCY), Event::Publish(messages / 10));
            self.run(self.now + after);
            self.cut(None);
            self.kill();
            before = 0;
        }
        self.run(begin + ROUND);
        let more = self.fail_overs().saturating_sub(before);
        tally.handovers += more;
        tally.needless += if is_cut { more } else { 0 };
        if has_idle(&self.broker, &self.configs(), |_| true) {
            self.change(&configured(&self.configs()));
        }
    }

    /// A central broker dies, or the list changes. `true`: the gateway is to be killed too.
    fn disturb(&mut self, kind: u32, tally: &mut Tally) -> bool {
        if [4, 9].contains(&kind) {
            self.change(&configs(LISTS[tally.lists % LISTS.len()]));
            tally.lists += 1;
            return true;
        }
        let host = ["a", "b", "c"][self.random.between(0, 2) as usize];
        self.dead.insert(host.into(), self.now + self.random.between(5, 120) * SECOND);
        self.cut(Some(host));
        tally.dead += 1;
        tally.dead.is_multiple_of(4)
    }
}

#[test]
fn order_holds_over_the_whole_way_while_brokers_die_the_uplink_is_cut_lists_change_and_the_gateway_is_killed()
{
    let messages =
        std::env::var("TIDEGATE_RING_MESSAGES").map_or(MESSAGES_DEFAULT, |text| text.parse().unwrap());
    let seed = std::env::var("TIDEGATE_SEED").map_or(1, |text| text.parse().unwrap());
    let (mut world, mut tally) = (World::new(seed), Tally::default());
    let rounds = (messages / 2_000).clamp(12, 48);
    (0..rounds).for_each(|round| world.round(round, messages / rounds, &mut tally));
    world.run(world.now + 3_600 * SECOND);
    let World { twice, overtaken, excused, next, .. } = world;
    eprintln!("seed {seed}: {next} messages, {overtaken} overtaken, {twice} twice, {tally:?}");
    assert_eq!(world.taken.values().map(BTreeSet::len).sum::<usize>(), next as usize, "seed {seed}: lost");
    assert_eq!((overtaken, tally.needless), (0, 0), "seed {seed}");
    assert!(
        twice <= excused && tally.handovers > 0,
        "seed {seed}: {twice} twice, {excused} expected at most"
    );
}
