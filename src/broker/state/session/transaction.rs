//! Open transactions of a session: what they will do, and the part of a large one that waits in the store.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_access::Rights;
use tidegate_model::api::{TransactOutcome, TransactionId};
use tidegate_model::memory::heap_bytes;
use tidegate_model::{ConnId, DeliveryId, Message, MessageHead, PublishOutcome, QueueId, Seq};

use super::Session;
use super::prepared_rows::staged_row;
use crate::state::demand::{RetainedDemand, TransactionDemand};
use crate::state::queue::QueueRef;
use crate::state::queue::group::table::Groups;
use crate::state::queue::group::unused::QueuePins;

/// A session's open transactions.
pub(crate) type OpenTransactions = BTreeMap<TransactionId, Transaction>;

impl Session {
    /// The open transactions. `None` if the connection has never begun one.
    pub(crate) fn transactions(&self) -> Option<&OpenTransactions> {
        self.transactions.as_deref()
    }

    pub(crate) fn transactions_mut(&mut self) -> impl Iterator<Item = &mut Transaction> {
        self.transactions.iter_mut().flat_map(|open| open.values_mut())
    }
}

/// What a transaction will do.
#[derive(Clone, Debug)]
pub(crate) enum PendingAction {
    /// A message is published.
    Publish(Message),
    /// A delivery is settled. It belongs to the connection `of`, or else to the transaction's own. `queue`
    /// and `seq` distinguish it from a later delivery with the same identifier.
    Settle { of: Option<ConnId>, delivery: DeliveryId, queue: QueueRef, seq: Seq, how: Settlement },
}

/// How a delivery ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Settlement {
    Accept,
    Reject { requeue: bool },
}

impl Settlement {
    /// The byte that stands for this settlement in a row.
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

/// The most topics of a staged part that are routed again at the commit.
pub(crate) const PLANNED_TOPICS_MAX: usize = 8;

/// An open transaction.
#[derive(Debug, Default)]
pub struct Transaction {
    pub(crate) actions: Vec<PendingAction>,
    /// The bytes of memory that the transaction uses.
    pub(crate) bytes: u64,
    /// The later messages, which did not fit into memory.
    pub(crate) staged: Option<Box<StagedMessages>>,
    /// Why an action was rejected. The transaction can then never be committed, since it would be incomplete.
    pub(crate) rejected: Option<TransactOutcome>,
    /// The named queues that the messages are for, as far as they existed when those were sent.
    pub(crate) pins: QueuePins,
}

impl Transaction {
    /// The messages that are in memory.
    pub(crate) fn messages(&self) -> impl Iterator<Item = &Message> {
        self.actions.iter().filter_map(|action| match action {
            PendingAction::Publish(message) => Some(message),
            PendingAction::Settle { .. } => None,
        })
    }

    /// Marks the transaction as rejected if the new `rights` forbid one of its messages, or if not all its
    /// topics are known.
    pub(crate) fn check_rights(&mut self, rights: &Rights) {
        if self.messages().any(|message| !rights.write(message.topic()).allowed)
            || self.staged.as_ref().is_some_and(|staged| !staged.is_allowed(rights))
        {
            self.rejected.get_or_insert(TransactOutcome::Rejected(PublishOutcome::NotAuthorized));
        }
    }

