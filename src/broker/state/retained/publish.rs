//! What a published message with RETAIN does to the retained values, also when they have no room for it.
//!
//! Room among the retained values may never come. So only a local publisher of QoS 1 or 2 is rejected: it is
//! told, and keeps its message. Any other message is delivered without being retained, because a bridge would
//! block it with all commands behind it, and a message with QoS 0 or a will would be lost. The topic's older value
//! is then wrong, and is deleted.
//!
//! Such a message goes on without RETAIN in its own head, while its deliveries keep the flag. By that the retained
//! sync tells it from a value that has been deleted since, however long it waits in a queue.

use tidegate_model::api::ReplayKind;
use tidegate_model::{Message, Qos, SessionKey, topic};

use super::rows::WriteMode;
use super::{RetainedContext, RetainedMessages};
use crate::state::journal::{AckPolicy, Journal};
use crate::state::origin::{MessageOrigin, NotRetained};

/// What the dispatcher knows of a message's topic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetainPolicy {
    /// Whether the topic's retained message is written to the store.
    pub(crate) is_stored: bool,
    /// How long that write may be delayed.
    pub(crate) ack_policy: AckPolicy,
    pub(crate) store_is_full: bool,
}

/// What became of a published message with RETAIN.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RetainOutcome {
    /// Whether the message found no room among the retained values, and is only delivered.
    pub(crate) lacks_room: bool,
    /// Whether its acknowledgement must wait for a disk write.
    pub(crate) is_written: bool,
}

/// What becomes of a *copy*: a retained message that a central broker sends in response to a SUBSCRIBE.
#[derive(Debug)]
pub(crate) enum ReplayDecision {
    /// The copy is no news.
    Skip,
    /// The copy is no news, and there is still no room to retain it.
    NoRoom(Message),
    /// The original was delivered without being retained, and now there is room.
    RetainOnly(Message),
    Publish(Message),
}

impl RetainedMessages {
    /// Whether the limits allow the message to be retained, however full the disk is. Always true for a message
    /// that sets no retained value.
    pub(crate) fn fits(&self, message: &Message, is_stored: bool) -> bool {
        // Apply the size limit of one value only to stored values, since it is a limit of the store.
        !sets_value(message)
            || (self.table().has_room_for(message) && !(is_stored && self.rows.is_too_large(message)))
    }

    /// Takes the topic out of the limits from now on.
    pub(crate) fn exempt(&mut self, topic: &str) {
        self.rows.exempt(topic);
    }

    /// Sets the topic's retained value, or deletes it if the payload is empty. An error rejects the message, and
    /// then nothing has changed.
    pub(crate) fn publish(
        &mut self,
        message: &Message,
        origin: MessageOrigin<'_>,
        policy: RetainPolicy,
        cx: &mut RetainedContext<'_>,
    ) -> Result<RetainOutcome, NotRetained> {
        if let Some(is_written) = self.change(message, origin, policy, cx) {
            self.fingerprints.remove(message.topic(), cx.journal);
            return Ok(RetainOutcome { lacks_room: false, is_written });
        }

        let cause =
            if self.fits(message, policy.is_stored) { NotRetained::StoreFull } else { NotRetained::Limit };
        if origin.is_rejected_if_not_retained(message.qos(), cause) {
            return Err(cause);
        }

        let has_deleted = self.outdate(message, origin, policy, cx);
        let has_fingerprint = self.update_fingerprint(message, origin, policy, cx.journal);
        Ok(RetainOutcome { lacks_room: true, is_written: has_deleted || has_fingerprint })
    }

    /// Marks a [published](Self::publish) value as unconfirmed for each bridge that forwards its topic, so that it
    /// is resent unless the central broker confirms it. `joined` are the sessions whose queues it has joined.
    pub(crate) fn on_queued(
        &mut self,
        message: &Message,
        origin: MessageOrigin<'_>,
        joined: impl Iterator<Item = SessionKey> + Clone,
        cx: &mut RetainedContext<'_>,
    ) {
        let queues = cx.queues;
        let publisher = origin.publisher().map(|key| queues.session(key));
        let joined = joined.map(move |key| queues.session(key));
        self.with_sync(cx, |sync, cx| sync.on_change(message, publisher, joined, cx));
    }

