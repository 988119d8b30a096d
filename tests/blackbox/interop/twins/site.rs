//! What a seed draws first: the bridge, the devices and the consumers of a site.
//!
//! Topics and filters are written without the bridge's prefixes. [`Site::topic`] adds them.

use crate::harness::{Random, Version};

pub const COMMANDS: &str = "+/commands/#";
const READINGS: &str = "+/data/#";
const STATES: &str = "+/state/#";
const FIRST_DEVICE: &str = "device0/#";

#[derive(Debug)]
pub struct Site {
    pub setup: Setup,
    pub bridge: Bridge,
    /// The central broker has the lines of the manual. With its defaults, it forgets all at a restart.
    pub central_recipe: bool,
    pub command_qos: u8,
    pub setpoint_qos: u8,
    pub devices: Vec<Device>,
    pub consumers: Vec<Consumer>,
}

/// The file that tidegate runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setup {
    MosquittoConf,
    Init,
    InitMetered,
}

/// An end of the bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Local,
    Central,
}

#[derive(Debug)]
pub struct Bridge {
    pub rules: Vec<Rule>,
    pub qos: u8,
    pub local_prefix: &'static str,
    pub remote_prefix: &'static str,
    pub clean_session: bool,
    pub protocol: Option<&'static str>,
}

/// A `topic` line.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    pub filter: &'static str,
    pub direction: &'static str,
}

#[derive(Debug)]
pub struct Device {
    pub version: Version,
    pub persistent: bool,
    pub qos: u8,
    /// The most messages in flight.
    pub window: usize,
    /// With a full window its library refuses a reading. Other devices wait.
    pub refuses: bool,
    pub will: Option<WillKind>,
    pub id: IdHabit,
    /// A sleeper logs in for each thing that it does, and leaves without DISCONNECT.
    pub sleep: Option<Sleep>,
}

