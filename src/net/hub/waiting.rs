//! Commands that wait for room in a queue, on the disk or in the store's queue, and the connections that are
//! not read until they have found it.
//!
//! Invariants: a connection has at most one command here, and is `held` exactly as long; the list is in the
//! order of its ends. Bounds: `publisher_wait_millis_max` for each, and [`Hub::may_hold`] for their memory:
//! what has no room here is refused at once.

use std::collections::VecDeque;

use tidegate_broker::NotNow;
use tidegate_model::api::{ClientCommand, ConnId};
use tidegate_model::time::{Mono, Now};

use super::deadlines::GRACE_MILLIS;
use super::flow_control::HeldBack;
use super::read_order::ReadOrder;
use super::stalled_store::Paused;
use super::{BATCH_BYTES_HIGH, Executed, Hub};

/// Commands that are tried again in one turn.
const TRIES_PER_TURN_MAX: usize = 64;
/// Waiting messages may take this fraction of the read buffers.
const HELD_SHARE: u64 = 2;

#[derive(Debug)]
struct Held {
    id: ConnId,
    command: Box<ClientCommand>,
    bytes: u64,
    until: Mono,
}

/// Everything that waits for room.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    list: VecDeque<Held>,
    bytes: u64,
    /// [`room_made`](tidegate_broker::Broker::room_made) when the last round of tries began.
    seen: u64,
    /// Of the last round, so many from `next` on are still to be tried.
    untried: usize,
    next: usize,
    /// Publishers that wait for consumers.
    pub(super) held_back: HeldBack,
    /// Connections that wait for their answers.
    pub(super) paused: Paused,
    /// Connections that wait to be read.
    pub(super) read_order: ReadOrder,
}

impl Waiting {
    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
            && self.held_back.is_empty()
            && self.paused.is_empty()
            && self.read_order.is_empty()
    }

    pub(super) fn has_untried(&self) -> bool {
        self.untried > 0 || self.held_back.has_more() || self.paused.has_more()
    }

    /// When the first one has waited for too long. No command's wait ends while the broker `is_saturated`.
    pub(super) fn next_end(&self, is_saturated: impl FnOnce() -> bool) -> Option<Mono> {
        let first = self.list.front().map(|held| held.until).filter(|_| !is_saturated());
        Mono::earliest([first, self.read_order.next_end()])
    }

    /// Everything is tried again.
    pub(super) fn retry_all(&mut self) {
        self.untried = self.list.len();
    }

    fn remove(&mut self, at: usize) -> Option<Held> {
        let held = self.list.remove(at)?;
        self.bytes -= held.bytes;
        self.next -= usize::from(at < self.next);
        self.untried = self.untried.min(self.list.len());
        Some(held)
    }
}

pub(super) fn memory(command: &ClientCommand) -> u64 {
    match command {
        ClientCommand::Publish(request) => request.message.memory() as u64,
        // A commit's messages are counted where they are.
        _ => size_of::<ClientCommand>() as u64,
    }
}

impl Hub {
    /// Connections that are not read because their last command waits for room.
    #[must_use]
    pub fn waiting_for_room(&self) -> usize {
        self.waiting.list.len()
    }

    /// The connection's last command waits for room.
    #[must_use]
    pub fn is_held(&self, id: ConnId) -> bool {
        self.key(id).is_some_and(|key| self.slots[key].held)
    }

    /// Memory of the commands that wait for room.
    pub(super) fn waiting_bytes(&self) -> u64 {
        self.waiting.bytes
    }

    fn may_hold(&self, bytes: u64) -> bool {
        let max = self.limits.read_buffers_bytes_max;
        self.limits.publisher_wait_millis_max > 0
            && self.waiting.bytes + bytes <= max / HELD_SHARE
            && self.read_bytes + self.waiting.bytes + bytes <= max
    }

    /// The command waits, or is refused after all.
    pub(super) fn hold(&mut self, key: usize, later: NotNow, now: Now) -> Executed {
        let command = match later {
            NotNow { command, consumer: Some(wait) } => return self.hold_back(key, command, wait, now),
            NotNow { command, consumer: None } => command,
        };
        let bytes = memory(&command);
        if !self.may_hold(bytes) {
            return self.carry_out(key, *command, false, now).unwrap_or(Executed::Continue);
        }
        if self.waiting.list.is_empty() {
            self.waiting.seen = self.broker.room_made();
        }
        let until = now.mono.plus_millis(self.limits.publisher_wait_millis_max.into());
        let slot = &mut self.slots[key];
        slot.held = true;
        self.waiting.bytes += bytes;
        self.waiting.list.push_back(Held { id: slot.id, command, bytes, until });
        self.traffic.waited_for_room += u64::from(!self.store_is_behind);
        Executed::Waits
    }

