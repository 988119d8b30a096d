//! Messages that the upstream of a link never takes, while the dead-letter queue takes nothing either.
//!
//! They were acknowledged, so they stay in the link's queue; and the link goes on, so they count for nothing
//! in its window. Once a minute the broker looks whether there is a place for them again. Then the link
//! attaches anew and meets them once more.

use tidegate_model::api::table::SessionKey;
use tidegate_model::api::{CloseReason, DeliveryId};
use tidegate_model::refusals::Cause;
use tidegate_model::time::Now;
use tidegate_model::topic::QUEUE_PREFIX;

use crate::Broker;
use crate::session::inflight::Slot;

/// Time between two looks, in milliseconds.
const LOOK_MILLIS: u64 = 60_000;

impl Broker {
    /// A link's delivery stays in its queue, since the queue called `dead_letters` does not take it.
    pub(crate) fn set_aside(&mut self, key: SessionKey, id: DeliveryId, dead_letters: &str, now: Now) {
        let session = &mut self.sessions[key];
        let queue = &mut self.queues[session.queue];
        // A link has no other deliveries than those of its own queue.
        let is_own = |slot: &Slot| slot.held.is_none() && slot.queue.key == session.queue;
        if !queue.is_lasting() || !session.inflight.get(id).is_some_and(is_own) {
            return;
        }
        let Some(slot) = session.inflight.remove(id) else { return };
        queue.set_aside(slot.seq);
        self.aside_look.get_or_insert(now.mono.plus_millis(LOOK_MILLIS));
        self.notice_aside(key, dead_letters);
        self.pump_session(key, now);
    }

    fn notice_aside(&mut self, key: SessionKey, dead_letters: &str) {
        self.notice_any(key, dead_letters, |broker| {
            let what = if broker.full { "disk" } else { "queue" };
            let so = "what the central broker refuses stays with the bridge";
            (Cause::QueueFull, format!("{QUEUE_PREFIX}{dead_letters}: the {what} is full, so {so}"))
        });
    }

    /// Lets links meet again what they have set aside, where there is a place for it now.
    pub(crate) fn look_after_aside(&mut self, now: Now) {
        if self.aside_look.is_none_or(|at| at > now.mono) {
            return;
        }
        let aside = |queue| self.queues[queue].messages_aside();
        let holders = self.sessions.iter().filter(|(_, session)| aside(session.queue) > 0);
        let holders: Vec<SessionKey> = holders.map(|(key, _)| key as SessionKey).collect();
        let (free, stuck): (Vec<_>, Vec<_>) =
            holders.into_iter().partition(|key| self.has_place_for_aside(*key));
        self.aside_look = (!stuck.is_empty()).then(|| now.mono.plus_millis(LOOK_MILLIS));
        for key in free {
            self.close(key, CloseReason::Administrative, now);
        }
    }

    fn has_place_for_aside(&self, key: SessionKey) -> bool {
        let session = &self.sessions[key];
        let own = format!("{QUEUE_PREFIX}{}", session.client_id);
        let Some(name) = self.queue_def(&own).dead_letter else { return true };
        if self.full {
            return false;
        }
        match self.group_keys.get(&*format!("{QUEUE_PREFIX}{name}")) {
            Some(group) => {
                let queue = &self.queues[self.groups[*group].queue()];
                queue.has_much_room(self.queues[session.queue].messages_aside())
            }
            None => self.named_queues < self.limits.named_queues_max,
        }
    }
}
