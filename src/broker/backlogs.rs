//! Queues whose backlogs are in a file of their own. The store hears which they are; the queues hear when that file takes no more, and when it
//! is away and comes back.
//!
//! A queue keeps its order. If its next messages are in a file that is away, it waits for that file, and takes new messages meanwhile.

use crate::api::table::QueueKey;
use crate::broker::Broker;
use crate::queue::{Load, Owner, Queue};
use crate::store::contract::{Capacity, Page};
use crate::time::Now;

/// Which of the files take no more: a bit for each, by its place in the configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FullFiles(u8);

impl Broker {
    /// What waits long in the queue goes to the file that its rule names.
    pub(super) fn place_queue(&mut self, key: QueueKey) {
        let queue = &self.queues[key];
        if let (Some(id), Some(backlog)) = (queue.id().filter(|_| queue.is_lasting()), queue.backlog()) {
            self.journal.place(id, backlog);
        }
    }

    /// The file for what waits long in the queue takes no more.
    pub(super) fn lacks_backlog(&self, queue: &Queue) -> bool {
        self.full_files != FullFiles::default()
            && queue.is_lasting()
            && queue.backlog().is_some_and(|backlog| self.full_files.0 >> backlog & 1 == 1)
    }

    /// The file that the queue uses is 80 % full.
    #[allow(dead_code, reason = "for messages that are kept only while there is room")]
    pub(super) fn disk_is_filling(&self, queue: &Queue) -> bool {
        self.full || self.disk_percent >= 80 || self.lacks_backlog(queue)
    }

    /// The store says whether a file takes more.
    pub(super) fn set_backlog_capacity(&mut self, backlog: u8, capacity: Capacity) {
        let bit = 1u8.checked_shl(backlog.into()).unwrap_or(0);
        if capacity == Capacity::Full {
            self.full_files.0 |= bit;
        } else {
            self.full_files.0 &= !bit;
            self.budget.make_room();
        }
    }

    /// A page could not be read, because its file is away. The queue waits until it is back.
    pub(super) fn page_is_away(&mut self, page: &Page, now: Now) {
        if let Some(&key) = self.queue_keys.get(&page.queue)
            && self.queues[key].wait_for_file(page.from, &mut self.budget)
        {
            self.loads -= 1;
            self.go_on_with_pass(key, now);
            if let Owner::Session(session) = self.queues[key].owner() {
                // What it has in memory alone does not wait for the file.
                self.pump_session(session, now);
            }
        }
        self.serve_wanted();
    }

    /// A file is back: queues that wait for one try again.
    pub(super) fn try_files_again(&mut self, now: Now) {
        let waiting = self.queues.iter().filter(|(_, queue)| queue.load() == Load::Away);
        let waiting: Vec<QueueKey> = waiting.map(|(key, _)| key as QueueKey).collect();
        for key in waiting {
            self.queues[key].try_again();
            self.pump_queue(key, now);
        }
    }
}
