//! What operators ask about named queues, the queues of links and prepared transactions, on the Unix socket
//! only:
//!
//! `GET /queues`, `GET /queues/peek?queue=&count=`, `GET /queues/search?queue=&where=&since=&until=`,
//! `POST /queues/{purge,delete,retry}?queue=`, `POST /queues/move?queue=&to=`, `GET /transactions` and
//! `POST /transactions/{commit,rollback}?xid=`. Purging and moving do a part of the work and say how much is
//! left: ask again until nothing is. With `where`, `since` or `until` they deal with the messages that are
//! meant, and like a search they say where to go on: ask again with `from` and `end` as they were answered,
//! until there is no `next`. What was ordered is durable when the answer comes.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tidegate_model::refusals::text::plain;
use tidegate_model::text::messages;
use tokio::sync::{mpsc, oneshot};
use tracing::info;

use super::conditions::{ConditionError, Conditions, MessageFilter};

/// Requests that may wait for the broker.
const REQUESTS_MAX: usize = 16;
/// Milliseconds that the broker has for one.
const ANSWER_MILLIS_MAX: u64 = 4000;
/// Bytes of a name in the log.
const NAME_BYTES_MAX: usize = 64;
/// Messages shown by a peek unless it says otherwise.
pub const PEEK_COUNT: usize = 10;

/// A named queue, or a link's.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct QueueLine {
    /// Its name, without `$queue/`. A link's is `$bridge/<link>`.
    pub name: String,
    /// Unsettled messages.
    pub messages: u64,
    /// Their sizes' sum.
    pub bytes: u64,
    /// Messages in flight to consumers or held by prepared transactions.
    pub under_way: u64,
    /// Consumers, subscriptions included. A link is its queue's only one, whether its upstream is there or
    /// not.
    pub consumers: u64,
    /// Messages that have joined it since the start.
    pub enqueued: u64,
    /// Messages that consumers took since the start.
    pub taken: u64,
    /// Messages that consumers rejected for good, or that came back too often, since the start.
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
    /// Its topic.
    pub topic: String,
    /// When it was published, in milliseconds since 1970.
    pub published: u64,
    /// User properties, in order.
    pub properties: Vec<(String, String)>,
    /// Bytes of its payload.
    pub payload_bytes: u64,
    /// The payload's beginning, if it is text.
    pub text: Option<String>,
    /// Its place in the queue, of a search.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// All of the payload in Base64, if it was asked for and has at most [`PAYLOAD_BYTES_MAX`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload: Option<String>,
}

/// Payloads that a search shows as a whole.
pub const PAYLOAD_BYTES_MAX: usize = 4 << 20;

/// A part of a queue that is searched.
#[derive(Clone, Debug, PartialEq)]
pub struct Search {
    /// The queue.
    pub queue: String,
    /// Which messages are meant.
    pub meant: MessageFilter,
    /// What is to be done with them.
    pub deed: QueueAction,
    /// Messages for one answer.
    pub count: usize,
    /// From this number on; 0: from the start.
    pub from: u64,
    /// Up to here, exclusive; 0: up to what comes last now.
    pub end: u64,
}

/// What is to be done with messages that are meant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueAction {
    /// They are shown.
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
    #[must_use]
    pub fn is_order(&self) -> bool {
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
    /// Messages that are meant and stay.
    pub stay: u64,
    /// Why the first of them does.
    pub why: Option<String>,
    /// A sentence, if messages that may be meant could not be looked at.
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
    /// Its topic.
    pub topic: String,
    /// When it was published, in milliseconds since 1970; `None`: now.
    pub published: Option<u64>,
    /// User properties, in order.
    pub properties: Vec<(String, String)>,
    /// What it says.
    pub payload: Vec<u8>,
}

/// A prepared transaction.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TransactionLine {
    /// Its name.
    pub xid: String,
    /// When it was prepared, in milliseconds since 1970.
    pub since: u64,
    /// Messages that it will publish.
    pub publishes: u64,
    /// Deliveries that it will settle.
    pub settles: u64,
}

/// What is asked.
#[derive(Clone, Debug, PartialEq)]
pub enum QueueRequest {
    /// All queues.
    Queues,
    /// The first messages of one.
    Peek(String, usize),
    /// Deals with the messages of a queue that are meant.
    Search(Box<Search>),
    /// Removes messages that wait.
    Purge(String),
    /// Ends a queue.
    Delete(String),
    /// Moves messages to a queue, or to where they come from.
    Move(String, Option<String>),
    /// Puts messages into a queue.
    Import(String, Arc<[Imported]>),
    /// Has a link try its upstream now instead of at the end of a pause.
    Retry(String),
    /// Prepared transactions.
    Transactions,
    /// Commits one, or rolls it back.
    Decide(String, bool),
}

