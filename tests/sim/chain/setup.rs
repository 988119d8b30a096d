//! What a seed draws before a run: the machines, their behaviour, and the features of each bridge.

use super::links::Links;
use super::no_room::{DISPLAY_BYTES, INBOX_BYTES};
use super::{control_room, reports};
use crate::kit::gateway::Clock;
use crate::kit::net::{Host, LTE, SAT, Shape, THIN};
use crate::kit::scripted::{Behaviour, Protocol, Rejection};
use crate::kit::{Random, SECOND};

/// The recipes of `docs/unpacker.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unpacker {
    /// Gateways connect to it, and it forwards to the central broker.
    Central,
    /// It takes packs from the central broker, and publishes their messages back.
    Beside,
}

#[derive(Clone, Debug)]
pub struct Setup {
    /// Of the central brokers. `None`: they are real gateways.
    pub behaviour: Option<Behaviour>,
    pub brokers: Vec<Host>,
    pub unpacker: Option<Unpacker>,
    pub sites: Vec<SiteSetup>,
    /// Every bridge that packs has `receipts`.
    pub receipts: bool,
    /// The unpacker has a subscriber of pictures whose queue is smaller than any picture.
    pub has_display: bool,
}

/// What stays the same for a site through a run.
#[derive(Clone, Debug)]
pub struct SiteSetup {
    pub host: Host,
    pub shape: Shape,
    pub clock: Clock,
    pub keep_qos0: bool,
    /// In seconds. `None`: the default.
    pub subscriber_wait: Option<u64>,
    /// The overflow policy of the bridge's queues, if they are bounded.
    pub overflow: Option<&'static str>,
    /// The queue of the device that gets commands holds only a few.
    pub has_small_inbox: bool,
    pub on_demand: bool,
    /// The timeout of a NAT on its uplink, in seconds. Its bridge has `keep_alive = "auto"`.
    pub nat: Option<u64>,
    /// In MB. The traffic of a run exceeds a day's share of the smaller ones.
    pub budget: Option<u64>,
    /// The age limit of all queues but that for commands, in seconds. The longer outages exceed it.
    pub age_max: Option<u64>,
    /// Its `retained_messages_max`, which a run reaches.
    pub retained_max: Option<u64>,
    /// The queue of the device that gets commands has a `bytes_max`, which some commands exceed.
    pub has_inbox_bytes_max: bool,
    /// It has delivery reports, and a device that sleeps.
    pub has_reports: bool,
    /// It has commands with a deadline, and `[presence]`.
    pub has_control_room: bool,
    /// Set if it changes between a Wi-Fi and a SIM.
    pub links: Option<Links>,
}

/// How a bridge uses the central brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Brokers {
    One,
    Failover,
    /// With the weight of the second.
    Sharded(u8),
}

/// The features of a bridge that a reload changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bridge {
    pub brokers: Brokers,
    /// `within` in seconds, and `bytes_max`.
    pub pack: Option<(u64, u64)>,
    pub priorities: bool,
    pub live_first: bool,
    pub window: Option<u64>,
    pub rate_max: Option<u64>,
    pub bytes_per_second_max: Option<u64>,
    pub exclude: Vec<&'static str>,
    /// Keys of the bridge that the model need not know.
    pub keys: Vec<&'static str>,
    /// The same of its `out` rules.
    pub rule_keys: Vec<&'static str>,
}

/// `messages_max` of a bridge whose queues are bounded.
pub const BOUNDED_MESSAGES: u64 = 150;
const KEYS: [&str; 5] = [
    "inbound_window = 3",
    "protocol = 4",
    "mark_path = false",
    "keep_alive = \"15s\"",
    "state_at = \"both\"",
];
const RULE_KEYS: [&str; 3] = ["id_property = \"id\"", "time_property = \"time\"", "time_field = \"time\""];
/// A short backoff, so that a pause is not mistaken for a bridge that stays slow.
const BACKOFF: &str = "backoff_max = \"10s\"";

fn maybe<T: Copy>(random: &mut Random, one_in: u64, of: &[T]) -> Option<T> {
    random.one_in(one_in).then(|| *random.pick(of))
}

impl Setup {
    /// `later` draws what was added after the first seeds were committed.
    pub fn draw(random: &mut Random, later: &mut Random) -> Self {
        let unpacker = maybe(random, 2, &[Unpacker::Central, Unpacker::Beside, Unpacker::Beside]);
        let mut behaviour = (!random.one_in(4)).then(|| behaviour(random, unpacker.is_some()));
        let receipts = later.one_in(2);
        if receipts && unpacker == Some(Unpacker::Beside) {
            // That recipe cannot log in with MQTT 3.1.1, and the gateways would keep their messages for ever.
            if let Some(behaviour) = &mut behaviour {
                behaviour.version = 5;
            }
        }
        let brokers = if unpacker.is_none() && random.one_in(2) { vec!["a", "b"] } else { vec!["a"] };
        let hosts = &["gateway-0", "gateway-1"][..1 + usize::from(random.one_in(3))];
        Self {
            behaviour,
            brokers,
            unpacker,
            receipts,
            has_display: false,
            sites: hosts.iter().map(|host| SiteSetup::draw(host, random)).collect(),
        }
    }

