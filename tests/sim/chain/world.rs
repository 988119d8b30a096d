//! The machines of a run, and the loop that tells the model what their clients see.

use std::collections::BTreeMap;

use tidegate_bridge::status::LinkState;

use super::ages::{self, FirstSends};
use super::control_room::Order;
use super::flow::Flow;
use super::ledgers::Ledgers;
use super::model::{Excuses, Kind, Loss, Model};
use super::no_room::{self, NoRoom};
use super::reports::Reports;
use super::setpoints::ReplayPause;
use super::setup::{Bridge, Setup, Unpacker};
use super::waits::Wait;
use crate::kit::client::{Client, Seen};
use crate::kit::gateway::{self, Clock, Gateway};
use crate::kit::mqtt::Publish;
use crate::kit::net::interfaces::{Handover, WIFI};
use crate::kit::net::{Host, Net, THIN};
use crate::kit::scripted::{Outcome, Scripted};
use crate::kit::{CheckResult, Random, SECOND, Tally, trace};

/// Steps at one instant after which somebody's deadline counts as stuck.
const STEPS_AT_ONCE_MAX: usize = 10_000;
/// The default of `subscriber_wait`, which the unpacker has.
const SUBSCRIBER_WAIT: u64 = 600 * SECOND;

/// Seeds of `seeds.txt` that failed before sites drew budgets. They stay the runs that they were.
const SEEDS_BEFORE_BUDGETS: [u64; 8] = [108, 174, 203, 297, 1064, 1079, 1177, 1492];

/// What a client is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Publishes at a site.
    Device(usize),
    /// Gets the commands for a site.
    Actuator(usize),
    /// Gets them too, and has room for those that exceed the actuator's queue.
    Recorder(usize),
    /// Sends commands to the valve of its site.
    Controller(usize),
    /// Sleeps, and gets the controller's commands.
    Valve(usize),
    /// Gets the delivery reports of its site.
    Clerk(usize),
    /// Sends commands with a deadline in the datacenter.
    Dispatcher,
    /// Gets the dispatcher's commands, and comes and goes.
    Battery(usize),
    /// Publishes commands in the datacenter.
    Commander,
    /// Publishes retained setpoints in the datacenter.
    Planner,
    /// Gets the messages of all sites at a central broker.
    Consumer(Host),
    /// Has a session at the unpacker, and reads it only at the end.
    Auditor,
    /// Gets the pictures at the unpacker, through a queue that is smaller than each of them.
    Display,
    /// Reads something for a check.
    Reader,
}

/// What changes at a site during a run.
pub struct Site {
    pub bridge: Bridge,
    /// The excuses of messages that are sent during a reload, and when that ends.
    pub changing: (Excuses, u64),
    /// Earlier lists of `exclude` that may still be in force.
    pub old_excludes: Vec<Vec<&'static str>>,
    /// Each list that was ever set.
    pub all_excludes: Vec<Vec<&'static str>>,
    /// Until then the bridge may still queue the retained event, after its filter was taken out.
    pub resends_event_until: u64,
    pub replay_pause: ReplayPause,
    pub no_room: NoRoom,
    pub backed_up_at: Option<u64>,
    /// The client IDs that its bridge had then.
    pub backed_up_sessions: Vec<String>,
    pub is_restoring: bool,
    pub was_restored: bool,
    /// A reload has replaced one `url` by a list of brokers, or the reverse.
    pub had_two_sessions: bool,
    /// That happened in an outage, so the old session has older setpoints than the new one.
    pub changed_session_offline: bool,
    /// A restore has forgotten the old session, and the new one may lack its subscription for so much more
    /// connected time.
    pub unknown_session_left: Option<u64>,
    /// When `pack` without receipts was last turned off, with an unpacker beside the central broker.
    pub packed_until: Option<u64>,
    /// When a reload last found or made a list of brokers.
    pub list_changed_at: Option<u64>,
    /// When its last process ended.
    pub ended_at: u64,
    /// QoS 0 messages of this connection that no later acknowledgement has confirmed.
    pub unconfirmed: Vec<usize>,
    /// The bytes of messages that it may still send over its SIM. `None`: any number.
    pub metered_bytes_left: Option<u64>,
}

