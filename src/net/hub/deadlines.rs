//! Deadlines: login timeouts, keep-alive, and closing connections.

use std::cmp::Reverse;

use tidegate_model::api::ConnId;
use tidegate_model::time::{Mono, Now};

use super::{BLOCKED_RECHECK_MILLIS, Hub, index};

/// After reading was paused, silence does not count for this many milliseconds, so that sockets are read
/// first.
pub(super) const GRACE_MILLIS: u64 = 2_000;
/// Stale deadlines are pruned above this many entries for each connection.
const LISTINGS_PER_CONNECTION_MAX: usize = 4;
/// The minimum of that bound.
const LISTINGS_MIN: usize = 64;

impl Hub {
    /// Sets the connection's deadline; its earlier entry becomes stale.
    pub(super) fn list_deadline(&mut self, key: usize, at: Mono) {
        let slot = &mut self.slots[key];
        slot.listed = at;
        self.deadlines.push(Reverse((at, slot.id)));
        if self.deadlines.len() > LISTINGS_MIN + LISTINGS_PER_CONNECTION_MAX * self.slots.len() {
            // A keep-alive may lie hours ahead: connections that came and went must not be remembered for so
            // long.
            let slots = &self.slots;
            self.deadlines.retain(|Reverse((at, id))| {
                slots.get(index(*id)).is_some_and(|slot| slot.id == *id && slot.listed == *at)
            });
        }
    }

    /// Suspends keep-alive timeouts, because the driver is not reading sockets.
    pub fn reading_is_paused(&mut self, now: Now) {
        self.grace_until = self.grace_until.max(now.mono.plus_millis(GRACE_MILLIS));
    }

    /// When [`tick`](Self::tick) is next due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Mono> {
        Mono::earliest([
            self.deadlines.peek().map(|Reverse((at, _))| *at),
            self.logins.next_end(),
            self.logins.next_reauthentication_end(),
            self.reservations.next_end(),
            self.waiting.next_end(|| self.broker.is_saturated()),
            self.broker.next_flow_control_check(),
            self.broker.next_deadline(),
        ])
    }

    /// Handles all deadlines that have passed.
    pub fn tick(&mut self, now: Now) {
        while let Some(&Reverse((at, id))) = self.deadlines.peek()
            && at <= now.mono
        {
            self.deadlines.pop();
            if let Some(key) = self.key(id) {
                self.deadline_passed(key, at, now);
            }
        }
        self.end_expired_logins(now);
        self.end_stale_reauthentications(now);
        self.end_overdue_reservations(now);
        self.end_waiting(now);
        self.broker.check_flow_control(now);
        self.broker.tick(now);
        self.finish_turn(now);
    }

    pub(super) fn deadline_passed(&mut self, key: usize, at: Mono, now: Now) {
        let slot = &mut self.slots[key];
        if slot.listed != at {
            return;
        }
        if slot.ending {
            self.finished.push(slot.id);
            return;
        }
        if self.awaits_login_result(key) {
            return self.list_deadline(key, now.mono.plus_millis(BLOCKED_RECHECK_MILLIS));
        }
        let slot = &mut self.slots[key];
        if slot.peer.keeps_time() {
            return self.stomp_deadline(key, now);
        }
        slot.peer.note_partial(slot.partial.len(), now);
        match slot.peer.deadline() {
            Some(later) if later > now.mono => self.list_deadline(key, later),
            // What it has sent may wait unread.
            Some(_) if slot.is_unread() || now.mono < self.grace_until => {
                self.list_deadline(key, now.mono.plus_millis(BLOCKED_RECHECK_MILLIS));
            }
            Some(_) => {
                let counter = if slot.peer.is_open() {
                    &mut self.traffic.keep_alive_timeouts
                } else {
                    &mut self.traffic.login_timeouts
                };
                *counter += 1;
                self.note_silence(key, now);
                let slot = &mut self.slots[key];
                self.answers.clear();
                slot.peer.expire(&mut self.answers);
                self.flush_answers(key);
                self.end_as_lost(key, now);
            }
            // While it waits for us its silence does not count.
            None if slot.blocked => self.list_deadline(key, now.mono.plus_millis(BLOCKED_RECHECK_MILLIS)),
            None => {}
        }
    }

    /// Connections that must be closed now, because their last bytes were not written in time.
    pub fn take_finished(&mut self) -> Vec<ConnId> {
        std::mem::take(&mut self.finished)
    }

    /// The process stops: every client is told so.
    pub fn shutdown(&mut self, now: Now) {
        self.broker.shutdown(now);
        self.finish_turn(now);
        let waiting: Vec<usize> = self
            .slots
            .iter()
            .filter(|(_, slot)| !slot.ending && slot.peer.parent().is_none())
            .map(|(key, _)| key)
            .collect();
        waiting.into_iter().for_each(|key| self.end_as_lost(key, now));
    }
}
