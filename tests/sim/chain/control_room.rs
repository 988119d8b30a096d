//! Commands with a deadline, and the states of `[presence]`, through stalls, kills and jumps of the date.
//!
//! A *dispatcher* at a real central gateway sends *orders* to the *batteries* of one site. Those leave, return, and stop
//! reading. With a right clock no battery gets an order after its deadline, and none is lost before it. At rest both
//! brokers have the true state of each battery.

use std::collections::BTreeMap;

use tidegate_model::Wall;
use tidegate_model::presence::ClientState;
use tidegate_model::time::rfc3339;

use super::faults::Fault;
use super::setup::Setup;
use super::world::{Role, World};
use crate::kit::client::{Client, Seen};
use crate::kit::gateway::DATE_AT_START;
use crate::kit::mqtt::{self, Publish};
use crate::kit::{CheckResult, NEVER, Random, SECOND, Tally, seeds};

/// What the site adds to its file.
pub const CONFIG: &str = r#"
[[bridge.in]]
filter = "orders/#"
deadline_property = "deadline"
[[bridge.out]]
filter = "$online/#"
remote_prefix = "site/"
[presence]
client = "battery-*"
within = "2s"
"#;
/// In 13 and 18 the gateway loses power after its date has been ahead.
const SEEDS: std::ops::Range<u64> = 11..19;
const BATTERIES: usize = 3;
const SECONDS: u64 = 180;
const USER_PROPERTY: u8 = 0x26;
/// From the gateway's decision to the battery's reading: a commit, and the local network.
const WAY_TO_BATTERY: u64 = SECOND / 2;
/// This outlasts all faults of a run.
const LONG_LIFE: u64 = 3_000 * SECOND;
const FAULTS: [Fault; 5] =
    [Fault::Cut, Fault::BlackHole, Fault::GatewayEnds, Fault::DatacenterMachineEnds, Fault::DateJumps];

/// A command with a deadline.
#[derive(Debug)]
pub struct Order {
    /// In true time.
    deadline: u64,
    /// Whether nothing can delay it until its deadline.
    has_time: bool,
    /// The gateway's boot when it was sent.
    boot: u64,
    /// Whether the gateway's date has been right ever since it was sent, and has told all downtime.
    has_right_clock: bool,
    is_acknowledged: bool,
    has_arrived: bool,
}

impl World {
    fn with_control_room(seed: u64) -> Self {
        let (mut random, mut later) = (Random(seed ^ (120 << 32)), Random(seed ^ (121 << 32)));
        let mut setup = Setup {
            behaviour: None,
            brokers: vec!["a"],
            unpacker: None,
            ..Setup::draw(&mut random, &mut later)
        };
        setup.sites.truncate(1);
        setup.sites[0].has_control_room = true;
        // A full queue for commands would hold up the orders behind them.
        setup.sites[0].has_small_inbox = false;

        let host = setup.sites[0].host;
        let mut world = Self::with(setup, random, later);
        world.clients.insert(Role::Dispatcher, Client::new("dispatcher", "consumer", "a", 5));
        for number in 0..BATTERIES {
            let battery = Client::new(&format!("battery-{number}"), host, host, 4).persistent();
            world.clients.insert(Role::Battery(number), battery.subscribed(&format!("orders/{number}")));
        }
        world
    }

    fn send_order(&mut self, life: u64, has_time: bool) {
        let deadline = self.net.now + life;
        let date = DATE_AT_START + deadline / 1000;
        let text = if self.random.one_in(2) { date.to_string() } else { rfc3339(Wall(date)) };
        let properties = [vec![USER_PROPERTY], mqtt::text("deadline"), mqtt::text(text)].concat();

        let number = self.orders.len();
        let topic = format!("orders/{}", self.random.below(BATTERIES as u64));
        let order = Publish { properties, ..Publish::new(&topic, number.to_string(), 1) };
        self.clients.get_mut(&Role::Dispatcher).unwrap().publish(number as u64, order);
        self.orders.push(Order {
            deadline,
            has_time,
            boot: self.gateways[0].date_error().boot,
            has_right_clock: true,
            is_acknowledged: false,
            has_arrived: false,
        });
        self.follow_clock();
    }

    fn follow_clock(&mut self) {
        let error = self.gateways[0].date_error();
        self.was_date_ahead |= error.millis > 0;
        for order in &mut self.orders {
            // The calendar counts no downtime while the date is behind one that it has seen (`device-commands.md`).
            let misses_downtime = self.was_date_ahead && order.boot != error.boot;
            order.has_right_clock &= error.millis == 0 && !misses_downtime;
        }
    }

