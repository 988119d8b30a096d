//! Delivery reports, each checked against what its device has seen.
//!
//! A site with reports has a *valve*, which sleeps most of the time and has a small queue. A local *controller*
//! sends it commands, some of which expire. A *clerk* collects the reports on those, and on the commands that come
//! down the bridge.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::model;
use super::setup::Setup;
use super::world::{Role, World};
use super::{FIXED, no_room, run_all};
use crate::kit::client::{Client, Seen};
use crate::kit::mqtt::{self, Publish};
use crate::kit::{CheckResult, Random, SECOND};

/// Further seeds of `seeds.txt` that failed before sites drew reports. They stay the runs that they were.
const SEEDS_WITHOUT_REPORTS: [u64; 8] = [272, 292, 298, 1179, 1209, 1605, 1621, 1945];
const TOPIC: &str = "valve/commands";
/// What a site with reports adds to its file.
pub const CONFIG: &str = r#"
[[queue_rule]]
client = "valve"
messages_max = 4
overflow = "drop-head"
[[queue_rule]]
client = "clerk"
age_max = "never"
[[delivery_report]]
filter = "valve/commands"
topic = "reports"
[[delivery_report]]
filter = "commands/#"
topic = "reports"
"#;

/// One recipient's copy of a command.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CommandCopy {
    site: usize,
    to: String,
    number: usize,
}

#[derive(Default)]
pub struct Reports {
    /// The number of commands that the controllers have been given.
    commands: usize,
    /// The copies that have reached their devices.
    seen: BTreeSet<CommandCopy>,
    /// The copies that must have a report.
    owed: BTreeSet<CommandCopy>,
    outcomes: BTreeMap<CommandCopy, BTreeSet<String>>,
}

impl Setup {
    /// Gives some sites delivery reports, from a stream of draws of its own.
    pub fn draw_reports(&mut self, seed: u64) {
        let mut random = Random(seed ^ (104 << 32));
        if no_room::may_be_drawn(seed) && !SEEDS_WITHOUT_REPORTS.contains(&seed) {
            for site in &mut self.sites {
                site.has_reports = random.one_in(5);
            }
        }
    }
}

impl World {
    pub fn add_report_clients(&mut self, site: usize) {
        let host = self.setup.sites[site].host;
        let local = |id| Client::new(id, host, host, 5);
        self.clients.insert(Role::Controller(site), local("controller"));
        self.clients.insert(Role::Valve(site), local("valve").persistent().subscribed(TOPIC));
        self.clients.insert(Role::Clerk(site), local("clerk").persistent().subscribed("reports/#"));
    }

    /// One second's commands and sleep of the valves. `random` is a stream of its own.
    pub fn command_valves(&mut self, random: &mut Random) {
        for site in (0..self.sites.len()).filter(|site| self.setup.sites[*site].has_reports) {
            if random.one_in(2) {
                let number = self.reports.commands;
                self.reports.commands += 1;
                let lifetime = random.one_in(2).then(|| 1 + random.below(10) as u32);
                let properties =
                    lifetime.map_or(Vec::new(), |secs| mqtt::seconds(mqtt::MESSAGE_EXPIRY, secs));
                let command = Publish { properties, ..Publish::new(TOPIC, format!("{{\"n\":{number}}}"), 1) };
                self.clients.get_mut(&Role::Controller(site)).unwrap().publish(number as u64, command);
            }

            let valve = self.clients.get_mut(&Role::Valve(site)).unwrap();
            if valve.is_ready() && random.one_in(4) {
                valve.go_offline(self.net.now + random.below(30 * SECOND), &mut self.net);
            }
        }
    }

