//! What becomes of a pack that is acknowledged, rejected, or in flight when its connection ends.
//!
//! A pack that fails is halved if its size may be the cause. Otherwise its priority pauses, with exponential
//! backoff, and the other priorities and plain messages go on.

use tidegate_model::pack::Receipt;
use tidegate_model::{DropCause, Mono, Outflow, Priority};

use super::last::LastPackState;
use super::{Packer, ReceiptEffects};
use crate::link::outbox::LinkOutbox;
use crate::link::window::{Entry, Window};
use crate::requests::{DisconnectCause, MessageRejection, MessageTag, SessionPresence};

/// The number of failed packs in a row from which a cut of the uplink is no longer the assumed cause.
const FAILURES_MANY: u32 = 2;
/// How often a large message is resent from its first piece because of a lost session, at a central broker
/// that has never resumed one.
const RESTARTS_MAX: u8 = 2;
/// The least and the most time between two packs that nobody subscribes to, in milliseconds.
const UNROUTED_PAUSE_MILLIS: (u64, u64) = (5_000, 30_000);

/// A time in which packs get only PUBACK 0x10, "no matching subscribers".
#[derive(Clone, Copy, Debug)]
pub(super) struct UnroutedPeriod {
    pub last: Mono,
    /// Until when the messages of packs that nobody subscribes to stay queued: the end of `subscriber_wait`.
    pub until: Mono,
    /// Whether the link has reconnected since the latest PUBACK 0x10 (no subscriber). The time up to the next
    /// one then does not count toward `subscriber_wait`.
    is_paused: bool,
}

impl Packer {
    /// Handles the PUBACK of a pack. With receipts, the wait for the unpacker's receipt begins. Without, the
    /// pack's messages leave their queue once all earlier packs are acknowledged too. `is_unrouted`: the pack
    /// had no subscriber.
    #[inline(never)]
    pub(in crate::link) fn acknowledged(
        &mut self,
        tag: MessageTag,
        pack: &Entry,
        is_unrouted: bool,
        outbox: &mut LinkOutbox,
        now: Mono,
    ) {
        let priority = pack.priority();
        self.unrouted = is_unrouted.then(|| self.unrouted_at(now));
        if let Some(receipts) = &mut self.receipts {
            self.size.acknowledged(pack.message().payload().len());
            return receipts.accepted(priority, tag, is_unrouted, &mut self.queues, now);
        }
        let queue = &mut self.queues[priority as usize];
        if let Some(bytes) = queue.acknowledge(tag, is_unrouted) {
            self.size.acknowledged(bytes);
        }
        while let Some((member, is_unrouted)) = queue.take_settled(now) {
            member.settle(priority, is_unrouted, outbox);
        }
    }

    /// Whether `subscriber_wait` has time left, so that the messages of a pack stay queued if it gets PUBACK
    /// 0x10 (no subscriber). Only for packs without receipts.
    pub(in crate::link) fn waits_for_unpacker(&self, now: Mono) -> bool {
        debug_assert!(self.receipts.is_none(), "with receipts, a pack waits for its receipt instead");
        self.unrouted_at(now).until > now
    }

    /// Requeues the messages of the pack `tag`, which got PUBACK 0x10 (no subscriber), for a later attempt.
    /// `link_until` is the end of the whole link's wait for a subscriber, if there is one; the link then
    /// schedules the attempts. Returns whether this is the first such pack in a row.
    pub(in crate::link) fn requeue_unrouted(
        &mut self,
        tag: MessageTag,
        link_until: Option<Mono>,
        window: &mut Window,
        now: Mono,
    ) -> bool {
        let until = link_until.unwrap_or(self.unrouted_at(now).until);
        let recalled = self.recall(tag, window);
        if link_until.is_none()
            && let Some((priority, _)) = recalled
        {
            // Compute the time waited for a subscriber so far, since the pause before the next pack grows with it.
            let waited = self.subscriber_wait_millis.saturating_sub(until.millis_since(now));
            let queue = &mut self.queues[priority as usize];
            let (least, most) = UNROUTED_PAUSE_MILLIS;
            queue.failures = queue.failures.max(1);
            queue.paused_until = now.plus_millis((waited / 12).clamp(least, most));
        }
        self.unrouted.replace(UnroutedPeriod { last: now, until, is_paused: false }).is_none()
    }

