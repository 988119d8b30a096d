//! Expected devices through reloads, kills and power cuts. A model that knows only the messages and the time says
//! which devices are overdue, and which states a persistent subscriber gets. Half of the devices are behind one hub.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use tidegate_model::expected::{ExpectedDevice, NameKind};
use tidegate_model::{BrokerConfig, ClientCommand, ConnId, Mono, Now, SessionExpiry, Wall};

use crate::kit::client::Client;
use crate::kit::core::{self, Core, START};
use crate::kit::disk::{self, Disks};
use crate::kit::gateway::{self, Clock, Gateway};
use crate::kit::mqtt::Publish;
use crate::kit::net::Net;
use crate::kit::seeds::{self, Tally};
use crate::kit::{Random, SECOND, commands};

const DEVICES: u64 = 6;
const STEPS: usize = 300;
const WITHIN_MILLIS: u64 = 60_000;
const WATCHER: ConnId = ConnId(1);

/// What the model knows of an expected device.
struct Known {
    silent_since: Mono,
    /// The least and the most silence that earlier runs have left, in milliseconds.
    used_millis: RangeInclusive<u64>,
    is_heard: bool,
    is_overdue: bool,
}

impl Known {
    fn new(now: Mono, is_heard: bool) -> Self {
        Self { silent_since: now, used_millis: 0..=0, is_heard, is_overdue: false }
    }

    fn silence_millis(&self, now: Mono) -> RangeInclusive<u64> {
        let of_this_run = now.millis_since(self.silent_since);
        self.used_millis.start() + of_this_run..=self.used_millis.end() + of_this_run
    }

    /// A crash at `now` loses at most an eighth of the time, and nothing of that of earlier runs.
    fn restart(&mut self, now: Mono) {
        let (least, most) = self.silence_millis(now).into_inner();
        let least = least.saturating_sub(WITHIN_MILLIS / 8).max(*self.used_millis.start());
        self.used_millis = if self.is_heard { 0..=0 } else { least..=most };
        self.silent_since = Mono(0);
        self.is_heard = false;
    }
}

/// The client that publishes for a device.
fn client_of(name: &str) -> &str {
    if name < "d3" { name } else { "hub" }
}

struct Site {
    limits: BrokerConfig,
    disks: Disks,
    core: Core,
    random: Random,
    next_conn: u64,
    devices: BTreeMap<String, Known>,
    /// The retained state of each device.
    states: BTreeMap<String, &'static str>,
    /// The changes of the states that the watcher has yet to get.
    owed: BTreeMap<String, Vec<String>>,
    tally: Tally,
}

impl Site {
    fn new(seed: u64) -> Self {
        let limits = core::small_store();
        let disks = Disks::new(disk::options(&limits));
        let mut core = Core::start(&disks, &limits, seed, START);
        core.connect(WATCHER, "watcher", SessionExpiry::Never, 100);
        core.subscribe(WATCHER, &["alive/#"]);
        core.run();
        Self {
            limits,
            disks,
            core,
            random: Random(seed),
            next_conn: 2,
            devices: BTreeMap::new(),
            states: BTreeMap::new(),
            owed: BTreeMap::new(),
            tally: Tally::default(),
        }
    }

    fn any_name(&mut self) -> String {
        format!("d{}", self.random.below(DEVICES))
    }

    /// An empty state is a deletion.
    fn set_state(&mut self, name: &str, state: &'static str) {
        if self.states.insert(name.to_owned(), state).unwrap_or_default() != state {
            self.owed.entry(name.to_owned()).or_default().push(state.to_owned());
        }
    }

    fn publish(&mut self) {
        let name = self.any_name();
        let is_reading = !self.random.one_in(3);
        let conn = ConnId(self.next_conn);
        self.next_conn += 1;
        self.core.connect(conn, client_of(&name), SessionExpiry::WithConnection, 1);
        self.core.publish(conn, if is_reading { &name } else { "online" }, b"x", None);
        self.core.send(conn, ClientCommand::Lost);

        if is_reading && let Some(known) = self.devices.get_mut(&name) {
            self.tally.count("returns", known.is_overdue.into());
            *known = Known::new(self.core.now.mono, true);
            self.set_state(&name, "1");
        }
    }

    /// Adds a device to the rules, or removes it.
    fn change_rules(&mut self) {
        let name = self.any_name();
        if self.devices.remove(&name).is_some() {
            self.tally.count("removals", 1);
            self.set_state(&name, "");
        } else {
            self.devices.insert(name, Known::new(self.core.now.mono, false));
        }
    }

    fn apply_rules(&mut self) {
        let device = |name: &String| ExpectedDevice {
            name: client_of(name).into(),
            kind: NameKind::Client,
            within: Duration::from_millis(WITHIN_MILLIS),
            filter: Some(name.as_str().into()),
            state_topic: Some(format!("alive/{name}").into()),
        };
        self.core.broker.set_expected(self.devices.keys().map(device).collect(), self.core.now);
    }

