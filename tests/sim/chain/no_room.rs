//! Messages for which room never comes: a retained one at the limit of retained messages, and one above the
//! `bytes_max` of a queue. Whoever waited for that room would stop all that follows.
//!
//! The model follows each such command as any other, and excuses none. One that cannot be retained is owed to
//! the actuator. One above the actuator's `bytes_max` is owed to the *recorder*, a second subscriber.
//!
//! An operator may raise the limit of retained messages. From then on the site has no excuse for a missing setpoint.

use super::model::Kind;
use super::setup::{Setup, SiteSetup, Unpacker};
use super::world::{Role, World};
use super::{FIXED, SECONDS, ages, run_all};
use crate::kit::gateway::{Counters, End};
use crate::kit::mqtt::Publish;
use crate::kit::scripted::Protocol;
use crate::kit::{CheckResult, Random, SECOND};

/// The `bytes_max` of an actuator's queue. All ordinary commands of a run fit into it.
pub const INBOX_BYTES: usize = 8 << 10;
/// The `bytes_max` of the display's queue at the unpacker. Each picture exceeds it.
pub const DISPLAY_BYTES: usize = 1 << 10;
/// The names of this module in the tally.
pub const PICTURES_DISPLAYED: &str = "no room: packed pictures above bytes_max";
const BEHIND_UNRETAINED: &str = "no room: commands behind one that is not retained";
const BEHIND_OVERSIZE: &str = "no room: commands behind one above bytes_max";
const RAISED_AMID_FAULTS: &str = "no room: limit reached, and raised amid faults";
const RAISED_AT_REST: &str = "no room: limit reached, and raised at rest";

/// Further seeds of `seeds.txt` that failed before sites drew a lack of room. They stay the runs that they were.
const SEEDS_WITH_ROOM: [u64; 4] = [83, 480, 1049, 1677];
/// States and setpoints have 17 topics. So they alone reach the first two limits, and commands the third.
const RETAINED_LIMITS: [u64; 3] = [3, 12, 20];
/// One second in so many has a command of each kind.
const ONE_IN: u64 = 25;

/// Whether the machines of this seed may lack room.
pub fn may_be_drawn(seed: u64) -> bool {
    ages::may_be_drawn(seed) && !SEEDS_WITH_ROOM.contains(&seed)
}

/// Whether a command exceeds [`INBOX_BYTES`].
pub fn is_oversize(command: &Publish) -> bool {
    command.payload.len() > INBOX_BYTES
}

/// When the operator of a site raises its limit of retained messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Raise {
    Never,
    /// From this second of the faults on, once the limit is reached.
    From(u64),
    AtRest,
}

/// What all processes of a site have counted.
#[derive(Default)]
pub struct NoRoom {
    not_retained: u64,
    dropped_for_actuator: u64,
    /// The number of the first retained command that no fault has met.
    at_rest_since: usize,
}

impl NoRoom {
    /// Adds the rise between two readings of one process.
    pub fn add(&mut self, before: &Counters, after: &Counters) {
        let dropped = |counters: &Counters| counters.dropped_by_queue.get("actuator").copied().unwrap_or(0);
        self.not_retained += after.not_retained - before.not_retained;
        self.dropped_for_actuator += dropped(after) - dropped(before);
    }
}

impl Setup {
    /// Gives the machines of some runs too little room. `random` is a stream of its own.
    pub fn draw_lack_of_room(&mut self, random: &mut Random) {
        if self.protocol() != Protocol::Mqtt || !random.one_in(7) {
            return;
        }
        for site in &mut self.sites {
            site.retained_max = random.percent(70).then(|| random.one_of(&RETAINED_LIMITS));
            site.has_inbox_bytes_max = site.retained_max.is_none() || random.one_in(2);
        }
        // A central unpacker also gets pictures without a pack, and rightly rejects those.
        self.has_display = self.unpacker == Some(Unpacker::Beside);
    }
}

impl World {
    /// One second's commands that may find no room. `random` is a stream of its own.
    pub fn add_commands_without_room(&mut self, random: &mut Random) {
        for site in 0..self.sites.len() {
            if random.one_in(ONE_IN) {
                self.send_retained_command(site);
            }
            if random.one_in(ONE_IN) {
                self.send_oversize_command(site, random);
            }
        }
    }

    /// Whatever the faults have taken, each site that lacks room now meets its limits, with commands behind.
    pub fn check_commands_without_room(&mut self, random: &mut Random) -> CheckResult {
        for site in 0..self.sites.len() {
            if let Some(limit) = self.setup.sites[site].retained_max {
                let before = self.sites[site].no_room.not_retained;
                self.sites[site].no_room.at_rest_since = self.model.messages.len();
                for _ in 0..=limit {
                    self.send_retained_command(site);
                }
                let has_arrived = self.follow_with_command(site)?;
                // With MQTT 3.1.1 a live command comes without RETAIN.
                let is_met = self.sites[site].no_room.not_retained > before;
                self.tally.count(BEHIND_UNRETAINED, (is_met && has_arrived).into());
            }

            if self.setup.sites[site].has_inbox_bytes_max {
                let before = self.sites[site].no_room.dropped_for_actuator;
                self.send_oversize_command(site, random);
                let has_arrived = self.follow_with_command(site)?;
                let is_met = self.sites[site].no_room.dropped_for_actuator > before;
                self.tally.count(BEHIND_OVERSIZE, (is_met && has_arrived).into());
                self.check_missed_commands(site)?;
            }
        }
        Ok(())
    }

