//! When a connection stops being read, and when it is resumed: [blocked](super::blocked) commands and
//! [paused](super::paused) connections. A connection is `blocked` exactly as long as it is in one of the two.
//!
//! A disk that stalls blocks only the clients that feed the store. Once half of the store's queue is full,
//! a command that would add messages to it waits like one that finds no room. Everybody else is served:
//! pings, logins, acknowledgements and messages that are not stored. The other half of the queue is for the
//! little that they write, and for messages that find no memory to wait in. Only when that is full too does
//! the driver stop reading altogether.

use std::collections::BTreeSet;

use tidegate_broker::DeferredCommand;
use tidegate_model::{ClientCommand, ConnId, Now};

use super::Hub;
use super::blocked::{WaitReason, memory};
use super::busy::PASSING_MICROS;
use super::connections::ConnectionState;
use super::deadlines::GRACE_MILLIS;
use super::input::ExecuteOutcome;

/// The most connections that one turn resumes, for each reason to wait. Their buffered input is handled too.
const RESUMED_PER_TURN_MAX: usize = 64;

/// Why the hub does not read a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadPauseReason {
    /// Its last message has found a queue or the disk full.
    Room,
    /// A consumer of its last message has to catch up.
    Consumer,
    /// The store has to catch up.
    Store,
    /// Its next packet is large, and the read buffers have no room for it.
    ReadBuffers,
}

/// The result of retrying a blocked command.
#[derive(PartialEq, Eq)]
enum Retried {
    /// The command waits for the same reason as before, and keeps its position.
    Stays,
    /// The command waits for another reason now.
    Moved,
    Done,
}

impl Hub {
    /// Connections that are not read because their last command waits for room.
    pub fn waiting_for_room(&self) -> usize {
        self.blocked.for_room()
    }

    /// Why the connection is not read. `None`: it is read, or waits only for its turn or its own peer.
    pub fn waits_for(&self, id: ConnId) -> Option<ReadPauseReason> {
        let slot = self.slots.get(self.slots.carrier(id))?;
        if !slot.blocked {
            return slot.input.awaits_reservation().then_some(ReadPauseReason::ReadBuffers);
        }
        Some(match self.blocked.reason_of(slot.id) {
            Some(WaitReason::Consumer(_)) => ReadPauseReason::Consumer,
            Some(WaitReason::Room { .. }) if !self.store_is_behind => ReadPauseReason::Room,
            Some(WaitReason::Room { .. }) | None => ReadPauseReason::Store,
        })
    }

    /// Whether the command must wait, given that the store is behind.
    #[cold]
    #[inline(never)]
    pub(super) fn waits_for_store(&mut self, command: &ClientCommand) -> bool {
        let waits =
            !self.read_order.exceeds_share(self.small_packet_bytes()) && self.broker.feeds_store(command);
        if waits {
            // Request a commit at once, because the client now waits for the store.
            self.broker.write_at_once();
        }
        waits
    }

    /// Blocks a command that cannot run yet. If there is no memory to keep it, the command does not wait for
    /// its consumer, whose queue spills to disk if it must; and it is rejected if it finds no room.
    pub(super) fn block(&mut self, key: usize, later: DeferredCommand, now: Now) -> ExecuteOutcome {
        let DeferredCommand { mut command, consumer } = later;
        if let Some(mut wait) = consumer {
            let slot = &mut self.slots[key];
            // Mark a connection with branches as owing acks, since theirs wait behind this command too.
            wait.owes = slot.peer.stomp().is_some_and(|adapter| !adapter.branches().is_empty());
            // Charge nothing for a large packet, whose reservation accounts for it already.
            let bytes = if slot.input.has_reservation() { 0 } else { memory(&command) };
            let is_late = self.busy.record_block(slot.id, slot.peer.deadline().is_some(), now.mono);
            let reason = WaitReason::Consumer(wait);
            if !is_late && self.blocked.fits(&reason, bytes, self.buffers.bytes()) {
                self.add_blocked(key, command, bytes, reason, now);
                return ExecuteOutcome::Waits;
            }
            self.broker.let_through(slot.id, if is_late { PASSING_MICROS } else { 1 }, now);
            match self.carry_out(key, *command, true, now) {
                Ok(executed) => return executed,
                Err(later) => command = later.command,
            }
        }
        let bytes = memory(&command);
        let millis = self.limits.publisher_wait_millis_max;
        let reason = WaitReason::Room { until: now.mono.plus_millis(millis.into()) };
        if millis == 0 || !self.blocked.fits(&reason, bytes, self.buffers.bytes()) {
            return self.carry_out(key, *command, false, now).unwrap_or(ExecuteOutcome::Continue);
        }
        self.add_blocked(key, command, bytes, reason, now);
        if !self.store_is_behind {
            self.traffic.waited_for_room += 1;
        }
        ExecuteOutcome::Waits
    }

