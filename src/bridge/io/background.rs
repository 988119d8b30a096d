//! All of a link's work that may block or compute for long. It runs on the background thread, and the link's
//! task only hears of its [`BackgroundEvent`].
//!
//! This is the task's only way to files, processes, name lookups and handshakes, so no method here may do such
//! work on its caller's thread.
//!
//! Bounds: at a time one connection attempt, one health check, one probe of a route, and one watch each of the
//! routes and of the credentials.

use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::Mutex;

use super::LinkClock;
use super::candidates::CandidateAddresses;
pub(super) use super::connect::Lookup;
use super::credential_watch::CredentialWatch;
use super::credentials::fetch;
pub(super) use super::credentials::{CredentialsError, FetchedLogin};
use super::dial::{DialFuture, DialStep, Dialer, advance};
use super::expiring_files::ExpiringFiles;
use super::health_check::{HealthCheckOutcome, HealthChecker};
use super::login_expiry::CredentialExpiries;
use super::meter::ByteMeter;
use super::route::{RouteQuery, RouteWatch};
use super::socket::BufferedSocket;
use super::thread::{LinkThreads, RuntimeThread, ThreadJob};
use super::tunnel::HandshakeStep;
use crate::config::LinkConfig;
use crate::link::RouteInterfaces;
use crate::requests::DisconnectCause;
use crate::targets::HealthCheckDepth;

/// What has happened in the background.
pub(super) enum BackgroundEvent {
    /// The attempt has its credentials, and looks the name up.
    Credentials(FetchedLogin),
    /// The attempt opens a TCP connection.
    Connecting,
    /// The attempt is at the handshake of TLS or WebSocket.
    Handshake,
    /// The attempt is over, and its connection is ready for the login.
    Connected(Box<BufferedSocket>),
    /// The attempt has failed, with this text for operators.
    Failed(DisconnectCause, String),
    /// The health check of the primary is over, and has taken `bytes` on the uplink.
    HealthChecked { error: Option<(DisconnectCause, String)>, bytes: u64, has_lost_session: bool },
    /// The routes have changed, or are the first for a new peer.
    Routes { routes: RouteInterfaces, is_new_peer: bool },
    /// The probe of an unmetered route is over, with this error.
    RouteProbed(Option<String>),
    /// A credential file has changed, or the clock was set.
    NewCredentials,
}

pub(super) struct BackgroundJobs {
    config: Arc<LinkConfig>,
    threads: LinkThreads,
    lookup: Lookup,
    meter: ByteMeter,
    clock: LinkClock,
    dialer: Dialer,
    /// The current step of the connection attempt.
    dialing: Option<DialFuture>,
    /// The health checker of the primary. `None` before the first check, and while one runs.
    health_checker: Option<Box<HealthChecker>>,
    health_check: Option<ThreadJob<HealthCheckOutcome>>,
    credential_watch: Arc<Mutex<CredentialWatch>>,
    watching: Option<ThreadJob<()>>,
    expiring_files: Arc<Mutex<ExpiringFiles>>,
    route_watch: Arc<Mutex<RouteWatch>>,
    route_query: RouteQuery,
    /// Whether the link has yet to get the routes for the peers of `route_query`.
    has_new_peers: bool,
    routing: Option<ThreadJob<RouteInterfaces>>,
    route_probe: Option<ThreadJob<HealthCheckOutcome>>,
}

/// Fetches credentials beside a working connection.
pub(super) struct LoginSource {
    config: Arc<LinkConfig>,
    thread: RuntimeThread,
}

impl BackgroundJobs {
    pub(super) fn new(
        config: Arc<LinkConfig>,
        lookup: Lookup,
        meter: ByteMeter,
        clock: LinkClock,
        threads: LinkThreads,
    ) -> Self {
        let mut background = Self {
            dialer: Dialer::new(Arc::clone(&config), lookup.clone(), meter.clone()),
            dialing: None,
            health_checker: None,
            health_check: None,
            credential_watch: Arc::new(Mutex::new(CredentialWatch::new(&config))),
            watching: None,
            expiring_files: Arc::new(Mutex::new(ExpiringFiles::new(&config))),
            route_watch: Arc::default(),
            route_query: RouteQuery::default(),
            has_new_peers: true,
            routing: None,
            route_probe: None,
            config,
            threads,
            lookup,
            meter,
            clock,
        };
        background.watch_routes(None);
        background
    }

