//! Closing connections.

use tidegate_model::api::{ClientCommand, ClientEvent, CloseReason, ConnId};
use tidegate_model::time::Now;

use super::{ENDING_MILLIS_MAX, Hub};

impl Hub {
    /// The peer closed its side, or the socket failed.
    pub fn lost(&mut self, id: ConnId, now: Now) {
        if let Some(key) = self.key(id)
            && !self.half_closed(key, now)
        {
            self.note_early_end(key, now);
            self.end_as_lost(key, now);
            self.finish_turn(now);
        }
    }

    /// Stops reading the connection, and tells the broker that it is lost.
    pub(super) fn end_as_lost(&mut self, key: usize, now: Now) {
        self.forget_input(key);
        self.release_reservation(key, now);
        self.end_branches(key, now);
        self.forget_waiting(key);
        self.forget_login(self.slots[key].id);
        let slot = &mut self.slots[key];
        slot.ending = true;
        let (id, attached) = (slot.id, std::mem::take(&mut slot.attached));
        self.list_deadline(key, now.mono.plus_millis(ENDING_MILLIS_MAX));
        self.mark_dirty(key);
        if attached {
            self.broker.handle(id, ClientCommand::Lost, now);
        }
    }

    pub(super) fn close_with(&mut self, key: usize, reason: CloseReason, now: Now) {
        let id = self.slots[key].id;
        self.deliver(id, ClientEvent::Close(reason), now);
        if let Some(key) = self.key(id) {
            self.slots[key].attached = true;
            self.end_as_lost(key, now);
        }
    }

    /// The socket is closed: the connection is forgotten.
    pub fn closed(&mut self, id: ConnId, now: Now) {
        let Some(key) = self.key(id) else { return };
        self.end_branches(key, now);
        self.forget_waiting(key);
        self.forget_login(id);
        self.release_reservation(key, now);
        self.was_read(id);
        let mut slot = self.slots.remove(key);
        self.traffic.closed += 1;
        self.outbox_bytes -= slot.outbox.len() as u64;
        self.read_bytes -= slot.partial.capacity() as u64;
        self.holding_up -= usize::from(slot.high && !slot.slow);
        slot.outbox.clear(&mut self.pool);
        if slot.attached {
            self.broker.handle(id, ClientCommand::Lost, now);
            self.finish_turn(now);
        }
    }
}
