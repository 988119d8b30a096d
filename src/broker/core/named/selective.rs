//! Deliveries to consumers with a selector and to browsers. [`crate::state::queue::group::scan`] decides what they
//! get.

use tidegate_model::{ClientEvent, Delivery, DeliveryOptions, GroupKey, Now, Page, Qos, QueueKey};

use crate::core::Dispatcher;
use crate::core::deliver::qos0_delivery;
use crate::state::journal::CommitPoint;
use crate::state::queue::cache::QueueEntry;
use crate::state::queue::group::DeliveryConditions;
use crate::state::queue::group::scan::ScanAction;

impl Dispatcher {
    /// Delivers a named queue's messages in memory to its scanners: browsers, which only read, and consumers
    /// with a selector. Then requests more from the store for those that have seen them all.
    #[inline(never)]
    pub(super) fn scan_queue(&mut self, key: GroupKey, now: Now) {
        let queue = self.groups[key].queue();
        let scanners = self.groups[key].scanners();
        for &at in &scanners {
            loop {
                let conditions =
                    DeliveryConditions::new(&self.sessions, &self.budget, &self.calendar, &self.limits)
                        .with_pause(self.delays.is_blocked(queue));
                let found = self.groups[key].scan_cache(at, &self.queues[queue], conditions, now.wall);
                let Some(entry) = found else { break };
                if !self.groups[key].members()[at].browses() {
                    self.queues[queue].hand_out_of_turn(entry.seq, &mut self.budget);
                }
                self.send_to_scanner(key, at, &entry);
            }
        }
        for at in scanners {
            if self.groups[key].end_browse(at, &self.queues[queue])
                && let (session, Some(consumer)) = self.groups[key].members()[at].id()
            {
                self.send_ordered(session, CommitPoint::PAST, ClientEvent::BrowseEnd { consumer });
            }
        }
        self.request_scan_page(queue);
    }

    /// Requests messages from the store for the queue's browsers and consumers with a selector, if they have
    /// seen all that are in memory.
    pub(in crate::core) fn request_scan_page(&mut self, queue: QueueKey) {
        let conditions = DeliveryConditions::new(&self.sessions, &self.budget, &self.calendar, &self.limits)
            .with_pause(self.delays.is_blocked(queue));
        if let Some(key) = self.queues[queue].owner().group()
            && let Some(page) = self.groups[key].page_to_scan(&self.queues[queue], conditions)
        {
            self.load(queue, Some(page));
        }
    }

    /// Delivers from a page of stored messages to the browsers and the consumers with a selector for which it
    /// was read.
    pub(in crate::core) fn scan_page(&mut self, key: GroupKey, page: Page, now: Now) {
        let queue = self.groups[key].queue();
        let from = page.from;
        let next = page.next;
        let is_whole = !self.queues[queue].is_filtered();
        let Some(mut entries) = self.queues[queue].end_scan_request(page, &mut self.budget) else { return };
        self.loads.end();
        if is_whole {
            self.drop_scanned_dead_letters(queue, from, next, &mut entries);
        }
        let mut readers = self.groups[key].readers_of(from..=next, &self.queues[queue]);
        for entry in entries {
            // Track whether a consumer has taken the message, so that the other readers skip it. Browsers take none.
            let mut is_taken = false;
            readers.retain(|&at| {
                let conditions =
                    DeliveryConditions::new(&self.sessions, &self.budget, &self.calendar, &self.limits)
                        .with_pause(self.delays.is_blocked(queue));
                let group = &mut self.groups[key];
                let step = if is_taken {
                    ScanAction::Skip
                } else {
                    group.scan_stored(at, &entry, conditions, now.wall)
                };
                if step == ScanAction::Deliver {
                    is_taken = !group.members()[at].browses();
                    if is_taken {
                        self.queues[queue].take_out_of_turn(entry.seq);
                    }
                    self.send_to_scanner(key, at, &entry);
                }
                step != ScanAction::Stop
            });
        }
        self.groups[key].end_page(readers, next);
    }

    /// Delivers a message to the group's member `at`. A browser gets a copy; for a consumer with a selector,
    /// the caller has taken the message from the queue.
    fn send_to_scanner(&mut self, key: GroupKey, at: usize, entry: &QueueEntry) {
        let group = &self.groups[key];
        let member = &group.members()[at];
        if !member.browses() {
            let options = member.options(Qos::AtLeastOnce, entry.options.retain);
            return self.send_to_member(key, at, entry, options);
        }
        self.stats.browsed += 1;
        let (session, consumer) = member.id();
        let copy = Delivery { consumer, ..qos0_delivery(&entry.message, DeliveryOptions::default()) };
        self.send_ordered(session, self.queues[group.queue()].joined(entry.seq), ClientEvent::Deliver(copy));
    }
}
