//! The admin interface: health, metrics, status and the page for operators over HTTP, on a Unix socket beside the store and, if asked for,
//! on a TCP address. Whoever may open the socket may do everything. On the address, health, metrics, status and the overview are
//! for whoever asks from this machine, all else needs a session (see [`entrance`]), and jobs of the store are not there.
//!
//! It runs on the background thread's runtime and asks the driver for a [`Status`] through a bounded channel; a driver that does not
//! answer in time is reported as not live and costs nothing else. Bounds: [`guard::CONNECTIONS_MAX`] connections for each
//! listener, [`guard::REQUEST_BYTES_MAX`] for a request, [`guard::EXCHANGE_MILLIS_MAX`] for an exchange,
//! [`STATUS_REQUESTS_MAX`] requests that wait for the driver, [`STATUS_MILLIS_MAX`] for its answer.

mod chunks;
pub mod client;
pub mod clients;
mod desk_api;
pub mod door;
pub mod entrance;
mod explain;
pub mod follow;
pub mod guard;
mod host;
mod http;
pub mod ledger;
mod live;
pub mod log;
pub mod login;
mod loss;
pub mod messages;
pub mod metrics;
pub mod operators;
pub mod overview;
mod page;
pub mod passing;
pub mod people;
pub mod reload;
pub mod sessions;
mod socket;
pub mod status;
pub mod store;
mod support;
pub mod sys_topics;
pub mod table;
pub mod transfer;
pub mod users;

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::middleware::{from_fn, from_fn_with_state};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};

use door::{Certificate, Door, Peer};
use entrance::Entrance;
pub use overview::Overview;
pub use status::Status;

use crate::limits::Limits;
use crate::store::StoreTools;

/// Requests for a snapshot that may wait for the driver.
pub const STATUS_REQUESTS_MAX: usize = 16;

/// Milliseconds that the driver has to answer one.
pub const STATUS_MILLIS_MAX: u64 = 2000;

/// Milliseconds that open exchanges get to end when the process stops.
const SHUTDOWN_MILLIS_MAX: u64 = 1000;

/// Where to serve.
#[derive(Clone, Debug, Default)]
pub struct AdminOptions {
    /// Path of the Unix socket.
    pub socket: PathBuf,
    /// An address to serve on as well.
    pub http: Option<SocketAddr>,
    /// What that address shows; `None`: it is served without TLS.
    pub certificate: Option<Arc<dyn Certificate>>,
    /// Other machines may reach the address without TLS.
    pub plain_remote: bool,
    /// Names under which the address may be asked for, beside those that no site of the internet has.
    pub names: Arc<[Box<str>]>,
    /// With these arguments this program writes a support bundle to its standard output; empty: it cannot.
    pub support: Arc<[OsString]>,
}

/// A request for a snapshot: the driver sends the answer through it.
#[derive(Debug)]
pub enum StatusRequest {
    /// Everything.
    Status(oneshot::Sender<Arc<Status>>),
    /// What matters, in sentences. Costs the broker much less.
    Overview(oneshot::Sender<Arc<Overview>>),
}

/// The driver's end of the request channel.
pub type StatusRequests = mpsc::Receiver<StatusRequest>;

/// Asks the driver for snapshots. Cheap to clone.
#[derive(Clone, Debug)]
pub struct StatusSource {
    requests: mpsc::Sender<StatusRequest>,
}

/// The driver did not answer within [`STATUS_MILLIS_MAX`], or is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoStatus {
    /// Too slow.
    #[error("the broker did not answer within {STATUS_MILLIS_MAX} ms")]
    Stalled,
    /// No longer there.
    #[error("the broker has stopped")]
    Gone,
}

/// Makes both ends of the request channel.
#[must_use]
pub fn status_channel() -> (StatusSource, StatusRequests) {
    let (requests, receiver) = mpsc::channel(STATUS_REQUESTS_MAX);
    (StatusSource { requests }, receiver)
}

