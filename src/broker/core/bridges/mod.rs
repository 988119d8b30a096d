//! Where the path of a message asks the parts that serve bridges: the ledgers and the watches of alarms.

pub(crate) mod alarms;
pub(crate) mod ids;
pub(crate) mod ledgers;
pub(crate) mod sessions;

use smallvec::SmallVec;
use tidegate_model::api::OutflowReport;
use tidegate_model::bridge::is_fleet_response;
use tidegate_model::bridge::ledger::Inflow;
use tidegate_model::limits::KEEP_QOS0_WITHIN_MILLIS;
use tidegate_model::{
    ClientEvent, DeliveryId, DeliveryOptions, DropCause, Durability, GroupKey, Message, Now, Outflow,
    SessionKey, TopicRule, topic,
};

use super::Dispatcher;
use super::deliver::acks::AckOutcome;
use super::deliver::qos0_delivery;
use super::named::dead_letters::{DeadLetterOutcome, DeadLetterReason};
use crate::core::CoreView;
use crate::state::journal::CommitPoint;
use crate::state::placement::ShardPlacements;
use crate::state::retained::Qos0Deferral;
use crate::state::router::{Route, Sink};
use crate::state::session::in_flight::DeliverySlot;
use crate::state::session::queues::SessionQueues;
use ids::MessageIdGenerator;

