//! Named queues, bridge queues and prepared transactions, on the Unix socket only:
//!
//! `GET /queues`, `GET /queues/peek?queue=&count=`, `POST /queues/{delete,retry}?queue=`,
//! `/queues/matching/{search,count,purge,move}?queue=`, `GET /transactions` and
//! `POST /transactions/{commit,rollback}?xid=`.
//!
//! The routes below `/queues/matching/` handle the messages that match `filter`, `where`, `since` and `until`.
//! Each does part of the work and returns a cursor: repeat it with `from` and `end` until there is no `next`. A
//! change is durable before its response.

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::json;
use tidegate_model::refusals::text::plain;
use tidegate_model::text::messages;
use tracing::info;

use crate::request::conditions::Conditions;
use crate::request::queues::{PEEK_COUNT, QueueAction, QueueRequest, QueueResponse, Search};
use crate::request::{Request, RequestError, Requester};

/// The length at which a name is truncated in the log.
const NAME_BYTES_MAX: usize = 64;

type Source = State<Requester>;

/// Sends a request. If it changes something, that is logged as done `by` this user.
pub(super) async fn call(
    broker: &Requester,
    request: QueueRequest,
    by: &str,
) -> Result<QueueResponse, RequestError> {
    let response = broker.call(|reply| Request::Queue(request.clone(), reply)).await??;
    if let Some(change) = audit_text(&request, &response) {
        info!("{by} has {change}");
    }
    Ok(response)
}

async fn respond(broker: &Requester, request: QueueRequest) -> Response {
    call(broker, request, "the terminal").await.map(Json).into_response()
}

/// What was done, for the log; `None`: nothing.
fn audit_text(request: &QueueRequest, response: &QueueResponse) -> Option<String> {
    let shown = |name: &str| plain(name, NAME_BYTES_MAX);
    let deleted = |count: u64, queue: &str| format!("deleted {} of {}", messages(count), shown(queue));
    let moved = |count: u64, queue: &str, to: &Option<String>| {
        let to = to.as_ref().map_or("back to their origin".to_owned(), |to| format!("to {}", shown(to)));
        format!("moved {} of {} {to}", messages(count), shown(queue))
    };
    match (request, response) {
        (QueueRequest::Purge(queue), &QueueResponse::Progress(count @ 1.., _)) => Some(deleted(count, queue)),
        (QueueRequest::Move(queue, to, _), &QueueResponse::Progress(count @ 1.., _)) => {
            Some(moved(count, queue, to))
        }
        (QueueRequest::Search(search), QueueResponse::Found(part)) if part.done > 0 => match &search.action {
            QueueAction::Show { .. } | QueueAction::Count => None,
            QueueAction::Purge => Some(deleted(part.done, &search.queue)),
            QueueAction::Move(to) => Some(moved(part.done, &search.queue, to)),
        },
        (QueueRequest::Import(queue, _), QueueResponse::Progress(count, _)) if *count > 0 => {
            Some(format!("imported {} into {}", messages(*count), shown(queue)))
        }
        (QueueRequest::Delete(queue), QueueResponse::Progress(count, _)) => {
            Some(format!("deleted the queue {} with {}", shown(queue), messages(*count)))
        }
        (QueueRequest::Retry(link), QueueResponse::Done) => {
            Some(format!("requested a reconnect of the bridge {}", shown(link)))
        }
        (QueueRequest::Grant(bridge, bytes), QueueResponse::Granted(_)) => {
            Some(format!("granted the bridge {} {}", shown(bridge), tidegate_model::text::volume(*bytes)))
        }
        (QueueRequest::Decide(xid, commit), QueueResponse::Done) => Some(format!(
            "{} the transaction {}",
            if *commit { "committed" } else { "rolled back" },
            shown(xid)
        )),
        _ => None,
    }
}

