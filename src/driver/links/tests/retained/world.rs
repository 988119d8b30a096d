//! The broker, a store that forgets what was not synced, the links and the central brokers, in virtual time.

use std::collections::BTreeMap;

use bytes::BytesMut;
use tidegate_bridge::config::LinkConfig;
use tidegate_bridge::link::backoff::Jitter;
use tidegate_bridge::link::{Detached, Transport};
use tidegate_bridge::orders::Credentials;
use tidegate_bridge::status::{LinkSnapshot, LinkState};
use tidegate_bridge::targets::ProbeDepth;
use tidegate_bridge::uplink::Uplink;
use tidegate_broker::{Broker, Effect};
use tidegate_model::api::{ClientCommand, ClientEvent, CloseReason, ConnId};
use tidegate_model::limits::Limits;
use tidegate_model::link::priority::Priority;
use tidegate_model::storage::StoreEvent;
use tidegate_model::time::{Mono, Now, Wall};

use super::central::Central;
use super::ledger::{Fault, Observed};
use super::{packs, pick};
use crate::links::{Plan, configured, has_idle, leftovers, prepare};
use tidegate_model::storage::fake::{FakeStore, State};

pub const SECOND: u64 = 1_000_000;
/// The longest commit that somebody waits for.
const COMMIT_MAX: u64 = 20_000;

enum Event {
    Dialed(u64),
    ToCentral(u64, Vec<u8>),
    ToLink(u64, Vec<u8>),
    Closed(u64),
    Looked(String, ProbeDepth),
    Commit,
}

struct Link {
    config: LinkConfig,
    uplink: Uplink,
    ports: Vec<(Priority, ConnId)>,
    wire: u64,
    is_open: bool,
}

pub struct World {
    pub now: u64,
    pub random: Jitter,
    pub broker: Broker,
    pub centrals: BTreeMap<String, Central>,
    /// One way over the uplink.
    pub latency: u64,
    /// What the connections of a link need beyond that towards the central broker, by its name in the list.
    pub lags: BTreeMap<String, u64>,

    pub observed: Observed,
    /// It befalls the next delivery that it can.
    pub fault: Option<Fault>,
    /// Each start and reload turns packing on or off at random.
    pub toggles_packs: bool,
    limits: Limits,
    store: FakeStore,
    links: Vec<Link>,
    /// Connections that work, and their hosts.
    wires: BTreeMap<u64, String>,
    cut_until: u64,
    events: BTreeMap<(u64, u64), Event>,
    number: u64,
}

impl World {
    pub fn new(seed: u64, limits: Limits, links: Vec<LinkConfig>) -> Self {
        let mut world = Self {
            now: SECOND,
            random: Jitter::new(seed),
            broker: Broker::new(limits.clone(), seed),
            centrals: ["a", "b", "c", "d"].map(|host| (host.to_owned(), Central::default())).into(),
            latency: 20_000,
            lags: BTreeMap::new(),

            observed: Observed::default(),
            fault: None,
            toggles_packs: false,
            limits,
            store: FakeStore::default(),
            links: Vec::new(),
            wires: BTreeMap::new(),
            cut_until: 0,
            events: BTreeMap::new(),
            number: 0,
        };
        world.start(links);
        world
    }

    pub fn at(&self) -> Now {
        Now { mono: Mono(self.now), wall: Wall(1_800_000_000_000 + self.now / 1000) }
    }

