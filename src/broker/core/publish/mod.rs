//! Publishing: from an authorized message to its acknowledgement, in the order of the steps.
//!
//! 1. *Route.* A QoS 0 message that joins no queue and is not retained is passed on at once.
//! 2. [*Plan*](plan): each queue gives a [`OverflowOutcome`], by its own bounds and then by disk space.
//!    One `Reject` rejects the message for all, so no copy is left anywhere. Its publisher keeps it: it waits
//!    for room, or is told "quota exceeded" (`clients::publish`). `DropNew` costs only that queue its copy.
//! 3. *Enqueue*: the message joins all its queues in one operation of the journal.
//! 4. *Offer* each copy to its consumer.
//! 5. *Acknowledge* the publisher, when the journal says that the operation is durable.

pub(crate) mod backpressure;
pub(crate) mod check_room;
pub(crate) mod demand;
pub(crate) mod flow_control;
pub(crate) mod plan;
pub(crate) mod qos0_order;
pub(crate) mod rejection;
pub(crate) mod states;
mod sys;

use tidegate_model::bridge::ledger::Inflow;
use tidegate_model::storage::{EnqueueTargets, RowSpace};
use tidegate_model::{
    ClientEvent, DeliveryOptions, DropCause, Message, Now, PublishOutcome, Qos, QueueKey, ReplyTag, Seq,
    SessionKey, topic,
};

use super::bridges::kept_qos0_write_millis;
use super::classes::TopicStorage;
use super::deliver::topic_order;
use super::named::CreateQueueError;
use super::{Dispatcher, reports};
use crate::core::CoreView;
use crate::state::ack_delay::LAG_MILLIS_MAX;
use crate::state::delivery_reports::copy::digest;
use crate::state::journal::{AckPolicy, CommitPoint, OpIndex};
use crate::state::origin::MessageOrigin;
use crate::state::queue::overflow::OverflowOutcome;
use crate::state::retained::RetainOutcome;
use crate::state::router::{Route, RuleIndex, Sink};
use crate::state::session::rows::{encode_inbound, qos2_key};
use crate::state::topics::{is_reserved, is_sys, without_topic_limits};
use rejection::PublishRejection;

/// One copy of a message on its way into a queue, or straight to a client.
#[derive(Debug)]
pub(crate) struct PlannedCopy {
    pub(crate) sink: Sink,
    pub(crate) queue: QueueKey,
    /// Whether the copy is for the queue, rather than for direct delivery with QoS 0.
    pub(crate) queued: bool,
    /// Whether the message has QoS 0, and joins the queue of a bridge under `keep_qos0`.
    pub(crate) is_kept: bool,
    /// The copy's sequence number in the queue, or 0 if it has not joined it.
    pub(super) seq: Seq,
    pub(super) options: DeliveryOptions,
    pub(crate) verdict: OverflowOutcome,
    /// Why the queue takes nothing of the message's transaction, if so.
    pub(super) skipped_for: Option<DropCause>,
}

impl PlannedCopy {
    #[inline(always)]
    fn new(sink: Sink, queue: QueueKey, queued: bool, options: DeliveryOptions) -> Self {
        let verdict = OverflowOutcome::Accept;
        Self { sink, queue, queued, is_kept: false, seq: 0, options, verdict, skipped_for: None }
    }

    /// Whether the copy has joined its queue.
    pub(crate) fn joined(&self) -> bool {
        self.seq > 0
    }
}

/// What became of a message that was not rejected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AcceptedPublish {
    outcome: PublishOutcome,
    /// Whether the message has caused a pending disk write that its acknowledgement depends on.
    pub(crate) stored: bool,
    /// The message's position in the pending batch of writes, if its acknowledgement depends on no other
    /// write.
    pub(crate) op_index: Option<OpIndex>,
    /// How long the message's consumers are expected to take to acknowledge it. `LAG_MILLIS_MAX` if the
    /// publisher's acknowledgement cannot wait for them.
    lag_millis: u16,
    /// What the publisher's acknowledgement waits for, if anything is stored.
    ack_policy: AckPolicy,
    /// Whether the topic has the durability `memory`. The publisher's QoS 2 state is then written only if the
    /// message is.
    in_memory: bool,
}

