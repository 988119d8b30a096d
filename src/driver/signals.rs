//! Signals, panics, resource limits and notifications to systemd.
//!
//! A panic aborts the process. It is a bug in a thread that others wait for, and recovery after an abort is
//! the path that every kill test covers; a half-working process is not tested. Only redb's panics over a
//! damaged page are caught, by the store.

use std::time::Duration;

use sd_notify::NotifyState;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::Notify;
use tracing::{error, info, warn};

/// Watchdog notifications per timeout.
const WATCHDOG_BEATS: u32 = 3;
/// The shortest interval between two watchdog notifications.
const WATCHDOG_BEAT_MIN: Duration = Duration::from_millis(10);

/// The handlers of the signals that this process watches. Without them SIGHUP, SIGUSR1 and SIGUSR2 would end
/// the process, and SIGTERM would be ignored where it is PID 1 of a container.
#[derive(Debug)]
pub(crate) struct SignalHandlers(Option<[Signal; 5]>);

impl SignalHandlers {
    /// Installs the handlers.
    pub(crate) fn watch() -> Self {
        let kinds = [
            SignalKind::terminate(),
            SignalKind::interrupt(),
            SignalKind::hangup(),
            SignalKind::user_defined1(),
            SignalKind::user_defined2(),
        ];
        match kinds.map(signal) {
            [Ok(term), Ok(int), Ok(hup), Ok(usr1), Ok(usr2)] => Self(Some([term, int, hup, usr1, usr2])),
            _ => {
                warn!(
                    "signal handlers cannot be installed: stop the process with SIGKILL, which loses nothing that was acknowledged"
                );
                Self(None)
            }
        }
    }

    /// Waits for SIGTERM or SIGINT and returns its name. SIGHUP is passed on to `hangups`.
    pub(crate) async fn wait_for_stop(&mut self, hangups: &Notify) -> &'static str {
        let Some([term, int, hup, usr1, usr2]) = &mut self.0 else { return std::future::pending().await };
        loop {
            tokio::select! {
                _ = term.recv() => return "SIGTERM",
                _ = int.recv() => return "SIGINT",
                _ = hup.recv() => hangups.notify_one(),
                // Ignore SIGUSR1 and SIGUSR2 with a hint: scripts for Mosquitto send them to save data or log
                // subscriptions.
                _ = usr1.recv() => info!("SIGUSR1 is ignored; for a backup, run: tidegate store backup FILE"),
                _ = usr2.recv() => info!("SIGUSR2 is ignored; for the sessions, run: tidegate session list"),
            }
        }
    }
}

/// Makes any panic abort the process, since other threads may wait for the one that panicked. The supervisor
/// then restarts it. Only panics from reading a damaged store are exempt, because the store catches them.
pub(crate) fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        if tidegate_store::panic_is_caught(info.location().map_or("", |place| place.file())) {
            return;
        }
        error!(%info, "bug: the process ends and can be restarted safely");
        // Abort from a second thread after a delay, since the panic report can block on a stalled standard error.
        let _may_lack_a_thread = std::thread::Builder::new().spawn(|| {
            std::thread::sleep(crate::logging::LAST_LINES_WAIT);
            std::process::abort();
        });
        report(info);
        std::process::abort();
    }));
}

/// Raises the limit of open descriptors to the hard limit, since each client takes one. Returns it; `None` is
/// unlimited.
pub(crate) fn raise_descriptor_limit() -> Option<u64> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    match setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }) {
        Ok(()) => limit.maximum,
        Err(error) => {
            warn!(%error, "the limit of open descriptors cannot be raised");
            limit.current
        }
    }
}

/// Tells the service manager that clients are served.
pub(crate) fn notify_ready() {
    info!("ready");
    let _ = sd_notify::notify(&[NotifyState::Ready, NotifyState::Status("serves clients")]);
}

/// Tells the service manager that this process is well and waits for another one to end.
pub(crate) fn notify_standing_by() {
    let _ = sd_notify::notify(&[NotifyState::Ready, NotifyState::Status("waits for the store")]);
}

/// Asks the service manager for so much more time to start.
pub(crate) fn notify_opening(time: Duration) {
    let micros = u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
    let _ =
        sd_notify::notify(&[NotifyState::ExtendTimeoutUsec(micros), NotifyState::Status("opens the store")]);
}

/// Tells the service manager that the gateway is stopping.
pub(crate) fn notify_stopping() {
    let _ = sd_notify::notify(&[NotifyState::Stopping]);
}

/// Notifies the systemd watchdog, if enabled. If the broker thread hangs, systemd restarts the process.
pub(crate) async fn feed_watchdog() {
    let Some(timeout) = sd_notify::watchdog_enabled() else { return };
    let mut beat = tokio::time::interval((timeout / WATCHDOG_BEATS).max(WATCHDOG_BEAT_MIN));
    beat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        beat.tick().await;
        let _ = sd_notify::notify(&[NotifyState::Watchdog]);
    }
}
