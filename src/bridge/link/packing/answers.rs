//! What becomes of a pack that is acknowledged, refused, or in flight when its connection ends.
//!
//! A pack that is not taken is halved if its size may be the cause. Otherwise its priority pauses, with
//! exponential backoff, and the other priorities and plain messages go on.

use tidegate_model::link::ledger::{DropCause, Outflow};
use tidegate_model::link::priority::Priority;
use tidegate_model::time::{Mono, Now};

use crate::link::{Link, Probe};
use crate::orders::{Cause, Memory, Refused, Tag};

/// Failures in a row from which on they are no accident.
const FAILURES_MANY: u32 = 2;
/// A message in pieces starts again so often for a central broker that has never resumed a session.
const RESTARTS_MAX: u8 = 2;

impl Link {
    /// The message in flight with this tag is a pack.
    #[inline]
    pub(in crate::link) fn is_pack(&mut self, tag: Tag) -> bool {
        self.packer.is_some() && self.window.sent(tag).is_some_and(|entry| entry.is_pack())
    }

    /// Settles the messages of an acknowledged pack, once all packs before it are acknowledged.
    #[inline(never)]
    pub(in crate::link) fn on_pack_taken(
        &mut self,
        tag: Tag,
        priority: Priority,
        is_unrouted: bool,
        now: Mono,
    ) {
        let Some(mut packer) = self.packer.take() else { return };
        let queue = &mut packer.queues[priority as usize];
        if let Some(bytes) = queue.acknowledge(tag, is_unrouted) {
            packer.size.acknowledged(bytes);
        }
        while let Some((member, is_unrouted)) = queue.take_settled(now) {
            match member.delivery.filter(|_| !member.is_qos0) {
                Some(delivery) => self.settle(priority, delivery, &member.message, is_unrouted),
                None => self.account(priority, member.delivery, Outflow::SentQos0, &member.message),
            }
        }
        self.packer = Some(packer);
    }

    pub(in crate::link) fn on_pack_refused(&mut self, tag: Tag, how: Refused, why: &str, now: Now) {
        self.answered(tag, now);
        self.counters.refusals += 1;
        if how == Refused::TooMuch {
            self.rate_probe.too_much(now.mono);
        }
        let Some((priority, bytes)) = self.recall_pack(tag) else { return };
        let Some(packer) = &mut self.packer else { return };
        let queue = &mut packer.queues[priority as usize];
        queue.failures += 1;
        let may_be_size = !packer.size.is_proven(bytes) || queue.failures > FAILURES_MANY;
        if how == Refused::Perhaps && may_be_size && packer.size.halve(bytes) {
            return;
        }
        if how != Refused::TooMuch {
            // An unpacker that lacks earlier pieces refuses the next one.
            queue.restart();
        }
        self.pause_packs(priority, why, now.mono);
    }

    /// The pack is larger than the central broker's Maximum Packet Size.
    pub(in crate::link) fn on_pack_unsendable(&mut self, tag: Tag, why: &str, now: Mono) {
        let Some((priority, bytes)) = self.recall_pack(tag) else { return };
        let Some(packer) = &mut self.packer else { return };
        (packer.unwritten, self.connection.encoding) = (None, None);
        if !packer.size.halve(bytes) {
            packer.queues[priority as usize].failures += 1;
            self.pause_packs(priority, why, now);
        }
    }

    /// The pack leaves the window. Returns its priority and size, unless it was recalled with an earlier one.
    pub(in crate::link) fn recall_pack(&mut self, tag: Tag) -> Option<(Priority, usize)> {
        let priority = self.window.settle(tag)?.priority();
        Some((priority, self.packer.as_mut()?.queues[priority as usize].recall(tag)?))
    }

    fn pause_packs(&mut self, priority: Priority, why: &str, now: Mono) {
        let Some(packer) = &mut self.packer else { return };
        let queue = &mut packer.queues[priority as usize];
        let factor = 1u64.checked_shl(queue.failures.saturating_sub(1)).unwrap_or(u64::MAX);
        let millis =
            self.config.backoff_min_millis.saturating_mul(factor).min(self.config.backoff_max_millis);
        queue.rest_until = now.plus_millis(millis);
        let topic = packer.config.topic.clone();
        self.note_refusal(topic, why.to_owned());
    }

    /// The connection ends. That speaks against the oldest pack in flight if the central broker lives and has
    /// got it.
    pub(in crate::link) fn judge_packs(&mut self, cause: Cause, why: &str, now: Mono) {
        let is_alive = match cause {
            Cause::Closed | Cause::MessageRefused | Cause::Dismissed | Cause::TooMuch | Cause::Unanswered => {
                true
            }
            Cause::Silent => matches!(self.connection.probe, Probe::Alive(_)),
            _ => false,
        };
        let Some((tag, _)) = self.window.oldest().filter(|_| is_alive) else { return };
        let Some((entry, packer)) =
            self.window.sent(tag).filter(|entry| entry.is_pack()).zip(self.packer.as_mut())
        else {
            return;
        };
        let (priority, bytes) = (entry.priority(), entry.message().payload().len());
        let queue = &mut packer.queues[priority as usize];
        queue.failures += 1;
        let may_be_size = !matches!(cause, Cause::Dismissed | Cause::TooMuch);
        if queue.failures >= FAILURES_MANY && !(may_be_size && packer.size.halve(bytes)) {
            self.rejections.pack_deferred();
            self.pause_packs(priority, &format!("the connection ends at each pack: {why}"), now);
        }
    }

    /// The connection has ended: all messages wait for new packs.
    pub(in crate::link) fn recall_packs(&mut self) {
        let Some(packer) = &mut self.packer else { return };
        packer.queues.iter_mut().for_each(|queue| queue.recall_from(0));
        (packer.wake_at, packer.prefetch) = (None, 0);
        self.window.remove_packs_in_flight();
    }

    /// The uplink has failed, or the link stops: QoS 0 messages do not wait for another connection.
    pub(in crate::link) fn drop_unqueued_of_packs(&mut self) {
        self.recall_packs();
        for priority in Priority::ALL {
            let Some(packer) = &mut self.packer else { return };
            for member in packer.queues[priority as usize].take_unqueued() {
                let outflow = if member.was_sent {
                    Outflow::SentQos0
                } else {
                    Outflow::Dropped(DropCause::Qos0Offline)
                };
                self.account(priority, None, outflow, &member.message);
            }
        }
    }

    /// The central broker has accepted the login. Messages in pieces start again if it is another one than
    /// before, or has lost the session and perhaps the pieces with it.
    pub(in crate::link) fn resume_packs(&mut self, memory: Memory) {
        let is_elsewhere = self.met != self.address;
        let Some(packer) = &mut self.packer else { return };
        packer.size.connected(is_elsewhere);
        packer.keeps_sessions = (packer.keeps_sessions && !is_elsewhere) || memory == Memory::Kept;
        let has_forgotten = memory == Memory::New && self.config.session_expiry_secs > 0;
        for queue in &mut packer.queues {
            if is_elsewhere {
                queue.restart();
                (queue.failures, queue.rest_until, queue.restarts) = (0, Mono::default(), 0);
            } else if has_forgotten && (packer.keeps_sessions || queue.restarts < RESTARTS_MAX) {
                let has_begun = queue.restart();
                queue.restarts = queue.restarts.saturating_add(has_begun.into());
            }
        }
    }
}
