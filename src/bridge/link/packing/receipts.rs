//! With receipts a pack is settled when an unpacker has taken it, and not at its PUBACK. Pure.
//!
//! The window, the timeouts of the connection and the rate limits are done with a pack at its PUBACK. So a
//! missing receipt ends no connection, and is no sign of a bad message or of a rate limit.
//!
//! A large message for which the unpacker has no room stays queued, and costs about twice its size. Later
//! attempts repeat only a small last piece of it.

use tidegate_model::bridge::placement::fnv;
use tidegate_model::pack::{self, Receipt, ReceiptOutcome, RejectedMessages};
use tidegate_model::status::ReceiptStatus;
use tidegate_model::{DeliveryId, Message, Mono, Priority};

use super::queue::{PackMember, PackQueue};
use super::stream::PackStream;
use crate::link::LinkNotice;
use crate::link::outbox::LinkOutbox;
use crate::requests::MessageTag;

const NOT_CONFIRMED: &str = "no receipt confirms the packs, so their messages stay queued. The unpacker must run, \
                             and the central ACL must allow the pack topic and its receipt topic. \
                             For details, run tidegate status";
const OUT_OF_SEQUENCE: &str = "a pack before this one is missing";
const START_AGAIN: &str = "it lacks the first pieces of a message";

type Queues = [PackQueue; Priority::ALL.len()];

/// The results of an unpacker's receipt that the link must act on, such as the messages that it rejects.
#[derive(Debug, Default)]
pub(in crate::link) struct ReceiptEffects {
    /// The messages with RETAIN that the unpacker has stored.
    pub retained: Vec<Message>,
    /// The messages that the unpacker rejects for good, each with the reason.
    pub rejected: Vec<(Priority, Option<DeliveryId>, Message, String)>,
    /// Whether the receipt has confirmed a pack.
    pub(super) is_taken: bool,
    /// Whether the receipt confirms the empty pack that tells the unpacker that packing was turned off.
    pub is_last: bool,
}

/// Matches the unpackers' receipts to one link's packs in flight, and detects overdue receipts.
#[derive(Debug)]
pub(super) struct ReceiptTracker {
    topic: String,
    /// For each priority, the numbering of its packs and the timeout for their receipts.
    streams: [PackStream; Priority::ALL.len()],
    /// Each priority's wait for a receipt, from a PUBACK until a pack is confirmed.
    waits: [Option<ReceiptWait>; Priority::ALL.len()],
    /// When the last receipt came.
    heard_at: Option<Mono>,
}

#[derive(Debug)]
struct ReceiptWait {
    since: Mono,
    /// The reason that an unpacker gave for not storing a pack of this priority.
    reason: Option<String>,
}

impl ReceiptTracker {
    pub(super) fn new(pack_topic: &str, seed: u64) -> Self {
        let stream = |priority| PackStream::new(fnv(format!("{priority:?} {seed}").as_bytes()));
        let topic = pack::receipt_topic(pack_topic);
        let streams = Priority::ALL.map(stream);
        Self { topic, streams, waits: Default::default(), heard_at: None }
    }

    pub(super) fn topic(&self) -> &str {
        &self.topic
    }

    pub(super) fn stream(&self, priority: Priority) -> &PackStream {
        &self.streams[priority as usize]
    }

    pub(super) fn stream_mut(&mut self, priority: Priority) -> &mut PackStream {
        &mut self.streams[priority as usize]
    }

    /// Starts the wait for a pack's receipt, now that the central broker has acknowledged the pack.
    /// `is_unrouted`: nobody subscribes to it there, which shortens the wait.
    pub(super) fn accepted(
        &mut self,
        priority: Priority,
        tag: MessageTag,
        is_unrouted: bool,
        queues: &mut Queues,
        now: Mono,
    ) {
        let Some(place) = queues[priority as usize].accept(tag, now) else { return };
        self.waits[priority as usize].get_or_insert(ReceiptWait { since: now, reason: None });
        if is_unrouted {
            self.streams[priority as usize].record_not_stored(place, now);
        }
    }

    /// Applies an unpacker's receipt. If it confirms the oldest pack in flight of its priority, that pack's
    /// messages leave their queue. If it confirms a later one, a receipt was lost, and all packs in flight of
    /// that priority are resent. A declined pack is retried soon. A receipt for a pack that is not in flight
    /// only shows that an unpacker runs.
    pub(super) fn receive(
        &mut self,
        receipt: Receipt,
        queues: &mut Queues,
        outbox: &mut LinkOutbox,
        now: Mono,
    ) -> ReceiptEffects {
        self.heard_at = Some(now);
        let mut confirmed = ReceiptEffects::default();
        for priority in Priority::ALL {
            let at = priority as usize;
            let stream = &mut self.streams[at];
            let queue = &mut queues[at];
            let wait = &mut self.waits[at];
            if !stream.has_name(receipt.stream) {
                // Bring this priority's retry forward, since an unpacker is running, unless it gave a reason for
                // the wait.
                if wait.as_ref().is_none_or(|wait| wait.reason.is_none()) {
                    stream.on_unpacker_heard(now);
                }
                continue;
            }
            let Some(place) = stream.place_of(receipt.number, queue.sent().len()) else { continue };
            let reason = match &receipt.outcome {
                ReceiptOutcome::Taken(rejected) if place == 0 => {
                    let sent_at = queue.sent().next().map_or(now, |pack| pack.sent_at);
                    stream.take(sent_at, queue.accepted_at().unwrap_or(now), queue.sent().len(), now);
                    confirmed = settle_oldest(priority, queue, rejected, outbox, now);
                    *wait = queue.accepted_at().map(|_| ReceiptWait { since: now, reason: None });
                    continue;
                }
                // Resend all packs in flight if a later one is confirmed first: the older pack's receipt is lost,
                // and may have rejected messages.
                ReceiptOutcome::Taken(_) => {
                    queue.recall_from(0);
                    continue;
                }
                ReceiptOutcome::NotNow(reason) => reason.as_str(),
                ReceiptOutcome::OutOfSequence => OUT_OF_SEQUENCE,
                ReceiptOutcome::StartAgain => START_AGAIN,
            };
            stream.record_not_stored(place, now);
            if place == 0 && receipt.outcome == ReceiptOutcome::StartAgain {
                queue.must_restart = true;
            }
            let wait = wait.get_or_insert(ReceiptWait { since: now, reason: None });
            // Prefer the oldest pack's reason for the status, since that pack blocks the others.
            if place == 0 || wait.reason.is_none() {
                wait.reason = Some(reason.to_owned());
            }
        }
        confirmed
    }

