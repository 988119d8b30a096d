//! QoS 0 messages that a bridge stores and forwards (`keep_qos0`).
//!
//! Such a message joins the bridge's queue in order with the others and is delivered to the bridge with
//! QoS 1. Its publisher gets no acknowledgement, so it cannot be refused and nobody waits for its write: it
//! is written like a `relaxed` message, unless the central broker acknowledges it first. Where another
//! message would be refused, it is dropped for that queue and counted.

use tidegate_model::api::table::SessionKey;
use tidegate_model::limits::{Durability, KEEP_QOS0_WITHIN_MILLIS};
use tidegate_model::time::Now;

use super::Dispatcher;
use super::publish::is_sys;
use crate::journal::{AckPolicy, Place};
use crate::router::Decides;

impl Dispatcher {
    /// The session is a bridge's, and QoS 0 messages on this topic join its queue.
    #[inline]
    pub(super) fn keeps_qos0(&self, key: SessionKey, topic: &str) -> bool {
        self.sessions[key].keep_qos0.as_ref().is_some_and(|rules| !is_sys(topic) && rules.keeps(topic))
    }

    /// How long the write of such a message may wait. A topic rule that accepts a loss sets the time for QoS
    /// 0 too.
    #[inline(never)]
    pub(super) fn ack_policy_of_kept(&self, decides: Decides, now: Now) -> AckPolicy {
        let millis = match self.rule(decides).map(|rule| rule.durability) {
            Some(Durability::Relaxed(millis) | Durability::Memory(millis)) => millis,
            None | Some(Durability::Sync | Durability::Group(_)) => KEEP_QOS0_WITHIN_MILLIS,
        };
        AckPolicy::Relaxed(millis, now.mono)
    }

    /// Such a message stands at `place` of the open batch, and is due within the time of `ack_policy`.
    #[inline(never)]
    pub(super) fn schedule_kept_write(&mut self, place: Place, ack_policy: AckPolicy) {
        if let AckPolicy::Relaxed(within_millis, since) = ack_policy {
            // If the disk is behind, the batch is written at once. There is no acknowledgement to hold back.
            self.journal.write_within(Some(place), within_millis, since);
        }
    }
}