    /// The transaction's messages in memory, and the samples of those in the store.
    pub(crate) fn planned_messages(&self) -> impl Iterator<Item = &Message> {
        let staged = self.staged.iter().flat_map(|staged| &staged.topics);
        self.messages().chain(staged)
    }
}

/// The part of an open transaction that is in the store.
#[derive(Debug)]
pub(crate) struct StagedMessages {
    pub(crate) queue: QueueId,
    pub(crate) messages: usize,
    /// The total size of the messages.
    pub(crate) bytes: u64,
    /// The first message of each of the first [`PLANNED_TOPICS_MAX`] topics, without its payload.
    pub(crate) topics: Vec<Message>,
    /// What the messages ask of their queues. Empty for a transaction that was restored.
    pub(crate) demand: TransactionDemand,
    /// What the whole transaction asks of the retained messages, with its part in memory.
    pub(crate) retained: RetainedDemand,
    /// The topics beyond `topics`, which are kept for ACL checks.
    further_topics: BTreeSet<Box<str>>,
    /// The memory of `further_topics`, in bytes.
    further_bytes: u64,
    /// Whether topics may be missing from both lists, because memory was short or the stored transaction
    /// has only samples.
    pub(crate) has_unknown_topics: bool,
}

/// Memory of one of a staged part's further topics, in bytes.
fn topic_memory(topic: &str) -> u64 {
    // Add 48 bytes for the topic's entry in a B-tree, whose nodes may be half empty.
    (heap_bytes(topic.len()) + 48) as u64
}

impl StagedMessages {
    /// `samples` come from the stored [`row`](Self::row), and are empty for a new staged part.
    pub(crate) fn new(queue: QueueId, messages: usize, bytes: u64, mut samples: Vec<Message>) -> Self {
        let has_unknown_topics = samples.len() == PLANNED_TOPICS_MAX;
        let further = samples.split_off(samples.len().min(PLANNED_TOPICS_MAX));
        samples.shrink_to_fit();
        let is_new = |topic: &&str| samples.iter().all(|sample| sample.topic() != *topic);
        let further_topics: BTreeSet<Box<str>> =
            further.iter().map(Message::topic).filter(is_new).map(Box::from).collect();
        let further_bytes = further_topics.iter().map(|topic| topic_memory(topic)).sum();
        let demand = TransactionDemand::default();
        let retained = RetainedDemand::default();
        Self {
            queue,
            messages,
            bytes,
            topics: samples,
            demand,
            retained,
            further_topics,
            further_bytes,
            has_unknown_topics,
        }
    }

    /// Remembers a topic beyond the planned ones if it takes at most `room` bytes, and all of them together
    /// `bytes_max`. Returns the memory that this takes.
    pub(crate) fn add_further_topic(&mut self, topic: &str, room: u64, bytes_max: u64) -> u64 {
        let memory = topic_memory(topic);
        self.has_unknown_topics |= memory > room || self.further_bytes + memory > bytes_max;
        if self.has_unknown_topics {
            return 0;
        }
        self.further_topics.insert(topic.into());
        self.further_bytes += memory;
        memory
    }

    pub(crate) fn knows(&self, topic: &str) -> bool {
        self.topics.iter().any(|sample| sample.topic() == topic) || self.further_topics.contains(topic)
    }

    /// Whether all topics of the staged part are known, and `rights` allow publishing to each.
    pub(crate) fn is_allowed(&self, rights: &Rights) -> bool {
        !self.has_unknown_topics && self.known_topics().all(|topic| rights.write(topic).allowed)
    }

    /// Adds to `pins` the named queues that the staged part may have messages for.
    pub(crate) fn pin_queues(&self, groups: &Groups, pins: &mut QueuePins) {
        if self.has_unknown_topics {
            groups.pin_all(pins);
        }
        for topic in self.known_topics() {
            groups.pin(topic, pins);
        }
    }

    fn known_topics(&self) -> impl Iterator<Item = &str> {
        self.topics.iter().map(Message::topic).chain(self.further_topics.iter().map(|topic| &**topic))
    }

    /// Encodes the staged part as a part of a prepared transaction. A stored list may be cut at
    /// [`PLANNED_TOPICS_MAX`] samples, so exactly that many means that there may be more topics. A complete
    /// list of that length repeats its first sample.
    pub(crate) fn row(&self) -> Box<[u8]> {
        let mut samples = self.topics.clone();
        if !self.has_unknown_topics {
            samples.extend(
                self.further_topics.iter().map(|topic| Message::new(topic, b"", MessageHead::default())),
            );
            if samples.len() == PLANNED_TOPICS_MAX {
                samples.push(samples[0].clone());
            }
        }
        staged_row(self.queue, &samples)
    }

    /// The memory of the staged part's lists of topics, in bytes.
    pub(crate) fn memory(&self) -> u64 {
        self.further_bytes + self.topics.iter().map(|sample| sample.memory() as u64).sum::<u64>()
    }
}