    fn unrouted_at(&self, now: Mono) -> UnroutedPeriod {
        let until = match self.unrouted {
            None => now.plus_millis(self.subscriber_wait_millis),
            Some(known) if known.is_paused => now.plus_millis(known.until.millis_since(known.last)),
            Some(known) => known.until,
        };
        UnroutedPeriod { last: now, until, is_paused: false }
    }

    /// Handles a message on the receipt topic. A payload that is no receipt is counted, and changes nothing.
    pub(in crate::link) fn receipt(
        &mut self,
        payload: &[u8],
        outbox: &mut LinkOutbox,
        now: Mono,
    ) -> ReceiptEffects {
        let (Some(receipts), Some(receipt)) = (&mut self.receipts, Receipt::decode(payload)) else {
            outbox.counters.stray_acks += 1;
            return ReceiptEffects::default();
        };
        self.unrouted = None;
        let mut confirmed = receipts.receive(receipt, &mut self.queues, outbox, now);
        if confirmed.is_taken && self.last.is_some() {
            self.last = Some(LastPackState::Confirmed);
            confirmed.is_last = true;
        }
        confirmed
    }

    /// Ends the pauses after failed packs and missing receipts, because an operator has asked for an
    /// immediate retry.
    pub(in crate::link) fn retry(&mut self, now: Mono) {
        for queue in &mut self.queues {
            queue.paused_until = queue.paused_until.min(now);
        }
        if let Some(receipts) = &mut self.receipts {
            receipts.retry(now);
        }
    }

    /// Requeues the messages of a pack that the central broker has rejected. Then either halves the size of
    /// packs, or pauses the packs of that priority. Returns whether they pause.
    pub(in crate::link) fn rejected(
        &mut self,
        tag: MessageTag,
        how: MessageRejection,
        window: &mut Window,
        now: Mono,
    ) -> bool {
        let Some((priority, bytes)) = self.recall(tag, window) else { return false };
        let queue = &mut self.queues[priority as usize];
        queue.failures += 1;
        // Treat a vague error as a possible size limit too, since some brokers do not announce theirs.
        let may_mean_size = matches!(how, MessageRejection::TooLarge | MessageRejection::Unspecified);
        let may_be_too_large = !self.size.is_proven(bytes) || queue.failures > FAILURES_MANY;
        if may_mean_size && may_be_too_large && self.size.halve(bytes) {
            return false;
        }
        if how != MessageRejection::QuotaExceeded {
            // Restart a partly sent message at its first piece, since the unpacker may lack the earlier pieces.
            queue.restart();
        }
        self.pause(priority, now);
        true
    }

    /// Requeues the messages of a pack that exceeds the central broker's Maximum Packet Size, and halves the
    /// size of packs. Returns `true` if packs cannot get smaller, and those of that priority pause instead.
    pub(in crate::link) fn unsendable(&mut self, tag: MessageTag, window: &mut Window, now: Mono) -> bool {
        let Some((priority, bytes)) = self.recall(tag, window) else { return false };
        self.unwritten = None;
        if self.size.halve(bytes) {
            return false;
        }
        self.queues[priority as usize].failures += 1;
        self.pause(priority, now);
        true
    }

