//! What operators do to the unpacker: they back it up, restore it, empty it, reload it and set its date.

use tidegate_model::pack;

use super::model::{self, Kind, Loss};
use super::setup::{Setup, Unpacker};
use super::world::World;
use crate::kit::gateway::{self, End};
use crate::kit::mqtt::Publish;
use crate::kit::{CheckResult, Random, SECOND, trace};

/// Seeds of `seeds.txt` that failed before the unpacker had an operator. They stay the runs that they were.
const SEEDS_WITHOUT_OPERATOR: [u64; 9] = [108, 174, 203, 297, 1064, 1079, 1177, 1492, 1885];
/// What a reload may set in the unpacker's bridge.
const KEYS: [&str; 4] = ["", "window = 5", "inbound_window = 3", "keep_alive = \"15s\""];
/// The longest time for which the unpacker is down while its store is replaced.
const DOWNTIME_MAX: u64 = 20 * SECOND;

#[derive(Clone, Copy, Debug)]
enum Work {
    BackUpOrRestore,
    Empty,
    Reload,
    SetDate,
}

/// What takes the place of the unpacker's store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    Backup,
    Empty,
}

/// It has a random source of its own, so the other draws of a seed stay as they are.
pub struct Operator {
    random: Random,
    /// The kinds of work in this run.
    works: Vec<Work>,
    has_backup: bool,
}

impl Operator {
    pub fn new(seed: u64, setup: &Setup) -> Self {
        let mut random = Random(seed ^ (63 << 32));
        let mut works = Vec::new();
        if setup.unpacker.is_some() && !SEEDS_WITHOUT_OPERATOR.contains(&seed) {
            let all = [Work::BackUpOrRestore, Work::Empty, Work::Reload, Work::SetDate];
            works.extend(all.into_iter().filter(|_| random.one_in(2)));
        }
        Self { random, works, has_backup: false }
    }

    /// One second's work, if there is any. Returns when the unpacker runs again.
    pub fn work(&mut self, world: &mut World) -> u64 {
        let now = world.net.now;
        if self.works.is_empty() || !self.random.one_in(20) {
            return now;
        }
        let index = world.unpacker_index();
        if !world.gateways[index].is_running() {
            return now;
        }
        let mut downtime = 0;
        let name = match *self.random.pick(&self.works) {
            Work::BackUpOrRestore if !self.has_backup || self.random.one_in(3) => {
                world.gateways[index].back_up();
                self.has_backup = true;
                "unpacker: backup"
            }
            Work::BackUpOrRestore => {
                downtime = self.replace_store(world, Store::Backup);
                "unpacker: restore"
            }
            Work::Empty => {
                downtime = self.replace_store(world, Store::Empty);
                "unpacker: emptied"
            }
            Work::Reload => {
                let key = *self.random.pick(&KEYS);
                world.reload_unpacker(key);
                "unpacker: reload"
            }
            Work::SetDate => {
                // A wrong date looks like downtime, so it is wrong by less than a session lasts.
                let hours = *self.random.pick(&[-2, 0, 2]);
                world.gateways[index].set_date(hours * 3_600_000);
                "unpacker: date is set"
            }
        };
        trace(now, "world", format_args!("{name}"));
        world.tally.count(name, 1);
        now + downtime
    }

    /// forwarding.md, "Retained messages": an unpacker cannot resend the values of a store that it has lost.
    /// Gateways that connect to it do not see that the central broker needs them.
    pub fn excuse_lost_values(&self, world: &mut World) {
        let broker_forgets = world.forgot_at.is_some()
            || world.setup.behaviour.is_some_and(|behaviour| !behaviour.keeps_sessions);
        if let Some(replaced_at) = world.store_replaced_at
            && world.setup.unpacker == Some(Unpacker::Central)
            && broker_forgets
        {
            world.model.excuse_changes_until(replaced_at);
        }
    }

    fn replace_store(&mut self, world: &mut World, store: Store) -> u64 {
        let downtime = self.random.below(DOWNTIME_MAX);
        world.replace_store_of_unpacker(store, downtime);
        downtime
    }
}

impl World {
    fn unpacker_index(&self) -> usize {
        self.gateways.iter().position(|gateway| gateway.host == "unpacker").unwrap()
    }