    pub fn draw_nats(&mut self, random: &mut Random) {
        if self.protocol() != Protocol::Stomp {
            for site in &mut self.sites {
                site.nat = maybe(random, 5, &[40, 120, 300]);
            }
        }
    }

    /// Gives some sites a budget. `random` is a stream of its own, so the others stay as they are.
    pub fn draw_budgets(&mut self, random: &mut Random) {
        for site in &mut self.sites {
            site.budget = maybe(random, 5, &[3, 12, 50]);
        }
    }

    /// Gives some sites an age limit. `random` is a stream of its own.
    pub fn draw_age_limits(&mut self, random: &mut Random) {
        for site in &mut self.sites {
            site.age_max = maybe(random, 4, &[15, 25, 60]);
        }
    }

    /// What the gateways connect to first.
    pub fn first_hop(&self) -> Host {
        if self.unpacker == Some(Unpacker::Central) { "unpacker" } else { "a" }
    }

    pub fn protocol(&self) -> Protocol {
        self.behaviour.map_or(Protocol::Mqtt, |behaviour| behaviour.protocol)
    }

    pub fn draw_bridge(&self, random: &mut Random) -> Bridge {
        let is_mqtt = self.protocol() == Protocol::Mqtt;
        let lists =
            [Brokers::One, Brokers::Failover, Brokers::Failover, Brokers::Sharded(1), Brokers::Sharded(3)];
        let pack = (*random.pick(&[0, 0, 2, 10]), *random.pick(&[1_024, 4_096, 32_768]));
        let keys: Vec<&str> = KEYS.into_iter().filter(|_| is_mqtt && random.one_in(6)).collect();
        let is_valid = |key: &&str| !key.contains("_property") || !keys.contains(&"protocol = 4");
        Bridge {
            brokers: if self.brokers.len() > 1 { *random.pick(&lists) } else { Brokers::One },
            pack: (self.unpacker.is_some() && !random.one_in(8)).then_some(pack),
            priorities: random.one_in(2),
            live_first: random.one_in(4),
            window: maybe(random, 4, &[4, 30]),
            rate_max: maybe(random, 6, &[10, 50]),
            bytes_per_second_max: maybe(random, 8, &[4_000, 50_000]),
            exclude: Vec::new(),
            rule_keys: RULE_KEYS.into_iter().filter(is_valid).filter(|_| random.one_in(5)).collect(),
            keys,
        }
    }

