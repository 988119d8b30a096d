//! Queues whose backlogs are in a file of their own. The store learns which they are; the queues learn when
//! that file is unavailable and comes back.
//!
//! A queue keeps its order. If its next messages are in a file that is unavailable, it waits for that file,
//! and takes new messages meanwhile.

use tidegate_model::{Now, Page, QueueKey};

use crate::core::Dispatcher;
use crate::state::queue::{PageLoadState, QueueOwner};

impl Dispatcher {
    /// Tells the store which file takes the queue's backlog, if the queue's rule names one.
    pub(in crate::core) fn place_queue(&mut self, key: QueueKey) {
        let queue = &self.queues[key];
        if queue.is_persistent()
            && let Some(id) = queue.id()
            && let Some(backlog) = queue.backlog()
        {
            self.journal.place(id, backlog);
        }
    }

    /// Makes a queue wait for its backlog file, after a page could not be read because that file is
    /// unavailable.
    pub(in crate::core) fn on_page_unavailable(&mut self, page: &Page, now: Now) {
        if let Some(&key) = self.queues.by_id().get(&page.queue)
            && self.queues[key].wait_for_file(page.from, &mut self.budget)
        {
            self.loads.end();
            self.continue_pass(key, now);
            if let QueueOwner::Session(session) = self.queues[key].owner() {
                // Resume the session's deliveries: its messages with the durability `memory` do not wait for the
                // file.
                self.pump_session(session, now);
            }
        }
        self.request_waiting_pages();
    }

    /// Resumes the queues that wait for a backlog file, because such a file is available again.
    pub(crate) fn try_files_again(&mut self, now: Now) {
        let waiting = self.queues.iter().filter(|(_, queue)| queue.load() == PageLoadState::Unavailable);
        let waiting: Vec<QueueKey> = waiting.map(|(key, _)| key as QueueKey).collect();
        for key in waiting {
            self.queues[key].try_again();
            self.pump_queue(key, now);
        }
    }
}