impl StatusSource {
    /// A snapshot that was taken after this call. Others who ask at the same time may share it.
    ///
    /// # Errors
    /// When the driver is stalled or gone.
    pub async fn status(&self) -> Result<Arc<Status>, NoStatus> {
        self.ask(StatusRequest::Status).await
    }

    /// The overview, as [`status`](Self::status).
    ///
    /// # Errors
    /// When the driver is stalled or gone.
    pub async fn overview(&self) -> Result<Arc<Overview>, NoStatus> {
        self.ask(StatusRequest::Overview).await
    }

    async fn ask<T>(&self, request: fn(oneshot::Sender<T>) -> StatusRequest) -> Result<T, NoStatus> {
        let (sender, answer) = oneshot::channel();
        let ask = async {
            self.requests.send(request(sender)).await.map_err(|_| NoStatus::Gone)?;
            answer.await.map_err(|_| NoStatus::Gone)
        };
        tokio::time::timeout(Duration::from_millis(STATUS_MILLIS_MAX), ask)
            .await
            .unwrap_or(Err(NoStatus::Stalled))
    }
}

/// Serves until `shutdown` holds `true` or its sender is gone, then removes the socket file.
///
/// # Errors
/// When the socket or the address cannot be bound: another process answers on the socket, its path is no socket, or others reach the
/// address and there is no certificate for it.
pub async fn serve(
    options: AdminOptions,
    source: StatusSource,
    shutdown: watch::Receiver<bool>,
) -> io::Result<()> {
    serve_with_owner(options, source, None, shutdown).await
}

/// What the owner of the process may ask for, on the socket.
#[derive(Clone, Debug)]
pub struct Owner {
    /// The store's figures and jobs.
    pub tools: StoreTools,
    /// Named queues and prepared transactions.
    pub desk: operators::Desk,
    /// Reading the configuration again.
    pub reloads: reload::ReloadSource,
    /// Sessions, and who was refused what.
    pub clients: clients::Clients,
    /// Messages as they pass.
    pub watches: passing::Watches,
    /// Who logs in to the page with a password.
    pub people: people::People,
    /// The file in which the page for operators changes users.
    pub page_file: PathBuf,
    /// What topics may be.
    pub limits: Arc<Limits>,
}

/// As [`serve`], with what the owner may ask for on the socket.
///
/// # Errors
/// As [`serve`].
pub async fn serve_with_owner(
    options: AdminOptions,
    source: StatusSource,
    owner: Option<Owner>,
    shutdown: watch::Receiver<bool>,
) -> io::Result<()> {
    let local = socket::bind(&options.socket).await?;
    let remote = match options.http {
        Some(address) => match bind_address(address, &options).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                tracing::warn!(
                    "{error}: the page for operators is not served; set admin.http to a free port"
                );
                None
            }
            bound => Some(bound?),
        },
        None => None,
    };
    let url = options.http.map(|address| door::url_of(address, options.certificate.is_some()));
    tracing::info!(socket = %options.socket.display(), http = url, "the admin interface is up");
    let entrance =
        Entrance::new(url.filter(|_| remote.is_some()), owner.as_ref().map(|owner| owner.people.clone()));
    let bundles = support::Source::new(options.support.clone(), options.socket.clone());
    let (owners, router) = routers(source, owner, bundles, &entrance);
    // Whoever may open the socket may put messages into queues.
    let local = guard::Capped::new(local).for_requests_of(transfer::IMPORT_BYTES_MAX);
    let on_socket = axum::serve(local, owners);
    let on_socket = on_socket.with_graceful_shutdown(stopped(shutdown.clone())).into_future();
    let on_address = async {
        let Some(listener) = remote else { return Ok(()) };
        let door = Door { listener, certificate: options.certificate.clone() };
        let router = router
            .layer(from_fn_with_state(Arc::clone(&options.names), host::known_only))
            .layer(from_fn(page::confine))
            .layer(from_fn(door::in_tls_only));
        let service = router.into_make_service_with_connect_info::<Peer>();
        axum::serve(guard::Capped::new(door), service).with_graceful_shutdown(stopped(shutdown.clone())).await
    };
    let served = tokio::try_join!(until_stopped(on_socket, &shutdown), until_stopped(on_address, &shutdown));
    // The process may have been asked to stop by way of its folder's removal; then the socket is gone already.
    let _gone_already = std::fs::remove_file(&options.socket);
    served.map(|_| ())
}

