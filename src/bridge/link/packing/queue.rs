//! The messages of one priority that leave in packs, and the packs in flight. Pure.
//!
//! ```text
//! members   | in packs in flight | the next one, perhaps sent up to an offset | waiting |
//! ```
//! Packs are settled in their order. One that fails is recalled with all behind it (go-back-N), and their
//! messages are packed anew. A message in pieces goes on at the end of its last settled piece.
//!
//! After a timeout a small try is often stored though the large pack behind it never will be: an unpacker
//! stores each piece of a message but the last, or has room for a few messages only. So that the same bytes
//! are not sent again and again, the packs after a timeout are smaller, and a message ends in a small piece.

use std::collections::VecDeque;

use tidegate_model::message::MessageId;
use tidegate_model::{DeliveryId, Message, Mono, Outflow, Priority, Wall};

use super::PROBE_BYTES;
use crate::config::pack::{QOS0_BYTES_MAX, QOS0_MESSAGES_MAX};
use crate::link::age_limit::AgeLimit;
use crate::link::outbox::LinkOutbox;
use crate::requests::MessageTag;

/// A message that leaves in a pack.
#[derive(Debug)]
pub(super) struct PackMember {
    /// The ID by which the local broker settles the message. `None`: a QoS 0 message that is only in memory.
    pub delivery: Option<DeliveryId>,
    /// The ID by which the unpacker recognizes a duplicate.
    pub id: MessageId,
    pub message: Message,
    pub retain: bool,
    /// Whether the message is forwarded with QoS 0.
    pub is_qos0: bool,
    /// Whether the age limit applies to the message: it is from the bridge's queue, and no copy of a retained
    /// message.
    pub has_age_max: bool,
    /// Whether the whole message was written to a connection before.
    pub was_sent: bool,
    /// Until when the message waits for others to share its pack.
    pub due: Mono,
    /// The latest time for this message's pack to leave, so that neither this message nor one behind it
    /// expires on the way.
    pub latest: Mono,
    /// For a large message that is sent in pieces: the copy from which all pieces are cut, and the CRC-32 of
    /// its payload.
    pub whole: Option<Box<(Message, u32)>>,
}

impl PackMember {
    /// Whether the message has reached the age limit of its queue before any part of it was sent.
    #[inline]
    pub(super) fn is_too_old(&self, priority: Priority, age_limit: &AgeLimit, now: Wall) -> bool {
        let has_begun = || self.was_sent || self.whole.is_some();
        self.has_age_max && !has_begun() && age_limit.is_reached(priority, &self.message, now)
    }

    /// Settles the message after its pack was delivered. `is_unrouted`: the pack had no subscriber.
    pub(super) fn settle(&self, priority: Priority, is_unrouted: bool, outbox: &mut LinkOutbox) {
        match self.delivery {
            Some(delivery) if !self.is_qos0 => outbox.settle(priority, delivery, &self.message, is_unrouted),
            _ => outbox.account(priority, self.delivery, Outflow::SentQos0, &self.message),
        }
    }
}

/// A pack in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct SentPack {
    pub tag: MessageTag,
    /// The size of the pack's payload.
    pub bytes: usize,
    /// The number of messages that this pack completes: whole ones, or one whose final piece it carries.
    pub messages: usize,
    /// If this pack is a piece of a large message, the payload offset at which the next piece begins. 0 if
    /// none follows.
    pub offset: usize,
    pub sent_at: Mono,
    /// When the pack's PUBACK came, which starts the wait for the unpacker's receipt. Always `None` if
    /// receipts are off.
    pub accepted_at: Option<Mono>,
    /// Whether the pack is confirmed: by its PUBACK, or with receipts by the unpacker.
    pub is_acknowledged: bool,
    /// Whether the pack's PUBACK said that nobody subscribes.
    pub is_unrouted: bool,
}

/// The messages of one priority that leave in packs (its members), and their packs in flight.
#[derive(Debug, Default)]
pub(super) struct PackQueue {
    members: VecDeque<PackMember>,
    sent: VecDeque<SentPack>,
    /// How many messages at the front of `members` are completely sent, in packs that are still in flight.
    sent_members: usize,
    /// The total size of the messages that are not completely sent yet.
    unsent_bytes: usize,
    /// How many payload bytes of the oldest message are confirmed, if it is sent in pieces.
    settled_offset: usize,
    /// Whether a piece of the oldest message was acknowledged with "no matching subscribers", and so reached
    /// no unpacker.
    lacks_piece: bool,
    /// The number of QoS 0 messages here that are only in memory, and in no queue of the local broker.
    unqueued_messages: usize,
    unqueued_bytes: usize,
    /// The limit on the size of packs after a receipt has timed out. It doubles with each confirmed pack.
    bytes_max: Option<usize>,
    /// Whether the oldest message was in a pack whose receipt did not come in time.
    has_timed_out: bool,
    /// When a pack of this queue was most recently confirmed.
    pub acknowledged_at: Mono,
    /// How many packs have failed since one was last confirmed. Above 0, only one pack is in flight at a
    /// time.
    pub failures: u32,
    /// The earliest time at which the next pack may leave.
    pub paused_until: Mono,
    /// How often the oldest message was resent from its first piece because the central broker had lost the
    /// session.
    pub restarts: u8,
    /// Whether an unpacker has reported that it lacks the first pieces of the oldest message. They are resent
    /// at the receipt's timeout, unless another unpacker confirms the pack first.
    pub must_restart: bool,
    /// Whether the link's window has a placeholder that reserves a turn to send for this queue's next pack.
    pub is_offered: bool,
}

