//! What is known of single clients, on the Unix socket only: `GET /api/v1/refused`, `GET /api/v1/clients`,
//! `GET /api/v1/clients/NAME` and `DELETE /api/v1/clients/NAME?seen=N`, which ends the session of a client
//! that is away.
//!
//! Every answer has `api`, which is 1, and `now` in milliseconds since 1970. Bound: [`CLIENTS_LISTED_MAX`].

use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tidegate_model::refusals::text::plain;
use tidegate_model::text::messages;
use tokio::sync::{mpsc, oneshot};
use tracing::info;

use crate::http::authorize::{self, By};
use crate::report::refused::Refused;

/// Clients that are listed: those for whom the most bytes wait.
pub const CLIENTS_LISTED_MAX: usize = 1000;
/// Bytes of a name in the log.
const NAME_BYTES_MAX: usize = 64;
/// Questions that may wait for the broker.
const REQUESTS_MAX: usize = 16;
/// Milliseconds that the broker has for an answer.
const ANSWER_MILLIS_MAX: u64 = 4000;

/// A client that has a session.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Client {
    /// Client identifier.
    pub client: String,
    /// It has a connection.
    pub connected: bool,
    /// Where that comes from; `None`: this machine.
    pub address: Option<String>,
    /// `MQTT` or `STOMP`; `None`: not connected, or a link of this gateway.
    pub protocol: Option<String>,
    /// User name; `None`: anonymous.
    pub user: Option<String>,
    /// A link of this gateway: its session cannot be ended.
    pub link: bool,
    /// When its connection ended, in milliseconds since 1970.
    pub away_since: Option<u64>,
    /// The session is stored and outlives its connection.
    pub kept: bool,
    /// Seconds that it is kept for after the connection; `None`: until somebody ends it.
    pub kept_s: Option<u64>,
    /// Messages that wait for it, with those in flight.
    pub waiting: u64,
    /// Their sizes' sum.
    pub waiting_bytes: u64,
    /// Age of the oldest one in milliseconds; `None`: none waits, or it is not known without reading the
    /// disk.
    pub oldest_ms: Option<u64>,
    /// Of the messages that wait, those that were sent and are not acknowledged.
    pub under_way: u64,
    /// Subscriptions.
    pub subscriptions: u64,
    /// Messages a second that it sends.
    pub per_s: f64,
    /// Their topics and payloads in bytes.
    pub bytes_per_s: f64,
    /// Messages a second that it gets.
    pub gets_per_s: f64,
    /// How long ago anything came from it, in milliseconds; `None`: it is not connected.
    pub last_ms: Option<u64>,
}

/// A subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Subscription {
    /// As subscribed to.
    pub filter: String,
    /// Granted quality of service.
    pub qos: u8,
}

/// A topic that a client has published to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SentTo {
    /// The topic.
    pub topic: String,
    /// Its messages since the start. Of more than 4 of this client in a second some are counted.
    pub count: u64,
    /// When the last of them came, in milliseconds since 1970.
    pub last: u64,
}

/// All that is known of one client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientDetails {
    /// Its session, if it has one.
    pub client: Option<Client>,
    /// What it subscribes to.
    pub subscriptions: Vec<Subscription>,
    /// What it has published to lately, the latest first.
    pub topics: Vec<SentTo>,
    /// The rules that apply to it, with their places, in their order; `None`: everybody may do everything.
    pub rules: Option<Vec<String>>,
    /// What holds where no rule decides.
    pub allowed_by_default: bool,
    /// What it was refused.
    pub refused: Vec<Refused>,
}

/// Who comes first in a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Sort {
    /// For whom the most bytes wait.
    #[default]
    Waiting,
    /// Who sends most.
    PerS,
    /// Who was heard of last.
    Last,
    /// By name.
    Name,
}

/// Which clients are to be listed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientListQuery {
    /// In which order.
    pub sort: Sort,
    /// Only those whose identifier, user name or address has this in it, in capital letters or small ones.
    pub find: String,
    /// How many, at most [`CLIENTS_LISTED_MAX`].
    pub limit: Option<usize>,
}

impl ClientListQuery {
    /// A client with these names and addresses is to be listed.
    #[must_use]
    pub fn means(&self, texts: &[Option<&str>]) -> bool {
        let find = self.find.to_lowercase();
        find.is_empty() || texts.iter().flatten().any(|text| text.to_lowercase().contains(&find))
    }
}

/// What is asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientRequest {
    /// Who was refused what.
    Refused,
    /// Who has a session.
    Clients(ClientListQuery),
    /// All about one client.
    Client(String),
    /// The client's connection is to end; its session stays.
    Disconnect(String),
    /// The session is to end, unless more messages wait for it than were seen.
    End(String, Option<u64>),
}

