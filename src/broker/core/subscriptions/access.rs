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
use tidegate_access::{AuthMethod, DecisionReason, Identity, Rights, RuleSet};
use tidegate_model::api::{LoginRejection, Will};
use tidegate_model::bridge::{BRIDGE_PREFIX, is_own_state};
use tidegate_model::topic::Filter;
use tidegate_model::{BrokerConfig, ConnectRequest, Properties, pack};

use crate::state::queue::group::table::Groups;
use crate::state::session::Session;
use crate::state::session::access::{LoginProof, WillOwner};
use crate::state::session::table::Sessions;

/// The access rules in force.
#[derive(Debug, Default)]
pub(crate) struct AccessControl {
    rules: AccessRules,
}

impl AccessControl {
    pub(crate) fn new(rules: AccessRules) -> Self {
        Self { rules }
    }

    pub(crate) fn rules(&self) -> &AccessRules {
        &self.rules
    }

    /// The session's user, unless it is a name that nothing has checked: many devices send a token as theirs.
    pub(crate) fn known_user<'a>(&self, session: &'a Session) -> Option<&'a Arc<str>> {
        session.user().filter(|user| self.rules.known_users.knows_accepted(user))
    }

    /// What a client may do, with the rules of its token if it has any. `None`: everything.
    pub(crate) fn rights_of(&self, identity: &Identity, client_id: &str) -> Option<Rights> {
        let token = identity.rules.as_ref();
        let acl = self.rules.rules.clone().or_else(|| token.map(|_| Arc::new(RuleSet::empty("", false))))?;
        Some(Rights::at_listener(
            &acl,
            identity.user.as_deref(),
            client_id,
            token,
            identity.listener.as_deref(),
        ))
    }

    /// Whether a topic or filter is rejected for a control character or a Unicode noncharacter.
    #[inline]
    pub(crate) fn rejects_characters_of(&self, topic: &str) -> bool {
        self.rules.rejects_control_characters && has_unsafe_character(topic)
    }

    /// Whether a message with these properties is rejected for the characters of its response topic.
    #[inline]
    pub(crate) fn rejects_response_topic(&self, properties: Option<&Properties>) -> bool {
        let response_topic = properties.and_then(|properties| properties.response_topic.as_deref());
        response_topic.is_some_and(|topic| self.rejects_characters_of(topic))
    }

    /// Whether the client is to be admitted without its will, which the ACL denies.
    pub(crate) fn drops_will(&self, request: &ConnectRequest, identity: &Identity, client_id: &str) -> bool {
        self.rules.drops_denied_wills && self.denies_will(request, identity, client_id)
    }

    /// Whether the ACL forbids the connecting client to publish to the topic of its will.
    fn denies_will(&self, request: &ConnectRequest, identity: &Identity, client_id: &str) -> bool {
        let is_denied = |will: &Will| {
            self.rights_of(identity, client_id).is_some_and(|rights| !rights.write(&will.topic).allowed)
                && !is_own_state(client_id, &will.topic)
        };
        request.kind.has_access_control() && request.will.as_ref().is_some_and(is_denied)
    }

    /// The Response Information for the client's CONNACK. `None` if none is configured, or if the user name
    /// or client ID to be filled in is not valid in a topic.
    pub(crate) fn response_information(&self, session: &Session) -> Option<Box<str>> {
        let template = self.rules.response_information.as_ref()?;
        tidegate_access::fill_in_names(template, session.user().map(|user| &**user), session.client_id())
            .map(Box::from)
    }

    /// Checks that a client takes neither a bridge's session nor another user's, and that it may publish its
    /// will.
    pub(crate) fn check_login(
        &self,
        request: &ConnectRequest,
        identity: &Identity,
        client_id: &str,
        sessions: &Sessions,
    ) -> Result<(), LoginRejection> {
        if !request.kind.has_access_control() {
            Ok(())
        } else if client_id.starts_with(BRIDGE_PREFIX) {
            Err(LoginRejection::ClientIdInvalid)
        } else if self.is_owned_by_another(client_id, identity, sessions)
            || self.denies_will(request, identity, client_id)
        {
            Err(LoginRejection::NotAuthorized)
        } else {
            Ok(())
        }
    }

    /// Whether sessions are bound to their users, and that of `client_id` belongs to another user who still
    /// exists.
    pub(crate) fn is_owned_by_another(
        &self,
        client_id: &str,
        identity: &Identity,
        sessions: &Sessions,
    ) -> bool {
        let owner = sessions.of_client(client_id).and_then(|key| sessions[key].identity());
        self.rules.owned_sessions
            && owner.is_some_and(|owner| owner.user != identity.user && self.exists(owner))
    }

    /// Whether the user may still log in, as far as this gateway can tell. An anonymous client is no user.
    fn exists(&self, identity: &Identity) -> bool {
        let Some(user) = &identity.user else { return false };
        let is_deleted = self.rules.users.as_ref().is_some_and(|users| users.is_deleted(user));
        let would_be_listed = match identity.method {
            AuthMethod::Certificate if is_deleted => true,
            AuthMethod::Password | AuthMethod::Scram => self.rules.lists_password_users,
            AuthMethod::Anonymous | AuthMethod::Certificate => self.rules.lists_all_users,
            AuthMethod::Token => false,
        };
        !would_be_listed || self.rules.users.as_ref().is_some_and(|users| users.find(user).is_some())
    }

    /// Records who the session's client is. Returns whether its rights must be [refreshed](Self::refresh).
    pub(in crate::core) fn log_in(&self, session: &mut Session, identity: Identity) -> bool {
        let is_known = session.kind().has_access_control()
            && (identity.user.is_some() || identity.listener.is_some() || self.rules.rules.is_some());
        session.identify(is_known.then_some(identity));
        is_known
    }

    /// Recomputes a session's rights after a login or a change of the access rules. Also decides whether each
    /// delivery needs an ACL check, and which shared subscriptions and named queues must skip the session.
    pub(in crate::core) fn refresh(
        &self,
        session: &mut Session,
        has_backlog: bool,
        groups: &Groups,
        limits: &BrokerConfig,
    ) {
        let has_acl = self.rules.rules.is_some() && session.kind().has_access_control();
        if session.identity().is_none() && !has_acl {
            return;
        }
        let identity = session.identity().cloned().unwrap_or_default();
        // Detect an offline client with a token: its claims are not stored, so they are unknown until it reconnects.
        let lacks_claims =
            identity.method == AuthMethod::Token && identity.rules.is_none() && session.conn().is_none();
        if lacks_claims {
            return session.identify(Some(identity));
        }
        let Some(rights) = self.rights_of(&identity, session.client_id()) else {
            return session.identify(Some(identity));
        };
        // Check each delivery if there is a backlog: it may come from a subscription that has ended since.
        let mut filtered = has_backlog || !session.retained_jobs().is_empty();
        let mut suspended = SmallVec::new();
        for (text, subscription) in session.subscriptions() {
            let reads_all = Filter::parse(text, limits).is_ok_and(|filter| rights.reads_all(&filter.filter));
            match subscription.group {
                Some(group) if !reads_all => suspended.push(group),
                _ => filtered |= !reads_all,
            }
        }
        let consumed = session.consumed_groups();
        suspended.extend(consumed.filter(|group| !rights.reads_all(groups[*group].filter())));
        session.restrict(identity, rights, suspended, filtered);
    }

    /// Whether the current access rules still allow a will on `topic`. Without a recorded `owner`, the check
    /// at the client's login stands.
    pub(crate) fn may_publish_will(&self, client_id: &str, owner: Option<&WillOwner>, topic: &str) -> bool {
        let Some(WillOwner { user, proof, listener }) = owner else { return true };
        let is_deleted = |user| self.rules.users.as_ref().is_some_and(|users| !users.exists(user));
        let rules = match proof {
            LoginProof::Password if user.as_deref().is_some_and(is_deleted) => return false,
            LoginProof::TokenRules(rules) => rules.clone(),
            LoginProof::Password | LoginProof::Other => None,
        };
        let identity =
            Identity { user: user.clone(), rules, listener: listener.clone(), ..Identity::default() };
        let Some(rights) = self.rights_of(&identity, client_id) else { return true };
        let decision = rights.write(topic);
        // Allow the will if no ACL rule matches: the token's rules allowed it when its client connected.
        let is_up_to_token =
            matches!(proof, LoginProof::TokenRules(None)) && decision.reason == DecisionReason::Default;
        decision.allowed || is_up_to_token || is_own_state(client_id, topic)
    }
}

