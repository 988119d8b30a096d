//! Who may do what: the access rules applied to sessions, publishers, subscriptions and deliveries.
//!
//! A client that connects gets the [`Rights`] that the rules in force give it; a change of the rules gives
//! every session new ones. Publishing and subscribing are checked as they are asked for. A session all of
//! whose subscriptions it may read as a whole is not looked at again; any other one is *filtered*: each
//! message is checked when it is to join the session's queue and again when it is to leave it, so that
//! nothing is delivered once its right is withdrawn. A member of a shared subscription that may no longer
//! read all of it is passed over.
//!
//! Without rules nothing of this costs more than a check of an absent value. Bridges inside this process are
//! exempt.

use std::sync::Arc;

use smallvec::SmallVec;
use tidegate_access::policy::AccessRules;
use tidegate_access::{Identity, Method, Reason, Rights, RuleSet};
use tidegate_model::api::table::SessionKey;
use tidegate_model::api::{CloseReason, ConnId, ConnectRequest, Refusal, SubscribeOutcome, Will};
use tidegate_model::link::{LINK_PREFIX, is_own_state};
use tidegate_model::message::Message;
use tidegate_model::refusals::Cause;
use tidegate_model::storage::Space;
use tidegate_model::time::Now;
use tidegate_model::topic::Filter;

use super::Dispatcher;
use super::classes::is_memory;
use super::publish::is_sys;
use crate::Broker;
use crate::queue::Discard;
use crate::session::access::{Proof, SessionAccess, WillOwner};
use crate::session::rows::{Owner, qos2_key};

impl Broker {
    /// Other rules are in force from now on.
    pub fn set_access(&mut self, access: AccessRules, now: Now) {
        self.set_access_and_end(access, &[], now);
    }

    /// The same, and the logins of these connections end. Their wills, and what they give back, are handled
    /// under the new rules.
    pub fn set_access_and_end(&mut self, access: AccessRules, ended: &[ConnId], now: Now) {
        self.dispatcher.set_access(access);
        for conn in ended {
            self.end_login(*conn, now);
        }
        self.dispatcher.pump_all_groups(now);
    }

    /// The rules in force.
    #[must_use]
    pub fn access(&self) -> &AccessRules {
        &self.dispatcher.access
    }

    /// Ends a connection whose login no longer counts; `false` when it is over already.
    pub fn end_login(&mut self, conn: ConnId, now: Now) -> bool {
        let Some(key) = self.dispatcher.sessions.of_conn(conn) else { return false };
        self.dispatcher.stats.logins_ended += 1;
        self.dispatcher.notice(key, "", |_| (Cause::LoginEnded, String::new()));
        self.close(key, CloseReason::NotAuthorized, now)
    }

    /// Who the client of a connection is.
    #[must_use]
    pub fn identity(&self, conn: ConnId) -> Identity {
        let session =
            self.dispatcher.sessions.by_conn().get(&conn).map(|key| &self.dispatcher.sessions[*key]);
        session
            .and_then(|session| session.access.as_ref())
            .map(|access| access.identity.clone())
            .unwrap_or_default()
    }

    /// The client identifier of a connection's session; `None`: it has none.
    #[must_use]
    pub fn client_id(&self, conn: ConnId) -> Option<Arc<str>> {
        self.dispatcher
            .sessions
            .by_conn()
            .get(&conn)
            .map(|key| self.dispatcher.sessions[*key].client_id.clone())
    }

    /// Every connection and who its client is; `None`: anonymous.
    pub fn logins(&self) -> impl Iterator<Item = (ConnId, Option<&Identity>)> {
        self.dispatcher.sessions.by_conn().iter().map(|(conn, key)| {
            let access = self.dispatcher.sessions[*key].access.as_ref();
            (*conn, access.map(|access| &access.identity))
        })
    }

