//! Named queues, bridge queues and prepared transactions, on the Unix socket only:
//!
//! `GET /queues`, `GET /queues/peek?queue=&count=`, `POST /queues/{delete,retry}?queue=`,
//! `/queues/matching/{search,count,purge,move}?queue=`, `GET /transactions` and
//! `POST /transactions/{commit,rollback}?xid=`.
//!
//! The routes below `/queues/matching/` handle the messages that match `filter`, `where`, `since` and `until`.
//! Each does part of the work and returns a cursor: repeat it with `from` and `end` until there is no `next`. A
//! change is durable before its response.

mod job_log;

use axum::extract::{FromRequestParts, Path, Query, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use serde::Deserialize;
use serde_json::json;
use tidegate_model::rejections::text::plain;
use tidegate_model::text::messages;
use tracing::info;

use crate::report::overview::without_queue_prefix;
use crate::request::conditions::MessageConditions;
use crate::request::queues::{PEEK_COUNT, QueueAction, QueueRequest, QueueResponse, QueueSearch, meant_name};
use crate::request::{NoReply, Request, RequestError, Requester};
pub(super) use job_log::JobLog;

/// The length at which a name is truncated in the log.
const NAME_BYTES_MAX: usize = 64;

/// Who has made a change on the Unix socket, for the log.
const TERMINAL: &str = "the terminal";

type Source = State<Requester>;
type Jobs = Extension<JobLog>;

/// The queue that the path of a request names.
pub(super) struct QueueName {
    /// The name as the request has it.
    pub(super) typed: String,
    /// The name that the broker knows the queue by.
    pub(super) meant: String,
}

impl FromRequestParts<Requester> for QueueName {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, broker: &Requester) -> Result<Self, Response> {
        let path = Path::<String>::from_request_parts(parts, broker).await;
        let Path(typed) = path.map_err(IntoResponse::into_response)?;
        let meant = resolve(broker, &typed).await.map_err(IntoResponse::into_response)?;
        Ok(Self { typed, meant })
    }
}

/// The [name that is meant](meant_name) by `typed`.
pub(super) async fn resolve(broker: &Requester, typed: &str) -> Result<String, RequestError> {
    if without_queue_prefix(typed).is_none() {
        return Ok(typed.to_owned());
    }
    match call(broker, QueueRequest::Queues, "").await? {
        QueueResponse::Queues(queues) => Ok(meant_name(typed, &queues).to_owned()),
        _ => Err(NoReply::Timeout.into()),
    }
}

/// Sends a request. If it changes something, that is logged as done `by` this user. The steps of a purge or a
/// move go through a [`JobLog`].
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
    call(broker, request, TERMINAL).await.map(Json).into_response()
}

/// What was done, for the log; `None`: nothing.
fn audit_text(request: &QueueRequest, response: &QueueResponse) -> Option<String> {
    let shown = |name: &str| plain(name, NAME_BYTES_MAX);
    match (request, response) {
        (QueueRequest::Import(queue, _), QueueResponse::Progress(count, _)) if *count > 0 => {
            Some(format!("imported {} into {}", messages(*count), shown(queue)))
        }
        (QueueRequest::Delete(queue), QueueResponse::Progress(count, _)) => {
            Some(format!("deleted the queue {} with {}", shown(queue), messages(*count)))
        }
        (QueueRequest::Retry(bridge), QueueResponse::Done) => {
            Some(format!("requested a reconnect of the bridge {}", shown(bridge)))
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
    fn conditions(&self) -> MessageConditions {
        let filter = self.filter.clone();
        let selector = self.selector.clone();
        let since = self.since.clone();
        let until = self.until.clone();
        MessageConditions { filter, selector, since, until }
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
        .layer(Extension(JobLog::default()))
        .with_state(broker)
}

async fn peek(State(broker): Source, Query(query): Query<QueueQuery>) -> Response {
    respond(&broker, QueueRequest::Peek(query.queue, query.count.unwrap_or(PEEK_COUNT))).await
}

async fn search(State(broker): Source, Extension(jobs): Jobs, Query(query): Query<QueueQuery>) -> Response {
    let whole = query.whole.unwrap_or(false);
    filtered(&broker, &jobs, query, QueueAction::Show { whole }).await
}

async fn count(State(broker): Source, Extension(jobs): Jobs, Query(query): Query<QueueQuery>) -> Response {
    filtered(&broker, &jobs, query, QueueAction::Count).await
}

async fn purge_matching(
    State(broker): Source,
    Extension(jobs): Jobs,
    Query(query): Query<QueueQuery>,
) -> Response {
    filtered(&broker, &jobs, query, QueueAction::Purge).await
}

async fn move_matching(
    State(broker): Source,
    Extension(jobs): Jobs,
    Query(query): Query<QueueQuery>,
) -> Response {
    let to = query.to.clone();
    filtered(&broker, &jobs, query, QueueAction::Move(to)).await
}

/// Handles one part of the matching messages.
async fn filtered(broker: &Requester, jobs: &JobLog, query: QueueQuery, action: QueueAction) -> Response {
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
    let search =
        QueueSearch { queue: query.queue, filter, action, count, from, end, snapshot: query.snapshot };
    jobs.step(broker, QueueRequest::Search(Box::new(search)), TERMINAL).await.map(Json).into_response()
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
