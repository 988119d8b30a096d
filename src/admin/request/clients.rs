//! Requests about clients and their sessions.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tidegate_model::rejections::RejectionCause;
use tidegate_model::status::{OverdueDevices, QueueKind};

use crate::report::rejections::RejectionView;

/// The most clients that one response lists.
pub const CLIENTS_LISTED_MAX: usize = 1000;

/// A client that has a session, or had one lately.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientSummary {
    /// Client identifier.
    pub client: String,
    /// The `client-id` header of a STOMP client, whose identifier is always assigned.
    pub stomp_client_id: Option<String>,
    /// Whether the client is connected.
    pub connected: bool,
    /// The address of the client's current or last connection; `None`: this machine, or not known.
    pub address: Option<String>,
    /// `MQTT` or `STOMP`; `None`: not connected, or a bridge of this gateway.
    pub protocol: Option<String>,
    /// User name; `None`: anonymous.
    pub user: Option<String>,
    /// Whether the client is a bridge of this gateway, whose session cannot be ended.
    pub link: bool,
    /// When the client's last connection ended, in milliseconds since 1970.
    pub away_since: Option<u64>,
    /// Why the last connection ended, as in [`ConnectionRecord`]; `None`: the client is connected, or the reason is
    /// not known.
    pub disconnect_reason: Option<String>,
    /// Whether the client's session has ended, so that only its history is left.
    pub session_ended: bool,
    /// Whether the session is persistent: it is stored and outlives its connection.
    pub kept: bool,
    /// The session's expiry interval in seconds; `None`: it never expires.
    pub kept_s: Option<u64>,
    /// Messages that are queued for the client or in flight to it.
    pub waiting: u64,
    /// Total size of the waiting messages in bytes.
    pub waiting_bytes: u64,
    /// Age of the oldest waiting message in milliseconds; `None`: none waits, or the age is not known without
    /// reading the disk.
    pub oldest_ms: Option<u64>,
    /// Messages in flight: sent to the client and not yet acknowledged, also from named queues and from its
    /// shared and durable subscriptions.
    pub under_way: u64,
    /// Number of subscriptions, also those to named queues and the durable ones.
    pub subscriptions: u64,
    /// Number of open STOMP transactions.
    pub transactions: u64,
    /// Messages a second that the client publishes.
    pub per_s: f64,
    /// Topic and payload bytes a second that the client publishes.
    pub bytes_per_s: f64,
    /// Messages a second that the client receives.
    pub gets_per_s: f64,
    /// Time since the client last sent anything, in milliseconds; `None`: not connected.
    pub last_ms: Option<u64>,
    /// The version of `protocol`, such as `3.1.1`; `None`: not connected.
    pub protocol_version: Option<String>,
    /// The URL of the listener that accepted the connection; `None`: not connected.
    pub listener: Option<String>,
    /// Whether the client's listener uses TLS; `None`: not connected.
    pub tls: Option<bool>,
    /// The client's MQTT keep-alive or STOMP heart-beat interval, in milliseconds; 0: none; `None`: not
    /// connected.
    pub keep_alive_ms: Option<u64>,
    /// When the client logged in, in milliseconds since 1970; `None`: not connected.
    pub connected_since: Option<u64>,
    /// The QoS levels that the client has published with since the start, from the same sample as [`PublishedTopic`].
    pub publish_qos: Vec<u8>,
    /// What is queued for the client in all its queues; `None`: it has no session.
    pub backlog: Option<ClientBacklog>,
    /// Why the gateway does not read from the client now: it waits for `room` in a queue or on the disk, a
    /// `consumer`, the `store`, or `read_buffers`; `None`: for nothing.
    pub waits_for: Option<String>,
}

impl ClientSummary {
    /// The messages that are queued for this client alone.
    pub fn queued(&self) -> u64 {
        self.backlog.map_or(self.waiting, |backlog| backlog.own)
    }

    /// The [queued](Self::queued) messages, and those of the durable subscriptions that the client has open.
    /// It is for lists in which such a subscription has no row of its own.
    pub fn queued_with_durable(&self) -> u64 {
        self.queued() + self.backlog.map_or(0, |backlog| backlog.durable)
    }

    /// The total size of the [queued](Self::queued) messages.
    pub fn queued_bytes(&self) -> u64 {
        self.backlog.map_or(self.waiting_bytes, |backlog| backlog.own_bytes)
    }

    /// The messages that are deleted with the session.
    pub fn ends_with_session(&self) -> u64 {
        self.backlog.map_or(0, |backlog| backlog.ends_with_session)
    }
}

/// The messages that are queued for a client or in flight to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientBacklog {
    /// Messages for this client alone: `waiting`, and those of topics with the durability `memory`.
    pub own: u64,
    /// Total size of the messages in `own`, in bytes.
    pub own_bytes: u64,
    /// Messages in the shared subscriptions of which the client is a member.
    pub shared: u64,
    /// Messages in the durable STOMP subscriptions that the client has open.
    pub durable: u64,
    /// Messages that are deleted with the session: `own`, and those of each shared subscription and
    /// `auto-delete` queue that has no other member.
    pub ends_with_session: u64,
    /// Messages for this client alone that have expired since the start.
    pub expired: u64,
}

