//! What the broker keeps for the bridges of this process. A *link* is a bridge's connection to one central
//! broker. It attaches like a client, with one session for each priority.
//!
//! [`Broker::prepare_links`] creates these sessions between recovery and the first listener, with exactly the
//! subscriptions of the `out` rules. So a bridge misses no message, neither at the first start nor after a
//! rule was added, and nothing new is kept for a removed rule.
//!
//! | module | job |
//! |---|---|
//! | `demand` | tells a bridge what local clients subscribe to |
//! | [`sharding`] | changes the list of central brokers without reordering messages |
//! | [`unmatched`] | messages that wait for a removed rule |
//! | `set_aside` | messages that a central broker rejects |
//! | `saved_state` | what a bridge needs at its next start |
//! | [`remote_requests`] | requests of the central broker to the gateway itself |

mod api;
mod demand;

pub mod remote_requests;

mod saved_state;
mod set_aside;
pub mod sharding;
pub mod unmatched;
pub(crate) mod window;

use std::collections::BTreeSet;
use std::sync::Arc;

use hashbrown::HashMap;
use tidegate_model::api::table::SessionKey;
use tidegate_model::api::{CloseReason, RetainHandling, SessionExpiry, SessionKind, SubscribeFilter};
use tidegate_model::link::keep_qos0::KeepQos0;
use tidegate_model::link::priority::Priority;
use tidegate_model::link::{LINK_PREFIX, is_looping, is_own_state};
use tidegate_model::message::Message;
use tidegate_model::time::{Mono, Now};

use crate::dispatch::Dispatcher;
use crate::session::share::Share;
use crate::{Broker, SessionStatus};
use demand::Demand;
use remote_requests::RemoteRequests;
use saved_state::LinkNotes;
use sharding::Sharding;

/// What the broker keeps for bridges, beside their sessions and queues.
#[derive(Debug, Default)]
pub(crate) struct Links {
    pub(crate) demand: Demand,
    pub(crate) sharding: Sharding,
    pub(crate) notes: LinkNotes,
    requests: RemoteRequests,
    /// Topics on which a bridge's messages found no room and have not been offered again. The bridge keeps
    /// these messages, which bounds them.
    rejected_topics: HashMap<SessionKey, BTreeSet<Box<str>>>,
    /// When to check whether there is room again for messages that were set aside.
    set_aside_check_at: Option<Mono>,
    /// The name of this gateway in the path of messages; `None`: it has no bridges.
    gateway: Option<Arc<str>>,
    /// Messages that clients published and that had passed this gateway before.
    came_back: u64,
}

impl Links {
    pub(crate) fn gateway(&self) -> Option<Arc<str>> {
        self.gateway.clone()
    }

    #[inline]
    pub(crate) fn set_aside_check_at(&self) -> Option<Mono> {
        self.set_aside_check_at
    }
}

/// What a bridge wants of one of its sessions. The one that bears its name comes first.
#[derive(Clone, Debug)]
pub struct LinkSession {
    /// Its client identifier.
    pub client_id: Arc<str>,
    /// Its subscriptions, each filter once.
    pub filters: Vec<SubscribeFilter>,
    /// What these filters match joins the queue of another session of the bridge.
    pub others: Vec<Box<str>>,
    /// It gets what is new while the bridge has [said so](tidegate_model::api::LinkCommand::Lead) (`true`),
    /// or otherwise. `None`: always.
    pub live: Option<bool>,
    /// The topics on which QoS 0 messages join its queue. `None`: they never do.
    pub keep_qos0: Option<KeepQos0>,
}

/// Messages that wait for a bridge which is no longer configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Abandoned {
    /// The bridge's client identifier.
    pub client_id: Arc<str>,
    /// How many.
    pub messages: u64,
}

