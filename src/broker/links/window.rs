//! What a bridge holds of its queue: it resizes its window to follow the uplink, and has deliveries set aside
//! to see those behind them.

use tidegate_model::api::DeliveryId;
use tidegate_model::api::table::SessionKey;
use tidegate_model::time::Now;

use crate::dispatch::Dispatcher;
use crate::session::inflight::{Slot, WINDOW_MESSAGES_MAX};

/// See [`LinkCommand::Window`](tidegate_model::api::LinkCommand::Window).
pub(crate) fn resize(dispatcher: &mut Dispatcher, key: SessionKey, messages: u16, now: Now) {
    let session = &mut dispatcher.sessions[key];
    session.window_max = messages.clamp(1, WINDOW_MESSAGES_MAX).max(session.inflight.count());
    dispatcher.pump_session(key, now);
}

/// See [`LinkCommand::SetAside`](tidegate_model::api::LinkCommand::SetAside).
pub(crate) fn deliver_past(dispatcher: &mut Dispatcher, key: SessionKey, id: DeliveryId, now: Now) {
    if take_out(dispatcher, key, id) {
        dispatcher.pump_session(key, now);
    }
}

/// The delivery leaves the window and stays in its queue. `false`: it is not one of a durable queue.
pub(super) fn take_out(dispatcher: &mut Dispatcher, key: SessionKey, id: DeliveryId) -> bool {
    let session = &mut dispatcher.sessions[key];
    let queue = &mut dispatcher.queues[session.queue];
    // A link has no other deliveries than those of its own queue.
    let is_own = |slot: &Slot| slot.held.is_none() && slot.queue.key == session.queue;
    if !queue.is_lasting() || !session.inflight.get(id).is_some_and(is_own) {
        return false;
    }
    let Some(slot) = session.inflight.remove(id) else { return false };
    queue.set_aside(slot.seq);
    true
}
