//! Requests about named queues, bridge queues and prepared transactions.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tidegate_model::status::DataUsage;
use tidegate_model::status::QueueStatus;

use super::conditions::MessageFilter;

/// The default count of a peek.
pub const PEEK_COUNT: usize = 10;

/// Which queues of sessions, shared subscriptions, bridges and named queues are listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueSelection {
    /// Those that this name stands for: one, or all of a bridge.
    Named(String),
    /// A page of all.
    Page(QueueListQuery),
}

/// Which queues are listed, and in which order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct QueueListQuery {
    /// The sort order.
    pub sort: QueueSort,
    /// Reverses it.
    pub reverse: bool,
    /// Only those with this in their name, in any case.
    pub find: String,
    /// Only those that are empty, or only the others.
    pub empty: Option<bool>,
    /// The last name of the page before.
    pub after: Option<String>,
    /// So many are skipped.
    pub offset: usize,
    /// How many at most.
    pub limit: Option<usize>,
}

/// Which queue comes first in a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueueSort {
    /// The one with the most bytes.
    #[default]
    Bytes,
    /// The one with the most messages.
    Messages,
    /// The one with the oldest message.
    Oldest,
    /// By name.
    Name,
}

/// The queues of a [`QueueSelection`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SelectedQueues {
    /// In order.
    pub queues: Vec<QueueStatus>,
    /// How many match, on all pages together.
    pub total: u64,
    /// How many of those that match `find` are empty, whether they are listed or not.
    pub empty: u64,
    /// A further page follows.
    pub has_more: bool,
}

/// A named queue, or a bridge's.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct QueueLine {
    /// Its name, without `$queue/`. A bridge's is `$bridge/<link>`.
    pub name: String,
    /// Unsettled messages.
    pub messages: u64,
    /// Their sizes' sum.
    pub bytes: u64,
    /// Messages in flight to consumers or held by prepared transactions.
    pub under_way: u64,
    /// Consumers, subscriptions included. A bridge is its queue's only one, whether its central broker is
    /// online or not.
    pub consumers: u64,
    /// Messages that have joined it since the start.
    pub enqueued: u64,
    /// Messages that consumers took since the start.
    pub taken: u64,
    /// Messages that consumers rejected permanently, or that came back too often, since the start.
    pub rejected: u64,
    /// Messages that expired since the start.
    pub expired: u64,
    /// Messages that were moved to another queue since the start.
    #[serde(default)]
    pub moved: u64,
    /// Messages that an operator removed since the start.
    #[serde(default)]
    pub purged: u64,
}

/// A message as a peek shows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Peeked {
    /// The topic name.
    pub topic: String,
    /// When it was published, in milliseconds since 1970.
    pub published: u64,
    /// User properties, in order.
    pub properties: Vec<(String, String)>,
    /// Bytes of its payload.
    pub payload_bytes: u64,
    /// The payload's beginning, if it is text.
    pub text: Option<String>,
    /// Its sequence number in the queue; set by a search.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// The whole payload in Base64, if requested and at most [`PAYLOAD_BYTES_MAX`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload: Option<String>,
}

/// Payloads that a search shows as a whole.
pub const PAYLOAD_BYTES_MAX: usize = 4 << 20;

/// A part of a queue that is searched.
#[derive(Clone, Debug, PartialEq)]
pub struct Search {
    /// The queue's name.
    pub queue: String,
    /// Selects the messages.
    pub filter: MessageFilter,
    /// What is to be done with them.
    pub action: QueueAction,
    /// Messages for one answer.
    pub count: usize,
    /// From this number on; 0: from the start.
    pub from: u64,
    /// Up to here, exclusive; 0: up to what comes last now.
    pub end: u64,
}

/// What a search does with matching messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueAction {
    /// Returns them.
    Show {
        /// With their payloads.
        whole: bool,
    },
    /// They are removed.
    Purge,
    /// They go to a queue, or to where they come from.
    Move(Option<String>),
}

impl QueueAction {
    /// It changes something.
    pub fn is_change(&self) -> bool {
        !matches!(self, Self::Show { .. })
    }
}

/// What a part of a queue held.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FoundPart {
    /// Messages that are shown.
    pub messages: Vec<Peeked>,
    /// Messages moved or removed.
    pub done: u64,
    /// Matching messages that could not be moved or removed.
    pub stay: u64,
    /// Why the first of them does.
    pub why: Option<String>,
    /// A warning, if some messages could not be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<String>,
    /// Where to go on; absent: everything was searched.
    pub next: Option<u64>,
    /// Where the search ends.
    pub end: u64,
}

/// A message that is to join a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Imported {
    /// The topic name.
    pub topic: String,
    /// When it was published, in milliseconds since 1970; `None`: now.
    pub published: Option<u64>,
    /// User properties, in order.
    pub properties: Vec<(String, String)>,
    /// The payload.
    pub payload: Vec<u8>,
}

/// A prepared transaction.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TransactionLine {
    /// The transaction's identifier.
    pub xid: String,
    /// When it was prepared, in milliseconds since 1970.
    pub since: u64,
    /// Messages that it will publish.
    pub publishes: u64,
    /// Deliveries that it will settle.
    pub settles: u64,
}

/// A request about queues or prepared transactions.
#[derive(Clone, Debug, PartialEq)]
pub enum QueueRequest {
    /// Lists all queues.
    Queues,
    /// The first messages of one.
    Peek(String, usize),
    /// Shows, moves or removes matching messages.
    Search(Box<Search>),
    /// Removes messages that wait.
    Purge(String),
    /// Deletes a queue.
    Delete(String),
    /// Moves messages to a queue, or to where they come from.
    Move(String, Option<String>),
    /// Puts messages into a queue.
    Import(String, Arc<[Imported]>),
    /// Reconnects a bridge now, without waiting for its backoff.
    Retry(String),
    /// Adds so many bytes to the budget of a bridge, for this period.
    Grant(String, u64),
    /// Prepared transactions.
    Transactions,
    /// Commits one, or rolls it back.
    Decide(String, bool),
}

impl QueueRequest {
    /// It changes something.
    pub fn is_change(&self) -> bool {
        match self {
            Self::Queues | Self::Peek(..) | Self::Transactions | Self::Retry(_) => false,
            Self::Search(search) => search.action.is_change(),
            Self::Grant(..) => true,
            Self::Purge(_) | Self::Delete(_) | Self::Move(..) | Self::Import(..) | Self::Decide(..) => true,
        }
    }
}

/// The response to a [`QueueRequest`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueueResponse {
    /// All queues, by name.
    Queues(Vec<QueueLine>),
    /// Messages, and how many wait.
    Messages(Vec<Peeked>, u64),
    /// Messages dealt with, and how many are left.
    Progress(u64, u64),
    /// What a part of a queue held.
    Found(FoundPart),
    /// Prepared transactions.
    Transactions(Vec<TransactionLine>),
    /// The state of a budget after a grant.
    Granted(DataUsage),
    /// Success without data.
    Done,
}

/// The response to a grant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Granted {
    /// Version of the interface.
    pub api: u32,
    /// The count and the budget of the bridge, with the grant.
    pub usage: DataUsage,
}
