//! The identity and the rights of a session's client.

use std::sync::Arc;

use smallvec::SmallVec;
use tidegate_access::{AuthMethod, Identity, Rights, RuleSet};
use tidegate_model::GroupKey;
use tidegate_model::bridge::is_own_state;
use tidegate_model::storage::RowSpace;

use super::rows::SessionOwner;
use super::{Session, owner_rows};
use crate::state::journal::Journal;

/// What a session knows about its client.
#[derive(Clone, Debug)]
pub(super) struct SessionAccess {
    /// The client's identity at its latest login.
    pub identity: Identity,
    /// The client's rights. `None` allows everything.
    pub rights: Option<Rights>,
    /// The groups whose filter the client may no longer read in full.
    pub suspended: SmallVec<[GroupKey; 1]>,
}

impl Session {
    /// The client's identity. `None` if it is anonymous.
    pub(crate) fn identity(&self) -> Option<&Identity> {
        self.access.as_ref().map(|access| &access.identity)
    }

    /// The client's user name. `None` if it is anonymous.
    pub(crate) fn user(&self) -> Option<&Arc<str>> {
        self.identity()?.user.as_ref()
    }

    /// The client's rights. `None` allows everything.
    #[inline(always)]
    pub(crate) fn rights(&self) -> Option<&Rights> {
        self.access.as_ref()?.rights.as_ref()
    }

    #[inline(always)]
    pub(crate) fn may_publish_to(&self, topic: &str) -> bool {
        self.rights().is_none_or(|rights| rights.write(topic).allowed || is_own_state(&self.client_id, topic))
    }

    /// The user who owns the session, as its row stores it.
    pub(crate) fn owner(&self) -> Option<SessionOwner> {
        Some(SessionOwner {
            user: self.user()?.clone(),
            by_token: self.identity()?.method == AuthMethod::Token,
        })
    }

    /// Stores or deletes the row which says that the session's owner has logged in by password.
    pub(super) fn store_method(&self, journal: &mut Journal) {
        let Some(Identity { user: Some(user), method, .. }) = self.identity() else { return };
        let key = owner_rows::password_key(&self.client_id);
        if method.has_password() {
            journal.put(RowSpace::Broker, key, owner_rows::user_row(user));
        } else {
            journal.delete(RowSpace::Broker, key);
        }
    }

    /// Restores that `user` has logged in by password. Returns `false` if another user owns the session now.
    pub(crate) fn restore_method(&mut self, user: &Arc<str>) -> bool {
        if let Some(access) = &mut self.access
            && access.identity.user.as_ref() == Some(user)
        {
            access.identity.method = AuthMethod::Password;
            return true;
        }
        false
    }

    /// Restores the client's identity from the stored owner and the name of its last listener.
    pub(super) fn restore_identity(&mut self, owner: Option<SessionOwner>, listener: Option<Arc<str>>) {
        let (user, method) = match owner {
            Some(SessionOwner { user, by_token: true }) => (Some(user), AuthMethod::Token),
            // Assume a certificate, whose user need not be listed anywhere. A separate row marks a password login.
            Some(SessionOwner { user, by_token: false }) => (Some(user), AuthMethod::Certificate),
            None if listener.is_some() => (None, AuthMethod::Anonymous),
            None => return,
        };
        let identity = Identity { user, method, listener, ..Identity::default() };
        self.set_access(Some(SessionAccess::without_rights(identity)));
    }

    /// The owner to record for this client's will. `None` for a bridge, to which the ACL does not apply.
    pub(crate) fn will_owner(&self) -> Option<WillOwner> {
        self.kind.has_access_control().then(|| self.identity().map(WillOwner::of).unwrap_or_default())
    }

    /// Records who the client is, and lifts all restrictions until [`restrict`](Self::restrict) is called.
    pub(crate) fn identify(&mut self, identity: Option<Identity>) {
        self.set_access(identity.map(SessionAccess::without_rights));
        self.filtered = false;
    }

