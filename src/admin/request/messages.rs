//! Requests about messages: live traffic, topic rates, retained messages, publishing.

use serde::{Deserialize, Serialize};
use tidegate_model::PublishOutcome;
use tokio::sync::{mpsc, oneshot};

use super::Reply;

/// A request about messages, with the sender for its response.
#[derive(Debug)]
pub enum MessageRequest {
    /// Streams the messages that match a filter, until the receiver is dropped.
    Watch(WatchQuery, Reply<mpsc::Receiver<WatchUpdate>>),
    /// Lists the busiest topics; `None` while counting has only just begun.
    Topics(oneshot::Sender<Option<Vec<Topic>>>),
    /// Lists a page of retained messages.
    Retained(RetainedQuery, Reply<RetainedPage>),
    /// Has one bridge, or each, send its retained messages again. Returns the names of those that do.
    ResendRetained(Option<String>, oneshot::Sender<Vec<String>>),
    /// Publishes messages. The caller has checked the ACL. Returns the outcome of the first one that is
    /// rejected, or else of the last one; `None`: it is unknown.
    Publish(Vec<PublishBody>, oneshot::Sender<Option<PublishOutcome>>),
}

/// Which messages are to be watched.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct WatchQuery {
    /// Those of these topics.
    pub filter: String,
    /// Only those from this client identifier or user name.
    pub client: Option<String>,
}

/// How many retained messages a filter matches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RetainedCount {
    /// Version of the interface.
    pub api: u32,
    /// The number of messages.
    pub count: u64,
}

/// The response to a request to delete the retained messages of a filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RetainedDeleted {
    /// Version of the interface.
    pub api: u32,
    /// Messages that this request has deleted.
    pub deleted: u64,
    /// The `?after=` of the request that deletes the next ones; `None`: there are no more.
    pub next: Option<String>,
}

/// A retained message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RetainedMessage {
    /// The topic name.
    pub topic: String,
    /// When it was published, in milliseconds since 1970.
    pub at: u64,
    /// When it expires; `None`: never.
    pub expires: Option<u64>,
    /// Its quality of service.
    pub qos: u8,
    /// Bytes of its payload.
    pub bytes: u64,
    /// The payload's beginning, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The payload's beginning, if it is no text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hex: Option<String>,
}

/// Some retained messages, in the order of their topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RetainedPage {
    /// Version of the interface.
    pub api: u32,
    /// One page of messages.
    pub retained: Vec<RetainedMessage>,
    /// The `?after=` of the next page; `None`: this is the last.
    pub next: Option<String>,
}

/// The response to a request to resend retained messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RetainedResend {
    /// Version of the interface.
    pub api: u32,
    /// The bridges that send their retained messages again, each after its backlog.
    pub bridges: Vec<String>,
}

/// Which retained messages are to be seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetainedQuery {
    /// Those of these topics.
    pub filter: String,
    /// Behind this topic.
    pub after: Option<String>,
    /// How many at most.
    pub count: usize,
}

/// A message that is to be published.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PublishBody {
    /// The topic name.
    pub topic: String,
    /// The payload.
    pub text: String,
    /// The broker keeps it for those who subscribe later.
    pub retain: bool,
}

/// A message that has passed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WatchedMessage {
    /// When, in milliseconds since 1970.
    pub at: u64,
    /// The topic name.
    pub topic: String,
    /// Who has sent it; `None`: it is a will.
    pub client: Option<String>,
    /// Its quality of service.
    pub qos: u8,
    /// Its RETAIN flag.
    pub retain: bool,
    /// Bytes of its payload.
    pub bytes: u64,
    /// The payload's beginning, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The payload's beginning, if it is no text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hex: Option<String>,
}

/// What has passed since the last one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchUpdate {
    /// The messages that are shown.
    pub messages: Vec<WatchedMessage>,
    /// How many are not.
    pub skipped: u64,
}

/// Topics that begin alike.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Topic {
    /// A topic, or a filter for all that begin so.
    pub topic: String,
    /// Messages a second.
    pub per_s: f64,
    /// Bytes per second.
    pub bytes_per_s: f64,
}

/// The answer of `GET /api/v1/topics`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Topics {
    /// Version of the interface.
    pub api: u32,
    /// The busiest first; `None`: counting has just begun, retry in two seconds.
    pub topics: Option<Vec<Topic>>,
}
