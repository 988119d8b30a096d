//! The store's figures and jobs, on the Unix socket only: `GET /store/stats`, `POST /store/verify`,
//! `POST /store/compact`, `POST /store/acknowledge`, `POST /store/backup?to=PATH` (with `&folder=ID`, only
//! when the gateway sees the same folder there) and `GET /store/job`.
//!
//! A job may take minutes: it runs on a blocking thread, one at a time, and `/store/job` tells how it stands.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tidegate_files::rights::cannot_read;
use tidegate_model::status::LossStatus;
use tidegate_store::{BackupPasswords, StoreError, StoreTools, Verification};
use tracing::info;

use crate::http::actor::{AUDIT, Actor};

/// The state of the running or last job on the store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StoreJob {
    /// The job's name; empty before the first job.
    pub name: String,
    /// Whether the job is still running.
    pub running: bool,
    /// The job's result, once it has succeeded.
    pub result: Option<Value>,
    /// The error, if the job failed.
    pub error: Option<String>,
}

#[derive(Clone)]
struct StoreRoutes {
    tools: StoreTools,
    /// The file in which the web UI sets passwords.
    passwords: PathBuf,
    job: Arc<Mutex<StoreJob>>,
}

impl StoreRoutes {
    fn job(&self) -> MutexGuard<'_, StoreJob> {
        self.job.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn begin(
        &self,
        name: &str,
        Actor(by): Actor,
        work: impl FnOnce(&StoreTools) -> Result<Value, StoreError> + Send + 'static,
    ) -> Response {
        let mut job = self.job();
        if job.running {
            let error = format!("{} is running: try again when it has finished", job.name);
            return super::failure(StatusCode::CONFLICT, error);
        }
        *job = StoreJob { name: name.to_owned(), running: true, ..StoreJob::default() };
        let response = Json(job.clone()).into_response();
        drop(job);
        info!(target: AUDIT, "{by} has started a store {name}");
        let routes = self.clone();
        tokio::task::spawn_blocking(move || {
            let done = work(&routes.tools);
            let mut job = routes.job();
            debug_assert!(job.running, "only the running job ends itself");
            job.running = false;
            match done {
                Ok(result) => job.result = Some(result),
                Err(error) => job.error = Some(error.to_string()),
            }
        });
        response
    }
}

/// The routes over an open store.
pub(crate) fn router(tools: StoreTools, passwords: PathBuf) -> Router {
    Router::new()
        .route("/store/stats", get(stats))
        .route("/store/job", get(job))
        .route("/store/verify", post(verify))
        .route("/store/compact", post(compact))
        .route("/store/acknowledge", post(acknowledge))
        .route("/store/backup", post(backup))
        .with_state(StoreRoutes { tools, passwords, job: Arc::default() })
}

async fn stats(State(routes): State<StoreRoutes>) -> Json<Value> {
    Json(stats_of(&routes.tools))
}

async fn job(State(routes): State<StoreRoutes>) -> Json<StoreJob> {
    Json(routes.job().clone())
}

async fn verify(State(routes): State<StoreRoutes>, by: Actor) -> Response {
    routes.begin("verify", by, |tools| tools.verify().map(|found| verification(&found)))
}

async fn compact(State(routes): State<StoreRoutes>, by: Actor) -> Response {
    routes.begin("compact", by, compact_in)
}

async fn acknowledge(State(routes): State<StoreRoutes>, by: Actor) -> Response {
    routes.begin("loss acknowledgement", by, acknowledge_in)
}

#[derive(Deserialize)]
struct BackupQuery {
    to: PathBuf,
    /// What [`folder_of`] returns for `to` in the caller's process.
    folder: Option<String>,
}

async fn backup(State(routes): State<StoreRoutes>, by: Actor, Query(target): Query<BackupQuery>) -> Response {
    let passwords = routes.passwords.clone();
    routes.begin("backup", by, move |tools| {
        target.check_same_folder()?;
        backup_in(tools, &target.to, &passwords)
    })
}