impl PackQueue {
    pub(super) fn push(&mut self, member: PackMember) {
        let bytes = member.message.size() as usize;
        self.unsent_bytes += bytes;
        if member.delivery.is_none() {
            self.unqueued_messages += 1;
            self.unqueued_bytes += bytes;
        }
        self.members.push_back(member);
    }

    /// Whether the QoS 0 messages that are only in memory use less than 1/`part` of their limits, in number
    /// and in bytes.
    pub(super) fn is_qos0_below_fraction(&self, divisor: usize) -> bool {
        self.unqueued_messages < QOS0_MESSAGES_MAX / divisor && self.unqueued_bytes < QOS0_BYTES_MAX / divisor
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    /// The number of messages that are completely sent, in packs that are still in flight.
    pub(super) fn sent_members(&self) -> usize {
        self.sent_members
    }

    pub(super) fn sent(&self) -> impl DoubleEndedIterator<Item = &SentPack> + ExactSizeIterator {
        self.sent.iter()
    }

    pub(super) fn messages(&self) -> impl Iterator<Item = &Message> {
        self.members.iter().map(|member| &member.message)
    }

    pub(super) fn members_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut PackMember> {
        self.members.iter_mut()
    }

    /// The unsent message at `index`, where 0 is the next to be packed.
    pub(super) fn unsent(&self, index: usize) -> Option<&PackMember> {
        self.members.get(self.sent_members + index)
    }

    pub(super) fn next_mut(&mut self) -> Option<&mut PackMember> {
        self.members.get_mut(self.sent_members)
    }

    /// How many bytes of the next message were already sent in pieces.
    pub(super) fn offset(&self) -> usize {
        self.sent.back().map_or(self.settled_offset, |last| last.offset)
    }

    /// The number of unsent messages, and their unsent bytes.
    pub(super) fn unsent_amount(&self) -> (usize, usize) {
        (self.members.len() - self.sent_members, self.unsent_bytes.saturating_sub(self.offset()))
    }

    /// Removes the unsent message at `index`.
    pub(super) fn remove_unsent(&mut self, index: usize) -> Option<PackMember> {
        let member = self.members.remove(self.sent_members + index)?;
        self.unsent_bytes -= member.message.size() as usize;
        self.forget(&member);
        // Reset the piece offsets if the removed message was next, so that its successor begins at offset 0.
        if index == 0 {
            let its_pieces = self.sent.iter_mut().rev().take_while(|pack| pack.messages == 0);
            for pack in its_pieces {
                pack.offset = 0;
            }
            if self.sent_members == 0 {
                self.settled_offset = 0;
                self.restarts = 0;
            }
        }
        Some(member)
    }

    pub(super) fn send(&mut self, pack: SentPack) {
        debug_assert!(
            self.offset() == 0 || pack.messages <= 1,
            "I3: a partly sent message is completed first"
        );
        debug_assert!(pack.offset == 0 || pack.messages == 0, "I1: only its final piece completes a message");
        let members = self.members.range(self.sent_members..self.sent_members + pack.messages);
        self.unsent_bytes -= members.map(|member| member.message.size() as usize).sum::<usize>();
        self.sent_members += pack.messages;
        self.sent.push_back(pack);
    }

    /// The messages that the most recently sent pack carries whole, or completes with their final piece.
    pub(super) fn last_sent_mut(&mut self) -> impl Iterator<Item = &mut PackMember> {
        let messages = self.sent.back().map_or(0, |last| last.messages);
        self.members.range_mut(self.sent_members - messages..self.sent_members)
    }

    /// Brings the deadline for sending each unsent message forward to `latest`, unless it is earlier already.
    pub(super) fn advance_deadlines(&mut self, latest: Mono) {
        let later =
            self.members.range_mut(self.sent_members..).rev().take_while(|member| member.latest > latest);
        for member in later {
            member.latest = latest;
        }
    }

    /// Records the PUBACK of a pack that now waits for its receipt. Returns its index among the packs in
    /// flight, or `None` if it is no longer in flight.
    pub(super) fn accept(&mut self, tag: MessageTag, now: Mono) -> Option<usize> {
        let place = self.sent.iter().position(|pack| pack.tag == tag)?;
        self.sent[place].accepted_at = Some(now);
        Some(place)
    }

    /// Since when the oldest pack waits for its receipt.
    pub(super) fn accepted_at(&self) -> Option<Mono> {
        self.sent.front()?.accepted_at
    }

    /// Marks a pack as confirmed, and returns its size in bytes. `None`: the pack is no longer in flight.
    pub(super) fn acknowledge(&mut self, tag: MessageTag, is_unrouted: bool) -> Option<usize> {
        let pack = self.sent.iter_mut().find(|pack| pack.tag == tag)?;
        pack.is_acknowledged = true;
        pack.is_unrouted = is_unrouted;
        Some(pack.bytes)
    }

    /// Removes the oldest message if its pack and all earlier packs are confirmed. The flag says whether the
    /// message, or a piece of it, had no subscriber.
    pub(super) fn take_settled(&mut self, now: Mono) -> Option<(PackMember, bool)> {
        loop {
            let first = self.sent.front_mut().filter(|first| first.is_acknowledged)?;
            let is_unrouted = first.is_unrouted || (self.settled_offset > 0 && self.lacks_piece);
            if first.messages > 0 {
                first.messages -= 1;
                self.sent_members -= 1;
                self.restarts = 0;
                self.has_timed_out = false;
                let member = self.members.pop_front()?;
                self.forget(&member);
                return Some((member, is_unrouted));
            }
            // Remove the confirmed pack, whose messages are all settled: keep its piece offset, and reset the
            // failure count.
            self.settled_offset = first.offset;
            self.acknowledged_at = now;
            self.failures = 0;
            self.lacks_piece = is_unrouted;
            self.must_restart = false;
            self.bytes_max = self.bytes_max.and_then(|bytes| bytes.checked_mul(2));
            self.sent.pop_front();
        }
    }

    /// Gives up the pack `tag` and all later ones, so that their messages are packed anew. Returns that
    /// pack's size in bytes, or `None` if it is no longer in flight.
    pub(super) fn recall(&mut self, tag: MessageTag) -> Option<usize> {
        let index = self.sent.iter().position(|pack| pack.tag == tag)?;
        let bytes = self.sent[index].bytes;
        self.recall_from(index);
        Some(bytes)
    }

    /// Gives up the packs in flight from `index` on, so that their messages are packed anew.
    pub(super) fn recall_from(&mut self, index: usize) {
        let messages: usize = self.sent.drain(index..).map(|pack| pack.messages).sum();
        let members = self.members.range(self.sent_members - messages..self.sent_members);
        self.unsent_bytes += members.map(|member| member.message.size() as usize).sum::<usize>();
        self.sent_members -= messages;
    }

    /// Gives up all packs in flight, because the receipt of the oldest is overdue. Their messages go into
    /// new, smaller packs.
    pub(super) fn time_out(&mut self) {
        // Limit packs to a quarter of the failed one. The next receipt, for a small test pack, doubles that to half.
        if let Some(failed) = self.sent.front().filter(|pack| pack.bytes > 2 * PROBE_BYTES) {
            self.bytes_max = Some(failed.bytes / 4);
        }
        self.has_timed_out = true;
        self.recall_from(0);
    }

    /// The size limit for the next pack after receipts have timed out, which keeps repeated sends cheap.
    /// `None`: no such limit applies.
    pub(super) fn bytes_max(&self) -> Option<usize> {
        let mut most = self.bytes_max.unwrap_or(usize::MAX);
        if self.has_timed_out
            && self.sent_members == 0
            && self.offset() > 0
            && let Some(whole) = self.unsent(0).and_then(|member| member.whole.as_ref())
        {
            // Limit the piece to the remaining payload, so that its header leaves only a small final piece. An
            // unpacker may store every piece but the final one, which is then resent again and again.
            most = most.min(whole.0.payload().len().saturating_sub(self.offset()));
        }
        (most < usize::MAX).then_some(most.max(PROBE_BYTES))
    }

    /// Gives up all packs in flight, and makes a partly sent message start again at its first piece. Returns
    /// whether any of its pieces had been confirmed.
    pub(super) fn restart(&mut self) -> bool {
        self.recall_from(0);
        self.must_restart = false;
        std::mem::take(&mut self.settled_offset) > 0
    }

    /// Removes the QoS 0 messages that are only in memory. No pack may be in flight.
    pub(super) fn take_unqueued(&mut self) -> Vec<PackMember> {
        debug_assert!(self.sent.is_empty() && self.sent_members == 0, "I6: all packs are recalled first");
        let mut taken = Vec::new();
        let mut index = 0;
        while self.unqueued_messages > 0
            && let Some(member) = self.unsent(index)
        {
            match member.delivery {
                Some(_) => index += 1,
                None => taken.extend(self.remove_unsent(index)),
            }
        }
        taken
    }

    fn forget(&mut self, member: &PackMember) {
        if member.delivery.is_none() {
            self.unqueued_messages -= 1;
            self.unqueued_bytes -= member.message.size() as usize;
        }
    }
}
