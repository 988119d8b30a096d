//! What happens to the world, one second at a time: traffic, faults, and the work of operators.

use super::model::{Excuses, Kind};
use super::setup::{Bridge, Brokers, Unpacker};
use super::world::{Role, World};
use crate::kit::gateway::{self, Clock, End};
use crate::kit::scripted::Protocol;
use crate::kit::{SECOND, trace};

/// A reload is in force after so long.
const RELOAD_MICROS: u64 = 3 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Cut,
    BlackHole,
    GatewayEnds,
    DatacenterMachineEnds,
    BrokerRestarts,
    BrokerForgets,
    BrokerIsFull,
    ForbiddenMessage,
    ConsumerIsOffline,
    ActuatorIsOffline,
    Reload,
    BackupOrRestore,
    DateJumps,
    QueueRetry,
    TokenRenewal,
}

impl Fault {
    pub const ALL: [Self; 15] = [
        Self::Cut,
        Self::BlackHole,
        Self::GatewayEnds,
        Self::DatacenterMachineEnds,
        Self::BrokerRestarts,
        Self::BrokerForgets,
        Self::BrokerIsFull,
        Self::ForbiddenMessage,
        Self::ConsumerIsOffline,
        Self::ActuatorIsOffline,
        Self::Reload,
        Self::BackupOrRestore,
        Self::DateJumps,
        Self::QueueRetry,
        Self::TokenRenewal,
    ];
}

impl World {
    /// One second's messages of a site.
    pub fn add_traffic(&mut self, site: usize) {
        use Kind::{Alarm, Command, Deletion, Event, Expiring, Log, Picture, Qos0, Qos2, Reading, State};
        let kinds = [
            Reading, Reading, Reading, Qos0, Qos2, Alarm, Log, State, State, Deletion, Event, Expiring,
            Command,
        ];
        let kind = if self.random.one_in(25) { Picture } else { *self.random.pick(&kinds) };
        let most = if kind == Picture { 3 } else { 30 };
        let count = if self.random.one_in(12) { 1 + self.random.below(most) } else { 1 };
        if kind == Command && self.setup.protocol() != Protocol::Mqtt {
            return;
        }
        for _ in 0..count {
            let variant = self.random.number();
            self.publish(site, kind, variant);
        }
    }

    /// Brings a fault about, if the world has what it needs. Returns for how long it lasts.
    pub fn inject(&mut self, fault: Fault) -> u64 {
        let site = self.random.below(self.sites.len() as u64) as usize;
        let longest = *self.random.pick(&[2, 10, 90]) * SECOND;
        let micros = self.random.below(longest);
        let Some(name) = self.try_inject(fault, site, micros) else { return 0 };
        trace(self.net.now, "world", format_args!("{name}, site {site}, {} ms", micros / 1000));
        self.tally.count(name, 1);
        micros
    }

