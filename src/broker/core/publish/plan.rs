//! The plan for a message: who gets a copy, and whether each queue and its disk have room for it.
//!
//! Planning changes nothing, so a rejected message leaves no copy anywhere. [`publish`](super)
//! carries the plan out.

use std::sync::Arc;

use tidegate_model::message::fields::DatedMessage;
use tidegate_model::{
    BrokerConfig, Calendar, DeliveryOptions, GroupKey, Message, Overflow, Qos, QueueKey, SessionKey,
};

use super::PlannedCopy;
use super::rejection::{FullQueue, NoRoomCause, PublishRejection};
use crate::core::Dispatcher;
use crate::core::classes::TopicStorage;
use crate::core::queues::owners::QueueOwnerView;
use crate::core::space::DiskSpace;
use crate::core::space::{DiskShortage, DisplacementTiming};
use crate::state::demand::{DiskClaim, ShortageCause};
use crate::state::origin::{CommitKind, ExcessCopy, MessageOrigin, OversizeQueueState, SkippingQueues};
use crate::state::placement::ShardPlacements;
use crate::state::queue::Queue;
use crate::state::queue::group::table::Groups;
use crate::state::queue::overflow::{DROP_OVERSHOOT_BYTES_MAX, MessageAmount, OverflowOutcome};
use crate::state::queue::table::Queues;
use crate::state::router::{Route, RouteOptions, Sink};
use crate::state::session::table::Sessions;
use crate::state::topics::{SYS_PREFIX, is_sys};

/// What decides where a message goes, and whether it has room there.
pub(crate) struct Planner<'a> {
    limits: &'a BrokerConfig,
    calendar: &'a Arc<Calendar>,
    sessions: &'a Sessions,
    groups: &'a Groups,
    pub(super) queues: &'a Queues,
    placements: &'a ShardPlacements,
    disk: &'a DiskSpace,
}

impl Dispatcher {
    #[inline(always)]
    pub(crate) fn planner(&self) -> Planner<'_> {
        let Self { limits, calendar, sessions, groups, queues, placements, disk, .. } = self;
        Planner { limits, calendar, sessions, groups, queues, placements, disk }
    }
}