    /// One for each site. `random` is a stream of its own.
    pub fn draw_raises(&self, random: &mut Random) -> Vec<Raise> {
        let draw = |_| {
            let second = random.below(SECONDS);
            *random.pick(&[Raise::Never, Raise::From(second), Raise::AtRest])
        };
        self.sites.iter().map(draw).collect()
    }

    /// Raises the limits that are due in this `second` of the faults. Returns when their sites run again.
    pub fn raise_due_limits(&mut self, raises: &[Raise], second: u64) -> u64 {
        let mut healthy_at = 0;
        for (site, raise) in raises.iter().enumerate() {
            let is_due = matches!(raise, Raise::From(from) if *from <= second);
            if is_due && self.has_reached_retained_limit(site) && self.gateways[site].is_running() {
                self.raise_limit(site);
                self.tally.count(RAISED_AMID_FAULTS, 1);
                healthy_at = self.net.now + 3 * SECOND;
            }
        }
        healthy_at
    }

    /// limits.md: raising the limit at rest runs no retained command again.
    pub fn check_raised_limits(&mut self, raises: &[Raise]) -> CheckResult {
        for (site, raise) in raises.iter().enumerate() {
            if *raise != Raise::AtRest || !self.has_reached_retained_limit(site) {
                continue;
            }

            let repeats_before = self.model.repeats.len();
            self.raise_limit(site);
            self.run(3 * SECOND)?;
            self.come_to_rest()?;
            self.tally.count(RAISED_AT_REST, 1);

            // forwarding-details.md, "Replays": only MQTT 5.0 skips a value that is unchanged.
            let is_mqtt_311 = self.sites[site].bridge.keys.contains(&"protocol = 4")
                || self.version_of(self.setup.first_hop()) == 4;
            let since = self.sites[site].no_room.at_rest_since;
            let mut repeats = self.model.repeats[repeats_before..].iter().filter(|number| **number >= since);
            let is_own = |number: &&usize| {
                let message = &self.model.messages[**number];
                message.site == site && message.kind == Kind::Command
            };
            if !is_mqtt_311 && let Some(number) = repeats.find(is_own) {
                return Err(format!("twice: raising the limit has run the command {number} again"));
            }
        }
        Ok(())
    }

    /// The limit applies from a restart on.
    fn raise_limit(&mut self, site: usize) {
        self.setup.sites[site].retained_max = None;
        self.reconfigure(site);
        self.gateways[site].end(End::Orderly, SECOND, &self.net);
    }

    /// Whether the site has a low limit of retained messages, and has counted a message beyond it.
    pub fn has_reached_retained_limit(&self, site: usize) -> bool {
        self.setup.sites[site].retained_max.is_some() && self.sites[site].no_room.not_retained > 0
    }

    /// Sends an ordinary command, and returns whether it has arrived at rest. `check_losses` demands that.
    fn follow_with_command(&mut self, site: usize) -> Result<bool, String> {
        let number = self.publish(site, Kind::Command, 0);
        self.come_to_rest()?;
        Ok(self.model.messages[number].arrived_at.is_some())
    }

    /// durability.md, "When a message is lost": the actuator's queue counts each command that exceeds it.
    fn check_missed_commands(&self, site: usize) -> CheckResult {
        let commands = self.model.messages.iter().filter(|one| one.site == site && one.kind == Kind::Command);
        let missed =
            commands.filter(|one| one.bytes > INBOX_BYTES && one.arrived_at.is_some()).count() as u64;
        let counted = self.sites[site].no_room.dropped_for_actuator;
        if counted < missed {
            return Err(format!(
                "uncounted: actuator {site} has missed {missed} commands, and counts {counted}"
            ));
        }
        Ok(())
    }

    fn send_retained_command(&mut self, site: usize) {
        if self.setup.sites[site].retained_max.is_some() {
            self.send_single_command(site, 0, true);
        }
    }

    fn send_oversize_command(&mut self, site: usize, random: &mut Random) {
        if self.setup.sites[site].has_inbox_bytes_max {
            self.send_single_command(site, INBOX_BYTES + 1 + random.index(1_000), false);
        }
    }

    fn send_single_command(&mut self, site: usize, bytes: usize, retain: bool) {
        let (number, command) = self.model.create_single_command(site, bytes, retain);
        self.clients.get_mut(&Role::Commander).unwrap().publish(number, command);
    }
}

#[test]
#[ignore = "slow"]
fn commands_arrive_behind_a_message_for_which_room_never_comes() {
    let has_limit = |site: &SiteSetup| site.retained_max.is_some() || site.has_inbox_bytes_max;
    let lacks_room = |seed: &u64| World::new(*seed).setup.sites.iter().any(has_limit);
    let tally = run_all((FIXED.end..).filter(lacks_room).take(12));
    tally.require(&[BEHIND_UNRETAINED, BEHIND_OVERSIZE, PICTURES_DISPLAYED]);
}

#[test]
#[ignore = "slow"]
fn raising_the_limit_of_retained_messages_ends_its_effects() {
    let has_limit = |seed: &u64| World::new(*seed).setup.sites.iter().any(|site| site.retained_max.is_some());
    run_all((FIXED.end..).filter(has_limit).take(16)).require(&[RAISED_AMID_FAULTS, RAISED_AT_REST]);
}