    fn add_blocked(
        &mut self,
        key: usize,
        command: Box<ClientCommand>,
        bytes: u64,
        reason: WaitReason,
        now: Now,
    ) {
        debug_assert!(!self.slots[key].blocked, "a connection has one blocked command or one pause");
        self.slots[key].blocked = true;
        self.buffers.on_blocked(&mut self.slots, key, memory(&command), &reason, now.mono);
        self.blocked.add(self.slots[key].id, command, bytes, reason, self.broker.room_made());
    }

    /// Pauses the connection at `key` if it, or one of its branches, is the `cause` that has added an ack
    /// above the high mark. Returns whether it was paused.
    #[cold]
    #[inline(never)]
    pub(super) fn pause_for_pending_acks(&mut self, key: usize, cause: ConnId) -> bool {
        let slot = &self.slots[key];
        // Pause only if there is memory to buffer the rest of the read, or the waiting acks are at their limit.
        let has_room =
            !self.read_order.exceeds_share(self.small_packet_bytes()) || self.pending_acks_are_full();
        let is_cause = self.slots.carrier(cause) == slot.id;
        let pauses = is_cause && !slot.ending && has_room && self.broker.has_many_pending_acks();
        if pauses {
            self.pause(key);
        }
        pauses
    }

    /// Stops handling the connection's input until the store catches up, and asks for a commit at once.
    #[cold]
    #[inline(never)]
    pub(super) fn pause(&mut self, key: usize) {
        let slot = &mut self.slots[key];
        debug_assert!(!slot.blocked, "a connection has one blocked command or one pause");
        slot.blocked = true;
        slot.input.expect(0);
        self.paused.add(slot.id, self.broker.write_at_once());
    }

    /// Resumes the connections that need not wait any longer. Returns whether there were any.
    pub(super) fn resume_waiting(&mut self, now: Now) -> bool {
        let kept = self.small_packet_bytes();
        self.read_order.admit(&mut self.slots, kept, self.blocked.for_consumers() > 0, now.mono);
        let released = self.retry_for_consumers(now);
        let found_room = self.blocked.for_room() > 0 && self.retry_for_room(now);
        let resumed = !self.paused.is_empty() && self.resume_paused(now);
        let has_passed = self.buffers.may_pass_parked() && !self.store_is_behind && self.pass_parked(now);
        released || found_room || resumed || has_passed
    }

    /// Lets large packets in that wait behind messages without room, unless they would wait for the same room.
    /// One of them may be the result that a worker sends before it acknowledges its job.
    #[inline(never)]
    fn pass_parked(&mut self, now: Now) -> bool {
        let mut topics = BTreeSet::new();
        let mut full_queues = BTreeSet::new();
        for message in self.blocked.messages_for_room() {
            if topics.insert(message.topic()) {
                full_queues.extend(self.broker.queues_without_room(message));
            }
        }

        let would_park = |slot: &ConnectionState| {
            let Some(topic) = slot.peer.announced_topic(slot.input.bytes()) else { return false };
            topics.contains(&*topic)
                || self.broker.queues_of_topic(&topic).iter().any(|key| full_queues.contains(key))
        };
        self.buffers.grant_past_parked(&mut self.slots, would_park, now.mono)
    }

    /// Retries commands whose consumers have caught up or are no longer waited for.
    fn retry_for_consumers(&mut self, now: Now) -> bool {
        if !self.blocked.record_progress(self.broker.flow_control_changes()) {
            return false;
        }
        let mut nth = 0;
        let mut released = 0;
        while let Some((at, id, wait)) = self.blocked.for_consumer(nth) {
            if self.broker.keeps_waiting(id, wait, now) {
                nth += 1;
            } else if released == RESUMED_PER_TURN_MAX || self.has_to_submit_first() {
                self.blocked.postpone();
                break;
            } else {
                released += 1;
                if self.retry(at, true, now) == Retried::Stays {
                    nth += 1;
                }
            }
        }
        released > 0
    }

