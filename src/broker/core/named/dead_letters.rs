//! Dead letters: messages that move from their queue to a dead-letter queue, because nobody accepted them.
//!
//! The copy joins the dead-letter queue in the batch in which the original leaves its own. It carries the
//! original's topic, payload and properties, and four user properties more: see [`ORIGIN`] and its
//! neighbours. It does not expire. A queue has no dead letters when it is defined so, and a dead-letter queue
//! has none of its own. When the dead-letter queue takes nothing, a message that was rejected stays where it
//! is (`bridges::postponed` has more for those of bridges); one that has expired is dropped.

use tidegate_model::limits::DURABLE_SUBSCRIPTION_PREFIX;
use tidegate_model::message::dead_letter::{CLIENT, COUNT, DETAIL, ORIGIN, REASON, TIME, UPSTREAM};
use tidegate_model::status::QueueName;
use tidegate_model::topic::QUEUE_PREFIX;
use tidegate_model::{DeliveryOptions, GroupKey, Message, MessageHead, Now, Properties, Qos, Wall};

use crate::core::space::RejectedBy;
use crate::core::{CoreView, Dispatcher};
use crate::state::queue::group::Group;
use crate::state::queue::overflow::OverflowOutcome;
use crate::state::queue::{Queue, QueueRef};
use crate::state::router::{Route, Sink};
use crate::state::session::in_flight::RedeliveryCopy;

/// What became of a message that may be a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeadLetterOutcome {
    /// A copy has joined the dead-letter queue, and is part of the next disk write. The caller removes the
    /// original.
    Enqueued,
    /// The message's queue is not configured to make a dead letter of it.
    NotWanted,
    /// The dead-letter queue is full, or cannot be made.
    NoRoom,
}

/// Why a message is a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterReason {
    /// A consumer has rejected the message for good.
    Rejected,
    /// Consumers have returned the message too often.
    Redeliveries,
    /// The message has expired in its queue.
    Expired,
    /// The central broker of a bridge rejects the message.
    Poison,
    /// Damage of the store has destroyed the owner of the message's queue, or its transaction.
    Damage,
    /// The message is a pack, and not all of it could be unpacked.
    Pack,
    /// The message's topic is invalid, and its publisher cannot be told.
    Topic,
}

impl DeadLetterReason {
    /// The text for a dead letter's user property [`REASON`].
    pub fn text(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::Redeliveries => "redeliveries",
            Self::Expired => "expired",
            Self::Poison => "poison",
            Self::Damage => "damage",
            Self::Pack => "pack",
            Self::Topic => "topic",
        }
    }
}

/// Whether `name` is one of the user properties that the broker adds to a dead letter.
pub(crate) fn is_dead_letter_property(name: &str) -> bool {
    [ORIGIN, REASON, COUNT, TIME, UPSTREAM, DETAIL, CLIENT].contains(&name)
}

/// The last user property of this name.
pub(crate) fn property<'a>(letter: &'a Message, name: &str) -> Option<&'a str> {
    letter.properties()?.user.iter().rfind(|(other, _)| &**other == name).map(|(_, value)| &**value)
}

impl Dispatcher {
    /// The routes to the named queues that make a dead letter of an expired message.
    #[cold]
    pub(in crate::core) fn routes_to_dead_letters(&self, routes: &[Route]) -> Vec<Route> {
        let keeps = |key| self.groups[key].def().is_some_and(|def| def.dead_letter_expired);
        routes.iter().filter(|route| matches!(route.sink, Sink::Group(key) if keeps(key))).cloned().collect()
    }

    /// Copies a message to the dead-letter queue of `from`, if that queue's definition asks for it for
    /// `reason`.
    pub(in crate::core) fn enqueue_dead_letter(
        &mut self,
        from: QueueRef,
        redelivery_copy: &RedeliveryCopy,
        reason: DeadLetterReason,
        now: Now,
    ) -> DeadLetterOutcome {
        let group = self.queues.group_of(from).map(|key| &self.groups[key]);
        let Some((origin, topic)) =
            group.and_then(|group| route(group, reason, redelivery_copy.redeliveries))
        else {
            return DeadLetterOutcome::NotWanted;
        };
        let letter = dead_letter(
            &redelivery_copy.message,
            origin,
            reason,
            redelivery_copy.redeliveries,
            self.calendar.date(now.wall),
        );
        if !self.put_dead_letter(&topic, letter, redelivery_copy.options.qos, now) {
            return DeadLetterOutcome::NoRoom;
        }

        let is_by_consumer = matches!(reason, DeadLetterReason::Rejected | DeadLetterReason::Redeliveries);
        if is_by_consumer && let Some(group) = self.queues.group_of(from) {
            self.observer.record_dead_letter(self.groups[group].name());
        }
        DeadLetterOutcome::Enqueued
    }

    /// Whether a message that is rejected from this queue becomes a dead letter.
    pub(super) fn makes_dead_letters(&self, from: QueueRef) -> bool {
        let group = self.queues.group_of(from);
        group.is_some_and(|key| route(&self.groups[key], DeadLetterReason::Rejected, 0).is_some())
    }

    /// Puts a message of no known queue into the dead-letter queue `target`, beyond its bounds if necessary:
    /// the message has no other place to wait in.
    pub(crate) fn put_ownerless(&mut self, target: GroupKey, message: &Message, now: Now) {
        let letter = dead_letter(message, "", DeadLetterReason::Damage, 0, self.calendar.date(now.wall));
        self.stats.dead_letters += 1;
        let options = DeliveryOptions { qos: Qos::AtLeastOnce, retain: false, subscription_ids: None };
        self.join_from_elsewhere(self.groups[target].queue(), &letter, &options, now);
    }

