//! Requests about messages: live traffic, topic rates, retained messages, publishing.

use serde::{Deserialize, Serialize};
use tidegate_model::PublishOutcome;
use tokio::sync::{mpsc, oneshot};

use super::ReplySender;

/// A request about messages, with the sender for its response.
#[derive(Debug)]
pub enum MessageRequest {
    /// Streams the messages that match a filter, until the receiver is dropped.
    Watch(WatchQuery, ReplySender<mpsc::Receiver<WatchUpdate>>),
    /// Lists the busiest topics; `None` while counting has only just begun.
    Topics(oneshot::Sender<Option<Vec<TopicTraffic>>>),
    /// Lists a page of retained messages.
    Retained(RetainedQuery, ReplySender<RetainedPage>),
    /// Has one bridge, or each, send its retained messages again. Returns the names of those that do.
    ResendRetained(Option<String>, oneshot::Sender<Vec<String>>),
    /// Publishes messages. The caller has checked the ACL. Returns the outcome of the first one that is
    /// rejected, or else of the last one; `None`: it is unknown.
    Publish(Vec<PublishBody>, oneshot::Sender<Option<PublishOutcome>>),
}

/// Which messages are to be watched.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct WatchQuery {
    /// The topic filter to watch.
    pub filter: String,
    /// Shows only messages from this client identifier or user name.
    pub client: Option<String>,
}

/// How many retained messages a filter matches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedCount {
    /// Version of the interface.
    pub api: u32,
    /// The number of messages.
    pub count: u64,
}

/// The response to a request to delete the retained messages of a filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedDeleted {
    /// Version of the interface.
    pub api: u32,
    /// Messages that this request has deleted.
    pub deleted: u64,
    /// Matching messages that this request has left, because the ACL does not let the operator write their topics.
    pub denied: u64,
    /// The `?after=` of the request that deletes the next ones; `None`: there are no more.
    pub next: Option<String>,
}

/// A retained message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedMessage {
    /// The topic name.
    pub topic: String,
    /// When the message was published, in milliseconds since 1970.
    pub at: u64,
    /// Whether `at` is only a guess: the gateway knows the date now, but did not learn it in the boot that stored
    /// the message.
    pub time_unknown: bool,
    /// When the message expires, in milliseconds since 1970; `None`: never.
    pub expires: Option<u64>,
    /// The message's quality of service.
    pub qos: u8,
    /// Size of the payload in bytes.
    pub bytes: u64,
    /// The payload's beginning, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The payload's beginning in hexadecimal, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hex: Option<String>,
}

/// Some retained messages, in the order of their topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
pub struct RetainedResend {
    /// Version of the interface.
    pub api: u32,
    /// The bridges that send their retained messages again, each after its backlog.
    pub bridges: Vec<String>,
}

/// Selects a page of retained messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetainedQuery {
    /// The topic filter to match.
    pub filter: String,
    /// The page begins after this topic.
    pub after: Option<String>,
    /// The most messages to return.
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
    /// Whether to publish the message with the RETAIN flag.
    pub retain: bool,
}

/// A message that was published during a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchedMessage {
    /// When the message was published, in milliseconds since 1970.
    pub at: u64,
    /// The topic name.
    pub topic: String,
    /// The publisher; `None`: the message is a will.
    pub client: Option<String>,
    /// The message's quality of service.
    pub qos: u8,
    /// The message's RETAIN flag.
    pub retain: bool,
    /// Size of the payload in bytes.
    pub bytes: u64,
    /// The payload's beginning, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The payload's beginning in hexadecimal, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hex: Option<String>,
}

/// The messages of a watch since its previous update.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchUpdate {
    /// The messages that are shown.
    pub messages: Vec<WatchedMessage>,
    /// The number of matching messages that were left out.
    pub skipped: u64,
}

/// The traffic of one topic, or of all topics with the same first levels.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicTraffic {
    /// A topic, or a filter for all topics with the same first levels.
    pub topic: String,
    /// Messages a second.
    pub per_s: f64,
    /// Bytes per second.
    pub bytes_per_s: f64,
}

/// The response of `GET /api/v1/topics`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicsResponse {
    /// Version of the interface.
    pub api: u32,
    /// The topics, the busiest first; `None`: counting has just begun, retry in two seconds.
    pub topics: Option<Vec<TopicTraffic>>,
}