/// One connection of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionRecord {
    /// When the login was accepted, in milliseconds since 1970.
    pub connected: u64,
    /// The client's address; `None`: this machine.
    pub address: Option<String>,
    /// When the connection ended, in milliseconds since 1970; `None` while it is open.
    pub disconnected: Option<u64>,
    /// Why the connection ended: `disconnect`, `connection_lost`, `keep_alive`, `taken_over`, `operator`,
    /// `login_ended`, `protocol`, `limit` or `closed`; `None` while it is open.
    pub reason: Option<String>,
    /// Why the connection ended, as text for a person; `None` while it is open.
    pub text: Option<String>,
}

impl ConnectionRecord {
    /// Whether the connection broke or timed out, instead of being closed on purpose.
    pub fn is_lost(&self) -> bool {
        matches!(self.reason.as_deref(), Some("connection_lost" | "keep_alive"))
    }
}

/// The will of a client, without its payload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WillView {
    /// The topic name.
    pub topic: String,
    /// Quality of service.
    pub qos: u8,
    /// RETAIN flag.
    pub retain: bool,
    /// Will Delay Interval in seconds.
    pub delay_s: u64,
    /// Size of the will's payload in bytes.
    pub bytes: u64,
}

/// A subscription of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The topic filter as the client sent it. That of a named queue is `$queue/NAME`.
    pub filter: String,
    /// Granted quality of service.
    pub qos: u8,
    /// The named queue, shared subscription or durable subscription that it takes from; `None`: the client's own
    /// queue.
    pub queue: Option<SubscribedQueue>,
}

/// The queue that a subscription takes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscribedQueue {
    /// The queue's name in the API.
    pub name: String,
    /// Whose queue it is: `client` stands for a durable subscription.
    pub kind: QueueKind,
    /// Messages of the queue that are in flight to this client.
    pub in_flight: u64,
}

/// A STOMP transaction that has begun, and is not yet committed, prepared or aborted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    /// Messages that a commit will publish.
    pub publishes: u64,
    /// Deliveries that a commit will settle.
    pub settles: u64,
}

/// A topic that a client has published to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedTopic {
    /// The topic name.
    pub topic: String,
    /// The client's messages on this topic since the start. A lower bound: when the client publishes more
    /// than four messages a second, only a sample is counted.
    pub count: u64,
    /// When the last counted message arrived, in milliseconds since 1970.
    pub last: u64,
    /// The QoS of the last counted message.
    pub qos: u8,
}

/// All that is known of one client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientDetails {
    /// The client's session, if it has one.
    pub client: Option<ClientSummary>,
    /// The client's user name, also after its session has ended; `None`: anonymous, or not known.
    pub user: Option<String>,
    /// The client's last connections since the gateway started, the latest first.
    pub connections: Vec<ConnectionRecord>,
    /// The other clients whose user name is the requested name, the most recently active first; at most 20.
    pub user_clients: Vec<ClientSummary>,
    /// The number of other clients with that user name, listed in `user_clients` or not.
    pub user_clients_total: u64,
    /// The states of all clients with that user name.
    pub user_states: ClientStates,
    /// Whether the password file or the ACL has a user with the requested name; `None`: the caller may not
    /// learn that.
    pub is_user: Option<bool>,
    /// The clients whose IP address is the requested name, the most recently active first; at most 20.
    pub address_clients: Vec<ClientSummary>,
    /// The number of clients with that address, listed in `address_clients` or not.
    pub address_clients_total: u64,
    /// The states of all clients with that address; `None`: the name is no address.
    pub address_states: Option<ClientStates>,
    /// The client's subscriptions.
    pub subscriptions: Vec<Subscription>,
    /// The client's open transactions, the oldest first.
    pub transactions: Vec<OpenTransaction>,
    /// The topics that the client has published to recently, the latest first.
    pub topics: Vec<PublishedTopic>,
    /// The ACL rules that apply to the client, in order, with file and line; `None`: there is no ACL.
    pub rules: Option<Vec<String>>,
    /// Whether access is allowed where no ACL rule matches.
    pub allowed_by_default: bool,
    /// The recent rejections of the client, user or address with the requested name.
    pub refused: Vec<RejectionView>,
    /// The client's will, until it is published or cancelled.
    pub will: Option<WillView>,
}

/// How many clients of a user or an address are in each state. Each counts once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientStates {
    /// Clients that a recent rejection keeps from connecting.
    pub rejected: u64,
    /// Clients with a connection.
    pub connected: u64,
    /// The other clients that have a session or a recent connection.
    pub offline: u64,
}

