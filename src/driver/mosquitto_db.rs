//! Takes `store.mosquitto_db` over before the first client is served. The file is only read.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use ring::digest::{Context, SHA256};
use tidegate_broker::Broker;
use tidegate_broker::mosquitto_db::{
    self, DatabaseFile, ReadError, Takeover, TakeoverBridge, TakeoverListener, TakeoverPlan, TakeoverProgress,
};
use tidegate_files::rights;
use tidegate_model::{RecoveredState, StoreEvent};
use tidegate_settings::{Endpoint, Settings};
use tidegate_store::Store;
use tokio::sync::Notify;
use tracing::{error, info, warn};

use crate::RunError;
use crate::reactor::ProcessClock;

/// Bytes that are read at a time for the digest.
const READ_BYTES: usize = 64 << 10;
/// How the file of Mosquitto's SQLite plugin begins.
const SQLITE_HEAD: &[u8; 13] = b"SQLite format";

/// Why the gateway does not start. The text follows the name of the file.
#[derive(Debug, thiserror::Error)]
pub enum TakeoverError {
    #[error(
        "{0}. To start without its content, move the file away, and remove the store if the takeover had \
         begun"
    )]
    Unreadable(String),
    #[error(
        "does not fit the limits: {0}. Raise the limit; the next start continues. To take over only what \
         fits, create the file {1}"
    )]
    Limit(String, PathBuf),
    #[error(
        "has changed or is gone since its takeover was interrupted. Put it back, or remove the store {0} to \
         begin again"
    )]
    Changed(PathBuf),
    #[error(
        "does not fit into the store. Free disk space, raise store.disk_max if it is set, or lower \
         store.disk_reserve on a small disk; the next start continues"
    )]
    StoreFull,
}

/// What a start does with Mosquitto's file.
pub enum TakeoverDecision {
    /// There is nothing to take over.
    Nothing,
    /// The file is not read, because the store was in use before the file got its content.
    LeaveOut,
    TakeOver(Box<PendingTakeover>),
}

/// A takeover that has to begin or continue.
pub struct PendingTakeover {
    path: PathBuf,
    size: u64,
    takeover: Takeover<OpenFile>,
}

struct OpenFile {
    file: File,
    size: u64,
}

impl OpenFile {
    fn is_sqlite(&self) -> bool {
        let mut head = [0; SQLITE_HEAD.len()];
        self.read(0, &mut head).is_ok() && head == *SQLITE_HEAD
    }
}

impl DatabaseFile for OpenFile {
    fn size(&self) -> u64 {
        self.size
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), String> {
        self.file.read_exact_at(buffer, offset).map_err(|error| error.to_string())
    }
}

/// Compares the file with what the store remembers of it.
///
/// # Errors
/// If starting would lose what the file holds.
pub fn decide(settings: &Settings, recovered: &RecoveredState) -> Result<TakeoverDecision, RunError> {
    let Some(path) = &settings.mosquitto_db else { return Ok(TakeoverDecision::Nothing) };
    let failed = |error| RunError::MosquittoDb(path.clone(), error);
    let file = path.display();
    let store = settings.store_path.display();
    let stored = TakeoverProgress::stored(recovered);
    let found = match open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        found => Some(found),
    };
    let is_new_store = stored.is_none() && mosquitto_db::is_unused(recovered);
    let (source, progress) = match (stored, found) {
        (_, Some(Ok((source, _)))) if source.is_sqlite() => {
            if is_new_store {
                return Err(unreadable(path, &ReadError::Sqlite));
            }
            warn!("{file} is not taken over, because it is an SQLite database. Move the file away");
            return Ok(TakeoverDecision::Nothing);
        }
        (Some(stored), found) if stored.is_finished => {
            let has_changed = match found {
                Some(Ok((_, digest))) => digest != stored.digest,
                // Compare file times if the file is unreadable: Mosquitto rewrites it so that only its own user
                // can read it.
                Some(Err(_)) => is_newer_than_store(path, &settings.store_path),
                None => false,
            };
            if has_changed {
                warn!(
                    "{file} has changed since it was taken over, and is not read again. Move it away, or \
                     remove the store {store} with all that it holds to take the file over anew"
                );
                return Ok(TakeoverDecision::LeaveOut);
            }
            return Ok(TakeoverDecision::Nothing);
        }
        (None, None) => {
            if mosquitto_db::is_unused(recovered) {
                warn!(
                    "{file} does not exist, so nothing is taken over. If Mosquitto's file is elsewhere, set \
                     store.mosquitto_db before clients connect"
                );
            }
            return Ok(TakeoverDecision::Nothing);
        }
        (None, Some(Ok((source, _)))) if source.size == 0 => {
            warn!("{file} is empty, so nothing is taken over");
            return Ok(TakeoverDecision::Nothing);
        }
        (None, Some(_)) if !mosquitto_db::is_unused(recovered) => {
            warn!(
                "{file} is not taken over, because the store is in use already. Move the file away, or \
                 remove the store {store} with all that it holds to take the file over"
            );
            return Ok(TakeoverDecision::LeaveOut);
        }
        (_, Some(Err(error))) => {
            return Err(failed(TakeoverError::Unreadable(rights::cannot_read(path, &error))));
        }
        (None, Some(Ok((source, digest)))) => (source, TakeoverProgress::new(digest)),
        (Some(stored), Some(Ok((source, digest)))) if digest == stored.digest => {
            info!("the takeover of {file} was interrupted, and continues behind {stored}");
            (source, stored)
        }
        (Some(_), _) => return Err(failed(TakeoverError::Changed(settings.store_path.clone()))),
    };
    let size = source.size;
    let takeover = Takeover::new(source, plan(settings), progress, &settings.limits);
    let takeover = takeover.map_err(|error| unreadable(path, &error))?;
    Ok(TakeoverDecision::TakeOver(Box::new(PendingTakeover { path: path.clone(), size, takeover })))
}

