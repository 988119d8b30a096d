//! The sessions of the links inside this process.
//!
//! A link's queue is there before any client is: [`Broker::prepare_links`] makes its session and gives it
//! exactly the subscriptions of its rules. So no message is published that a link would have missed, neither
//! at the first start nor after a rule was added, and nothing new is kept for a rule that is gone. What
//! already waits for it stays: see `unmatched`.

pub(crate) mod demand;
pub(crate) mod ledgers;
pub(crate) mod priorities;
pub mod remote_requests;
pub(crate) mod retained_sync;
pub(crate) mod saved_state;
mod set_aside;
pub mod sharding;
pub mod unmatched;

use std::sync::Arc;

use tidegate_model::api::table::SessionKey;
use tidegate_model::api::{CloseReason, RetainHandling, SessionExpiry, SubscribeFilter};
use tidegate_model::link::keep_qos0::KeepQos0;
use tidegate_model::link::priority::Priority;
use tidegate_model::link::{LINK_PREFIX, goes_in_circles, is_own_state};
use tidegate_model::message::Message;
use tidegate_model::time::Now;

use crate::Broker;

/// What a link wants of one of its sessions. The one that bears its name comes first.
#[derive(Clone, Debug)]
pub struct LinkSession {
    /// Its client identifier.
    pub client_id: Arc<str>,
    /// Its subscriptions, each filter once.
    pub filters: Vec<SubscribeFilter>,
    /// What these filters match joins the queue of another session of the link.
    pub others: Vec<Box<str>>,
    /// It gets what is new while the link has [said so](tidegate_model::api::ClientCommand::Lead) (`true`),
    /// or otherwise. `None`: always.
    pub live: Option<bool>,
    /// The topics on which QoS 0 messages join its queue. `None`: they never do.
    pub keep_qos0: Option<KeepQos0>,
}

/// Messages that wait for a link which is no longer configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Abandoned {
    /// The link's client identifier.
    pub client_id: Arc<str>,
    /// How many.
    pub messages: u64,
}

impl Broker {
    /// Makes the links' sessions what they should be, behind [`restore`](Self::restore) and before anybody is
    /// served. The session of a link that is gone gets no more messages, and ends if none wait in it; the
    /// others are returned.
    pub fn prepare_links(&mut self, links: &[LinkSession], now: Now) -> Vec<Abandoned> {
        self.note_removed_rules(links, now);
        links.iter().for_each(|link| self.prepare_link(link));
        for link in links {
            let key = self.clients[&link.client_id];
            self.unsubscribe_all_but(key, &link.filters, now);
            self.set_share(key, &link.others, link.live);
        }
        let is_gone =
            |id: &str| id.starts_with(LINK_PREFIX) && !links.iter().any(|link| &*link.client_id == id);
        let mut gone: Vec<Arc<str>> = self.clients.keys().filter(|id| is_gone(id)).cloned().collect();
        gone.sort_unstable();
        gone.into_iter().filter_map(|client_id| self.abandon_link(client_id, now)).collect()
    }

    /// Names this gateway: a message that a client publishes with this name in its path is not taken in, and
    /// clients of MQTT 5.0 hear the name when they log in, so that another gateway can add it to the path of
    /// what it takes from here.
    pub fn set_gateway(&mut self, name: &str) {
        self.gateway = Some(name.into());
    }

    /// Messages that clients published and that were not taken in, since they had been here before.
    #[must_use]
    pub fn came_back(&self) -> u64 {
        self.came_back
    }

    /// The message has been here before. Links look for themselves.
    pub(crate) fn has_been_here(&self, message: &Message) -> bool {
        let (Some(own), Some(properties)) = (&self.gateway, message.properties()) else { return false };
        goes_in_circles(properties, own)
    }

    /// The client's own state would be that of a link of the same name.
    pub(crate) fn is_state_of_a_link(&self, client_id: &str, topic: &str) -> bool {
        is_own_state(client_id, topic) && self.clients.contains_key(&*format!("{LINK_PREFIX}{client_id}"))
    }

    /// The topic is that of the client's own state, and of nobody else's.
    pub(crate) fn tells_own_state(&self, key: SessionKey, topic: &str) -> bool {
        let client_id = &self.sessions[key].client_id;
        is_own_state(client_id, topic) && !self.is_state_of_a_link(client_id, topic)
    }

    fn prepare_link(&mut self, link: &LinkSession) {
        let known = self.clients.get(&link.client_id).copied();
        let key = known.unwrap_or_else(|| self.create_session(&link.client_id, SessionExpiry::Never));
        self.sessions[key].internal = true;
        self.sessions[key].keep_qos0 = link.keep_qos0.clone().map(Arc::new);
        self.keep_for_ever(key, known.is_none());
        for asked in &link.filters {
            let mut asked = asked.clone();
            if self.is_known_to_others(&link.client_id, &asked.filter) {
                // It has had the last values.
                asked.options.retain_handling = RetainHandling::Skip;
            }
            // The link asks for the same again when it attaches, and says so if it is refused.
            let _logged_by_the_link = self.subscribe_one(key, None, &asked);
        }
    }

    /// Another session of the same link has subscribed to the filter.
    fn is_known_to_others(&self, client_id: &str, filter: &str) -> bool {
        let Some((link, own)) = Priority::split(client_id) else { return false };
        let others = Priority::ALL.into_iter().filter(|priority| *priority != own);
        let sessions = others.filter_map(|priority| self.clients.get(&*priority.queue_of(link)));
        sessions.into_iter().any(|key| self.sessions[*key].subscriptions.contains_key(filter))
    }

    /// Earlier versions let the sessions of links expire like those of clients.
    fn keep_for_ever(&mut self, key: SessionKey, is_new: bool) {
        let session = &mut self.sessions[key];
        let end_at = session.end_at.take();
        let had_end = std::mem::replace(&mut session.expiry, SessionExpiry::Never) != SessionExpiry::Never;
        self.stop_session_timer(key, end_at);
        if is_new || had_end {
            self.put_session_row(key);
        }
    }

    fn unsubscribe_all_but(&mut self, key: SessionKey, kept: &[SubscribeFilter], now: Now) {
        let subscriptions = self.sessions[key].subscriptions.keys();
        let over: Vec<Box<str>> = subscriptions
            .filter(|filter| !kept.iter().any(|asked| asked.filter == **filter))
            .cloned()
            .collect();
        for filter in over {
            self.unsubscribe_one(key, &filter, now);
        }
    }

    fn abandon_link(&mut self, client_id: Arc<str>, now: Now) -> Option<Abandoned> {
        let key = *self.clients.get(&client_id)?;
        self.close(key, CloseReason::Administrative, now);
        self.unsubscribe_all_but(key, &[], now);
        self.sessions[key].internal = false;
        self.sessions[key].share = None;
        let messages = self.queues_of_session(key).map(|queue| self.queues[queue].messages()).sum();
        if messages == 0 {
            self.end_session(key, now);
            return None;
        }
        self.keep_for_ever(key, false);
        Some(Abandoned { client_id, messages })
    }
}
