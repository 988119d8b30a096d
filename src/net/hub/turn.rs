//! The end of a turn: the broker's effects become bytes.

use tidegate_broker::Effect;
use tidegate_model::api::{ClientCommand, ClientEvent, ConnId};
use tidegate_model::storage::{Batch, PageRequest, StoreEvent};
use tidegate_model::time::Now;

use super::{BATCH_BYTES_HIGH, ENDING_MILLIS_MAX, Hub};
use crate::adapter::{Encoded, Writer};

impl Hub {
    /// A port's command. None is to follow while the broker
    /// [is saturated](tidegate_broker::Broker::is_saturated).
    pub fn command(&mut self, id: ConnId, command: ClientCommand, now: Now) {
        let Some(key) = self.key(id) else { return };
        let slot = &mut self.slots[key];
        if slot.ending {
            return;
        }
        slot.attached = !matches!(command, ClientCommand::Lost | ClientCommand::Disconnect { .. });
        slot.ending = !slot.attached;
        self.broker.handle(id, command, now);
        if self.slots[key].ending {
            self.mark_dirty(key);
        }
        self.bound_effects(now);
    }

    /// Passes an event of the store to the broker.
    pub fn store_event(&mut self, event: StoreEvent, now: Now) {
        self.broker.store_event(event, now);
    }

    /// Subscriptions to `$SYS/` are answered from now on.
    pub fn enable_sys(&mut self) {
        self.broker.enable_sys();
    }