impl AcceptedPublish {
    /// The result for a message of which nothing is stored, so that it can be acknowledged at once.
    pub(crate) fn not_stored(outcome: PublishOutcome) -> Self {
        let lag_millis = LAG_MILLIS_MAX;
        let ack_policy = AckPolicy::Sync;
        Self { outcome, stored: false, op_index: None, lag_millis, ack_policy, in_memory: false }
    }

    /// The result for a message that is acknowledged only when all pending writes are on disk.
    pub(crate) fn written() -> Self {
        Self { stored: true, ..Self::not_stored(PublishOutcome::Accepted) }
    }
}

/// A message whose routes and topic rule are known.
#[derive(Clone, Copy, Debug)]
struct RoutedMessage<'a> {
    message: &'a Message,
    topic: &'a str,
    to_queue: bool,
    origin: MessageOrigin<'a>,
    routes: &'a [Route],
    rule_index: RuleIndex,
    storage: TopicStorage,
}

impl Dispatcher {
    /// Acknowledges a QoS 2 message again if its packet identifier `tag` was accepted before. Returns
    /// `false`, and does nothing, for a new message.
    #[inline]
    pub(crate) fn acknowledge_duplicate(&mut self, key: SessionKey, tag: ReplyTag) -> bool {
        let Some(at) = self.sessions[key].inbound().durable_at(tag) else { return false };
        self.stats.published_again += 1;
        let event = ClientEvent::Published { tag, qos: Qos::ExactlyOnce, outcome: PublishOutcome::Accepted };
        self.send_ack(key, at, event);
        true
    }