    /// Applies a reloaded list of addresses. The primary is the same, so the health checker stays.
    pub(super) fn reconfigure(&mut self, config: Arc<LinkConfig>) {
        self.dialer.reconfigure(Arc::clone(&config));
        self.config = config;
    }

    /// Begins to connect to the address with this index. `renewed` are credentials that were fetched ahead.
    pub(super) fn begin_attempt(&mut self, index: usize, renewed: Option<FetchedLogin>) {
        self.watching = None;
        let watch = Arc::clone(&self.credential_watch);
        let fetching = self.dialer.credentials(index);
        self.dial(async move {
            watch.lock().await.record();
            match renewed {
                Some(login) => DialStep::Credentials(index, login),
                None => fetching.await,
            }
        });
    }

    pub(super) fn cancel_attempt(&mut self) {
        self.dialing = None;
    }

    /// Records that the central broker has accepted the latest login.
    pub(super) fn confirm_login(&self) {
        self.dialer.confirm();
    }

    /// Starts a health check of the primary. If an earlier one is still running, its result serves this request too.
    pub(super) fn check_health(&mut self, depth: HealthCheckDepth, login_history: &[Box<str>]) {
        if self.health_check.is_some() {
            return;
        }
        let health_checker = self.health_checker.take().unwrap_or_else(|| {
            Box::new(HealthChecker::new(
                Arc::clone(&self.config),
                self.lookup.clone(),
                self.meter.clone(),
                self.clock,
            ))
        });
        self.health_check = Some(self.threads.background.run(health_checker.start(depth, login_history)));
    }

    /// Probes the address with this index over an unmetered route.
    #[cold]
    pub(super) fn probe_route(&mut self, index: usize, login_history: &[Box<str>]) {
        let Some((config, depth)) = self.config.route_probe_config(index) else { return };
        let mut health_checker =
            HealthChecker::new(Arc::new(config), self.lookup.clone(), self.meter.clone(), self.clock);
        health_checker.keep_to_unmetered();
        self.route_probe =
            Some(self.threads.background.run(Box::new(health_checker).start(depth, login_history)));
    }

    /// Waits in the background until the routes differ from the `known` ones.
    fn watch_routes(&mut self, known: Option<RouteInterfaces>) {
        let watch = Arc::clone(&self.route_watch);
        let query = self.route_query.clone();
        let config = Arc::clone(&self.config);
        let changed = async move { watch.lock().await.changed(&query, &config, known).await };
        self.routing = Some(self.threads.background.run(changed));
    }

    /// Watches the routes to the addresses that the attempt has found.
    fn watch_peers(&mut self, found: &CandidateAddresses) {
        // Watch only the first two addresses, which cover both IP families if the name has both.
        let peers: Vec<SocketAddr> = found.untried().take(2).copied().collect();
        if peers != self.route_query.peers {
            self.route_query = RouteQuery { peers, connection: None };
            self.has_new_peers = true;
            self.watch_routes(None);
        }
    }

    /// Begins or ends the watch for [new credentials](BackgroundEvent::NewCredentials).
    #[inline]
    pub(super) fn watch_credentials(&mut self, is_wanted: bool) {
        if !is_wanted {
            self.watching = None;
        } else if self.watching.is_none() {
            let watch = Arc::clone(&self.credential_watch);
            let changed = async move { watch.lock().await.changed().await };
            self.watching = Some(self.threads.background.run(changed));
        }
    }

    /// Reads when the token and the client certificate expire that are in the files now.
    pub(super) fn expiries(&self) -> ThreadJob<CredentialExpiries> {
        let files = Arc::clone(&self.expiring_files);
        self.threads.background.run(async move { files.lock().await.read() })
    }

    pub(super) fn login_source(&self) -> LoginSource {
        LoginSource { config: Arc::clone(&self.config), thread: self.threads.background.clone() }
    }

