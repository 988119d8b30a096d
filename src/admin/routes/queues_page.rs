//! Queues and links for the web UI, below `/api/v1/`: `queues`, `queues/NAME`, `queues/NAME/messages`,
//! `POST queues/NAME/move`, `POST queues/NAME/purge` and `POST links/NAME/retry`.
//!
//! Move and purge do part of the work and return how much is left: repeat them until nothing is. Both take
//! the count that the user saw, and do nothing if the queue has grown. Bounds: [`LIST_DEFAULT`],
//! [`LIST_MAX`], [`MESSAGES_MAX`].

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use tidegate_model::link::queue_names::{UNMATCHED_SUFFIX, queues_named};
use tidegate_model::refusals::text::plain;
use tidegate_model::text;

use super::acl;
use super::queues::call;
use crate::http::authorize::{By, User, name, refuse};
use crate::report::overview::QueueView;
use crate::request::queues::{Peeked, QueueRequest, QueueResponse, QueueSelection};
use crate::request::{NoReply, RequestError, Requester};

/// The default of `limit`.
const LIST_DEFAULT: usize = 100;
/// The most entries of a list.
const LIST_MAX: usize = 1000;
/// Messages that are shown at a time.
const MESSAGES_MAX: usize = 100;
/// Polls while a page is read from the disk, and the pause between them.
const POLLS_MAX: usize = 40;
const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(50);
/// Bytes of a name in the log.
const NAME_BYTES_MAX: usize = 64;

/// For viewers.
pub(crate) fn viewer_routes(broker: Requester) -> Router {
    Router::new()
        .route("/api/v1/queues", get(queues))
        .route("/api/v1/queues/{name}", get(queue))
        .with_state(broker)
}

/// For operators.
pub(crate) fn operator_routes(broker: Requester) -> Router {
    Router::new()
        .route("/api/v1/queues/{name}/messages", get(messages))
        .route("/api/v1/queues/{name}/move", post(move_messages))
        .route("/api/v1/queues/{name}/purge", post(purge))
        .route("/api/v1/links/{name}/retry", post(retry))
        .with_state(broker)
}

#[derive(Deserialize)]
struct Page {
    limit: Option<usize>,
    after: Option<String>,
    sort: Option<Order>,
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Order {
    Bytes,
    Name,
}

async fn select(broker: &Requester, which: QueueSelection) -> Result<(u64, Vec<QueueView>), Response> {
    let failed = |error: NoReply| refuse(StatusCode::SERVICE_UNAVAILABLE, "no_answer", &error.to_string());
    let overview = broker.overview().await.map_err(failed)?;
    let queues = broker.queues(which).await.map_err(failed)?;
    let queues = queues.ok_or_else(|| RequestError::CursorGone.into_response())?;
    let queues = queues.iter().map(|queue| {
        // What has a rate is in the overview already.
        let view =
            QueueView::without_rates(queue, |name| overview.dead_letters.iter().any(|dead| dead == name));
        overview.queues.iter().find(|known| known.name == view.name).cloned().unwrap_or(view)
    });
    Ok((overview.now, queues.collect()))
}

async fn queues(State(broker): State<Requester>, Query(page): Query<Page>) -> Response {
    let limit = page.limit.unwrap_or(LIST_DEFAULT).clamp(1, LIST_MAX);
    // One more tells whether a next page exists.
    let which =
        QueueSelection::Page { by_name: page.sort == Some(Order::Name), after: page.after, limit: limit + 1 };
    let (now, found) = match select(&broker, which).await {
        Ok(found) => found,
        Err(response) => return response,
    };
    let shown = &found[..found.len().min(limit)];
    let next = shown.last().filter(|_| found.len() > limit).map(|queue| &queue.name);
    Json(json!({ "api": 1, "now": now, "queues": shown, "next": next })).into_response()
}

async fn queue(State(broker): State<Requester>, Path(name): Path<String>) -> Response {
    // The totals of the bridge's queues would include the messages that do have a rule.
    if name.starts_with("$bridge/") && name.ends_with(UNMATCHED_SUFFIX) {
        let error = "the messages of a removed rule have no totals here; ask for /messages below this path";
        return refuse(StatusCode::NOT_FOUND, "unknown_queue", error);
    }
    let (now, all) = match select(&broker, QueueSelection::Named(name.clone())).await {
        Ok(found) => found,
        Err(response) => return response,
    };
    let sum = |sum: QueueView, queue: QueueView| QueueView {
        name: name.clone(),
        messages: sum.messages + queue.messages,
        bytes: sum.bytes + queue.bytes,
        oldest_ms: sum.oldest_ms.max(queue.oldest_ms),
        in_per_s: sum.in_per_s.into_iter().chain(queue.in_per_s).reduce(|a, b| a + b),
        out_per_s: sum.out_per_s.into_iter().chain(queue.out_per_s).reduce(|a, b| a + b),
        dropped: sum.dropped + queue.dropped,
        ..sum
    };
    match queues_named(&name, all, |queue| &queue.name).into_iter().reduce(sum) {
        Some(queue) => Json(json!({ "api": 1, "now": now, "queue": queue })).into_response(),
        None => unknown(&name),
    }
}

fn unknown(name: &str) -> Response {
    let error = format!("there is no queue \"{}\", or nothing waits in it", plain(name, NAME_BYTES_MAX));
    refuse(StatusCode::NOT_FOUND, "unknown_queue", &error)
}

async fn messages(
    State(broker): State<Requester>,
    Path(name): Path<String>,
    Query(page): Query<Page>,
) -> Response {
    let limit = page.limit.unwrap_or(MESSAGES_MAX).clamp(1, MESSAGES_MAX);
    for _ in 0..POLLS_MAX {
        match call(&broker, QueueRequest::Peek(name.clone(), limit), "").await {
            // The first page is on its way from the disk.
            Ok(QueueResponse::Messages(found, left)) if found.is_empty() && left > 0 => {
                tokio::time::sleep(POLL_INTERVAL).await
            }
            Ok(QueueResponse::Messages(found, left)) => {
                let found: Vec<Value> = found.iter().map(message).collect();
                return Json(json!({ "api": 1, "messages": found, "waiting": left })).into_response();
            }
            Ok(_) => return unknown(&name),
            Err(response) => return response.into_response(),
        }
    }
    refuse(
        StatusCode::SERVICE_UNAVAILABLE,
        "no_answer",
        "the messages did not come from the disk in time: try again",
    )
}

fn message(one: &Peeked) -> Value {
    let find =
        |name: &str| one.properties.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str());
    let own: Vec<_> = one.properties.iter().filter(|(name, _)| !name.starts_with("dead-letter-")).collect();
    json!({
        "topic": one.topic,
        "at": one.published,
        "bytes": one.payload_bytes,
        "text": one.text,
        "properties": own,
        "origin": find("dead-letter-origin"),
        "reason": find("dead-letter-reason"),
        "detail": find("dead-letter-detail"),
        "count": find("dead-letter-count").and_then(|count| count.parse::<u64>().ok()),
    })
}

