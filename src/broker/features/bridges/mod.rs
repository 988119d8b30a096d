//! What the broker keeps for the bridges of this process. A *link* is a bridge's connection to one central
//! broker. It attaches like a client, with one session for each priority.
//!
//! | module | job |
//! |---|---|
//! | `prepare` | makes their sessions what the configuration says |
//! | `api` | what the driver asks while they run |
//! | `demand` | tells a bridge what local clients subscribe to |
//! | `first_jobs` | tells a bridge when it has the jobs that waited on disk at its login |
//! | [`sharding`] | changes the list of central brokers without reordering messages |
//! | [`unmatched`] | messages that wait for a removed rule |
//! | `postponed` | messages that a central broker rejects |
//! | `waiting_rejections` | those of them whose dead letters wait for disk space |
//! | [`saved_state`] | what a bridge needs at its next start |

mod api;
mod demand;
mod first_jobs;
mod postponed;
mod prepare;
pub mod saved_state;
pub mod sharding;
pub mod unmatched;
mod waiting_rejections;

use std::collections::BTreeSet;
use std::sync::Arc;

use hashbrown::HashMap;
use heapless::Deque;
use tidegate_model::bridge::path::is_looping;
use tidegate_model::bridge::{BRIDGE_PREFIX, FLEET_REQUEST_TOPIC, is_own_state};
use tidegate_model::{Message, Mono, SessionKey};

use crate::core::Dispatcher;
use crate::state::journal::CommitPoint;
use crate::state::session::Session;
use crate::state::session::table::Sessions;
use demand::SubscriptionDemand;
use first_jobs::FirstJobWaits;
use saved_state::SavedBridgeStates;
use sharding::ShardedBridges;
use waiting_rejections::WaitingRejections;

pub use crate::core::bridges::sessions::LinkSessionConfig;

/// Requests that wait for the driver. More are dropped: their senders get no response and ask again.
const REQUESTS_MAX: usize = 8;
/// Longest payload of a request.
const REQUEST_BYTES_MAX: usize = 4096;

/// What the broker keeps for bridges, beside their sessions and queues.
#[derive(Debug, Default)]
pub struct BridgeServices {
    pub(crate) demand: SubscriptionDemand,
    pub(crate) first_jobs: FirstJobWaits,
    pub(crate) sharding: ShardedBridges,
    pub(crate) saved_state: SavedBridgeStates,
    requests: Deque<RemoteRequest, REQUESTS_MAX>,
    pub(crate) waiting_rejections: WaitingRejections,
    /// Topics on which a bridge's messages found no room and have not been offered again. The bridge keeps
    /// these messages, which bounds them.
    rejected_topics: HashMap<SessionKey, BTreeSet<Box<str>>>,
    /// When to check whether the dead-letter queue has room for postponed messages.
    postponed_check_at: Option<Mono>,
    /// The name of this gateway in the path of messages; `None`: it has no bridges.
    gateway: Option<Arc<str>>,
    /// Messages that clients published and that had passed this gateway before.
    came_back: u64,
}

/// Messages that wait for a bridge which is no longer configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbandonedQueue {
    /// The bridge's client identifier.
    pub client_id: Arc<str>,
    /// The number of messages.
    pub messages: u64,
}

impl BridgeServices {
    /// Names this gateway. A message that a client publishes with this name in its path is dropped. Clients
    /// of MQTT 5.0 get the name at login, so that another gateway can add it to the path of what it takes
    /// from here.
    pub fn set_gateway(&mut self, name: &str) {
        self.gateway = Some(name.into());
    }

    /// Messages that clients published and that were dropped, since they had passed this gateway before.
    pub fn came_back(&self) -> u64 {
        self.came_back
    }

    /// What the bridges have saved for their next start.
    pub fn saved_state(&self) -> &SavedBridgeStates {
        &self.saved_state
    }

    /// Whether a [remote request](RemoteRequest) waits.
    #[inline]
    pub fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    /// The remote requests since the last call.
    pub fn take_requests(&mut self) -> Vec<RemoteRequest> {
        std::mem::take(&mut self.requests).into_iter().collect()
    }

