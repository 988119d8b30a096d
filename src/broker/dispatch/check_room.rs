//! Plans a message without publishing it, for transactions and packs: they must know that all will fit.

use tidegate_model::{Message, PublishOutcome, SessionKey, topic};

use super::Dispatcher;
use super::publish::is_sys;
use crate::router::{Decides, Route};

impl Dispatcher {
    /// Whether [`distribute`](Self::distribute) would take the message. Changes nothing, except that queues
    /// are created.
    pub(crate) fn check_room(
        &mut self,
        message: &Message,
        publisher: Option<SessionKey>,
    ) -> Result<(), PublishOutcome> {
        if topic::is_queue(message.topic()) {
            self.named_queue(message.topic())?;
        }
        let (routes, decides) = self.router.route_and_rule(message.topic());
        self.check_routes(message, publisher, &routes, decides)
    }

    /// As [`check_room`](Self::check_room) for a message to a topic that `sender` may get too, whatever its
    /// subscriptions say of its own messages.
    pub(crate) fn check_room_without_no_local(
        &mut self,
        message: &Message,
        sender: SessionKey,
    ) -> Result<(), PublishOutcome> {
        let (routes, decides) = self.router.route_and_rule(message.topic());
        let as_from_another = |route: &Route| Route { own: Some(route.grant.clone()), ..route.clone() };
        let routes: Vec<Route> = routes.iter().map(as_from_another).collect();
        self.check_routes(message, Some(sender), &routes, decides)
    }

    fn check_routes(
        &mut self,
        message: &Message,
        publisher: Option<SessionKey>,
        routes: &[Route],
        decides: Decides,
    ) -> Result<(), PublishOutcome> {
        let treatment = self.classes.treatment(decides);
        if treatment.in_memory {
            self.make_memory_queues(routes);
        }
        let mut plan = std::mem::take(&mut self.plan);
        let result = self.plan_routes(routes, treatment, message, publisher, &mut plan);
        plan.clear();
        self.plan = plan;
        result?;
        let finds_full = self.disk.store_is_full() && !treatment.in_memory && !is_sys(message.topic());
        if publisher.is_some() && !self.retained.has_room_for(message, finds_full) {
            return Err(PublishOutcome::QuotaExceeded);
        }
        Ok(())
    }
}