    /// The origin of what the session `key` publishes itself.
    #[inline]
    pub(crate) fn origin_of(&self, key: SessionKey) -> MessageOrigin<'static> {
        let is_bridge = self.sessions[key].kind().is_bridge();
        if is_bridge { MessageOrigin::Bridge(key) } else { MessageOrigin::Client(key) }
    }

    /// Queues or delivers `message` for all subscribers of `topic`, and retains it if it has RETAIN. After an
    /// error nobody has got the message. The `origin` decides what a lack of room means.
    pub(crate) fn distribute(
        &mut self,
        message: &Message,
        topic: &str,
        origin: MessageOrigin<'_>,
        now: Now,
    ) -> Result<AcceptedPublish, PublishRejection> {
        let publisher = origin.publisher();
        let to_queue = topic::is_queue(topic);
        if to_queue {
            self.create_destination(topic)?;
        }

        let (routes, rule_index) = self.router.route_and_rule(topic);
        // Give nobody a late message. It still replaces its topic's retained value, and can become a dead letter.
        let late_routes = origin.is_late(message).then(|| self.routes_to_dead_letters(&routes));
        let routes = late_routes.as_deref().unwrap_or(&routes);
        let with_id = if self.ids.are_wanted() {
            self.ids.for_routes(message, routes, &self.sessions, &self.groups)
        } else {
            None
        };
        let message = with_id.as_ref().unwrap_or(message);

        let storage = self.classes.storage(rule_index);
        if storage.in_memory {
            self.make_memory_queues(routes);
            if routes.iter().any(|route| route.grant.qos.min(message.qos()) != Qos::AtMostOnce) {
                self.spill_slow_clients(message);
            }
        }

        topic_order::send_older_on_routes(self, routes, message, now);

        let result = if self.needs_no_plan(message, routes) {
            let is_wanted = self.pass_on(routes, message, publisher);
            Ok(AcceptedPublish::not_stored(self.outcome_of(is_wanted, message, topic, origin)))
        } else {
            let routed = RoutedMessage { message, topic, to_queue, origin, routes, rule_index, storage };
            if !self.limits.delivery_reports.is_empty()
                && let Some(digest) = digest(&self.limits.delivery_reports, message)
            {
                enqueue_command(self, routed, &digest, now)
            } else {
                // Reuse the plan's buffer, which saves an allocation for each message.
                let mut plan = std::mem::take(&mut self.plan);
                let result = self.plan_and_enqueue(routed, &mut plan, None, now);
                plan.clear();
                self.plan = plan;
                result
            }
        };

        if result.is_ok() {
            self.observer.published(message, topic, publisher.map(|key| &mut self.sessions[key]), now);
            if !self.alarm_watches.is_unused() {
                self.report_alarms(message, publisher, routes);
            }
        }
        result
    }

    /// Creates the named queue that a message is sent to, unless it exists.
    #[inline]
    pub(super) fn create_destination(&mut self, topic: &str) -> Result<(), PublishRejection> {
        match self.named_queue(topic) {
            Ok(_) => Ok(()),
            Err(CreateQueueError::NameInvalid) => Err(PublishOutcome::TopicInvalid.into()),
            Err(CreateQueueError::QuotaExceeded) => {
                Err(PublishRejection::NoQueue(self.limits.queue_def(topic).limits.overflow))
            }
        }
    }

    /// Whether the message joins no queue and is not retained, so that nothing can reject it.
    #[inline(always)]
    fn needs_no_plan(&self, message: &Message, routes: &[Route]) -> bool {
        let is_direct = |route: &Route| match route.sink {
            // Deliver directly, unless a bridge has a rule with `keep_qos0`, which subscribes with QoS 1.
            Sink::Session(key) => route.grant.qos == Qos::AtMostOnce || !self.sessions[key].keeps_any_qos0(),
            Sink::Group(_) => false,
        };
        message.qos() == Qos::AtMostOnce && !message.retain() && routes.iter().all(is_direct)
    }

    /// Delivers a QoS 0 message straight to the subscribed sessions, without queues. Returns whether any
    /// session wants it.
    pub(crate) fn pass_on(&mut self, routes: &[Route], message: &Message, from: Option<SessionKey>) -> bool {
        let mut is_wanted = false;
        for route in routes {
            if let Sink::Session(key) = route.sink
                && let Some(grant) = self.planner().grant_for(key, route, message, from)
            {
                let subscription_ids = grant.subscription_ids.clone();
                let options = DeliveryOptions { qos: Qos::AtMostOnce, retain: false, subscription_ids };
                self.deliver_unqueued(key, message, options);
                is_wanted = true;
            }
        }
        is_wanted
    }

    /// Finds out who gets the message and whether there is room, and only then stores and delivers it.
    /// A `digest` is given if the message has delivery reports.
    #[inline(always)]
    fn plan_and_enqueue(
        &mut self,
        routed: RoutedMessage<'_>,
        plan: &mut Vec<PlannedCopy>,
        digest: Option<&Message>,
        now: Now,
    ) -> Result<AcceptedPublish, PublishRejection> {
        let RoutedMessage { message, topic, to_queue, origin, routes, rule_index, storage } = routed;
        self.planner().plan_routes(routes, storage, message, origin, plan)?;

        let changes_value = message.retain() && !to_queue;
        let retention = if changes_value {
            self.retain(message, rule_index, origin, now)?
        } else {
            RetainOutcome::default()
        };
        let unretained = retention.lacks_room.then(|| message.without_retain());
        let message = unretained.as_ref().unwrap_or(message);

        let is_kept = message.qos() == Qos::AtMostOnce && plan.iter().any(|planned| planned.is_kept);
        let write_within_millis = is_kept.then(|| kept_qos0_write_millis(self.classes.rule(rule_index)));
        let ack_policy = match write_within_millis {
            Some(millis) => AckPolicy::Relaxed(millis, now.mono),
            None => self.classes.ack_policy(rule_index, now.mono),
        };

        for planned in plan.iter().filter(|planned| planned.verdict == OverflowOutcome::DropOldest) {
            self.open_windows_for(planned.queue, now);
        }

        let op_index = self.enqueue_planned(message, origin, plan, ack_policy);
        debug_assert!(
            op_index.is_some()
                || !plan.iter().any(|planned| planned.joined() && self.queues[planned.queue].is_persistent()),
            "I1: the acknowledgement depends on the write for each persistent queue"
        );
        if let Some(millis) = write_within_millis
            && op_index.is_some()
        {
            self.journal.write_unacknowledged(op_index, millis, now.mono);
        }

        if changes_value && self.retained.has_bridges() {
            self.on_retained_queued(message, origin, plan, now);
        }

        if let Some(digest) = digest {
            reports::track(self, message, digest, plan, origin, now);
        }
        self.offer_planned(message, plan, now);

        let outcome = self.outcome_of(!plan.is_empty(), message, topic, origin);
        let stored = op_index.is_some() || retention.is_written;
        // Keep consumers from releasing the acknowledgement if a retained value must be written too.
        let op_index = if retention.is_written { None } else { op_index };
        let may_be_held = op_index.is_some() && ack_policy == AckPolicy::Auto;
        let lag_millis = if may_be_held { self.longest_lag(plan, now) } else { LAG_MILLIS_MAX };
        Ok(AcceptedPublish {
            outcome,
            stored,
            op_index,
            lag_millis,
            ack_policy,
            in_memory: storage.in_memory,
        })
    }

    /// Adds the message to all its queues with one write. Returns the position of that write in the pending
    /// batch, if the publisher's acknowledgement depends on it.
    fn enqueue_planned(
        &mut self,
        message: &Message,
        origin: MessageOrigin<'_>,
        plan: &mut [PlannedCopy],
        ack_policy: AckPolicy,
    ) -> Option<OpIndex> {
        debug_assert!(
            plan.iter().all(|planned| !planned.joined() && planned.verdict != OverflowOutcome::Reject),
            "a plan is carried out once, and only if no queue rejects the message"
        );
        let is_tight = self.disk.is_tight();
        // On a tight disk, first drop the older messages that this one replaces.
        if is_tight {
            for planned in plan.iter_mut() {
                if matches!(planned.verdict, OverflowOutcome::Replace | OverflowOutcome::ReplaceCapped) {
                    let capped_only = planned.verdict == OverflowOutcome::ReplaceCapped;
                    let has_room = self.displace(planned.queue, message.size(), capped_only);
                    planned.verdict =
                        if has_room { OverflowOutcome::Accept } else { OverflowOutcome::DropNew };
                }
            }
        }

        let mut targets = EnqueueTargets::new();
        for planned in plan.iter_mut().filter(|planned| planned.queued) {
            if let Some(cause) = planned.skipped_for {
                self.queues[planned.queue].drop_new_for(cause, message);
                self.stats.dropped_new += 1;
                continue;
            }
            if !self.admit(planned.queue, planned.verdict, message) {
                self.record_if_oversize(planned.queue, message, origin);
                continue;
            }
            planned.seq =
                self.append(planned.queue, Inflow::Matched, message, &planned.options, &mut targets);
        }
        if targets.is_empty() {
            return None;
        }

        if is_tight {
            let joined = plan.iter().filter(|planned| planned.joined()).map(|planned| planned.queue);
            self.disk.record_joined(joined, message.size(), &self.queues, &mut self.journal);
        }
        let op_index = self.journal.enqueue(message.clone(), targets);
        // Let the write be cancelled if all consumers acknowledge the message before it begins.
        if ack_policy != AckPolicy::Sync {
            self.journal.make_cancellable(op_index);
        }

        // Make the acknowledgement wait for persistent queues only: a mere spill to disk need not be durable.
        let is_persistent =
            |planned: &PlannedCopy| planned.joined() && self.queues[planned.queue].is_persistent();
        let ack_waits = plan.iter().any(is_persistent) || !self.journal.admit_spilled(message.size());
        ack_waits.then_some(op_index)
    }

    /// Applies the queue's overflow decision: drops older messages, or counts the new one as dropped. Returns
    /// whether the new message may join the queue.
    #[inline(always)]
    pub(super) fn admit(&mut self, queue: QueueKey, verdict: OverflowOutcome, message: &Message) -> bool {
        match verdict {
            OverflowOutcome::DropNew | OverflowOutcome::Reject => {
                self.queues[queue].drop_new(message);
                self.stats.dropped_new += 1;
                // Load the oldest messages of a queue over its limit, so that they are dropped and new ones fit
                // again.
                if self.queues[queue].is_over_bound() {
                    self.request_load(queue);
                }
                return false;
            }
            OverflowOutcome::DropOldest => self.make_room(queue, message.size()),
            OverflowOutcome::Accept | OverflowOutcome::Replace | OverflowOutcome::ReplaceCapped => {}
        }
        true
    }

    /// Drops the oldest waiting messages of a queue until one of `size` bytes fits.
    #[inline(never)]
    fn make_room(&mut self, queue: QueueKey, size: u32) {
        while self.queues[queue].verdict(size) == OverflowOutcome::DropOldest {
            if !self.drop_oldest(queue, DropCause::QueueFull) {
                break;
            }
        }
    }

    /// Appends the message to one queue, and returns its sequence number. A stored queue is added to
    /// `targets`.
    #[inline(always)]
    pub(super) fn append(
        &mut self,
        queue: QueueKey,
        inflow: Inflow,
        message: &Message,
        options: &DeliveryOptions,
        targets: &mut EnqueueTargets,
    ) -> Seq {
        let queue = &mut self.queues[queue];
        let seq = queue.append(inflow, message.size(), message.published(), self.journal.commit_point());
        self.stats.enqueued += 1;
        if let Some(id) = queue.id() {
            targets.push(self.journal.target(id, seq, options));
        }
        seq
    }

    /// Delivers each planned copy of the message whose consumer is ready, and schedules the expiry of the
    /// queued copies.
    pub(super) fn offer_planned(&mut self, message: &Message, plan: &mut [PlannedCopy], now: Now) {
        for planned in plan {
            let options = std::mem::take(&mut planned.options);
            match (planned.sink, planned.queued) {
                (Sink::Session(key), false) => self.deliver_unqueued(key, message, options),
                (Sink::Group(key), false) => self.deliver_unqueued_to_member(key, message, options.retain),
                _ if !planned.joined() => {}
                (Sink::Session(key), _) => self.offer(key, planned.seq, message, options),
                (Sink::Group(key), _) => self.offer_group(key, planned.seq, message, options, now),
            }
            if planned.joined() {
                self.schedule_expiry_pass(planned.queue, message, now);
            }
        }
    }

    /// What the publisher learns of a message that was not rejected. Counts those that nobody wants.
    fn outcome_of(
        &mut self,
        is_wanted: bool,
        message: &Message,
        topic: &str,
        origin: MessageOrigin<'_>,
    ) -> PublishOutcome {
        if is_wanted {
            return PublishOutcome::Accepted;
        }
        if let Some(link) = origin.publisher().filter(|_| origin.is_late(message)) {
            self.record_late(link);
        } else if !is_sys(topic) {
            self.stats.published_to_nobody += 1;
        }
        PublishOutcome::NoSubscribers
    }

    /// Counts a message that was accepted, and acknowledges it as soon as its topic's rule allows.
    #[inline(always)]
    pub(crate) fn acknowledge_publish(
        &mut self,
        key: SessionKey,
        tag: ReplyTag,
        message: &Message,
        mut distributed: AcceptedPublish,
        now: Now,
    ) {
        self.count_published(message, None);
        let qos = message.qos();
        if qos == Qos::AtMostOnce {
            return;
        }

        if distributed.stored {
            // Ignore the consumers' speed for QoS 2 from a persistent session: its packet identifier is written
            // anyway.
            let session = &mut self.sessions[key];
            let is_written_anyway = qos == Qos::ExactlyOnce && session.number().is_some();
            let lag_millis = if is_written_anyway { LAG_MILLIS_MAX } else { distributed.lag_millis };

            distributed.ack_policy =
                match self.journal.policy_for(distributed.ack_policy, key, message.memory(), now.mono) {
                    AckPolicy::Auto => {
                        self.ack_delay.on_publish(key, session.hold_credit_mut(), lag_millis, now.mono)
                    }
                    policy => policy,
                };
        }

        // Acknowledge a `relaxed` topic early, before its write, unless the disk is behind.
        let mut is_early = false;
        if let AckPolicy::Relaxed(within_millis, since) = distributed.ack_policy {
            is_early =
                !distributed.stored || self.journal.write_within(distributed.op_index, within_millis, since);
        }
        if qos == Qos::ExactlyOnce {
            is_early &= self.record_inbound_qos2(key, tag, &mut distributed);
        }

        // Queue even an early acknowledgement behind those that wait, so that it overtakes none.
        let event = ClientEvent::Published { tag, qos, outcome: distributed.outcome };
        debug_assert!(
            qos != Qos::ExactlyOnce
                || self.sessions[key].number().is_none()
                || distributed.op_index.is_none(),
            "I8: no consumer releases a PUBREC before its packet identifier is stored"
        );
        if distributed.stored && (!is_early || self.sessions[key].has_waiting_acks()) {
            self.hold_ack(key, distributed.op_index, distributed.ack_policy, event);
        } else if self.send_ack(key, CommitPoint::PAST, event) {
            return;
        }
        self.count_in_flight(key, now);
    }

    /// Records the packet identifier of an accepted QoS 2 message until its PUBREL, in the store too if the
    /// session is persistent. Returns whether PUBREC may be sent before that record is on disk.
    fn record_inbound_qos2(
        &mut self,
        key: SessionKey,
        tag: ReplyTag,
        distributed: &mut AcceptedPublish,
    ) -> bool {
        let session = &mut self.sessions[key];
        let is_written = distributed.stored || !distributed.in_memory;
        let mut row = None;
        if is_written && let Some(number) = session.number() {
            row = Some(self.journal.next_op_index());
            self.journal.put(RowSpace::InboundQos2, qos2_key(number, tag.0), encode_inbound());
            distributed.stored = true;
            distributed.op_index = None;
        }

        if let AckPolicy::Relaxed(within_millis, since) = distributed.ack_policy {
            session.receive_inbound_early(tag, row, is_written);
            return row.is_none() || self.journal.write_within(row, within_millis, since);
        }
        session.receive_inbound(
            tag,
            if distributed.stored { self.journal.commit_point() } else { CommitPoint::PAST },
        );
        false
    }

    /// Counts a published message in the statistics, and the reason if it was `rejected`.
    #[inline(always)]
    pub(crate) fn count_published(&mut self, message: &Message, rejected: Option<PublishOutcome>) {
        self.stats.published[message.qos() as usize] += 1;
        self.stats.published_bytes += u64::from(message.size());
        match rejected {
            Some(PublishOutcome::QuotaExceeded) => self.stats.rejected_quota += 1,
            Some(PublishOutcome::NotAuthorized) => self.stats.denied_publishes += 1,
            Some(_) => self.stats.rejected_topic += 1,
            None => {}
        }
    }
}