    /// Resumes the connections that need not wait any longer. Returns whether there were any.
    pub(super) fn try_waiting(&mut self, now: Now) -> bool {
        self.let_in(now);
        let released = self.release_held_back(now);
        let found_room = !self.waiting.list.is_empty() && self.try_room(now);
        let resumed = !self.waiting.paused.is_empty() && self.resume_paused(now);
        released || found_room || resumed
    }

    /// Retries waiting commands if there may be room now, a few in each turn, because each connection's later
    /// input is handled too.
    fn try_room(&mut self, now: Now) -> bool {
        let room = self.broker.room_made();
        if room != self.waiting.seen {
            (self.waiting.seen, self.waiting.untried) = (room, self.waiting.list.len());
        }
        let mut moved = false;
        for _ in 0..TRIES_PER_TURN_MAX {
            if self.waiting.untried == 0 || self.has_to_submit_first() {
                break;
            }
            self.waiting.untried -= 1;
            moved |= self.try_next(now);
        }
        moved
    }

    /// The batch being built has to go, or the store has to catch up, before anybody else goes on.
    pub(super) fn has_to_submit_first(&mut self) -> bool {
        let is_large = self.broker.batch_memory() > BATCH_BYTES_HIGH || self.broker.is_saturated();
        if is_large {
            // It may be held for its consumers, and whoever waits here would wait with it.
            self.broker.write_at_once();
        }
        is_large
    }

    fn try_next(&mut self, now: Now) -> bool {
        if self.waiting.next >= self.waiting.list.len() {
            self.waiting.next = 0;
        }
        let at = self.waiting.next;
        let Some(held) = self.waiting.list.get_mut(at) else { return false };
        let id = held.id;
        let command = std::mem::replace(&mut *held.command, ClientCommand::Lost);
        let Some(key) = self.key(id) else { return self.waiting.remove(at).is_some() };
        self.slots[key].held = false;
        match self.carry_out(key, command, true, now) {
            Err(NotNow { command, consumer: Some(wait) }) => {
                // There may be room, but a consumer has to catch up: other events tell when it has.
                self.waiting.remove(at);
                let executed = self.hold_back(key, command, wait, now);
                if executed != Executed::Waits {
                    self.resume_reading(id, executed, now);
                }
                executed != Executed::Waits
            }
            Err(NotNow { command, consumer: None }) => {
                self.slots[key].held = true;
                self.waiting.list[at].command = command;
                self.waiting.next += 1;
                false
            }
            Ok(executed) => {
                self.waiting.remove(at);
                self.resume_reading(id, executed, now);
                true
            }
        }
    }

    /// Resumes a connection whose command no longer waits.
    pub(super) fn resume_reading(&mut self, id: ConnId, executed: Executed, now: Now) {
        self.bound_effects(now);
        let Some(key) = self.key(id) else { return };
        // What it has sent meanwhile is still to be read: its silence begins now.
        let slot = &mut self.slots[key];
        let (goes_on, times_out) = (!slot.ending, slot.peer.deadline().is_some());
        slot.peer.heard(now);
        if goes_on && times_out && !slot.peer.keeps_time() {
            self.list_deadline(key, now.mono.plus_millis(GRACE_MILLIS));
        }
        if executed == Executed::Continue && goes_on && !self.slots[key].blocked {
            self.feed_partial(key, now);
            self.note_misbehavior(key, now);
        }
        let Some(key) = self.key(id) else { return };
        // A large packet has kept its reservation while it waited.
        self.update_reservation(key, now);
        if !self.slots[key].must_wait() {
            self.unblocked.push(id);
        }
    }

    /// What has waited for too long is refused.
    pub(super) fn end_waiting(&mut self, now: Now) {
        while let Some(front) = self.waiting.list.front()
            && front.until <= now.mono
            && !self.broker.is_saturated()
            && let Some(held) = self.waiting.remove(0)
        {
            let Some(key) = self.key(held.id) else { continue };
            self.slots[key].held = false;
            let executed = self.carry_out(key, *held.command, false, now).unwrap_or(Executed::Continue);
            self.resume_reading(held.id, executed, now);
        }
    }

    /// Discards the waiting command of a connection that ends.
    pub(super) fn forget_waiting(&mut self, key: usize) {
        let slot = &mut self.slots[key];
        let id = slot.id;
        self.waiting.held_back.forget(id);
        if !std::mem::take(&mut slot.held) {
            return;
        }
        self.waiting.paused.forget(id);
        if let Some(at) = self.waiting.list.iter().position(|held| held.id == id) {
            self.waiting.remove(at);
        }
    }
}
