//! Flow control: holds back publishers while a consumer's queue exceeds its share of memory.
//!
//! A publisher's last command waits here, and its connection is not read until the broker releases it.
//! Invariants: a connection has at most one command here, and is `held` exactly that long; publishers that
//! wait for the same queue resume in order. Bound: [`Hub::may_hold_back`] for the memory of the commands.
//! Beyond it a command passes at once, and the queue spills to disk if it must.

use std::collections::VecDeque;

use hashbrown::HashMap;
use tidegate_broker::NotNow;
use tidegate_broker::queue::flow_control::Wait;
use tidegate_model::api::{ClientCommand, ConnId};
use tidegate_model::time::{Mono, Now};

use super::{Executed, Hub};

/// Commands that are carried out in one turn.
const RELEASED_PER_TURN_MAX: usize = 64;
/// Held messages may take this fraction of the read buffers.
const HELD_SHARE: u64 = 2;
/// A read that brings less has emptied the socket.
const FULL_READ_BYTES_MIN: usize = 8 << 10;
/// If a publisher's socket was never empty for this long, a PINGREQ may be stuck in it, so its messages pass
/// for a moment.
const LATE_MICROS: u64 = 10_000_000;
/// A publisher that was held back within this time is expected to be held back again.
const BUSY_MICROS: u64 = 1_000_000;
/// That moment, and the time until the next one.
const PASSING_MICROS: u64 = 100_000;
const PASSING_EVERY_MICROS: u64 = 1_000_000;

#[derive(Debug)]
struct Held {
    id: ConnId,
    command: Box<ClientCommand>,
    bytes: u64,
    wait: Wait,
}

/// The publishers that are held back.
#[derive(Debug, Default)]
pub(super) struct HeldBack {
    list: VecDeque<Held>,
    bytes: u64,
    /// [`paces_moved`](tidegate_broker::Broker::paces_moved) when all of the list was last looked at.
    seen: u64,
    /// Some of the list is still to be looked at.
    has_more: bool,
    /// Who was held back lately.
    busy: HashMap<ConnId, Busy>,
}

/// A publisher that is faster than a consumer.
#[derive(Clone, Copy, Debug)]
struct Busy {
    /// Since when its socket has not been empty.
    since: Mono,
    /// When it was last held back.
    held: Mono,
}

impl HeldBack {
    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the connection was held back recently.
    pub(super) fn is_busy(&self, id: ConnId, now: Mono) -> bool {
        self.busy.get(&id).is_some_and(|busy| now.0 - busy.held.0 < BUSY_MICROS)
    }

    pub(super) fn has_more(&self) -> bool {
        self.has_more
    }

    /// Notes a read of `bytes`.
    #[inline]
    pub(super) fn note_read(&mut self, id: ConnId, bytes: usize, now: Mono) {
        if bytes < FULL_READ_BYTES_MIN
            && !self.busy.is_empty()
            && let Some(busy) = self.busy.get_mut(&id)
        {
            busy.since = now;
        }
    }

    /// The connection ends.
    pub(super) fn forget(&mut self, id: ConnId) {
        self.busy.remove(&id);
        if let Some(at) = self.list.iter().position(|held| held.id == id) {
            self.remove(at);
        }
    }

    fn remove(&mut self, at: usize) -> Option<Held> {
        let held = self.list.remove(at)?;
        self.bytes -= held.bytes;
        Some(held)
    }
}

impl Hub {
    /// Connections that are not read because a consumer of what they send has to catch up.
    #[must_use]
    pub fn held_back(&self) -> usize {
        self.waiting.held_back.list.len()
    }

    fn may_hold_back(&self, bytes: u64) -> bool {
        let max = self.limits.read_buffers_bytes_max;
        let held = self.waiting.held_back.bytes + bytes;
        held <= max / HELD_SHARE && self.read_bytes + self.waiting_bytes() + held <= max
    }

