//! `GET /api/v1/bridges/NAME`: the details of one bridge. Bound: [`CERTIFICATES_MAX`].

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Result;
use axum::routing::get;
use axum::{Json, Router};
use tidegate_files::certificates::subjects;

use super::no_response;
use crate::http::authorize::reject;
use crate::report::bridge::{BridgeEnvelope, CertificateView};
use crate::request::{Request, RequestError, Requester, StatusRequest};

/// Certificates that are shown of one file.
const CERTIFICATES_MAX: usize = 8;

/// The routes that viewers may call.
pub(crate) fn router(broker: Requester) -> Router {
    Router::new().route("/api/v1/bridges/{name}", get(bridge)).with_state(broker)
}

async fn bridge(State(broker): State<Requester>, Path(name): Path<String>) -> Result<Json<BridgeEnvelope>> {
    let found = broker.call(|reply| Request::Status(StatusRequest::Bridge(name.clone(), reply))).await;
    let unknown = || reject(StatusCode::NOT_FOUND, "unknown_bridge", RequestError::NoBridge(name));
    let bridge = found.map_err(no_response)?.ok_or_else(unknown)?;
    // Read the files on a blocking thread: bridges run on this thread, and must not wait for a slow disk.
    Ok(Json(tokio::task::spawn_blocking(|| with_files(bridge)).await.map_err(no_response)?))
}

/// Reads the files as they are now, as the next connection will.
fn with_files(mut found: BridgeEnvelope) -> BridgeEnvelope {
    for link in &mut found.bridge.links {
        let config = &link.settings.config;
        link.settings.user = tidegate_bridge::shown_username(config).map(str::to_owned);

        let files =
            config.tls.iter().flat_map(|tls| [("cert_file", &tls.cert_file), ("ca_file", &tls.ca_file)]);
        for (key, path) in files.filter_map(|(key, file)| Some((key, file.as_ref()?))) {
            for (subject, validity) in subjects(path, CERTIFICATES_MAX) {
                let file = path.display().to_string();
                let from = validity.from;
                let until = validity.until;
                link.certificates.push(CertificateView { key, file, subject, from, until });
            }
        }
    }
    found
}