/// What is served on the socket, and what on the address.
fn routers(
    source: StatusSource,
    owner: Option<Owner>,
    bundles: support::Source,
    entrance: &Entrance,
) -> (Router, Router) {
    let mut owners = http::router(source.clone());
    let near = from_fn_with_state(entrance.clone(), entrance::neighbours);
    let figures = owners.clone().route_layer(near);
    let mut everybody = figures.merge(page::router()).merge(login::router(entrance.clone()));
    let looks = live::router(source.clone());
    if let Some(owner) = owner {
        let acts = acts(&source, &owner, bundles);
        let looks = looks.merge(self::looks(source, &owner));
        owners = owners
            .merge(store::router(owner.tools, owner.page_file.clone()))
            .merge(operators::router(owner.desk))
            .merge(reload::router(owner.reloads))
            .merge(login::owners(entrance.clone()))
            .merge(looks.clone().merge(acts.clone()));
        let admit = from_fn_with_state(entrance.clone(), entrance::operators);
        everybody = everybody.merge(acts.route_layer(admit));
        let admit = from_fn_with_state(entrance.clone(), entrance::viewers);
        everybody = everybody.merge(looks.route_layer(admit));
    }
    let everybody = everybody.method_not_allowed_fallback(http::other_method);
    let everybody = everybody.layer(from_fn(entrance::own_pages_only));
    (owners.method_not_allowed_fallback(http::other_method), everybody)
}

/// For operators alone.
fn acts(source: &StatusSource, owner: &Owner, bundles: support::Source) -> Router {
    let sources = desk_api::Sources { status: source.clone(), desk: owner.desk.clone() };
    let people = owner.people.clone();
    let messages = messages::Desk {
        broker: owner.watches.clone(),
        people: people.clone(),
        limits: Arc::clone(&owner.limits),
    };
    let users = users::Desk { people, reloads: owner.reloads.clone(), file: owner.page_file.clone() };
    desk_api::acts(sources)
        .merge(log::router())
        .merge(users::router(users))
        .merge(transfer::router(owner.desk.clone()))
        .merge(passing::acts(owner.watches.clone()))
        .merge(messages::router(messages))
        .merge(support::router(bundles))
        .merge(reload::acts(owner.reloads.clone()))
}

/// For viewers too. What changes something there is for operators.
fn looks(source: StatusSource, owner: &Owner) -> Router {
    let rules = explain::Rules { people: owner.people.clone(), limits: Arc::clone(&owner.limits) };
    desk_api::looks(desk_api::Sources { status: source, desk: owner.desk.clone() })
        .merge(explain::router(rules))
        .merge(passing::looks(owner.watches.clone()))
        .merge(clients::router(owner.clients.clone()))
}

async fn bind_address(address: SocketAddr, options: &AdminOptions) -> io::Result<TcpListener> {
    if !address.ip().is_loopback() && options.certificate.is_none() && !options.plain_remote {
        let text =
            format!("{address} can be reached from other machines, and there is no certificate for it");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    TcpListener::bind(address)
        .await
        .map_err(|error| io::Error::new(error.kind(), format!("admin address {address}: {error}")))
}

/// The process is to stop, or nobody can say so any more.
async fn stopped(mut shutdown: watch::Receiver<bool>) {
    let _sender_is_gone = shutdown.wait_for(|stop| *stop).await;
}

/// Serves until a while after the process was asked to stop.
async fn until_stopped(
    served: impl Future<Output = io::Result<()>>,
    shutdown: &watch::Receiver<bool>,
) -> io::Result<()> {
    let give_up = async {
        stopped(shutdown.clone()).await;
        tokio::time::sleep(Duration::from_millis(SHUTDOWN_MILLIS_MAX)).await;
    };
    tokio::select! {
        served = served => served,
        () = give_up => Ok(()),
    }
}

#[cfg(test)]
mod tests;