impl PendingTakeover {
    /// Runs the takeover, and returns when it is durable. `wake` is the store's signal for events.
    ///
    /// # Errors
    /// If the file cannot be read, or the store is full or fails.
    pub async fn run(
        mut self,
        broker: &mut Broker,
        store: &Store,
        wake: &Notify,
        clock: ProcessClock,
    ) -> Result<(), RunError> {
        info!(bytes = self.size, "taking over {}", self.path.display());
        loop {
            write(broker, store, wake, clock).await?;
            if self.takeover.progress().is_finished {
                self.report();
                return Ok(());
            } else if broker.disk().is_full() {
                return Err(RunError::MosquittoDb(self.path, TakeoverError::StoreFull));
            }
            self.takeover.step(broker, clock.now()).map_err(|error| unreadable(&self.path, &error))?;
            self.check_limits()?;
        }
    }

    /// Fails before the batch is written if a limit has left something out, unless the user accepts that.
    fn check_limits(&self) -> Result<(), RunError> {
        let consent = PathBuf::from(format!("{}.skip", self.path.display()));
        match self.takeover.progress().left_out_by_limit() {
            Some(why) if !consent.exists() => {
                let why = [&[why], self.takeover.exceeded()].concat().join("; ");
                Err(RunError::MosquittoDb(self.path.clone(), TakeoverError::Limit(why, consent)))
            }
            _ => Ok(()),
        }
    }

    fn report(&self) {
        let file = self.path.display();
        let size = self.size;
        let progress = self.takeover.progress();
        match self.takeover.damaged_at() {
            Some(good) => error!(
                "{file} is damaged behind {good} of its {size} bytes, and the rest is lost. Taken over from \
                 before the damage: {progress}"
            ),
            None => info!("{file} is taken over: {progress}"),
        }
        for what in progress.left_out().chain(self.takeover.exceeded().iter().cloned()) {
            warn!("not taken over from {file}: {what}");
        }
        if self.takeover.is_autosave() {
            warn!(
                "Mosquitto did not write {file} at a stop: what it received after its last autosave is \
                 missing"
            );
        }
    }
}

/// Submits the broker's batch, and waits until it is durable.
async fn write(
    broker: &mut Broker,
    store: &Store,
    wake: &Notify,
    clock: ProcessClock,
) -> Result<(), RunError> {
    let asked = broker.write_at_once();
    if let Some(batch) = broker.take_batch(clock.now()) {
        store.submit(batch);
    }
    let mut events = Vec::new();
    loop {
        store.poll_events(&mut events);
        for event in events.drain(..) {
            if let StoreEvent::Failed(reason) = event {
                return Err(RunError::StoreFailed(reason));
            }
            broker.store_event(event, clock.now());
        }
        if broker.is_written(asked) {
            return Ok(());
        }
        wake.notified().await;
    }
}

/// Opens the file, and computes its digest.
fn open(path: &Path) -> io::Result<(OpenFile, [u8; 32])> {
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    let mut rest = (&file).take(size);
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; READ_BYTES];
    while let read @ 1.. = rest.read(&mut buffer)? {
        hash.update(&buffer[..read]);
    }
    let digest = hash.finish().as_ref().try_into().expect("SHA-256 has 32 bytes");
    Ok((OpenFile { file, size }, digest))
}

/// Whether `file` was written after the store was created. That is assumed on a file system that records no
/// time of creation.
fn is_newer_than_store(file: &Path, store: &Path) -> bool {
    let Ok(written) = file.metadata().and_then(|found| found.modified()) else { return false };
    let created = store.metadata().and_then(|found| found.created());
    created.ok().is_none_or(|created| created < written)
}

fn plan(settings: &Settings) -> TakeoverPlan {
    let bridges = settings.bridges.iter().map(|link| {
        let client = format!("local.{}", link.client_id);
        let pattern = link.mosquitto_client_id.clone().unwrap_or_else(|| client.clone());
        TakeoverBridge { name: link.bridge().to_owned(), pattern, client }
    });
    let listeners = settings.listeners.iter().map(|listener| TakeoverListener {
        port: if let Endpoint::Ip(address) = listener.endpoint { Some(address.port()) } else { None },
        name: listener.name.as_deref().map(Into::into),
        has_users: settings.access.authenticates()
            || listener.trusts_user_names
            || listener.tls.as_ref().is_some_and(|tls| tls.user.is_some()),
    });
    TakeoverPlan { bridges: bridges.collect(), listeners: listeners.collect() }
}

fn unreadable(path: &Path, error: &ReadError) -> RunError {
    RunError::MosquittoDb(path.to_owned(), TakeoverError::Unreadable(error.to_string()))
}
