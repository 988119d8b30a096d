//! QoS 0 messages that a bridge stores and forwards (`keep_qos0`).
//!
//! Such a message joins the bridge's queue in order with the others and is delivered to the bridge with
//! QoS 1. Its publisher gets no acknowledgement, so it cannot be rejected and nobody waits for its write: it
//! is written like a `relaxed` message, unless the central broker acknowledges it first. Where another
//! message would be rejected, it is dropped for that queue and counted.

use tidegate_model::limits::KEEP_QOS0_WITHIN_MILLIS;
use tidegate_model::{Durability, TopicRule};

/// How long the disk write of a QoS 0 message that a bridge stores (`keep_qos0`) may be delayed. A `relaxed`
/// or `memory` topic rule overrides the default with its own time.
#[inline(never)]
pub(crate) fn write_within_millis(rule: Option<&TopicRule>) -> u16 {
    match rule.map(|rule| rule.durability) {
        Some(Durability::Relaxed(millis) | Durability::Memory(millis)) => millis,
        None | Some(Durability::Sync | Durability::Hold | Durability::Group(_)) => KEEP_QOS0_WITHIN_MILLIS,
    }
}