    /// Notes what the dispatcher or a battery has seen.
    pub fn follow_orders(&mut self, seen: &Seen) -> CheckResult {
        self.follow_clock();
        match seen {
            Seen::Answered(number, 0) => self.orders[*number as usize].is_acknowledged = true,
            Seen::Message(message) => {
                let number: usize = std::str::from_utf8(&message.payload).unwrap().parse().unwrap();
                let order = &mut self.orders[number];
                order.has_arrived = true;
                if order.has_right_clock && self.net.now > order.deadline + WAY_TO_BATTERY {
                    return Err(format!("late order: {number} arrives after its deadline: {order:?}"));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn disturb_a_battery(&mut self) {
        let role = Role::Battery(self.random.below(BATTERIES as u64) as usize);
        let until = self.net.now + self.random.below(20 * SECOND);
        let battery = self.clients.get_mut(&role).unwrap();
        match self.random.below(8) {
            0 if battery.is_ready() => battery.go_offline(until, &mut self.net),
            1 if battery.is_ready() => battery.go_deaf(until),
            _ => {}
        }
    }

    fn play_control_room(&mut self) -> CheckResult {
        self.warm_up()?;
        if self.random.one_in(2) {
            self.gateways[0].set_date(0);
        }
        let faults: Vec<Fault> = FAULTS.into_iter().filter(|_| !self.random.one_in(3)).collect();
        for _ in 0..SECONDS {
            self.add_traffic(0);
            let life =
                if self.random.one_in(4) { LONG_LIFE } else { SECOND + self.random.below(15 * SECOND) };
            self.send_order(life, life == LONG_LIFE);
            self.disturb_a_battery();
            if !faults.is_empty() && self.random.one_in(20) {
                let fault = *self.random.pick(&faults);
                self.inject(fault);
            }
            // Look often, so that no time with a wrong date is missed.
            for _ in 0..10 {
                self.follow_clock();
                self.run(SECOND / 10)?;
            }
        }

        for _ in 0..400 {
            self.run(SECOND)?;
            self.follow_clock();
        }
        self.check_orders()?;

        // Whatever has happened, a gateway that has its date takes orders again.
        self.gateways[0].set_date(0);
        self.come_to_rest()?;
        self.orders.clear();
        for _ in 0..5 {
            self.send_order(20 * SECOND, true);
        }
        self.run(30 * SECOND)?;
        self.check_orders()?;
        self.check_presence()
    }

    fn check_orders(&mut self) -> CheckResult {
        let judged = self.orders.iter().filter(|order| order.has_right_clock && order.is_acknowledged);
        for order in judged {
            if order.has_time && !order.has_arrived {
                return Err(format!("lost order: {order:?}"));
            }
            self.tally.count(if order.has_arrived { "orders in time" } else { "orders withheld" }, 1);
        }
        Ok(())
    }

    fn check_presence(&mut self) -> CheckResult {
        let leaver = self.random.below(BATTERIES as u64) as usize;
        self.clients.get_mut(&Role::Battery(leaver)).unwrap().go_offline(NEVER, &mut self.net);
        self.come_to_rest()?;

        let truth =
            BTreeMap::from_iter((0..BATTERIES).map(|number| (format!("battery-{number}"), number != leaver)));
        for (host, filter) in [(self.setup.sites[0].host, "$online/#"), ("a", "site/$online/#")] {
            let states =
                self.read_at(host, filter)?.into_iter().filter_map(|it| ClientState::decode(&it.payload));
            let states =
                BTreeMap::from_iter(states.map(|state| (state.client.unwrap_or_default(), state.online)));
            if states != truth {
                return Err(format!("untrue presence: {host} has {states:?}, and not {truth:?}"));
            }
        }
        Ok(())
    }
}

pub fn run_all(seeds: impl Iterator<Item = u64> + Send) -> Tally {
    seeds::on_all_cores(seeds.map(|seed| (seed, ())), |seed, ()| {
        let mut world = World::with_control_room(seed);
        let played = seeds::catch(|| world.play_control_room());
        played.map_err(|what| {
            format!("chain with a control room, seed {seed}, at {} s: {what}", world.net.now / SECOND)
        })?;
        world.tally.count("runs", 1);
        Ok(world.tally)
    })
}

#[test]
#[ignore = "slow"]
fn no_order_is_late_and_each_state_is_true() {
    let tally = run_all(seeds::seeds_in("TIDEGATE_CHAIN_SEEDS").unwrap_or(SEEDS));
    tally.require(&["orders in time", "orders withheld", "fault: date is set", "fault: black hole"]);
}

#[test]
fn an_order_that_arrives_late_is_noticed() {
    let mut world = World::with_control_room(1);
    world.warm_up().unwrap();
    world.gateways[0].set_date(0);
    world.run(5 * SECOND).unwrap();
    world.send_order(LONG_LIFE, true);
    world.orders[0].deadline = 0;
    assert!(world.run(30 * SECOND).unwrap_err().starts_with("late order"));
}
