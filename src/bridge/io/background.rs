//! All of a link's work that may block or compute for long. It runs on the background thread, and the link's
//! task only hears of its [`Progress`].
//!
//! This is the task's only way to files, processes, name lookups and handshakes, so no method here may do such
//! work on its caller's thread.
//!
//! Bounds: at a time one connection attempt, one health check, one test of a route, and one watch each of the
//! routes and of the credentials.

use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::Mutex;

use super::LinkClock;
use super::candidates::Candidates;
pub(super) use super::connect::Lookup;
use super::credential_watch::CredentialWatch;
use super::credentials::fetch;
pub(super) use super::credentials::{CredentialsError, Login};
use super::dial::{DialStep, Dialer, Dialing, advance};
use super::expiring_files::ExpiringFiles;
use super::login_expiry::Expiries;
use super::meter::Meter;
use super::probe::{Probed, Prober};
use super::route::{RouteQuery, RouteWatch};
use super::socket::Socket;
use super::thread::{Job, Thread, Threads};
use super::tunnel::Step;
use crate::config::LinkConfig;
use crate::link::Routes;
use crate::requests::Cause;
use crate::targets::ProbeDepth;

/// What has happened in the background.
pub(super) enum Progress {
    /// The attempt has its credentials, and looks the name up.
    Credentials(Login),
    /// The attempt opens a TCP connection.
    Connecting,
    /// The attempt is at the handshake of TLS or WebSocket.
    Handshake,
    /// The attempt is over, and its connection is ready for the login.
    Connected(Box<Socket>),
    /// The attempt has failed, with this text for operators.
    Failed(Cause, String),
    /// The health check of the primary is over, and has taken `bytes` on the uplink.
    Probed { error: Option<(Cause, String)>, bytes: u64, has_lost_session: bool },
    /// The routes have changed, or are the first for a new peer.
    Routes { routes: Routes, is_new_peer: bool },
    /// The test of an unmetered route is over, with this error.
    RouteTested(Option<String>),
    /// A credential file has changed, or the clock was set.
    NewCredentials,
}

pub(super) struct Background {
    config: Arc<LinkConfig>,
    threads: Threads,
    lookup: Lookup,
    meter: Meter,
    clock: LinkClock,
    dialer: Dialer,
    /// The current step of the connection attempt.
    dialing: Option<Dialing>,
    /// The health checker of the primary. `None` before the first check, and while one runs.
    prober: Option<Box<Prober>>,
    probing: Option<Job<Probed>>,
    credential_watch: Arc<Mutex<CredentialWatch>>,
    watching: Option<Job<()>>,
    expiring_files: Arc<Mutex<ExpiringFiles>>,
    route_watch: Arc<Mutex<RouteWatch>>,
    route_query: RouteQuery,
    /// Whether the link has yet to get the routes for the peers of `route_query`.
    has_new_peers: bool,
    routing: Option<Job<Routes>>,
    route_test: Option<Job<Probed>>,
}

/// Fetches credentials beside a working connection.
pub(super) struct LoginSource {
    config: Arc<LinkConfig>,
    thread: Thread,
}

