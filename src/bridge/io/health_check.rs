//! Health checks: of a bridge's primary while a standby is in use, or of an unmetered route beside a metered one.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tidegate_model::text::units::duration;
use tokio::time::timeout;

use super::LinkClock;
use super::connect::Lookup;
use super::credentials::fetch;
use super::dial::Dialer;
use super::error::DialError;
use super::meter::{ByteMeter, MeterReader};
use super::socket::{BufferedSocket, ByteStream, SocketEvent};
use crate::config::LinkConfig;
use crate::redact::Redactor;
use crate::requests::{Credentials, DisconnectCause};
use crate::targets::HealthCheckDepth;
use crate::upstream::login_probe::{LoginProbe, LoginProbeResult};

/// Login modes that one health check or test tries.
pub(crate) const LOGINS_MAX: usize = 6;

/// Why the primary is not usable yet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HealthCheckError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("no answer to the login within {}", duration(*.0))]
    LoginTimeout(u64),
    /// The login has failed, for the reason that the protocol gives.
    #[error("{0}")]
    LoginFailed(String),
    /// The login has failed because of the password, the client ID or the client certificate.
    #[error("{0}")]
    Rejected(String),
    #[error("no login mode is accepted")]
    NoLoginMode,
}

impl HealthCheckError {
    /// Classifies the error, which decides the pause before the next health check.
    pub(crate) fn cause(&self) -> DisconnectCause {
        match self {
            Self::Dial(error) => error.cause(),
            Self::Rejected(_) => DisconnectCause::LoginRejected,
            _ => DisconnectCause::Unavailable,
        }
    }
}

/// The end of a health check: the checker, and the result.
pub(crate) type HealthCheckOutcome = (Box<HealthChecker>, Result<(), HealthCheckError>);
/// A health check in progress.
pub(crate) type HealthCheckFuture = Pin<Box<dyn Future<Output = HealthCheckOutcome> + Send>>;

/// Runs one health check at a time.
pub(crate) struct HealthChecker {
    config: Arc<LinkConfig>,
    dialer: Dialer,
    login_probe: LoginProbe,
    clock: LinkClock,
    /// The bridge's meter.
    meter: ByteMeter,
    /// Health checks are measured apart, since their cost decides their pauses.
    own_bytes: MeterReader,
}

impl HealthChecker {
    pub(crate) fn new(config: Arc<LinkConfig>, lookup: Lookup, meter: ByteMeter, clock: LinkClock) -> Self {
        // Give health checks their own meter and dialer, so that a DNS lookup that hangs does not block the link.
        let own = ByteMeter::new(&config.unmetered);
        let dialer = Dialer::new(config.clone(), lookup, own.clone());
        Self {
            login_probe: LoginProbe::new(&config),
            dialer,
            config,
            clock,
            meter,
            own_bytes: MeterReader::new(own),
        }
    }

    /// Lets the health checks use only unmetered routes.
    pub(crate) fn keep_to_unmetered(&mut self) {
        self.dialer.keep_to_unmetered();
    }

    /// Enters the bytes of the last health check in the bridge's meter, and returns them.
    pub(crate) fn take_bytes(&mut self) -> u64 {
        let bytes = self.own_bytes.take().unwrap_or_default();
        self.meter.add(bytes);
        bytes.total()
    }

    /// Whether a health check since the last call has found no session of the bridge at the primary.
    pub(crate) fn take_lost_session(&mut self) -> bool {
        self.login_probe.take_lost_session()
    }

    /// Starts a health check. `login_history` is that of the bridge.
    pub(crate) fn start(
        mut self: Box<Self>,
        depth: HealthCheckDepth,
        login_history: &[Box<str>],
    ) -> HealthCheckFuture {
        self.login_probe.recall_logins(login_history);
        Box::pin(async move {
            let result = self.run(depth).await;
            if result.is_ok() {
                self.dialer.confirm();
            }
            (self, result)
        })
    }

    async fn run(&mut self, depth: HealthCheckDepth) -> Result<(), HealthCheckError> {
        if depth == HealthCheckDepth::Connect {
            self.dialer.reach(0).await?;
            return Ok(());
        }
        let millis = self.config.connect_timeout_millis;
        for _ in 0..LOGINS_MAX {
            let login = fetch(&self.config).await.map_err(DialError::from)?.credentials;
            let stream = self.dialer.reach(0).await?;
            let redactor = Redactor::of_login(&self.config, &login);
            let mut is_rejected = false;
            let result =
                timeout(Duration::from_millis(millis), self.log_in(stream, login, &mut is_rejected)).await;
            match result.map_err(|_| HealthCheckError::LoginTimeout(millis))? {
                LoginProbeResult::Accepted => return Ok(()),
                LoginProbeResult::TryAgain => {}
                LoginProbeResult::Failed(why) if is_rejected || self.login_probe.is_rejected() => {
                    return Err(HealthCheckError::Rejected(redactor.text(&why)));
                }
                LoginProbeResult::Failed(why) => {
                    return Err(HealthCheckError::LoginFailed(redactor.text(&why)));
                }
            }
        }
        Err(HealthCheckError::NoLoginMode)
    }

    /// `is_rejected` is set if TLS rejects the client certificate.
    async fn log_in(
        &mut self,
        stream: Box<dyn ByteStream>,
        login: Credentials,
        is_rejected: &mut bool,
    ) -> LoginProbeResult {
        let Self { login_probe, clock, .. } = self;
        let now = || clock.now().mono;
        let mut socket = BufferedSocket::new(stream);
        if let Err(error) = login_probe.open(login, now(), &mut socket.output) {
            return LoginProbeResult::Failed(error.to_string());
        }
        loop {
            let BufferedSocket { input, output, .. } = &mut socket;
            if let Some(outcome) = login_probe.receive(input, now(), output) {
                socket.close().await;
                return outcome;
            }
            if let SocketEvent::Lost(why) = socket.turn(true).await {
                *is_rejected = socket.is_rejected();
                return if *is_rejected {
                    LoginProbeResult::Failed(why)
                } else {
                    login_probe.lost(why, now())
                };
            }
        }
    }
}
