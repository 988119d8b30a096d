//! `POST /reload` on the Unix socket, `POST /api/v1/reload` for operators of the web UI: both have the
//! configuration read again.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};

use super::failure;
use crate::http::actor::Actor;
use crate::request::{RequestError, Requester};

/// The route on the socket.
pub(crate) fn router(broker: Requester) -> Router {
    Router::new().route("/reload", post(reload)).with_state(broker)
}

/// The route for operators.
pub(crate) fn operator_routes(broker: Requester) -> Router {
    Router::new().route("/api/v1/reload", post(reload)).with_state(broker)
}

async fn reload(State(broker): State<Requester>, Actor(by): Actor) -> Response {
    match broker.reload(by).await {
        Ok(report) => Json(report).into_response(),
        Err(error @ RequestError::NoReply(_)) => error.into_response(),
        Err(error) => failure(StatusCode::UNPROCESSABLE_ENTITY, error),
    }
}