    /// Adds a key to the bridge of the recipe.
    pub fn reload_unpacker(&mut self, key: &str) {
        let recipe = self.setup.unpacker_config(self.setup.unpacker.unwrap());
        let index = self.unpacker_index();
        self.gateways[index]
            .reload(gateway::load(&recipe.replace("client_id", &format!("{key}\nclient_id"))));
    }

    /// The unpacker is killed, and starts with another store `micros` later.
    pub fn replace_store_of_unpacker(&mut self, store: Store, micros: u64) {
        let index = self.unpacker_index();
        self.excuse_what_only_the_unpacker_has(index);
        self.store_replaced_at = Some(self.net.now);
        let unpacker = &mut self.gateways[index];
        unpacker.end(End::Kill, micros, &self.net);
        unpacker.restores = store == Store::Backup;
        unpacker.empties = store == Store::Empty;
        if store == Store::Empty {
            // forwarding-details.md: a bridge waits only for subscribers that it knows of.
            self.waits.remove("unpacker");
        }
    }

    /// unpacker.md: the guarantee ends on the unpacker's disk. So this excuses the messages, commands and
    /// dead letters in its queues, and nothing that is still on its way there.
    fn excuse_what_only_the_unpacker_has(&mut self, index: usize) {
        // The auditor's queue is discarded too. A backup may bring any of these back after later ones.
        for stored in self.gateways[index].stored_messages(None) {
            if let Some(number) = model::number(stored.payload()) {
                self.model.messages[number].excuses.order = true;
            }
        }
        for stored in self.gateways[index].stored_messages(Some("auditor")) {
            if stored.topic().contains("/state/") {
                self.model.excuse_changes(self.model.change_of(stored.topic(), stored.payload()));
            }
            // With receipts the pieces of an incomplete picture are asked for again.
            let number = if self.setup.receipts {
                self.model.identify(stored.payload())
            } else {
                model::number(stored.payload())
            };
            let Some(number) = number else { continue };
            self.model.messages[number].excuse_loss(Loss::InDiscardedStore);
            self.model.excuse_changes([number]);
        }
    }

    /// Only a piece without receipts is a dead letter, and only if a fault can have taken a piece before it.
    /// That excuses no loss of its picture.
    pub fn check_dead_pack(&mut self, letter: &Publish) -> CheckResult {
        let is_piece = pack::read(&letter.payload).is_ok_and(|pack| pack.piece.is_some());
        let (numbers, _) = self.model.contents(letter);
        let may_lack_piece = numbers.iter().map(|number| &self.model.messages[*number]).any(|picture| {
            picture.is_lost_by_broker
                || picture.was_rejected()
                || picture.no_subscriber == Some(true)
                || self.store_replaced_at >= picture.sent_at
        });
        if self.setup.receipts || !is_piece || !may_lack_piece {
            return Err(format!("dead letter: a pack with {numbers:?} had no cause"));
        }
        self.tally.count("dead letters: pieces", 1);
        Ok(())
    }

    /// With receipts a fresh message that can expire arrives, whatever the dates of gateway and unpacker are.
    pub fn check_fresh_messages(&mut self) -> CheckResult {
        if !self.setup.receipts || self.setup.unpacker.is_none() {
            return Ok(());
        }
        for site in 0..self.sites.len() {
            // Behind a NAT the connection may be dead for longer than the message lives.
            if self.sites[site].bridge.pack.is_none() || self.setup.sites[site].nat.is_some() {
                continue;
            }
            let mut number = self.publish(site, Kind::Expiring, 0);
            self.run(5 * SECOND)?;
            // time.md: a message can expire in the wait for an unset clock, but not in that for a doubted date.
            let is_set = self.gateways[site].process.as_ref().unwrap().hub().broker().calendar().is_set();
            if !is_set && let Some(millis) = self.clock_wait_millis(site) {
                self.run(millis.min(120_000) * 1000)?;
                number = self.publish(site, Kind::Expiring, 0);
            }
            self.run(55 * SECOND)?;
            let message = &self.model.messages[number];
            if message.arrived_at.is_none() {
                return Err(format!("expired: {number} was fresh: {message:?}"));
            }
            self.tally.count("fresh messages that can expire", 1);
        }
        Ok(())
    }
}