impl Broker {
    /// Makes the bridges' sessions what they should be, behind [`restore`](Self::restore) and before anybody
    /// is served. The session of a bridge that is gone gets no more messages, and ends if none wait in it;
    /// the others are returned.
    pub fn prepare_links(&mut self, links: &[LinkSession], now: Now) -> Vec<Abandoned> {
        self.note_removed_rules(links, now);
        links.iter().for_each(|link| self.prepare_link(link));
        for link in links {
            let key = self.dispatcher.sessions.by_client()[&link.client_id];
            self.unsubscribe_all_but(key, &link.filters, now);
            self.set_share(key, &link.others, link.live);
        }
        let is_gone =
            |id: &str| id.starts_with(LINK_PREFIX) && !links.iter().any(|link| &*link.client_id == id);
        let mut gone: Vec<Arc<str>> =
            self.dispatcher.sessions.by_client().keys().filter(|id| is_gone(id)).cloned().collect();
        gone.sort_unstable();
        gone.into_iter().filter_map(|client_id| self.abandon_link(client_id, now)).collect()
    }

    /// Names this gateway: a message that a client publishes with this name in its path is not taken in, and
    /// clients of MQTT 5.0 hear the name when they log in, so that another gateway can add it to the path of
    /// what it takes from here.
    pub fn set_gateway(&mut self, name: &str) {
        self.links.gateway = Some(name.into());
    }

    /// Messages that clients published and that were not taken in, since they had been here before.
    #[must_use]
    pub fn came_back(&self) -> u64 {
        self.links.came_back
    }

    /// The client's own state would be that of a bridge of the same name.
    pub(crate) fn is_state_of_a_link(&self, client_id: &str, topic: &str) -> bool {
        is_own_state(client_id, topic)
            && self.dispatcher.sessions.by_client().contains_key(&*format!("{LINK_PREFIX}{client_id}"))
    }

    /// The topic is that of the client's own state, and of nobody else's.
    pub(crate) fn is_own_state_topic(&self, key: SessionKey, topic: &str) -> bool {
        let client_id = &self.dispatcher.sessions[key].client_id;
        is_own_state(client_id, topic) && !self.is_state_of_a_link(client_id, topic)
    }

    fn prepare_link(&mut self, link: &LinkSession) {
        let known = self.dispatcher.sessions.of_client(&link.client_id);
        let key = known.unwrap_or_else(|| self.create_session(&link.client_id, SessionExpiry::Never));
        self.dispatcher.sessions[key].kind = SessionKind::Bridge;
        self.dispatcher.sessions[key].keep_qos0 = link.keep_qos0.clone().map(Arc::new);
        self.never_expire(key, known.is_none());
        for asked in &link.filters {
            let mut asked = asked.clone();
            if self.is_known_to_others(&link.client_id, &asked.filter) {
                // It has had the last values.
                asked.options.retain_handling = RetainHandling::Skip;
            }
            // The bridge asks for the same again when it attaches, and says so if it is refused.
            let _logged_by_the_link = self.subscribe_one(key, None, &asked);
        }
    }

    /// Another session of the same bridge has subscribed to the filter.
    fn is_known_to_others(&self, client_id: &str, filter: &str) -> bool {
        let Some((link, own)) = Priority::split(client_id) else { return false };
        let others = Priority::ALL.into_iter().filter(|priority| *priority != own);
        let sessions =
            others.filter_map(|priority| self.dispatcher.sessions.by_client().get(&*priority.queue_of(link)));
        sessions.into_iter().any(|key| self.dispatcher.sessions[*key].subscriptions.contains_key(filter))
    }

    /// Earlier versions let the sessions of bridges expire like those of clients.
    fn never_expire(&mut self, key: SessionKey, is_new: bool) {
        let session = &mut self.dispatcher.sessions[key];
        let end_at = session.end_at.take();
        let had_end = std::mem::replace(&mut session.expiry, SessionExpiry::Never) != SessionExpiry::Never;
        self.stop_session_timer(key, end_at);
        if is_new || had_end {
            self.put_session_row(key);
        }
    }

