//! Delivery: from a queue to a client's window.

pub(crate) mod acks;
pub(super) mod topic_order;

use tidegate_model::bridge::ledger::Inflow;
use tidegate_model::{
    ClientEvent, ConnId, Delivery, DeliveryOptions, DropCause, Message, Mono, Now, Outflow, Overflow, Qos,
    QueueKey, Seq, SessionKey,
};

use super::Dispatcher;
use super::effects::Effect;
use super::named::dead_letters::{DeadLetterOutcome, DeadLetterReason};
use super::queues::owners::QueueOwnerView;
use super::timers::Timer;
use crate::state::journal::CommitPoint;
use crate::state::queue::cache::{QueueEntry, added_memory, entry_memory};
use crate::state::queue::flow_control::ConsumerState;
use crate::state::queue::left::{LeftMessage, Stage};
use crate::state::queue::overflow::VOLATILE_QUEUE_BYTES_MAX;
use crate::state::queue::{QueueOwner, QueueRef};
use crate::state::session::OutgoingMessage;
use crate::state::session::in_flight::RedeliveryCopy;
use crate::state::session::window::WindowCheck;

/// A queue that is only in memory moves to disk when it exceeds the memory for all queues divided by this
/// number.
const VOLATILE_DIVISOR: usize = 8;

/// Builds a QoS 0 delivery, which the client does not acknowledge.
#[inline(always)]
pub(super) fn qos0_delivery(message: &Message, options: DeliveryOptions) -> Delivery {
    let DeliveryOptions { retain, subscription_ids, .. } = options;
    let message = message.clone();
    let qos = Qos::AtMostOnce;
    Delivery {
        id: None,
        message,
        qos,
        retain,
        duplicate: false,
        subscription_ids,
        consumer: None,
        redeliveries: 0,
    }
}

impl Dispatcher {
    /// Delivers a message with QoS 0 at once, or drops it if the client is offline or congested.
    #[inline]
    pub(crate) fn deliver_unqueued(&mut self, key: SessionKey, message: &Message, options: DeliveryOptions) {
        self.deliver_unqueued_as(key, Inflow::Matched, message, options);
    }

    /// Delivers a message with QoS 0, or drops it if the client is offline, or congested beyond its
    /// reserve. If the client is a bridge, its ledger counts the message under `inflow`.
    pub(super) fn deliver_unqueued_as(
        &mut self,
        key: SessionKey,
        inflow: Inflow,
        message: &Message,
        options: DeliveryOptions,
    ) {
        if self.sessions[key].kind().is_bridge() && self.intercept_unqueued(key, inflow, message, &options) {
            return;
        }

        let session = &mut self.sessions[key];
        let Some(conn) = session.ready().or_else(|| session.take_qos0_reserve(message, &options)) else {
            if session.conn().is_some() {
                self.stats.dropped_congested += 1;
            } else {
                self.stats.dropped_offline += 1;
            }
            return;
        };

        self.stats.delivered[0] += 1;
        self.stats.delivered_bytes += u64::from(message.size());
        if options.subscription_ids.is_some() && session.gets_copies() {
            return self.send_unqueued_copies(key, conn, qos0_delivery(message, options));
        }
        self.send_unqueued(key, conn, qos0_delivery(message, options));
    }

    /// Sends a QoS 0 delivery: now, or after the disk write of the transaction that it belongs to or follows.
    #[inline(always)]
    fn send_unqueued(&mut self, key: SessionKey, conn: ConnId, delivery: Delivery) {
        if let Some(after) = self.journal.atomic_step().or(self.qos0_order.leaves_at()) {
            self.qos0_order.record_delivery();
            return self.send_ordered(key, after, ClientEvent::Deliver(delivery));
        }
        self.effects.push(Effect::Client(conn, ClientEvent::Deliver(delivery)));
    }

    /// Sends a QoS 0 delivery to a client that gets one copy for each matching subscription.
    #[inline(never)]
    fn send_unqueued_copies(&mut self, key: SessionKey, conn: ConnId, mut last: Delivery) {
        for copy in self.sessions[key].further_copies(&mut last) {
            self.send_unqueued(key, conn, copy);
        }
        self.send_unqueued(key, conn, last);
    }

