//! `POST /reload` on the Unix socket, `POST /api/v1/reload` for operators of the page: both have the
//! configuration read again.
//!
//! Bounds: [`RELOAD_REQUESTS_MAX`] requests that wait for the driver, [`RELOAD_MILLIS_MAX`] for its answer.

use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Json, Router};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};
use tracing::info;

use crate::http::authorize::{By, name};

/// Requests that may wait for the driver.
pub const RELOAD_REQUESTS_MAX: usize = 4;
/// Milliseconds that the driver has to answer one.
pub const RELOAD_MILLIS_MAX: u64 = 4000;

/// What is in force after a reload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReloadReport {
    /// Users of the password file; `None`: there is none.
    pub users: Option<u64>,
    /// Rules of the ACL file; `None`: there is none.
    pub rules: Option<u64>,
    /// What is logged.
    pub log_level: String,
    /// Sections that have changed and are read at start alone.
    pub needs_restart: Vec<String>,
    /// What is allowed but doubtful.
    pub warnings: Vec<String>,
    /// Bridges that are new, changed or gone.
    #[serde(default)]
    pub bridges: Vec<BridgeChange>,
    /// What waits for bridges that are gone, until somebody decides.
    #[serde(default)]
    pub waiting: Vec<Waiting>,
    /// What waits for `out` rules that were removed, until they are back or somebody decides.
    #[serde(default)]
    pub unmatched: Vec<UnmatchedMessages>,
}

/// Messages of one bridge that no `out` rule matches any more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnmatchedMessages {
    /// The name under which `tidegate queue` finds them.
    pub queue: String,
    /// The local filters of the removed rules.
    pub filters: Vec<String>,
    /// How many.
    pub messages: u64,
    /// The queue is still being read: there may be more.
    pub counting: bool,
}

impl std::fmt::Display for UnmatchedMessages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { queue, messages, .. } = self;
        let so_far = if self.counting { " so far (the count goes on)" } else { "" };
        let filters = self.filters.join(", ");
        write!(
            f,
            "{queue} has {messages} messages{so_far} that wait for a removed rule: {}",
            filters.escape_debug()
        )
    }
}

/// What a reload has made of a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BridgeChange {
    /// Its name.
    pub name: String,
    /// `added`, `changed` or `removed`.
    pub change: String,
}

/// A queue that nobody empties.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// Its name.
    pub queue: String,
    /// Messages in it.
    pub messages: u64,
}

/// The driver's answer: what is in force now, or why everything stayed as it was.
pub type ReloadAnswer = oneshot::Sender<Result<ReloadReport, String>>;

/// The driver's end of the request channel.
pub type ReloadRequests = mpsc::Receiver<ReloadAnswer>;

/// Asks the driver to read the configuration again.
#[derive(Clone, Debug)]
pub struct ReloadSource {
    requests: mpsc::Sender<ReloadAnswer>,
}

/// Makes both ends of the request channel.
#[must_use]
pub fn reload_channel() -> (ReloadSource, ReloadRequests) {
    let (requests, receiver) = mpsc::channel(RELOAD_REQUESTS_MAX);
    (ReloadSource { requests }, receiver)
}

/// The route on the socket.
pub(crate) fn router(source: ReloadSource) -> Router {
    Router::new().route("/reload", post(reload)).with_state(source)
}

/// The route for operators.
pub(crate) fn acts(source: ReloadSource) -> Router {
    Router::new().route("/api/v1/reload", post(reload)).with_state(source)
}

impl ReloadSource {
    /// Has the configuration read again, as `tidegate reload` does.
    ///
    /// # Errors
    /// Why everything stayed as it was, or that nobody knows.
    pub async fn reload(&self) -> Result<ReloadReport, String> {
        self.ask().await.unwrap_or_else(|late| Err(late.to_owned()))
    }

    /// The driver's answer; `Err`: there is none.
    async fn ask(&self) -> Result<Result<ReloadReport, String>, &'static str> {
        let (sender, answer) = oneshot::channel();
        let ask = async {
            self.requests.send(sender).await.ok()?;
            answer.await.ok()
        };
        match tokio::time::timeout(Duration::from_millis(RELOAD_MILLIS_MAX), ask).await {
            Ok(Some(answer)) => Ok(answer),
            Ok(None) => Err("the broker has stopped"),
            Err(_) => Err("the broker did not answer in time; its log tells what became of the reload"),
        }
    }
}

async fn reload(State(source): State<ReloadSource>, by: Option<Extension<By>>) -> Response {
    info!("{} wants the configuration read again", name(by));
    match source.ask().await {
        Ok(Ok(report)) => Json(report).into_response(),
        Ok(Err(error)) => (StatusCode::UNPROCESSABLE_ENTITY, Json(json!({ "error": error }))).into_response(),
        Err(late) => unavailable(late),
    }
}

fn unavailable(error: &str) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, Json(json!({ "error": error }))).into_response()
}
