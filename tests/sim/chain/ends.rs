//! What the end of a gateway's process excuses: a crash, and a restore from a backup.

use tidegate_bridge::status::LinkState;

use super::model::{self, Exclusion, Kind, Loss};
use super::setup::Brokers;
use super::world::{Role, World};
use crate::kit::SECOND;
use crate::kit::gateway::End;

/// `keep_qos0` promises nothing for the last second before a crash. Two more allow for the commit.
const QOS0_AT_RISK: u64 = 3 * SECOND;
/// A gateway has read a message of its device after so long, unless it holds that device back.
const READING: u64 = SECOND / 10;
/// A bridge has subscribed after so much time with a working connection, also `on_demand`.
const SUBSCRIBING: u64 = 10 * SECOND;

impl World {
    pub fn back_up(&mut self, index: usize) {
        self.gateways[index].back_up();
        self.sites[index].backed_up_at = Some(self.net.now);
        self.sites[index].backed_up_sessions = self.sessions_of(index);
    }

    /// Stops a site's gateway, which starts from its backup `micros` later.
    pub fn restore(&mut self, index: usize, micros: u64) {
        if self.drains_session_that_backup_lacks(index) {
            self.excuse_unknown_session(index);
        }
        self.gateways[index].end(End::Orderly, micros, &self.net);
        self.gateways[index].restores = true;
        self.sites[index].is_restoring = true;
    }

    /// A process has ended.
    pub fn on_end(&mut self, index: usize) {
        let now = self.net.now;
        let gateway = &self.gateways[index];
        for (_, wait) in self.waits.iter_mut().filter(|(client, _)| client.starts_with(gateway.host)) {
            wait.on_end(gateway.restores, now);
        }
        let Some(site) = self.sites.get_mut(index) else { return };
        site.ended_at = now;
        let is_restored = std::mem::take(&mut site.is_restoring);
        if gateway.last_end == Some(End::Orderly) {
            self.confirm_qos0(index);
        } else {
            self.excuse_qos0(index);
        }
        if is_restored {
            self.excuse_restore(index);
        }
    }

    /// forwarding-details.md, "Commands after a restore": they stay in a session that the gateway does not know.
    pub fn excuse_unknown_session(&mut self, index: usize) {
        self.sites[index].unknown_session_left = Some(SUBSCRIBING);
        for command in self.model.sent(index).filter(|message| message.kind == Kind::Command) {
            command.excuse_loss(Loss::InUnknownSession);
        }
    }

    /// That excuse ends when the bridge has had the time to subscribe anew at the broker that gets commands.
    pub fn advance_unknown_sessions(&mut self, micros: u64) {
        for (site, gateway) in self.sites.iter_mut().zip(&self.gateways) {
            let (Some(left), Some(process)) = (site.unknown_session_left, &gateway.process) else { continue };
            let url = format!("mqtt://{}:1883", self.setup.first_hop());
            let mut links = process.links.iter().map(|link| link.status.snapshot());
            let is_up = links.any(|link| link.state == LinkState::Up && link.address == url);
            if is_up && self.net.passes(gateway.host) {
                site.unknown_session_left = left.checked_sub(micros);
            }
        }
    }

    /// The client IDs of a running gateway's links.
    fn sessions_of(&self, index: usize) -> Vec<String> {
        let links = &self.gateways[index].process.as_ref().unwrap().links;
        links.iter().map(|link| link.config.client_id.clone()).collect()
    }

    /// Whether the bridge still has a client ID that is neither configured nor in the backup.
    fn drains_session_that_backup_lacks(&self, index: usize) -> bool {
        let site = &self.sites[index];
        let is_sharded = matches!(site.bridge.brokers, Brokers::Sharded(_));
        self.sessions_of(index).iter().any(|client| {
            let is_of_shard = client != self.gateways[index].host;
            is_of_shard != is_sharded && !site.backed_up_sessions.contains(client)
        })
    }

    /// An orderly stop keeps the QoS 0 messages that the gateway has read, even if no later commit has.
    fn confirm_qos0(&mut self, index: usize) {
        if !self.clients[&Role::Device(index)].is_idle() {
            return;
        }
        for number in std::mem::take(&mut self.sites[index].unconfirmed) {
            let message = &mut self.model.messages[number];
            if message.sent_at.is_some_and(|at| at + READING <= self.net.now) {
                message.acknowledged_at = Some(self.net.now);
            }
        }
    }

    fn excuse_qos0(&mut self, index: usize) {
        let since = self.net.now.saturating_sub(QOS0_AT_RISK);
        for message in self.model.sent(index) {
            if message.kind == Kind::Qos0 && message.sent_at >= Some(since) {
                message.excuse_loss(Loss::Qos0BeforeCrash);
            }
        }
    }

    /// backup.md: what was received after the backup is lost, and what was delivered after it comes again.
    fn excuse_restore(&mut self, index: usize) {
        self.sites[index].was_restored = true;
        self.excuse_replaced_commands(index);
        let backed_up_at = self.sites[index].backed_up_at.expect("a restore needs a backup");
        for message in self.model.sent(index).filter(|message| message.kind != Kind::Command) {
            let is_in_backup = message.acknowledged_at.is_some_and(|at| at < backed_up_at);
            if !is_in_backup {
                message.excuse_loss(Loss::NotInBackup);
                message.is_retained = false;
            }
            message.excuses.order |= !is_in_backup || matches!(message.kind, Kind::State | Kind::Expiring);
            // It may have gone to another central broker, so that the repeat is new to this one.
            let has_left = message.has_crossed || message.arrived_at.is_some();
            message.excuses.order |= has_left && self.setup.brokers.len() > 1;
            // The backup's retained event leaves for the first time once its filter is taken out.
            message.excuses.order |= message.kind == Kind::Event && message.exclusion != Exclusion::Forwarded;
            // It may have been dropped after the backup, and is not dropped again.
            let site = &self.setup.sites[index];
            message.excuses.order |= site.overflow.is_some() || site.age_max.is_some();
        }
    }

    /// A restore takes only the commands in the replaced store. The others have arrived, or still wait at the
    /// central broker.
    fn excuse_replaced_commands(&mut self, index: usize) {
        let stored = self.gateways[index].stored_messages(None);
        for number in stored.iter().filter_map(|message| model::number(message.payload())) {
            let message = &mut self.model.messages[number];
            if message.kind == Kind::Command {
                message.excuse_loss(Loss::NotInBackup);
                message.excuses.order = true;
            }
        }
    }
}