impl Planner<'_> {
    /// Fills `plan` with one copy of the message for each receiver, and changes nothing else. An error names
    /// each queue that rejects the message.
    pub(super) fn plan_routes(
        &self,
        routes: &[Route],
        storage: TopicStorage,
        message: &Message,
        origin: MessageOrigin<'_>,
        plan: &mut Vec<PlannedCopy>,
    ) -> Result<(), PublishRejection> {
        debug_assert!(plan.is_empty(), "no copy of an earlier message is left in the plan");
        let publisher = origin.publisher();
        let is_sys = message.topic_bytes().starts_with(SYS_PREFIX.as_bytes());
        let qos_max = if is_sys { Qos::AtMostOnce } else { message.qos() };

        let mut full = Vec::new();
        for route in routes {
            let mut planned = match route.sink {
                Sink::Session(key) => {
                    let Some(grant) = self.grant_for(key, route, message, publisher) else { continue };
                    let (sink, queue) = self.owners().queue_of(Sink::Session(key), storage);

                    // Limit `memory` topics to QoS 1, since the state of a QoS 2 handshake would have to be written.
                    let durability_qos_max = if storage.in_memory { Qos::AtLeastOnce } else { qos_max };
                    let is_kept =
                        qos_max == Qos::AtMostOnce && self.sessions[key].keeps_qos0(message.topic());
                    let options = DeliveryOptions {
                        qos: if is_kept {
                            Qos::AtLeastOnce
                        } else {
                            grant.qos.min(qos_max).min(durability_qos_max)
                        },
                        retain: grant.retain_as_published && message.retain(),
                        subscription_ids: grant.subscription_ids.clone(),
                    };

                    let queued = options.qos != Qos::AtMostOnce;
                    let sink = if queued { sink } else { route.sink };
                    PlannedCopy { is_kept, ..PlannedCopy::new(sink, queue, queued, options) }
                }
                Sink::Group(key) => self.plan_group(key, message, qos_max),
            };

            if planned.queued && self.queues[planned.queue].verdict(message.size()) != OverflowOutcome::Accept
            {
                let claim = DiskClaim {
                    is_kept: planned.is_kept,
                    ..DiskClaim::new(message.size(), storage.disk_part)
                };
                planned.verdict = self.verdict_at_limit(planned.queue, claim, origin, &mut full);
            }
            plan.push(planned);
        }

        if let MessageOrigin::Committed { commit: CommitKind::Transaction { skipping, .. }, .. } = origin {
            self.skip(plan, skipping);
        }
        if self.disk.is_tight() {
            self.fit_plan_to_disk(plan, message, storage, origin, &mut full);
        }
        PublishRejection::unless_empty(full)
    }

    /// The subscription options, such as the QoS, with which the session gets the message. `None`: the
    /// session does not want the message, or may not read it.
    #[inline(always)]
    pub(crate) fn grant_for<'a>(
        &self,
        key: SessionKey,
        route: &'a Route,
        message: &Message,
        publisher: Option<SessionKey>,
    ) -> Option<&'a RouteOptions> {
        let grant =
            if self.sessions.is_same_client(publisher, key) { route.own.as_ref()? } else { &route.grant };
        (self.may_deliver(key, message) && self.selects(key, message)).then_some(grant)
    }

    /// Whether the message may go to the session's client, and joins no other queue of the same bridge
    /// instead.
    #[inline(always)]
    pub(crate) fn may_deliver(&self, key: SessionKey, message: &Message) -> bool {
        self.may_deliver_as(key, message, || message.source().is_some_and(|source| source.is_high))
    }

    /// Whether the ACL lets the session receive the message and, for a bridge, whether this session has the
    /// right priority and central broker. `was_high` says whether the message came in a pack with high
    /// priority.
    #[inline(always)]
    pub(crate) fn may_deliver_as(
        &self,
        key: SessionKey,
        message: &Message,
        was_high: impl Fn() -> bool,
    ) -> bool {
        let session = &self.sessions[key];
        session.may_receive(message)
            && session.share().is_none_or(|share| {
                self.placements.may_join(share, message.topic(), was_high(), self.sessions)
            })
    }

    /// Whether the session's selector, if it has one, selects the message.
    #[inline(always)]
    fn selects(&self, key: SessionKey, message: &Message) -> bool {
        let selector = self.sessions[key].selector();
        selector.is_none_or(|selector| selector.selects(&DatedMessage(message, self.calendar)))
    }

    /// Plans the copy for a shared subscription or a named queue. A named queue stores QoS 0 messages too,
    /// except those below `$SYS/`.
    fn plan_group(&self, key: GroupKey, message: &Message, qos_max: Qos) -> PlannedCopy {
        let group = &self.groups[key];
        let is_named = group.is_named();
        let qos = if is_named { qos_max } else { group.qos_max().min(qos_max) };
        let queued = qos != Qos::AtMostOnce || (is_named && !is_sys(message.topic()));
        let options = DeliveryOptions { qos, retain: message.retain(), subscription_ids: None };
        PlannedCopy::new(Sink::Group(key), group.queue(), queued, options)
    }

    /// Drops the copies for the queues that take nothing of a transaction.
    #[inline(never)]
    fn skip(&self, plan: &mut [PlannedCopy], skipping: &SkippingQueues) {
        for planned in plan.iter_mut().filter(|planned| planned.queued) {
            planned.skipped_for = skipping.get(&self.queues.reference(planned.queue)).copied();
            if planned.skipped_for.is_some() {
                planned.verdict = OverflowOutcome::DropNew;
            }
        }
    }

    /// Decides on a copy by the limits of its queue. A queue that rejects it is added to `full`.
    #[inline(never)]
    pub(super) fn verdict_at_limit(
        &self,
        key: QueueKey,
        claim: DiskClaim,
        origin: MessageOrigin<'_>,
        full: &mut Vec<FullQueue>,
    ) -> OverflowOutcome {
        let queue = &self.queues[key];
        let size = claim.size;
        let oversize = queue.is_too_small_for(size).then(|| OversizeQueueState {
            is_within_limits: queue.verdict(0) == OverflowOutcome::Accept,
            displaces_in_vain: self.displaces_in_vain(key, size),
        });

        let by_policy = self.verdict_by_limits(key, size);
        let verdict = origin.at_queue_limit(excess(queue, claim.is_kept, origin, by_policy), oversize);
        if verdict == OverflowOutcome::Reject {
            let obstacle = if oversize.is_some() { NoRoomCause::Oversize } else { NoRoomCause::Limit };
            full.push(FullQueue { key, claim, obstacle });
        }
        verdict
    }

    /// Whether a message of `size` bytes would make a queue with `drop-head` drop all that waits, and still exceed
    /// its `bytes_max`. A consumer that can take such a message at once gets it, and nothing is dropped.
    pub(crate) fn displaces_in_vain(&self, key: QueueKey, size: u32) -> bool {
        let queue = &self.queues[key];
        let is_taken_at_once =
            || !queue.has_waiting() && self.owners().takes(queue, size, self.limits.inflight_bytes_max);
        queue.overflow() == Overflow::DropHead && queue.is_too_small_for(size) && !is_taken_at_once()
    }

    /// Decides by the queue's own limits what becomes of a message of `size` bytes, whatever its origin.
    pub(crate) fn verdict_by_limits(&self, key: QueueKey, size: u32) -> OverflowOutcome {
        match self.queues[key].verdict(size) {
            // Drop the new message instead while the oldest ones load too slowly to be dropped. A publisher that
            // is faster than the disk would otherwise make the queue grow without bound.
            OverflowOutcome::DropOldest if self.drops_too_slowly(key, size) => OverflowOutcome::DropNew,
            OverflowOutcome::DropNew if self.mosquitto_would_queue(key, self.queues[key].amount()) => {
                OverflowOutcome::Accept
            }
            verdict => verdict,
        }
    }

    /// Whether the queue's limit is the `max_queued_bytes` of a mosquitto.conf, and Mosquitto might queue one more
    /// message behind `content`. It does not count what a connected client has in flight.
    #[cold]
    pub(super) fn mosquitto_would_queue(&self, key: QueueKey, content: MessageAmount) -> bool {
        let queue = &self.queues[key];
        let limits = self.limits;
        let is_mosquitto_limit =
            limits.has_mosquitto_byte_limit && queue.bytes_max() == limits.queue.bytes_max;
        let is_connected = self.owners().has_client(queue);
        let in_flight_bytes =
            if is_connected { limits.inflight_bytes_max.max(limits.packet_bytes_max) } else { 0 };

        is_mosquitto_limit
            && queue.has_room_as_in_mosquitto(content, limits.mosquitto_queued_messages_max, in_flight_bytes)
    }

    /// Whether a queue with `drop-head` may grow no further until its oldest messages are read and dropped.
    fn drops_too_slowly(&self, key: QueueKey, size: u32) -> bool {
        let queue = &self.queues[key];
        if !queue.is_spilled() || !queue.has_overshot(0) {
            return false;
        }

        // Allow the further overshoot only if the disk has room, or it would take the space of other queues.
        let claim = DiskClaim::new(size, TopicStorage::default().disk_part);
        let lacks_disk = self.disk_shortage(key, claim).is_some();
        lacks_disk || queue.has_overshot(DROP_OVERSHOOT_BYTES_MAX + u64::from(self.limits.packet_bytes_max))
    }

    /// Corrects the outcome of each planned copy while disk space is short. Each queue that rejects the message
    /// is added to `full`.
    #[inline(never)]
    fn fit_plan_to_disk(
        &self,
        plan: &mut [PlannedCopy],
        message: &Message,
        storage: TopicStorage,
        origin: MessageOrigin<'_>,
        full: &mut Vec<FullQueue>,
    ) {
        let of_message = self.claim_of(message, storage, origin, plan);
        let mut stalled = Vec::new();
        for planned in plan.iter_mut().filter(|planned| planned.queued) {
            let key = planned.queue;
            let claim = self.claim_of_copy(of_message, planned, message);
            let Some((verdict, shortage)) = self.verdict_on_disk(key, claim, planned.verdict, origin) else {
                continue;
            };

            planned.verdict = verdict;
            let queue = FullQueue { key, claim, obstacle: NoRoomCause::Disk(shortage) };
            if verdict == OverflowOutcome::Reject {
                full.push(queue);
            } else if shortage.cause == ShortageCause::Stalled {
                stalled.push(queue);
            }
        }

        let would_be_lost =
            || !message.retain() && !plan.iter().any(|planned| self.reaches_somebody(planned));
        if full.is_empty() && origin.is_rejected_if_only_for_stalled(message.qos()) && would_be_lost() {
            *full = stalled;
        }
    }

    /// What a message with this `plan` asks of the disk.
    pub(super) fn claim_of(
        &self,
        message: &Message,
        storage: TopicStorage,
        origin: MessageOrigin<'_>,
        plan: &[PlannedCopy],
    ) -> DiskClaim {
        let is_urgent = origin.may_use_reserve()
            || plan.iter().any(|planned| self.owners().is_high_priority(&self.queues[planned.queue]));
        DiskClaim { is_urgent, ..DiskClaim::new(message.size(), storage.disk_part) }
    }

    /// What one planned copy asks of the disk, if its message asks for `of_message`.
    pub(super) fn claim_of_copy(
        &self,
        of_message: DiskClaim,
        planned: &PlannedCopy,
        message: &Message,
    ) -> DiskClaim {
        let is_best_effort = self.owners().is_best_effort_on(&self.queues[planned.queue], message.topic());
        DiskClaim { is_kept: planned.is_kept, is_best_effort, ..of_message }
    }

    /// Decides on a copy whose disk has no room. `None`: the queue's own verdict, `by_limits`, stands.
    pub(super) fn verdict_on_disk(
        &self,
        key: QueueKey,
        claim: DiskClaim,
        by_limits: OverflowOutcome,
        origin: MessageOrigin<'_>,
    ) -> Option<(OverflowOutcome, DiskShortage)> {
        let shortage = self.disk_shortage(key, claim)?;

        // Let a `drop-head` queue at its own limit use the disk's reserve, since it does not grow.
        let has_reserve =
            matches!(shortage.cause, ShortageCause::Part | ShortageCause::Unserved | ShortageCause::Full);
        let stays_out = matches!(by_limits, OverflowOutcome::DropNew | OverflowOutcome::Reject);
        if stays_out || (by_limits == OverflowOutcome::DropOldest && has_reserve) {
            return None;
        }

        let queue = &self.queues[key];
        // Drop a best-effort copy only if no room is being made: its publisher awaits an acknowledgement, so it
        // can wait.
        let may_be_dropped =
            claim.is_kept || (claim.is_best_effort && shortage.displacing != DisplacementTiming::Soon);
        let copy = excess(queue, may_be_dropped, origin, verdict_on_full_disk(queue, shortage));
        Some((origin.on_full_disk(copy, shortage.cause), shortage))
    }

    /// Whether the copy joins a queue, or goes to a connected client.
    pub(in crate::core) fn reaches_somebody(&self, planned: &PlannedCopy) -> bool {
        match planned.sink {
            _ if planned.queued => planned.verdict != OverflowOutcome::DropNew,
            Sink::Session(session) => self.sessions[session].conn().is_some(),
            Sink::Group(group) => self.groups[group].is_connected(self.sessions),
        }
    }

    /// Why the disk has no room for a message in this queue, and whether older messages can be dropped for
    /// it. `None`: the disk has room.
    pub(crate) fn disk_shortage(&self, key: QueueKey, claim: DiskClaim) -> Option<DiskShortage> {
        self.disk.shortage(key, claim, self.queues, self.owners())
    }

    #[inline]
    fn owners(&self) -> QueueOwnerView<'_> {
        QueueOwnerView::new(self.sessions, self.groups)
    }
}

