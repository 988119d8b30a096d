//! Retained messages: storing them, expiring them, and sending them to new subscriptions a slice at a time.
//!
//! A subscription to a hundred thousand retained topics must neither stop the broker nor fill a client's
//! outbox: slices come one per turn, and a session whose queue already holds a backlog or is half full, or
//! whose connection is slow, waits.

use std::collections::VecDeque;

use tidegate_model::api::PublishOutcome;
use tidegate_model::api::table::SessionKey;
use tidegate_model::limits::Limits;
use tidegate_model::limits::{Hold, RETAINED_DEFER_MILLIS};
use tidegate_model::link::ledger::Inflow;
use tidegate_model::message::{DeliveryOptions, Message, Qos};
use tidegate_model::storage::{Space, Targets};
use tidegate_model::time::{Mono, Now};
use tidegate_model::topic;

use super::Dispatcher;
use super::classes::Treatment;
use super::observe::tap::{WatchError, message_filter};
use super::publish::is_sys;
use crate::Broker;
use crate::journal::Moment;
use crate::router::{Decides, Retained, RetainedSlice, SetOutcome, Sink};
use crate::session::RetainedJob;

/// Messages of one slice.
const SLICE_MESSAGES_MAX: usize = 128;
/// Bytes of one slice; one message is always sent.
const SLICE_BYTES_MAX: u64 = 64 << 10;
/// Slices of one turn.
const SLICES_PER_TURN_MAX: usize = 8;
/// Unsettled messages of a session from which on its retained messages wait.
const BACKLOG_MESSAGES_MAX: u64 = 1024;

/// Retained messages that expire in one turn.
const RETAINED_EXPIRED_PER_TURN_MAX: usize = 1024;

/// The retained messages, and the work that is pending for them.
#[derive(Debug)]
pub(crate) struct RetainedState {
    values: Retained,
    /// When the last change of a retained row by a client's message is durable.
    changed_at: Moment,
    /// The store has retained messages that found no room in memory at the start.
    store_has_more: bool,
    next_expiry: Option<Mono>,
    /// Sessions that can take their next slice, in order.
    ready: VecDeque<SessionKey>,
}

impl RetainedState {
    pub(super) fn new(limits: &Limits) -> Self {
        Self {
            values: Retained::new(limits),
            changed_at: Moment::PAST,
            store_has_more: false,
            next_expiry: None,
            ready: VecDeque::new(),
        }
    }

    pub(crate) fn values(&self) -> &Retained {
        &self.values
    }

    /// A session waits for its next slice.
    #[inline]
    pub(crate) fn has_slices(&self) -> bool {
        !self.ready.is_empty()
    }

    #[inline]
    pub(crate) fn next_expiry(&self) -> Option<Mono> {
        self.next_expiry
    }
}

impl Broker {
    /// Some of the retained messages that `filter` matches, behind the topic `after`, for an operator. There
    /// may be more even if it is none: see
    /// [`Retained::matching_after`](crate::router::Retained::matching_after).
    ///
    /// # Errors
    /// When it is no filter of messages.
    pub fn peek_retained(
        &self,
        filter: &str,
        after: Option<&str>,
        messages_max: usize,
        now: Now,
    ) -> Result<RetainedSlice, WatchError> {
        let filter = message_filter(filter, &self.dispatcher.limits)?;
        let mut slice = self.dispatcher.retained.values().matching_after(&filter, after, messages_max.max(1));
        slice.messages.retain(|message| !message.is_expired(&self.dispatcher.calendar, now.wall));
        Ok(slice)
    }
}

impl Dispatcher {
    /// The session may have retained messages to send, and may be able to take them.
    #[inline]
    pub(crate) fn wake_retained(&mut self, key: SessionKey) {
        let session = &self.sessions[key];
        if session.retained_jobs.is_empty() || session.retained_queued || !self.takes_retained(key) {
            return;
        }
        self.sessions[key].retained_queued = true;
        self.retained.ready.push_back(key);
    }

    fn takes_retained(&self, key: SessionKey) -> bool {
        let session = &self.sessions[key];
        let queue = &self.queues[session.queue];
        let qos = session.retained_jobs.front().map_or(Qos::AtMostOnce, |job| job.qos);
        let stored = qos != Qos::AtMostOnce;
        session.ready().is_some()
            && session.waiting == 0
            && queue.messages_to_send() < BACKLOG_MESSAGES_MAX
            && (self.memory_of_session(key) as u64) < SLICE_BYTES_MAX
            && !(self.disk.store_is_full() && stored && !queue.is_volatile())
            && self.slice_messages_max(key, qos) > 0
    }