    /// Delivers the newest message of a session's queue at once, if no other is ahead of it and the client
    /// has room. Otherwise the message waits in the queue.
    pub(super) fn offer(&mut self, key: SessionKey, seq: Seq, message: &Message, options: DeliveryOptions) {
        let session = &self.sessions[key];
        let queue = &mut self.queues[session.queue()];
        if let Some(step) = self.journal.atomic_step() {
            queue.joins(seq, step);
        }

        let is_next = queue.cache_len() == 0 && queue.spilled_below(seq) == 0 && seq < session.blocked_from();
        if is_next
            && session.takes(message.size(), self.limits.inflight_bytes_max)
            && session.takes_copies(&options)
            && !self.delays.is_blocked(session.queue())
        {
            queue.pass(seq);
            let queue = QueueRef { key: session.queue(), serial: queue.serial() };
            self.send(
                key,
                OutgoingMessage {
                    queue,
                    seq,
                    message,
                    options,
                    redelivery_copy: None,
                    after: CommitPoint::PAST,
                },
            );
            return;
        }

        let queue = session.queue();
        let online = session.conn().is_some();
        self.keep_or_spill(queue, seq, message, options, online);
    }

    /// Keeps the newest message of a queue in memory if there is room. If not, a stored queue reads it from
    /// disk later, and a memory-only queue moves to disk or drops messages. `online`: a consumer is
    /// connected.
    pub(super) fn keep_or_spill(
        &mut self,
        key: QueueKey,
        seq: Seq,
        message: &Message,
        options: DeliveryOptions,
        online: bool,
    ) {
        let queue = &mut self.queues[key];
        if queue.is_volatile() {
            if self.owners().is_in_memory(&self.queues[key]) {
                self.make_room_in_memory(key, message);
            } else if !self.disk.store_is_full() && self.is_short_of_memory(key, message) {
                // Spill the queue to disk: the consumer of a clean session must lose no message while it is
                // connected.
                self.queues[key].keep(seq, message.clone(), options, &mut self.budget);
                self.spill_queue(key, true);
                return self.flow.give_up(&mut self.queues[key]);
            }

            if !self.make_volatile_room(key, added_memory(message)) {
                let left = self.queues[key].drop_appended(seq, message, &mut self.budget);
                self.exit(key, left);
                return;
            }
        } else {
            // Cache the stored message only if its consumer is online, and no older one must be read from disk first.
            let is_next = online && queue.spilled_below(seq) == 0;
            let cache_memory = queue.cache_memory() + entry_memory(message);
            let stays_in_memory = is_next
                && self.budget.has_room(added_memory(message))
                && cache_memory <= self.flow.cache_max(&self.queues[key], self.owners());
            if !stays_in_memory {
                return;
            }
        }

        debug_assert!(self.budget.has_room(0), "I5: a cache grows only while the budget has room");
        debug_assert!(
            online || self.queues[key].is_volatile(),
            "I9: new messages for an offline consumer's stored queue take no memory"
        );
        self.queues[key].keep(seq, message.clone(), options, &mut self.budget);
        if online {
            let owners = QueueOwnerView::new(&self.sessions, &self.groups);
            self.flow.on_cache_growth(key, &mut self.queues[key], &self.budget, owners);
        }
    }

    /// Whether `message` would take a memory-only queue beyond its share of the memory, or no memory is left
    /// for it.
    pub(super) fn is_short_of_memory(&self, key: QueueKey, message: &Message) -> bool {
        let share =
            (self.budget.bytes_max() / VOLATILE_DIVISOR).max(self.limits.queue_window_bytes_max as usize);
        let queue = &self.queues[key];
        // Exempt an empty cache from the share, since a single message may be larger than that.
        let has_outgrown = queue.cache_len() > 0 && queue.cache_memory() + entry_memory(message) > share;
        has_outgrown || !self.budget.has_volatile_room(added_memory(message))
    }

    /// Frees `memory` bytes for one more message of a memory-only queue, and returns whether that has worked.
    /// Cached messages of stored queues are evicted first. Then the queue drops its oldest messages if its
    /// policy is `drop-head`, and last the largest memory-only queue drops some: one for `memory` topics, or on a
    /// full disk any.
    fn make_volatile_room(&mut self, key: QueueKey, memory: usize) -> bool {
        let queue = &self.queues[key];
        let drops_oldest = queue.overflow() == Overflow::DropHead;
        let is_within_own_limit = queue.bytes() <= VOLATILE_QUEUE_BYTES_MAX;
        if is_within_own_limit && self.budget.has_volatile_room(memory) {
            return true;
        }

        self.reclaim(memory);
        if is_within_own_limit && self.budget.has_volatile_room(memory) {
            return true;
        }

        while drops_oldest && self.drop_oldest(key, DropCause::MemoryFull) {
            let queue = &self.queues[key];
            if queue.bytes() <= VOLATILE_QUEUE_BYTES_MAX && self.budget.has_volatile_room(memory) {
                return true;
            }
        }

        if !is_within_own_limit {
            return false;
        }
        let has_dropped =
            self.reclaim_in_memory() || (self.disk.store_is_full() && self.drop_from_largest(key));
        has_dropped && self.budget.has_volatile_room(memory)
    }

