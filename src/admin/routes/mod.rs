//! The HTTP handlers. This file has `/health`, `/health/live`, `/health/ready`, `/metrics`, `/status`,
//! `/api/v1/overview` and `/api`; an unknown path gets a JSON list of these.
//!
//! Handlers reach the broker only through a [`Requester`], and the crate's root decides which role may call
//! which. Every list is paged or capped, and every change is logged with its actor.

mod acl;
pub(crate) mod bridges;
pub(crate) mod browse;
pub(crate) mod clients;
mod cursor;
pub(crate) mod explain;
pub(crate) mod live;
pub mod log;
pub(crate) mod messages;
pub(crate) mod page;
pub(crate) mod queues;
pub(crate) mod queues_page;
pub(crate) mod reload;
pub mod store;
pub(crate) mod support;
pub mod transfer;
pub(crate) mod users;
pub(crate) mod watch;

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::json;

use crate::Overview;
use crate::report::metrics;
use crate::report::status::{Health, HealthState};
use crate::request::{RequestError, Requester};

/// Every path that exists.
pub(crate) const PATHS: [&str; 6] =
    ["/health", "/health/live", "/health/ready", "/metrics", "/status", "/api"];

/// The routes below `/api/v1/`, as `GET /api` lists them.
const ROUTES: [&str; 34] = [
    "GET overview: how the gateway is, in sentences and figures; ?history=0 leaves the last 24 hours out, ?history=30 has 30 days in their place",
    "GET live: the overview every 2 s, as server-sent events",
    "GET clients: connected and offline clients; ?sort=waiting, messages, per_s, last or name, ?reverse=, ?find=, ?connected=, ?user=, ?qos=, ?link=, ?limit=, ?after=, ?offset=",
    "GET clients/ID: all that is known of one client",
    "POST clients/ID/disconnect: ends its connection, the session stays",
    "DELETE clients/ID?seen=N: ends the session of a client that is away, unless more than N messages wait",
    "GET refused: who was rejected, why, and what to do about it",
    "GET queues: all queues, the largest first; ?sort=bytes, messages, oldest or name, ?reverse=, ?find=, ?empty=, ?limit=, ?after=, ?offset=",
    "GET queues/NAME: one queue",
    "GET queues/NAME/messages: its first messages; ?where=, ?since=, ?until=, ?limit=, ?from=",
    "GET queues/NAME/groups: its messages counted by topic and dead-letter cause",
    "POST queues/NAME/move {\"to\":null,\"seen\":N}: back to where each message came from, or to a queue",
    "POST queues/NAME/purge {\"name\":\"NAME\",\"seen\":N}: deletes what waits",
    "GET queues/NAME/export: its messages as lines of JSON; ?where=, ?since=, ?until=",
    "POST queues/NAME/import: puts such lines into it, and says how many found room",
    "GET bridges/NAME: rules, ledger, outages, certificates and data volume of a bridge",
    "POST links/NAME/retry: has a link try its broker now",
    "GET topics: what is published most, by the first levels of topics",
    "GET watch?filter=F: messages as they pass, as server-sent events",
    "GET retained?filter=F: the messages that are kept for those who subscribe later; ?limit=, ?after=",
    "DELETE retained?topic=T: deletes the one of a topic",
    "POST publish {\"topic\":\"T\",\"text\":\"…\",\"retain\":false}: publishes a message",
    "GET log: the last lines of the log; ?after= the next of the last answer",
    "POST reload: has the configuration read again, and says what is in force",
    "GET config: the configuration with every default written out, without secrets, and what is wrong with it",
    "GET support: one file for whoever is to help, as tidegate support writes it",
    "GET users: who has a password; ?find=, ?after=, ?limit=",
    "PUT users/NAME {\"password\":\"…\"}: sets it, or makes one and tells it",
    "DELETE users/NAME: the user cannot log in any more",
    "GET acl/explain?user=&client=&action=&topic=: what a client may do, and which rule says so",
    "GET login: who you are",
    "POST login {\"key\":\"KEY\"} or {\"user\":…,\"password\":…}: a session for a key of tidegate open, or for a password",
    "POST logout: ends it",
    "POST open: a key; on the Unix socket alone",
];

