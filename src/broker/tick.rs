//! Deadlines.

use std::sync::Arc;

use tidegate_model::api::table::SessionKey;
use tidegate_model::storage::Space;
use tidegate_model::time::{Mono, Now};

use crate::Broker;
use crate::queue::QueueRef;

/// What a deadline is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The session ends, since nobody came back.
    SessionEnd(SessionKey),
    /// The client's will is published.
    Will(Arc<str>),
    /// Nobody has decided what becomes of the prepared transaction of this name.
    Prepared(Box<str>),
    /// Expired messages of a queue without a consumer are settled.
    Expiry(QueueRef),
    /// The next part of a bridge's queue is searched for messages that no rule matches.
    CountUnmatched(QueueRef),
}

/// Deadlines served in one turn; the rest comes in the next one.
const TIMERS_PER_TURN_MAX: usize = 256;
/// Retained messages that expire in one turn.
const RETAINED_EXPIRED_PER_TURN_MAX: usize = 1024;

impl Broker {
    /// When [`tick`](Self::tick) has to be called next. The past: at once, work is left over.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Mono> {
        if self.failed {
            return None;
        }
        if !self.retained_ready.is_empty() {
            return Some(Mono(0));
        }
        Mono::earliest([
            self.timers.first().map(|(at, _)| *at),
            self.rests.first().map(|(until, _)| *until),
            self.retained_expiry,
            self.retained_sync.deadline(),
            self.journal.deadline(),
            self.next_move_is_due(),
            self.aside_look,
            self.space.next_look(),
            self.upstreams_look(),
        ])
    }

    /// Serves what is due: sessions and wills whose time has come, expired retained messages, retained
    /// messages still to be sent.
    pub fn tick(&mut self, now: Now) {
        if self.failed || self.stopping {
            return;
        }
        for _ in 0..TIMERS_PER_TURN_MAX {
            match self.timers.first() {
                Some((at, _)) if *at <= now.mono => {}
                _ => break,
            }
            match self.timers.pop_first() {
                Some((_, Timer::SessionEnd(key))) => {
                    self.sessions[key].end_at = None;
                    self.stats.sessions_expired += 1;
                    self.end_session(key, now);
                }
                Some((_, Timer::Will(client_id))) => {
                    if let Some(pending) = self.wills.get_mut(&client_id) {
                        pending.due = None;
                    }
                    self.fire_will(&client_id, now);
                }
                Some((_, Timer::Prepared(xid))) => self.prepared_timed_out(&xid, now),
                Some((_, Timer::Expiry(queue))) => self.begin_pass(queue, now),
                Some((_, Timer::CountUnmatched(queue))) => self.count_unmatched(queue, now),
                None => break,
            }
            self.journal.split_point();
        }
        self.end_forgotten_rests(now);
        self.look_after_aside(now);
        self.tick_space(now);
        self.look_after_upstreams(now);
        self.expire_retained(now);
        self.sync_retained(now);
        self.run_retained(now);
        self.go_on_moving();
    }

    fn expire_retained(&mut self, now: Now) {
        if self.retained_expiry.is_some_and(|at| at <= now.mono) {
            for topic in self.retained.expire(now.wall, RETAINED_EXPIRED_PER_TURN_MAX) {
                self.stats.retained_expired += 1;
                if !crate::dispatch::publish::is_sys(&topic) {
                    self.journal.delete_leftover(Space::Retained, topic.as_bytes().into());
                }
                self.note_retained_expiry(&topic);
            }
            self.plan_retained_expiry(now);
        }
    }

    /// Sets the deadline for the retained message that expires first.
    pub(crate) fn plan_retained_expiry(&mut self, now: Now) {
        let next = self.retained.next_expiry();
        self.retained_expiry = next.map(|at| now.mono.plus_millis(at.millis_since(now.wall)));
    }
}