pub struct World {
    pub setup: Setup,
    pub random: Random,
    /// For choices that must leave the draws of the committed seeds as they are.
    pub later: Random,
    pub net: Net,
    /// The sites, in their order, and then the machines of the datacenter.
    pub gateways: Vec<Gateway>,
    pub scripted: Vec<Scripted>,
    pub clients: BTreeMap<Role, Client>,
    pub sites: Vec<Site>,
    pub model: Model,
    pub ledgers: Ledgers,
    pub reports: Reports,
    pub orders: Vec<Order>,
    /// Whether the date of the gateway that gets the orders has ever been ahead.
    pub was_date_ahead: bool,
    pub first_sends: FirstSends,
    pub flow: Option<Flow>,
    pub tally: Tally,
    /// What the [`Role::Reader`] has got.
    pub read: Vec<Publish>,
    /// By client ID, the bridges that have seen subscribers before the first fault, at any broker.
    pub waits: BTreeMap<String, Wait>,
    pub is_warming_up: bool,
    /// When the store of the unpacker was last replaced.
    pub store_replaced_at: Option<u64>,
    /// When a scripted broker first forgot its sessions.
    pub forgot_at: Option<u64>,
    /// When a bridge last held messages for the clock while the world came to rest.
    pub awaited_clock_at: u64,
    /// Whether a restart of a scripted broker ends the consumer's session, while it keeps those of bridges.
    pub has_clean_consumer: bool,
    /// Whether a consumer has ever lost its session.
    pub was_unsubscribed: bool,
}

