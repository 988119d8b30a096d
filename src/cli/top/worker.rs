//! Asks the gateway on a thread of its own, so that keys are heard while it is slow or far away.
//!
//! Bound: [`REQUESTS_MAX`].

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use super::app::{Subject, TopAction};
use super::screen::{Snapshot, SnapshotQuery, Source};

/// Errands that wait.
const REQUESTS_MAX: usize = 8;

/// What is asked.
#[derive(Clone, Debug)]
pub enum TopRequest {
    /// Another look.
    Look(SnapshotQuery),
    /// All that is known of one of them.
    Closer(Subject),
    /// Something is to be done.
    Do(TopAction),
}

/// What came of it.
#[derive(Debug)]
pub enum TopResponse {
    /// What was seen, or why nothing was.
    Look(anyhow::Result<Box<Snapshot>>),
    /// To be read.
    Closer(String),
    /// A sentence.
    Done(String),
}

/// The thread.
#[derive(Debug)]
pub struct Worker {
    requests: SyncSender<TopRequest>,
    answers: Receiver<TopResponse>,
    under_way: usize,
}

impl Worker {
    /// Starts it. It ends with the process, or when its gateway has answered for the last time.
    pub fn start(mut source: Source) -> Self {
        let (requests, all) = sync_channel(REQUESTS_MAX);
        let (tell, answers) = sync_channel(REQUESTS_MAX);
        std::thread::spawn(move || {
            for request in all {
                let answer = match request {
                    TopRequest::Look(wish) => TopResponse::Look(source.look(&wish).map(Box::new)),
                    TopRequest::Closer(subject) => TopResponse::Closer(source.closer(&subject)),
                    TopRequest::Do(deed) => TopResponse::Done(source.carry_out(&deed)),
                };
                if tell.send(answer).is_err() {
                    return;
                }
            }
        });
        Self { requests, answers, under_way: 0 }
    }

    /// Hands over a request; `false`: too many wait.
    pub fn ask(&mut self, request: TopRequest) -> bool {
        let is_taken = self.requests.try_send(request).is_ok();
        self.under_way += usize::from(is_taken);
        is_taken
    }

    /// An answer is to come.
    pub fn is_busy(&self) -> bool {
        self.under_way > 0
    }

    /// The next answer, if it is there.
    pub fn answer(&mut self) -> Option<TopResponse> {
        let answer = self.answers.try_recv().ok()?;
        self.under_way -= 1;
        Some(answer)
    }
}