    /// Counts a lost connection as a failure of the oldest message in flight, if that is a pack and may be
    /// the cause. Repeated failures halve the size of packs, or pause those of that priority; returns whether
    /// they pause. `is_ignored`: the broker has responded to a later ping, but not to the pack.
    pub(in crate::link) fn failed(
        &mut self,
        cause: DisconnectCause,
        is_ignored: bool,
        window: &Window,
        now: Mono,
    ) -> bool {
        let may_be_too_large = match cause {
            DisconnectCause::Closed | DisconnectCause::MessageRejected | DisconnectCause::Unacknowledged => {
                true
            }
            DisconnectCause::Silent if is_ignored => true,
            DisconnectCause::Dismissed | DisconnectCause::QuotaExceeded => false,
            _ => return false,
        };
        let oldest = window.oldest().and_then(|(tag, _)| window.sent(tag));
        let Some(pack) = oldest.filter(|entry| entry.is_pack()) else { return false };
        let queue = &mut self.queues[pack.priority() as usize];
        queue.failures += 1;
        // Take no action at a single failed pack, which is probably due to a cut of the uplink.
        if queue.failures < FAILURES_MANY {
            return false;
        }
        // Halve the pack size first: a broker with an unannounced size limit disconnects at a large pack, or
        // ignores it.
        if may_be_too_large && self.size.halve(pack.message().payload().len()) {
            return false;
        }
        self.pause(pack.priority(), now);
        true
    }

    fn pause(&mut self, priority: Priority, now: Mono) {
        let queue = &mut self.queues[priority as usize];
        let factor = 1u64.checked_shl(queue.failures.saturating_sub(1)).unwrap_or(u64::MAX);
        let (least, most) = self.backoff_millis;
        queue.paused_until = now.plus_millis(least.saturating_mul(factor).min(most));
    }

    /// Removes the pack `tag` from the window, and requeues its messages and those of later packs of its
    /// priority. Returns the pack's priority and size, or `None` if its messages were requeued already.
    pub(in crate::link) fn recall(
        &mut self,
        tag: MessageTag,
        window: &mut Window,
    ) -> Option<(Priority, usize)> {
        let priority = window.settle(tag)?.priority();
        Some((priority, self.queues[priority as usize].recall(tag)?))
    }

    /// Requeues the messages of all packs in flight when the connection has ended, to be packed anew on the
    /// next one.
    pub(in crate::link) fn recall_all(&mut self, window: &mut Window) {
        for queue in &mut self.queues {
            queue.recall_from(0);
        }
        if let Some(receipts) = &mut self.receipts {
            receipts.connection_ended();
        }
        self.wake_at = None;
        self.prefetch = 0;
        window.remove_packs_in_flight();
    }

    /// Drops the QoS 0 messages that are only in memory, when the uplink has failed or the link stops. No
    /// pack may be in flight.
    pub(in crate::link) fn drop_unqueued(&mut self, outbox: &mut LinkOutbox) {
        for (queue, priority) in self.queues.iter_mut().zip(Priority::ALL) {
            for member in queue.take_unqueued() {
                let dropped = Outflow::Dropped(DropCause::Qos0Offline);
                let outflow = if member.was_sent { Outflow::SentQos0 } else { dropped };
                outbox.account(priority, None, outflow, &member.message);
            }
        }
    }

    /// Prepares for a new connection. A partly sent large message starts again at its first piece if the
    /// central broker is another one (`is_elsewhere`), or has lost the session and perhaps the pieces with
    /// it. `has_session`: the link has asked for a persistent session.
    pub(in crate::link) fn login_accepted(
        &mut self,
        presence: SessionPresence,
        has_session: bool,
        is_elsewhere: bool,
    ) {
        self.size.connected(is_elsewhere);
        self.keeps_sessions = (self.keeps_sessions && !is_elsewhere) || presence == SessionPresence::Kept;
        if is_elsewhere {
            self.unrouted = None;
        } else if let Some(unrouted) = &mut self.unrouted {
            unrouted.is_paused = true;
        }
        // Assume that a lost session has lost the sent pieces, unless receipts will report which are missing.
        let is_lost = presence == SessionPresence::New && has_session && self.receipts.is_none();
        for queue in &mut self.queues {
            if is_elsewhere {
                queue.restart();
                queue.failures = 0;
                queue.paused_until = Mono::default();
                queue.restarts = 0;
            } else if is_lost && (self.keeps_sessions || queue.restarts < RESTARTS_MAX) {
                // Restart a partly sent message at its first piece. Restarts are limited at a broker that never
                // keeps a session, where a message that needs several connections would never get through.
                let has_begun = queue.restart();
                if has_begun {
                    queue.restarts = queue.restarts.saturating_add(1);
                }
            }
        }
    }
}
