//! The order in which a consumer gets the messages of several queues, so that no backlog holds up the others.
//!
//! The session's own queue and its *groups* come first by turns. The groups are its shared subscriptions,
//! named queues and queue for `memory` topics. One that has delivered goes behind the other groups.
//! A group's message of QoS 2 moves into the own queue to be delivered, so it waits for that queue's backlog.
//!
//! No turn exceeds the bytes in flight, so a much larger message waits while small ones fill them. A job that
//! could exceed them would keep its worker from the reply that it needs to finish that job.

use tidegate_model::{GroupKey, Now, SessionKey};

use crate::core::Dispatcher;
use crate::core::classes::is_memory_group;
use crate::state::queue::PageLoadState;

/// A consumer has enough to do if this many of its groups have a message that waits for room in flight. Fewer
/// may all wait for long jobs, while the smaller messages of other groups would fit.
const WAITING_GROUPS_ENOUGH: usize = 4;

impl Dispatcher {
    /// Delivers from all queues of a session that has groups. Its own queue always comes first with
    /// `has_older_first`, and while it has resends.
    #[inline]
    pub(in crate::core) fn pump_in_turn(&mut self, key: SessionKey, has_older_first: bool, now: Now) {
        let in_flight = self.sessions[key].in_flight().count();
        if self.sessions[key].has_groups_first() && !has_older_first {
            self.pump_groups(key, now);
            self.pump_own(key, now);
        } else {
            self.pump_own(key, now);
            self.pump_groups(key, now);
        }
        // Alternate the sources only after a delivery: with QoS 2 every second call finds no room, so one would
        // starve.
        if self.sessions[key].in_flight().count() > in_flight {
            self.sessions[key].alternate_sources();
        }
    }

    fn pump_groups(&mut self, key: SessionKey, now: Now) {
        let session = &self.sessions[key];
        if session.takes(0, self.limits.inflight_bytes_max) {
            match session.groups()[..] {
                [only] => self.pump_any_group(only, now),
                _ => self.pump_several_groups(key, now),
            }
        }
    }

    /// Gives each group its turn, until the consumer has no room in flight.
    ///
    /// Many backlogs would evict each other's pages in each round, and read them again and again. So while
    /// one backlog is being read, the others evict nothing unless the consumer runs out of messages.
    #[inline(never)]
    fn pump_several_groups(&mut self, key: SessionKey, now: Now) {
        let bytes_max = self.limits.inflight_bytes_max;
        let groups = self.sessions[key].groups().clone();
        let mut reads_backlog = groups.iter().any(|group| self.is_being_read(*group));
        let mut put_off = Vec::new();
        let mut waiting = 0;
        for group in groups {
            let queue = self.groups[group].queue();
            if reads_backlog && self.lacks_room_to_load(queue) {
                put_off.push(group);
                continue;
            }
            self.take_turn(key, group, now);
            let session = &self.sessions[key];
            if !session.takes(0, bytes_max) {
                return;
            }
            reads_backlog |= self.is_being_read(group);
            if self.queues[queue].front().is_some_and(|next| !session.takes(next.message.size(), bytes_max)) {
                waiting += 1;
            }
        }
        if waiting < WAITING_GROUPS_ENOUGH {
            for group in put_off {
                self.pump_any_group(group, now);
            }
        }
    }

    fn take_turn(&mut self, key: SessionKey, group: GroupKey, now: Now) {
        let in_flight = self.sessions[key].in_flight().count();
        self.pump_any_group(group, now);
        if self.sessions[key].in_flight().count() > in_flight {
            self.sessions[key].end_turn(group);
        }
    }

    #[inline]
    pub(in crate::core) fn pump_any_group(&mut self, group: GroupKey, now: Now) {
        if is_memory_group(&self.groups[group]) {
            self.pump_memory(group, now);
        } else {
            self.pump_group(group, now);
        }
    }

    /// Whether the group has a backlog on disk, of which a page is in memory or on its way there.
    fn is_being_read(&self, group: GroupKey) -> bool {
        let queue = &self.queues[self.groups[group].queue()];
        queue.is_spilled() && (queue.cache_len() > 0 || matches!(queue.load(), PageLoadState::Asked { .. }))
    }
}