    /// Holds back a command whose consumer has to catch up.
    pub(super) fn hold_back(
        &mut self,
        key: usize,
        command: Box<ClientCommand>,
        mut wait: Wait,
        now: Now,
    ) -> Executed {
        let slot = &mut self.slots[key];
        let id = slot.id;
        // Its branches' acknowledgements wait behind this command too.
        wait.owes = slot.peer.stomp().is_some_and(|adapter| !adapter.branches().is_empty());
        // A large packet is accounted by its reservation.
        let bytes = if slot.has_reservation { 0 } else { super::waiting::memory(&command) };
        if self.is_late(key, now) {
            self.broker.let_through(id, PASSING_MICROS, now);
        } else if self.may_hold_back(bytes) {
            self.slots[key].held = true;
            self.waiting.held_back.bytes += bytes;
            self.waiting.held_back.list.push_back(Held { id, command, bytes, wait });
            return Executed::Waits;
        } else {
            // This command alone passes.
            self.broker.let_through(id, 1, now);
        }
        match self.carry_out(key, *command, true, now) {
            Ok(executed) => executed,
            // It passes the consumer, and finds no room.
            Err(later) => self.hold(key, NotNow { consumer: None, ..later }, now),
        }
    }

    /// The publisher's socket was not empty for too long.
    fn is_late(&mut self, key: usize, now: Now) -> bool {
        let slot = &self.slots[key];
        let all = &mut self.waiting.held_back.busy;
        if all.len() > self.slots.len() {
            all.retain(|_, busy| now.mono.0 - busy.held.0 < BUSY_MICROS);
        }
        let busy = all.entry(slot.id).or_insert(Busy { since: now.mono, held: now.mono });
        if now.mono.0 - busy.held.0 >= BUSY_MICROS {
            busy.since = now.mono;
        }
        busy.held = now.mono;
        let is_late = slot.peer.deadline().is_some() && now.mono.0 - busy.since.0 > LATE_MICROS;
        if is_late {
            busy.since = Mono(now.mono.0 - LATE_MICROS + PASSING_EVERY_MICROS);
        }
        is_late
    }

    /// Resumes publishers whose consumers have caught up or are no longer waited for. Returns whether there
    /// were any.
    pub(super) fn release_held_back(&mut self, now: Now) -> bool {
        let moved = self.broker.paces_moved();
        if moved == self.waiting.held_back.seen && !self.waiting.held_back.has_more {
            return false;
        }
        (self.waiting.held_back.seen, self.waiting.held_back.has_more) = (moved, false);
        let (mut at, mut released) = (0, 0);
        while let Some(held) = self.waiting.held_back.list.get(at) {
            if self.broker.keeps_waiting(held.id, &held.wait, now) {
                at += 1;
                continue;
            }
            if released == RELEASED_PER_TURN_MAX || self.has_to_submit_first() {
                self.waiting.held_back.has_more = true;
                break;
            }
            released += 1;
            at += usize::from(!self.release(at, now));
        }
        released > 0
    }

    /// `false`: it has to wait again, and keeps its turn.
    fn release(&mut self, at: usize, now: Now) -> bool {
        let Some(held) = self.waiting.held_back.remove(at) else { return true };
        let Some(key) = self.key(held.id) else { return true };
        self.slots[key].held = false;
        match self.carry_out(key, *held.command, true, now) {
            Ok(executed) => {
                self.resume_reading(held.id, executed, now);
                true
            }
            Err(later) => match later.consumer {
                Some(wait) => {
                    self.slots[key].held = true;
                    self.waiting.held_back.bytes += held.bytes;
                    let wait = held.wait.renewed(&wait);
                    self.waiting.held_back.list.insert(at, Held { command: later.command, wait, ..held });
                    false
                }
                None => {
                    let executed = self.hold(key, later, now);
                    if executed != Executed::Waits {
                        self.resume_reading(held.id, executed, now);
                    }
                    true
                }
            },
        }
    }
}