    /// Drops the queue's oldest message that is delayed, or was never sent. Returns `false` if no such message
    /// is in memory.
    pub(super) fn drop_oldest(&mut self, key: QueueKey, cause: DropCause) -> bool {
        self.drop_waiting(key, None, cause)
    }

    /// Drops a waiting message that was never sent: the one numbered `only`, or without `only` the oldest,
    /// which may be a delayed one. If none is in memory, requests more from the store and returns `false`.
    pub(super) fn drop_waiting(&mut self, key: QueueKey, only: Option<Seq>, cause: DropCause) -> bool {
        // Drop the oldest delayed message, unless memory is short: it is not in the cache, so that frees none.
        if only.is_none()
            && cause != DropCause::MemoryFull
            && let Some((seq, _)) = self.view().delayed_in_turn(key, 0)
        {
            return self.discard_delayed(key, seq, Outflow::Dropped(cause));
        }

        let queue = &mut self.queues[key];
        let owner = queue.owner();
        let may_go = |seq| only.is_none_or(|only| only == seq) && self.sessions.may_drop(owner, seq);
        let Some((_, left)) = queue.discard(&mut self.budget, Outflow::Dropped(cause), may_go) else {
            self.request_load(key);
            return false;
        };
        self.exit(key, left);
        true
    }

    /// Removes the waiting message `seq`, which the caller has found expired. It becomes a dead letter if the
    /// queue is defined so.
    pub(super) fn drop_expired(&mut self, key: QueueKey, seq: Seq, now: Now) {
        let queue = self.queues.reference(key);
        let owner = self.queues[key].owner();
        let expired = self.queues[key].discard(&mut self.budget, Outflow::Expired, |other| other == seq);
        let Some((QueueEntry { message, options, .. }, mut left)) = expired else { return };
        let redeliveries = owner.group().map_or(0, |group| self.groups[group].returns(seq));
        let redelivery_copy = RedeliveryCopy::new(message, options, redeliveries);
        if self.enqueue_dead_letter(queue, &redelivery_copy, DeadLetterReason::Expired, now)
            == DeadLetterOutcome::Enqueued
        {
            left = LeftMessage { stage: Stage::DeadLettered, ..left.written() };
        }
        self.exit(key, left);
    }

    /// Delivers waiting messages while the session's client has room for more in flight.
    pub(crate) fn pump_session(&mut self, key: SessionKey, now: Now) {
        let has_older_first = self.sessions[key].has_older_first(&self.queues);
        if self.sessions[key].groups().is_empty() {
            self.pump_own(key, now);
        } else {
            self.pump_in_turn(key, has_older_first, now);
        }
        self.wake_retained(key);
    }

    /// Delivers messages from the session's own queue, in order, until none is left in memory or the next one
    /// has to wait. Then requests more from the store.
    pub(super) fn pump_own(&mut self, key: SessionKey, now: Now) {
        let bytes_max = self.limits.inflight_bytes_max;
        let own_queue = self.sessions[key].queue();
        if self.delays.is_blocked(own_queue) && !self.redeliver_due(key, own_queue, now) {
            return;
        }

        loop {
            let session = &self.sessions[key];
            let queue = &self.queues[own_queue];
            let Some(front) = queue.front() else { break };

            // Send only if the client has room in flight for the message and all its copies. From `blocked_from`
            // on, a bridge's messages wait for older ones that are queued for its other central brokers.
            let may_leave = front.seq < session.blocked_from()
                && session.takes(front.message.size(), bytes_max)
                && session.takes_copies(&front.options);
            if !may_leave {
                break;
            }

            // Drop an expired message, unless its delivery began on an earlier connection and must be completed.
            if self.has_expired(queue, &front.message, &front.options, now.wall)
                && !session.must_complete(front, &self.calendar, now.wall)
            {
                let seq = front.seq;
                self.forget_delivery(own_queue, seq);
                self.drop_expired(own_queue, seq, now);
                continue;
            }

            // Skip a message that no `out` rule of the bridge matches any more. It stays queued, unsent.
            if queue.is_unmatched(front) {
                self.skip_unmatched(own_queue);
                continue;
            }

            // Check the ACL again, since it may have changed since the message was queued.
            if !session.may_receive(&front.message) {
                self.drop_denied_front(key);
                continue;
            }

            let queue = &mut self.queues[own_queue];
            let Some(entry) = queue.hand_out(&mut self.budget) else { break };
            // Delay a transaction's message until that transaction is on disk.
            let after = queue.joined(entry.seq);
            let queue = QueueRef { key: own_queue, serial: queue.serial() };
            let seq = entry.seq;
            let message = &entry.message;
            let options = entry.options;

            // Tell the retained sync that this value is sent again: a restart may have lost the record of its
            // first sending, by which a bridge tracks what its central broker retains.
            if options.retain && self.sessions[key].was_sent(seq) {
                self.with_retained(now, |retained, cx| retained.on_redelivery(key, message.topic(), cx));
            }
            self.send(key, OutgoingMessage { queue, seq, message, options, redelivery_copy: None, after });
        }

        self.refill(own_queue);
        self.on_consumer_progress(own_queue, now);
    }