#[derive(Deserialize)]
struct QueueQuery {
    queue: String,
    to: Option<String>,
    count: Option<usize>,
    filter: Option<String>,
    #[serde(rename = "where")]
    selector: Option<String>,
    since: Option<String>,
    until: Option<String>,
    from: Option<u64>,
    end: Option<u64>,
    snapshot: Option<String>,
    whole: Option<bool>,
}

impl QueueQuery {
    fn conditions(&self) -> Conditions {
        let filter = self.filter.clone();
        let selector = self.selector.clone();
        let since = self.since.clone();
        let until = self.until.clone();
        Conditions { filter, selector, since, until }
    }
}

#[derive(Deserialize)]
struct Xid {
    xid: String,
}

pub(crate) fn router(broker: Requester) -> Router {
    Router::new()
        .route("/queues", get(async |State(broker): Source| respond(&broker, QueueRequest::Queues).await))
        .route("/queues/peek", get(peek))
        .route("/queues/delete", post(delete))
        .route("/queues/matching/search", get(search))
        .route("/queues/matching/count", get(count))
        .route("/queues/matching/purge", post(purge_matching))
        .route("/queues/matching/move", post(move_matching))
        .route("/queues/retry", post(retry))
        .route(
            "/transactions",
            get(async |State(broker): Source| respond(&broker, QueueRequest::Transactions).await),
        )
        .route("/transactions/commit", post(commit))
        .route("/transactions/rollback", post(rollback))
        .with_state(broker)
}

async fn peek(State(broker): Source, Query(query): Query<QueueQuery>) -> Response {
    respond(&broker, QueueRequest::Peek(query.queue, query.count.unwrap_or(PEEK_COUNT))).await
}

async fn search(State(broker): Source, Query(query): Query<QueueQuery>) -> Response {
    let whole = query.whole.unwrap_or(false);
    filtered(&broker, query, QueueAction::Show { whole }).await
}

async fn count(State(broker): Source, Query(query): Query<QueueQuery>) -> Response {
    filtered(&broker, query, QueueAction::Count).await
}

async fn purge_matching(State(broker): Source, Query(query): Query<QueueQuery>) -> Response {
    filtered(&broker, query, QueueAction::Purge).await
}

async fn move_matching(State(broker): Source, Query(query): Query<QueueQuery>) -> Response {
    let to = query.to.clone();
    filtered(&broker, query, QueueAction::Move(to)).await
}

/// Handles one part of the matching messages.
async fn filtered(broker: &Requester, query: QueueQuery, action: QueueAction) -> Response {
    let conditions = query.conditions();
    let parsed = if action.is_change() { conditions.parse_for_change() } else { conditions.parse() };
    let filter = match parsed {
        Ok(filter) => filter,
        Err(error) => {
            let body = json!({ "error": error.to_string(), "character": error.position() });
            return (StatusCode::BAD_REQUEST, Json(body)).into_response();
        }
    };

    let count = query.count.unwrap_or(if action.is_change() { usize::MAX } else { PEEK_COUNT });
    let from = query.from.unwrap_or(0);
    let end = query.end.unwrap_or(0);
    let search = Search { queue: query.queue, filter, action, count, from, end, snapshot: query.snapshot };
    respond(broker, QueueRequest::Search(Box::new(search))).await
}

async fn delete(State(broker): Source, Query(query): Query<QueueQuery>) -> Response {
    respond(&broker, QueueRequest::Delete(query.queue)).await
}

async fn retry(State(broker): Source, Query(query): Query<QueueQuery>) -> Response {
    respond(&broker, QueueRequest::Retry(query.queue)).await
}

async fn commit(State(broker): Source, Query(query): Query<Xid>) -> Response {
    respond(&broker, QueueRequest::Decide(query.xid, true)).await
}

async fn rollback(State(broker): Source, Query(query): Query<Xid>) -> Response {
    respond(&broker, QueueRequest::Decide(query.xid, false)).await
}
