//! Serves the metrics of all gateways over HTTP, at `/metrics`.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use axum::Router;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use tokio::net::TcpListener;

use super::metrics::{FleetSnapshot, render};
use crate::http::guard::CappedListener;
use crate::report::metrics::CONTENT_TYPE;

/// The fleet's state, shared between the subscriber to the reports and the HTTP server.
pub type SharedFleetSnapshot = Arc<Mutex<FleetSnapshot>>;

/// Listens on `address`.
///
/// # Errors
/// When the address is in use, or is not a loopback address: the exporter has no login.
pub async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    if !address.ip().is_loopback() {
        let text = format!(
            "{address} is reachable from other machines, and the exporter has no login: use 127.0.0.1 behind a reverse proxy"
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    let named = |error: io::Error| io::Error::new(error.kind(), format!("{address}: {error}"));
    TcpListener::bind(address).await.map_err(named)
}

/// Serves until the process ends.
///
/// # Errors
/// When the listener fails.
pub async fn serve(listener: TcpListener, snapshot: SharedFleetSnapshot) -> io::Result<()> {
    let router = Router::new().route("/metrics", get(metrics)).with_state(snapshot);
    axum::serve(CappedListener::new(listener), router).await
}

async fn metrics(State(snapshot): State<SharedFleetSnapshot>) -> Response {
    let snapshot = snapshot.lock().unwrap_or_else(PoisonError::into_inner).clone();
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], render(snapshot)).into_response()
}