    pub(super) fn next_deadline(&self, queues: &Queues) -> Option<Mono> {
        let pairs = self.streams.iter().zip(queues);
        pairs.filter_map(|(stream, queue)| Some(stream.deadline(queue.accepted_at()?))).min()
    }

    /// Gives up the packs whose receipts are overdue, so that their messages are packed and sent anew.
    /// A long wait is logged once, because the site forwards nothing meanwhile.
    pub(super) fn handle_timeout(&mut self, queues: &mut Queues, outbox: &mut LinkOutbox, now: Mono) {
        let priorities = self.streams.iter_mut().zip(queues).zip(&mut self.waits);
        for ((stream, queue), wait) in priorities {
            let Some(accepted_at) = queue.accepted_at().filter(|at| stream.deadline(*at) <= now) else {
                continue;
            };
            if stream.expire(accepted_at, now) {
                outbox.notice(LinkNotice::Warning(NOT_CONFIRMED.to_owned()));
            }
            // Clear the unpacker's earlier reason if no receipt has come since this pack's PUBACK: it is out of date.
            if self.heard_at < Some(accepted_at)
                && let Some(wait) = wait
            {
                wait.reason = None;
            }
            queue.time_out();
            if queue.must_restart {
                queue.restart();
            }
        }
    }

    /// Whether an unpacker has said why it does not store the oldest pack of this priority.
    pub(super) fn was_rejected(&self, priority: Priority) -> bool {
        self.waits[priority as usize].as_ref().is_some_and(|wait| wait.reason.is_some())
    }

    /// Whether any pack waits for a receipt from an unpacker that has not timed out.
    pub(super) fn are_expected(&self, queues: &Queues) -> bool {
        self.streams.iter().zip(queues).any(|(stream, queue)| queue.sent().len() > 0 && !stream.is_stalled())
    }

    pub(super) fn connection_ended(&mut self) {
        for (stream, wait) in self.streams.iter_mut().zip(&mut self.waits) {
            stream.connection_ended();
            if !stream.is_stalled() {
                *wait = None;
            }
        }
    }

    pub(super) fn restart_waits(&mut self, now: Mono) {
        for stream in &mut self.streams {
            stream.restart_wait(now);
        }
    }

    pub(super) fn retry(&mut self, now: Mono) {
        for stream in &mut self.streams {
            stream.retry(now);
        }
    }

    pub(super) fn status(&self, queues: &[PackQueue], now: Mono) -> ReceiptStatus {
        let waits = self.waits.iter().zip(queues).filter(|(_, queue)| queue.len() > 0);
        let longest = waits.filter_map(|(wait, _)| wait.as_ref()).min_by_key(|wait| wait.since);
        ReceiptStatus {
            heard_ms: self.heard_at.map(|at| now.millis_since(at)),
            waiting_ms: longest.map(|wait| now.millis_since(wait.since)),
            reason: longest.and_then(|wait| wait.reason.clone()),
        }
    }
}

/// Settles the messages of the oldest pack of `queue`, except the `rejected` ones, which are returned.
fn settle_oldest(
    priority: Priority,
    queue: &mut PackQueue,
    rejected: &[RejectedMessages],
    outbox: &mut LinkOutbox,
    now: Mono,
) -> ReceiptEffects {
    let mut confirmed = ReceiptEffects { is_taken: true, ..ReceiptEffects::default() };
    let Some(&oldest) = queue.sent().next() else { return confirmed };
    let mut reasons = vec![None; oldest.messages.max(1)];
    for RejectedMessages { messages, reason } in rejected {
        for index in messages {
            if let Some(slot) = reasons.get_mut(usize::from(*index)) {
                *slot = Some(reason);
            }
        }
    }
    let mut reject = |member: PackMember, reason: &String| {
        let why = format!("the unpacker rejected it: {reason}");
        confirmed.rejected.push((priority, member.delivery, member.message, why));
    };
    queue.acknowledge(oldest.tag, false);
    let mut index = 0;
    while let Some((member, _)) = queue.take_settled(now) {
        match reasons[index] {
            Some(reason) => reject(member, reason),
            None => {
                if member.retain {
                    confirmed.retained.push(member.message.clone());
                }
                member.settle(priority, false, outbox);
            }
        }
        index += 1;
    }
    // Reject the whole message if a piece of it is rejected. Pieces of an expired message have offset 0.
    if oldest.offset > 0
        && let Some(reason) = reasons[0]
    {
        queue.recall_from(0);
        if let Some(member) = queue.remove_unsent(0) {
            reject(member, reason);
        }
    }
    confirmed
}
