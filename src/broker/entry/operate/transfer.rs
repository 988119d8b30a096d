//! Takes waiting messages out of a queue, and puts messages into one: purge, move and import.
//!
//! A move or an import drops no message for room, whatever the overflow policy of its target: it stops.

use tidegate_access::Rights;
use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::bridge::queue_names::BridgeQueueSelector;
use tidegate_model::limits::DURABLE_SUBSCRIPTION_PREFIX;
use tidegate_model::message::dead_letter::{ORIGIN, REASON, TIME};
use tidegate_model::rejections::text::plain;
use tidegate_model::status::QueueName;
use tidegate_model::{DeliveryOptions, Message, MessageHead, Now, Outflow, Priority, QueueKey, SessionKey};

use super::OperateError;
use super::names::{ResolvedQueues, queue_topic, reject_subscriber_queue};
use crate::core::named::dead_letters::{DeadLetterReason, is_dead_letter_property, property};
use crate::core::named::{CreateQueueError, is_valid_queue_topic};
use crate::core::{CoreView, Dispatcher};
use crate::features::bridges::BridgeServices;
use crate::features::bridges::sharding::ShardedBridges;
use crate::features::unpack::Unpacker;
use crate::state::demand::DiskClaim;
use crate::state::placement::bridge_of;
use crate::state::queue::QueueOwner;
use crate::state::queue::cache::QueueEntry;
use crate::state::queue::overflow::OverflowOutcome;

/// The length at which a topic is truncated in an error.
const TOPIC_BYTES_MAX: usize = 200;

/// A move out of one queue.
pub(super) struct MessageMove<'a> {
    pub(super) from: QueueKey,
    /// The operator's name for the queue `from`.
    pub(super) name: &'a str,
    /// The name of the target. `None`: each dead letter returns to the queue that it came from, and a pack is
    /// unpacked.
    pub(super) to: Option<&'a str>,
    /// The rights of the operator. `None`: no ACL applies.
    pub(super) rights: Option<&'a Rights>,
    pub(super) bridges: &'a BridgeServices,
    pub(super) unpack: &'a mut Unpacker,
}

/// The queue that messages are to join, by its [full name](QueueName).
pub(crate) struct TargetQueue<'a> {
    pub(crate) name: &'a str,
    pub(crate) sharding: &'a ShardedBridges,
}

impl MessageMove<'_> {
    /// Moves one waiting or delayed message.
    pub(super) fn move_one(
        &mut self,
        dispatcher: &mut Dispatcher,
        entry: &QueueEntry,
        now: Now,
    ) -> Result<(), OperateError> {
        if self.to.is_none() {
            self.check_return(dispatcher.view(), &entry.message)?;
        }
        if self.to.is_none() && Unpacker::is_dead_pack(&dispatcher.limits, &entry.message) {
            self.unpack.retry(dispatcher, &entry.message, self.bridges.gateway(), now)?;
            if dispatcher.take_out(self.from, entry, Outflow::MovedOut) {
                // Count the dead pack as settled: the unpacker has consumed it, and it joins no other queue.
                dispatcher.stats.settled += 1;
            }
            return Ok(());
        }
        let name = self.to.or_else(|| property(&entry.message, ORIGIN)).ok_or(OperateError::NoOrigin)?;
        if QueueName::split(name) == QueueName::split(self.name) {
            return Err(OperateError::SameQueue);
        }
        let message = without_dead_letter_properties(entry);
        let target = TargetQueue { name, sharding: &self.bridges.sharding }.queue(dispatcher, &message)?;
        if target == self.from {
            return Err(OperateError::SameQueue);
        }
        check_limits(dispatcher.view(), target, &message, now)?;
        if !dispatcher.view().disk.has_room_to_move(
            self.from,
            target,
            &dispatcher.queues,
            dispatcher.owners(),
        ) {
            return Err(OperateError::DiskFull);
        }

        if !dispatcher.take_out(self.from, entry, Outflow::MovedOut) {
            return Err(OperateError::Busy);
        }
        dispatcher.record_move();
        if property(&entry.message, ORIGIN).map(QueueName::split) == Some(QueueName::split(name)) {
            count_moved_back(dispatcher, &entry.message, target, now);
        }
        dispatcher.join_from_elsewhere(target, &message, &entry.options, now);
        if let QueueOwner::Session(key) = dispatcher.queues[target].owner()
            && entry.message.retain()
        {
            dispatcher.with_retained(now, |retained, cx| retained.on_move(key, &message, cx));
        }
        // Undo the count of the enqueue, since a moved message was counted when it was published.
        dispatcher.stats.enqueued -= 1;
        Ok(())
    }

    /// Fails unless the operator may return `letter` to its origin. A named queue needs the right to
    /// `$queue/NAME`. Anything else gets the message by its topic, so that right will do, as will `$bridge/NAME`.
    fn check_return(&self, view: CoreView<'_>, letter: &Message) -> Result<(), OperateError> {
        let Some(rights) = self.rights else { return Ok(()) };
        let origin = property(letter, ORIGIN).unwrap_or_default();
        let link = TargetQueue { name: origin, sharding: &self.bridges.sharding }.link();
        let bridge =
            link.as_deref().map(|link| bridge_of(Priority::split(link).map_or(link, |(link, _)| link)));
        if bridge.is_some_and(|bridge| rights.write(bridge).allowed) {
            return Ok(());
        }

        let is_by_topic = bridge.is_some()
            || origin.starts_with(DURABLE_SUBSCRIPTION_PREFIX)
            || Unpacker::is_dead_pack(view.limits, letter);
        let queue = (!origin.is_empty()).then(|| queue_topic(origin));
        let needed = if is_by_topic { Some(letter.topic()) } else { queue.as_deref() };
        match needed.filter(|topic| !rights.write(topic).allowed) {
            Some(topic) => Err(OperateError::Denied(plain(topic, TOPIC_BYTES_MAX))),
            None => Ok(()),
        }
    }
}

