//! Sends requests on its own thread, so that keys are handled while the gateway is slow or remote.
//!
//! Bound: [`REQUESTS_MAX`].

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use super::app::{Subject, TopAction};
use super::screen::{Snapshot, SnapshotQuery, Source};

/// Requests that may wait.
const REQUESTS_MAX: usize = 8;

#[derive(Clone, Debug)]
pub enum TopRequest {
    Refresh(SnapshotQuery),
    /// All that is known of one of them.
    Details(Subject),
    /// Something is to be done.
    Do(TopAction),
}

/// What came of it.
#[derive(Debug)]
pub enum TopResponse {
    /// What was seen, or why nothing was.
    Refresh(anyhow::Result<Box<Snapshot>>),
    /// Text for the details view.
    Details(String),
    /// The result of an action.
    Done(String),
}

#[derive(Debug)]
pub struct Worker {
    requests: SyncSender<TopRequest>,
    responses: Receiver<TopResponse>,
    in_flight: usize,
}

impl Worker {
    /// Starts it. It ends with the process, or when its gateway has answered for the last time.
    pub fn start(mut source: Source) -> Self {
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

    /// Hands over a request; `false`: too many wait.
    pub fn send(&mut self, request: TopRequest) -> bool {
        let is_taken = self.requests.try_send(request).is_ok();
        self.in_flight += usize::from(is_taken);
        is_taken
    }

    /// An answer is to come.
    pub fn is_busy(&self) -> bool {
        self.in_flight > 0
    }

    /// The next answer, if it is there.
    pub fn response(&mut self) -> Option<TopResponse> {
        let response = self.responses.try_recv().ok()?;
        self.in_flight -= 1;
        Some(response)
    }
}
