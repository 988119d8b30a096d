//! Clients and queues as users think of them.
//!
//! Inside the broker a bridge is a session for each priority, a durable STOMP subscription is a session
//! beside that of its program, and topics with the durability `memory` have a further queue for each session.
//! Here a bridge is no client, and all queues of one owner are one *backlog*, with one [`QueueFigures`].

use smallvec::SmallVec;
use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::status::{QueueClients, QueueFigures};
use tidegate_model::{Priority, SessionKey};

use crate::Broker;
use crate::core::classes::is_memory_group;
use crate::state::queue::{Queue, QueueOwner};
use crate::state::session::Session;

/// What the MQTT and STOMP clients have at the broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientCensus {
    /// Clients with a connection.
    pub connected: u64,
    /// Persistent sessions and durable subscriptions whose client is offline.
    pub offline: u64,
    /// Durable subscriptions whose program is among the `connected`.
    pub attached_subscriptions: u64,
    /// The subscriptions of all of them, to topics and to named queues.
    pub subscriptions: u64,
    /// Retained messages, without the broker's own below `$SYS/`.
    pub retained: u64,
}

/// The queues of one owner. The first one names it.
type OwnerQueues<'a> = SmallVec<[&'a Queue; 2]>;

impl Broker {
    /// Counts the clients. This visits every session.
    pub fn client_census(&self) -> ClientCensus {
        let mut census = ClientCensus::default();
        for (_, session) in self.view().sessions.iter().filter(|(_, session)| is_of_client(session)) {
            census.subscriptions += (session.subscriptions().len() + session.consumer_count()) as u64;
            match session.conn() {
                None => census.offline += 1,
                Some(_) if session.is_durable_subscription() => census.attached_subscriptions += 1,
                Some(_) => census.connected += 1,
            }
        }

        let retained = self.view().retained;
        census.retained = (retained.usage().messages - retained.sys_count()) as u64;
        census
    }

    /// Whether the session `client_id` stands for a client that [`Self::client_census`] counts as connected
    /// or offline. So does a name without a session.
    pub fn is_client(&self, client_id: &str) -> bool {
        let Some(session) = self.view().session_of(client_id) else { return true };
        is_of_client(session) && !(session.is_durable_subscription() && session.conn().is_some())
    }

    /// The backlog of every owner.
    pub fn backlogs(&self) -> impl Iterator<Item = QueueFigures<'_>> {
        self.owners().map(|parts| self.backlog(&parts))
    }

    /// The backlogs that hold messages. The empty ones cost little.
    pub fn filled_backlogs(&self) -> impl Iterator<Item = QueueFigures<'_>> {
        let filled = self.owners().filter(|parts| parts.iter().any(|queue| queue.messages() > 0));
        filled.map(|parts| self.backlog(&parts))
    }

    fn owners(&self) -> impl Iterator<Item = OwnerQueues<'_>> {
        self.view().queues.iter().filter_map(|(_, queue)| match queue.owner() {
            QueueOwner::Group(key) => {
                (!is_memory_group(&self.view().groups[key])).then(|| OwnerQueues::from_slice(&[queue]))
            }
            QueueOwner::Session(key) => self.queues_of_owner(key),
        })
    }

    /// The queues of a client, or of all priorities of a link. `None`: another session stands for that link.
    fn queues_of_owner(&self, key: SessionKey) -> Option<OwnerQueues<'_>> {
        let tables = self.view().session_queues();
        let Some((link, _)) = Priority::split(tables.session(key).client_id()) else {
            return Some(tables.of(key).collect());
        };
        let sessions = || tables.sessions.all_of_link(link);
        (sessions().next() == Some(key)).then(|| sessions().flat_map(|key| tables.of(key)).collect())
    }

    fn backlog<'a>(&'a self, parts: &OwnerQueues<'a>) -> QueueFigures<'a> {
        let mut queue = self.view().queue_figures(parts[0]);
        for part in &parts[1..] {
            queue.add(&self.view().queue_figures(part));
        }
        if let Some((link, _)) = Priority::split(queue.name) {
            queue.name = link;
        }

        let mut clients = QueueClients::default();
        let mut count = |session: &Session| match session.conn() {
            _ if !is_of_client(session) => {}
            Some(_) => clients.connected += 1,
            None => clients.offline += 1,
        };
        let sessions = self.view().sessions;
        match parts[0].owner() {
            QueueOwner::Session(key) => count(&sessions[key]),
            QueueOwner::Group(key) => {
                let group = &self.view().groups[key];
                for member in group.members().iter().filter(|member| !member.browses()) {
                    count(&sessions[member.session]);
                }
                clients.is_forwarded = group.bridges(sessions).next().is_some();
            }
        }
        QueueFigures { clients: Some(clients), ..queue }
    }
}

/// The sessions of a removed bridge have the kind of a client, and keep their names.
fn is_of_client(session: &Session) -> bool {
    session.kind().is_client() && !session.client_id().starts_with(BRIDGE_PREFIX)
}