    /// The file of the site with this index.
    pub fn gateway_config(&self, index: usize, bridge: &Bridge) -> String {
        let site = &self.sites[index];
        let mut lines = Vec::from_iter(site.age_max.map(|secs| format!("[queue]\nage_max = \"{secs}s\"")));
        lines.extend(site.retained_max.map(|count| format!("[limits]\nretained_messages_max = {count}")));
        let mut bound = |client, messages, overflow| {
            lines.push(format!(
                "[[queue_rule]]\nclient = \"{client}\"\nmessages_max = {messages}\noverflow = \"{overflow}\""
            ));
        };
        if let Some(overflow) = site.overflow {
            bound("$bridge/*", BOUNDED_MESSAGES, overflow);
        }
        if site.has_small_inbox {
            bound("actuator", 5, "reject");
        } else {
            lines.push("[[queue_rule]]\nclient = \"actuator\"".to_owned());
        }
        lines.push("age_max = \"never\"".to_owned());
        if site.has_inbox_bytes_max {
            lines.push(format!("bytes_max = {INBOX_BYTES}"));
            lines.push("[[queue_rule]]\nclient = \"recorder\"\nage_max = \"never\"".to_owned());
        }
        lines.push(format!("[[bridge]]\nname = \"datacenter\"\nclient_id = \"{}\"\n{BACKOFF}", site.host));
        lines.push(self.addresses(bridge.brokers));
        let keys = bridge.keys.iter().filter(|key| site.nat.is_none() || !key.starts_with("keep_alive"));
        let keys = keys.filter(|key| !site.has_control_room || **key != "protocol = 4");
        lines.extend(keys.map(|key| (*key).to_owned()));
        lines.extend(site.nat.map(|_| "keep_alive = \"auto\"".to_owned()));
        // The inbound window is larger than the small queue, and smaller than the central broker's window.
        let has_window = bridge.keys.iter().any(|key| key.starts_with("inbound_window"));
        if site.has_small_inbox && !has_window && self.protocol() == Protocol::Mqtt {
            lines.push("inbound_window = 12".to_owned());
        }
        lines.push(format!("live_first = {}", bridge.live_first));
        if !bridge.exclude.is_empty() {
            lines.push(format!("exclude = {:?}", bridge.exclude));
        }
        let prices = site.links.map(|links| links.budget_keys()).unwrap_or_default();
        lines
            .extend(site.budget.map(|megabytes| format!("budget = {{ bytes = \"{megabytes}MB\"{prices} }}")));
        let numbers = [
            ("window", bridge.window),
            ("rate_max", bridge.rate_max),
            ("bytes_per_second_max", bridge.bytes_per_second_max),
        ];
        lines.extend(numbers.into_iter().filter_map(|(key, value)| Some(format!("{key} = {}", value?))));
        lines.extend(bridge.pack.map(|(within, bytes)| {
            format!(
                "pack = {{ topic = \"sites/{index}/pack\", within = \"{within}s\", bytes_max = {bytes}, receipts = {} }}", self.receipts
            )
        }));
        if self.protocol() == Protocol::Mqtt {
            lines.extend(site.subscriber_wait.map(|seconds| format!("subscriber_wait = \"{seconds}s\"")));
            lines.push(format!("state_topic = \"gateways/{index}/online\""));
            lines.push(format!(
                "[[bridge.in]]\nfilter = \"commands/{index}/#\"\non_demand = {}",
                site.on_demand
            ));
            lines.push(format!("[[bridge.in]]\nfilter = \"setpoints/{index}/#\""));
        }
        lines.extend(self.out_rules(index, bridge));
        lines.extend(site.has_control_room.then(|| control_room::CONFIG.to_owned()));
        lines.extend(site.has_reports.then(|| reports::CONFIG.to_owned()));
        lines.join("\n")
    }

    fn addresses(&self, brokers: Brokers) -> String {
        let scheme = format!("{:?}", self.protocol()).to_lowercase();
        match brokers {
            Brokers::One => format!("url = \"{scheme}://{}\"", self.first_hop()),
            Brokers::Failover => format!("urls = [\"{scheme}://a\", \"{scheme}://b\"]"),
            Brokers::Sharded(weight) => format!(
                "upstream = [{{ name = \"a\", url = \"{scheme}://a\" }}, {{ name = \"b\", url = \"{scheme}://b\", weight = {weight} }}]"
            ),
        }
    }

    fn out_rules(&self, index: usize, bridge: &Bridge) -> [String; 5] {
        let prefix = match self.protocol() {
            Protocol::Mqtt => format!("sites/{index}/"),
            Protocol::Stomp => format!("/queue/sites.{index}."),
            Protocol::Nats => format!("sites.{index}."),
        };
        ["sensors", "state", "alarms", "logs", "events"].map(|branch| {
            let priority = match branch {
                _ if self.sites[index].holds(branch) => "low",
                "alarms" if bridge.priorities => "high",
                "logs" if bridge.priorities => "low",
                _ => "normal",
            };
            let remote = match branch {
                "events" => format!("remote_topic = \"{prefix}events\""),
                _ => format!("remote_prefix = \"{prefix}\""),
            };
            let keep_qos0 = self.sites[index].keep_qos0;
            let keys = bridge.rule_keys.join("\n");
            format!("[[bridge.out]]\nfilter = \"{branch}/#\"\n{remote}\npriority = \"{priority}\"\nkeep_qos0 = {keep_qos0}\n{keys}")
        })
    }

    /// The recipe as it ships, for the simulated broker, which has no logins, and for sites below `sites/`.
    pub fn unpacker_config(&self, recipe: Unpacker) -> String {
        let shipped = match recipe {
            Unpacker::Central => include_str!("../../../config/examples/packs/central.toml"),
            Unpacker::Beside => include_str!("../../../config/examples/packs/beside.toml"),
        };
        let without_listener = &shipped[shipped.find("[[unpack]]").unwrap()..];
        let mut config = without_listener
            .replace("\"mqtts://broker.example.com\"", &format!("\"mqtt://a\"\n{BACKOFF}"))
            .replace("\nusername", "\n#username")
            .replace("\npassword_file", "\n#password_file")
            .replace("\"+/pack\"", "\"sites/+/pack\"")
            .replace("\"#\"", "\"sites/#\"");
        if self.has_display {
            config += &format!("\n[[queue_rule]]\nclient = \"display\"\nbytes_max = {DISPLAY_BYTES}\n");
        }
        config
    }