    /// Waits for progress. Cancel-safe.
    pub(super) fn progress(&mut self) -> impl Future<Output = BackgroundEvent> {
        poll_fn(|cx| {
            if let Poll::Ready(progress) = self.poll_health_check(cx) {
                return Poll::Ready(progress);
            }
            if let Poll::Ready(routes) = poll_done(&mut self.routing, cx) {
                self.watch_routes(Some(routes.clone()));
                let is_new_peer = std::mem::take(&mut self.has_new_peers);
                return Poll::Ready(BackgroundEvent::Routes { routes, is_new_peer });
            }
            if let Poll::Ready((mut health_checker, result)) = poll_done(&mut self.route_probe, cx) {
                health_checker.take_bytes();
                return Poll::Ready(BackgroundEvent::RouteProbed(
                    result.err().map(|error| error.to_string()),
                ));
            }
            if poll_done(&mut self.watching, cx).is_ready() {
                return Poll::Ready(BackgroundEvent::NewCredentials);
            }
            loop {
                let step = ready!(poll_done(&mut self.dialing, cx));
                if let Some(progress) = self.continue_attempt(step) {
                    return Poll::Ready(progress);
                }
            }
        })
    }

    fn poll_health_check(&mut self, cx: &mut Context<'_>) -> Poll<BackgroundEvent> {
        let (health_checker, result) = ready!(poll_done(&mut self.health_check, cx));
        debug_assert!(self.health_checker.is_none(), "a running health check owns the only health checker");
        let health_checker = self.health_checker.insert(health_checker);
        Poll::Ready(BackgroundEvent::HealthChecked {
            error: result.err().map(|error| (error.cause(), error.to_string())),
            bytes: health_checker.take_bytes(),
            has_lost_session: health_checker.take_lost_session(),
        })
    }

    /// Starts the step that follows the one that is `done`. `None`: that is no news for the link.
    fn continue_attempt(&mut self, done: DialStep) -> Option<BackgroundEvent> {
        match done {
            DialStep::Credentials(index, login) => {
                self.dial(self.dialer.resolve(index));
                Some(BackgroundEvent::Credentials(login))
            }
            DialStep::Resolved(index, found) => {
                if found.is_untouched() {
                    self.watch_peers(&found);
                }
                // Run the TCP connect on the link's own thread, unlike the other steps, so that the socket
                // belongs to it.
                self.dialing = Some(self.dialer.connect(index, found, self.threads.clone()));
                Some(BackgroundEvent::Connecting)
            }
            DialStep::Reached(tunnel, stream) => {
                let Some(step) = tunnel.next() else {
                    self.route_query.connection = tunnel.tcp.ends();
                    self.watch_routes(None);
                    return Some(BackgroundEvent::Connected(Box::new(BufferedSocket::over(
                        tunnel.tcp, stream,
                    ))));
                };
                self.dial(advance(tunnel, step, stream));
                (step != HandshakeStep::Proxy).then_some(BackgroundEvent::Handshake)
            }
            DialStep::Failed(error) => Some(BackgroundEvent::Failed(error.cause(), error.to_string())),
        }
    }

    fn dial(&mut self, step: impl Future<Output = DialStep> + Send + 'static) {
        self.dialing = Some(Box::pin(self.threads.background.run(step)));
    }
}

impl LoginSource {
    /// Fetches credentials when `pause` has ended.
    pub(super) fn fetch_after(
        &self,
        pause: impl Future<Output = ()> + Send + 'static,
    ) -> ThreadJob<Result<FetchedLogin, CredentialsError>> {
        let config = Arc::clone(&self.config);
        self.thread.run(async move {
            pause.await;
            fetch(&config).await
        })
    }
}

/// Polls the work, if there is any, and removes it when it is done.
#[inline]
fn poll_done<F: Future + Unpin>(work: &mut Option<F>, cx: &mut Context<'_>) -> Poll<F::Output> {
    let Some(running) = work else { return Poll::Pending };
    let result = ready!(Pin::new(running).poll(cx));
    *work = None;
    Poll::Ready(result)
}
