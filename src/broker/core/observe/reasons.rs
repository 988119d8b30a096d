//! Puts into words why a client's request was rejected. Nothing here decides or changes anything, and nothing
//! runs for what is accepted.

use tidegate_access::Identity;
use tidegate_access::explain::in_short;
use tidegate_model::api::{LoginRejection, SubscribeOutcome};
use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::rejections::text::{escaped, grouped};
use tidegate_model::rejections::{RejectionCause, RoomShortage};
use tidegate_model::text::waiting;
use tidegate_model::topic::{self, Filter};
use tidegate_model::{ConnectRequest, Message, Properties, PublishOutcome, QueueKey, SessionKey};

use super::notices::RejectionReason;
use crate::core::CoreView;
use crate::core::named::has_room_for_queue;
use crate::core::publish::rejection::{FullQueue, NoRoomCause, PublishRejection};
use crate::state::demand::DiskClaim;
use crate::state::origin::NotRetained;
use crate::state::queue::Queue;
use crate::state::router::RuleIndex;

/// The most bytes of a queue's name that a reason shows.
pub(crate) const OWNER_BYTES_MAX: usize = 60;
/// The most bytes of a topic or filter in the text of a rejection. A longer topic would push out the end of
/// that text, which names the limit.
const TOPIC_BYTES_MAX: usize = 60;
const HAS_CONTROL_CHARACTER: &str = "has a control character (mqtt.reject_control_characters)";