    /// Decides on a copy that the session `bridge` has received. A retained command must not be repeated at each
    /// reconnect, nor when room for it has come.
    pub(crate) fn admit_copy(
        &mut self,
        bridge: SessionKey,
        copy: &Message,
        kind: ReplayKind,
        policy: RetainPolicy,
        cx: &mut RetainedContext<'_>,
    ) -> ReplayDecision {
        let has_only_qos0 = || self.get(copy.topic()).is_some_and(|local| local.qos() == Qos::AtMostOnce);
        let kind = match kind {
            ReplayKind::SecondCopy if has_only_qos0() => ReplayKind::CopyOrNews,
            ReplayKind::SecondCopy => ReplayKind::Copy,
            other => other,
        };
        let Some(copy) = self.with_sync(cx, |sync, cx| sync.admit_replayed(bridge, copy, kind, cx)) else {
            return ReplayDecision::Skip;
        };

        let was_delivered = kind == ReplayKind::Copy && self.fingerprints.contains(&copy);
        if self.fits(&copy, policy.is_stored) {
            return if was_delivered {
                ReplayDecision::RetainOnly(copy)
            } else {
                ReplayDecision::Publish(copy)
            };
        }

        let is_repeat = match kind {
            // Treat a QoS 0 copy as a repeat: it leaves no fingerprint, and may be lost rather than repeated.
            ReplayKind::Copy | ReplayKind::SecondCopy => was_delivered || copy.qos() == Qos::AtMostOnce,
            ReplayKind::CopyOfOwn => true,
            ReplayKind::CopyOrNews | ReplayKind::InDoubt => false,
        };
        let outdates_value = self.get(copy.topic()).is_some();
        if is_repeat && !outdates_value {
            ReplayDecision::NoRoom(copy)
        } else {
            ReplayDecision::Publish(copy)
        }
    }

    /// Sets or deletes the value, and returns whether that needs a disk write. `None`: there is no room.
    fn change(
        &mut self,
        message: &Message,
        origin: MessageOrigin<'_>,
        policy: RetainPolicy,
        cx: &mut RetainedContext<'_>,
    ) -> Option<bool> {
        if message.payload().is_empty() {
            return Some(self.rows.remove(message.topic(), policy.is_stored, cx.journal));
        }

        // Reject a value only if the store is entirely full, since it replaces the one before.
        if policy.is_stored && policy.store_is_full && !origin.is_retained_by_full_store() {
            return None;
        }

        let write = match policy.ack_policy {
            _ if !policy.is_stored => WriteMode::Never,
            _ if matches!(
                origin,
                MessageOrigin::Internal | MessageOrigin::State | MessageOrigin::Committed { .. }
            ) =>
            {
                WriteMode::Now
            }
            AckPolicy::Auto => WriteMode::MayDefer,
            AckPolicy::Relaxed(within_millis, _) => WriteMode::Within(within_millis),
            _ => WriteMode::Now,
        };
        self.rows.set(message, write, cx.journal, cx.now).then_some(policy.is_stored)
    }

    /// Deletes the older value on the topic of a message that is delivered without being retained. Returns
    /// whether that needs a disk write.
    #[cold]
    fn outdate(
        &mut self,
        message: &Message,
        origin: MessageOrigin<'_>,
        policy: RetainPolicy,
        cx: &mut RetainedContext<'_>,
    ) -> bool {
        let topic = message.topic();
        let may_defer =
            message.qos() == Qos::AtMostOnce && !matches!(origin, MessageOrigin::Committed { .. });
        if policy.is_stored && may_defer && self.get(topic).is_none() {
            self.rows.remove_unloaded(topic, cx.journal, cx.now.mono);
            return false;
        }
        self.rows.remove(topic, policy.is_stored, cx.journal)
    }

    /// Lets [`admit_copy`](Self::admit_copy) recognize a bridge's message that was not retained. Returns whether
    /// that needs a disk write, which a sensor's readings of QoS 0 must not cost.
    fn update_fingerprint(
        &mut self,
        message: &Message,
        origin: MessageOrigin<'_>,
        policy: RetainPolicy,
        journal: &mut Journal,
    ) -> bool {
        if !matches!(origin, MessageOrigin::Bridge(_)) || message.qos() == Qos::AtMostOnce {
            self.fingerprints.remove(message.topic(), journal);
            return false;
        }

        self.fingerprints.insert(message, policy.is_stored, journal);
        policy.is_stored
    }
}

/// Whether the message is to become its topic's retained value. A named queue has none.
fn sets_value(message: &Message) -> bool {
    message.retain() && !message.payload().is_empty() && !topic::is_queue(message.topic())
}