impl TargetQueue<'_> {
    /// Fails if no message at all could join a queue of this name. It creates nothing.
    pub(super) fn check(&self, view: CoreView<'_>) -> Result<(), OperateError> {
        reject_subscriber_queue(self.name)?;
        let tables = view.session_queues();
        match self.link() {
            Some(link) => {
                ResolvedQueues::of(bridge_of(&link), tables).map(drop).or(Err(OperateError::NoSuchBridge))
            }
            None if is_valid_queue_topic(&queue_topic(self.name), view.limits) => Ok(()),
            None => Err(OperateError::BadTargetName),
        }
    }

    /// Enqueues a message as an export has written it.
    pub(super) fn import(
        &self,
        dispatcher: &mut Dispatcher,
        message: &Message,
        now: Now,
    ) -> Result<(), OperateError> {
        // Accept delivery reports, which the exported backlog of a bridge has among its messages.
        if !dispatcher.view().topic_is_valid(message.topic(), true)
            && !dispatcher.limits.is_gateway_topic(message.topic())
        {
            return Err(OperateError::BadTopic);
        }
        if u64::from(message.size()) > dispatcher.limits.storable_bytes_max() {
            return Err(OperateError::TooLarge);
        }
        let target = self.queue(dispatcher, message)?;
        check_limits(dispatcher.view(), target, message, now)?;
        let has_disk = dispatcher.view().disk.has_room_for_transfer(&dispatcher.queues[target])
            && dispatcher.planner().disk_shortage(target, DiskClaim::new(message.size(), None)).is_none();
        if !has_disk {
            return Err(OperateError::DiskFull);
        }

        let options = DeliveryOptions { qos: message.qos(), ..DeliveryOptions::default() };
        dispatcher.join_from_elsewhere(target, message, &options, now);
        Ok(())
    }

    /// The queue for a message. A named queue is created if need be.
    fn queue(&self, dispatcher: &mut Dispatcher, message: &Message) -> Result<QueueKey, OperateError> {
        reject_subscriber_queue(self.name)?;
        if let Some(link) = self.link() {
            let key = self.session_of_bridge(dispatcher, &link, message)?;
            if dispatcher.view().router.excludes(key, message.topic()) {
                return Err(OperateError::NotCovered);
            }
            return Ok(dispatcher.sessions[key].queue());
        }
        if self.name.starts_with(DURABLE_SUBSCRIPTION_PREFIX) {
            return self
                .queue_of_subscription(dispatcher.view(), message)
                .ok_or(OperateError::NoSuchSubscription);
        }
        let key = dispatcher.named_queue(&queue_topic(self.name)).map_err(|reason| match reason {
            CreateQueueError::NameInvalid => OperateError::BadTargetName,
            CreateQueueError::QuotaExceeded if dispatcher.view().disk.store_is_full() => {
                OperateError::DiskFull
            }
            CreateQueueError::QuotaExceeded => OperateError::TooManyQueues,
        })?;
        Ok(dispatcher.groups[key].queue())
    }

    /// The queue of the durable subscription of this name, if that takes the message.
    fn queue_of_subscription(&self, view: CoreView<'_>, message: &Message) -> Option<QueueKey> {
        let session = &view.sessions[view.sessions.of_client(self.name)?];
        let takes = session.subscribes_to(message.topic()) && session.may_receive(message);
        (session.is_durable_subscription() && takes).then(|| session.queue())
    }

    /// The client identifier of the link that is meant. `None`: it is a named queue, which may be new.
    fn link(&self) -> Option<String> {
        let name = self.name;
        let link = BridgeQueueSelector::parse(name).filter(|bridge| !bridge.only_unmatched);
        name.starts_with(BRIDGE_PREFIX)
            .then(|| link.map_or_else(|| name.to_owned(), |bridge| format!("{BRIDGE_PREFIX}{}", bridge.link)))
    }

    /// The session of a bridge whose rules take the message today. That need not be the one called
    /// `name`: a rule's priority may have changed since the message left it.
    pub(crate) fn session_of_bridge(
        &self,
        dispatcher: &Dispatcher,
        name: &str,
        message: &Message,
    ) -> Result<SessionKey, OperateError> {
        let link = Priority::split(name).map_or(name, |(link, _)| link);
        let bridge = bridge_of(link);
        // Consider all shards of the bridge, whose central brokers may have changed since the message left.
        let sharing = self.sharding.sharded_sessions(bridge);
        let all = &dispatcher.sessions;
        let own = all.all_of_link(if all.of_bridge(link).is_some() { link } else { bridge });
        let own = own.filter(|key| all[*key].client_id().starts_with(BRIDGE_PREFIX));
        let mut sessions = own.chain(sharing.iter().copied()).peekable();
        sessions.peek().ok_or(OperateError::NoSuchBridge)?;
        let takes = |key: &SessionKey| {
            all[*key].subscribes_to(message.topic()) && dispatcher.planner().may_deliver(*key, message)
        };
        sessions.find(takes).ok_or(OperateError::NotCovered)
    }
}