/// The answer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientResponse {
    /// The latest first.
    Refused(Vec<Refused>),
    /// Most bytes first.
    Clients(Vec<Client>),
    /// What is known.
    Client(Box<ClientDetails>),
    /// So many messages went with the session.
    Ended(u64),
    /// The connection has ended.
    Disconnected(bool),
}

/// An answer as it is sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Framed {
    /// Version of the interface.
    pub api: u32,
    /// Milliseconds since 1970.
    pub now: u64,
    /// The rest.
    #[serde(flatten)]
    pub answer: ClientResponse,
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Declined {
    /// There is no such session.
    Unknown(String),
    /// It cannot be done now: a sentence.
    Conflict(String),
}

/// The driver's answer goes here.
pub type Reply = oneshot::Sender<Result<Framed, Declined>>;

/// The driver's end.
pub type ClientsRequests = mpsc::Receiver<(ClientRequest, Reply)>;

/// Asks the driver. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Clients {
    requests: mpsc::Sender<(ClientRequest, Reply)>,
}

/// Makes both ends.
#[must_use]
pub fn clients_channel() -> (Clients, ClientsRequests) {
    let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
    (Clients { requests }, receiver)
}

#[derive(Deserialize)]
struct ClientQuery {
    seen: Option<u64>,
}

/// The routes.
pub(crate) fn router(source: Clients) -> Router {
    Router::new()
        .route(
            "/api/v1/refused",
            get(async |State(source): Source| ask(&source, ClientRequest::Refused).await),
        )
        .route("/api/v1/clients", get(clients))
        .route("/api/v1/clients/{name}", get(client).delete(end))
        .route("/api/v1/clients/{name}/disconnect", post(disconnect))
        .with_state(source)
}

type Source = State<Clients>;

async fn clients(State(source): Source, Query(wish): Query<ClientListQuery>) -> Response {
    ask(&source, ClientRequest::Clients(wish)).await
}

pub(crate) async fn client(State(source): Source, Path(name): Path<String>) -> Response {
    ask(&source, ClientRequest::Client(name)).await
}

async fn disconnect(State(source): Source, Path(name): Path<String>, by: Option<Extension<By>>) -> Response {
    act(&source, ClientRequest::Disconnect(name), by).await
}

async fn end(
    State(source): Source,
    Path(name): Path<String>,
    Query(ClientQuery { seen }): Query<ClientQuery>,
    by: Option<Extension<By>>,
) -> Response {
    act(&source, ClientRequest::End(name, seen), by).await
}

/// Does something, and leaves a line in the log that says who has done what.
async fn act(source: &Clients, question: ClientRequest, by: Option<Extension<By>>) -> Response {
    let asked = question.clone();
    let answer = match question_for(source, question).await {
        Ok(answer) => answer,
        Err(response) => return response,
    };
    let shown = |name: &str| plain(name, NAME_BYTES_MAX);
    let by = authorize::name(by);
    match (&asked, &answer.answer) {
        (ClientRequest::Disconnect(name), _) => info!("{by} has ended the connection of {}", shown(name)),
        (ClientRequest::End(name, _), ClientResponse::Ended(count)) => {
            info!("{by} has ended the session of {}, and {} went with it", shown(name), messages(*count));
        }
        _ => {}
    }
    Json(answer).into_response()
}

async fn ask(source: &Clients, question: ClientRequest) -> Response {
    question_for(source, question)
        .await
        .map_or_else(|response| response, |answer| Json(answer).into_response())
}

/// The broker's answer, or what to say in place of one.
async fn question_for(source: &Clients, question: ClientRequest) -> Result<Framed, Response> {
    let (sender, answer) = oneshot::channel();
    let ask = async {
        source.requests.send((question, sender)).await.ok()?;
        answer.await.ok()
    };
    let refuse = |code: StatusCode, error: &str| (code, Json(json!({ "error": error }))).into_response();
    match tokio::time::timeout(Duration::from_millis(ANSWER_MILLIS_MAX), ask).await {
        Ok(Some(Ok(answer))) => Ok(answer),
        Ok(Some(Err(Declined::Unknown(error)))) => Err(refuse(StatusCode::NOT_FOUND, &error)),
        Ok(Some(Err(Declined::Conflict(error)))) => Err(refuse(StatusCode::CONFLICT, &error)),
        Ok(None) | Err(_) => Err(refuse(
            StatusCode::SERVICE_UNAVAILABLE,
            "the broker did not answer in time; what was asked may still be done",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_found_by_its_name_its_user_and_its_address() {
        let means = |find: &str| {
            let wish = ClientListQuery { find: find.into(), ..ClientListQuery::default() };
            wish.means(&[Some("Pump-3"), None, Some("192.0.2.7")])
        };
        assert_eq!(["", "pump", "2.0.2", "ann"].map(means), [true, true, true, false]);
    }
}
