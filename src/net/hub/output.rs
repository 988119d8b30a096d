//! What waits to be written, and to whom.

use tidegate_model::api::{ClientEvent, ConnId};
use tidegate_model::message::Message;
use tidegate_model::time::Now;

use super::{Hub, Output};

impl Hub {
    #[inline]
    pub(super) fn mark_dirty(&mut self, key: usize) {
        let slot = &mut self.slots[key];
        if !slot.dirty {
            slot.dirty = true;
            self.dirty.push_back(slot.id);
        }
    }

    /// The next connection with something to write.
    #[inline]
    pub fn next_dirty(&mut self) -> Option<ConnId> {
        while let Some(id) = self.dirty.pop_front() {
            if let Some(key) = self.key(id) {
                self.slots[key].dirty = false;
                return Some(id);
            }
        }
        None
    }

    /// Connections with something to write.
    #[must_use]
    #[inline]
    pub fn dirty_len(&self) -> usize {
        self.dirty.len()
    }

    /// Lists the connection as dirty again, after a write that was blocked.
    pub fn touch(&mut self, id: ConnId) {
        if let Some(key) = self.key(id) {
            self.mark_dirty(key);
        }
    }

    /// Its socket is gone in both directions.
    pub fn abandon(&mut self, id: ConnId, now: Now) {
        if let Some(key) = self.key(id).filter(|key| !self.slots[*key].ending) {
            self.end_as_lost(key, now);
        }
        self.write_failed(id, now);
    }

    /// A write has failed, and so will all that follow. What waits to be written is dropped, and nothing is
    /// settled by it. The connection ends when its input does: a DISCONNECT may be waiting there.
    pub fn write_failed(&mut self, id: ConnId, now: Now) {
        let Some(key) = self.key(id) else { return };
        let slot = &mut self.slots[key];
        self.outbox_bytes -= slot.outbox.len() as u64;
        slot.outbox.clear(&mut self.pool);
        self.check_marks(key, now);
    }

    /// Something is to be written, or to be handed to the store.
    #[must_use]
    #[inline]
    pub fn has_work(&self) -> bool {
        !self.dirty.is_empty()
            || !self.loads.is_empty()
            || self.broker.has_batch()
            || self.waiting.has_untried() && !self.broker.is_saturated()
    }

    /// What to write to a connection; `None` when nothing waits.
    #[must_use]
    pub fn output(&self, id: ConnId) -> Option<Output<'_>> {
        let slot = &self.slots[self.key(id)?];
        if slot.outbox.is_empty() {
            return None;
        }
        if let Some(bytes) = slot.outbox.single() {
            return Some(Output::Single(bytes));
        }
        Some(Output::Many(slot.outbox.slices()))
    }

    /// The next event for a port.
    pub fn next_port_event(&mut self, id: ConnId) -> Option<ClientEvent> {
        let key = self.key(id)?;
        self.slots[key].peer.next_event()
    }

    /// Counts a QoS 0 message that a link had no room for.
    pub fn count_port_drop(&mut self, id: ConnId, message: &Message) {
        self.broker.count_undelivered(id, message);
    }

    /// `n` bytes went out.
    pub fn wrote(&mut self, id: ConnId, n: usize, now: Now) {
        let Some(key) = self.key(id) else { return };
        let slot = &mut self.slots[key];
        slot.outbox.advance(n, &mut self.pool);
        slot.peer.wrote(n);
        self.outbox_bytes -= n as u64;
        self.traffic.bytes_out += n as u64;
        self.gather_commands(key);
        self.check_marks(key, now);
    }

    /// The connection ends and all its bytes went out: close the socket.
    #[must_use]
    #[inline]
    pub fn is_finished(&self, id: ConnId) -> bool {
        self.key(id).is_none_or(|key| self.slots[key].ending && self.slots[key].outbox.is_empty())
    }

    /// The connection ends, whether its bytes went out or not.
    #[must_use]
    pub fn is_ending(&self, id: ConnId) -> bool {
        self.key(id).is_none_or(|key| self.slots[key].ending)
    }
}
