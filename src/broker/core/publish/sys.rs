//! Messages on `$SYS/` topics: they reach those who are connected, and join no queue.

use tidegate_model::{Message, Now, SessionKey};

use crate::core::Dispatcher;
use crate::core::classes::TopicStorage;
use crate::state::origin::MessageOrigin;
use crate::state::router::Sink;
use crate::state::topics::is_sys;

impl Dispatcher {
    /// Takes the topic out of the limits on retained messages if a bridge of this gateway publishes its state
    /// there. The state of a client stays within them, since any number of clients can have one.
    #[inline]
    pub(crate) fn exempt_own_state(&mut self, publisher: SessionKey, message: &Message) {
        if message.retain() && is_sys(message.topic()) && self.sessions[publisher].kind().is_bridge() {
            self.retained.exempt(message.topic());
        }
    }

    /// Delivers one of the broker's own `$SYS/` messages to the connected subscribers, with QoS 0.
    pub(crate) fn send_sys(&mut self, message: &Message, now: Now) {
        let routes = self.router.route(message.topic());
        let mut plan = std::mem::take(&mut self.plan);
        // Plan the copies, which cannot fail: the message joins no queue, so none can reject it.
        let storage = TopicStorage::default();
        if self.planner().plan_routes(&routes, storage, message, MessageOrigin::Internal, &mut plan).is_ok() {
            plan.retain(|planned| match planned.sink {
                Sink::Session(key) => self.sessions[key].conn().is_some(),
                Sink::Group(_) => true,
            });
            self.offer_planned(message, &mut plan, now);
        }
        plan.clear();
        self.plan = plan;
    }
}
