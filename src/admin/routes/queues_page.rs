//! Queues and bridges for the web UI, below `/api/v1/`: `queues`, `queues/NAME`, `queues/NAME/count`,
//! `POST queues/NAME/move`, `POST queues/NAME/purge`, `POST links/NAME/retry` and
//! `POST bridges/NAME/grant?bytes=`.
//!
//! Move and purge do part of the work and return how much is left: repeat them until nothing is. Both take
//! the count that the user saw, and do nothing if the queue has grown. Bounds: [`LIST_DEFAULT`],
//! [`LIST_MAX`].

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{Response, Result};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use tidegate_bridge::config::budget::BUDGET_BYTES;
use tidegate_model::bridge::queue_names::UNMATCHED_SUFFIX;
use tidegate_model::rejections::text::plain;
use tidegate_model::status::QueueName;
use tidegate_model::text;
use tidegate_model::text::units::Volume;

use super::queues::{JobLog, QueueInPath, call, resolve};
use super::{acl, no_response};
use crate::http::actor::Actor;
use crate::http::authorize::{PasswordUser, reject};
use crate::report::overview::{QueueKind, QueueView};
use crate::request::conditions::MessageFilter;
use crate::request::queues::{
    GrantResponse, QueueAction, QueueListQuery, QueueRequest, QueueResponse, QueueSearch, QueueSelection,
    SearchStepResult, SelectedQueues,
};
use crate::request::{NoReply, RequestError, Requester};

/// The default of `limit`.
const LIST_DEFAULT: usize = 100;
/// The most entries of a list.
const LIST_MAX: usize = 1000;
/// The length at which a name is truncated in the log.
const NAME_BYTES_MAX: usize = 64;
const UNEXPECTED: &str = "unexpected response from the broker";

/// The routes that viewers may call.
pub(crate) fn viewer_routes(broker: Requester) -> Router {
    Router::new()
        .route("/api/v1/queues", get(queues))
        .route("/api/v1/queues/{name}", get(queue))
        .with_state(broker)
}

/// The routes that operators may call.
pub(crate) fn operator_routes(broker: Requester) -> Router {
    Router::new()
        .route("/api/v1/queues/{name}/count", get(count))
        .route("/api/v1/queues/{name}/move", post(move_messages))
        .route("/api/v1/queues/{name}/purge", post(purge))
        .route("/api/v1/links/{name}/retry", post(retry))
        .route("/api/v1/bridges/{name}/grant", post(grant))
        .layer(Extension(JobLog::default()))
        .with_state(broker)
}

/// Asks the broker for queues. Returns the time of the overview, and the queues.
async fn select(broker: &Requester, which: QueueSelection) -> Result<(u64, SelectedQueues)> {
    // Send both requests together, so that they wait for at most one pause between snapshots.
    let (overview, found) = tokio::try_join!(broker.overview(), broker.queues(which)).map_err(no_response)?;
    let mut found = found.ok_or(RequestError::CursorGone)?;
    for queue in &mut found.queues {
        queue.complete(&overview);

        // Take an unmerged queue from the overview if it is there: only those entries have rates.
        let known = overview.queues.iter().find(|known| known.name == queue.name && queue.activity.is_none());
        if let Some(known) = known {
            queue.clone_from(known);
        }
    }
    Ok((overview.now, found))
}

async fn queues(State(broker): State<Requester>, Query(query): Query<QueueListQuery>) -> Result<Json<Value>> {
    let limit = Some(query.limit.unwrap_or(LIST_DEFAULT).clamp(1, LIST_MAX));
    let (now, found) = select(&broker, QueueSelection::Page(QueueListQuery { limit, ..query })).await?;
    let shown = &found.queues;
    let next = if found.has_more { shown.last().map(|queue| &queue.name) } else { None };
    let total = found.total;
    let empty = found.empty;
    Ok(Json(json!({ "api": 1, "now": now, "queues": shown, "next": next, "total": total, "empty": empty })))
}

async fn queue(
    State(broker): State<Requester>,
    QueueInPath { meant: name, .. }: QueueInPath,
) -> Result<Json<Value>> {
    // Reject a request for the totals of `:unmatched`: they would include the messages that do have a rule.
    if name.kind() == QueueKind::Bridge && name.ends_with(UNMATCHED_SUFFIX) {
        let error = "the messages of a removed rule have no totals here; request /messages below this path";
        return Err(reject(StatusCode::NOT_FOUND, "unknown_queue", error).into());
    }
    let (now, found) = select(&broker, QueueSelection::Named(name.clone())).await?;
    let sum = |sum: QueueView, queue: QueueView| QueueView {
        name: name.in_lists().to_owned(),
        messages: sum.messages + queue.messages,
        bytes: sum.bytes + queue.bytes,
        oldest_ms: sum.oldest_ms.max(queue.oldest_ms),
        in_per_s: sum.in_per_s.into_iter().chain(queue.in_per_s).reduce(|a, b| a + b),
        out_per_s: sum.out_per_s.into_iter().chain(queue.out_per_s).reduce(|a, b| a + b),
        dropped: sum.dropped + queue.dropped,
        ..sum
    };
    let queue = found.queues.into_iter().reduce(sum);
    Ok(Json(json!({ "api": 1, "now": now, "queue": queue.ok_or_else(|| unknown(name.in_lists()))? })))
}

pub(super) fn unknown(name: &str) -> Response {
    let error = format!("there is no queue \"{}\", or it is empty", plain(name, NAME_BYTES_MAX));
    reject(StatusCode::NOT_FOUND, "unknown_queue", error)
}

