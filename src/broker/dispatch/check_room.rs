//! Plans a message without publishing it, for transactions and packs: they must know that all will fit.

use tidegate_model::{Message, PublishOutcome, SessionKey, topic};

use super::Dispatcher;
use super::publish::is_sys;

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
        let finds_full = self.check_queues(message, publisher, publisher.is_some())?;
        if publisher.is_some() && !self.retained.has_room_for(message, finds_full) {
            return Err(PublishOutcome::QuotaExceeded);
        }
        Ok(())
    }

    /// As [`check_room`](Self::check_room) for a message of a pack. It can be refused without a publisher
    /// too, and is not refused for the limits of retained values.
    pub(crate) fn check_room_for_unpacked(
        &mut self,
        message: &Message,
        publisher: Option<SessionKey>,
    ) -> Result<(), PublishOutcome> {
        let finds_full = self.check_queues(message, publisher, true)?;
        let is_value = message.retain() && !message.payload().is_empty();
        if finds_full && is_value { Err(PublishOutcome::QuotaExceeded) } else { Ok(()) }
    }

    /// If the message is a value that exceeds the limits of retained values, its topic has none from now on,
    /// since an older one would be wrong. `true`: that is so.
    pub(crate) fn give_up_retaining(&mut self, message: &Message) -> bool {
        if self.retained.has_room_for(message, false) {
            return false;
        }
        self.retained.remove(message.topic(), true, &mut self.journal);
        self.retained.set_partial();
        true
    }

    /// An earlier process has [given up](Self::give_up_retaining) a value.
    pub(crate) fn restore_partial_retained(&mut self) {
        self.retained.set_partial();
    }

    /// `Ok(true)`: a retained value would be stored, and the store is full.
    fn check_queues(
        &mut self,
        message: &Message,
        publisher: Option<SessionKey>,
        can_refuse: bool,
    ) -> Result<bool, PublishOutcome> {
        let (routes, decides) = self.router.route_and_rule(message.topic());
        let treatment = self.classes.treatment(decides);
        if treatment.in_memory {
            self.make_memory_queues(&routes);
        }
        let mut plan = std::mem::take(&mut self.plan);
        let result = self.plan_routes(&routes, treatment, message, (publisher, can_refuse), &mut plan);
        plan.clear();
        self.plan = plan;
        result.map(|()| self.disk.store_is_full() && !treatment.in_memory && !is_sys(message.topic()))
    }
}