fn excess(queue: &Queue, is_kept: bool, origin: MessageOrigin<'_>, by_policy: OverflowOutcome) -> ExcessCopy {
    let has_begun = matches!(origin, MessageOrigin::Committed { since, .. } if queue.has_joined_since(since));
    ExcessCopy { overflow: queue.overflow(), by_policy, is_kept, has_begun }
}

/// Decides what a queue does with a message for which its disk has no room.
pub(crate) fn verdict_on_full_disk(queue: &Queue, shortage: DiskShortage) -> OverflowOutcome {
    match (shortage.cause, queue.overflow(), shortage.displacing) {
        (ShortageCause::Stalled | ShortageCause::Qos0, ..) => OverflowOutcome::DropNew,
        // Drop the copy for a clean session: it is promised nothing beyond its connection, and must not stop others.
        (ShortageCause::StoreFull, ..) if queue.is_scratch() => OverflowOutcome::DropNew,
        (ShortageCause::StoreFull, ..) => OverflowOutcome::Reject,
        (ShortageCause::Part, _, DisplacementTiming::Now) => OverflowOutcome::ReplaceCapped,
        (_, _, DisplacementTiming::Now) => OverflowOutcome::Replace,
        // Let the publisher wait under `drop-tail` too while leftovers make room, which a busy disk delays.
        (_, Overflow::DropTail, DisplacementTiming::Never) => OverflowOutcome::DropNew,
        (ShortageCause::Part, Overflow::DropHead, DisplacementTiming::Never) => OverflowOutcome::DropNew,
        (_, _, DisplacementTiming::Soon | DisplacementTiming::Never) => OverflowOutcome::Reject,
    }
}
