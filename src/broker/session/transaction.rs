//! Open transactions of a session: what they will do, and the part of a large one that waits in the store.

use std::collections::BTreeMap;

use tidegate_access::Rights;
use tidegate_model::api::{ConnId, DeliveryId, PublishOutcome, TransactOutcome, TransactionId};
use tidegate_model::message::Message;
use tidegate_model::storage::{QueueId, Seq};

use super::prepared_rows::spill_row;
use crate::queue::QueueRef;

/// A session's open transactions.
pub(crate) type Transactions = BTreeMap<TransactionId, Transaction>;

/// What a transaction will do.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    /// A message is published.
    Publish(Message),
    /// A delivery is settled, one of the connection `of` or else of the transaction's own; its queue and
    /// place tell it from a later one under the same identifier.
    Settle { of: Option<ConnId>, delivery: DeliveryId, queue: QueueRef, seq: Seq, how: Settlement },
}

/// How a delivery ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Settlement {
    Accept,
    Reject { requeue: bool },
}

impl Settlement {
    /// Its stored form.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Accept => 0,
            Self::Reject { requeue: false } => 1,
            Self::Reject { requeue: true } => 2,
        }
    }

    /// Reads the stored form.
    pub(crate) fn from_code(code: u8) -> Option<Self> {
        [Self::Accept, Self::Reject { requeue: false }, Self::Reject { requeue: true }]
            .into_iter()
            .find(|how| how.code() == code)
    }
}

/// Memory of an action beside its message, in bytes.
pub(crate) const ACTION_OVERHEAD_BYTES: u64 = 96;

/// Topics of a spill that are asked for room at the commit.
pub(crate) const PLANNED_TOPICS_MAX: usize = 8;

/// An open transaction.
#[derive(Debug, Default)]
pub struct Transaction {
    pub(crate) actions: Vec<Action>,
    /// Memory of what is in memory.
    pub(crate) bytes: u64,
    /// What came after it.
    pub(crate) spill: Option<Box<Spill>>,
    /// Something that it was to do was refused: it will never be carried out, since that would be a part of
    /// it.
    pub(crate) refused: Option<TransactOutcome>,
}

impl Transaction {
    /// The client's rights have changed. If it may no longer publish a message, the transaction is refused.
    /// So is one whose topics are not all known.
    pub(crate) fn check_rights(&mut self, rights: &Rights) {
        let messages = self.actions.iter().filter_map(|action| match action {
            Action::Publish(message) => Some(message),
            Action::Settle { .. } => None,
        });
        let mut messages = messages.chain(self.spill.iter().flat_map(|spill| &spill.topics));
        let is_denied = messages.any(|message| !rights.write(message.topic()).allowed);
        if is_denied || self.spill.as_ref().is_some_and(|spill| spill.topics.len() >= PLANNED_TOPICS_MAX) {
            self.refused.get_or_insert(TransactOutcome::Refused(PublishOutcome::NotAuthorized));
        }
    }
}

/// The part of an open transaction that is in the store.
#[derive(Debug)]
pub(crate) struct Spill {
    pub(crate) queue: QueueId,
    /// Messages.
    pub(crate) messages: usize,
    /// Their sizes' sum.
    pub(crate) bytes: u64,
    /// The first message of each topic, without its payload.
    pub(crate) topics: Vec<Message>,
}

impl Spill {
    /// The row that makes it a part of a prepared transaction.
    pub(crate) fn row(&self) -> Box<[u8]> {
        spill_row(self.queue, &self.topics)
    }

    /// Memory that it counts for, in bytes.
    pub(crate) fn memory(&self) -> u64 {
        self.topics.iter().map(|sample| sample.memory() as u64).sum()
    }
}
