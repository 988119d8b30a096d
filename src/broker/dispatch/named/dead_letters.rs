//! Dead letters: messages that leave a named queue without having been taken, for a queue where somebody
//! looks at them.
//!
//! The copy joins the dead-letter queue in the batch in which the original leaves its own. It carries the
//! original's topic, payload and properties, and four user properties more: see [`ORIGIN`] and its
//! neighbours. It does not expire. A queue has no dead letters when it is defined so, and a dead-letter queue
//! has none of its own. When the dead-letter queue takes nothing, a message that was rejected stays where it
//! is (`links::set_aside` has more for those of bridges); one that has expired is dropped.

use tidegate_model::api::DeliveryId;
use tidegate_model::api::table::{GroupKey, QueueKey, SessionKey};
use tidegate_model::link::ledger::Outflow;
use tidegate_model::message::dead_letter::{COUNT, DETAIL, ORIGIN, REASON, TIME, UPSTREAM};
use tidegate_model::message::{DeliveryOptions, Message, MessageHead, Properties, Qos};
use tidegate_model::time::{Now, Wall};
use tidegate_model::topic::QUEUE_PREFIX;

use crate::dispatch::Dispatcher;
use crate::dispatch::acks::AckOutcome;
use crate::queue::Owner;
use crate::queue::window::Entry;
use crate::session::inflight::{Awaits, Held, Slot};

/// Why a message is a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A consumer rejected it permanently.
    Rejected,
    /// It came back too often.
    Redeliveries,
    /// Nobody took it in time.
    Expired,
    /// The central broker of a bridge does not take it.
    Poison,
    /// Damage of the store has cost the owner of its queue, or its transaction.
    Damage,
    /// It is a pack, and not all of it could be unpacked.
    Pack,
}

impl Reason {
    /// The value of [`REASON`].
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::Redeliveries => "redeliveries",
            Self::Expired => "expired",
            Self::Poison => "poison",
            Self::Damage => "damage",
            Self::Pack => "pack",
        }
    }
}

/// One of the user properties of a dead letter.
pub(crate) fn is_dead_letter_property(name: &str) -> bool {
    [ORIGIN, REASON, COUNT, TIME, UPSTREAM, DETAIL].contains(&name)
}

impl Dispatcher {
    /// The client is done with a delivery that it did not take: it leaves its queue, as a dead letter if that
    /// is possible.
    pub(crate) fn reject_permanently(&mut self, key: SessionKey, id: DeliveryId, now: Now) -> AckOutcome {
        let slot = self.sessions[key].inflight.get(id);
        let held = slot.filter(|slot| slot.stage == Awaits::Ack).and_then(|slot| slot.held.clone());
        let group = slot.and_then(|slot| self.group_of_slot(slot));
        if let (Some(held), Some(group)) = (held, group)
            && self.has_dead_letters(group)
            && !self.enqueue_dead(group, &held, Reason::Rejected, now)
        {
            return self.return_delivery(key, id, now);
        }
        self.settle(key, id, false, now)
    }

    /// The named queue that a delivery comes from.
    pub(crate) fn group_of_slot(&self, slot: &Slot) -> Option<GroupKey> {
        let queue = self.queues.get(slot.queue.key).filter(|queue| queue.serial() == slot.queue.serial)?;
        match queue.owner() {
            Owner::Group(group) if self.groups[group].is_named() => Some(group),
            _ => None,
        }
    }

    pub(crate) fn has_dead_letters(&self, group: GroupKey) -> bool {
        self.dead_letter_topic(group).is_some()
    }

    fn dead_letter_topic(&self, group: GroupKey) -> Option<String> {
        let group = &self.groups[group];
        let topic = format!("{QUEUE_PREFIX}{}", group.as_named()?.def.dead_letter.as_deref()?);
        (topic != group.name()).then_some(topic)
    }

    /// A message that has expired leaves its queue, for the dead-letter queue if it is defined so.
    pub(crate) fn settle_expired(&mut self, key: QueueKey, entry: &Entry, now: Now) {
        let is_kept = self.keep_expired(key, entry, now);
        let (seq, size) = (entry.seq, entry.message.size());
        let queue = &mut self.queues[key];
        if is_kept {
            queue.settle_stored_in(&mut self.journal, seq, size);
        } else {
            queue.settle_in(&mut self.journal, seq, size);
        }
        self.forget_returns(key, seq);
    }