    /// With `is_sudden`, the gateway has just begun a change, of which the disk may or may not have got anything.
    fn restart(&mut self, is_sudden: bool) {
        if is_sudden {
            self.core.pass(WITHIN_MILLIS);
            self.core.submit();
            self.disks.own.cut_power_after(1 + self.random.below(3));
            self.core.store.turn(true);
        }
        if is_sudden || self.random.one_in(2) {
            self.disks.lose_power(&mut self.random);
        } else {
            self.disks.kill();
        }

        for known in self.devices.values_mut() {
            known.restart(self.core.now.mono);
        }
        let now = Now { mono: Mono(0), wall: Wall(self.core.now.wall.0 + self.random.below(86_400_000)) };
        self.core = Core::start(&self.disks, &self.limits, self.random.number(), now);
        self.core.connect(WATCHER, "watcher", SessionExpiry::Never, 100);
        self.tally.count("overdue at a restart", self.overdue().len() as u64);

        if is_sudden {
            self.apply_rules();
            // Whatever has survived, each state comes exactly once.
            self.core.advance_clock(WITHIN_MILLIS);
            self.tally.count("cuts in a change", 1);
        } else {
            if self.random.one_in(3) {
                self.change_rules();
            }
            self.apply_rules();
        }
    }

    fn overdue(&self) -> Vec<String> {
        self.devices.iter().filter(|(_, known)| known.is_overdue).map(|(name, _)| name.clone()).collect()
    }

    /// Lets the gateway come to rest, and compares it with the model.
    fn compare(&mut self) {
        let now = self.core.now;
        self.core.pass(0);
        let overdue = self.core.broker.overdue(usize::MAX, now).devices.into_iter();
        let mut overdue: Vec<String> = overdue.filter_map(|device| device.filter).collect();
        overdue.sort();

        for (name, known) in self.devices.iter_mut().filter(|(_, known)| !known.is_overdue) {
            let (least, most) = known.silence_millis(now.mono).into_inner();
            known.is_overdue = least >= WITHIN_MILLIS || (most >= WITHIN_MILLIS && overdue.contains(name));
            let has_added_up =
                least >= WITHIN_MILLIS && now.mono.millis_since(known.silent_since) < WITHIN_MILLIS;
            self.tally.count("overdue by the silence of earlier runs", has_added_up.into());
        }
        assert_eq!(overdue, self.overdue());
        for name in self.overdue() {
            self.set_state(&name, "0");
        }

        let mut got: BTreeMap<String, Vec<String>> = BTreeMap::new();
        while let Some(delivery) = self.core.next_delivery() {
            let name = delivery.message.topic().trim_start_matches("alive/").to_owned();
            got.entry(name).or_default().push(String::from_utf8_lossy(delivery.message.payload()).into());
            self.core.send(WATCHER, commands::settle(delivery.id.unwrap()));
        }
        assert_eq!(got, std::mem::take(&mut self.owed));
        self.core.broker.check();
    }
}

#[test]
#[ignore = "slow"]
fn devices_are_overdue_as_the_model_says_and_each_change_of_a_state_arrives_once() {
    let tally = seeds::run_all(seeds::first(8), |seed| {
        let mut site = Site::new(seed);
        for _ in 0..STEPS {
            match site.random.below(30) {
                0 => site.restart(false),
                1 => site.restart(true),
                2..=4 => {
                    site.change_rules();
                    site.apply_rules();
                }
                5..=14 => site.core.advance_clock(site.random.below(WITHIN_MILLIS / 2)),
                _ => site.publish(),
            }
            site.compare();
        }
        site.tally
    });
    tally.require(&[
        "returns",
        "removals",
        "overdue at a restart",
        "cuts in a change",
        "overdue by the silence of earlier runs",
    ]);
}

#[test]
fn an_overdue_device_is_not_also_reported_as_silent() {
    const MINUTE: u64 = 60 * SECOND;
    let config = "admin.silent_after = '5m'\nexpect = [{ client = 'declared', within = '15m' }]";
    let mut net = Net::default();
    let mut gateway = Gateway::new("site", gateway::load(config), Clock::Battery, Random(1));
    let mut devices = ["declared", "other"].map(|id| Client::new(id, "site", "site", 5));

    // Both publish for half an hour, and then nothing for as long.
    for minute in 0..60 {
        for device in devices.iter_mut().filter(|_| minute < 30) {
            device.publish(minute, Publish { topic: "level".into(), qos: 1, ..Publish::default() });
        }
        let end = (minute + 1) * MINUTE;
        while net.now < end {
            net.take_woken();
            gateway.step(&mut net);
            for device in &mut devices {
                device.step(&mut net);
            }
            let deadlines = devices.iter().map(Client::next_deadline).chain([gateway.next_deadline(), end]);
            net.now = net.now.max(deadlines.fold(net.next_arrival(), u64::min));
        }
        let process = gateway.process.as_ref().unwrap();
        process.hub().sample_history(process.now(&net));
    }

    let problems = gateway.process.unwrap().overview(&net).health.problems;
    let problems: Vec<String> = problems.iter().map(|problem| problem.short()).collect();
    assert_eq!(problems, ["devices_overdue:declared", "silent:other"]);
}