/// Tells the ledger of a bridge that `letter` returns to its origin `target`, if that ledger has counted it.
fn count_moved_back(dispatcher: &mut Dispatcher, letter: &Message, target: QueueKey, now: Now) {
    let started = dispatcher.calendar.date(now.wall).0.saturating_sub(now.mono.as_millis());
    let made = property(letter, TIME).and_then(|time| time.parse::<u64>().ok());
    if property(letter, REASON) != Some(DeadLetterReason::Poison.text()) || made < Some(started) {
        return;
    }

    let bridge = match dispatcher.queues[target].owner() {
        QueueOwner::Session(key) => Some(key),
        QueueOwner::Group(key) => dispatcher.groups[key].bridges(&dispatcher.sessions).next(),
    };
    if let Some(bridge) = bridge {
        let queue = dispatcher.sessions[bridge].queue();
        dispatcher.queues[queue].count_moved_back();
    }
}

/// Fails unless `message`, which keeps its age, is within all limits of the queue `target`.
fn check_limits(
    view: CoreView<'_>,
    target: QueueKey,
    message: &Message,
    now: Now,
) -> Result<(), OperateError> {
    let queue = &view.queues[target];
    if queue.is_too_old(message.published(), view.calendar, now.wall) {
        return Err(OperateError::TooOld);
    }
    if queue.verdict(message.size()) != OverflowOutcome::Accept {
        let summary = view.queue_figures(queue);
        return Err(OperateError::TargetFull { kind: summary.kind, queue: summary.name.into() });
    }
    Ok(())
}

/// The entry's message without its dead-letter properties. It has RETAIN only if it is delivered with that flag.
fn without_dead_letter_properties(QueueEntry { message, options, .. }: &QueueEntry) -> Message {
    let properties = message.properties().map(|properties| {
        let mut properties = properties.clone();
        properties.user.retain(|(name, _)| !is_dead_letter_property(name));
        Box::new(properties)
    });
    message.with_head(MessageHead {
        qos: message.qos(),
        retain: message.retain() && options.retain,
        published: message.published(),
        expires: message.expires(),
        properties,
    })
}