impl CoreView<'_> {
    #[inline(always)]
    pub(crate) fn topic_is_valid(self, topic: &str, may_be_reserved: bool) -> bool {
        topic::check_name(topic, self.limits).is_ok()
            && (may_be_reserved || !is_reserved(topic))
            && !self.limits.unpacker_rejects(topic)
            && !self.limits.is_gateway_topic(topic)
            && !self.access.rejects_characters_of(topic)
    }

    /// Whether the topic is a reserved one that the gateway itself publishes to, such as the state of a bridge.
    /// The limits on the topics of clients do not apply to it.
    #[cold]
    pub(crate) fn is_gateway_topic(self, key: SessionKey, topic: &str) -> bool {
        self.sessions[key].kind().may_publish_reserved()
            && is_reserved(topic)
            && topic::check_name(topic, &without_topic_limits()).is_ok()
            && !self.access.rejects_characters_of(topic)
    }
}

/// Enqueues a message that has delivery reports. It is neither delivered nor acknowledged before its rows are
/// durable, or a crash could lose its reports.
#[inline(never)]
fn enqueue_command(
    dispatcher: &mut Dispatcher,
    routed: RoutedMessage<'_>,
    digest: &Message,
    now: Now,
) -> Result<AcceptedPublish, PublishRejection> {
    let accepted =
        dispatcher.atomically(|d| d.plan_and_enqueue(routed, &mut Vec::new(), Some(digest), now))?;
    Ok(AcceptedPublish { outcome: accepted.outcome, ..AcceptedPublish::written() })
}
