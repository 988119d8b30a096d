//! Sends requests on its own thread, so that keys are handled while the gateway is slow or remote.
//!
//! Bound: [`REQUESTS_MAX`].

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use super::app::{DetailsSubject, TopAction};
use super::screen::{GatewaySnapshot, SnapshotFetcher, SnapshotQuery};

/// Requests that may wait.
const REQUESTS_MAX: usize = 8;

#[derive(Clone, Debug)]
pub enum TopRequest {
    Refresh(SnapshotQuery),
    /// Fetch the text of the details view.
    Details(DetailsSubject),
    /// Execute an action at the gateway.
    Do(TopAction),
}

/// The result of a [`TopRequest`].
#[derive(Debug)]
pub enum TopResponse {
    Refresh(anyhow::Result<Box<GatewaySnapshot>>),
    /// Text for the details view.
    Details(String),
    /// The result of an action.
    Done(String),
}

#[derive(Debug)]
pub struct RequestWorker {
    requests: SyncSender<TopRequest>,
    responses: Receiver<TopResponse>,
    in_flight: usize,
}

impl RequestWorker {
    /// Starts the thread. It ends after the worker is dropped, once its current request has its response.
    pub fn start(mut source: SnapshotFetcher) -> Self {
        let (requests, all) = sync_channel(REQUESTS_MAX);
        let (sender, responses) = sync_channel(REQUESTS_MAX);
        std::thread::spawn(move || {
            for request in all {
                let response = match request {
                    TopRequest::Refresh(query) => TopResponse::Refresh(source.snapshot(&query).map(Box::new)),
                    TopRequest::Details(subject) => TopResponse::Details(source.details(&subject)),
                    TopRequest::Do(action) => TopResponse::Done(source.execute(&action)),
                };
                if sender.send(response).is_err() {
                    return;
                }
            }
        });
        Self { requests, responses, in_flight: 0 }
    }

    /// Queues a request. Returns `false` if too many are waiting already.
    pub fn send(&mut self, request: TopRequest) -> bool {
        let is_taken = self.requests.try_send(request).is_ok();
        if is_taken {
            self.in_flight += 1;
        }
        is_taken
    }

    /// Whether a response is outstanding.
    pub fn is_busy(&self) -> bool {
        self.in_flight > 0
    }

    /// The next response, if one has arrived. Does not block.
    pub fn response(&mut self) -> Option<TopResponse> {
        let response = self.responses.try_recv().ok()?;
        self.in_flight -= 1;
        Some(response)
    }
}
