//! The background thread: the admin interface, the files and handshakes of all bridges, and the messages of
//! those that have no place on the event thread. A slow disk, TLS handshake or scraper there never delays local
//! clients.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tidegate_admin::http::listener::CertificateSource;
use tidegate_bridge::io::port::PortRequests;

use tidegate_admin::request::Requester;
use tidegate_admin::{AdminOptions, RouteResources};
use tidegate_bridge::io::{LinkClock, RuntimeThread};
use tidegate_model::BrokerConfig;
use tidegate_settings::Settings;
use tidegate_store::StoreTools;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{error, warn};

use crate::links::tasks::{self, LinkContext, LinkTaskRequest};

/// Threads for name lookups.
const BLOCKING_THREADS_MAX: usize = 8;

/// The handle of the running background thread.
#[derive(Debug)]
pub struct BackgroundThread {
    done: oneshot::Receiver<()>,
}

/// The channels and settings that the background thread needs.
#[derive(Debug)]
pub struct BackgroundThreadInputs {
    /// Where bridges ask for a port.
    pub ports: PortRequests,
    /// The admin interface's access to the store.
    pub tools: StoreTools,
    /// Requests to the broker thread.
    pub broker: Requester,
    /// Becomes true when everything is to stop.
    pub stop: watch::Receiver<bool>,
    /// The requests to start and end links.
    pub requests: mpsc::Receiver<LinkTaskRequest>,
    /// The clock for the links' timers.
    pub clock: LinkClock,
    /// The web UI's TLS certificate; `None` if it is served without TLS.
    pub certificate: Option<Arc<dyn CertificateSource>>,
    /// See [`AdminOptions::is_served`].
    pub is_served: Arc<AtomicBool>,
    /// The file in which the web UI changes users.
    pub web_ui_password_file: PathBuf,
    /// The broker's configuration, against which the admin interface checks topics.
    pub limits: Arc<BrokerConfig>,
}

/// Starts the thread. Call it on the event thread.
///
/// # Errors
/// If the thread cannot be spawned.
pub fn start(settings: &Settings, parts: BackgroundThreadInputs) -> io::Result<BackgroundThread> {
    let admin = AdminOptions {
        socket: settings.admin.socket.clone(),
        http: settings.admin.http,
        is_served: Arc::clone(&parts.is_served),
        certificate: parts.certificate.clone(),
        plain_remote: settings.admin.plain_remote,
        names: settings.admin.names.clone().into(),
        arguments: settings.admin.arguments.clone().into(),
    };

    let event_thread = RuntimeThread::current();
    let (done_tx, done) = oneshot::channel();
    std::thread::Builder::new().name("side".into()).spawn(move || {
        let builder = Builder::new_current_thread()
            .enable_all()
            .thread_name("side-blocking")
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .build_local(LocalOptions::default());
        match builder {
            Ok(runtime) => {
                runtime.block_on(run(admin, parts, event_thread));
                runtime.shutdown_background();
            }
            Err(error) => error!(%error, "bridges and the admin interface cannot run"),
        }
        let _ = done_tx.send(());
    })?;
    Ok(BackgroundThread { done })
}

async fn run(admin: AdminOptions, parts: BackgroundThreadInputs, event_thread: RuntimeThread) {
    let mut tasks = tokio::task::JoinSet::new();
    let BackgroundThreadInputs {
        ports,
        tools,
        broker,
        mut stop,
        requests,
        clock,
        web_ui_password_file,
        limits,
        ..
    } = parts;
    let context = LinkContext { ports, clock, broker: broker.clone(), event_thread };
    tasks.spawn_local(tasks::serve(requests, context, stop.clone()));
    let owner = RouteResources { tools, web_ui_password_file, limits };
    let shutdown = stop.clone();
    tasks.spawn_local(async move {
        let socket = admin.socket.clone();
        if let Err(error) = tidegate_admin::serve(admin, broker, Some(owner), shutdown).await {
            error!(%error, socket = %socket.display(), "the admin interface is not available; clients are still served");
        }
    });
    let _ = stop.wait_for(|stopped| *stopped).await;
    while tasks.join_next().await.is_some() {}
}

impl BackgroundThread {
    /// Waits until the thread has ended, but no longer than `at_most`.
    pub async fn join(self, at_most: Duration) {
        if tokio::time::timeout(at_most, self.done).await.is_err() {
            warn!("bridges or the admin interface did not stop in time");
        }
    }
}