impl ClientStates {
    /// Counts `members`, each an ID and whether it is connected, and the clients that the rejections keep out.
    pub fn count<'a>(
        members: &BTreeMap<&str, bool>,
        rejections: impl Iterator<Item = &'a RejectionView>,
    ) -> Self {
        let is_kept_out = |rejection: &&RejectionView| {
            let keeps_out = RejectionCause::of_code(&rejection.cause).is_some_and(RejectionCause::keeps_out);
            keeps_out && rejection.ended.is_none() && members.get(rejection.client.as_str()) != Some(&true)
        };
        let rejected: BTreeSet<_> =
            rejections.filter(is_kept_out).map(|one| (one.client.as_str(), &one.address)).collect();
        let rejected_members: BTreeSet<_> =
            rejected.iter().map(|(id, _)| *id).filter(|id| members.contains_key(id)).collect();

        let connected = members.values().filter(|is_connected| **is_connected).count();
        let offline = members.len() - connected - rejected_members.len();
        Self { rejected: rejected.len() as u64, connected: connected as u64, offline: offline as u64 }
    }
}

/// The sort order of a list of clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientSort {
    /// Largest queue first, in bytes.
    #[default]
    Waiting,
    /// Highest publish rate first.
    PerS,
    /// Most recently active first.
    Last,
    /// By client identifier.
    Name,
    /// Longest queue first, in messages.
    Messages,
}

/// Which clients are to be listed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientListQuery {
    /// The sort order.
    pub sort: ClientSort,
    /// Lists only clients whose identifier, `client-id` header, user name or address contains this text, ignoring case.
    pub find: String,
    /// The page size, at most [`CLIENTS_LISTED_MAX`].
    pub limit: Option<usize>,
    /// The `next` of the page before.
    pub after: Option<String>,
    /// The number of clients to skip.
    pub offset: usize,
    /// Reverses the sort order.
    pub reverse: bool,
    /// `true` lists only connected clients, `false` only offline ones.
    pub connected: Option<bool>,
    /// `true` lists only the sessions of bridges, `false` only the others.
    pub link: Option<bool>,
    /// Leaves out the sessions that stand for no client of their own: those of bridges, also of removed ones,
    /// and the durable subscriptions of a STOMP client that is connected.
    pub clients_only: bool,
    /// Lists only clients with exactly this user name.
    pub user: Option<String>,
    /// Lists only clients that have published with this QoS.
    pub qos: Option<u8>,
    /// Also lists recent clients whose session has ended. A client that connected only once and briefly is
    /// listed only for `find` or `user`.
    pub recent: bool,
}

impl ClientListQuery {
    /// The most clients that the response lists.
    pub fn page_size(&self) -> usize {
        self.limit.unwrap_or(CLIENTS_LISTED_MAX).min(CLIENTS_LISTED_MAX)
    }

    /// Whether `find` is empty or occurs in one of `texts`: a client's names and address.
    pub fn matches_find(&self, texts: &[Option<&str>]) -> bool {
        let find = self.find.to_lowercase();
        find.is_empty() || texts.iter().flatten().any(|text| text.to_lowercase().contains(&find))
    }
}

/// The query parameter that asks for [`VisibleUserNames::Known`].
pub const KNOWN_USERS_ONLY: &str = "known_users_only=true";

/// Which user names a response shows. One that the gateway does not know may be a device's token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VisibleUserNames {
    /// Only names that the gateway knows: for viewers, the fleet and the support bundle.
    Known,
    /// Every name that a client sent: for operators.
    All,
}

/// A request about clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientRequest {
    /// Lists the recent rejections.
    Rejections(VisibleUserNames),
    /// Lists a page of clients.
    Clients(ClientListQuery, VisibleUserNames),
    /// Returns the details of the client with this name.
    Client(String, VisibleUserNames),
    /// Closes the client's connection and keeps its session.
    Disconnect(String),
    /// Deletes the client's session, unless more messages would end with it than the given count, which the
    /// operator saw.
    End(String, Option<u64>),
}

/// The response to a [`ClientRequest`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientResponse {
    /// The recent rejections, the latest first.
    Refused(Vec<RejectionView>),
    /// One page of clients, in the requested order.
    Clients(Vec<ClientSummary>),
    /// The details of one client.
    Client(Box<ClientDetails>),
    /// The number of messages that were deleted with the session.
    Ended(u64),
    /// The connection has ended.
    Disconnected(bool),
}

/// The JSON body of a response about clients.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClientEnvelope {
    /// Version of the interface.
    pub api: u32,
    /// The time of the response, in milliseconds since 1970.
    pub now: u64,
    /// Set if a list has a further page: pass it as `after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The number of matching clients on all pages together. Set only for a list of clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total: Option<u64>,
    /// The overdue devices, if there are any. For one name, only those that it stands for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue: Option<OverdueDevices>,
    /// Flattened into the same JSON object.
    #[serde(flatten)]
    pub answer: ClientResponse,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_found_by_its_name_its_user_and_its_address() {
        let means = |find: &str| {
            let wish = ClientListQuery { find: find.into(), ..ClientListQuery::default() };
            wish.matches_find(&[Some("Pump-3"), None, Some("192.0.2.7")])
        };
        assert_eq!(["", "pump", "2.0.2", "ann"].map(means), [true, true, true, false]);
    }
}