impl Dispatcher {
    #[inline]
    pub(crate) fn session_queues(&self) -> SessionQueues<'_> {
        SessionQueues { sessions: &self.sessions, groups: &self.groups, queues: &self.queues }
    }

    pub(crate) fn ids_mut(&mut self) -> &mut MessageIdGenerator {
        &mut self.ids
    }

    pub(crate) fn placements_mut(&mut self) -> &mut ShardPlacements {
        &mut self.placements
    }

    /// Registers a bridge's request to be told who publishes the next messages of high priority. `key` is the
    /// bridge's session for that priority.
    pub(crate) fn watch_alarms(&mut self, key: SessionKey) {
        let Self { sessions, alarm_watches, effects, .. } = self;
        alarm_watches.retain(|conn| sessions.of_conn(conn).is_some());
        if let Some(conn) = sessions[key].conn()
            && let Some(report) = alarm_watches.request_report(conn)
        {
            effects.push(report);
        }
    }

    /// Reports the publisher of an accepted message to each watching bridge that forwards it with high
    /// priority.
    #[inline(never)]
    pub(super) fn report_alarms(
        &mut self,
        message: &Message,
        publisher: Option<SessionKey>,
        routes: &[Route],
    ) {
        for route in routes {
            match route.sink {
                Sink::Session(key) => self.report_alarm(key, route, message, publisher),
                // Report only messages sent to the named queue itself: bridges do not forward those that it binds.
                Sink::Group(group) if topic::is_queue(message.topic()) => {
                    let bridges: SmallVec<[SessionKey; 4]> =
                        self.groups[group].bridges(&self.sessions).collect();
                    for key in bridges {
                        self.report_alarm(key, route, message, publisher);
                    }
                }
                Sink::Group(_) => {}
            }
        }
    }

    /// Reports the publisher to the session `key`, if that watches alarms and gets the message by `route`.
    #[inline]
    fn report_alarm(
        &mut self,
        key: SessionKey,
        route: &Route,
        message: &Message,
        publisher: Option<SessionKey>,
    ) {
        if let Some(conn) = self.sessions[key].conn()
            && self.alarm_watches.is_watched(conn)
            && self.planner().grant_for(key, route, message, publisher).is_some()
        {
            let client = publisher.map(|publisher| &**self.sessions[publisher].client_id());
            if let Some(report) = self.alarm_watches.published(conn, client, message) {
                self.effects.push(report);
            }
        }
    }

    /// Counts an unqueued QoS 0 message in its bridge's ledger. Returns `true` if the message was also dealt
    /// with: dropped, or delayed until a disk write ends. With `false` the caller delivers it.
    #[inline(never)]
    pub(super) fn intercept_unqueued(
        &mut self,
        key: SessionKey,
        inflow: Inflow,
        message: &Message,
        options: &DeliveryOptions,
    ) -> bool {
        let session = &self.sessions[key];
        let queue = &mut self.queues[session.queue()];
        if is_fleet_response(message) || queue.ledger().is_none() {
            return false;
        }
        queue.unqueued_entered(inflow);
        if session.ready().is_none() {
            let cause =
                if session.is_congested() { DropCause::Qos0Congested } else { DropCause::Qos0Offline };
            queue.miss_unqueued(cause, message);
            return true;
        }
        debug_assert!(
            queue.ledger().is_some_and(|(_, waiting)| waiting > queue.messages()),
            "I11: a QoS 0 message counts as waiting until its bridge reports on it"
        );
        match self.retained.defer_qos0(session, message, options.retain, &self.journal) {
            None => return false,
            Some(Qos0Deferral::Dropped) => {
                let is_lost = queue.miss_unqueued(DropCause::Qos0Congested, message);
                self.stats.dropped_congested += u64::from(is_lost);
            }
            Some(Qos0Deferral::Until(at)) => {
                self.stats.delivered[0] += 1;
                self.stats.delivered_bytes += u64::from(message.size());
                let delivery = qos0_delivery(message, options.clone());
                let after = at.and(self.qos0_order.leaves_at().unwrap_or(CommitPoint::PAST));
                self.send_ordered(key, after, ClientEvent::Deliver(delivery));
            }
        }
        true
    }

    /// Counts an unqueued QoS 0 message that did not reach its bridge.
    pub(crate) fn drop_unqueued(&mut self, key: SessionKey, cause: DropCause, message: &Message) {
        self.queues[self.sessions[key].queue()].miss_unqueued(cause, message);
    }

    /// Records the topic of a rejected message in the bridge's ledger.
    pub(crate) fn record_dropped_topic(&mut self, key: SessionKey, outflow: Outflow, message: &Message) {
        self.queues[self.sessions[key].queue()].record_dropped_topic(outflow, message);
    }

    /// Takes a delivery out of a bridge's window, and keeps it in its queue. Returns whether that is the bridge's own.
    pub(crate) fn postpone(&mut self, key: SessionKey, id: DeliveryId, now: Now) -> bool {
        if let Some(job) = self.view().job_in_flight(key, id) {
            self.postpone_job(key, &job, now);
            return false;
        }

        let is_postponed = self.sessions[key].postpone(id, &mut self.queues);
        if is_postponed {
            self.pump_session(key, now);
        }
        is_postponed
    }

    /// Offers the postponed jobs of a named queue to its bridges again.
    pub(crate) fn resume_postponed(&mut self, group: GroupKey) {
        self.groups[group].resume_postponed();
    }

    /// Enters into a bridge's ledger what became of messages that the central broker did not acknowledge, and
    /// settles their delivery if they have one.
    #[inline(never)]
    pub(crate) fn account(&mut self, key: SessionKey, account: &OutflowReport, now: Now) -> AckOutcome {
        let OutflowReport { delivery, outflow, messages, last } = account;
        if *outflow == Outflow::Expired {
            self.stats.expired_in_bridge += u64::from(*messages);
        }
        let queue = &mut self.queues[self.sessions[key].queue()];
        let Some(id) = delivery else {
            queue.unqueued_left_with(*outflow, (*messages).into(), last);
            return AckOutcome::Other;
        };
        queue.record_dropped_topic(*outflow, last);
        // Make a dead letter of a job that has expired at the bridge, if its named queue keeps expired jobs.
        if *outflow == Outflow::Expired
            && let Some(DeliverySlot { queue, redelivery_copy: Some(redelivery_copy), .. }) =
                self.view().job_in_flight(key, *id)
            && self.enqueue_dead_letter(queue, &redelivery_copy, DeadLetterReason::Expired, now)
                == DeadLetterOutcome::Enqueued
        {
            return self.settle(key, *id, Outflow::DeadLetter, now);
        }
        self.settle(key, *id, *outflow, now)
    }
}

impl CoreView<'_> {
    /// The session's delivery `id`, if it comes from a named queue.
    pub(crate) fn job_in_flight(self, key: SessionKey, id: DeliveryId) -> Option<DeliverySlot> {
        let slot = self.sessions[key].in_flight().get(id);
        slot.filter(|slot| self.groups.named_queue_of(slot, self.queues).is_some()).cloned()
    }
}

/// How long the disk write of a QoS 0 message that a bridge stores (`keep_qos0`) may be delayed. A `relaxed`
/// or `memory` topic rule overrides the default with its own time. Its publisher gets no acknowledgement, so nobody waits
/// for that write, and where another message would be rejected, it is dropped for that queue and counted.
#[inline(never)]
pub(crate) fn kept_qos0_write_millis(rule: Option<&TopicRule>) -> u16 {
    match rule.map(|rule| rule.durability) {
        Some(Durability::Relaxed(millis) | Durability::Memory(millis)) => millis,
        None | Some(Durability::Sync | Durability::Hold | Durability::Group(_)) => KEEP_QOS0_WITHIN_MILLIS,
    }
}