/// Whether the topic contains a control character or a Unicode noncharacter.
#[inline(never)]
pub(crate) fn has_unsafe_character(topic: &str) -> bool {
    // Check for printable ASCII first, as most topics are. Without an early exit, the loop is vectorized.
    let is_printable = topic.bytes().fold(true, |so_far, byte| so_far & matches!(byte, b' '..=b'~'));
    !is_printable && pack::is_unsafe(topic)
}

#[cfg(test)]
mod tests {
    use tidegate_model::Overflow;

    use super::*;
    use crate::core::queues::owners::fixture::Tables;

    fn user(name: &str) -> Identity {
        Identity { user: Some(name.into()), method: AuthMethod::Password, ..Identity::default() }
    }

    #[test]
    fn an_owned_session_is_for_its_user_alone() {
        let access = AccessControl::new(AccessRules { owned_sessions: true, ..AccessRules::default() });
        let mut tables = Tables::new();
        let (key, _) = tables.add("device", Overflow::Reject, 0);
        assert!(access.log_in(&mut tables.sessions[key], user("ann")));
        assert!(!access.is_owned_by_another("device", &user("ann"), &tables.sessions));
        assert!(access.is_owned_by_another("device", &user("bob"), &tables.sessions));
        assert!(!AccessControl::default().is_owned_by_another("device", &user("bob"), &tables.sessions));
    }