impl World {
    pub fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let mut later = Random(seed ^ (16 << 32));
        let mut setup = Setup::draw(&mut random, &mut later);
        setup.draw_nats(&mut Random(seed ^ (19 << 32)));
        if !SEEDS_BEFORE_BUDGETS.contains(&seed) {
            setup.draw_budgets(&mut Random(seed ^ (52 << 32)));
        }
        if ages::may_be_drawn(seed) {
            setup.draw_age_limits(&mut Random(seed ^ (91 << 32)));
        }
        if no_room::may_be_drawn(seed) {
            setup.draw_lack_of_room(&mut Random(seed ^ (31 << 32)));
        }
        setup.draw_links(seed);
        setup.draw_reports(seed);
        let has_clean_consumer = !SEEDS_BEFORE_BUDGETS.contains(&seed) && Random(seed ^ (77 << 32)).one_in(2);
        let flow = Flow::draw(seed, &setup);
        Self { has_clean_consumer, flow, ..Self::with(setup, random, later) }
    }

    pub fn with(setup: Setup, random: Random, later: Random) -> Self {
        let mut world = Self {
            setup: setup.clone(),
            random,
            later,
            net: Net::default(),
            gateways: Vec::new(),
            scripted: Vec::new(),
            clients: BTreeMap::new(),
            sites: Vec::new(),
            model: Model::default(),
            ledgers: Ledgers::default(),
            reports: Reports::default(),
            orders: Vec::new(),
            was_date_ahead: false,
            first_sends: FirstSends::default(),
            flow: None,
            tally: Tally::default(),
            read: Vec::new(),
            waits: BTreeMap::new(),
            is_warming_up: true,
            store_replaced_at: None,
            forgot_at: None,
            awaited_clock_at: 0,
            has_clean_consumer: false,
            was_unsubscribed: false,
        };
        let is_checked = setup.sites.iter().any(|site| site.age_max.is_some() || site.links.is_some());
        world.net.encoded = is_checked.then(Vec::new);
        for index in 0..setup.sites.len() {
            world.add_site(index);
        }
        for host in setup.brokers.iter().copied() {
            match setup.behaviour {
                Some(behaviour) => world.scripted.push(Scripted::new(host, behaviour)),
                None => world.add_gateway(host, "# defaults", Clock::Battery),
            }
            let consumer = Client::new("consumer", "consumer", host, world.version_of(host));
            world.clients.insert(Role::Consumer(host), consumer.persistent().subscribed("sites/#"));
        }
        if let Some(recipe) = setup.unpacker {
            world.add_gateway("unpacker", &setup.unpacker_config(recipe), Clock::Battery);
            let auditor =
                Client::new("auditor", "consumer", "unpacker", 5).persistent().subscribed("sites/#");
            world.clients.insert(Role::Auditor, auditor);
        }
        if setup.has_display {
            let display = Client::new("display", "consumer", "unpacker", 5).persistent();
            world.clients.insert(Role::Display, display.subscribed("sites/+/sensors/picture"));
        }
        let first_hop = setup.first_hop();
        let commander = Client::new("commander", "consumer", first_hop, world.version_of(first_hop));
        world.clients.insert(Role::Commander, commander);
        world
    }

    fn add_site(&mut self, index: usize) {
        let site = self.setup.sites[index].clone();
        let bridge = self.setup.draw_bridge(&mut self.random);
        for feature in self.setup.features(&site, &bridge) {
            self.tally.count(feature, 1);
        }
        self.net.add_uplink(site.host, site.shape);
        if let Some(links) = site.links {
            self.net.set_route(site.host, WIFI, Handover::Stay);
            self.net.set_wifi_free(site.host, links.is_priced);
        }
        if let Some(secs) = site.nat {
            self.net.add_nat(site.host, secs * SECOND);
        }
        self.add_gateway(site.host, &self.setup.gateway_config(index, &bridge), site.clock);
        let local = |id| Client::new(id, site.host, site.host, 5);
        self.clients.insert(Role::Device(index), local("device"));
        let of_commands = |id| local(id).persistent().subscribed(&format!("commands/{index}/#"));
        self.clients.insert(Role::Actuator(index), of_commands("actuator"));
        if site.has_inbox_bytes_max {
            self.clients.insert(Role::Recorder(index), of_commands("recorder"));
        }
        if site.has_reports {
            self.add_report_clients(index);
        }
        self.sites.push(Site {
            bridge,
            changing: Default::default(),
            old_excludes: Vec::new(),
            all_excludes: Vec::new(),
            resends_event_until: 0,
            replay_pause: ReplayPause::default(),
            no_room: NoRoom::default(),
            backed_up_at: None,
            backed_up_sessions: Vec::new(),
            is_restoring: false,
            was_restored: false,
            had_two_sessions: false,
            changed_session_offline: false,
            unknown_session_left: None,
            packed_until: None,
            list_changed_at: None,
            ended_at: 0,
            unconfirmed: Vec::new(),
            metered_bytes_left: self.metered_bytes_max(index),
        });
    }

    fn add_gateway(&mut self, host: Host, config: &str, clock: Clock) {
        trace(0, host, format_args!("is configured:\n{config}"));
        self.gateways.push(Gateway::new(host, gateway::load(config), clock, Random(self.random.number())));
    }

    /// The version of MQTT in which a client speaks to `host`.
    pub fn version_of(&self, host: Host) -> u8 {
        self.scripted.iter().find(|broker| broker.host == host).map_or(5, |broker| broker.behaviour.version)
    }

    /// Has a new message published, and returns its number.
    pub fn publish(&mut self, site: usize, kind: Kind, variant: u64) -> usize {
        let picture_bytes =
            2_000 + self.random.below(if self.setup.sites[site].shape == THIN { 6_000 } else { 60_000 });
        let (number, mut message) = self.model.create(site, kind, variant, picture_bytes as usize);
        if let Some(flow) = &self.flow
            && kind == Kind::Command
        {
            flow.copy_into(&mut message, site);
        }
        let role = if kind == Kind::Command { Role::Commander } else { Role::Device(site) };
        self.clients.get_mut(&role).unwrap().publish(number, message);
        number as usize
    }

    pub fn run(&mut self, micros: u64) -> CheckResult {
        let until = self.net.now + micros;
        let mut steps_at_once = 0;
        self.step(true)?;
        loop {
            let gateways = self.gateways.iter().map(Gateway::next_deadline);
            let all = gateways.chain(self.scripted.iter().map(Scripted::next_deadline));
            let next = all
                .chain(self.clients.values().map(Client::next_deadline))
                .fold(self.net.next_arrival(), u64::min);
            if next > until {
                return self.advance_to(until);
            }
            steps_at_once = if next > self.net.now { 0 } else { steps_at_once + 1 };
            if steps_at_once > STEPS_AT_ONCE_MAX {
                let stuck = self.gateways.iter().find(|gateway| gateway.next_deadline() <= next);
                return Err(format!(
                    "spinning: a deadline of {:?} stays due",
                    stuck.map(|gateway| gateway.host)
                ));
            }
            self.advance_to(self.net.now.max(next))?;
            self.step(false)?;
        }
    }

    fn advance_to(&mut self, time: u64) -> CheckResult {
        self.read_clocks();
        if time / SECOND > self.net.now / SECOND {
            self.read_ledgers()?;
        }
        if self.was_unsubscribed {
            self.advance_waits(time - self.net.now);
        }
        self.advance_unknown_sessions(time - self.net.now);
        self.net.now = time;
        Ok(())
    }

    fn advance_waits(&mut self, micros: u64) {
        let processes = self.gateways.iter().filter_map(|gateway| gateway.process.as_ref());
        for driver in processes.flat_map(|process| &process.links) {
            if driver.uplink.link.state() == LinkState::Up
                && let Some(wait) = self.waits.get_mut(&driver.config.client_id)
            {
                wait.on_connected(micros);
            }
        }
        self.excuse_discards();
    }

    fn step(&mut self, wakes_all: bool) -> CheckResult {
        let woken = self.net.take_woken();
        let now = self.net.now;
        let is_due = |host: Host, deadline: u64| wakes_all || deadline <= now || woken.contains(host);
        for index in 0..self.gateways.len() {
            if is_due(self.gateways[index].host, self.gateways[index].next_deadline()) {
                self.gateways[index].step(&mut self.net);
                self.check_first_sends()?;
                for last in &std::mem::take(&mut self.gateways[index].last_counters) {
                    self.enter(index, last)?;
                    self.on_end(index);
                }
            }
        }
        for index in 0..self.scripted.len() {
            let broker = &mut self.scripted[index];
            if is_due(broker.host, broker.next_deadline()) {
                broker.step(&mut self.net);
                let host = broker.host;
                for (client, has_session) in std::mem::take(&mut broker.logins) {
                    if let Some(wait) = self.waits.get_mut(&client) {
                        wait.on_login(host, has_session);
                    }
                }
                let outcomes = std::mem::take(&mut broker.outcomes);
                for (sender, publish, outcome) in outcomes {
                    self.on_outcome(host, &sender, &publish, &outcome)
                }
            }
        }
        let mut all_seen = Vec::new();
        for (role, client) in self.clients.iter_mut().filter(|(_, one)| is_due(one.host, one.next_deadline()))
        {
            client.step(&mut self.net);
            all_seen.extend(client.take_seen().into_iter().map(|seen| (*role, seen)));
        }
        all_seen.into_iter().try_for_each(|(role, seen)| self.on_seen(role, seen))
    }

    fn on_seen(&mut self, role: Role, seen: Seen) -> CheckResult {
        let now = self.net.now;
        if let Seen::Message(publish) = &seen {
            trace(now, "client", format_args!("{role:?} gets {}", describe(&self.model, publish)));
        }
        self.follow_reports(role, &seen)?;
        match (role, seen) {
            (Role::Planner | Role::Controller(_) | Role::Valve(_) | Role::Clerk(_), _) => {}
            (Role::Dispatcher | Role::Battery(_), seen) => self.follow_orders(&seen)?,
            (_, Seen::Sent(number)) => self.on_sent(number as usize),
            (_, Seen::Answered(number, reason)) => self.on_answer(role, number as usize, reason),
            (Role::Device(site), Seen::Disconnected) => self.sites[site].unconfirmed.clear(),
            (_, Seen::Disconnected) => {}
            (Role::Reader, Seen::Message(publish)) => self.read.push(publish),
            (Role::Auditor, Seen::Message(publish)) => self.model.audit(&publish)?,
            (Role::Consumer(host), Seen::Message(publish)) => {
                // A scripted broker tells what it takes, also while its consumer is not subscribed.
                if self.scripted.is_empty() {
                    self.excuse_replaced_change(&publish);
                    self.excuse_restored_value(&publish);
                }
                self.feed_flow(&publish);
                self.model.arrive(host, &publish, now)?;
            }
            (Role::Display, Seen::Message(_)) => self.tally.count(no_room::PICTURES_DISPLAYED, 1),
            (Role::Recorder(_), Seen::Message(publish)) if !no_room::is_oversize(&publish) => {}
            (Role::Actuator(_), Seen::Message(publish)) if no_room::is_oversize(&publish) => {
                return Err(format!("too large: {role:?} has got a message above its bytes_max"));
            }
            (_, Seen::Message(publish)) => self.on_command(&publish)?,
        }
        Ok(())
    }

    fn on_command(&mut self, publish: &Publish) -> CheckResult {
        let command = self.model.identify(&publish.payload).map(|number| &self.model.messages[number]);
        if let Some(command) = command.filter(|command| command.excuses.loss == Some(Loss::InUnknownSession))
        {
            self.sites[command.site].unknown_session_left = None;
        }
        self.count_copied_mark(publish);
        self.model.arrive("actuator", publish, self.net.now)
    }

    fn on_sent(&mut self, number: usize) {
        let message = &self.model.messages[number];
        let exclusion = self.exclusion_of(message.site, &message.topic.clone());
        let message = &mut self.model.messages[number];
        let site = &mut self.sites[message.site];
        let keep_qos0 = self.setup.sites[message.site].keep_qos0;
        let changing = if self.net.now < site.changing.1 { site.changing.0 } else { Excuses::default() };
        let is_command = message.kind == Kind::Command;
        let is_qos0 = message.kind == Kind::Qos0;
        message.exclusion = exclusion;
        message.sent_at = Some(self.net.now);
        // forwarding.md: order is kept, except with `live_first`.
        // several-brokers.md: commands may overtake while the bridge changes its session.
        message.excuses.order |=
            if is_command { site.had_two_sessions } else { changing.order || site.bridge.live_first };
        message.excuses.repeat |= changing.repeat || site.bridge.pack.is_none() || is_qos0 && !keep_qos0;
        // packs-details.md: a resent retained value has a new ID.
        message.excuses.repeat |= message.kind == Kind::Event && self.net.now < site.resends_event_until;
        // backup.md: a restored gateway does not know the sessions that it had after the backup.
        if is_command && site.unknown_session_left.is_some() {
            message.excuse_loss(Loss::InUnknownSession);
        }
        site.unconfirmed.extend((is_qos0 && keep_qos0).then_some(number));
    }

    fn on_answer(&mut self, role: Role, number: usize, reason: u8) {
        let message = &self.model.messages[number];
        trace(
            self.net.now,
            "client",
            format_args!("{role:?} has {reason:#x} for {number} on {}", message.topic),
        );
        // The commander is told when the gateway has no session at the broker.
        if reason >= 0x80 || role == Role::Commander && reason != 0 {
            return;
        }
        // An acknowledgement shows that the gateway has read what was sent before.
        let unconfirmed = &mut self.sites[message.site].unconfirmed;
        let before: Vec<usize> =
            unconfirmed.extract_if(.., |qos0| role != Role::Commander && *qos0 < number).collect();
        for number in before.into_iter().chain([number]) {
            self.model.messages[number].acknowledged_at = Some(self.net.now);
        }
    }

    /// Notes what a scripted broker has done with a message, and whether that allows loss or overtaking.
    fn on_outcome(&mut self, broker: Host, sender: &str, publish: &Publish, outcome: &Outcome) {
        let now = self.net.now;
        trace(now, broker, format_args!("{} from {sender}: {outcome:?}", describe(&self.model, publish)));
        let is_next_hop = |client: &String| match publish.topic.split('/').collect::<Vec<_>>()[..] {
            ["commands", site, _] => client.starts_with(&format!("gateway-{site}")),
            [.., "pack"] => client == "unpacker",
            _ => client == "consumer",
        };
        let (is_lost, has_no_subscriber) = match outcome {
            Outcome::Accepted { receivers, has_reason_code: true } if receivers.is_empty() => (false, true),
            Outcome::Accepted { receivers, .. } => (!receivers.iter().any(is_next_hop), false),
            Outcome::Lost(client) => (is_next_hop(client), false),
            Outcome::Rejected => (false, false),
        };
        let is_accepted = matches!(outcome, Outcome::Accepted { .. }) && !has_no_subscriber;
        self.follow_wait(broker, sender, publish, outcome);
        if matches!(outcome, Outcome::Rejected)
            && publish.payload.is_empty()
            && let Some(deletion) = self.model.change_of(&publish.topic, &[])
        {
            self.model.rejected_deletions.insert(publish.topic.clone(), deletion);
        }
        if sender == "unpacker" && matches!(outcome, Outcome::Accepted { .. }) {
            self.excuse_replaced_change(publish);
            self.excuse_restored_value(publish);
        }
        let (numbers, retained) = self.model.contents(publish);
        // packs.md, "Receipts": whatever the broker does to such a pack excuses nothing.
        if self.setup.receipts && publish.topic.ends_with("/pack") {
            for number in numbers {
                self.model.messages[number].has_crossed |= is_accepted;
            }
            return self.tally.count("packs with receipts lost", u64::from(is_lost));
        }
        if is_lost {
            self.model.excuse_changes(retained);
        }
        for number in numbers {
            let message = &mut self.model.messages[number];
            message.has_crossed |= is_accepted;
            message.rejections += u32::from(matches!(outcome, Outcome::Rejected));
            message.no_subscriber = message.no_subscriber.max(has_no_subscriber.then_some(false));
            if is_lost {
                message.is_lost_by_broker = true;
                message.excuse_loss(Loss::LostByBroker);
            }
            // forwarding.md, "Dead letters": others go on while the central broker rejects a message.
            message.excuses.order |= is_lost || message.was_rejected();
        }
    }

    fn follow_wait(&mut self, broker: Host, sender: &str, publish: &Publish, outcome: &Outcome) {
        if let Some(wait) = self.waits.get_mut(sender) {
            wait.on_publish(broker, self.net.now);
        }
        let is_forwarded = publish.topic.starts_with("sites/") && !publish.topic.contains("/pack/");
        let is_routed = match outcome {
            _ if !is_forwarded => return,
            Outcome::Accepted { receivers, has_reason_code: true } => !receivers.is_empty(),
            // A pack that the broker has acknowledged and dropped.
            Outcome::Lost(_) if !sender.is_empty() => true,
            _ => return,
        };
        match self.waits.get_mut(sender) {
            Some(wait) if is_routed => wait.on_routed(),
            Some(wait) => wait.on_unrouted(publish),
            None if !is_routed => self.excuse_discard(publish),
            None if self.is_warming_up => {
                let site = self.setup.sites.iter().find(|site| sender.starts_with(site.host));
                let mut wait = Wait::new(site.map_or(SUBSCRIBER_WAIT, |site| site.subscriber_wait()));
                wait.on_publish(broker, self.net.now);
                self.waits.insert(sender.to_owned(), wait);
            }
            None => {}
        }
        self.excuse_discards();
    }

    fn excuse_discards(&mut self) {
        while let Some(publish) = self.waits.values_mut().find_map(Wait::poll_discard) {
            self.excuse_discard(&publish);
        }
    }

    /// The bridge may have taken the 0x10 for this PUBLISH as an acknowledgement.
    fn excuse_discard(&mut self, publish: &Publish) {
        if self.setup.receipts && publish.topic.ends_with("/pack") {
            return;
        }
        let (numbers, retained) = self.model.contents(publish);
        self.model.excuse_changes(retained);
        for number in numbers {
            self.model.messages[number].no_subscriber = Some(true);
            self.model.messages[number].excuses.order = true;
        }
    }

    /// The first hop is a real gateway, which does not tell the model what it has taken.
    pub fn is_first_hop_real(&self) -> bool {
        self.setup.behaviour.is_none() || self.setup.unpacker == Some(Unpacker::Central)
    }
}

/// For the trace.
fn describe<'a>(model: &'a Model, publish: &'a Publish) -> impl std::fmt::Display + 'a {
    struct Lazy<'a>(&'a Model, &'a Publish);
    impl std::fmt::Display for Lazy<'_> {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            let retain = if self.1.retain { " retained" } else { "" };
            write!(f, "{:?} on {}{retain}", self.0.contents(self.1).0, self.1.topic)
        }
    }
    Lazy(model, publish)
}
