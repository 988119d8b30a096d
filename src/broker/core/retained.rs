//! Where [`RetainedMessages`] meets the queues: it appends retained messages to those of new subscriptions, a slice at a
//! time, and to those of bridges whose central broker may lack them.
//!
//! A subscription to a hundred thousand retained topics must neither stop the broker nor fill a client's
//! outbox: slices come one per turn, and a session whose queue already holds a backlog or is half full, or
//! whose connection is slow, waits.

use std::sync::Arc;

use tidegate_model::api::ReplayKind;
use tidegate_model::bridge::ledger::Inflow;
use tidegate_model::bridge::mark::DeliveryMark;
use tidegate_model::message::BadRecord;
use tidegate_model::storage::EnqueueTargets;
use tidegate_model::{DeliveryOptions, Message, Now, Qos, SessionKey};

use super::Dispatcher;
use super::deliver::topic_order;
use super::publish::PlannedCopy;
use super::publish::rejection::PublishRejection;
use super::subscriptions::access::has_unsafe_character;
use crate::state::demand::TableGrowth;
use crate::state::origin::MessageOrigin;
use crate::state::retained::{
    ReplayDecision, ResendOutcome, RetainOutcome, RetainPolicy, RetainedContext, RetainedMessages,
    RetainedSlice, ValueToResend,
};
use crate::state::router::{RuleIndex, Sink};
use crate::state::session::RetainedJob;
use crate::state::session::queues::SessionQueues;
use crate::state::topics::is_sys;

/// The most retained messages that a new subscription gets before other sessions have their turn.
const SLICE_MESSAGES_MAX: usize = 128;
/// The bytes of retained messages after which a new subscription's turn ends. One message is always sent.
const SLICE_BYTES_MAX: u64 = 64 << 10;
/// The most portions of retained messages that one call sends to new subscriptions, for all sessions
/// together.
const SLICES_PER_TURN_MAX: usize = 8;
/// While a session's queue has this many messages to send, its new subscriptions get no further retained
/// messages.
const BACKLOG_MESSAGES_MAX: u64 = 1024;