    /// Applies the client's `rights`, also to its open transactions. It gets nothing from the `suspended`
    /// groups. With `filtered`, each other message is checked against the rights.
    pub(crate) fn restrict(
        &mut self,
        identity: Identity,
        rights: Rights,
        suspended: SmallVec<[GroupKey; 1]>,
        filtered: bool,
    ) {
        self.filtered = filtered;
        for transaction in self.transactions_mut() {
            transaction.check_rights(&rights);
        }
        self.set_access(Some(SessionAccess { identity, rights: Some(rights), suspended }));
    }

    /// Keeps the client's rights after a reload that has left `acl` unchanged. Returns `false` if it has none.
    pub(crate) fn keep_rights(&mut self, acl: Option<&Arc<RuleSet>>) -> bool {
        let Some(rights) = self.access.as_mut().and_then(|access| access.rights.as_mut()) else {
            return false;
        };
        if let Some(acl) = acl {
            rights.move_to(acl);
        }
        true
    }

    /// Checks each message against the ACL from now on, because the client may read only part of a new
    /// filter.
    pub(crate) fn start_filtering(&mut self) {
        self.filtered = true;
    }

    #[cfg(test)]
    pub(crate) fn is_filtered(&self) -> bool {
        self.filtered
    }

    /// The bytes that the client's names and rights use beyond those of an ordinary session.
    pub(crate) fn identity_memory(&self) -> usize {
        self.identity_charge.bytes()
    }

    fn set_access(&mut self, access: Option<SessionAccess>) {
        let identity = access.as_ref().map(|access| &access.identity);
        let rights = access.as_ref().and_then(|access| access.rights.as_ref());
        self.identity_charge.set(identity_bytes(&self.client_id, identity, rights));
        self.access = access.map(Box::new);
    }
}

impl SessionAccess {
    /// The access of a client to which no ACL applies, or none yet.
    fn without_rights(identity: Identity) -> Self {
        Self { identity, rights: None, suspended: SmallVec::new() }
    }
}

/// The client that has left a will. Its rights are checked when the will is published.
#[derive(Clone, Debug, Default)]
pub(crate) struct WillOwner {
    /// The user name. `None` for an anonymous client.
    pub user: Option<Arc<str>>,
    /// How the client has logged in, which affects its rights beside the ACL.
    pub proof: LoginProof,
    /// The name of the listener that the client has used.
    pub listener: Option<Arc<str>>,
}

/// How the owner of a will had logged in.
#[derive(Clone, Debug, Default)]
pub(crate) enum LoginProof {
    /// Anonymously, by a certificate, or by a token without rules.
    #[default]
    Other,
    /// As a user of the password file.
    Password,
    /// By a token with rules of its own. `None` after a restart: they are not stored.
    TokenRules(Option<Arc<RuleSet>>),
}

impl WillOwner {
    /// The owner of the will of a client with this identity.
    pub(crate) fn of(identity: &Identity) -> Self {
        let proof = match (&identity.rules, identity.method) {
            (Some(rules), _) => LoginProof::TokenRules(Some(Arc::clone(rules))),
            (None, method) if method.has_password() => LoginProof::Password,
            (None, _) => LoginProof::Other,
        };
        Self { user: identity.user.clone(), proof, listener: identity.listener.clone() }
    }
}

/// Bytes of a session's names and rights that [`SESSION_BYTES`](tidegate_model::limits::SESSION_BYTES) does
/// not cover.
pub(crate) fn identity_bytes(client_id: &str, identity: Option<&Identity>, rights: Option<&Rights>) -> usize {
    const COVERED_BYTES: usize = 256;
    let user = identity.and_then(|identity| identity.user.as_deref()).map_or(0, str::len);
    let token = identity.and_then(|identity| identity.rules.as_ref()).map_or(0, |rules| rules.memory());
    // Count the client ID twice, since the queue for `memory` topics has a copy.
    (2 * client_id.len() + user + token + rights.map_or(0, Rights::memory)).saturating_sub(COVERED_BYTES)
}
