//! Events of the store: commits, pages, disk space and failure.

use std::time::Duration;

use tidegate_model::rejections::RejectionCause;
use tidegate_model::{CloseReason, ConnId, Now, Page, StoreEvent};

use crate::state::journal::HangChange;
use crate::{Broker, Phase};

impl Broker {
    /// Whether an acknowledgement for `conn` is held for longer than a commit takes, so that its client may get
    /// no response for a while.
    #[inline]
    pub fn is_holding(&self, conn: ConnId) -> bool {
        self.dispatcher.journal.is_holding(conn)
    }

    /// Handles an event of the store: a commit, a loaded page, a change of disk space or a failure.
    pub fn store_event(&mut self, event: StoreEvent, now: Now) {
        match event {
            StoreEvent::Committed(_) if self.phase == Phase::Failed => {}
            StoreEvent::Committed(receipt) => {
                self.dispatcher.on_receipt(receipt, now.mono);
                self.count_durable(now);
                self.resume_rejections(now);
                self.resume_waiters(now);
            }
            StoreEvent::Page(page) => self.route_page(page, now),
            StoreEvent::Capacity(_)
            | StoreEvent::Backlog(..)
            | StoreEvent::Room(..)
            | StoreEvent::Footprints(_) => {
                if self.dispatcher.count_disk(&event) {
                    self.review_disks(now);
                }
                self.resume_rejections(now);
            }
            StoreEvent::BacklogAvailable => self.dispatcher.try_files_again(now),
            StoreEvent::Failed(_) => {
                self.phase = Phase::Failed;
                self.dispatcher.journal.forget_waiters();
                self.dispatcher.effects.clear();
            }
        }
    }

    /// Returns whether a hang of the disk has begun or ended. To be called after each pause of
    /// [`DISK_CHECK_INTERVAL`](crate::DISK_CHECK_INTERVAL), without making up for missed calls.
    pub fn check_hang(&mut self) -> Option<HangChange> {
        let linger = Duration::from_millis(self.limits().store_linger_millis.into());
        let is_disk_full = self.disk().is_full();
        self.dispatcher.journal.check_hang(linger, is_disk_full)
    }

    /// For how long a commit has waited for the disk, if that counts as a hang.
    pub fn disk_hangs_for(&self) -> Option<Duration> {
        self.dispatcher.journal.hangs_for()
    }

    /// Applies `store.stalled_sessions_give_way`, whose default follows the bridges.
    pub fn set_stalled_sessions_give_way(&mut self, give_way: bool) {
        self.dispatcher.set_stalled_sessions_give_way(give_way);
    }

    /// Continues with everything that has waited for a batch which is durable now.
    #[inline]
    pub(crate) fn resume_waiters(&mut self, now: Now) {
        debug_assert!(self.phase != Phase::Failed, "I7: no ack is released after a store error");
        self.dispatcher.release_waiters(now);
        self.unpack.batch_written(&mut self.dispatcher);
        if self.transactions.is_applying() && self.phase == Phase::Running {
            self.transactions.continue_applying(&mut self.dispatcher);
        }
    }

    /// Gives a page to the part that has asked for it.
    fn route_page(&mut self, page: Page, now: Now) {
        if page.is_browse {
            self.operate.reader.receive_page(page);
        } else if self.transactions.awaits_page(&page) {
            self.transactions.apply_page(&mut self.dispatcher, &page, now);
        } else if self.unpack.awaits_page(&page) {
            self.unpack.take_page(&mut self.dispatcher, &page, now.mono);
        } else {
            self.dispatcher.page(page, now);
            self.bridges.first_jobs.poll(&mut self.dispatcher, now.mono);
        }
    }

    /// The periodic review of the disks, if it is due.
    #[inline]
    pub(crate) fn tick_disks(&mut self, now: Now) {
        if self.dispatcher.take_due_review(now.mono) {
            self.count_durable(now);
            self.review_disks(now);
            self.resume_rejections(now);
            self.dispatcher.make_room_for_waiting();
        }
    }

    /// Continues with the messages that a central broker has rejected, and whose dead letters wait for disk space.
    #[inline]
    fn resume_rejections(&mut self, now: Now) {
        if !self.bridges.waiting_rejections.is_empty() && self.phase == Phase::Running {
            self.bridges.resume_rejections(&mut self.dispatcher, now);
        }
    }

    /// Updates the disk usage with the batches that have become durable, and reviews the disks if needed.
    #[inline(never)]
    fn count_durable(&mut self, now: Now) {
        while self.dispatcher.count_durable() {
            self.review_disks(now);
        }
    }

    /// Applies the rule for full disks, and disconnects the clients that it names.
    #[inline(never)]
    fn review_disks(&mut self, now: Now) {
        if self.phase != Phase::Running {
            return;
        }
        for queue in self.dispatcher.review_disks(now) {
            let queues = &self.dispatcher.queues;
            let owners = self.dispatcher.owners();
            let Some((sessions, detail)) = self.disk().stalled_clients(queue, queues, owners) else {
                continue;
            };
            for session in sessions {
                self.dispatcher.record_rejection(session, "", |_| (RejectionCause::Stalled, detail.clone()));
                self.close(session, CloseReason::QuotaExceeded, now);
                self.dispatcher.journal.make_urgent();
            }
        }
    }
}
