//! Publishing a *state*: that of an expected device, or of the presence of a client.
//!
//! A state is retained at once, and delivered at once wherever there is room. Only a queue that had none gets the
//! latest state later, once. It leaves the reserve of a full disk to alarms, unless it has high priority itself.
//!
//! A state that replaces another is always retained. A topic's first one needs room, so on a full disk it may be
//! delivered first, and retained later.
//!
//! A bridge that forwards the topic with RETAIN is left to the [retained sync](crate::state::retained), which resends the
//! value anyway.
//!
//! Bound: [`MISSED_QUEUES_MAX`] for each device.

use tidegate_model::expected::MISSED_QUEUES_MAX;
use tidegate_model::{Message, MessageHead, Now, Qos, QueueId, QueueKey, SharedSort, Wall};

use super::PlannedCopy;
use crate::core::Dispatcher;
use crate::core::classes::TopicStorage;
use crate::core::ports::Port;
use crate::core::publish::plan::Planner;
use crate::state::journal::AckPolicy;
use crate::state::origin::MessageOrigin;
use crate::state::queue::QueueRef;
use crate::state::queue::overflow::OverflowOutcome;
use crate::state::queue::table::Queues;
use crate::state::router::{Route, Sink};

/// What a topic's first state takes in the store, in multiples of the message's size: the retained message, the
/// device's row, a row of the retained sync, and pages that are half full.
const FIRST_STATE_SIZES: u64 = 6;

/// A queue that had no room for a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MissedQueue {
    queue: QueueRef,
    persistent_id: Option<QueueId>,
}

impl MissedQueue {
    pub(crate) fn of(key: QueueKey, queues: &Queues) -> Self {
        let persistent_id = if queues[key].is_persistent() { queues[key].id() } else { None };
        Self { queue: queues.reference(key), persistent_id }
    }

    /// The queue's ID in the store, if it survives a restart.
    pub(crate) fn persistent_id(&self) -> Option<QueueId> {
        self.persistent_id
    }
}

/// A state with this payload. An empty one deletes the topic's state.
pub(crate) fn state_message(topic: &str, payload: &[u8], published: Wall) -> Message {
    let head = MessageHead { qos: Qos::AtLeastOnce, retain: true, published, ..MessageHead::default() };
    Message::new(topic, payload, head)
}

/// The [port](crate::core::ports) of the expected devices and the presence.
pub(crate) trait StatePort: Port {
    /// Whether the disk has room to retain a state. If it has, the caller must retain the state now.
    fn admit_retained_state(&mut self, message: &Message) -> bool;

    /// Retains a state that has been delivered before.
    fn retain_state(&mut self, message: &Message, now: Now);

    /// Delivers a state, and retains it if it has RETAIN. Returns the queues that had no room for it.
    fn publish_state(&mut self, message: &Message, now: Now) -> Box<[MissedQueue]>;

    /// Gives a state to those of the `missed` queues that have room now. Returns those that still want it.
    fn retry_state(&mut self, message: &Message, missed: &[MissedQueue], now: Now) -> Box<[MissedQueue]>;
}

impl StatePort for Dispatcher {
    fn admit_retained_state(&mut self, message: &Message) -> bool {
        let (routes, storage) = self.route_state(message);
        if storage.in_memory || self.retained.get(message.topic()).is_some() {
            return true;
        }

        let plan = self.planner().plan_state(message, &routes, storage);
        let is_urgent = self.planner().claim_of(message, storage, MessageOrigin::State, &plan).is_urgent;
        self.disk.admit_new_row(FIRST_STATE_SIZES * u64::from(message.size()), is_urgent, &mut self.journal)
    }

    fn retain_state(&mut self, message: &Message, now: Now) {
        let (routes, rule_index) = self.router.route_and_rule(message.topic());
        let with_id = self.ids.for_routes(message, &routes, &self.sessions, &self.groups);
        let message = with_id.as_ref().unwrap_or(message);

        let retention = self.retain(message, rule_index, MessageOrigin::State, now);
        if retention.is_ok_and(|retention| !retention.lacks_room) && self.retained.has_bridges() {
            self.on_retained_queued(message, MessageOrigin::State, &[], now);
        }
    }