    fn try_inject(&mut self, fault: Fault, site: usize, micros: u64) -> Option<&'static str> {
        let host = self.setup.sites[site].host;
        let until = self.net.now + micros;
        let broker = self.random.below(self.setup.brokers.len() as u64) as usize;
        let consumer = Role::Consumer(self.setup.brokers[broker]);
        Some(match fault {
            Fault::Cut => {
                self.net.cut(host, micros);
                "fault: uplink cut"
            }
            Fault::BlackHole => {
                let forgets = self.random.one_in(2);
                self.net.black_hole(host, micros, forgets);
                if !forgets {
                    self.sites[site].replay_pause.note_stall(self.net.now..until);
                }
                "fault: black hole"
            }
            Fault::GatewayEnds => self.end(
                site,
                micros,
                ["fault: gateway restarts", "fault: gateway killed", "fault: gateway loses power"],
            )?,
            Fault::DatacenterMachineEnds => {
                let index = self.sites.len()
                    + self.random.below((self.gateways.len() - self.sites.len()) as u64) as usize;
                let names = match self.gateways.get(index)?.host {
                    "unpacker" => {
                        ["fault: unpacker restarts", "fault: unpacker killed", "fault: unpacker loses power"]
                    }
                    _ => ["fault: central restarts", "fault: central killed", "fault: central loses power"],
                };
                self.end(index, micros, names)?
            }
            Fault::BrokerRestarts if self.has_clean_consumer && self.setup.protocol() == Protocol::Mqtt => {
                let broker = self.scripted.get_mut(broker)?;
                broker.restart(micros / 2, false, &mut self.net);
                broker.end_session("consumer");
                self.unsubscribe(consumer, until);
                "fault: consumer is late without its session"
            }
            Fault::BrokerRestarts => {
                self.scripted.get_mut(broker)?.restart(micros, false, &mut self.net);
                "fault: broker restarts"
            }
            Fault::BrokerForgets => {
                if self.setup.protocol() != Protocol::Mqtt {
                    return None;
                }
                self.scripted.get_mut(broker)?.restart(SECOND, true, &mut self.net);
                self.unsubscribe(consumer, until);
                self.forgot_at.get_or_insert(self.net.now);
                "fault: broker forgets"
            }
            Fault::BrokerIsFull => {
                let full_until = &mut self.scripted.get_mut(broker)?.full_until;
                *full_until = until.max(*full_until);
                "fault: broker is full"
            }
            Fault::ForbiddenMessage => {
                self.scripted.first()?;
                self.publish(site, Kind::Forbidden, 0);
                "fault: forbidden message"
            }
            Fault::ConsumerIsOffline | Fault::ActuatorIsOffline => {
                let role = if fault == Fault::ConsumerIsOffline { consumer } else { Role::Actuator(site) };
                self.clients.get_mut(&role)?.go_offline(until, &mut self.net);
                if role != consumer && self.setup.sites[site].has_small_inbox {
                    self.sites[site].replay_pause.note_stall(self.net.now..until);
                }
                "fault: subscriber offline"
            }
            Fault::Reload => self.reload(site),
            Fault::BackupOrRestore => self.back_up_or_restore(site, micros)?,
            Fault::DateJumps => {
                // A wrong date looks like downtime, so it is wrong by less than a session lasts.
                let is_wrong = self.setup.sites[site].clock == Clock::Battery && self.random.one_in(2);
                let hours = if is_wrong { *self.random.pick(&[-1, 1]) } else { 0 };
                self.gateways[site].set_date(hours * 3_600_000);
                "fault: date is set"
            }
            Fault::QueueRetry | Fault::TokenRenewal => {
                let process = self.gateways[site].process.as_mut()?;
                let now = process.now(&self.net);
                let links = process.links.iter_mut().map(|driver| &mut driver.uplink.link);
                if fault == Fault::QueueRetry {
                    for link in links {
                        link.handle_retry(now);
                    }
                    "operator: queue retry"
                } else {
                    for link in links {
                        link.begin_renewal();
                    }
                    "operator: new token"
                }
            }
        })
    }

    /// `names` are those of a restart, a kill and a power cut.
    fn end(&mut self, index: usize, micros: u64, names: [&'static str; 3]) -> Option<&'static str> {
        let power_cut = End::PowerCut(1 + self.random.below(6));
        let (how, name) =
            *self.random.pick(&[(End::Orderly, 0), (End::Kill, 1), (power_cut, 2), (power_cut, 2)]);
        Some(&mut self.gateways[index]).filter(|gateway| gateway.is_running())?.end(how, micros, &self.net);
        Some(names[name])
    }

    /// A consumer has lost its session, and stays offline.
    pub fn unsubscribe(&mut self, consumer: Role, until: u64) {
        self.clients.get_mut(&consumer).unwrap().go_offline(until, &mut self.net);
        self.was_unsubscribed = true;
        for wait in self.waits.values_mut() {
            wait.on_unsubscribed();
        }
    }

    /// Writes the file of a site anew, and reloads it.
    pub fn reconfigure(&mut self, index: usize) {
        let bridge = &self.sites[index].bridge;
        trace(self.net.now, self.gateways[index].host, format_args!("is configured: {bridge:?}"));
        self.gateways[index].reload(gateway::load(&self.setup.gateway_config(index, bridge)));
    }

    fn reload(&mut self, index: usize) -> &'static str {
        let exclude = self.sites[index].bridge.exclude.clone();
        let new = Bridge { exclude, ..self.setup.draw_bridge(&mut self.random) };
        self.change_bridge(index, new);
        "operator: reload"
    }

    /// Reloads a site with another bridge, and notes what that excuses.
    pub fn change_bridge(&mut self, index: usize, new: Bridge) {
        let old = std::mem::replace(&mut self.sites[index].bridge, new.clone());
        self.reconfigure(index);
        let host = self.setup.sites[index].host;
        let site = &mut self.sites[index];
        let is_sharded = |brokers| matches!(brokers, Brokers::Sharded(_));
        // The bridge has another client ID.
        let changes_session = is_sharded(old.brokers) != is_sharded(new.brokers);
        site.had_two_sessions |= changes_session;
        site.changed_session_offline |= changes_session && !self.net.passes(host);
        if is_sharded(old.brokers) || is_sharded(new.brokers) {
            site.list_changed_at = Some(self.net.now);
        }
        if changes_session || new.keys.contains(&"protocol = 4") {
            self.waits.retain(|client, _| !client.starts_with(host));
        }
        let is_beside = self.setup.unpacker == Some(Unpacker::Beside);
        if old.pack.is_some() && new.pack.is_none() && is_beside && !self.setup.receipts {
            site.packed_until = Some(self.net.now + RELOAD_MICROS);
        }
        // packs.md: plain messages may overtake a pack, and those from before `pack` have no ID.
        let toggles_pack = old.pack.is_some() != new.pack.is_some();
        let changes_queues = old.priorities != new.priorities || old.live_first || new.live_first;
        let earlier = if self.net.now < site.changing.1 { site.changing.0 } else { Excuses::default() };
        let order = earlier.order || toggles_pack || changes_queues;
        let repeat = earlier.repeat || toggles_pack;
        site.changing = (Excuses { order, repeat, loss: None }, self.net.now + RELOAD_MICROS);
        for message in self.model.sent(index) {
            message.excuses.order |= if message.kind == Kind::Command { changes_session } else { order };
            message.excuses.repeat |= repeat;
        }
        if changes_session && self.gateways[index].restores {
            self.excuse_unknown_session(index);
        }
    }

    fn back_up_or_restore(&mut self, index: usize, micros: u64) -> Option<&'static str> {
        if !self.gateways[index].is_running() {
            return None;
        }
        if self.sites[index].backed_up_at.is_none() || self.random.one_in(3) {
            self.back_up(index);
            return Some("operator: backup");
        }
        self.restore(index, micros);
        Some("operator: restore")
    }
}