    /// The access rules that apply to a client, with their places, and whether everything else is allowed.
    /// `None`: there are no rules.
    #[must_use]
    pub fn rules_about(&self, client_id: &str, user: Option<&str>) -> Option<(Vec<String>, bool)> {
        let session =
            self.dispatcher.sessions.by_client().get(client_id).map(|key| &self.dispatcher.sessions[*key]);
        if let Some(rights) = session.and_then(|session| session.access.as_ref()?.rights.as_ref()) {
            return Some((rights.texts(), rights.default_allow()));
        }
        let rights = Rights::new(self.dispatcher.access.rules.as_ref()?, user, client_id, None);
        Some((rights.texts(), rights.default_allow()))
    }
}

impl Dispatcher {
    pub(crate) fn set_access(&mut self, access: AccessRules) {
        self.access = access;
        let keys: Vec<SessionKey> = self.sessions.by_client().values().copied().collect();
        keys.into_iter().for_each(|key| self.refresh_rights(key));
    }

    /// Members that were suspended may get messages again.
    fn pump_all_groups(&mut self, now: Now) {
        let mut keys: Vec<SessionKey> = self.sessions.by_client().values().copied().collect();
        keys.sort_unstable();
        for key in keys {
            for group in self.sessions[key].groups.clone() {
                if is_memory(&self.groups[group]) {
                    self.pump_memory(group, now);
                } else {
                    self.pump_group(group, now);
                }
            }
        }
    }

    /// Where a client may have its answers sent. `None` if nothing is configured, or a name of the client
    /// cannot stand in a topic.
    pub(crate) fn response_information(&self, key: SessionKey) -> Option<Box<str>> {
        let template = self.access.response_information.as_ref()?;
        let session = &self.sessions[key];
        let user = session.access.as_ref().and_then(|access| access.identity.user.as_deref());
        tidegate_access::fill_in_names(template, user, &session.client_id).map(Box::from)
    }

    /// A client may not take another one's session, or a bridge's, and may publish its will.
    pub(crate) fn check_login(
        &self,
        request: &ConnectRequest,
        identity: &Identity,
        client_id: &str,
    ) -> Result<(), Refusal> {
        if !request.kind.has_access_control() {
            return Ok(());
        }
        if client_id.starts_with(LINK_PREFIX) {
            return Err(Refusal::ClientIdInvalid);
        }
        let owner = self
            .sessions
            .by_client()
            .get(client_id)
            .and_then(|key| self.sessions[*key].access.as_ref()?.identity.user.as_ref());
        if self.access.owned_sessions && owner.is_some_and(|owner| Some(owner) != identity.user.as_ref()) {
            return Err(Refusal::NotAuthorized);
        }
        let allowed = |will: &Will| {
            let rights = self.rights_of(identity.user.as_deref(), client_id, identity.rules.as_ref());
            rights.is_none_or(|rights| rights.write(&will.topic).allowed)
                || is_own_state(client_id, &will.topic)
        };
        if request.will.as_ref().is_none_or(allowed) { Ok(()) } else { Err(Refusal::NotAuthorized) }
    }

    pub(crate) fn rights_of(
        &self,
        user: Option<&str>,
        client_id: &str,
        token: Option<&Arc<RuleSet>>,
    ) -> Option<Rights> {
        match (&self.access.rules, token) {
            (None, None) => None,
            (Some(rules), token) => Some(Rights::new(rules, user, client_id, token)),
            (None, Some(token)) => {
                let nothing = Arc::new(RuleSet::empty("", false));
                Some(Rights::new(&nothing, user, client_id, Some(token)))
            }
        }
    }

