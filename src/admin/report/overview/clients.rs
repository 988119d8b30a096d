//! The clients in the overview. A bridge is none.

use serde::{Deserialize, Serialize};
use tidegate_model::status::{CountsByCause, Status};

use super::ClientCounts;

/// The MQTT and STOMP clients, and their traffic since the start. Bridges are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientsView {
    /// Clients with a connection.
    pub connected: u64,
    /// Persistent sessions and durable subscriptions whose client is offline.
    pub offline: u64,
    /// Subscriptions to topics and to named queues.
    pub subscriptions: u64,
    /// Retained messages, without the gateway's own below `$SYS/`.
    pub retained: u64,
    /// Messages from clients, by QoS.
    pub received: [u64; 3],
    /// Topic and payload bytes of the messages from clients.
    pub received_bytes: u64,
    /// Messages to clients, repetitions included. A message counts once for each client that gets it.
    pub delivered: u64,
    /// Topic and payload bytes of the messages to clients.
    pub delivered_bytes: u64,
    /// Deliveries with QoS 0 that were skipped, because their client was offline or too slow.
    pub skipped_qos0: u64,
    /// Deliveries that were skipped, because they exceed their client's Maximum Packet Size.
    pub skipped_oversized: u64,
    /// Logins that were rejected.
    pub rejected_logins: u64,
    /// Messages that the ACL has denied.
    pub denied_publishes: u64,
    /// Subscriptions that the ACL has denied.
    pub denied_subscriptions: u64,
    /// Messages that were rejected for lack of room.
    pub rejected_for_room: u64,
    /// Messages that were rejected because of their topic.
    pub rejected_for_topic: u64,
    /// Messages that were delivered, but found no room among the retained ones.
    pub not_retained: u64,
    /// Packets that were malformed or too large.
    pub malformed: u64,
}

impl ClientsView {
    pub(super) fn new(counts: ClientCounts, status: &Status) -> Self {
        let traffic = &status.traffic;
        let count = |counters: &CountsByCause, cause: &str| counters.get(cause).copied().unwrap_or(0);
        let dropped = |cause: &str| count(&traffic.dropped, cause);
        Self {
            connected: counts.connected,
            offline: counts.offline,
            subscriptions: counts.subscriptions,
            retained: counts.retained,
            received: traffic.messages_in,
            received_bytes: traffic.bytes_in.iter().sum(),
            delivered: traffic.messages_out.iter().sum(),
            delivered_bytes: traffic.bytes_out.iter().sum(),
            skipped_qos0: dropped("offline") + dropped("congested"),
            skipped_oversized: dropped("oversized_for_client"),
            rejected_logins: traffic.auth_failures,
            denied_publishes: count(&traffic.denied, "publish"),
            denied_subscriptions: count(&traffic.denied, "subscribe"),
            rejected_for_room: dropped("refused_quota"),
            rejected_for_topic: dropped("refused_topic"),
            not_retained: dropped("retained_full"),
            malformed: traffic.malformed,
        }
    }
}
