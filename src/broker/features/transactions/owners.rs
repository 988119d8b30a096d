//! Who may decide a prepared transaction, and the record of who did.
//!
//! A transaction belongs to the user who prepared it. Only that user decides it, or an operator through
//! [`decide`](crate::Broker::decide). To commit, a client needs the right to publish its messages. One that
//! an anonymous client prepared, or that is stored without an owner row, has no owner: any client that could have
//! prepared it may decide it.
//!
//! Bound: [`DECISIONS_MAX`] decisions wait for the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidegate_model::SessionKey;
use tidegate_model::storage::RowSpace;

use super::Transactions;
use super::prepared::{DECISIONS_MAX, PreparedAction};
use crate::core::{CoreView, Dispatcher};
use crate::state::journal::Journal;
use crate::state::session::Session;
use crate::state::session::owner_rows::{read_transaction, transaction_key, user_row};

/// A client has decided a prepared transaction, or tried to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientDecision {
    /// The name of the transaction.
    pub xid: Box<str>,
    /// The client's identifier.
    pub client: Arc<str>,
    /// The client's user. `None` if it is anonymous.
    pub user: Option<Arc<str>>,
    /// Whether the client asked for a commit rather than a rollback.
    pub commit: bool,
    /// Whether the client had the right to decide. Otherwise the transaction stays prepared.
    pub is_allowed: bool,
}

#[derive(Debug, Default)]
pub(super) struct TransactionOwners {
    /// The user who prepared each transaction, by the transaction's number.
    users: BTreeMap<u32, Arc<str>>,
    pub(super) decisions: Vec<ClientDecision>,
}

impl TransactionOwners {
    pub(super) fn add(&mut self, dispatcher: &mut Dispatcher, number: u32, key: SessionKey) {
        let Some(user) = dispatcher.view().sessions[key].user().cloned() else { return };
        dispatcher.journal.put(RowSpace::Broker, transaction_key(number), user_row(&user));
        self.users.insert(number, user);
    }

    pub(super) fn remove(&mut self, journal: &mut Journal, number: u32) {
        if self.users.remove(&number).is_some() {
            journal.delete(RowSpace::Broker, transaction_key(number));
        }
    }

    pub(super) fn record(&mut self, session: &Session, xid: &str, commit: bool, is_allowed: bool) {
        if self.decisions.len() < DECISIONS_MAX {
            let client = session.client_id().clone();
            let user = session.user().cloned();
            self.decisions.push(ClientDecision { xid: xid.into(), client, user, commit, is_allowed });
        }
    }
}

impl Transactions {
    /// Whether the session's client may commit or roll back `xid`. Any client may ask about a transaction
    /// that is not prepared.
    pub(super) fn may_decide(&self, view: CoreView<'_>, key: SessionKey, xid: &str, commit: bool) -> bool {
        let Some(prepared) = self.prepared.open.get(xid) else { return true };
        let owner = self.owners.users.get(&prepared.number);
        if owner.is_some() && owner != view.sessions[key].user() {
            return false;
        }
        // Let the owner always roll back, even after losing its rights.
        if owner.is_some() && !commit {
            return true;
        }
        let Some(rights) = view.sessions[key].rights() else { return true };
        let is_allowed = |part: &PreparedAction| match part {
            PreparedAction::Publish(message) => rights.write(message.topic()).allowed,
            PreparedAction::Settle(..) if owner.is_some() => true,
            PreparedAction::Settle(slot, _) => {
                let group = view.groups.named_queue_of(slot, view.queues);
                group.is_none_or(|group| rights.reads_all(group.filter()))
            }
        };
        prepared.parts.iter().all(is_allowed)
            && prepared.staged.iter().all(|staged| staged.is_allowed(rights))
    }

    /// Restores a row of the space `Broker` if it names the owner of a transaction.
    pub(crate) fn restore_owner(&mut self, key: &[u8], value: &[u8]) {
        self.owners.users.extend(read_transaction(key, value));
    }

    /// Deletes the owner rows that have outlived their transactions.
    pub(crate) fn delete_leftover_owners(&mut self, journal: &mut Journal) {
        let open: BTreeSet<u32> = self.prepared.open.values().map(|prepared| prepared.number).collect();
        for (number, _) in self.owners.users.iter().filter(|(number, _)| !open.contains(*number)) {
            journal.delete_leftover(RowSpace::Broker, transaction_key(*number));
        }
        self.owners.users.retain(|number, _| open.contains(number));
    }
}
