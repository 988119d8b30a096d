//! What a bridge reports for its ledger.

use super::DeliveryId;
use crate::link::ledger::Outflow;
use crate::message::Message;

/// Messages that left a bridge in another way than by a plain acknowledgement or as dead letters.
#[derive(Clone, Debug)]
pub struct Account {
    /// The delivery that is settled by this. `None`: QoS 0 messages that were not queued.
    pub delivery: Option<DeliveryId>,
    /// How they left.
    pub outflow: Outflow,
    /// How many; 1 for a delivery.
    pub messages: u32,
    /// The last of them.
    pub last: Message,
}
