//! Logins: who the clients are, and which access rules are in force.

use std::sync::Arc;

use tidegate_access::policy::AccessRules;
use tidegate_access::{Identity, Rights};
use tidegate_model::rejections::RejectionCause;
use tidegate_model::{CloseReason, ConnId, Now};

use crate::Broker;

impl Broker {
    /// Replaces the users and the ACL, for existing sessions too, and closes the connections `ended`. Their wills
    /// and unacknowledged deliveries are handled under the new rules.
    pub fn set_access(&mut self, access: AccessRules, ended: &[ConnId], now: Now) {
        self.operate.outdate_counts();
        self.dispatcher.set_access(access);
        for conn in ended {
            self.end_login(*conn, now);
        }
        self.dispatcher.pump_all_groups(now);
    }

    /// The current users and ACL.
    pub fn access(&self) -> &AccessRules {
        self.dispatcher.view().access.rules()
    }

    /// Ends a connection whose login is no longer valid; `false` when it has ended already.
    pub fn end_login(&mut self, conn: ConnId, now: Now) -> bool {
        let Some(key) = self.view().sessions.of_conn(conn) else { return false };
        self.dispatcher.stats.logins_ended += 1;
        self.dispatcher.record_rejection(key, "", |_| (RejectionCause::LoginEnded, String::new()));
        self.close(key, CloseReason::NotAuthorized, now)
    }

    /// Who the client of a connection is.
    pub fn identity(&self, conn: ConnId) -> Identity {
        let sessions = self.view().sessions;
        sessions.of_conn(conn).and_then(|key| sessions[key].identity().cloned()).unwrap_or_default()
    }

    /// How the owner of a client's session has logged in. `None`: the client has no session.
    pub fn identity_of(&self, client_id: &str) -> Option<Identity> {
        Some(self.view().session_of(client_id)?.identity().cloned().unwrap_or_default())
    }

    /// The client identifier of a connection's session; `None`: it has none.
    pub fn client_id(&self, conn: ConnId) -> Option<Arc<str>> {
        let sessions = self.view().sessions;
        sessions.of_conn(conn).map(|key| sessions[key].client_id().clone())
    }

    /// Every connection and who its client is; `None`: anonymous.
    pub fn logins(&self) -> impl Iterator<Item = (ConnId, Option<&Identity>)> {
        let sessions = self.view().sessions;
        sessions.by_conn().iter().map(|(conn, key)| (*conn, sessions[*key].identity()))
    }

    /// The rights of a client's session, or those that it would get. `None`: there are no rules.
    pub fn rights_of(&self, client_id: &str, user: Option<&str>) -> Option<Rights> {
        let of_session = self.view().session_of(client_id).and_then(|session| session.rights().cloned());
        let identity = Identity { user: user.map(Arc::from), ..Identity::default() };
        of_session.or_else(|| self.dispatcher.view().access.rights_of(&identity, client_id))
    }

    /// The ACL rules that apply to a client, each with where it is written, and whether everything else is
    /// allowed. `None` if there is no ACL.
    pub fn acl_rules_of(&self, client_id: &str, user: Option<&str>) -> Option<(Vec<String>, bool)> {
        let rights = self.rights_of(client_id, user)?;
        Some((rights.texts(), rights.default_allow()))
    }
}