    /// The names of what was drawn for a site, for the tally.
    pub fn features(&self, site: &SiteSetup, bridge: &Bridge) -> Vec<&'static str> {
        let behaves = |has: fn(Behaviour) -> bool| self.behaviour.is_some_and(has);
        let features = [
            ("central broker: tidegate", self.behaviour.is_none()),
            ("central broker: scripted MQTT", behaves(|behaviour| behaviour.protocol == Protocol::Mqtt)),
            ("central broker: STOMP", self.protocol() == Protocol::Stomp),
            ("central broker: NATS", self.protocol() == Protocol::Nats),
            ("central broker: only MQTT 3.1.1", behaves(|behaviour| behaviour.version == 4)),
            ("central broker: keeps no session", behaves(|behaviour| !behaviour.keeps_sessions)),
            ("central broker: limits the rate", behaves(|behaviour| behaviour.rate_max.is_some())),
            ("unpacker: central", self.unpacker == Some(Unpacker::Central)),
            ("unpacker: beside", self.unpacker == Some(Unpacker::Beside)),
            ("no real-time clock", site.clock != Clock::Battery),
            ("keep_qos0", site.keep_qos0),
            ("subscriber_wait changed", site.subscriber_wait.is_some()),
            ("bounded queue", site.overflow.is_some()),
            ("small queue for commands", site.has_small_inbox),
            ("on_demand", site.on_demand),
            ("NAT", site.nat.is_some()),
            ("age_max", site.age_max.is_some()),
            ("retained_messages_max", site.retained_max.is_some()),
            ("bytes_max for commands", site.has_inbox_bytes_max),
            ("bytes_max at the unpacker", self.has_display),
            ("delivery reports", site.has_reports),
            ("budget", site.budget.is_some()),
            ("two links", site.links.is_some()),
            ("failover", bridge.brokers == Brokers::Failover),
            ("sharding", matches!(bridge.brokers, Brokers::Sharded(_))),
            ("pack", bridge.pack.is_some()),
            ("receipts", bridge.pack.is_some() && self.receipts),
            ("priorities", bridge.priorities),
            ("live_first", bridge.live_first),
            ("window", bridge.window.is_some()),
            ("rate_max", bridge.rate_max.is_some()),
            ("bytes_per_second_max", bridge.bytes_per_second_max.is_some()),
        ];
        let drawn = features.into_iter().filter_map(|(name, is_drawn)| is_drawn.then_some(name));
        drawn.chain([site.shape.name]).chain(bridge.keys.iter().chain(&bridge.rule_keys).copied()).collect()
    }
}

impl SiteSetup {
    fn draw(host: Host, random: &mut Random) -> Self {
        Self {
            host,
            shape: *random.pick(&[LTE, LTE, LTE, SAT, THIN]),
            clock: *random.pick(&[Clock::Battery, Clock::Timesyncd, Clock::Unmarked]),
            keep_qos0: random.one_in(2),
            subscriber_wait: maybe(random, 5, &[0, 60]),
            overflow: maybe(random, 6, &["drop-head", "drop-tail", "reject"]),
            has_small_inbox: random.one_in(2),
            on_demand: random.one_in(5),
            nat: None,
            budget: None,
            age_max: None,
            retained_max: None,
            has_inbox_bytes_max: false,
            has_reports: false,
            has_control_room: false,
            links: None,
        }
    }

    /// Whether the messages on this local topic wait for the Wi-Fi.
    pub fn holds(&self, topic: &str) -> bool {
        self.links.is_some_and(|links| links.holds(topic))
    }

    /// In microseconds.
    pub fn subscriber_wait(&self) -> u64 {
        self.subscriber_wait.unwrap_or(600) * SECOND
    }
}

fn behaviour(random: &mut Random, needs_mqtt: bool) -> Behaviour {
    use Rejection::{Close, Discard, Disconnect, PubAck, PubAckAndClose};
    let drawn = maybe(random, 5, &[Protocol::Stomp, Protocol::Nats]);
    let sink = if needs_mqtt { None } else { drawn };
    Behaviour {
        protocol: sink.unwrap_or(Protocol::Mqtt),
        version: if random.one_in(6) { 4 } else { 5 },
        keeps_sessions: !random.one_in(8),
        receive_max: *random.pick(&[10, 20, 1_000]),
        rate_max: maybe(random, 6, &[10, 100]),
        when_too_fast: *random.pick(&[Discard, PubAck(0x97), Disconnect(0x96), Close]),
        when_full: *random.pick(&[PubAck(0x97), PubAck(0x97), PubAck(0x83), PubAckAndClose(0x97), Close]),
        when_forbidden: *random.pick(&[Close, PubAck(0x87), PubAckAndClose(0x87), Disconnect(0x87)]),
        ..Behaviour::default()
    }
}