    #[test]
    fn only_the_session_of_a_user_that_is_known_to_be_deleted_is_free() {
        for (method, lists_password_users, lists_all_users, is_free) in [
            (AuthMethod::Password, true, false, true),
            (AuthMethod::Password, false, false, false),
            (AuthMethod::Certificate, true, true, true),
            (AuthMethod::Certificate, true, false, false),
            (AuthMethod::Token, true, true, false),
        ] {
            let rules = AccessRules { lists_password_users, lists_all_users, ..AccessRules::default() };
            let access = AccessControl::new(AccessRules { owned_sessions: true, ..rules });
            let mut tables = Tables::new();
            let (key, _) = tables.add("device", Overflow::Reject, 0);
            access.log_in(&mut tables.sessions[key], Identity { method, ..user("ann") });
            assert_eq!(access.is_owned_by_another("device", &user("bob"), &tables.sessions), !is_free);
        }
    }

    #[test]
    fn a_backlog_from_before_the_rules_is_checked_message_by_message() {
        let nothing = Some(Arc::new(RuleSet::empty("", false)));
        let access = AccessControl::new(AccessRules { rules: nothing, ..AccessRules::default() });
        for has_backlog in [false, true] {
            let mut tables = Tables::new();
            let (key, _) = tables.add("device", Overflow::Reject, 0);
            let session = &mut tables.sessions[key];
            access.refresh(session, has_backlog, &tables.groups, &BrokerConfig::default());
            assert_eq!(session.is_filtered(), has_backlog);
            assert!(!session.may_read_from_queue("$queue/a", "a") && !session.may_publish_to("a"));
        }
    }
}