    /// A number that nothing else has.
    pub fn fresh(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    pub fn central(&mut self, host: &str) -> &mut Central {
        self.centrals.get_mut(host).unwrap()
    }

    pub fn configs(&self) -> Vec<LinkConfig> {
        self.links.iter().map(|link| link.config.clone()).collect()
    }

    /// The host to which the link for this central broker of the list is connected.
    pub fn host_in_use(&self, broker: &str) -> Option<&str> {
        let link = self.links.iter().find(|link| link.config.broker() == broker)?;
        self.wires.get(&link.wire).filter(|_| link.uplink.link.state() == LinkState::Up).map(String::as_str)
    }

    /// Times that a link has changed its central broker.
    pub fn moves(&self) -> u64 {
        let mut snapshot = LinkSnapshot::default();
        let of = |link: &Link| {
            link.uplink.link.report(&mut snapshot, self.at());
            snapshot.counters.fail_overs + snapshot.counters.returns
        };
        self.links.iter().map(of).sum()
    }

    fn plan(&mut self, after: u64, event: Event) {
        let key = (self.now + after, self.fresh());
        self.events.insert(key, event);
    }

    fn with_random_packs(&mut self, mut links: Vec<LinkConfig>) -> Vec<LinkConfig> {
        if self.toggles_packs {
            let pack = pick(&mut self.random, &[None, Some(0), Some(300), Some(10_000)]).map(packs::within);
            links.iter_mut().for_each(|link| link.pack.clone_from(&pack));
        }
        links
    }

    fn start(&mut self, links: Vec<LinkConfig>) {
        let (now, mut links) = (self.at(), self.with_random_packs(links));
        self.broker.set_id_run(self.number);
        prepare(&mut self.broker, &mut links, now);
        links.into_iter().for_each(|link| self.start_link(link));
    }

    fn start_link(&mut self, config: LinkConfig) {
        let mut uplink = Uplink::new(config.clone(), self.fresh());
        uplink.link.handle_attached();
        let ports =
            config.priorities().into_iter().map(|priority| (priority, ConnId(self.fresh()))).collect();
        self.links.push(Link { config, uplink, ports, wire: 0, is_open: false });
    }

    /// What `tidegate reload` does. Links end as if their process had been killed.
    pub fn reload(&mut self, new: &[LinkConfig]) {
        let new = &self.with_random_packs(new.to_vec())[..];
        let mut plan = Plan::new(&self.configs(), &[new, &leftovers(&self.broker, new)].concat());
        if plan.is_idle() {
            return;
        }
        let now = self.at();
        for link in self.links.extract_if(.., |link| plan.ending.contains(&link.config.name)) {
            link.ports.iter().for_each(|(_, conn)| drop(self.broker.handle(*conn, ClientCommand::Lost, now)));
        }
        plan.tell_broker(&mut self.broker, now);
        for link in &mut self.links {
            link.config = plan.links_of(std::slice::from_ref(&link.config.name)).remove(0);
            if plan.relisted.contains(&link.config.name) {
                link.uplink.relist(&link.config, now);
            }
        }
        plan.links_of(&plan.starting).into_iter().for_each(|config| self.start_link(config));
    }

    /// kill -9 and a start with these links. What the store has not synced is gone; what was written to a
    /// socket still arrives.
    pub fn restart(&mut self, links: Vec<LinkConfig>) {
        self.links.clear();
        self.observed = Observed::default();
        self.events.retain(|_, event| !matches!(event, Event::Commit | Event::Looked(..)));
        self.broker = Broker::new(self.limits.clone(), self.now);
        let recovered = self.store.restart();
        self.broker.restore(recovered, self.at()).expect("what was stored can be read");
        self.start(links);
    }

    pub fn back_up(&self) -> State {
        self.store.durable.clone()
    }

    /// The gateway starts from a backup. Nothing of its last run is on its way any more.
    pub fn restore(&mut self, backup: State) {
        self.cut(None, 0);
        self.store.restore(backup);
        self.restart(configured(&self.configs()));
    }

    /// The uplink, or one central broker, is offline for a while. What is on its way is lost.
    pub fn cut(&mut self, host: Option<&str>, micros: u64) {
        match host {
            Some(host) => self.central(host).dead_until = self.now.saturating_add(micros),
            None => self.cut_until = self.now + micros,
        }
        self.close_wires(host);
    }

    fn close_wires(&mut self, host: Option<&str>) {
        let over = self.wires.iter().filter(|(_, to)| host.is_none_or(|host| *to == host));
        for wire in over.map(|(wire, _)| *wire).collect::<Vec<_>>() {
            self.wires.remove(&wire);
            // The link goes on writing until it notices.
            let after = self.random.between(0, 4 * self.latency);
            self.plan(after, Event::Closed(wire));
        }
    }

    fn is_reached(&self, host: &str) -> bool {
        self.cut_until.max(self.centrals[host].dead_until) <= self.now
    }

    pub fn run(&mut self, micros: u64) {
        let until = self.now + micros;
        loop {
            self.turn();
            let event = self.events.first_key_value().map(|((at, _), _)| *at);
            let timers = self.links.iter().filter_map(|link| link.uplink.next_deadline());
            let timer = timers.chain(self.broker.next_deadline()).min().map(|at| at.0);
            let Some(at) = event.into_iter().chain(timer).min().filter(|at| *at <= until) else { break };
            self.now = self.now.max(at);
            let now = self.at();
            if event.is_some_and(|event| event <= self.now) {
                let (_, event) = self.events.pop_first().unwrap();
                self.handle(event);
                continue;
            }
            let due = self
                .links
                .iter_mut()
                .filter(|link| link.uplink.next_deadline().is_some_and(|at| at <= now.mono));
            due.for_each(|link| link.uplink.handle_timeout(now));
            self.broker.tick(now);
        }
        self.now = until;
        if has_idle(&self.broker, &self.configs(), |_| true) {
            self.reload(&configured(&self.configs()));
        }
    }

    /// Passes everything on until nobody has anything to say.
    fn turn(&mut self) {
        loop {
            let now = self.at();
            let batch = self.broker.take_batch(now);
            let is_urgent = self.broker.take_hurry() || batch.as_ref().is_some_and(|batch| batch.urgent);
            if is_urgent || batch.is_some() {
                batch.into_iter().for_each(|batch| self.store.submit(batch));
                let after = if is_urgent { self.random.between(500, COMMIT_MAX) } else { SECOND };
                self.plan(after, Event::Commit);
            }
            let mut effects = Vec::new();
            self.broker.take_effects(&mut effects);
            let mut is_quiet = effects.is_empty();
            for effect in effects {
                match effect {
                    Effect::Client(conn, event) => self.tell(conn, event),
                    Effect::Load(request) => {
                        self.broker.store_event(StoreEvent::Page(self.store.page(request)), now)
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
        let priority_of =
            |link: &Link| link.ports.iter().find(|(_, port)| *port == conn).map(|(priority, _)| *priority);
        let found = self.links.iter().enumerate().find_map(|(at, link)| Some((at, priority_of(link)?)));
        let Some((at, priority)) = found else { return };
        if let ClientEvent::Deliver(delivery) = &event
            && self.fault.take_if(|fault| fault.takes(delivery)).is_some()
        {
            let settle = delivery.id.map(|delivery| ClientCommand::Settle { delivery, accepted: true });
            return settle.into_iter().for_each(|settle| drop(self.broker.handle(conn, settle, now)));
        }
        if let Err(why) = self.links[at].uplink.handle_event(priority, event, now) {
            assert_eq!(
                why,
                Detached::Closed(CloseReason::Administrative),
                "only an operator detaches a link"
            );
            self.attach_anew(at);
        }
    }

    /// The broker has ended a session of the link, which drops its other ports too.
    fn attach_anew(&mut self, at: usize) {
        let now = self.at();
        self.links[at].uplink.link.handle_detached(now);
        for port in 0..self.links[at].ports.len() {
            let new = ConnId(self.fresh());
            let old = std::mem::replace(&mut self.links[at].ports[port].1, new);
            self.broker.handle(old, ClientCommand::Lost, now);
        }
        self.links[at].uplink.link.handle_attached();
    }

    fn pump(&mut self, at: usize) -> bool {
        let now = self.at();
        let mut is_quiet = self.change_connection(at);
        let (link, mut out) = (&mut self.links[at], BytesMut::new());
        if link.is_open {
            link.uplink.fill(&mut out, now);
            self.observed.written(&out);
        }
        while let Some((priority, command)) = link.uplink.link.poll_local() {
            let (_, conn) = link.ports.iter().find(|(of, _)| *of == priority).unwrap();
            self.broker.handle(*conn, command, now);
            is_quiet = false;
        }
        while link.uplink.link.poll_notice().is_some() {}
        let (wire, lag) = (link.wire, self.lags.get(link.config.broker()).copied().unwrap_or(0));
        if let Some(look) = link.uplink.link.poll_probe(now) {
            let name = link.config.name.clone();
            self.plan(4 * self.latency, Event::Looked(name, look));
        }
        if !out.is_empty() {
            self.plan(self.latency + lag, Event::ToCentral(wire, out.to_vec()));
        }
        is_quiet && out.is_empty()
    }

    fn change_connection(&mut self, at: usize) -> bool {
        let mut is_quiet = true;
        while let Some(wish) = self.links[at].uplink.poll_transport() {
            let wire = self.fresh();
            (self.links[at].wire, self.links[at].is_open, is_quiet) = (wire, false, false);
            if let Transport::Connect(index) = wish {
                let host = self.links[at].config.addresses[index].host.clone();
                if self.is_reached(&host) {
                    self.wires.insert(wire, host);
                }
                self.plan(2 * self.latency, Event::Dialed(wire));
            }
        }
        is_quiet
    }

    fn handle(&mut self, event: Event) {
        let now = self.at();
        match event {
            Event::Commit => {
                if let Some(receipt) = self.store.commit(usize::MAX) {
                    self.broker.store_event(StoreEvent::Committed(receipt), now);
                }
            }
            Event::ToCentral(wire, bytes) => {
                let Some(central) = self.wires.get(&wire).and_then(|host| self.centrals.get_mut(host)) else {
                    return;
                };
                let is_open = self.links.iter().any(|link| link.wire == wire);
                let answer = central.read(wire, is_open, &bytes);
                if !answer.is_empty() {
                    self.plan(self.latency, Event::ToLink(wire, answer));
                }
            }
            Event::Looked(name, look) => self.look(&name, look),
            Event::Dialed(wire) | Event::ToLink(wire, _) | Event::Closed(wire) => {
                if let Some(at) = self.links.iter().position(|link| link.wire == wire) {
                    self.on_wire(at, event);
                }
            }
        }
    }

    fn look(&mut self, name: &str, look: ProbeDepth) {
        let Some(at) = self.links.iter().position(|link| link.config.name == name) else { return };
        let (now, wire, host) = (self.at(), self.fresh(), self.links[at].config.addresses[0].host.clone());
        let (is_reached, is_unavailable) =
            (self.is_reached(&host), self.links[at].uplink.link.address() != 0);
        let (link, central) = (&mut self.links[at], self.centrals.get_mut(&host).unwrap());
        if is_reached
            && is_unavailable
            && look == ProbeDepth::Login
            && !central.log_in(&link.config.client_id, wire)
        {
            link.uplink.link.handle_home_forgot();
        }
        link.uplink.link.handle_probe((!is_reached).then(|| "refused".to_owned()), now);
    }

    fn on_wire(&mut self, at: usize, event: Event) {
        let (now, works) = (self.at(), self.wires.contains_key(&self.links[at].wire));
        let link = &mut self.links[at];
        match event {
            Event::Dialed(_) if works => {
                link.is_open = true;
                link.uplink.link.handle_connecting();
                link.uplink.handle_connected(Credentials::default(), now);
            }
            Event::Dialed(_) => link.uplink.link.handle_unreachable("refused".into(), now),
            Event::ToLink(_, bytes) if works => {
                self.observed.read(&bytes);
                link.uplink.handle_input(&mut BytesMut::from(&bytes[..]), now)
            }
            Event::Closed(_) if link.is_open => {
                link.is_open = false;
                link.uplink.handle_lost("the connection broke".into(), now);
            }
            _ => {}
        }
    }
}