    /// Notes what a client has seen, as far as it concerns the reports.
    pub fn follow_reports(&mut self, role: Role, seen: &Seen) -> CheckResult {
        let (site, to, command) = match (role, seen) {
            (Role::Clerk(site), Seen::Message(report)) => return self.on_report(site, report),
            (Role::Controller(site), Seen::Answered(number, 0)) => {
                self.reports.owed.insert(CommandCopy { site, to: "valve".into(), number: *number as usize });
                return Ok(());
            }
            (Role::Valve(site), Seen::Message(command)) => (site, "valve", command),
            (Role::Actuator(site), Seen::Message(command)) => (site, "actuator", command),
            (Role::Recorder(site), Seen::Message(command)) => (site, "recorder", command),
            _ => return Ok(()),
        };

        if self.setup.sites[site].has_reports
            && let Some(number) = model::number(&command.payload)
        {
            let copy = CommandCopy { site, to: to.into(), number };
            self.reports.seen.insert(copy.clone());
            // The retained message for a new subscription is no new command.
            if command.qos > 0 && !command.retain {
                self.reports.owed.insert(copy);
            }
        }
        Ok(())
    }

    fn on_report(&mut self, site: usize, message: &Publish) -> CheckResult {
        let report: Value =
            serde_json::from_slice(&message.payload).map_err(|error| format!("report: {error}"))?;
        let text = |name: &str| report[name].as_str().unwrap_or_default();
        let hex = text("payload_hex");
        let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap());
        let payload: Vec<u8> = text("payload").bytes().chain(bytes).collect();
        let number = model::number(&payload).ok_or_else(|| format!("report: {report} names no command"))?;

        let copy = CommandCopy { site, to: text("to").into(), number };
        let outcome = text("delivery_report");
        if outcome == "delivered" && !self.reports.seen.contains(&copy) {
            return Err(format!("false report: {copy:?} is delivered, and its device has not seen it"));
        }
        self.tally.count(format!("reports: {outcome}"), 1);
        self.reports.outcomes.entry(copy).or_default().insert(outcome.to_owned());
        Ok(())
    }

    /// At rest each copy has a report, and none that a device has seen is expired or dropped.
    pub fn check_reports(&mut self) -> CheckResult {
        // backup.md: a restore loses the newer reports, and brings back commands that have had theirs.
        let counts = |copy: &&CommandCopy| !self.sites[copy.site].was_restored;
        let Reports { seen, owed, outcomes, .. } = &self.reports;
        if let Some(copy) = owed.iter().filter(counts).find(|copy| !outcomes.contains_key(copy)) {
            return Err(format!("no report: {copy:?}"));
        }

        for copy in seen.intersection(owed).filter(counts) {
            let has = |outcome| outcomes[copy].contains(outcome);
            if has("expired") || has("dropped") {
                return Err(format!("false report: {copy:?} has reached its device: {:?}", outcomes[copy]));
            }
            // Only the end of a process can lose an acknowledgement, and each device acknowledges all it sees.
            if self.sites[copy.site].ended_at == 0 && !has("delivered") {
                return Err(format!("no report: {copy:?} was acknowledged, and is {:?}", outcomes[copy]));
            }
        }
        Ok(())
    }
}

fn seeds_with_reports() -> impl Iterator<Item = u64> + Send {
    (FIXED.end..).filter(|seed| World::new(*seed).setup.sites.iter().any(|site| site.has_reports))
}

#[test]
#[ignore = "slow"]
fn each_delivery_report_agrees_with_what_its_device_has_seen() {
    let tally = run_all(seeds_with_reports().take(16));
    tally.require(&["reports: delivered", "reports: expired", "reports: dropped", "reports: unconfirmed"]);
}

#[test]
fn a_false_or_missing_report_is_noticed() {
    let mut world = World::new(seeds_with_reports().next().unwrap());
    let site = world.setup.sites.iter().position(|site| site.has_reports).unwrap();
    let report = |outcome: &str| {
        let json = serde_json::json!({ "delivery_report": outcome, "to": "valve", "payload": "{\"n\":7}" });
        Seen::Message(Publish::new("reports/any", json.to_string(), 1))
    };
    assert!(world.follow_reports(Role::Clerk(site), &report("delivered")).unwrap_err().starts_with("false"));

    world.follow_reports(Role::Valve(site), &Seen::Message(Publish::new(TOPIC, "{\"n\":7}", 1))).unwrap();
    assert!(world.check_reports().unwrap_err().starts_with("no report"));
    world.follow_reports(Role::Clerk(site), &report("expired")).unwrap();
    assert!(world.check_reports().unwrap_err().starts_with("false report"));
}
