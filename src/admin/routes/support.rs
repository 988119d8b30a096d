//! `GET /api/v1/support`, the support bundle, and `GET /api/v1/config`, the configuration.
//!
//! Both run `tidegate support` as a child process, so the gateway does none of the reading and packing. One
//! runs at a time, and must produce its first byte within
//! [`EXCHANGE_MILLIS_MAX`](crate::http::guard::EXCHANGE_MILLIS_MAX).
//!
//! `GET /arguments` gives other commands the flags that this child gets.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Result};
use axum::routing::get;
use axum::{Json, Router};
use tokio::io::AsyncReadExt;
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tracing::info;

use crate::http::actor::{AUDIT, Actor};
use crate::http::authorize::reject;
use crate::http::chunks;

/// This program, also when another version of it was installed meanwhile.
const PROGRAM: &str = "/proc/self/exe";
/// The configuration key of the admin socket, as a variable.
const SOCKET_VARIABLE: &str = "TIDEGATE__ADMIN__SOCKET";
/// Bytes that are passed on at a time.
const CHUNK_BYTES: usize = 16 << 10;

/// What is needed to run `tidegate support` for this gateway.
#[derive(Clone, Debug)]
pub(crate) struct SupportCommand {
    arguments: Arc<[OsString]>,
    socket: PathBuf,
    permit: Arc<Semaphore>,
}

impl SupportCommand {
    /// `arguments` select the settings of the gateway behind `socket`.
    pub(crate) fn new(arguments: Arc<[OsString]>, socket: PathBuf) -> Self {
        Self { arguments, socket, permit: Arc::new(Semaphore::new(1)) }
    }
}

/// The routes that operators may call.
pub(crate) fn router(source: SupportCommand) -> Router {
    Router::new()
        .route("/api/v1/support", get(support))
        .route("/api/v1/config", get(configuration))
        .with_state(source)
}

/// The route `/arguments`. It is for the Unix socket only, because a `--set` may contain a password.
pub(crate) fn socket_routes(source: SupportCommand) -> Router {
    Router::new().route("/arguments", get(arguments)).with_state(source)
}

async fn arguments(State(source): State<SupportCommand>) -> Json<Vec<String>> {
    Json(source.arguments.iter().map(|argument| argument.to_string_lossy().into_owned()).collect())
}

async fn support(State(source): State<SupportCommand>, Actor(by): Actor) -> Result<impl IntoResponse> {
    let headers = [
        (header::CONTENT_TYPE, "application/gzip"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"tidegate-support.tar.gz\""),
    ];
    let body = run(&source, None).await?;
    info!(target: AUDIT, "{by} has downloaded a support bundle");
    Ok((headers, body))
}

async fn configuration(State(source): State<SupportCommand>) -> Result<impl IntoResponse> {
    Ok(([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], run(&source, Some("--config-only")).await?))
}

/// Runs the command, with `more` as a further argument, and streams its output.
async fn run(source: &SupportCommand, more: Option<&str>) -> Result<Body> {
    let Ok(permit) = Arc::clone(&source.permit).try_acquire_owned() else {
        let error = "another support bundle is being written: try again in a moment";
        return Err(reject(StatusCode::TOO_MANY_REQUESTS, "busy", error).into());
    };
    let child = Command::new(PROGRAM)
        .args(["support", "-"])
        .args(&*source.arguments)
        .args(more)
        .env(SOCKET_VARIABLE, &source.socket)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn();
    let failed = |what: &str| {
        let error =
            format!("the support bundle could not be written: {what}; try tidegate support on the gateway");
        reject(StatusCode::SERVICE_UNAVAILABLE, "not_written", error)
    };
    let mut child = child.map_err(|error| failed(&error.to_string()))?;
    let mut output = child.stdout.take().ok_or_else(|| failed("it has no output"))?;
    let first = read(&mut output).await.ok_or_else(|| failed("the command has failed"))?;
    let (sender, body) = mpsc::channel(1);
    tokio::spawn(stream_output(first, output, sender, permit, child));
    Ok(chunks::body(body))
}

/// Reads the next chunk of the child's output. `None`: the output has ended.
async fn read(output: &mut ChildStdout) -> Option<Bytes> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    output.read_buf(&mut chunk).await.ok().filter(|count| *count > 0)?;
    Some(chunk.into())
}

/// Streams the output until it ends or the client disconnects. Then the child is killed and the permit
/// released.
async fn stream_output(
    first: Bytes,
    mut output: ChildStdout,
    body: mpsc::Sender<Bytes>,
    // Parameters are dropped in reverse order, so the child is killed first.
    _permit: OwnedSemaphorePermit,
    _child: Child,
) {
    let mut next = Some(first);
    while let Some(chunk) = next {
        if body.send(chunk).await.is_err() {
            return;
        }
        next = read(&mut output).await;
    }
}