    /// A client has connected, or the session was found in the store: who its client is.
    pub(crate) fn set_identity(&mut self, key: SessionKey, identity: Identity) {
        let is_known = identity.method != Method::Anonymous || self.access.rules.is_some();
        let session = &mut self.sessions[key];
        if !is_known || !session.kind.has_access_control() {
            session.set_access(None);
            session.filtered = false;
            return;
        }
        let access = SessionAccess { identity, rights: None, suspended: SmallVec::new() };
        session.set_access(Some(access));
        self.refresh_rights(key);
        // What waits from earlier may be what it may not read, whatever it subscribes to now.
        let waits = self.has_backlog(key);
        let session = &mut self.sessions[key];
        let restricted = session.access.as_ref().is_some_and(|access| access.rights.is_some());
        session.filtered |= restricted && waits;
    }

    /// The session was found in the store: whose it is.
    pub(crate) fn restore_owner(&mut self, key: SessionKey, owner: Owner) {
        let method = if owner.by_token { Method::Token } else { Method::Password };
        let identity = Identity { user: Some(owner.user), method, ..Identity::default() };
        let access = SessionAccess { identity, rights: None, suspended: SmallVec::new() };
        self.sessions[key].set_access(Some(access));
    }

    /// Whose the session is, for its row.
    pub(crate) fn owner_of(&self, key: SessionKey) -> Option<Owner> {
        let identity = &self.sessions[key].access.as_ref()?.identity;
        let by_token = identity.method == Method::Token;
        Some(Owner { user: identity.user.clone()?, by_token })
    }

    /// Works out what a session may do, after it or the rules have changed.
    fn refresh_rights(&mut self, key: SessionKey) {
        let session = &self.sessions[key];
        if session.access.is_none() && (self.access.rules.is_none() || !session.kind.has_access_control()) {
            return;
        }
        let identity = session.access.as_ref().map(|access| access.identity.clone()).unwrap_or_default();
        // What a token says is not stored: nothing is known until its holder is back.
        let unknown = identity.method == Method::Token && identity.rules.is_none() && session.conn.is_none();
        let rights = match unknown {
            true => None,
            false => self.rights_of(identity.user.as_deref(), &session.client_id, identity.rules.as_ref()),
        };
        let had_rights = session.access.as_ref().is_some_and(|access| access.rights.is_some());
        let waits = self.has_backlog(key);
        let mut suspended = SmallVec::new();
        let mut filtered = rights.is_some() && waits && (session.filtered || !had_rights);
        for (text, subscription) in &session.subscriptions {
            let Some(rights) = &rights else { break };
            let filter = Filter::parse(text, &self.limits);
            let whole = filter.is_ok_and(|filter| rights.reads_all(&filter.filter));
            match subscription.group {
                Some(group) if !whole => suspended.push(group),
                _ => filtered |= !whole,
            }
        }
        for group in session.consumers.iter().flat_map(|consumers| consumers.values()) {
            let filter = self.groups[*group].filter();
            if rights.as_ref().is_some_and(|rights| !rights.reads_all(filter)) {
                suspended.push(*group);
            }
        }
        let session = &mut self.sessions[key];
        session.filtered = filtered;
        if let (Some(rights), Some(open)) = (&rights, &mut session.transactions)
            && session.access.as_ref().and_then(|old| old.rights.as_ref()) != Some(rights)
        {
            open.values_mut().for_each(|transaction| transaction.check_rights(rights));
        }
        session.set_access(Some(SessionAccess { identity, rights, suspended }));
    }

    /// Whether the session's client may subscribe; what it may not read of the filter is kept from it message
    /// by message.
    pub(crate) fn may_subscribe_to(&mut self, key: SessionKey, filter: &Filter, competing: bool) -> bool {
        let session = &mut self.sessions[key];
        let Some(rights) = session.access.as_ref().and_then(|access| access.rights.as_ref()) else {
            return true;
        };
        if !rights.subscribe(&filter.filter, competing).allowed {
            self.stats.denied_subscribes += 1;
            return false;
        }
        session.filtered |= !competing && !rights.reads_all(&filter.filter);
        true
    }

