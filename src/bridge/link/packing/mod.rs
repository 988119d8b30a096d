//! Packing: messages leave as [packs](tidegate_model::pack), and large ones in pieces. Pure.
//!
//! Deliveries wait in a `queue` for each priority, beside the window. When a pack is due, a placeholder joins
//! the window and takes its turn like a message. The pack is made at the moment at which it is sent
//! (`write`), so it holds all that has come by then, with the expiry intervals and RETAIN flags of that
//! moment. To the window, the timeouts and the rate limits it is one message.
//!
//! A pack is never resent as it was: when it is refused or its connection ends, its messages are packed anew
//! (`answers`), and the unpacker drops repeats by their ids. The central broker does not see these messages,
//! so nothing that it does to a pack makes them dead letters.
//!
//! Bounds: for each priority [`HELD_MESSAGES_MAX`] deliveries, and the QoS 0 messages that
//! [`QOS0_MESSAGES_MAX`](crate::config::pack::QOS0_MESSAGES_MAX) allows.

mod answers;
mod queue;
mod size;
mod write;

use tidegate_model::api::Delivery;
use tidegate_model::link::is_answer;
use tidegate_model::link::ledger::{DropCause, Outflow};
use tidegate_model::link::placement::fnv;
use tidegate_model::link::priority::Priority;
use tidegate_model::message::{Message, MessageId, Qos};
use tidegate_model::pack;
use tidegate_model::time::{Mono, Now};

use super::window::Entry;
use super::{Link, Notice};
use crate::config::LinkConfig;
use crate::config::pack::{HELD_MESSAGES_MAX, PackConfig};
use crate::status::LinkState;
use queue::{Member, PackQueue};
use size::PackSize;

/// Messages in one pack. More would compress no better.
const PACK_MESSAGES_MAX: usize = 400;
/// A pack takes this part of the adaptive window, so that an urgent message does not wait long behind it.
const WINDOW_PART: u64 = 4;
/// The adaptive window makes packs no smaller, in bytes: they would compress badly.
const TARGET_BYTES_MIN: usize = 6 << 10;
/// The same for `bytes_per_second_max`, which allows a second's worth.
const RATE_BYTES_MIN: usize = 1 << 10;
/// The local broker hands a backlog out in bursts. Its messages wait so long for the rest of a burst, in
/// milliseconds.
const BURST_MILLIS: u64 = 50;
/// What a PUBLISH packet needs beside its topic, its path mark and its payload, in bytes.
const HEADER_BYTES: usize = 32;

/// The packs of one link.
#[derive(Debug)]
pub(super) struct Packer {
    config: PackConfig,
    /// By priority.
    queues: [PackQueue; Priority::ALL.len()],
    size: PackSize,
    /// Deliveries of each priority that the local broker is to hand out; 0 while there is no connection.
    prefetch: u16,
    /// The last id for a message that was stored without one. It lasts only as long as the delivery, so such
    /// a message may come twice after a restart.
    last_id: MessageId,
    /// When the next pack is due.
    wake_at: Option<Mono>,
    /// The pack that the protocol is about to write: its priority, and the bytes of the messages in it.
    unwritten: Option<(Priority, usize)>,
    /// The address in use has resumed a session before.
    keeps_sessions: bool,
}

impl Packer {
    /// `None`: the link sends no packs. `seed` is random, and another one at each start.
    pub(super) fn new(link: &LinkConfig, seed: u64) -> Option<Box<Self>> {
        let config = link.pack.clone()?;
        let header = HEADER_BYTES + config.topic.len() + link.via_id().len();
        let bytes_max =
            (link.packet_bytes_max as usize).saturating_sub(header).min(config.bytes_max as usize);
        Some(Box::new(Self {
            config,
            queues: Default::default(),
            size: PackSize::new(bytes_max),
            prefetch: 0,
            last_id: MessageId { run: fnv(&seed.to_le_bytes()), number: 0 },
            wake_at: None,
            unwritten: None,
            keeps_sessions: false,
        }))
    }

    /// The deliveries belong to an attachment that is over.
    pub(super) fn clear(&mut self) {
        (self.queues, self.wake_at) = (Default::default(), None);
    }

    pub(super) fn prefetch(&self) -> u16 {
        self.prefetch
    }

    pub(super) fn next_deadline(&self) -> Option<Mono> {
        self.wake_at
    }

    pub(super) fn handle_timeout(&mut self, now: Mono) {
        self.wake_at.take_if(|at| *at <= now);
    }

    /// Number and size of the messages of this priority that wait for a pack.
    pub(super) fn waiting(&self, priority: Priority) -> (u64, u64) {
        let (messages, bytes) = self.queues[priority as usize].unsent_amount();
        (messages as u64, bytes as u64)
    }

    /// Messages that are held, and those of them in packs in flight.
    pub(super) fn messages(&self) -> (usize, usize) {
        self.queues
            .iter()
            .fold((0, 0), |(held, sent), queue| (held + queue.len(), sent + queue.sent_members()))
    }

    /// Placeholders in the window.
    pub(super) fn placeholders(&self) -> usize {
        self.queues.iter().filter(|queue| queue.is_offered).count()
    }

    /// Messages of other priorities that `newer` may overtake on its topic lose their RETAIN flag.
    fn outdate(&mut self, priority: Priority, newer: &Message) {
        let others = self.queues.iter_mut().zip(Priority::ALL).filter(|(_, of)| *of != priority);
        for member in others.flat_map(|(queue, _)| queue.members_mut()).filter(|member| member.retain) {
            let is_older = member.message.published() <= newer.published();
            member.retain = !(is_older && member.message.topic_bytes() == newer.topic_bytes());
        }
    }

