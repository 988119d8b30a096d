//! Live messages and topic rates.
//!
//! `GET /api/v1/watch?filter=&client=` streams the events `message`, `skipped` (a count) and, after
//! [`WATCH_MAX`], `end`. `GET /api/v1/topics` returns rates by the first topic levels; they are counted only
//! while requested. Publishers never wait for either: the broker bounds what it samples.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{Response, Result};
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::no_response;
use crate::http::authorize::reject;
use crate::http::chunks;
use crate::request::messages::{MessageRequest, TopicsResponse, WatchQuery, WatchUpdate};
use crate::request::{Request, Requester};

/// Longest watch.
pub(crate) const WATCH_MAX: Duration = Duration::from_secs(600);
/// The interval of keep-alive comments while there are no messages.
const ALIVE_EVERY: Duration = Duration::from_secs(10);

/// For viewers: no payload is shown.
pub(crate) fn viewer_routes(broker: Requester) -> Router {
    Router::new().route("/api/v1/topics", get(topics)).with_state(broker)
}

/// The routes that operators may call.
pub(crate) fn operator_routes(broker: Requester) -> Router {
    Router::new().route("/api/v1/watch", get(watch)).with_state(broker)
}

async fn topics(State(broker): State<Requester>) -> Result<Json<TopicsResponse>> {
    let topics = broker.call(|reply| Request::Message(MessageRequest::Topics(reply))).await;
    Ok(Json(TopicsResponse { api: 1, topics: topics.map_err(no_response)? }))
}

async fn watch(State(broker): State<Requester>, Query(query): Query<WatchQuery>) -> Result<Response> {
    let outcome = broker.call(|reply| Request::Message(MessageRequest::Watch(query, reply))).await;
    let updates =
        outcome.map_err(no_response)?.map_err(|error| reject(StatusCode::CONFLICT, "not_watched", error))?;
    let (sender, events) = mpsc::channel(1);
    tokio::spawn(stream_events(updates, sender));
    Ok(chunks::event_stream(events))
}

/// Turns updates into events until the client disconnects or [`WATCH_MAX`] is over.
async fn stream_events(mut updates: mpsc::Receiver<WatchUpdate>, events: mpsc::Sender<Bytes>) {
    let end = Instant::now() + WATCH_MAX;
    loop {
        let update = tokio::select! {
            update = updates.recv() => update,
            () = tokio::time::sleep(ALIVE_EVERY) => Some(WatchUpdate::default()),
            () = tokio::time::sleep_until(end) => None,
            () = events.closed() => return,
        };
        let text = update.as_ref().map_or_else(|| event("end", &json!({})), events_of);
        if events.send(text.into()).await.is_err() || update.is_none() {
            return;
        }
    }
}

fn events_of(update: &WatchUpdate) -> String {
    if *update == WatchUpdate::default() {
        return ":\n\n".to_owned();
    }
    let messages = update.messages.iter().map(|message| event("message", &json!(message)));
    let mut out: String = messages.collect();
    if update.skipped > 0 {
        out += &event("skipped", &json!({ "skipped": update.skipped }));
    }
    out
}

fn event(name: &str, data: &Value) -> String {
    format!("event: {name}\ndata: {data}\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::messages::WatchedMessage;

    #[test]
    fn what_is_seen_becomes_events_and_silence_a_sign_of_life() {
        let message =
            WatchedMessage { topic: "a\nb".into(), text: Some("x".into()), ..WatchedMessage::default() };
        let text = events_of(&WatchUpdate { messages: vec![message], skipped: 3 });
        assert_eq!(text.lines().count(), 6, "a line break in a topic ends no line: {text}");
        assert!(text.contains("\"topic\":\"a\\nb\"") && text.ends_with("{\"skipped\":3}\n\n"), "{text}");
        assert_eq!(events_of(&WatchUpdate::default()), ":\n\n");
    }
}