    /// Puts a dead letter into the named queue with this `topic`. Returns `false` if that queue is full, or
    /// cannot be created.
    pub(crate) fn put_dead_letter(&mut self, topic: &str, message: Message, qos: Qos, now: Now) -> bool {
        let Ok(target) = self.named_queue(topic) else { return false };
        let queue = self.groups[target].queue();
        if self.planner().displaces_in_vain(queue, message.size()) {
            // Drop a dead letter that can never fit: `drop-head` prefers a loss to a message that stays behind.
            self.admit(queue, OverflowOutcome::DropNew, &message);
            return true;
        }
        if !self.makes_room_for(queue, &message) {
            return false;
        }
        self.admit_dead_letter(queue, &message, now);
        self.stats.dead_letters += 1;
        let options = DeliveryOptions { qos, retain: false, subscription_ids: None };
        self.join_from_elsewhere(queue, &message, &options, now);
        true
    }
}

impl<'a> CoreView<'a> {
    /// The dead-letter queue `name`, if it exists.
    pub(crate) fn dead_letter_queue(self, name: &str) -> Option<&'a Queue> {
        self.group_named(&format!("{QUEUE_PREFIX}{name}")).map(|group| &self.queues[group.queue()])
    }

    /// Whether the dead-letter queue `name` takes a message that has no queue to wait in. Such messages leave half of
    /// its limits to those that have.
    pub(super) fn has_ample_room_for_rejected(self, name: &str, message: &Message, now: Now) -> bool {
        self.dead_letter_queue(name).is_none_or(Queue::is_below_half)
            && !self.misses_dead_letter(name, message, RejectedBy::Site, now)
    }
}

/// The name of the named queue `group`, and the topic of its dead-letter queue. `None` if `group` makes no
/// dead letter, for `reason`, of a message that consumers have returned `returns` times.
fn route(group: &Group, reason: DeadLetterReason, returns: u32) -> Option<(&str, String)> {
    let def = group.def()?;
    let origin = group.name().strip_prefix(QUEUE_PREFIX)?;
    let is_wanted = match reason {
        DeadLetterReason::Expired => def.dead_letter_expired,
        DeadLetterReason::Redeliveries => def.redeliveries_max.is_some_and(|max| returns > max),
        _ => true,
    };
    let target = def.dead_letter.as_deref()?;
    if !is_wanted || target == origin {
        return None;
    }
    // Keep the prefix where the label alone would name another kind of queue.
    let is_ambiguous = QueueName::is_full(origin) || origin.starts_with(DURABLE_SUBSCRIPTION_PREFIX);
    Some((if is_ambiguous { group.name() } else { origin }, format!("{QUEUE_PREFIX}{target}")))
}

/// Copies `message` as a dead letter: without expiry, and with user properties for its former queue (`origin`),
/// the `reason`, the `count` of failed deliveries and the `date`. It keeps RETAIN, so that a move back to a bridge
/// can restore the retained value. No delivery of it has that flag.
pub(crate) fn dead_letter(
    message: &Message,
    origin: &str,
    reason: DeadLetterReason,
    count: u32,
    date: Wall,
) -> Message {
    let mut properties: Properties = message.properties().cloned().unwrap_or_default();
    let explains = |name: &str| match reason {
        DeadLetterReason::Poison => [UPSTREAM, DETAIL].contains(&name),
        DeadLetterReason::Pack | DeadLetterReason::Topic => [DETAIL, CLIENT].contains(&name),
        _ => false,
    };
    properties.user.retain(|(name, _)| explains(name) || !is_dead_letter_property(name));
    let added = [
        (ORIGIN, origin.to_owned()),
        (REASON, reason.text().to_owned()),
        (COUNT, count.to_string()),
        (TIME, date.0.to_string()),
    ];
    let known = added.into_iter().filter(|(_, value)| !value.is_empty());
    properties.user.extend(known.map(|(name, value)| (name.into(), value.into())));
    let head = MessageHead {
        qos: message.qos(),
        retain: message.retain(),
        published: message.published(),
        expires: None,
        properties: Some(Box::new(properties)),
    };
    message.with_head(head)
}

#[cfg(test)]
mod tests {
    use tidegate_model::api::table::Key;
    use tidegate_model::memory::Pool;
    use tidegate_model::{QueueDef, QueueId, QueueKey};

    use super::*;
    use crate::state::queue::group::named::NamedQueueState;

    #[test]
    fn the_definition_says_which_messages_are_dead_letters_and_a_dead_letter_queue_has_none() {
        let def = QueueDef {
            dead_letter: Some("dead".into()),
            dead_letter_expired: false,
            redeliveries_max: Some(2),
            ..QueueDef::default()
        };
        let named = || NamedQueueState::new(QueueId(1), def.clone(), 0, &Pool::new(u64::MAX));
        let [jobs, dead] =
            ["$queue/jobs", "$queue/dead"].map(|topic| Group::named(topic, QueueKey::at(0), named()));
        assert_eq!(route(&jobs, DeadLetterReason::Rejected, 0), Some(("jobs", "$queue/dead".to_owned())));
        assert_eq!(
            [2, 3].map(|returns| route(&jobs, DeadLetterReason::Redeliveries, returns).is_some()),
            [false, true]
        );
        assert_eq!(
            [route(&jobs, DeadLetterReason::Expired, 0), route(&dead, DeadLetterReason::Rejected, 0)],
            [None, None]
        );
    }
}