impl CoreView<'_> {
    /// Why the message of the session `key` was rejected. `rule_index` is the rule for its topic.
    pub(crate) fn why_not_published(
        self,
        key: SessionKey,
        message: &Message,
        rejection: &PublishRejection,
        rule_index: RuleIndex,
    ) -> RejectionReason {
        let topic = message.topic();
        match rejection.outcome() {
            PublishOutcome::TooLarge | PublishOutcome::PackRejected => {
                let bytes = message.payload().len();
                (
                    RejectionCause::PayloadTooLarge,
                    format!("a payload of {bytes} bytes to {}", shortened(topic)),
                )
                    .into()
            }
            PublishOutcome::NotAuthorized => {
                let rights = self.sessions[key].rights();
                let why = rights.map(|rights| in_short(rights, &rights.write(topic))).unwrap_or_default();
                RejectionReason::denied(RejectionCause::PublishDenied, topic, &why)
            }
            PublishOutcome::QuotaExceeded if self.sessions[key].lacks_room_for_identifier(message) => {
                let what = "unreleased QoS 2 messages take as much memory as limits.session_state_max allows";
                (RejectionCause::QueueFull, format!("{}: {what}", shortened(topic))).into()
            }
            PublishOutcome::QuotaExceeded => self.why_no_room(message, rejection, rule_index),
            _ => (RejectionCause::TopicRejected, self.why_no_topic(topic, message.properties())).into(),
        }
    }

    /// What is wrong with the topic or the response topic of a message.
    pub(crate) fn why_no_topic(self, topic: &str, properties: Option<&Properties>) -> String {
        let shown = shortened(topic);
        if let Err(error) = topic::check_name(topic, self.limits) {
            format!("\"{shown}\" {error}")
        } else if self.access.rejects_characters_of(topic) {
            format!("\"{shown}\" {HAS_CONTROL_CHARACTER}")
        } else if self.access.rejects_response_topic(properties) {
            format!("the response topic of \"{shown}\" {HAS_CONTROL_CHARACTER}")
        } else if self.limits.is_overlong_pack_topic(topic) {
            format!("\"{shown}\" is too long for a pack: the topic of its receipt would exceed 65,535 bytes")
        } else {
            format!("\"{shown}\" is reserved for the gateway")
        }
    }

    /// Puts a `rejection` for lack of room into words. `rule_index` is the rule for the message's topic.
    pub(crate) fn why_no_room(
        self,
        message: &Message,
        rejection: &PublishRejection,
        rule_index: RuleIndex,
    ) -> RejectionReason {
        let topic = shortened(message.topic());
        let full_store = || {
            let detail = format!("{topic}: the disk is full");
            RejectionReason::no_room(RejectionCause::DiskFull, detail, Some(RoomShortage::Disk))
        };

        match rejection {
            PublishRejection::Queues(full) => self.why_queue_is_full(message, full[0], rule_index),
            PublishRejection::Retained(NotRetained::Limit) => self.why_not_retained(message),
            PublishRejection::Retained(NotRetained::StoreFull) => full_store(),
            PublishRejection::NoQueue(_) if self.disk.store_is_full() => full_store(),
            PublishRejection::NoQueue(_) => {
                (RejectionCause::TooManyQueues, format!("{topic}: {}", self.why_no_queue(message.topic())))
                    .into()
            }
            PublishRejection::Other(_) => {
                (RejectionCause::QueueFull, format!("{topic}: earlier messages of its publisher still wait"))
                    .into()
            }
        }
    }

    fn why_queue_is_full(self, message: &Message, full: FullQueue, rule_index: RuleIndex) -> RejectionReason {
        let FullQueue { key, claim, obstacle } = full;
        let topic = shortened(message.topic());
        let queue = &self.queues[key];
        let whose = self.whose(queue);

        match obstacle {
            NoRoomCause::Oversize => (RejectionCause::QueueFull, self.why_oversize(key, message)).into(),
            NoRoomCause::Limit => {
                let waiting = waiting(queue.messages());
                let name =
                    if whose.starts_with("the queue ") { whose } else { format!("the queue of {whose}") };
                let detail = format!("{topic}: {name} is full, {waiting} in it");
                let lack = Some(RoomShortage::Queue { queue: key, messages: queue.messages() });
                RejectionReason::no_room(RejectionCause::QueueFull, detail, lack)
            }
            NoRoomCause::Disk(shortage) => {
                let filter = self.classes.rule(rule_index).map_or("", |rule| &rule.filter);
                let why = self.disk.explain(key, queue, shortage.cause, self.owners(), &whose, filter);
                let lack = Some(RoomShortage::DiskShare {
                    queue: key,
                    bytes: claim.size,
                    disk_part: claim.disk_part,
                });
                RejectionReason::no_room(RejectionCause::DiskFull, format!("{topic}: {why}"), lack)
            }
        }
    }

    /// Explains to operators that the message exceeds the queue's `bytes_max` by itself.
    pub(crate) fn why_oversize(self, key: QueueKey, message: &Message) -> String {
        let topic = shortened(message.topic());
        let size = grouped(message.size().into());
        let whose = self.whose(&self.queues[key]);
        format!("{topic}: a message of {size} bytes exceeds the bytes_max of {whose}")
    }

    /// Explains to operators which limit keeps the message from being retained.
    pub(crate) fn why_not_retained(self, message: &Message) -> RejectionReason {
        if self.retained.is_too_large(message) {
            let topic = shortened(message.topic());
            let most = grouped(self.limits.retainable_bytes_max());
            let detail = format!("{topic}: this store retains messages of at most {most} bytes");
            return (RejectionCause::RetainedTooLarge, detail).into();
        }
        let lack = self.retained.lack_for(message);
        RejectionReason::no_room(RejectionCause::RetainedFull, message.topic().to_owned(), lack)
    }

    /// Whether there is room again where a rejected message has found none.
    pub(crate) fn has_room_after(self, lack: RoomShortage) -> bool {
        match lack {
            // Require the queue to have halved: a slow consumer frees one place now and then, which solves nothing.
            RoomShortage::Queue { queue, messages } => {
                self.queues.get(queue).is_none_or(|queue| queue.messages() * 2 < messages)
            }
            RoomShortage::DiskShare { queue, bytes, disk_part } if self.queues.get(queue).is_some() => self
                .disk
                .shortage(queue, DiskClaim::new(bytes, disk_part), self.queues, self.owners())
                .is_none(),
            RoomShortage::DiskShare { .. } | RoomShortage::Disk => !self.disk.store_is_full(),
            RoomShortage::Retained { bytes } => self.retained.has_room_for_new_topic(bytes),
        }
    }

    /// The limit that keeps the named queue `topic` from being made.
    fn why_no_queue(self, topic: &str) -> String {
        if has_room_for_queue(topic, self.pools, self.router) {
            let max = self.limits.named_queues_max;
            format!("there are {max} queues, as many as limits.named_queues_max allows")
        } else {
            "subscriptions and named queues take as much memory as limits.subscriptions_memory_max allows"
                .to_owned()
        }
    }

    /// Why the subscription of the session `key` to `filter` was rejected.
    pub(crate) fn why_not_subscribed(
        self,
        key: SessionKey,
        filter: &str,
        rejection: SubscribeOutcome,
    ) -> RejectionReason {
        match rejection {
            SubscribeOutcome::NotAuthorized => {
                let rights = self.sessions[key].rights();
                let parsed = Filter::parse(filter, self.limits).ok();
                let why = rights.zip(parsed).map(|(rights, filter)| {
                    let shared = filter.is_shared() || topic::is_queue(&filter.filter);
                    in_short(rights, &rights.subscribe(&filter.filter, shared))
                });
                RejectionReason::denied(RejectionCause::SubscribeDenied, filter, &why.unwrap_or_default())
            }
            SubscribeOutcome::QuotaExceeded => {
                let why = self.why_no_subscription(key, filter);
                (RejectionCause::FilterRejected, format!("{}: {why}", shortened(filter))).into()
            }
            SubscribeOutcome::SharedNoLocal => (
                RejectionCause::FilterRejected,
                format!("{filter}: a shared subscription cannot have No Local"),
            )
                .into(),
            SubscribeOutcome::FilterInvalid if self.access.rejects_characters_of(filter) => {
                (RejectionCause::FilterRejected, format!("\"{}\" {HAS_CONTROL_CHARACTER}", shortened(filter)))
                    .into()
            }
            SubscribeOutcome::FilterInvalid | SubscribeOutcome::Granted(_) => {
                let why = Filter::parse(filter, self.limits).err();
                let why = why.map_or_else(|| "is not valid".to_owned(), |error| error.to_string());
                (RejectionCause::FilterRejected, format!("\"{}\" {why}", shortened(filter))).into()
            }
        }
    }

    /// The limit that keeps the session from subscribing to `filter`, or from consuming that queue.
    pub(crate) fn why_no_subscription(self, key: SessionKey, filter: &str) -> String {
        let session = &self.sessions[key];
        let consumers = session.consumer_count();
        let own = session.subscriptions().len().max(consumers);
        let all = self.subscriptions;
        let is_new_queue = topic::is_queue(filter) && !self.groups.by_name().contains_key(filter);
        if own >= self.limits.subscriptions_per_session_max as usize {
            format!("it has {own} subscriptions, as many as limits.subscriptions_per_session_max allows")
        } else if all >= self.limits.subscriptions_max as usize {
            format!("all clients have {all} subscriptions, as many as limits.subscriptions_max allows")
        } else if self.disk.store_is_full() {
            "the disk is full".to_owned()
        } else if is_new_queue && self.groups.named_count() >= self.limits.named_queues_max {
            self.why_no_queue(filter)
        } else {
            "all subscriptions take as much memory as limits.subscriptions_memory_max allows".to_owned()
        }
    }

    /// Why a connection request was rejected.
    pub(crate) fn why_not_connected(
        self,
        request: &ConnectRequest,
        identity: &Identity,
        rejection: LoginRejection,
    ) -> RejectionReason {
        let will = request.will.as_ref().map_or("", |will| &will.topic);
        let is_of_another = self.access.is_owned_by_another(&request.client_id, identity, self.sessions);
        let (cause, detail) = match rejection {
            LoginRejection::ClientIdInvalid if request.client_id.starts_with(BRIDGE_PREFIX) => {
                (RejectionCause::ClientId, "begins with $bridge/, which is reserved for bridges".to_owned())
            }
            LoginRejection::ClientIdInvalid => {
                let bytes = request.client_id.len();
                let max = self.limits.client_id_bytes_max;
                (RejectionCause::ClientId, format!("has {bytes} bytes, and limits.client_id_max is {max}"))
            }
            LoginRejection::WillInvalid => {
                let properties = request.will.as_ref().and_then(|will| will.properties.as_deref());
                (RejectionCause::WillRejected, self.why_no_topic(will, properties))
            }
            LoginRejection::WillTooLarge => {
                let bytes = request.will.as_ref().map_or(0, |will| will.payload.len());
                (RejectionCause::PayloadTooLarge, format!("a will of {bytes} bytes"))
            }
            LoginRejection::QuotaExceeded if !self.sessions.has_room_for(request, self.limits) => {
                let max = self.limits.sessions_max;
                (
                    RejectionCause::Full,
                    format!("there are {max} sessions, as many as limits.sessions_max allows"),
                )
            }
            LoginRejection::QuotaExceeded if !self.disk.store_is_full() => {
                let what = "wills and long names take as much memory as limits.session_state_max allows";
                (RejectionCause::Full, what.to_owned())
            }
            LoginRejection::QuotaExceeded => {
                (RejectionCause::Full, "the disk is full, and its session would have to be kept".to_owned())
            }
            _ if request.will.is_some() && !is_of_another => (RejectionCause::WillDenied, will.to_owned()),
            _ => (RejectionCause::OtherUser, String::new()),
        };
        let topic = (cause == RejectionCause::WillDenied).then(|| will.into());
        RejectionReason { cause, detail, lack: None, topic }
    }

    /// Whose queue it is, in words.
    fn whose(self, queue: &Queue) -> String {
        self.owners().kind(queue).owner(self.owners().name(queue), OWNER_BYTES_MAX)
    }
}

pub(crate) fn shortened(topic: &str) -> Box<str> {
    escaped(topic.as_bytes(), TOPIC_BYTES_MAX)
}