    /// Opens the window of a client that collects a batch, or sets the timer for the next check.
    pub(crate) fn check_window(&mut self, key: SessionKey, now: Now) {
        let Some(session) = self.sessions.get_mut(key).filter(|session| session.conn().is_some()) else {
            return;
        };
        match session.check_window(now.mono) {
            WindowCheck::Again(at) => return self.timers.set(at, Timer::Window(key)),
            WindowCheck::NotLimiting => return,
            WindowCheck::Opened => {}
        }

        // Stop publishers waiting for a stalled client first, or the opened window would count as its progress.
        let is_awaited = |queue: QueueKey| self.queues[queue].flow.state == ConsumerState::Awaited;
        if self.sessions[key].queues(&self.groups).any(is_awaited) {
            let owners = QueueOwnerView::new(&self.sessions, &self.groups);
            self.flow.give_up_on_stalled(&mut self.queues, owners, now.mono);
        }
        self.pump_session(key, now);
    }

    /// Opens the growing windows of a full `drop-head` queue's consumers, if its messages then fit in flight.
    #[cold]
    pub(super) fn open_windows_for(&mut self, queue: QueueKey, now: Now) {
        let consumers: Vec<SessionKey> = match self.queues[queue].owner() {
            QueueOwner::Session(key) => vec![key],
            QueueOwner::Group(key) => {
                self.groups[key].members().iter().map(|member| member.session).collect()
            }
        };
        for key in consumers {
            if self.sessions[key].open_window_for(self.queues[queue].messages()) {
                self.pump_session(key, now);
            }
        }
    }

    /// Puts a message in flight to a session that has room for it.
    pub(super) fn send(&mut self, key: SessionKey, out: OutgoingMessage<'_>) {
        let message = out.message;
        debug_assert!(
            self.sessions[key].takes(message.size(), self.limits.inflight_bytes_max),
            "I9: a client gets no more than its window allows"
        );
        debug_assert!(
            out.redelivery_copy.is_some()
                || out.options.qos == Qos::ExactlyOnce
                || out.seq < self.sessions[key].blocked_from(),
            "I3: no message of a shard's queue passes its barrier"
        );
        debug_assert!(
            !self.delays.contains(out.queue.key, out.seq),
            "I6: a delayed message is not in flight too"
        );
        if self.reports.has_open_copies() {
            let session = &self.sessions[key];
            self.reports.on_sent((out.queue.key, out.seq), session, self.access.known_user(session));
        }
        let (mut delivery, mut after) = out.put_in_flight(&mut self.sessions[key], &mut self.journal);

        if self.sessions[key].count_in_window() {
            self.timers.set(Mono(0), Timer::Window(key));
        }

        self.stats.delivered[delivery.qos as usize] += 1;
        self.stats.delivered_bytes += u64::from(message.size());
        if delivery.duplicate {
            self.stats.redelivered += 1;
        }

        if self.sessions[key].is_durable_subscription() {
            self.keep_for_nack(key, &delivery);
        }

        // Ask the retained sync, which may clear RETAIN for a bridge, or delay the delivery until a disk write ends.
        if delivery.retain {
            match self.retained.before_send(&self.sessions[key], message, &self.limits) {
                Some(written) => after = after.and(written),
                None => delivery.retain = false,
            }
        }

        let after = after.and(self.journal.atomic_step().unwrap_or(CommitPoint::PAST));
        debug_assert!(
            delivery.qos != Qos::ExactlyOnce
                || !self.sessions[key].is_durable()
                || after.and(self.sessions[key].qos2_stored_at()).is_same(after),
            "I8: a QoS 2 delivery waits until its packet identifier is stored"
        );
        if delivery.subscription_ids.is_some() && self.sessions[key].gets_copies() {
            return self.send_copies(key, after, delivery);
        }
        self.send_ordered(key, after, ClientEvent::Deliver(delivery));
    }

    /// Sends a delivery to a client that gets one copy for each matching subscription, once the writes up to
    /// `after` are on disk.
    #[inline(never)]
    fn send_copies(&mut self, key: SessionKey, after: CommitPoint, mut last: Delivery) {
        for copy in self.sessions[key].further_copies(&mut last) {
            self.send_ordered(key, after, ClientEvent::Deliver(copy));
        }
        self.send_ordered(key, after, ClientEvent::Deliver(last));
    }
}