impl Background {
    pub(super) fn new(
        config: Arc<LinkConfig>,
        lookup: Lookup,
        meter: Meter,
        clock: LinkClock,
        threads: Threads,
    ) -> Self {
        let mut background = Self {
            dialer: Dialer::new(Arc::clone(&config), lookup.clone(), meter.clone()),
            dialing: None,
            prober: None,
            probing: None,
            credential_watch: Arc::new(Mutex::new(CredentialWatch::new(&config))),
            watching: None,
            expiring_files: Arc::new(Mutex::new(ExpiringFiles::new(&config))),
            route_watch: Arc::default(),
            route_query: RouteQuery::default(),
            has_new_peers: true,
            routing: None,
            route_test: None,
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
    pub(super) fn relist(&mut self, config: Arc<LinkConfig>) {
        self.dialer.relist(Arc::clone(&config));
        self.config = config;
    }

    /// Begins to connect to the address with this index. `renewed` are credentials that were fetched ahead.
    pub(super) fn begin_attempt(&mut self, index: usize, renewed: Option<Login>) {
        self.watching = None;
        let watch = Arc::clone(&self.credential_watch);
        let fetching = self.dialer.credentials(index);
        self.dial(async move {
            watch.lock().await.note();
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
    pub(super) fn probe(&mut self, depth: ProbeDepth, login_history: &[Box<str>]) {
        if self.probing.is_some() {
            return;
        }
        let prober = self.prober.take().unwrap_or_else(|| {
            Box::new(Prober::new(
                Arc::clone(&self.config),
                self.lookup.clone(),
                self.meter.clone(),
                self.clock,
            ))
        });
        self.probing = Some(self.threads.background.run(prober.start(depth, login_history)));
    }

    /// Tests the address with this index over an unmetered route.
    #[cold]
    pub(super) fn test_route(&mut self, index: usize, login_history: &[Box<str>]) {
        let Some((config, depth)) = self.config.route_test(index) else { return };
        let mut prober = Prober::new(Arc::new(config), self.lookup.clone(), self.meter.clone(), self.clock);
        prober.keep_to_unmetered();
        self.route_test = Some(self.threads.background.run(Box::new(prober).start(depth, login_history)));
    }

    /// Waits in the background until the routes differ from the `known` ones.
    fn watch_routes(&mut self, known: Option<Routes>) {
        let watch = Arc::clone(&self.route_watch);
        let query = self.route_query.clone();
        let config = Arc::clone(&self.config);
        let changed = async move { watch.lock().await.changed(&query, &config, known).await };
        self.routing = Some(self.threads.background.run(changed));
    }

    /// Watches the routes to the addresses that the attempt has found.
    fn watch_peers(&mut self, found: &Candidates) {
        // Watch only the first two addresses, which cover both IP families if the name has both.
        let peers: Vec<SocketAddr> = found.untried().take(2).copied().collect();
        if peers != self.route_query.peers {
            self.route_query = RouteQuery { peers, connection: None };
            self.has_new_peers = true;
            self.watch_routes(None);
        }
    }

    /// Begins or ends the watch for [new credentials](Progress::NewCredentials).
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
    pub(super) fn expiries(&self) -> Job<Expiries> {
        let files = Arc::clone(&self.expiring_files);
        self.threads.background.run(async move { files.lock().await.read() })
    }

    pub(super) fn login_source(&self) -> LoginSource {
        LoginSource { config: Arc::clone(&self.config), thread: self.threads.background.clone() }
    }

    /// Waits for progress. Cancel-safe.
    pub(super) fn progress(&mut self) -> impl Future<Output = Progress> {
        poll_fn(|cx| {
            if let Poll::Ready(progress) = self.poll_probe(cx) {
                return Poll::Ready(progress);
            }
            if let Poll::Ready(routes) = poll_done(&mut self.routing, cx) {
                self.watch_routes(Some(routes.clone()));
                let is_new_peer = std::mem::take(&mut self.has_new_peers);
                return Poll::Ready(Progress::Routes { routes, is_new_peer });
            }
            if let Poll::Ready((mut prober, result)) = poll_done(&mut self.route_test, cx) {
                prober.take_bytes();
                return Poll::Ready(Progress::RouteTested(result.err().map(|error| error.to_string())));
            }
            if poll_done(&mut self.watching, cx).is_ready() {
                return Poll::Ready(Progress::NewCredentials);
            }
            loop {
                let step = ready!(poll_done(&mut self.dialing, cx));
                if let Some(progress) = self.continue_attempt(step) {
                    return Poll::Ready(progress);
                }
            }
        })
    }

    fn poll_probe(&mut self, cx: &mut Context<'_>) -> Poll<Progress> {
        let (prober, result) = ready!(poll_done(&mut self.probing, cx));
        debug_assert!(self.prober.is_none(), "a running health check owns the only health checker");
        let prober = self.prober.insert(prober);
        Poll::Ready(Progress::Probed {
            error: result.err().map(|error| (error.cause(), error.to_string())),
            bytes: prober.take_bytes(),
            has_lost_session: prober.take_lost_session(),
        })
    }

    /// Starts the step that follows the one that is `done`. `None`: that is no news for the link.
    fn continue_attempt(&mut self, done: DialStep) -> Option<Progress> {
        match done {
            DialStep::Credentials(index, login) => {
                self.dial(self.dialer.resolve(index));
                Some(Progress::Credentials(login))
            }
            DialStep::Resolved(index, found) => {
                if found.is_untouched() {
                    self.watch_peers(&found);
                }
                // Run the TCP connect on the link's own thread, unlike the other steps, so that the socket
                // belongs to it.
                self.dialing = Some(self.dialer.connect(index, found, self.threads.clone()));
                Some(Progress::Connecting)
            }
            DialStep::Reached(tunnel, stream) => {
                let Some(step) = tunnel.next() else {
                    self.route_query.connection = tunnel.tcp.ends();
                    self.watch_routes(None);
                    return Some(Progress::Connected(Box::new(Socket::over(tunnel.tcp, stream))));
                };
                self.dial(advance(tunnel, step, stream));
                (step != Step::Proxy).then_some(Progress::Handshake)
            }
            DialStep::Failed(error) => Some(Progress::Failed(error.cause(), error.to_string())),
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
    ) -> Job<Result<Login, CredentialsError>> {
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
