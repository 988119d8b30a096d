//! What the driver asks about prepared transactions, for operators and for the log.

use tidegate_model::Now;
use tidegate_model::api::TransactOutcome;

use super::owners::ClientDecision;
use super::prepared::{PreparedAction, PreparedStatus};
use crate::Broker;

impl Broker {
    /// Commits or rolls back a prepared transaction. Its effects are durable with the batch being built.
    pub fn decide(&mut self, xid: &str, commit: bool, now: Now) -> TransactOutcome {
        self.transactions.decide(&mut self.dispatcher, xid, commit, now)
    }

    /// The names of the prepared transactions that have timed out and were rolled back since the last call.
    /// The list has the same limit as the remembered decisions.
    pub fn take_timed_out(&mut self) -> Vec<Box<str>> {
        std::mem::take(&mut self.transactions.prepared.timed_out)
    }

    /// All prepared transactions, by name.
    pub fn prepared_transactions(&self) -> impl Iterator<Item = PreparedStatus> + '_ {
        self.transactions.prepared.open.iter().map(|(xid, prepared)| {
            let publishes =
                prepared.parts.iter().filter(|part| matches!(part, PreparedAction::Publish(_))).count();
            let settles = prepared.parts.len() - publishes;
            let publishes = publishes + prepared.staged.as_ref().map_or(0, |staged| staged.messages);
            PreparedStatus { xid: xid.clone(), since: prepared.since, publishes, settles }
        })
    }

    /// Whether [`take_decisions`](Self::take_decisions) would return any.
    #[inline]
    pub fn has_decisions(&self) -> bool {
        !self.transactions.owners.decisions.is_empty()
    }

    /// The decisions of clients since the last call, for the log.
    pub fn take_decisions(&mut self) -> Vec<ClientDecision> {
        std::mem::take(&mut self.transactions.owners.decisions)
    }
}