/// The routes over `broker`.
pub(crate) fn router(broker: Requester) -> Router {
    Router::new()
        .route("/health", get(health))
        .route("/health/live", get(health))
        .route("/health/ready", get(health_ready))
        .route("/metrics", get(metrics_text))
        .route("/status", get(status))
        .route("/api/v1/overview", get(overview))
        .route("/api", get(async || Json(json!({ "api": 1, "routes": ROUTES.as_slice() }))))
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
        .with_state(broker)
}

async fn health(State(broker): State<Requester>) -> Response {
    let health = current_health(&broker).await;
    health_response(&health, health.state.is_live())
}

async fn health_ready(State(broker): State<Requester>) -> Response {
    let health = current_health(&broker).await;
    health_response(&health, health.state.is_ready())
}

async fn current_health(broker: &Requester) -> Health {
    match broker.status().await {
        Ok(status) => status.health.clone(),
        Err(error) => Health { state: HealthState::NotLive, reasons: vec![error.to_string()] },
    }
}

fn health_response(health: &Health, well: bool) -> Response {
    let code = if well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (code, Json(health)).into_response()
}

async fn metrics_text(State(broker): State<Requester>) -> Response {
    match broker.status().await {
        Ok(status) => {
            ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], metrics::render(Arc::unwrap_or_clone(status)))
                .into_response()
        }
        Err(error) => failure(StatusCode::SERVICE_UNAVAILABLE, error),
    }
}

async fn status(State(broker): State<Requester>) -> Response {
    match broker.status().await {
        Ok(status) => Json(&*status).into_response(),
        Err(error) => failure(StatusCode::SERVICE_UNAVAILABLE, error),
    }
}

#[derive(Deserialize)]
struct RouteQuery {
    history: Option<u8>,
}

async fn overview(State(broker): State<Requester>, Query(wanted): Query<RouteQuery>) -> Response {
    match broker.overview().await {
        Ok(overview) if wanted.history == Some(0) => {
            Json(Overview { history: None, ..Arc::unwrap_or_clone(overview) }).into_response()
        }
        Ok(overview) if wanted.history == Some(30) => {
            let overview = Arc::unwrap_or_clone(overview);
            Json(Overview { history: Some(overview.month.clone()), ..overview }).into_response()
        }
        Ok(overview) => Json(&*overview).into_response(),
        Err(error) => failure(StatusCode::SERVICE_UNAVAILABLE, error),
    }
}

/// A response with the body `{"error": …}`.
fn failure(status: StatusCode, error: impl ToString) -> Response {
    (status, Json(json!({ "error": error.to_string() }))).into_response()
}

impl IntoResponse for RequestError {
    fn into_response(self) -> Response {
        let status = match self {
            Self::NoReply(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::NoSession(_) | Self::NotConnected(_) => StatusCode::NOT_FOUND,
            _ => StatusCode::CONFLICT,
        };
        failure(status, self)
    }
}

async fn unknown_path(uri: Uri) -> Response {
    let error = format!("there is nothing at {}", uri.path());
    (StatusCode::NOT_FOUND, Json(json!({ "error": error, "paths": PATHS }))).into_response()
}

/// For a known path with another method.
pub(crate) async fn other_method(method: Method, uri: Uri) -> Response {
    let error = format!(
        "{} does not take {method}: the header Allow of this answer says what it takes, and GET /api what it does",
        uri.path()
    );
    failure(StatusCode::METHOD_NOT_ALLOWED, error)
}

async fn wrong_method() -> Response {
    let error = "everything here is read with GET";
    (StatusCode::METHOD_NOT_ALLOWED, Json(json!({ "error": error, "paths": PATHS }))).into_response()
}