    fn keep_expired(&mut self, key: QueueKey, entry: &Entry, now: Now) -> bool {
        let Owner::Group(group) = self.queues[key].owner() else { return false };
        if !self.groups[group].as_named().is_some_and(|named| named.def.dead_letter_expired) {
            return false;
        }
        let redeliveries = self.returns_of(group, entry.seq);
        let (message, options) = (entry.message.clone(), entry.options.clone());
        let held = Held { message, options, consumer: None, redeliveries };
        self.enqueue_dead(group, &held, Reason::Expired, now)
    }

    /// A message that is in flight comes back once too often: it leaves its queue instead. `false`: it goes
    /// back to its place.
    pub(crate) fn dead_letter_if_exhausted(
        &mut self,
        group: GroupKey,
        slot: &Slot,
        held: &Held,
        count: u32,
        now: Now,
    ) -> bool {
        let max = self.groups[group].as_named().and_then(|named| named.def.redeliveries_max);
        if max.is_none_or(|max| count <= max) || !self.has_dead_letters(group) {
            return false;
        }
        let held = Held { redeliveries: count, ..held.clone() };
        if !self.enqueue_dead(group, &held, Reason::Redeliveries, now) {
            return false;
        }
        let key = slot.queue.key;
        let queue = &mut self.queues[key];
        queue.settle(slot.size, Outflow::DeadLetter, &mut self.budget);
        self.stats.settled_refused += 1;
        queue.settle_stored_in(&mut self.journal, slot.seq, slot.size);
        self.forget_returns(key, slot.seq);
        true
    }

    /// A copy of a message joins the dead-letter queue of `group`, in the batch being built.
    pub(crate) fn enqueue_dead(&mut self, group: GroupKey, held: &Held, reason: Reason, now: Now) -> bool {
        let Some(topic) = self.dead_letter_topic(group) else { return false };
        let name = self.groups[group].name();
        let origin: Box<str> = name.strip_prefix(QUEUE_PREFIX).unwrap_or(name).into();
        let message =
            dead_letter(&held.message, &origin, reason, held.redeliveries, self.calendar.date(now.wall));
        self.put_dead_letter(&topic, message, held.options.qos, now)
    }

    /// A message of no known queue joins the dead-letter queue `target`, beyond its bounds if need be: it has
    /// no other place to wait in.
    pub(crate) fn put_ownerless(&mut self, target: GroupKey, message: &Message, now: Now) {
        let letter = dead_letter(message, "", Reason::Damage, 0, self.calendar.date(now.wall));
        self.stats.dead_letters += 1;
        let options = DeliveryOptions { qos: Qos::AtLeastOnce, retain: false, subscription_ids: None };
        self.join_from_elsewhere(self.groups[target].queue(), &letter, &options, now);
    }

    pub(crate) fn put_dead_letter(&mut self, topic: &str, message: Message, qos: Qos, now: Now) -> bool {
        let Ok(target) = self.named_queue(topic) else { return false };
        let queue = self.groups[target].queue();
        if !self.makes_room_for(queue, &message) {
            return false;
        }
        self.stats.dead_letters += 1;
        let options = DeliveryOptions { qos, retain: false, subscription_ids: None };
        self.join_from_elsewhere(queue, &message, &options, now);
        true
    }
}

/// The message with its dead-letter properties.
pub(crate) fn dead_letter(
    message: &Message,
    origin: &str,
    reason: Reason,
    count: u32,
    date: Wall,
) -> Message {
    let mut properties: Properties = message.properties().cloned().unwrap_or_default();
    let explains = |name: &str| match reason {
        Reason::Poison => [UPSTREAM, DETAIL].contains(&name),
        Reason::Pack => name == DETAIL,
        _ => false,
    };
    properties.user.retain(|(name, _)| explains(name) || !is_dead_letter_property(name));
    let story = [
        (ORIGIN, origin.to_owned()),
        (REASON, reason.text().to_owned()),
        (COUNT, count.to_string()),
        (TIME, date.0.to_string()),
    ];
    let known = story.into_iter().filter(|(_, value)| !value.is_empty());
    properties.user.extend(known.map(|(name, value)| (name.into(), value.into())));
    let head = MessageHead {
        qos: message.qos(),
        retain: false,
        published: message.published(),
        expires: None,
        properties: Some(Box::new(properties)),
    };
    message.with_head(head)
}
