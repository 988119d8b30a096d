//! Plans a message without publishing it, for transactions and packs: they must know that all will fit.

use tidegate_model::{Message, Now, topic};

use super::rejection::PublishRejection;
use crate::core::Dispatcher;
use crate::state::demand::{RetainedDemand, TransactionDemand};
use crate::state::origin::{MessageOrigin, NotRetained, PackSender};
use crate::state::topics::is_sys;

/// The result of checking, without publishing a message, that its queues have room.
struct RoomCheck {
    /// Whether a retained value on the topic would be stored, and the store is full.
    finds_full: bool,
    /// Whether the message is for a queue, or for a client or bridge that is connected.
    has_receiver: bool,
}

/// Who would get a message that came in a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReceiverKind {
    /// A subscriber, a queue or a bridge.
    Consumer,
    /// Only the retained values of this broker.
    RetainedValues,
    Nobody,
}

impl Dispatcher {
    /// Checks that the queues and the disk have room for the message. Changes
    /// nothing, except that missing queues are created, and that the message's copies are added to `demand`.
    pub(crate) fn check_room(
        &mut self,
        message: &Message,
        origin: MessageOrigin<'_>,
        demand: &mut TransactionDemand,
    ) -> Result<(), PublishRejection> {
        if topic::is_queue(message.topic()) {
            self.create_destination(message.topic())?;
        }
        self.check_queues(message, origin, Some(demand)).map(drop)
    }

    /// Checks that the message can be retained behind those in `demand`, if it must be, and adds it there.
    pub(crate) fn check_retained(
        &mut self,
        message: &Message,
        origin: MessageOrigin<'_>,
        demand: &mut RetainedDemand,
        now: Now,
    ) -> Result<(), PublishRejection> {
        if !message.retain() {
            return Ok(());
        }
        let (_, rule_index) = self.router.route_and_rule(message.topic());
        let policy = self.retained_policy(message, rule_index, now);
        self.retained.add_to_demand(demand, message, origin, policy).map_err(PublishRejection::Retained)
    }

    /// Checks, without publishing, that the queues and the disk have room for a message that came in a pack.
    /// Exceeding the limits of retained values is no error.
    pub(crate) fn check_room_for_unpacked(
        &mut self,
        message: &Message,
        sender: PackSender,
    ) -> Result<ReceiverKind, PublishRejection> {
        let RoomCheck { finds_full, has_receiver } =
            self.check_queues(message, MessageOrigin::PackCheck(sender), None)?;
        let is_value = message.retain() && !message.payload().is_empty();
        if finds_full && is_value {
            return Err(PublishRejection::Retained(NotRetained::StoreFull));
        }
        if has_receiver {
            return Ok(ReceiverKind::Consumer);
        }
        let is_retained = message.retain() && self.fits_retained_limits(message);
        Ok(if is_retained { ReceiverKind::RetainedValues } else { ReceiverKind::Nobody })
    }

    /// Checks, without publishing, that each queue of the message has room.
    fn check_queues(
        &mut self,
        message: &Message,
        origin: MessageOrigin<'_>,
        demand: Option<&mut TransactionDemand>,
    ) -> Result<RoomCheck, PublishRejection> {
        let (routes, rule_index) = self.router.route_and_rule(message.topic());
        let storage = self.classes.storage(rule_index);
        if storage.in_memory {
            self.make_memory_queues(&routes);
        }
        let mut plan = std::mem::take(&mut self.plan);
        let planner = self.planner();
        let result = planner.plan_routes(&routes, storage, message, origin, &mut plan);
        // Count a queue even if its overflow policy drops the copy: the operator has chosen that policy.
        let has_receiver = plan.iter().any(|planned| planned.queued || planner.reaches_somebody(planned));
        if let Some(demand) = demand {
            let claim = planner.claim_of(message, storage, origin, &plan);
            for planned in &plan {
                if planned.queued && self.queues[planned.queue].limits_transactions() {
                    demand.add(
                        self.queues.reference(planned.queue),
                        planner.claim_of_copy(claim, planned, message),
                    );
                }
            }
        }
        plan.clear();
        self.plan = plan;
        let finds_full = self.disk.store_is_full() && !storage.in_memory && !is_sys(message.topic());
        result.map(|()| RoomCheck { finds_full, has_receiver })
    }
}