    /// Messages of the next slice; 0: the client's queue is half full. If it is a quarter full, there is one
    /// at a time: each acknowledgement makes room for one, and a look for more would be in vain.
    pub(crate) fn slice_messages_max(&self, key: SessionKey, qos: Qos) -> usize {
        let session = &self.sessions[key];
        let in_memory = session.memory.map(|group| self.groups[group].queue());
        let have_room = |times: u64| {
            let mut queues = [Some(session.queue), in_memory].into_iter().flatten();
            queues.all(|queue| self.queues[queue].has_room_to_spare(times, 0))
        };
        if qos == Qos::AtMostOnce || have_room(4) { SLICE_MESSAGES_MAX } else { usize::from(have_room(2)) }
    }

    /// Sends some slices; sessions take turns.
    pub(crate) fn run_retained(&mut self, now: Now) {
        for _ in 0..SLICES_PER_TURN_MAX {
            let Some(key) = self.retained.ready.pop_front() else { return };
            let Some(session) = self.sessions.get_mut(key) else { continue };
            if !std::mem::take(&mut session.retained_queued) {
                continue;
            }
            if self.takes_retained(key) && self.send_slice(key, now) {
                self.wake_retained(key);
            }
        }
    }

    /// Returns whether more may follow at once. Otherwise it waits until the client has taken something.
    fn send_slice(&mut self, key: SessionKey, now: Now) -> bool {
        let Some(mut job) = self.sessions[key].retained_jobs.pop_front() else { return true };
        let most = self.slice_messages_max(key, job.qos).max(1);
        let RetainedSlice { messages, mut resume } =
            self.retained.values().matching_after(&job.filter, job.after.as_deref(), most);
        let (mut bytes, mut has_room) = (0, true);
        for (at, message) in messages.iter().enumerate() {
            if message.is_expired(&self.calendar, now.wall) {
                continue;
            }
            has_room = self.send_retained(key, message, &job, now);
            if !has_room {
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
            self.sessions[key].retained_jobs.push_front(job);
        } else if self.sessions[key].retained_jobs.is_empty() {
            self.sessions[key].retained_jobs = VecDeque::new();
        }
        has_room
    }

    /// `false`: the client's queue is half full. The rest is for what is new, which would be refused or
    /// dropped there.
    fn send_retained(&mut self, key: SessionKey, message: &Message, job: &RetainedJob, now: Now) -> bool {
        if !self.may_deliver(key, message) {
            return true;
        }
        let sys = is_sys(message.topic());
        let is_kept = message.qos() == Qos::AtMostOnce && self.keeps_qos0(key, message.topic());
        let published = if is_kept { Qos::AtLeastOnce } else { message.qos() };
        let qos = if sys { Qos::AtMostOnce } else { job.qos.min(published) };
        let options = DeliveryOptions { qos, retain: true, subscription_ids: job.ids.clone() };
        if qos == Qos::AtMostOnce {
            self.deliver_unqueued_as(key, Inflow::RetainedResent, message, options);
            return true;
        }
        self.enqueue_retained(key, message, options, now)
    }

    /// A retained value joins the queue that newer values join, so that none of them comes first. `false`:
    /// that is half full.
    pub(super) fn enqueue_retained(
        &mut self,
        key: SessionKey,
        message: &Message,
        mut options: DeliveryOptions,
        now: Now,
    ) -> bool {
        let mut treatment = self.treatment_of(message.topic());
        treatment.in_memory |= is_sys(message.topic());
        if treatment.in_memory {
            self.make_memory_queue(key);
            options.qos = Qos::AtLeastOnce;
        }
        let (sink, queue) = self.queue_of_session(key, treatment);
        if !self.queues[queue].has_room_to_spare(2, message.size()) {
            return false;
        }
        let verdict = self.queues[queue].verdict(message.size());
        if !self.admit(queue, verdict, message) {
            return true;
        }
        let mut targets = Targets::new();
        let seq = self.append(queue, Inflow::RetainedResent, message, &options, &mut targets);
        if !targets.is_empty() {
            self.journal.enqueue(message.clone(), targets);
        }
        match sink {
            Sink::Group(group) => self.offer_in_memory(group, seq, message, options, now),
            Sink::Session(key) => self.offer(key, seq, message, options),
        }
        true
    }

    /// Keeps or removes the topic's retained message; `true` when the store is to know.
    pub(crate) fn retain(
        &mut self,
        message: &Message,
        decides: Decides,
        is_will: bool,
        now: Now,
    ) -> Result<bool, PublishOutcome> {
        let stored = !is_sys(message.topic()) && !self.treatment(decides).in_memory;
        let key: Box<[u8]> = message.topic_bytes().into();
        if message.payload().is_empty() {
            let existed = self.retained.values.remove(message.topic()).is_some();
            // What is gone already may be gone in memory alone, and what is not here may be in the store.
            let changes = stored
                && (existed
                    || self.retained.store_has_more
                    || !self.journal.is_durable(self.retained.changed_at));
            if changes {
                self.retained.changed_at = self.journal.moment();
                self.journal.delete(Space::Retained, key);
            }
            return Ok(changes);
        }
        // A topic's last value takes the place of the one before, so it is kept while others find the disk
        // full. And a will takes the place of its own row.
        let finds_full = self.disk.store_is_full() && stored && !is_will;
        let room = !(finds_full || stored && self.is_too_large_to_keep(message));
        let is_deferred = !is_will && self.may_defer(message, decides);
        if !room || matches!(self.retained.values.set(message.clone()), SetOutcome::Refused(_)) {
            self.stats.retained_refused += 1;
            let can_refuse = !is_will && self.journal.whole().is_none();
            return if can_refuse { Err(PublishOutcome::QuotaExceeded) } else { Ok(false) };
        }
        if message.expires().is_some() {
            self.plan_retained_expiry(now);
        }
        if stored {
            let mut value = Vec::with_capacity(message.size() as usize);
            message.encode(&mut value);
            self.retained.changed_at = self.journal.moment();
            if is_deferred {
                self.journal.defer_rows(now.mono);
                self.journal.put_latest(Space::Retained, key, Some(value.into()));
            } else {
                self.journal.put(Space::Retained, key, value.into());
            }
            self.stats.retained_stored += 1;
        }
        Ok(stored)
    }

    /// Nobody waits for this value, and its topic changes often.
    fn may_defer(&self, message: &Message, decides: Decides) -> bool {
        let is_recent =
            |last: &Message| message.published().millis_since(last.published()) < RETAINED_DEFER_MILLIS;
        message.qos() == Qos::AtMostOnce
            && self.limits.hold == Hold::Auto
            && self.rule(decides).is_none()
            && self.journal.whole().is_none()
            && self.retained.values.get(message.topic()).is_some_and(is_recent)
    }

    /// The message can take its place among the retained ones, if it is to be one of them.
    pub(super) fn can_retain(&self, message: &Message, treatment: Treatment) -> bool {
        let is_kept = message.retain() && !message.payload().is_empty() && !topic::is_queue(message.topic());
        let finds_full = self.disk.store_is_full() && !treatment.in_memory && !is_sys(message.topic());
        !is_kept
            || !finds_full
                && self.retained.values().has_room_for(message)
                && !self.is_too_large_to_keep(message)
    }

    /// The store writes a retained message twice: for its consumers, and as the last value of its topic.
    fn is_too_large_to_keep(&self, message: &Message) -> bool {
        u64::from(message.size()) * 2 > self.limits.storable_bytes_max()
    }

    pub(crate) fn expire_retained(&mut self, now: Now) {
        if self.retained.next_expiry.is_some_and(|at| at <= now.mono) {
            for topic in self.retained.values.expire(now.wall, RETAINED_EXPIRED_PER_TURN_MAX) {
                self.stats.retained_expired += 1;
                if !is_sys(&topic) {
                    self.journal.delete_leftover(Space::Retained, topic.as_bytes().into());
                }
                self.note_retained_expiry(&topic);
            }
            self.plan_retained_expiry(now);
        }
    }

    /// Sets the deadline for the retained message that expires first.
    pub(crate) fn plan_retained_expiry(&mut self, now: Now) {
        let next = self.retained.values().next_expiry();
        self.retained.next_expiry = next.map(|at| now.mono.plus_millis(at.millis_since(now.wall)));
    }

    /// Restores a retained message from the store.
    pub(crate) fn restore_retained(&mut self, message: Message) {
        if matches!(self.retained.values.restore(message), SetOutcome::Refused(_)) {
            self.stats.retained_refused += 1;
            self.retained.store_has_more = true;
        }
    }
}