    fn retry_for_room(&mut self, now: Now) -> bool {
        self.blocked.on_room_made(self.broker.room_made());
        let mut any_done = false;
        for _ in 0..RESUMED_PER_TURN_MAX {
            if !self.blocked.has_untried_for_room() || self.has_to_submit_first() {
                break;
            }
            let at = self.blocked.next_for_room();
            if self.retry(at, true, now) == Retried::Done {
                any_done = true;
            }
        }
        any_done
    }

    /// Rejects commands that have waited for room too long. No wait ends while the broker is saturated.
    pub(super) fn reject_overdue(&mut self, now: Now) {
        while self.blocked.next_timeout().is_some_and(|at| at <= now.mono) && !self.broker.is_saturated() {
            self.retry(0, false, now);
        }
    }

    fn retry(&mut self, at: usize, may_wait: bool, now: Now) -> Retried {
        let (id, command) = self.blocked.take(at);
        let Some(key) = self.slots.key(id) else {
            self.blocked.give_up_place(at);
            return Retried::Done;
        };
        self.slots[key].blocked = false;
        let executed = match self.carry_out(key, command, may_wait, now) {
            Err(later) if may_wait => match self.blocked.put_back(at, later) {
                Some(later) => self.block(key, later, now),
                None => {
                    self.slots[key].blocked = true;
                    return Retried::Stays;
                }
            },
            done => {
                self.blocked.give_up_place(at);
                done.unwrap_or(ExecuteOutcome::Continue)
            }
        };
        if executed == ExecuteOutcome::Waits {
            return Retried::Moved;
        }
        self.resume_reading(id, executed, now);
        Retried::Done
    }

    /// Resumes the connections whose pause is over, in order.
    #[inline(never)]
    fn resume_paused(&mut self, now: Now) -> bool {
        self.paused.set_has_more(false);
        let mut resumed = 0;
        while let Some(durable) = self.paused.first()
            && !self.pending_acks_are_full()
            && (!self.broker.has_many_pending_acks() || self.broker.is_written(durable))
        {
            if resumed == RESUMED_PER_TURN_MAX || self.has_to_submit_first() {
                self.paused.set_has_more(true);
                break;
            }
            if let Some(slot) = self.paused.take_first().and_then(|id| self.slots.get_mut(id)) {
                slot.blocked = false;
                let id = slot.id;
                self.resume_reading(id, ExecuteOutcome::Continue, now);
            }
            resumed += 1;
        }
        resumed > 0
    }

    /// Whether the current batch must be submitted, or the store must catch up, before another connection is
    /// resumed.
    fn has_to_submit_first(&mut self) -> bool {
        let is_large = self.batch_is_large() || self.broker.is_saturated();
        if is_large {
            // End the batch's hold, which would otherwise also delay the connections that wait here.
            self.broker.write_at_once();
        }
        is_large
    }

    /// Handles the input of a connection that is no longer blocked.
    fn resume_reading(&mut self, id: ConnId, executed: ExecuteOutcome, now: Now) {
        self.buffers.on_released();
        self.bound_effects(now);
        let Some(key) = self.slots.key(id) else { return };
        // Restart the client's silence timer, since the packets that it sent meanwhile are still unread.
        let slot = &mut self.slots[key];
        let goes_on = !slot.ending;
        let times_out = slot.peer.deadline().is_some();
        slot.peer.heard(now);
        if goes_on && times_out && !slot.peer.keeps_time() {
            self.deadlines.set(&mut self.slots, key, now.mono.plus_millis(GRACE_MILLIS));
        }
        if executed == ExecuteOutcome::Continue && goes_on && !self.slots[key].awaits_reply {
            self.handle_buffered(key, now);
            self.record_misbehavior(key, now);
        }
        let Some(key) = self.slots.key(id) else { return };
        // Release or renew the reservation that a large packet has kept while its command waited.
        self.buffers.update_reservation(&mut self.slots, key, &mut self.traffic, now.mono);
        if !self.slots[key].must_wait() {
            self.slots.unblock(id);
        }
    }

    /// Discards the blocked command or the pause of a connection that ends.
    pub(super) fn forget_waiting(&mut self, key: usize) {
        let slot = &mut self.slots[key];
        self.busy.forget(slot.id);
        if std::mem::take(&mut slot.blocked) {
            self.paused.forget(slot.id);
            self.blocked.forget(slot.id);
            self.buffers.on_released();
        }
    }
}
