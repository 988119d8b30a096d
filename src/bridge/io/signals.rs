//! What the rest of the process asks of a running link.
//!
//! Signals are rare, and a link has a turn for each message. So the wait for them lasts from turn to turn: to
//! begin and cancel it takes a lock for each kind of signal.

use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::watch;

use crate::status::LinkStatus;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkSignal {
    /// An operator has asked for a retry.
    Retry,
    /// The status has a health report, a reload or a new configuration.
    News,
    /// The link is to stop. This comes once.
    Shutdown,
}

pub(super) struct LinkSignals {
    status: Arc<LinkStatus>,
    /// `None`: the shutdown has been signalled.
    shutdown: Option<watch::Receiver<bool>>,
    wait: Pin<Box<dyn Future<Output = LinkSignal> + Send>>,
}

impl LinkSignals {
    pub(super) fn new(status: Arc<LinkStatus>, shutdown: watch::Receiver<bool>) -> Self {
        let shutdown = Some(shutdown);
        Self { wait: Box::pin(wait(Arc::clone(&status), shutdown.clone())), status, shutdown }
    }

    /// Waits for the next signal. Cancel-safe.
    pub(super) async fn next(&mut self) -> LinkSignal {
        let signal = self.wait.as_mut().await;
        if signal == LinkSignal::Shutdown {
            self.shutdown = None;
        }
        self.wait = Box::pin(wait(Arc::clone(&self.status), self.shutdown.clone()));
        signal
    }
}

async fn wait(status: Arc<LinkStatus>, shutdown: Option<watch::Receiver<bool>>) -> LinkSignal {
    let stop = async {
        match shutdown {
            Some(mut shutdown) => stop_asked(&mut shutdown).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = status.retry_asked() => LinkSignal::Retry,
        () = status.has_news() => LinkSignal::News,
        () = stop => LinkSignal::Shutdown,
    }
}

/// Ends when the link is to stop.
pub(super) async fn stop_asked(shutdown: &mut watch::Receiver<bool>) {
    // Wait for the stop flag. A closed channel counts as a stop too, since the process is then shutting down.
    drop(shutdown.wait_for(|stop| *stop).await);
}