    fn publish_state(&mut self, message: &Message, now: Now) -> Box<[MissedQueue]> {
        let (routes, storage) = self.route_state(message);
        let plan = self.planner().plan_state(message, &routes, storage);
        let before: Vec<_> = plan
            .iter()
            .map(|planned| (self.queues.reference(planned.queue), self.queues[planned.queue].tail()))
            .collect();

        let result = self.distribute(message, message.topic(), MessageOrigin::State, now);
        debug_assert!(result.is_ok(), "a state is never rejected");

        let mut missed = Vec::new();
        for (planned, (queue, tail)) in plan.iter().zip(before) {
            let has_missed = self.queues.current(queue).is_some_and(|queue| queue.tail() == tail);
            if has_missed && !self.gets_resent_value(planned.sink, message) {
                missed.push(queue.key);
            }
        }

        // Put subscribers last, so that forgotten sessions cannot crowd out a bridge or a named queue.
        missed.shared_sort_by_key(|key| self.owners().is_subscriber(&self.queues[*key]));
        missed.into_iter().take(MISSED_QUEUES_MAX).map(|key| MissedQueue::of(key, &self.queues)).collect()
    }

    fn retry_state(&mut self, message: &Message, missed: &[MissedQueue], now: Now) -> Box<[MissedQueue]> {
        let (mut routes, storage) = self.route_state(message);
        routes.retain(|route| {
            let (_, key) = self.owners().queue_of(route.sink, storage);
            let queue = self.queues.reference(key);
            missed.iter().any(|missed| missed.queue == queue) && !self.gets_resent_value(route.sink, message)
        });

        let plan = self.planner().plan_state(message, &routes, storage);
        let (full, mut with_room): (Vec<_>, Vec<_>) =
            plan.into_iter().partition(|planned| planned.verdict == OverflowOutcome::DropNew);
        if !with_room.is_empty() {
            self.enqueue_late_state(message, &routes, &mut with_room, now);
        }

        let still_wants = |key: QueueKey| {
            full.iter().chain(&with_room).any(|planned| planned.queue == key && !planned.joined())
        };
        let is_current = |queue: QueueRef| self.queues.current(queue).is_some();
        missed
            .iter()
            .filter(|missed| is_current(missed.queue) && still_wants(missed.queue.key))
            .copied()
            .collect()
    }
}

impl Dispatcher {
    fn route_state(&mut self, message: &Message) -> (Vec<Route>, TopicStorage) {
        let (routes, rule_index) = self.router.route_and_rule(message.topic());
        let storage = self.classes.storage(rule_index);
        if storage.in_memory {
            self.make_memory_queues(&routes);
        }
        (routes.to_vec(), storage)
    }

    fn enqueue_late_state(
        &mut self,
        message: &Message,
        routes: &[Route],
        plan: &mut [PlannedCopy],
        now: Now,
    ) {
        // Give the copy a new ID, since an unpacker takes an old one for a duplicate.
        let with_id = self.ids.for_routes(message, routes, &self.sessions, &self.groups);
        let message = with_id.as_ref().unwrap_or(message);
        for planned in plan.iter_mut() {
            if let Sink::Session(key) = planned.sink {
                self.exempt_from_age_max(key, &mut planned.options);
            }
        }

        self.enqueue_planned(message, MessageOrigin::State, plan, AckPolicy::Sync);
        self.offer_planned(message, plan, now);
        self.report_alarms(message, None, routes);
    }

    /// Whether `sink` is a bridge to which the retained sync resends the topic's value.
    fn gets_resent_value(&self, sink: Sink, message: &Message) -> bool {
        let Sink::Session(key) = sink else { return false };
        self.sessions.get(key).is_some_and(|session| self.retained.resends(session, message.topic()))
    }
}

impl Planner<'_> {
    /// The copies of a state that are for queues, each with whether it finds room.
    fn plan_state(&self, message: &Message, routes: &[Route], storage: TopicStorage) -> Vec<PlannedCopy> {
        let mut plan = Vec::new();
        let result = self.plan_routes(routes, storage, message, MessageOrigin::State, &mut plan);
        debug_assert!(result.is_ok(), "a state is never rejected");
        plan.retain(|planned| planned.queued);
        plan
    }
}