#[derive(Deserialize)]
struct ChangeBody {
    /// Where the messages are to go; without it, back to where each came from.
    to: Option<String>,
    /// The queue's name once more, for what cannot be undone.
    name: Option<String>,
    /// How many messages were there when the decision was made.
    seen: Option<u64>,
}

/// More messages wait than were seen: the decision was made about others.
async fn is_outdated(broker: &Requester, name: &str, seen: Option<u64>) -> Option<Response> {
    let seen = seen?;
    let Ok(QueueResponse::Queues(queues)) = call(broker, QueueRequest::Queues, "").await else {
        return None;
    };
    let waiting: u64 =
        queues_named(name, queues, |queue| &queue.name).iter().map(|queue| queue.messages).sum();
    let error = format!("{} wait by now: look again", text::messages(waiting));
    (waiting > seen).then(|| refuse(StatusCode::CONFLICT, "changed", &error))
}

async fn move_messages(
    State(broker): State<Requester>,
    Path(queue): Path<String>,
    by: Option<Extension<By>>,
    user: Option<Extension<User>>,
    Json(body): Json<ChangeBody>,
) -> Response {
    // The topics of the messages are not known here, so a bridge's queue needs a rule for its own name.
    if let (Some(Extension(user)), Some(to)) = (&user, &body.to)
        && let Err(response) = acl::check_queue(&broker, user, to, &[to.as_str()]).await
    {
        return response;
    }
    if let Some(response) = is_outdated(&broker, &queue, body.seen).await {
        return response;
    }
    let done = call(&broker, QueueRequest::Move(queue, body.to), &name(by)).await;
    progress(done, "moved")
}

async fn purge(
    State(broker): State<Requester>,
    Path(queue): Path<String>,
    by: Option<Extension<By>>,
    Json(body): Json<ChangeBody>,
) -> Response {
    if body.name.as_deref() != Some(&queue) {
        let error = "repeat the name of the queue: its messages are gone for good";
        return refuse(StatusCode::CONFLICT, "name", error);
    }
    if let Some(response) = is_outdated(&broker, &queue, body.seen).await {
        return response;
    }
    let done = call(&broker, QueueRequest::Purge(queue), &name(by)).await;
    progress(done, "deleted")
}

async fn retry(
    State(broker): State<Requester>,
    Path(link): Path<String>,
    by: Option<Extension<By>>,
) -> Response {
    match call(&broker, QueueRequest::Retry(link), &name(by)).await {
        Ok(_) => Json(json!({ "api": 1 })).into_response(),
        Err(error) => error.into_response(),
    }
}

fn progress(done: Result<QueueResponse, RequestError>, what: &str) -> Response {
    match done {
        Ok(QueueResponse::Progress(done, left)) => {
            Json(json!({ "api": 1, what: done, "left": left })).into_response()
        }
        Ok(_) => refuse(StatusCode::SERVICE_UNAVAILABLE, "no_answer", "the broker gave another answer"),
        Err(error) => error.into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_letter_says_where_it_came_from_and_why() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let peeked = Peeked {
            topic: "factory/orders".into(),
            properties: vec![
                pair("dead-letter-origin", "orders"),
                pair("dead-letter-count", "5"),
                pair("article", "K-220"),
            ],
            ..Peeked::default()
        };
        let shown = message(&peeked);
        assert_eq!((&shown["origin"], &shown["count"]), (&"orders".into(), &5.into()));
        assert_eq!(shown["properties"], json!([["article", "K-220"]]));
    }
}
