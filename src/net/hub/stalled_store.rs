//! A disk that stalls holds up only the clients that feed the store.
//!
//! Once half of the store's queue is full, a command that would add messages to it waits like one that finds
//! no room, and its connection is not read. Everybody else is served: pings, logins, acknowledgements and
//! messages that are not stored. The other half of the queue is for the little that they write, and for
//! messages that find no memory to wait in. Only when that is full too does the driver stop reading
//! altogether.
//!
//! The answers that wait for the store have two such marks of their own. Above the first, a connection that
//! adds one is *paused*: it is not read until that answer is durable, or the answers are few again. The
//! command has been carried out, so a pause needs no timeout and ends with a commit, also on a full disk. A
//! consumer's PUBACK and a QoS 0 message have no answer, and pause nobody.
//!
//! One read can cause thousands of copies for each of its messages. So a connection is also paused in front
//! of its next packet while the broker [is saturated](tidegate_broker::Broker::is_saturated).

use std::collections::VecDeque;

use tidegate_broker::Moment;
use tidegate_model::api::{ClientCommand, ConnId};
use tidegate_model::time::Now;

use super::{Executed, Hub};

/// Connections that are resumed in one turn.
const RESUMED_PER_TURN_MAX: usize = 64;

/// The paused connections. Each is here once, and is `held` exactly as long.
#[derive(Debug, Default)]
pub(super) struct Paused {
    /// With the moment at which its answers are durable, the oldest first.
    list: VecDeque<(ConnId, Moment)>,
    /// The first one may be resumed, and the last turn had no time for it.
    has_more: bool,
}

impl Paused {
    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(super) fn has_more(&self) -> bool {
        self.has_more && !self.list.is_empty()
    }

    /// The connection ends.
    pub(super) fn forget(&mut self, id: ConnId) {
        self.list.retain(|(other, _)| *other != id);
    }
}

impl Hub {
    /// So many bytes of submitted batches wait for the store's writer. To be said after each submission and
    /// each receipt.
    #[inline]
    pub fn set_store_backlog(&mut self, bytes: u64) {
        self.broker.set_store_backlog(bytes);
        let is_behind = self.is_store_behind_at(bytes);
        if std::mem::replace(&mut self.store_is_behind, is_behind) && !is_behind {
            self.waiting.retry_all();
        }
    }

    /// With such a backlog, in bytes, those who feed the store wait.
    #[inline]
    #[must_use]
    pub fn is_store_behind_at(&self, bytes: u64) -> bool {
        bytes > self.limits.store_queue_bytes_max / 2
    }

    /// The store is behind. Whether this command waits for it.
    #[cold]
    #[inline(never)]
    pub(super) fn waits_for_store(&mut self, command: &ClientCommand) -> bool {
        let waits = !self.exceeds_share(4) && self.broker.feeds_store(command);
        if waits {
            // What the store has must not linger.
            self.broker.write_at_once();
        }
        waits
    }

    /// The answers that wait for the store take all their memory: no socket may be read.
    #[inline]
    #[must_use]
    pub fn answers_are_full(&self) -> bool {
        self.broker.answers_memory() > self.limits.answers_bytes_max()
    }

    /// `cause` has added an answer above the high mark. Pauses the connection at `key` if it is that one, or
    /// carries it as a branch.
    #[cold]
    #[inline(never)]
    pub(super) fn pause_for_answers(&mut self, key: usize, cause: ConnId) -> bool {
        let slot = &self.slots[key];
        let parent = self.key(cause).and_then(|key| self.slots[key].peer.parent());
        let is_cause = parent.map_or(cause, |(parent, _)| parent) == slot.id;
        // The rest of its read would stay in a buffer.
        let has_room = !self.exceeds_share(4) || self.answers_are_full();
        if !is_cause || slot.ending || !has_room || !self.broker.has_many_answers() {
            return false;
        }
        self.pause(key);
        true
    }

    /// The rest of the connection's input waits for the store, which writes what it has at once.
    #[cold]
    #[inline(never)]
    pub(super) fn pause(&mut self, key: usize) {
        let slot = &mut self.slots[key];
        (slot.held, slot.need) = (true, 0);
        self.waiting.paused.list.push_back((slot.id, self.broker.write_at_once()));
    }

    /// Resumes the connections whose pause is over, in order. Returns whether there were any.
    #[inline(never)]
    pub(super) fn resume_paused(&mut self, now: Now) -> bool {
        self.waiting.paused.has_more = false;
        let mut resumed = 0;
        while let Some(&(id, durable)) = self.waiting.paused.list.front()
            && !self.answers_are_full()
            && (!self.broker.has_many_answers() || self.broker.is_written(durable))
        {
            if resumed == RESUMED_PER_TURN_MAX || self.has_to_submit_first() {
                self.waiting.paused.has_more = true;
                break;
            }
            self.waiting.paused.list.pop_front();
            if let Some(key) = self.key(id) {
                self.slots[key].held = false;
                self.resume_reading(id, Executed::Continue, now);
            }
            resumed += 1;
        }
        resumed > 0
    }
}
