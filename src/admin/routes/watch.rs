//! Messages as they pass, and which topics occur most.
//!
//! `GET /api/v1/watch?filter=` gives server-sent events: `message`, `skipped` (how many were not shown), and
//! `end` after [`WATCH_MAX`]. `GET /api/v1/topics` gives the first levels of topics with what is published
//! there; it counts while somebody asks. Nobody who publishes waits for either. How much is shown is bounded
//! where the messages pass, in the broker.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::messages::{KeptReply, PublishBody, PublishReply, RetainedQuery};
use crate::http::authorize::refuse;
use crate::http::chunks;

/// How long somebody may watch.
pub const WATCH_MAX: Duration = Duration::from_secs(600);
/// When nothing passes, the connection is kept open so often.
const ALIVE_EVERY: Duration = Duration::from_secs(10);
/// Questions that may wait for the broker.
const REQUESTS_MAX: usize = 16;
/// Milliseconds that the broker has for an answer.
const ANSWER_MILLIS_MAX: u64 = 4000;

/// A message that has passed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Passed {
    /// When, in milliseconds since 1970.
    pub at: u64,
    /// Its topic.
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
    pub messages: Vec<Passed>,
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
    /// Their sizes.
    pub bytes_per_s: f64,
}

/// The answer of `GET /api/v1/topics`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Topics {
    /// Version of the interface.
    pub api: u32,
    /// The most frequent ones first; `None`: counting has just begun, ask again in two seconds.
    pub topics: Option<Vec<Topic>>,
}

/// Where the answer to somebody who wants to watch goes; the error is a sentence.
pub type WatchReply = oneshot::Sender<Result<mpsc::Receiver<WatchUpdate>, String>>;

/// What is asked.
#[derive(Debug)]
pub enum WatchRequest {
    /// Somebody watches this filter until the channel is closed.
    Watch(String, WatchReply),
    /// Which topics occur most.
    Topics(oneshot::Sender<Option<Vec<Topic>>>),
    /// Some of the retained messages.
    Retained(RetainedQuery, KeptReply),
    /// A message is to be published, whoever may do so.
    Publish(PublishBody, PublishReply),
}

/// The driver's end.
pub type WatchRequests = mpsc::Receiver<WatchRequest>;

/// Asks the driver. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Watches {
    requests: mpsc::Sender<WatchRequest>,
}

/// Makes both ends.
#[must_use]
pub fn watch_channel() -> (Watches, WatchRequests) {
    let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
    (Watches { requests }, receiver)
}

impl Watches {
    /// `None`: the broker did not answer in time.
    pub(crate) async fn ask<T>(
        &self,
        question: impl FnOnce(oneshot::Sender<T>) -> WatchRequest,
    ) -> Option<T> {
        let (sender, answer) = oneshot::channel();
        let ask = async {
            self.requests.send(question(sender)).await.ok()?;
            answer.await.ok()
        };
        tokio::time::timeout(Duration::from_millis(ANSWER_MILLIS_MAX), ask).await.ok().flatten()
    }
}

/// For viewers: no payload is shown.
pub(crate) fn looks(source: Watches) -> Router {
    Router::new().route("/api/v1/topics", get(topics)).with_state(source)
}

/// For operators.
pub(crate) fn acts(source: Watches) -> Router {
    Router::new().route("/api/v1/watch", get(watch)).with_state(source)
}

pub(crate) fn unavailable() -> Response {
    refuse(StatusCode::SERVICE_UNAVAILABLE, "no_answer", "the broker did not answer in time")
}

async fn topics(State(source): State<Watches>) -> Response {
    match source.ask(WatchRequest::Topics).await {
        Some(topics) => Json(Topics { api: 1, topics }).into_response(),
        None => unavailable(),
    }
}

#[derive(Deserialize)]
struct WatchQuery {
    filter: String,
}

async fn watch(State(source): State<Watches>, Query(wanted): Query<WatchQuery>) -> Response {
    match source.ask(|reply| WatchRequest::Watch(wanted.filter, reply)).await {
        Some(Ok(sights)) => {
            let (sender, events) = mpsc::channel(1);
            tokio::spawn(tell(sights, sender));
            let about = [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-store")];
            (about, chunks::body(events)).into_response()
        }
        Some(Err(error)) => refuse(StatusCode::CONFLICT, "not_watched", &error),
        None => unavailable(),
    }
}

/// Makes events of what is seen, until nobody reads them any more or the time is over.
async fn tell(mut sights: mpsc::Receiver<WatchUpdate>, events: mpsc::Sender<Bytes>) {
    let end = Instant::now() + WATCH_MAX;
    loop {
        let sight = tokio::select! {
            sight = sights.recv() => sight,
            () = tokio::time::sleep(ALIVE_EVERY) => Some(WatchUpdate::default()),
            () = tokio::time::sleep_until(end) => None,
            () = events.closed() => return,
        };
        let text = sight.as_ref().map_or_else(|| event("end", &json!({})), written);
        if events.send(text.into()).await.is_err() || sight.is_none() {
            return;
        }
    }
}

fn written(sight: &WatchUpdate) -> String {
    if *sight == WatchUpdate::default() {
        return ":\n\n".to_owned();
    }
    let messages = sight.messages.iter().map(|message| event("message", &json!(message)));
    let mut out: String = messages.collect();
    if sight.skipped > 0 {
        out += &event("skipped", &json!({ "skipped": sight.skipped }));
    }
    out
}

fn event(name: &str, data: &Value) -> String {
    format!("event: {name}\ndata: {data}\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_seen_becomes_events_and_silence_a_sign_of_life() {
        let message = Passed { topic: "a\nb".into(), text: Some("x".into()), ..Passed::default() };
        let text = written(&WatchUpdate { messages: vec![message], skipped: 3 });
        assert_eq!(text.lines().count(), 6, "a line break in a topic ends no line: {text}");
        assert!(text.contains("\"topic\":\"a\\nb\"") && text.ends_with("{\"skipped\":3}\n\n"), "{text}");
        assert_eq!(written(&WatchUpdate::default()), ":\n\n");
    }
}
