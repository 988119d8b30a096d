//! The age limit of a queue. A waiting message of that age ends as an [expired](super::expiry) one does.
//!
//! The exception is the *copy* of a retained message, which a new subscription or a central broker needs
//! whatever its age. A copy is always delivered. But in the queue of an offline consumer it would keep a pass
//! from reaching the messages behind it, so there its age counts from when the consumer went offline.
//! A connected bridge can keep its copies queued for weeks under a data budget, so a pass steps over those of a bridge.
//!
//! Copies are recognized by what is stored with them, so a restart changes nothing.
//!
//! The messages of a transaction can reach the limit before its commit. A subscriber of their topic still
//! gets them if it is connected and has room at the commit. Messages that a bridge has skipped, for a removed
//! rule or a full dead-letter queue, are not sent beyond the limit, but can keep their disk space until the
//! next start.

use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::bridge::mark::DeliveryMark;
use tidegate_model::{DeliveryOptions, Message, QueueKey, SessionKey, Wall};

use crate::core::classes::is_memory_group;
use crate::core::{CoreView, Dispatcher};
use crate::state::queue::cache::QueueEntry;
use crate::state::queue::oldest::is_marked_as_copy;
use crate::state::queue::{Queue, QueueOwner};
use crate::state::session::Session;

impl Dispatcher {
    /// Whether a message of `queue` must not be sent any more, by its own expiry or by the queue's age limit.
    #[inline]
    pub(in crate::core) fn has_expired(
        &self,
        queue: &Queue,
        message: &Message,
        options: &DeliveryOptions,
        now: Wall,
    ) -> bool {
        message.is_expired(&self.calendar, now)
            || (queue.age_secs_max().is_some() && self.is_too_old_to_send(queue, message, options, now))
    }

    #[inline(never)]
    fn is_too_old_to_send(
        &self,
        queue: &Queue,
        message: &Message,
        options: &DeliveryOptions,
        now: Wall,
    ) -> bool {
        queue.is_too_old(message.published(), &self.calendar, now)
            && self.view().recipient_of_copy(queue, message, options).is_none()
    }

    /// Marks a job or a retained message for the session `key`, so that a bridge does not apply its own age
    /// limit to it.
    #[inline]
    pub(in crate::core) fn exempt_from_age_max(&self, key: SessionKey, options: &mut DeliveryOptions) {
        let session = &self.sessions[key];
        if session.kind().is_bridge() && self.queues[session.queue()].age_secs_max().is_some() {
            options.subscription_ids.get_or_insert_with(|| DeliveryMark::ExemptFromAgeMax.ids());
        }
    }
}

impl<'a> CoreView<'a> {
    /// When a pass removes the waiting `entry` for its age. `None`: the queue has no age limit.
    pub(super) fn age_deadline(self, queue: &Queue, entry: &QueueEntry, now: Wall) -> Option<Wall> {
        queue.age_secs_max()?;
        let mut since = entry.message.published();
        if let Some(session) = self.recipient_of_copy(queue, &entry.message, &entry.options) {
            since = since.max(self.offline_since(session).unwrap_or(now));
        }
        queue.too_old_at(since, self.calendar)
    }

    /// When the oldest message was published that `session` has got from the queue `key` and not acknowledged.
    ///
    /// An offline bridge keeps the deliveries that it has begun, beyond the age limit. Those are left out, or a
    /// few messages would make the whole backlog look as old as the outage.
    pub(crate) fn oldest_in_flight(self, session: &Session, key: QueueKey) -> Option<Wall> {
        let queue = &self.queues[key];
        let times = session.in_flight().publication_times(key);
        if queue.age_secs_max().is_some() && self.offline_since(session).is_some() {
            return times.filter(|since| !queue.was_too_old_at_last_pass(*since, self.calendar)).min();
        }
        times.min()
    }

    /// The session that consumes `queue`, if `message` is the copy of a retained message for it.
    fn recipient_of_copy(
        self,
        queue: &Queue,
        message: &Message,
        options: &DeliveryOptions,
    ) -> Option<&'a Session> {
        if !options.retain {
            return None;
        }
        let key = match queue.owner() {
            QueueOwner::Session(key) => key,
            QueueOwner::Group(group) if is_memory_group(&self.groups[group]) => {
                self.groups[group].members().first()?.session
            }
            QueueOwner::Group(_) => return None,
        };

        let session = &self.sessions[key];
        let is_copy = if session.client_id().starts_with(BRIDGE_PREFIX) {
            is_marked_as_copy(options)
        } else {
            // Compare with the retained value: with Retain As Published, a publication counts as a copy until
            // replaced.
            self.retained.get(message.topic()).is_some_and(|value| {
                value.published() == message.published() && value.payload() == message.payload()
            })
        };
        is_copy.then_some(session)
    }

    /// Since when the session's client is offline. For a bridge, since when it lacks its central broker.
    fn offline_since(self, session: &Session) -> Option<Wall> {
        if session.conn().is_none() {
            return Some(session.disconnected());
        }
        let (is_up, since) = self.retained.link_state(session.client_id())?;
        (!is_up).then_some(since)
    }
}