#[derive(Deserialize)]
struct ChangeBody {
    /// The queue to move the messages to; without it, each goes back to its origin.
    to: Option<String>,
    /// The queue's name, repeated to confirm a purge.
    name: Option<String>,
    /// The number of messages that the user saw. The request fails if more wait now.
    seen: Option<u64>,
    /// The snapshot of a count. A purge then leaves the messages that have arrived since.
    snapshot: Option<String>,
}

/// Fails if more messages wait than the user has seen.
async fn check_seen(broker: &Requester, name: &QueueName, seen: Option<u64>) -> Result<()> {
    let Some(seen) = seen else { return Ok(()) };
    let (_, found) = select(broker, QueueSelection::Named(name.clone())).await?;
    let waiting = found.queues.iter().map(|queue| queue.messages).sum();
    let error = format!("the queue now holds {}: check again", text::messages(waiting));
    if waiting > seen { Err(reject(StatusCode::CONFLICT, "changed", error).into()) } else { Ok(()) }
}

async fn move_messages(
    State(broker): State<Requester>,
    Extension(jobs): Extension<JobLog>,
    QueueInPath { typed, meant: queue }: QueueInPath,
    Actor(by): Actor,
    user: Option<Extension<PasswordUser>>,
    Json(body): Json<ChangeBody>,
) -> Result<Json<Value>> {
    let to = match &body.to {
        Some(to) => Some(resolve(&broker, to, Some(&typed)).await?),
        None => None,
    };
    // Check the ACL with the target queue's name as the topic: the messages' own topics are not known here.
    if let (Some(Extension(user)), Some(to)) = (&user, &to) {
        acl::check_queue(&broker, user, to, &[to]).await?;
    }
    check_seen(&broker, &queue, body.seen).await?;
    let kind = to.as_ref().map(QueueName::kind);
    let request = QueueRequest::Move(queue, to, user.map(|Extension(PasswordUser(user))| user));
    let (moved, left) = progress(&jobs.step(&broker, request, &by).await?).map_err(no_response)?;
    Ok(Json(json!({ "api": 1, "moved": moved, "left": left, "to_kind": kind })))
}

/// The messages that a queue holds, and the snapshot that limits a purge to them.
async fn count(
    State(broker): State<Requester>,
    QueueInPath { meant: queue, .. }: QueueInPath,
) -> Result<Json<Value>> {
    let search = QueueSearch::new(queue, MessageFilter::default(), QueueAction::Count);
    match call(&broker, QueueRequest::Search(Box::new(search)), "").await? {
        QueueResponse::Found(SearchStepResult { counted: Some(counted), .. }) => {
            Ok(Json(json!({ "api": 1, "messages": counted.total, "snapshot": counted.snapshot })))
        }
        _ => Err(no_response(UNEXPECTED).into()),
    }
}

async fn purge(
    State(broker): State<Requester>,
    Extension(jobs): Extension<JobLog>,
    QueueInPath { typed, meant: queue }: QueueInPath,
    Actor(by): Actor,
    Json(body): Json<ChangeBody>,
) -> Result<Json<Value>> {
    if body.name != Some(typed) {
        let error = "repeat the name of the queue to confirm: its messages are deleted permanently";
        return Err(reject(StatusCode::CONFLICT, "name", error).into());
    }
    check_seen(&broker, &queue, body.seen).await?;
    let request = QueueRequest::Purge(queue.clone(), body.snapshot);
    let (deleted, left) = progress(&jobs.step(&broker, request, &by).await?).map_err(no_response)?;
    let mut response = json!({ "api": 1, "deleted": deleted, "left": left });

    // Report how many messages remain for subscribers, so that the operator learns which could not be withdrawn.
    if left == 0
        && queue.kind().is_of_subscribers()
        && let Ok(QueueResponse::Messages(_, remaining)) =
            call(&broker, QueueRequest::Peek(queue, 0), "").await
    {
        response["remaining"] = remaining.into();
    }
    Ok(Json(response))
}

async fn retry(
    State(broker): State<Requester>,
    Path(bridge): Path<String>,
    Actor(by): Actor,
) -> Result<Json<Value>> {
    call(&broker, QueueRequest::Retry(bridge), &by).await?;
    Ok(Json(json!({ "api": 1 })))
}

#[derive(Deserialize)]
struct GrantQuery {
    bytes: Option<String>,
}

async fn grant(
    State(broker): State<Requester>,
    Path(bridge): Path<String>,
    Query(GrantQuery { bytes }): Query<GrantQuery>,
    Actor(by): Actor,
) -> Result<Json<GrantResponse>> {
    let most = Volume(*BUDGET_BYTES.end());
    let Some(Volume(bytes)) = bytes.and_then(|text| text.parse().ok()).filter(|it: &Volume| it.0 <= most.0)
    else {
        let error = format!("`bytes` must be an amount with its unit, such as 5MB, and at most {most}");
        return Err(reject(StatusCode::BAD_REQUEST, "invalid_amount", error).into());
    };
    match call(&broker, QueueRequest::Grant(bridge, bytes), &by).await? {
        QueueResponse::Granted(usage) => Ok(Json(GrantResponse { api: 1, usage })),
        _ => Err(no_response(UNEXPECTED).into()),
    }
}

/// The messages that a step has handled, and those that are left.
fn progress(response: &QueueResponse) -> Result<(u64, u64), NoReply> {
    if let QueueResponse::Progress(done, left) = *response {
        Ok((done, left))
    } else {
        Err(NoReply::OutcomeUnknown)
    }
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;

    use super::*;
    use crate::request::request_channel;

    #[tokio::test]
    async fn a_queue_that_cannot_be_counted_is_not_purged() {
        let (broker, _) = request_channel();
        let response = check_seen(&broker, &"jobs".into(), Some(3)).await.into_response();
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
    }
}