/// The client ID of a device's connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdHabit {
    Fixed,
    /// As with paho-python.
    Empty,
    /// Another one each time, as with many sketches.
    New,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sleep {
    ClosesSocket,
    /// The gateway does not notice, so the next login finds the connection open.
    PowersOff,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WillKind {
    Plain,
    /// The device replaces it with a retained message after each login.
    Retained,
    /// By longer than a test runs.
    Delayed,
}

#[derive(Debug)]
pub struct Consumer {
    pub side: Side,
    pub version: Version,
    pub persistent: bool,
    pub filter: &'static str,
    pub qos: u8,
}

impl Site {
    pub fn draw(random: &mut Random) -> Self {
        let of_init = random.one_of(&[Setup::Init, Setup::InitMetered]);
        let setup = if random.percent(30) { of_init } else { Setup::MosquittoConf };
        let mut consumers = vec![Consumer::draw(random, Side::Local, &[COMMANDS, COMMANDS, "#"])];
        if random.percent(40) {
            consumers.push(Consumer::draw(random, Side::Local, &["#", READINGS, STATES]));
        }
        for _ in 0..random.one_of(&[0, 1, 1, 2]) {
            consumers.push(Consumer::draw(
                random,
                Side::Central,
                &["#", "#", READINGS, STATES, FIRST_DEVICE],
            ));
        }
        Self {
            setup,
            bridge: if setup == Setup::MosquittoConf { Bridge::draw(random) } else { Bridge::of_init() },
            central_recipe: random.percent(60),
            command_qos: random.one_of(&[0, 1, 1, 2]),
            setpoint_qos: random.one_of(&[0, 1]),
            devices: (0..random.between(1, 3)).map(|_| Device::draw(random)).collect(),
            consumers,
        }
    }

    /// Whether the central broker has consumers of readings, and none of announcements.
    pub fn reads_only_readings(&self) -> bool {
        let central = || self.consumers.iter().filter(|consumer| consumer.side == Side::Central);
        central().next().is_some() && central().all(|consumer| !["#", STATES].contains(&consumer.filter))
    }

    /// At a site that [reads only readings](Self::reads_only_readings), a device no longer publishes its
    /// online state at each login unless the central broker has a consumer for it.
    pub fn leave_out_unread_states(&mut self) {
        let is_first_read = self.consumers.iter().any(|consumer| consumer.filter == FIRST_DEVICE);
        for device in self.devices.iter_mut().skip(usize::from(is_first_read)) {
            if device.will == Some(WillKind::Retained) {
                device.will = Some(WillKind::Plain);
            }
        }
    }

    /// Gives the devices the habits of real ones.
    pub fn draw_habits(&mut self, random: &mut Random) {
        let may_add_states = !self.reads_only_readings();
        for device in &mut self.devices {
            let may_be_empty = device.version != Version::V31 && !device.persistent;
            let empty = if may_be_empty { IdHabit::Empty } else { IdHabit::New };
            device.id = random.one_of(&[IdHabit::Fixed, IdHabit::Fixed, IdHabit::New, empty]);
            if random.percent(25) {
                device.sleep = Some(random.one_of(&[Sleep::ClosesSocket, Sleep::PowersOff]));
            }
            if random.percent(50) && may_add_states {
                device.will.get_or_insert(WillKind::Retained);
            }
        }
    }

    /// A topic or filter as the clients on that side write it.
    pub fn topic(&self, side: Side, topic: &str) -> String {
        match side {
            Side::Local => format!("{}{topic}", self.bridge.local_prefix),
            Side::Central => format!("{}{topic}", self.bridge.remote_prefix),
        }
    }
}

impl Side {
    pub const BOTH: [Self; 2] = [Self::Local, Self::Central];

    pub fn other(self) -> Self {
        match self {
            Self::Local => Self::Central,
            Self::Central => Self::Local,
        }
    }
}

impl Bridge {
    fn draw(random: &mut Random) -> Self {
        let rule = |filter, direction| Rule { filter, direction };
        let rules = match random.below(10) {
            0 => vec![rule("#", "out")],
            1..=2 => Self::of_init().rules,
            3..=6 => vec![rule("#", "both")],
            _ => vec![
                rule(READINGS, "out"),
                rule(STATES, random.one_of(&["out", "both"])),
                rule(COMMANDS, random.one_of(&["in", "in", "both"])),
            ],
        };
        Self {
            rules,
            qos: random.one_of(&[0, 1, 1, 1, 2]),
            local_prefix: random.one_of(&["", "", "plant/"]),
            remote_prefix: random.one_of(&["", "site/"]),
            clean_session: random.percent(40),
            protocol: random.one_of(&[None, None, Some("mqttv311"), Some("mqttv50")]),
        }
    }

    /// The equivalent of the file of `init` with the manual's recipe for commands.
    fn of_init() -> Self {
        Self {
            rules: vec![Rule { filter: "#", direction: "out" }, Rule { filter: COMMANDS, direction: "in" }],
            qos: 1,
            local_prefix: "",
            remote_prefix: "site/",
            clean_session: false,
            protocol: None,
        }
    }

    /// The filters of what the bridge takes from that side to the other.
    pub fn filters_from(&self, side: Side) -> impl Iterator<Item = &'static str> {
        let opposite = if side == Side::Local { "in" } else { "out" };
        self.rules.iter().filter(move |rule| rule.direction != opposite).map(|rule| rule.filter)
    }

    pub fn has_both(&self) -> bool {
        self.rules.iter().any(|rule| rule.direction == "both")
    }
}

impl Device {
    fn draw(random: &mut Random) -> Self {
        let version = random.one_of(&[Version::V31, Version::V311, Version::V311, Version::V5, Version::V5]);
        let delayed = version.is_v5().then_some(WillKind::Delayed);
        Self {
            version,
            persistent: random.percent(50),
            qos: random.one_of(&[0, 1, 1, 1, 1, 2]),
            window: random.one_of(&[4, 10, 20]),
            refuses: random.percent(50),
            will: random.one_of(&[None, Some(WillKind::Plain), Some(WillKind::Retained), delayed]),
            id: IdHabit::Fixed,
            sleep: None,
        }
    }
}

impl Consumer {
    fn draw(random: &mut Random, side: Side, filters: &[&'static str]) -> Self {
        Self {
            side,
            version: random.one_of(&[Version::V311, Version::V5]),
            persistent: random.percent(60),
            filter: random.one_of(filters),
            qos: random.one_of(&[0, 1, 1, 1, 2]),
        }
    }
}
