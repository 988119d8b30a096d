//! All of a link's work that may block or compute for long. It runs on the background thread, and the link's
//! task only hears of its [`Progress`].
//!
//! This is the task's only way to files, processes, name lookups and handshakes, so no method here may do such
//! work on its caller's thread.
//!
//! Bounds: one connection attempt, one probe and one watch of the credentials at a time.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::Mutex;

use super::LinkClock;
pub(super) use super::connect::Lookup;
use super::credential_watch::CredentialWatch;
use super::credentials::fetch;
pub(super) use super::credentials::{CredentialsError, Login};
use super::dial::{DialStep, Dialer, Dialing, advance};
use super::expiring_files::ExpiringFiles;
use super::login_expiry::Expiries;
use super::meter::Meter;
use super::probe::{Probed, Prober};
use super::socket::Socket;
use super::thread::{Job, Thread, Threads};
use super::tunnel::Step;
use crate::config::LinkConfig;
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
    /// The probe of the primary is over, and has taken `bytes` on the uplink.
    Probed { error: Option<(Cause, String)>, bytes: u64, has_lost_session: bool },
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
    /// The prober of the primary. `None` before the first probe, and while one runs.
    prober: Option<Box<Prober>>,
    probing: Option<Job<Probed>>,
    credential_watch: Arc<Mutex<CredentialWatch>>,
    watching: Option<Job<()>>,
    expiring_files: Arc<Mutex<ExpiringFiles>>,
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
        Self {
            dialer: Dialer::new(Arc::clone(&config), lookup.clone(), meter.clone()),
            dialing: None,
            prober: None,
            probing: None,
            credential_watch: Arc::new(Mutex::new(CredentialWatch::new(&config))),
            watching: None,
            expiring_files: Arc::new(Mutex::new(ExpiringFiles::new(&config))),
            config,
            threads,
            lookup,
            meter,
            clock,
        }
    }

    /// Applies a reloaded list of addresses. The primary is the same, so the prober stays.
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

    /// Probes the primary. If an earlier probe is still running, its result answers this request too.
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
                // The only step on the link's own thread, to which the socket is to belong.
                self.dialing = Some(self.dialer.connect(index, found, self.threads.clone()));
                Some(Progress::Connecting)
            }
            DialStep::Reached(tunnel, stream) => {
                let Some(step) = tunnel.next() else {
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
