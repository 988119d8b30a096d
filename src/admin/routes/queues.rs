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
use axum::response::{IntoResponse, Response, Result};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use serde::Deserialize;
use serde_json::json;
use tidegate_model::rejections::text::plain;
use tidegate_model::status::QueueName;
use tidegate_model::text::messages;
use tracing::info;

use crate::http::actor::{AUDIT, Actor};
use crate::request::conditions::MessageConditions;
use crate::request::queues::{PEEK_COUNT, QueueAction, QueueLine, QueueRequest, QueueResponse, QueueSearch};
use crate::request::{NoReply, Request, RequestError, Requester};
pub(super) use job_log::JobLog;

/// The length at which a name is truncated in the log.
const NAME_BYTES_MAX: usize = 64;

type Source = State<Requester>;
type Jobs = Extension<JobLog>;

/// The queue that the path of a request names.
pub(super) struct QueueInPath {
    /// The name as the request has it.
    pub(super) typed: String,
    pub(super) meant: QueueName,
}

impl FromRequestParts<Requester> for QueueInPath {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, broker: &Requester) -> Result<Self, Response> {
        let path = Path::<String>::from_request_parts(parts, broker).await;
        let Path(typed) = path.map_err(IntoResponse::into_response)?;
        let meant = resolve(broker, &typed, None).await.map_err(IntoResponse::into_response)?;
        Ok(Self { typed, meant })
    }
}

/// The queue that is meant by `typed`. With `from`, it is the target of a move out of the queue that was typed so.
pub(super) async fn resolve(
    broker: &Requester,
    typed: &str,
    from: Option<&str>,
) -> Result<QueueName, RequestError> {
    if QueueName::is_full(typed) {
        return Ok(typed.into());
    }
    let QueueResponse::Queues(lines) = call(broker, QueueRequest::Queues, "").await? else {
        return Err(NoReply::Timeout.into());
    };
    let queues = lines.iter().map(QueueLine::key);
    Ok(match from {
        Some(from) => QueueName::resolve_target(typed, from, queues),
        None => QueueName::resolve(typed, queues),
    })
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
        info!(target: AUDIT, "{by} has {change}");
    }
    Ok(response)
}

async fn respond(broker: &Requester, request: QueueRequest, by: &str) -> Response {
    call(broker, request, by).await.map(Json).into_response()
}

/// What was done, for the log; `None`: nothing.
fn audit_text(request: &QueueRequest, response: &QueueResponse) -> Option<String> {
    let shown = |name: &str| plain(name, NAME_BYTES_MAX);
    match (request, response) {
        (QueueRequest::Import(queue, _), QueueResponse::Progress(count, _)) if *count > 0 => {
            Some(format!("imported {} into {}", messages(*count), shown(queue)))
        }
        (QueueRequest::Delete(queue), QueueResponse::Progress(count, _)) => {
            Some(format!("deleted {} with {}", shown(queue), messages(*count)))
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
        .route("/queues", get(async |State(broker): Source| respond(&broker, QueueRequest::Queues, "").await))
        .route("/queues/peek", get(peek))
        .route("/queues/delete", post(delete))
        .route("/queues/matching/search", get(search))
        .route("/queues/matching/count", get(count))
        .route("/queues/matching/purge", post(purge_matching))
        .route("/queues/matching/move", post(move_matching))
        .route("/queues/retry", post(retry))
        .route(
            "/transactions",
            get(async |State(broker): Source| respond(&broker, QueueRequest::Transactions, "").await),
        )
        .route("/transactions/commit", post(commit))
        .route("/transactions/rollback", post(rollback))
        .layer(Extension(JobLog::default()))
        .with_state(broker)
}

async fn peek(State(broker): Source, Query(query): Query<QueueQuery>) -> Result<Response> {
    let queue = resolve(&broker, &query.queue, None).await?;
    Ok(respond(&broker, QueueRequest::Peek(queue, query.count.unwrap_or(PEEK_COUNT)), "").await)
}

async fn search(
    State(broker): Source,
    Extension(jobs): Jobs,
    Query(query): Query<QueueQuery>,
) -> Result<Response> {
    let whole = query.whole.unwrap_or(false);
    filtered(&broker, &jobs, query, QueueAction::Show { whole }, "").await
}

async fn count(
    State(broker): Source,
    Extension(jobs): Jobs,
    Query(query): Query<QueueQuery>,
) -> Result<Response> {
    filtered(&broker, &jobs, query, QueueAction::Count, "").await
}

async fn purge_matching(
    State(broker): Source,
    Actor(by): Actor,
    Extension(jobs): Jobs,
    Query(query): Query<QueueQuery>,
) -> Result<Response> {
    filtered(&broker, &jobs, query, QueueAction::Purge, &by).await
}

async fn move_matching(
    State(broker): Source,
    Actor(by): Actor,
    Extension(jobs): Jobs,
    Query(query): Query<QueueQuery>,
) -> Result<Response> {
    filtered(&broker, &jobs, query, QueueAction::Move(None), &by).await
}

/// Handles one part of the matching messages. A move gets its target from the query.
async fn filtered(
    broker: &Requester,
    jobs: &JobLog,
    query: QueueQuery,
    mut action: QueueAction,
    by: &str,
) -> Result<Response> {
    let conditions = query.conditions();
    let parsed = if action.is_change() { conditions.parse_for_change() } else { conditions.parse() };
    let filter = match parsed {
        Ok(filter) => filter,
        Err(error) => {
            let body = json!({ "error": error.to_string(), "character": error.position() });
            return Err((StatusCode::BAD_REQUEST, Json(body)).into());
        }
    };

    let queue = resolve(broker, &query.queue, None).await?;
    if let (QueueAction::Move(target), Some(to)) = (&mut action, &query.to) {
        *target = Some(resolve(broker, to, Some(&query.queue)).await?);
    }
    let count = query.count.unwrap_or(if action.is_change() { usize::MAX } else { PEEK_COUNT });
    let from = query.from.unwrap_or(0);
    let end = query.end.unwrap_or(0);
    let search = QueueSearch { queue, filter, action, count, from, end, snapshot: query.snapshot };
    Ok(Json(jobs.step(broker, QueueRequest::Search(Box::new(search)), by).await?).into_response())
}

async fn delete(
    State(broker): Source,
    Actor(by): Actor,
    Query(query): Query<QueueQuery>,
) -> Result<Response> {
    let queue = resolve(&broker, &query.queue, None).await?;
    Ok(respond(&broker, QueueRequest::Delete(queue), &by).await)
}

async fn retry(State(broker): Source, Actor(by): Actor, Query(query): Query<QueueQuery>) -> Response {
    respond(&broker, QueueRequest::Retry(query.queue), &by).await
}

async fn commit(State(broker): Source, Actor(by): Actor, Query(query): Query<Xid>) -> Response {
    respond(&broker, QueueRequest::Decide(query.xid, true), &by).await
}

async fn rollback(State(broker): Source, Actor(by): Actor, Query(query): Query<Xid>) -> Response {
    respond(&broker, QueueRequest::Decide(query.xid, false), &by).await
}