    fn id_of(&mut self, message: &Message) -> MessageId {
        message.id().unwrap_or_else(|| {
            self.last_id.number += 1;
            self.last_id
        })
    }

    /// Until when a message that comes now waits for others.
    fn due(&self, priority: Priority, message: &Message, now: Now) -> Mono {
        let age = now.wall.millis_since(message.published());
        let least = if age > BURST_MILLIS { BURST_MILLIS } else { 0 };
        let millis = self.config.within_millis.saturating_sub(age).max(least);
        now.mono.plus_millis(if priority == Priority::High { 0 } else { millis })
    }

    /// When the next pack of a priority may leave; `None`: there is none, or it waits for an answer.
    fn next_due(&self, priority: Priority, target: usize) -> Option<Mono> {
        let queue = &self.queues[priority as usize];
        let next = queue.unsent(0)?;
        let (messages, bytes) = queue.unsent_amount();
        let is_full = messages >= PACK_MESSAGES_MAX || bytes >= self.size.budget(target);
        // A smaller pack that follows one which is refused for its size would overtake it.
        let may_overtake =
            (!is_full || self.size.is_limited()) && queue.sent().any(|pack| !self.size.is_proven(pack.bytes));
        if may_overtake || (queue.failures > 0 && queue.sent().len() > 0) {
            return None;
        }
        let is_due = is_full || queue.offset() > 0 || !queue.is_unqueued_below(4);
        Some(if is_due { queue.rest_until } else { queue.rest_until.max(next.due) })
    }
}

impl Link {
    /// A delivery for a link that sends packs.
    #[inline(never)]
    pub(super) fn on_delivery_to_pack(&mut self, priority: Priority, delivery: Delivery, now: Now) {
        let mapped = self.out_rules.map(delivery.message.topic());
        let (Some(packer), Some((topic, rule))) = (&mut self.packer, mapped) else {
            return self.on_delivery(priority, delivery);
        };
        if topic == packer.config.topic {
            return self.reject_on_pack_topic(priority, delivery);
        }
        if !pack::may_hold(&packer.config.topic, &topic) || is_answer(&delivery.message) {
            return self.on_delivery(priority, delivery);
        }
        let Delivery { id, message, retain, .. } = delivery;
        let is_offline = self.state != LinkState::Up;
        if id.is_none() && (is_offline || !packer.queues[priority as usize].is_unqueued_below(1)) {
            let cause = if is_offline { DropCause::Qos0Offline } else { DropCause::Qos0Congested };
            return self.account(priority, None, Outflow::Dropped(cause), &message);
        }
        if retain {
            packer.outdate(priority, &message);
        }
        let (is_qos0, due) =
            (id.is_none() || rule.qos == Qos::AtMostOnce, packer.due(priority, &message, now));
        let (delivery, id) = (id, packer.id_of(&message));
        let member = Member { delivery, id, message, retain, is_qos0, was_sent: false, due, whole: None };
        packer.queues[priority as usize].push(member);
        self.subscribers.delivered(priority, || packer.config.topic.as_str().into());
    }

    /// The unpacker would take the message for a pack of this gateway.
    fn reject_on_pack_topic(&mut self, priority: Priority, delivery: Delivery) {
        let Delivery { id, message, retain, duplicate, .. } = delivery;
        let Some(id) = id else {
            return self.account(priority, None, Outflow::Dropped(DropCause::Qos0Refused), &message);
        };
        let why = "its topic at the central broker is the bridge's pack topic";
        let (topic, bytes) = (message.topic().to_owned(), message.payload().len());
        self.notice(Notice::DeadLetter { topic, bytes, why: why.to_owned() });
        self.dead_letter(&Entry::new(priority, id, message, retain, duplicate), why);
    }

    /// Puts a placeholder into the window for each pack that is due.
    #[inline(never)]
    pub(super) fn offer_packs(&mut self, now: Mono) {
        let due = Priority::ALL.map(|priority| self.pack_due(priority));
        let Some(packer) = &mut self.packer else { return };
        packer.wake_at = due.into_iter().flatten().filter(|at| *at > now).min();
        for ((queue, priority), due) in packer.queues.iter_mut().zip(Priority::ALL).zip(due) {
            if due.is_some_and(|at| at <= now) && !std::mem::replace(&mut queue.is_offered, true) {
                self.window.push(Entry::placeholder(priority, &packer.config.topic));
            }
        }
    }

    fn pack_due(&self, priority: Priority) -> Option<Mono> {
        let packer = self.packer.as_ref()?;
        let next = packer.queues[priority as usize].unsent(0)?;
        packer.next_due(priority, self.pack_target()).filter(|_| !self.subscribe_first.holds(&next.message))
    }

    /// The size of a pack that suits the uplink, in bytes.
    fn pack_target(&self) -> usize {
        let window = self.window.adaptive_bytes().map(|bytes| (bytes / WINDOW_PART) as usize);
        let rate = self.config.bytes_per_second_max.map(|bytes| (bytes as usize).max(RATE_BYTES_MIN));
        let limit = self.packer.as_ref().map(|packer| packer.size.bytes_max());
        [window.map(|bytes| bytes.max(TARGET_BYTES_MIN)), rate, limit]
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(0)
    }

    /// Has the local broker hand out twice what is in flight, and more for the next packs.
    pub(super) fn prefetch_for_packs(&mut self) {
        let Some(packer) = &mut self.packer else { return };
        let sent = packer.queues.iter().map(PackQueue::sent_members).max().unwrap_or(0);
        let needed = (2 * (sent + PACK_MESSAGES_MAX)).next_power_of_two().min(HELD_MESSAGES_MAX.into());
        packer.prefetch = packer.prefetch.max(needed as u16);
    }
}
