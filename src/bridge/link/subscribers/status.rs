//! What the status and the log learn of a wait for a subscriber.

use tidegate_model::Mono;
use tidegate_model::status::{LinkProgress, NoSubscribersAck};

use super::SubscriberTracker;

impl SubscriberTracker {
    /// When the link gives up waiting for a subscriber. `None`: this connection keeps no messages queued for
    /// lack of one.
    pub(in crate::link) fn blocks_until(&self) -> Option<Mono> {
        let probes = self.probes.as_ref()?;
        self.wait?.has_requeued.then(|| probes.until())
    }

    pub(in crate::link) fn report(&self, progress: &mut LinkProgress, now: Mono) {
        let for_size = if self.is_blocking() { self.hiding_end() } else { None };
        progress.subscriber_wait_ms = self.blocks_until().or(for_size).map(|end| end.millis_since(now));
        progress.no_subscribers = self.no_subscribers(now);
        progress.no_subscribers_topic.clone_from(&self.discarded_topic);
        progress.no_subscribers_local_topic.clone_from(&self.unread_topic);
    }

    /// The status of the missing subscribers, if the last acknowledgement was PUBACK 0x10.
    fn no_subscribers(&self, now: Mono) -> Option<NoSubscribersAck> {
        Some(NoSubscribersAck {
            age_ms: now.millis_since(self.unrouted_at?),
            routed_ms: self.routed_at.map(|at| now.millis_since(at)),
            had_subscribers: self.had_subscribers,
        })
    }
}
