//! Requests a status from the broker's thread.

use super::overview::Overview;
use super::status::Status;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Requests for a snapshot that may wait for the driver.
pub const STATUS_REQUESTS_MAX: usize = 16;

/// Milliseconds that the driver has to answer one.
pub const STATUS_MILLIS_MAX: u64 = 2000;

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
