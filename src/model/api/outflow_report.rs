//! What a bridge reports for its ledger.

use super::DeliveryId;
use crate::bridge::ledger::Outflow;
use crate::message::Message;

/// Messages that left a bridge in another way than by a plain acknowledgement or as dead letters.
#[derive(Clone, Debug)]
pub struct OutflowReport {
    /// The delivery that this report settles. `None`: QoS 0 messages that were not queued.
    pub delivery: Option<DeliveryId>,
    /// How the messages left the bridge.
    pub outflow: Outflow,
    /// The number of messages; 1 for a delivery.
    pub messages: u32,
    /// The last of the messages.
    pub last: Message,
}