impl Dispatcher {
    /// Runs `call` with the retained messages, and lends them the dispatcher's tables.
    #[inline]
    pub(crate) fn with_retained<T>(
        &mut self,
        now: Now,
        call: impl FnOnce(&mut RetainedMessages, &mut RetainedContext<'_>) -> T,
    ) -> T {
        let has_free_commit = self.ack_delay.has_free_commit(now.mono);
        let Self { retained, placements, sessions, groups, queues, limits, calendar, journal, .. } = self;
        let queues = SessionQueues { sessions, groups, queues };
        call(
            retained,
            &mut RetainedContext { placements, queues, limits, calendar, journal, has_free_commit, now },
        )
    }

    /// Loads a stored retained message, and counts one that the limits leave no room for.
    pub(crate) fn restore_retained(&mut self, row: &[u8], now: Now) -> Result<(), BadRecord> {
        if !self.retained.restore_message(row, now)? {
            self.stats.retained_rejected += 1;
            self.stats.retained_unloaded += 1;
        }
        Ok(())
    }

    /// Reserves the room that committed transactions still need, in place of the earlier reservation.
    pub(crate) fn reserve_retained(&mut self, needs: impl IntoIterator<Item = TableGrowth>) {
        self.retained.reserve(needs);
    }

    /// Plans to send the session the retained messages that match `filter`.
    pub(crate) fn plan_retained(&mut self, key: SessionKey, filter: &str, qos: Qos, ids: Option<Arc<[u32]>>) {
        self.sessions[key].plan_retained(RetainedJob { filter: filter.into(), after: None, qos, ids });
    }

    /// Whether the limits allow the message to be retained, however full the disk is.
    pub(crate) fn fits_retained_limits(&mut self, message: &Message) -> bool {
        let is_stored =
            message.retain() && !is_sys(message.topic()) && !self.storage_of(message.topic()).in_memory;
        self.retained.fits(message, is_stored)
    }

    /// Sets or deletes the retained value of a message with RETAIN, and counts that. After an error nothing has
    /// changed.
    pub(crate) fn retain(
        &mut self,
        message: &Message,
        rule_index: RuleIndex,
        origin: MessageOrigin<'_>,
        now: Now,
    ) -> Result<RetainOutcome, PublishRejection> {
        let is_deletion = message.payload().is_empty();
        if is_deletion && let Some(key) = origin.publisher() {
            self.send_before_deletion(key, message.topic(), now);
        }

        let policy = self.retained_policy(message, rule_index, now);
        let result = self.with_retained(now, |retained, cx| retained.publish(message, origin, policy, cx));
        self.stats.retained_rejected += u64::from(result.is_err());
        let retention = result.map_err(PublishRejection::Retained)?;

        if retention.lacks_room {
            self.count_not_retained(message, origin);
        } else if policy.is_stored && !is_deletion {
            self.stats.retained_stored += 1;
        }
        Ok(retention)
    }

    /// Tells the retained messages which queues a message with RETAIN has joined by its `plan`.
    #[inline(never)]
    pub(super) fn on_retained_queued(
        &mut self,
        message: &Message,
        origin: MessageOrigin<'_>,
        plan: &[PlannedCopy],
        now: Now,
    ) {
        self.with_retained(now, |retained, cx| {
            let groups = cx.queues.groups;
            let joined =
                plan.iter().filter(|planned| planned.joined()).filter_map(|planned| match planned.sink {
                    Sink::Session(key) => Some(key),
                    Sink::Group(group) => Some(groups[group].members().first()?.session),
                });
            retained.on_queued(message, origin, joined, cx);
        });
    }

    /// What to publish for a retained message that the session `bridge` has got in response to a SUBSCRIBE.
    pub(crate) fn admit_copy(
        &mut self,
        bridge: SessionKey,
        copy: &Message,
        kind: ReplayKind,
        now: Now,
    ) -> Option<Message> {
        let (_, rule_index) = self.router.route_and_rule(copy.topic());
        let policy = self.retained_policy(copy, rule_index, now);
        match self.with_retained(now, |retained, cx| retained.admit_copy(bridge, copy, kind, policy, cx)) {
            ReplayDecision::Skip => None,
            ReplayDecision::NoRoom(copy) => {
                self.count_not_retained(&copy, MessageOrigin::Bridge(bridge));
                None
            }
            ReplayDecision::RetainOnly(copy) => {
                self.retain_delivered(bridge, &copy, now).is_err().then_some(copy)
            }
            ReplayDecision::Publish(copy) => Some(copy),
        }
    }

    /// Retains a copy whose original was delivered without being retained. Only clean sessions get it again:
    /// they may have subscribed since, and get retained messages at each connection anyway.
    #[cold]
    fn retain_delivered(
        &mut self,
        bridge: SessionKey,
        copy: &Message,
        now: Now,
    ) -> Result<(), PublishRejection> {
        let origin = MessageOrigin::Bridge(bridge);
        let (routes, rule_index) = self.router.route_and_rule(copy.topic());
        self.retain(copy, rule_index, origin, now)?;
        self.on_retained_queued(copy, origin, &[], now);

        for route in routes.iter() {
            if let Sink::Session(key) = route.sink
                && !self.sessions[key].is_durable()
                && self.sessions[key].asks_for_retained(copy.topic())
                && let Some(grant) = self.planner().grant_for(key, route, copy, Some(bridge))
            {
                self.send_retained(key, copy, grant.qos, grant.subscription_ids.clone(), now);
            }
        }

        Ok(())
    }

    pub(super) fn retained_policy(&self, message: &Message, rule_index: RuleIndex, now: Now) -> RetainPolicy {
        RetainPolicy {
            is_stored: !is_sys(message.topic()) && !self.classes.storage(rule_index).in_memory,
            ack_policy: self.classes.ack_policy(rule_index, now.mono),
            store_is_full: self.disk.store_is_full(),
        }
    }

    #[cold]
    fn count_not_retained(&mut self, message: &Message, origin: MessageOrigin<'_>) {
        self.stats.retained_rejected += 1;
        if let MessageOrigin::Client(key) | MessageOrigin::Bridge(key) = origin {
            self.record_any_rejection(key, message.topic(), |view| view.why_not_retained(message));
        }
    }

    /// Schedules more retained messages for the session's new subscriptions, if some are outstanding and the
    /// session has room.
    #[inline(always)]
    pub(crate) fn wake_retained(&mut self, key: SessionKey) {
        if !self.sessions[key].retained_jobs().is_empty() {
            self.queue_retained_slice(key);
        }
    }

    #[inline(never)]
    fn queue_retained_slice(&mut self, key: SessionKey) {
        if !self.sessions[key].awaits_retained_turn()
            && takes_slice(self.session_queues(), key, self.disk.store_is_full())
        {
            self.sessions[key].await_retained_turn();
            self.retained.request_turn(key);
        }
    }

    /// Expires, resends and sends the retained messages that are due. Only this ends the pause of new
    /// subscriptions for a commit, so that the publishers that have waited for the same commit come first.
    pub(crate) fn tick_retained(&mut self, now: Now) {
        self.stats.retained_expired += self.with_retained(now, RetainedMessages::expire);
        self.resend_retained(now);
        self.retained.resume_turns(&self.journal);
        self.run_retained(now);
    }

    /// Sends a bounded number of retained messages to new subscriptions. The sessions take turns.
    pub(crate) fn run_retained(&mut self, now: Now) {
        for _ in 0..SLICES_PER_TURN_MAX {
            // Stop while the store's queue is over its limit: each persistent subscriber adds its own copies to
            // it, and meanwhile the gateway reads from no client.
            if self.is_saturated() {
                return;
            }
            let tables =
                SessionQueues { sessions: &self.sessions, groups: &self.groups, queues: &self.queues };
            let needs_disk =
                |key| tables.sessions.get(key).is_some() && is_stored(tables, key, slice_qos(tables, key));
            let Some(key) = self.retained.next_turn(needs_disk) else { return };
            let Some(session) = self.sessions.get_mut(key) else { continue };

            let bytes_before = self.journal.memory();
            if session.take_retained_turn()
                && takes_slice(self.session_queues(), key, self.disk.store_is_full())
                && self.send_slice(key, now)
            {
                self.wake_retained(key);
            }
            let stored_bytes = self.journal.memory().saturating_sub(bytes_before);
            self.retained.end_turn(stored_bytes as u64, &mut self.journal);
        }
    }

    /// Sends the next portion of retained messages to a new subscription of the session. Returns `false` if
    /// the client must acknowledge some before more can follow.
    fn send_slice(&mut self, key: SessionKey, now: Now) -> bool {
        let Some(mut job) = self.sessions[key].take_retained_job() else { return true };
        let messages_max = slice_messages_max(self.session_queues(), key, job.qos).max(1);
        let RetainedSlice { messages, mut resume } =
            self.retained.matching_after(&job.filter, job.after.as_deref(), messages_max);
        let mut bytes = 0;
        let mut has_room = true;
        for (at, message) in messages.iter().enumerate() {
            if !self.is_due_to(key, &job, message, now) {
                continue;
            }
            has_room = self.send_retained(key, message, job.qos, job.ids.clone(), now);
            if !has_room {
                // Resume after the previous topic, so that this message is tried again.
                resume = if at > 0 { Some(messages[at - 1].topic().into()) } else { job.after.take() };
                break;
            }
            bytes += u64::from(message.size());
            if bytes >= SLICE_BYTES_MAX && at + 1 < messages.len() {
                resume = Some(message.topic().into());
                break;
            }
        }
        if resume.is_some() || !has_room {
            job.after = resume;
            self.sessions[key].suspend_retained_job(job);
        } else {
            self.sessions[key].finish_retained_job();
        }
        has_room
    }

    /// Sends the value that a client is about to delete, if a new subscription of its own still waits for it. A
    /// battery device subscribes to its retained command and clears it at once, without waiting for the SUBACK.
    #[cold]
    fn send_before_deletion(&mut self, key: SessionKey, name: &str, now: Now) {
        let session = &self.sessions[key];
        let waits = |job: &&RetainedJob| RetainedMessages::is_pending(job, name);
        let Some(job) = session.retained_jobs().iter().find(waits) else { return };
        let Some(value) = self.retained.get(name).cloned() else { return };

        let lacks_disk = self.disk.store_is_full() && is_stored(self.session_queues(), key, job.qos);
        if session.kind().is_client() && !lacks_disk && self.is_due_to(key, job, &value, now) {
            self.send_retained(key, &value, job.qos, job.ids.clone(), now);
        }
    }

    /// Whether a new subscription gets a retained `message` that its filter matches.
    ///
    /// Clients of libmosquitto disconnect at a topic with a control character, and would do so again at each
    /// subscription. So a client gets such a topic only if its filter has such a character too.
    #[inline]
    fn is_due_to(&self, key: SessionKey, job: &RetainedJob, message: &Message, now: Now) -> bool {
        let may_disconnect = has_unsafe_character(message.topic())
            && !has_unsafe_character(&job.filter)
            && self.sessions[key].kind().is_client();
        !may_disconnect && !message.is_expired(&self.calendar, now.wall)
    }

    /// Sends one retained message to a new subscription. Returns `false` if the client's queue is half full:
    /// the other half is kept for new messages.
    fn send_retained(
        &mut self,
        key: SessionKey,
        message: &Message,
        granted: Qos,
        subscription_ids: Option<Arc<[u32]>>,
        now: Now,
    ) -> bool {
        if self.router.excludes(key, message.topic()) {
            return true;
        }
        // Treat the value as not of high priority, so that only one of a bridge's queues with this filter gets it.
        if !self.planner().may_deliver_as(key, message, || false) {
            return true;
        }
        // Skip a value from before such topics were rejected: it would disconnect the client at each subscription.
        if self.access.rejects_characters_of(message.topic()) {
            return true;
        }
        let sys = is_sys(message.topic());
        let is_kept = message.qos() == Qos::AtMostOnce && self.sessions[key].keeps_qos0(message.topic());
        let published = if is_kept { Qos::AtLeastOnce } else { message.qos() };
        let qos = if sys { Qos::AtMostOnce } else { granted.min(published) };
        let options = DeliveryOptions { qos, retain: true, subscription_ids };
        if qos == Qos::AtMostOnce {
            topic_order::send_older(self, Sink::Session(key), message, now);
            self.deliver_unqueued_as(key, Inflow::RetainedResent, message, options);
            return true;
        }
        self.enqueue_retained(key, message, options, now)
    }

    /// Adds a retained value to the queue that newer values of its topic join, so that none of them overtakes
    /// it. Returns `false` if that queue is half full.
    fn enqueue_retained(
        &mut self,
        key: SessionKey,
        message: &Message,
        mut options: DeliveryOptions,
        now: Now,
    ) -> bool {
        let mut storage = self.storage_of(message.topic());
        storage.in_memory |= is_sys(message.topic());
        if storage.in_memory {
            self.make_memory_queue(key);
            options.qos = Qos::AtLeastOnce;
        }
        let (sink, queue) = self.owners().queue_of(Sink::Session(key), storage);
        if !self.queues[queue].has_room_to_spare(2, message.size()) {
            return false;
        }
        let verdict = self.planner().verdict_by_limits(queue, message.size());
        if !self.admit(queue, verdict, message) {
            return true;
        }
        self.exempt_from_age_max(key, &mut options);
        let mut targets = EnqueueTargets::new();
        let seq = self.append(queue, Inflow::RetainedResent, message, &options, &mut targets);
        if !targets.is_empty() {
            self.journal.enqueue(message.clone(), targets);
        }
        match sink {
            Sink::Group(group) => self.offer_group(group, seq, message, options, now),
            Sink::Session(key) => self.offer(key, seq, message, options),
        }
        self.plan_pass_by_age(queue, message, now);
        true
    }

    /// Puts retained values that a central broker may lack into its bridge's queue, if a resend is due.
    fn resend_retained(&mut self, now: Now) {
        let store_is_full = self.disk.store_is_full();
        let Some(mut round) =
            self.with_retained(now, |retained, cx| retained.start_resend(store_is_full, cx))
        else {
            return;
        };
        while let Some(resend) = self.with_retained(now, |retained, cx| retained.poll_resend(&mut round, cx))
        {
            self.resend(resend, now);
        }
    }

    fn resend(&mut self, resend: ValueToResend<'_>, now: Now) {
        // A link has one session for each priority. Find the one that forwards this topic.
        let value = &resend.value;
        let forwards = |key: &SessionKey| {
            self.sessions[*key].subscribes_to(value.topic()) && self.planner().may_deliver(*key, value)
        };
        let key = self.sessions.all_of_link(resend.link()).find(forwards);
        if key.is_some_and(|key| resend.waits_for(key)) {
            return self
                .with_retained(now, |retained, cx| retained.resent(resend, ResendOutcome::Postponed, cx));
        }

        let copy = if resend.is_packed() { self.ids.resent_copy(value) } else { value.clone() };
        let subscription_ids = Some(DeliveryMark::ResentValue.ids());
        let options = DeliveryOptions { qos: Qos::AtLeastOnce, retain: true, subscription_ids };
        let has_room = key.is_none_or(|key| self.enqueue_retained(key, &copy, options, now));

        let outcome = if has_room { ResendOutcome::Queued(&copy) } else { ResendOutcome::NoRoom };
        self.with_retained(now, |retained, cx| retained.resent(resend, outcome, cx));
    }
}

/// How many retained messages a new subscription may get in its next turn. Above QoS 0, that is none if the
/// session's queue is half full, and 1 from a quarter on: each acknowledgement then makes room for only one.
pub(crate) fn slice_messages_max(tables: SessionQueues<'_>, key: SessionKey, qos: Qos) -> usize {
    let have_room = |times: u64| tables.of(key).all(|queue| queue.has_room_to_spare(times, 0));
    if qos == Qos::AtMostOnce || have_room(4) {
        SLICE_MESSAGES_MAX
    } else if have_room(2) {
        1
    } else {
        0
    }
}

/// Whether the session can take more retained messages for a new subscription now.
fn takes_slice(tables: SessionQueues<'_>, key: SessionKey, store_is_full: bool) -> bool {
    let session = tables.session(key);
    let queue = tables.own(key);
    let qos = slice_qos(tables, key);
    // Send no retained message before the SUBACK has left.
    if session.ready().is_none() || session.has_waiting_acks() {
        return false;
    }
    let has_backlog = queue.messages_to_send() >= BACKLOG_MESSAGES_MAX
        || tables.in_memory(key).is_some_and(|queue| queue.cache_memory() as u64 >= SLICE_BYTES_MAX);
    let lacks_disk = store_is_full && is_stored(tables, key, qos);
    !has_backlog && !lacks_disk && slice_messages_max(tables, key, qos) > 0
}

/// Whether the session's retained messages with this `qos` join a queue in the store.
fn is_stored(tables: SessionQueues<'_>, key: SessionKey, qos: Qos) -> bool {
    qos != Qos::AtMostOnce && !tables.own(key).is_volatile()
}

/// The highest QoS in the session's next slice.
fn slice_qos(tables: SessionQueues<'_>, key: SessionKey) -> Qos {
    tables.session(key).retained_jobs().front().map_or(Qos::AtMostOnce, |job| job.qos)
}