    pub(crate) fn gateway(&self) -> Option<Arc<str>> {
        self.gateway.clone()
    }

    /// When to check postponed messages, a pending change of a sharded bridge, or a read of first jobs.
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Mono> {
        Mono::earliest([self.postponed_check_at, self.sharding.deadline(), self.first_jobs.deadline()])
    }

    /// A bridge asks which filters below `filters` local clients want.
    pub(crate) fn watch(&mut self, dispatcher: &mut Dispatcher, key: SessionKey, filters: &[Box<str>]) {
        if dispatcher.view().sessions[key].kind().is_bridge() {
            self.demand.watch(key, filters, dispatcher.view().sessions, &dispatcher.limits);
            self.report_demand(dispatcher, CommitPoint::PAST);
        }
    }

    /// Tells waiting bridges about changed demand. Call it after subscriptions have changed, with the commit point
    /// at which they are durable.
    pub(crate) fn report_demand(&mut self, dispatcher: &mut Dispatcher, after: CommitPoint) {
        for (key, after, event) in
            self.demand.take_reports(after, dispatcher.view().sessions, &dispatcher.limits)
        {
            dispatcher.send_ack(key, after, event);
        }
    }

    /// Consumes a message that must not be routed, and returns whether it did: a request to the gateway
    /// itself, or a message that has passed this gateway before. Bridges check the path of their messages
    /// themselves.
    #[inline]
    pub(crate) fn intercepts(&mut self, publisher: &Session, message: &Message) -> bool {
        if !publisher.kind().is_client() {
            let is_request = message.topic_bytes() == FLEET_REQUEST_TOPIC.as_bytes();
            if is_request && message.payload().len() <= REQUEST_BYTES_MAX {
                let request = RemoteRequest { link: publisher.client_id().clone(), message: message.clone() };
                let _dropped_if_full = self.requests.push_back(request);
            }
            return is_request;
        }
        let Some(own) = &self.gateway else { return false };
        let Some(properties) = message.properties() else { return false };
        let is_loop = is_looping(message.topic(), message.payload(), properties, own);
        if is_loop {
            self.came_back += 1;
        }
        is_loop
    }

    /// Records that a bridge's message found no room, so that later ones on its topic do not overtake it.
    pub(crate) fn record_rejected(&mut self, key: SessionKey, topic: &str) {
        self.rejected_topics.entry(key).or_default().insert(topic.into());
    }

    /// Whether an earlier message of this bridge on the same topic found no room, and has not been offered
    /// again.
    #[inline]
    pub(crate) fn follows_rejected(&self, key: SessionKey, topic: &str) -> bool {
        self.rejected_topics.get(&key).is_some_and(|topics| topics.contains(topic))
    }

    /// Unblocks the topics of a bridge that offers its rejected messages again, or has disconnected.
    pub(crate) fn forget_rejected(&mut self, key: SessionKey) {
        self.rejected_topics.remove(&key);
    }
}

impl Sessions {
    /// Whether the client's own state topic is also that of a bridge of the same name.
    pub(crate) fn is_state_of_a_bridge(&self, client_id: &str, topic: &str) -> bool {
        is_own_state(client_id, topic) && self.of_client(&format!("{BRIDGE_PREFIX}{client_id}")).is_some()
    }

    /// Whether `topic` is the client's own state topic, and not also that of a bridge.
    pub(crate) fn is_own_state_topic(&self, key: SessionKey, topic: &str) -> bool {
        is_own_state(self[key].client_id(), topic) && !self.is_state_of_a_bridge(self[key].client_id(), topic)
    }
}

/// A request to the gateway itself that has arrived through a bridge, as a message to [`FLEET_REQUEST_TOPIC`], which
/// no client can send and no client gets. The [response](crate::Broker::respond_to_request) goes only to that bridge.
/// Neither is ever stored.
#[derive(Clone, Debug)]
pub struct RemoteRequest {
    /// The client ID of the bridge that has received the request.
    pub link: Arc<str>,
    /// The request as it was received.
    pub message: Message,
}
