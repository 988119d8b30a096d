//! The admin interface: health, metrics, status and the web UI over HTTP, on a Unix socket beside the store
//! and, if asked for, on a TCP address. Whoever may open the socket may do everything. On the address,
//! health, metrics, status and the overview are for whoever asks from this machine, all else needs a session
//! (see [`authorizer`]), and jobs of the store are not there.
//!
//! It runs on the background thread's runtime and asks the driver for a [`Status`] through a bounded channel;
//! a driver that does not answer in time is reported as not live and costs nothing else. Bounds:
//! [`http::guard::CONNECTIONS_MAX`] connections for each listener, [`http::guard::REQUEST_BYTES_MAX`] for a
//! request, [`http::guard::EXCHANGE_MILLIS_MAX`] for an exchange, [`STATUS_REQUESTS_MAX`] requests that wait
//! for the driver, [`STATUS_MILLIS_MAX`] for its answer.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod client;
pub mod fleet;
pub mod http;
pub mod report;
pub mod routes;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::middleware::{from_fn, from_fn_with_state};
use tokio::net::TcpListener;
use tokio::sync::watch;

use http::authorize::Authorizer;
use http::listener::{Certificate, HttpListener, Peer};
pub use report::overview::Overview;
use report::source::StatusSource;
pub use report::status::Status;

use tidegate_model::limits::Limits;
use tidegate_store::StoreTools;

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

/// Serves until `shutdown` holds `true` or its sender is gone, then removes the socket file.
///
/// # Errors
/// When the socket or the address cannot be bound: another process answers on the socket, its path is no
/// socket, or others reach the address and there is no certificate for it.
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
    pub desk: routes::queues::QueueRequester,
    /// Reading the configuration again.
    pub reloads: routes::reload::ReloadSource,
    /// Sessions, and who was refused what.
    pub clients: routes::clients::Clients,
    /// Messages as they pass.
    pub watches: routes::watch::Watches,
    /// Who logs in to the page with a password.
    pub operator_logins: http::operator_logins::OperatorLogins,
    /// The file in which the web UI changes users.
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
    let local = http::socket::bind(&options.socket).await?;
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
    let url =
        options.http.map(|address| tidegate_model::text::url_of(address, options.certificate.is_some()));
    tracing::info!(socket = %options.socket.display(), http = url, "the admin interface is up");
    let authorizer = Authorizer::new(
        url.filter(|_| remote.is_some()),
        owner.as_ref().map(|owner| owner.operator_logins.clone()),
    );
    let bundles = routes::support::Source::new(options.support.clone(), options.socket.clone());
    let (owners, router) = routers(source, owner, bundles, &authorizer);
    // Whoever may open the socket may put messages into queues.
    let local = http::guard::Capped::new(local).for_requests_of(routes::transfer::IMPORT_BYTES_MAX);
    let on_socket = axum::serve(local, owners);
    let on_socket = on_socket.with_graceful_shutdown(stopped(shutdown.clone())).into_future();
    let on_address = async {
        let Some(listener) = remote else { return Ok(()) };
        let door = HttpListener { listener, certificate: options.certificate.clone() };
        let router = router
            .layer(from_fn_with_state(Arc::clone(&options.names), http::host::known_only))
            .layer(from_fn(routes::page::confine))
            .layer(from_fn(http::listener::in_tls_only));
        let service = router.into_make_service_with_connect_info::<Peer>();
        axum::serve(http::guard::Capped::new(door), service)
            .with_graceful_shutdown(stopped(shutdown.clone()))
            .await
    };
    let served = tokio::try_join!(until_stopped(on_socket, &shutdown), until_stopped(on_address, &shutdown));
    // The process may have been asked to stop by way of its folder's removal; then the socket is gone
    // already.
    let _gone_already = std::fs::remove_file(&options.socket);
    served.map(|_| ())
}

/// What is served on the socket, and what on the address.
fn routers(
    source: StatusSource,
    owner: Option<Owner>,
    bundles: routes::support::Source,
    authorizer: &Authorizer,
) -> (Router, Router) {
    let mut owners = routes::router(source.clone());
    let near = from_fn_with_state(authorizer.clone(), http::authorize::neighbours);
    let figures = owners.clone().route_layer(near);
    let mut everybody = figures.merge(routes::page::router()).merge(http::login::router(authorizer.clone()));
    let looks = routes::live::router(source.clone());
    if let Some(owner) = owner {
        let acts = acts(&source, &owner, bundles);
        let looks = looks.merge(self::looks(source, &owner));
        owners = owners
            .merge(routes::store::router(owner.tools, owner.page_file.clone()))
            .merge(routes::queues::router(owner.desk))
            .merge(routes::reload::router(owner.reloads))
            .merge(http::login::owners(authorizer.clone()))
            .merge(looks.clone().merge(acts.clone()));
        let admit = from_fn_with_state(authorizer.clone(), http::authorize::operators);
        everybody = everybody.merge(acts.route_layer(admit));
        let admit = from_fn_with_state(authorizer.clone(), http::authorize::viewers);
        everybody = everybody.merge(looks.route_layer(admit));
    }
    let everybody = everybody.method_not_allowed_fallback(routes::other_method);
    let everybody = everybody.layer(from_fn(http::authorize::own_pages_only));
    (owners.method_not_allowed_fallback(routes::other_method), everybody)
}

/// For operators alone.
fn acts(source: &StatusSource, owner: &Owner, bundles: routes::support::Source) -> Router {
    let sources = routes::queues_page::Sources { status: source.clone(), desk: owner.desk.clone() };
    let operator_logins = owner.operator_logins.clone();
    let messages = routes::messages::MessageRoutes {
        broker: owner.watches.clone(),
        operator_logins: operator_logins.clone(),
        limits: Arc::clone(&owner.limits),
    };
    let users = routes::users::UserRoutes {
        operator_logins,
        reloads: owner.reloads.clone(),
        file: owner.page_file.clone(),
    };
    routes::queues_page::acts(sources)
        .merge(routes::log::router())
        .merge(routes::users::router(users))
        .merge(routes::transfer::router(owner.desk.clone()))
        .merge(routes::watch::acts(owner.watches.clone()))
        .merge(routes::messages::router(messages))
        .merge(routes::support::router(bundles))
        .merge(routes::reload::acts(owner.reloads.clone()))
}

/// For viewers too. What changes something there is for operators.
fn looks(source: StatusSource, owner: &Owner) -> Router {
    let rules = routes::explain::Rules {
        operator_logins: owner.operator_logins.clone(),
        limits: Arc::clone(&owner.limits),
    };
    routes::queues_page::looks(routes::queues_page::Sources { status: source, desk: owner.desk.clone() })
        .merge(routes::explain::router(rules))
        .merge(routes::watch::looks(owner.watches.clone()))
        .merge(routes::clients::router(owner.clients.clone()))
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