    fn unsubscribe_all_but(&mut self, key: SessionKey, kept: &[SubscribeFilter], now: Now) {
        let subscriptions = self.dispatcher.sessions[key].subscriptions.keys();
        let over: Vec<Box<str>> = subscriptions
            .filter(|filter| !kept.iter().any(|asked| asked.filter == **filter))
            .cloned()
            .collect();
        for filter in over {
            self.unsubscribe_one(key, &filter, now);
        }
    }

    fn abandon_link(&mut self, client_id: Arc<str>, now: Now) -> Option<Abandoned> {
        let key = *self.dispatcher.sessions.by_client().get(&client_id)?;
        self.close(key, CloseReason::Administrative, now);
        self.unsubscribe_all_but(key, &[], now);
        self.dispatcher.sessions[key].kind = SessionKind::Client;
        self.dispatcher.sessions[key].share = None;
        let messages = self.dispatcher.sessions[key]
            .queues(&self.dispatcher.groups)
            .map(|queue| self.dispatcher.queues[queue].messages())
            .sum();
        if messages == 0 {
            self.end_session(key, now);
            return None;
        }
        self.never_expire(key, false);
        Some(Abandoned { client_id, messages })
    }

    /// All queues of the bridge whose own queue is called `link`.
    #[must_use]
    pub fn queues_of_link(&self, link: &str) -> Vec<SessionStatus<'_>> {
        Priority::ALL.into_iter().filter_map(|priority| self.session(&priority.queue_of(link))).collect()
    }

    /// What the session's queue leaves to other queues of its bridge from now on.
    fn set_share(&mut self, key: SessionKey, others: &[Box<str>], live: Option<bool>) {
        let client_id = self.dispatcher.sessions[key].client_id.clone();
        let main_session =
            Priority::split(&client_id).and_then(|(link, _)| self.dispatcher.sessions.of_client(link));
        let main_session = main_session.unwrap_or(key);
        if main_session == key && others.is_empty() && live.is_none() {
            self.dispatcher.sessions[key].share = None;
            return;
        }
        // A bridge that continues has said which queue gets what is new.
        let leads = self.dispatcher.sessions[key].share.as_ref().is_some_and(|share| share.leads);
        self.dispatcher.sessions[key].share =
            Some(Box::new(Share { others: others.to_vec(), live, leads, ..Share::of(main_session) }));
    }

    /// What is published from now on joins the queue of what is live of this bridge, or the bridge's own
    /// queue again.
    pub(crate) fn lead(&mut self, key: SessionKey, is_live: bool) {
        if let Some(share) = &mut self.dispatcher.sessions[key].share {
            share.leads = is_live;
        }
    }
}

impl Links {
    /// The message is not to be routed: it is a request to the gateway itself, or has passed it before.
    /// Bridges check the path of their messages themselves.
    #[inline]
    pub(crate) fn intercepts(&mut self, dispatcher: &Dispatcher, key: SessionKey, message: &Message) -> bool {
        if !dispatcher.sessions[key].kind.is_client() {
            return self.requests.take_request(dispatcher, key, message);
        }
        let (Some(own), Some(properties)) = (&self.gateway, message.properties()) else { return false };
        let is_loop = is_looping(properties, own);
        self.came_back += u64::from(is_loop);
        is_loop
    }

    /// A bridge's message found no room. Later ones on its topic must not overtake it.
    pub(crate) fn note_rejected(&mut self, key: SessionKey, topic: &str) {
        self.rejected_topics.entry(key).or_default().insert(topic.into());
    }

    /// An earlier message of this bridge on the same topic found no room, and has not been offered again.
    #[inline]
    pub(crate) fn follows_rejected(&self, key: SessionKey, topic: &str) -> bool {
        self.rejected_topics.get(&key).is_some_and(|topics| topics.contains(topic))
    }

    /// The bridge offers its rejected messages again, or has disconnected.
    pub(crate) fn forget_rejected(&mut self, key: SessionKey) {
        self.rejected_topics.remove(&key);
    }
}