    /// Sends topics of the broker's own and their payloads; see
    /// [`Broker::publish_sys`](tidegate_broker::Broker::publish_sys).
    pub fn publish_sys<'a>(
        &mut self,
        mut values: impl Iterator<Item = (&'a str, &'a str)>,
        to_everybody: bool,
        now: Now,
    ) {
        while !self.broker.publish_sys(&mut values, to_everybody, now) {
            self.write_effects(now);
        }
        self.finish_turn(now);
    }

    /// Ends a turn of commands or store events: effects become bytes, and what waited for room is tried again
    /// if there is any.
    pub fn finish_turn(&mut self, now: Now) {
        if self.broker.observer().has_notices() {
            self.note_notices(now);
        }
        self.carry_out_effects(now);
        if !self.waiting.is_empty() && self.try_waiting(now) {
            self.carry_out_effects(now);
        }
    }

    #[inline]
    pub(super) fn carry_out_effects(&mut self, now: Now) {
        while self.broker.has_effects() || !self.followups.is_empty() || !self.answered.is_empty() {
            self.carry_out_present_effects(now);
        }
    }

    /// They may cause new ones.
    #[inline(never)]
    fn carry_out_present_effects(&mut self, now: Now) {
        self.write_effects(now);
        for (id, command) in std::mem::take(&mut self.followups) {
            self.follow_up(id, command, now);
        }
        for id in std::mem::take(&mut self.answered) {
            self.resume(id, now);
        }
    }

    /// To be called between the commands of one turn.
    #[inline]
    pub(super) fn bound_effects(&mut self, now: Now) {
        if self.broker.has_many_effects() {
            self.write_effects(now);
        }
    }

    /// Writes the broker's effects to the outboxes. It reads no input, so it may run in the middle of a read.
    #[inline(never)]
    pub(super) fn write_effects(&mut self, now: Now) {
        self.broker.take_effects(&mut self.effects);
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            match effect {
                Effect::Load(request) => self.loads.push(request),
                Effect::Client(id, event) => self.deliver(id, event, now),
            }
        }
        self.effects = effects;
    }

    /// Handles the packets that waited for a reply.
    pub(super) fn resume(&mut self, id: ConnId, now: Now) {
        let Some(key) = self.key(id) else { return };
        let slot = &mut self.slots[key];
        if !std::mem::take(&mut slot.blocked) || slot.ending || slot.held {
            return;
        }
        let received = self.traffic.received();
        self.feed_partial(key, now);
        self.note_sent(key, received, now);
        self.note_misbehavior(key, now);
        if !self.slots[key].blocked && !self.slots[key].held {
            self.unblocked.push(id);
        }
    }

    /// Connections that may be read again after [`Turn::Blocked`](super::Turn::Blocked).
    #[inline]
    pub fn take_unblocked(&mut self) -> impl Iterator<Item = ConnId> + '_ {
        self.unblocked.drain(..)
    }

    /// Whether the connection must not be read until [`take_unblocked`](Self::take_unblocked) names it.
    #[must_use]
    pub fn is_blocked(&self, id: ConnId) -> bool {
        self.key(id).map(|key| &self.slots[key]).is_some_and(|slot| slot.must_wait() && !slot.ending)
    }

    /// Stops reading a client whose own requests grow its full outbox further.
    pub(super) fn check_answers(&mut self, key: usize) {
        let (high, full) = self.marks();
        let slot = &mut self.slots[key];
        slot.output_full |= slot.outbox.len() > full + high;
    }

    pub(super) fn deliver(&mut self, id: ConnId, event: ClientEvent, now: Now) {
        let Some(mut key) = self.key(id) else { return };
        let mut branch = 0;
        if let Some((parent, number)) = self.slots[key].peer.parent() {
            let Some(parent) = self.key(parent) else { return };
            (key, branch) = (parent, number);
        }
        let slot = &mut self.slots[key];
        if slot.ending && !slot.peer.is_answered_to_the_end() {
            return;
        }
        match event {
            ClientEvent::Deliver(_) => slot.sent.get_mut().note_delivered(),
            ClientEvent::DeliverRelease { .. } => {}
            ClientEvent::Connected(_) | ClientEvent::Close(_) | ClientEvent::Refused(_) => {
                return self.open_or_close(key, branch, event, now);
            }
            _ => self.note_answered(key),
        }
        if !self.write_event(key, branch, event, now) {
            return self.end_as_lost(key, now);
        }
        self.mark_dirty(key);
        self.check_marks(key, now);
    }

    /// Delivers the event that accepts, refuses or ends a connection, or a branch of it.
    #[cold]
    fn open_or_close(&mut self, key: usize, branch: u32, mut event: ClientEvent, now: Now) {
        let id = self.slots[key].id;
        let opens = matches!(event, ClientEvent::Connected(_));
        if let ClientEvent::Connected(connected) = &mut event {
            connected.authentication_data = self.logins.take_last_message(id);
        }
        self.note_answered(key);
        if !self.write_event(key, branch, event, now) {
            if opens {
                // A client that was never accepted leaves no will.
                self.slots[key].attached = false;
                self.broker.handle(id, ClientCommand::Disconnect { with_will: false, expiry: None }, now);
            }
            return self.end_as_lost(key, now);
        }
        let slot = &mut self.slots[key];
        if opens {
            if let Some(at) = slot.peer.deadline() {
                self.list_deadline(key, at);
            }
        } else if branch == 0 {
            slot.attached = false;
            slot.ending = true;
            self.forget_input(key);
            self.release_reservation(key, now);
            self.forget_waiting(key);
            self.list_deadline(key, now.mono.plus_millis(ENDING_MILLIS_MAX));
        }
        self.mark_dirty(key);
        self.check_marks(key, now);
    }

    /// A connection that waits for a reply is resumed at the end of the turn.
    #[inline]
    fn note_answered(&mut self, key: usize) {
        let slot = &self.slots[key];
        if slot.blocked && self.answered.last() != Some(&slot.id) {
            self.answered.push(slot.id);
        }
    }

    /// Encodes an event into the outbox. `false`: the connection must be closed.
    #[inline(always)]
    fn write_event(&mut self, key: usize, branch: u32, event: ClientEvent, now: Now) -> bool {
        let slot = &mut self.slots[key];
        let before = slot.outbox.len();
        let (outbox, pool, traffic) = (&mut slot.outbox, &mut self.pool, &mut self.traffic);
        let to = Writer { now, calendar: self.broker.calendar(), outbox, pool, traffic };
        let encoded = slot.peer.encode(branch, event, to);
        self.outbox_bytes += (slot.outbox.len() - before) as u64;
        slot.outbox.release_unused(&mut self.pool);
        match encoded {
            Encoded::Done => {}
            Encoded::TooLarge(settle) => self.followups.extend(settle.map(|command| (slot.id, command))),
            Encoded::MustClose => return false,
        }
        self.gather_commands(key);
        self.note_deadline(key);
        true
    }

    /// The high mark of an outbox, and its bound. Once all outboxes together are at their bound, each has a
    /// share of it.
    fn marks(&self) -> (usize, usize) {
        let (high, full) = (self.limits.outbox_high_bytes as usize, self.limits.outbox_bytes_max as usize);
        if self.outbox_bytes <= self.limits.outboxes_bytes_max {
            return (high, full);
        }
        let share = self.limits.outboxes_bytes_max / (2 * self.slots.len().max(1) as u64);
        let share = usize::try_from(share).unwrap_or(usize::MAX);
        (share.min(high), share.min(full))
    }

    #[inline]
    pub(super) fn check_marks(&mut self, key: usize, now: Now) {
        let slot = &self.slots[key];
        if slot.high || slot.output_full || slot.outbox.len() > self.marks().0 {
            self.follow_marks(key, now);
        }
    }

    /// The outbox is above a mark, or it was.
    #[inline(never)]
    fn follow_marks(&mut self, key: usize, now: Now) {
        let (high, full) = self.marks();
        let slot = &mut self.slots[key];
        let waiting = slot.outbox.len();
        if waiting > high {
            if !std::mem::replace(&mut slot.high, true) {
                self.holding_up += 1;
            }
            self.turn_congested |= !slot.slow;
            if waiting > full && !slot.congested {
                slot.congested = true;
                self.broker.set_congested(slot.id, true, now);
                self.congest_branches(key, true, now);
            }
        } else if slot.high && waiting <= high / 2 {
            slot.high = false;
            self.holding_up -= usize::from(!std::mem::take(&mut slot.slow));
            if std::mem::take(&mut slot.congested) {
                self.broker.set_congested(slot.id, false, now);
                self.congest_branches(key, false, now);
            }
        }
        let slot = &mut self.slots[key];
        if slot.output_full && waiting <= full / 2 {
            slot.output_full = false;
            self.unblocked.push(slot.id);
            self.reading_is_paused(now);
        }
    }

    /// Marks all peers above the high mark as slow, so that publishers no longer wait for them.
    pub fn stop_waiting(&mut self) {
        self.slots.iter_mut().filter(|(_, slot)| slot.high).for_each(|(_, slot)| slot.slow = true);
        self.holding_up = 0;
    }

    /// Some peer is above its mark and still given time to drain.
    #[must_use]
    pub fn is_congested(&self) -> bool {
        self.holding_up > 0
    }

    /// Operations for the store, to be submitted before anything is written.
    pub fn take_batch(&mut self, now: Now) -> Option<Batch> {
        self.broker.take_batch(now)
    }

    /// Whether the batches submitted so far have become urgent.
    #[inline]
    pub fn take_hurry(&mut self) -> bool {
        self.broker.take_hurry()
    }

    /// The operations for the store are so many that they should be submitted now, before the round ends.
    #[must_use]
    #[inline]
    pub fn batch_is_large(&self) -> bool {
        self.broker.batch_memory() > BATCH_BYTES_HIGH
    }

    /// Pages to load, to be asked for after the batch was submitted.
    #[inline]
    pub fn take_loads(&mut self) -> impl Iterator<Item = PageRequest> + '_ {
        self.loads.drain(..)
    }
}