impl BackupQuery {
    /// Rejects a target in a folder that the caller sees differently, such as the private /tmp of a service.
    fn check_same_folder(&self) -> Result<(), StoreError> {
        if self.folder.is_none() || self.folder == folder_of(&self.to) {
            return Ok(());
        }
        Err(StoreError::Options(format!(
            "the gateway does not see the folder of {}: the service has a private /tmp and no access to /home; write the backup next to the store, then move it",
            self.to.display()
        )))
    }
}

/// Identifies the folder of a file by device and inode, because services and containers may see another
/// folder at the same path. A missing folder is represented by its nearest ancestor. `None`: not accessible.
pub fn folder_of(file: &Path) -> Option<String> {
    let is_missing = |error: &std::io::Error| error.kind() == std::io::ErrorKind::NotFound;
    let mut folders = file.ancestors().skip(1).map(Path::metadata);
    let folder = folders.find(|found| !found.as_ref().is_err_and(is_missing))?.ok()?;
    Some(format!("{}-{}", folder.dev(), folder.ino()))
}

/// All counters of a store.
pub fn stats_of(tools: &StoreTools) -> Value {
    tools.stats().into_iter().map(|(name, value)| (name.to_owned(), Value::from(value))).collect()
}

/// What a check of a store has found.
pub fn verification(found: &Verification) -> Value {
    json!({
        "queues": found.queues,
        "segments": found.segments,
        "messages": found.messages,
        "bytes": found.bytes,
        "packs": found.shared_blocks,
        "rows": found.rows,
        "problem_count": found.problem_count,
        "problems": found.problems,
        "warnings": found.warnings,
        "loss": found.loss.as_ref().map(LossStatus::from),
    })
}

/// Acknowledges a reported loss.
///
/// # Errors
/// When the store fails.
pub fn acknowledge_in(tools: &StoreTools) -> Result<Value, StoreError> {
    let loss = tools.acknowledge_loss()?;
    if let Some(loss) = &loss {
        info!(target: AUDIT, "an operator has acknowledged: {loss}");
    }
    Ok(json!({ "acknowledged": loss.as_ref().map(LossStatus::from) }))
}

/// Returns a store's free space to the file system.
///
/// # Errors
/// When the store fails.
pub fn compact_in(tools: &StoreTools) -> Result<Value, StoreError> {
    let (before, after) = tools.compact()?;
    Ok(json!({ "file_bytes_before": before, "file_bytes_after": after }))
}

/// Copies a store and the web UI's password file.
///
/// # Errors
/// When `to` is relative, `passwords` is unreadable, or the store fails.
pub fn backup_in(tools: &StoreTools, to: &Path, passwords: &Path) -> Result<Value, StoreError> {
    if !to.is_absolute() {
        return Err(StoreError::Options(format!("{} is not an absolute path", to.display())));
    }
    let passwords = match std::fs::read(passwords) {
        Ok(content) => BackupPasswords::File(content),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => BackupPasswords::Absent,
        Err(error) => return Err(StoreError::Options(cannot_read(passwords, &error))),
    };
    let bytes = tools.backup(to, &passwords)?;
    Ok(
        json!({ "backup": to.display().to_string(), "file_bytes": bytes, "passwords": passwords != BackupPasswords::Absent }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_refused_where_the_gateway_sees_another_folder_than_whoever_asks() {
        let here = tempfile::tempdir().unwrap();
        let to = here.path().join("backup.db");
        let asked = |folder: Option<String>| BackupQuery { to: to.clone(), folder }.check_same_folder();
        assert!(asked(None).is_ok() && asked(folder_of(&to)).is_ok());
        // The same path, in a place of its own.
        let elsewhere = tempfile::tempdir().unwrap();
        let refused = asked(folder_of(&elsewhere.path().join("backup.db"))).unwrap_err().to_string();
        assert!(refused.contains("does not see the folder of") && refused.contains("backup.db"), "{refused}");
    }

    #[test]
    fn a_folder_that_is_missing_is_not_made_where_only_the_gateway_sees_it() {
        let [here, elsewhere] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [to, other] = [&here, &elsewhere].map(|place| place.path().join("new/backup.db"));
        let asked = |folder| BackupQuery { to: to.clone(), folder }.check_same_folder();
        assert!(folder_of(&to).is_some() && asked(folder_of(&to)).is_ok());
        assert!(asked(folder_of(&other)).is_err());
    }
}