    /// Whether the session's client may consume a named queue.
    pub(super) fn may_consume(&mut self, key: SessionKey, queue: &str) -> bool {
        let filter = Filter { share: None, filter: queue.into() };
        let may = self.may_subscribe_to(key, &filter, true);
        if !may {
            self.notice_subscribe(key, queue, SubscribeOutcome::NotAuthorized);
        }
        may
    }

    /// Whether the session's client may publish to the topic.
    #[inline(always)]
    pub(crate) fn may_publish_to(&self, key: SessionKey, topic: &str) -> bool {
        let session = &self.sessions[key];
        let rights = session.access.as_ref().and_then(|access| access.rights.as_ref());
        rights.is_none_or(|rights| {
            rights.write(topic).allowed || is_sys(topic) && is_own_state(&session.client_id, topic)
        })
    }

    /// Whether the message may go to the session's client, and joins no other queue of the same bridge
    /// instead.
    #[inline(always)]
    pub(crate) fn may_deliver(&self, key: SessionKey, message: &Message) -> bool {
        let session = &self.sessions[key];
        (!session.filtered || self.may_read(key, message.topic()))
            && session
                .share
                .as_ref()
                .is_none_or(|share| self.placements.may_join(share, message.topic(), &self.sessions))
    }

    /// Whether the session's client may read the topic. To be asked of a session that is filtered.
    #[cold]
    pub(super) fn may_read(&self, key: SessionKey, topic: &str) -> bool {
        let access = self.sessions[key].access.as_ref();
        let rights = access.and_then(|access| access.rights.as_ref());
        rights.is_none_or(|rights| rights.read(topic).allowed)
    }

    /// The message in front of the session's queue may no longer go to its client: it leaves the queue.
    pub(super) fn drop_denied_front(&mut self, key: SessionKey) {
        let session = &mut self.sessions[key];
        let own = session.queue;
        let queue = &mut self.queues[own];
        let Some(entry) = queue.discard(&mut self.budget, Discard::Denied, |_| true) else { return };
        if let Some(id) = session.resend.remove(&entry.seq)
            && let Some(slot) = session.inflight.remove(id)
            && slot.has_row
            && let Some(number) = session.number
        {
            self.journal.delete(Space::OutboundQos2, qos2_key(number, id.get()));
        }
        self.stats.dropped_denied += 1;
        queue.settle_in(&mut self.journal, entry.seq, entry.message.size());
    }

    /// The user of the session's client; `None`: anonymous.
    pub(crate) fn user_of(&self, key: SessionKey) -> Option<&Arc<str>> {
        self.sessions[key].access.as_ref()?.identity.user.as_ref()
    }

    /// Whose will it is that the session's client leaves; `None`: a bridge's.
    pub(crate) fn will_owner(&self, key: SessionKey) -> Option<WillOwner> {
        let session = &self.sessions[key];
        let owner = session.access.as_ref().map(|access| WillOwner::of(&access.identity));
        (session.kind.has_access_control()).then(|| owner.unwrap_or_default())
    }

    /// Whether a will may still be published. One without an owner was checked when its client connected.
    pub(crate) fn may_publish_will(&self, client_id: &str, owner: Option<&WillOwner>, topic: &str) -> bool {
        let Some(WillOwner { user, proof }) = owner else { return true };
        let is_deleted = |user| self.access.users.as_ref().is_some_and(|users| users.find(user).is_none());
        let token = match proof {
            Proof::Password if user.as_deref().is_some_and(is_deleted) => return false,
            Proof::TokenRules(rules) => rules.as_ref(),
            Proof::Password | Proof::Other => None,
        };
        let Some(rights) = self.rights_of(user.as_deref(), client_id, token) else { return true };
        let decision = rights.write(topic);
        // Where the ACL has no rule, the token's rules allowed it when its client connected.
        let is_up_to_token = matches!(proof, Proof::TokenRules(None)) && decision.reason == Reason::Default;
        decision.allowed || is_up_to_token || is_own_state(client_id, topic)
    }
}