impl QueueRequest {
    /// It changes something.
    #[must_use]
    pub fn is_order(&self) -> bool {
        match self {
            Self::Queues | Self::Peek(..) | Self::Transactions | Self::Retry(_) => false,
            Self::Search(search) => search.deed.is_order(),
            Self::Purge(_) | Self::Delete(_) | Self::Move(..) | Self::Import(..) | Self::Decide(..) => true,
        }
    }
}

/// The answer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueueResponse {
    /// All queues.
    Queues(Vec<QueueLine>),
    /// Messages, and how many wait.
    Messages(Vec<Peeked>, u64),
    /// Messages dealt with, and how many are left.
    Progress(u64, u64),
    /// What a part of a queue held.
    Found(FoundPart),
    /// Prepared transactions.
    Transactions(Vec<TransactionLine>),
    /// It is as was asked.
    Done,
}

/// Where an answer goes; the error is a sentence.
pub type Reply = oneshot::Sender<Result<QueueResponse, String>>;
/// A question and where its answer goes.
pub type QueueCall = (QueueRequest, Reply);
/// The driver's end.
pub type QueueCalls = mpsc::Receiver<QueueCall>;

/// Asks the driver. Cheap to clone.
#[derive(Clone, Debug)]
pub struct QueueRequester {
    requests: mpsc::Sender<QueueCall>,
}

/// Makes both ends.
#[must_use]
pub fn queue_channel() -> (QueueRequester, QueueCalls) {
    let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
    (QueueRequester { requests }, receiver)
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// It cannot be done: a sentence.
    Declined(String),
    /// The broker is busy, or gone.
    Late,
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let (status, error) = match self {
            Self::Declined(error) => (StatusCode::CONFLICT, error),
            Self::Late => {
                let error = "the broker did not answer in time; what was asked may still be done";
                (StatusCode::SERVICE_UNAVAILABLE, error.to_owned())
            }
        };
        (status, Json(json!({ "error": error }))).into_response()
    }
}

impl QueueRequester {
    /// Asks, and leaves a line in the log if something was done: `by` says who has asked.
    pub(crate) async fn question(&self, question: QueueRequest, by: &str) -> Result<QueueResponse, Refusal> {
        let (sender, answer) = oneshot::channel();
        let asked = question.clone();
        let ask = async {
            self.requests.send((question, sender)).await.ok()?;
            answer.await.ok()
        };
        let answer = match tokio::time::timeout(Duration::from_millis(ANSWER_MILLIS_MAX), ask).await {
            Ok(Some(answer)) => answer.map_err(Refusal::Declined)?,
            Ok(None) | Err(_) => return Err(Refusal::Late),
        };
        if let Some(deed) = deed(&asked, &answer) {
            info!("{by} has {deed}");
        }
        Ok(answer)
    }

    async fn ask(&self, question: QueueRequest) -> Response {
        match self.question(question, "the terminal").await {
            Ok(answer) => Json(answer).into_response(),
            Err(refusal) => refusal.into_response(),
        }
    }
}

/// What was done, for the log; `None`: nothing.
fn deed(question: &QueueRequest, answer: &QueueResponse) -> Option<String> {
    let shown = |name: &str| plain(name, NAME_BYTES_MAX);
    match (question, answer) {
        (QueueRequest::Purge(queue), QueueResponse::Progress(count, _)) if *count > 0 => {
            Some(format!("deleted {} of {}", messages(*count), shown(queue)))
        }
        (QueueRequest::Move(queue, to), QueueResponse::Progress(count, _)) if *count > 0 => {
            let to = to
                .as_ref()
                .map_or("back to where they came from".to_owned(), |to| format!("to {}", shown(to)));
            Some(format!("moved {} of {} {to}", messages(*count), shown(queue)))
        }
        (QueueRequest::Search(search), QueueResponse::Found(part)) if part.done > 0 => {
            let (count, queue) = (messages(part.done), shown(&search.queue));
            match &search.deed {
                QueueAction::Show { .. } => None,
                QueueAction::Purge => Some(format!("deleted {count} of {queue}")),
                QueueAction::Move(None) => {
                    Some(format!("moved {count} of {queue} back to where they came from"))
                }
                QueueAction::Move(Some(to)) => Some(format!("moved {count} of {queue} to {}", shown(to))),
            }
        }
        (QueueRequest::Import(queue, _), QueueResponse::Progress(count, _)) if *count > 0 => {
            Some(format!("put {} into {}", messages(*count), shown(queue)))
        }
        (QueueRequest::Delete(queue), QueueResponse::Progress(count, _)) => {
            Some(format!("deleted the queue {} with {}", shown(queue), messages(*count)))
        }
        (QueueRequest::Retry(link), QueueResponse::Done) => {
            Some(format!("had the link {} try its broker now", shown(link)))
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
struct Named {
    queue: String,
    to: Option<String>,
    count: Option<usize>,
    #[serde(rename = "where")]
    selector: Option<String>,
    since: Option<String>,
    until: Option<String>,
    from: Option<u64>,
    end: Option<u64>,
    whole: Option<bool>,
}

impl Named {
    fn conditions(&self) -> Conditions {
        let (selector, since, until) = (self.selector.clone(), self.since.clone(), self.until.clone());
        Conditions { selector, since, until }
    }

    /// Nothing but the queue is named.
    fn means_all(&self) -> bool {
        self.conditions().is_empty() && self.from.is_none() && self.end.is_none()
    }
}

#[derive(Deserialize)]
struct Xid {
    xid: String,
}

/// The routes.
pub(crate) fn router(desk: QueueRequester) -> Router {
    Router::new()
        .route(
            "/queues",
            get(async |State(desk): State<QueueRequester>| desk.ask(QueueRequest::Queues).await),
        )
        .route("/queues/peek", get(peek))
        .route("/queues/search", get(search))
        .route("/queues/purge", post(purge))
        .route("/queues/delete", post(delete))
        .route("/queues/move", post(move_messages))
        .route("/queues/retry", post(retry))
        .route(
            "/transactions",
            get(async |State(desk): State<QueueRequester>| desk.ask(QueueRequest::Transactions).await),
        )
        .route("/transactions/commit", post(commit))
        .route("/transactions/rollback", post(rollback))
        .with_state(desk)
}

async fn peek(State(desk): State<QueueRequester>, Query(asked): Query<Named>) -> Response {
    desk.ask(QueueRequest::Peek(asked.queue, asked.count.unwrap_or(PEEK_COUNT))).await
}

async fn search(State(desk): State<QueueRequester>, Query(asked): Query<Named>) -> Response {
    let whole = asked.whole.unwrap_or(false);
    only(&desk, asked, QueueAction::Show { whole }).await
}

/// Deals with a part of the messages that are meant.
async fn only(desk: &QueueRequester, asked: Named, deed: QueueAction) -> Response {
    let meant = match asked.conditions().meant() {
        Ok(meant) => meant,
        Err(error) => {
            let character = match &error {
                ConditionError::Selector(error) => Some(error.position),
                ConditionError::Time(_) => None,
            };
            let body = json!({ "error": error.to_string(), "character": character });
            return (StatusCode::BAD_REQUEST, Json(body)).into_response();
        }
    };
    let count = asked.count.unwrap_or(if deed.is_order() { usize::MAX } else { PEEK_COUNT });
    let (from, end) = (asked.from.unwrap_or(0), asked.end.unwrap_or(0));
    desk.ask(QueueRequest::Search(Box::new(Search { queue: asked.queue, meant, deed, count, from, end })))
        .await
}

async fn purge(State(desk): State<QueueRequester>, Query(asked): Query<Named>) -> Response {
    if !asked.means_all() {
        return only(&desk, asked, QueueAction::Purge).await;
    }
    desk.ask(QueueRequest::Purge(asked.queue)).await
}

async fn delete(State(desk): State<QueueRequester>, Query(asked): Query<Named>) -> Response {
    desk.ask(QueueRequest::Delete(asked.queue)).await
}

async fn move_messages(State(desk): State<QueueRequester>, Query(asked): Query<Named>) -> Response {
    if !asked.means_all() {
        let to = asked.to.clone();
        return only(&desk, asked, QueueAction::Move(to)).await;
    }
    desk.ask(QueueRequest::Move(asked.queue, asked.to)).await
}

async fn retry(State(desk): State<QueueRequester>, Query(asked): Query<Named>) -> Response {
    desk.ask(QueueRequest::Retry(asked.queue)).await
}

async fn commit(State(desk): State<QueueRequester>, Query(asked): Query<Xid>) -> Response {
    desk.ask(QueueRequest::Decide(asked.xid, true)).await
}

async fn rollback(State(desk): State<QueueRequester>, Query(asked): Query<Xid>) -> Response {
    desk.ask(QueueRequest::Decide(asked.xid, false)).await
}
