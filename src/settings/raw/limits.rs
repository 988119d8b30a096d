//! `[limits]`

use serde::{Deserialize, Serialize};
use tidegate_model::limits::Limits;
use tidegate_model::text::units::{Bound, Count, Size, Span};

/// `[limits]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawLimits {
    pub memory_budget: Bound<Size>,
    pub connections_max: Count,
    pub connections_per_address_max: Bound<Count>,
    pub accept_rate_max: Bound<Count>,
    pub handshakes_max: Count,
    pub sessions_max: Count,
    pub session_expiry_max: Bound<Span>,
    pub keep_alive_max: Bound<Span>,
    pub subscriptions_per_session_max: Count,
    pub subscriptions_max: Count,
    pub subscriptions_memory_max: Size,
    pub topic_levels_max: Count,
    pub topic_max: Size,
    pub client_id_max: Size,
    pub retained_messages_max: Count,
    pub retained_memory_max: Size,
    pub packet_max: Size,
    pub packet_before_login_max: Size,
    pub login_timeout: Span,
    pub publisher_wait: Span,
    pub receive_max: Count,
    pub inflight_messages_max: Count,
    pub inflight_bytes_max: Size,
    pub queue_memory_max: Size,
    pub queue_window_max: Size,
    pub named_queues_max: Count,
    pub transactions_per_client_max: Count,
    pub transaction_actions_max: Count,
    pub transaction_bytes_max: Size,
    pub transaction_disk_max: Size,
    pub transactions_disk_max: Size,
    pub transactions_memory_max: Size,
    pub prepared_transactions_max: Count,
    pub prepared_timeout: Bound<Span>,
    pub outbox_high: Size,
    pub outbox_max: Size,
    pub outboxes_max: Size,
    pub read_buffers_max: Size,
    pub store_queue_max: Size,
    pub will_grace: Span,
    pub topic_aliases_max: Count,
}

impl Default for RawLimits {
    fn default() -> Self {
        let limits = Limits::default();
        Self {
            memory_budget: Bound(None),
            connections_max: Count(limits.connections_max.into()),
            connections_per_address_max: Bound(limits.connections_per_address_max.map(|n| Count(n.into()))),
            accept_rate_max: Bound(limits.accept_rate_max.map(|n| Count(n.into()))),
            handshakes_max: Count(limits.handshakes_max.into()),
            sessions_max: Count(limits.sessions_max.into()),
            keep_alive_max: Bound(limits.keep_alive_max_secs.map(|secs| Span(u64::from(secs) * 1000))),
            session_expiry_max: Bound(
                limits.session_expiry_max_secs.map(|secs| Span(u64::from(secs) * 1000)),
            ),
            subscriptions_per_session_max: Count(limits.subscriptions_per_session_max.into()),
            subscriptions_max: Count(limits.subscriptions_max.into()),
            subscriptions_memory_max: Size(limits.subscriptions_bytes_max),
            topic_levels_max: Count(limits.topic_levels_max.into()),
            topic_max: Size(limits.topic_bytes_max.into()),
            client_id_max: Size(limits.client_id_bytes_max.into()),
            retained_messages_max: Count(limits.retained_messages_max.into()),
            retained_memory_max: Size(limits.retained_bytes_max),
            packet_max: Size(limits.packet_bytes_max.into()),
            packet_before_login_max: Size(limits.packet_bytes_before_login_max.into()),
            login_timeout: Span(limits.login_millis_max.into()),
            publisher_wait: Span(limits.publisher_wait_millis_max.into()),
            receive_max: Count(limits.receive_max.into()),
            inflight_messages_max: Count(limits.inflight_messages_max.into()),
            inflight_bytes_max: Size(limits.inflight_bytes_max.into()),
            queue_memory_max: Size(limits.queue_memory_bytes_max),
            queue_window_max: Size(limits.queue_window_bytes_max.into()),
            named_queues_max: Count(limits.named_queues_max.into()),
            transactions_per_client_max: Count(limits.transactions_per_session_max.into()),
            transaction_actions_max: Count(limits.transaction_actions_max.into()),
            transaction_bytes_max: Size(limits.transaction_bytes_max),
            transaction_disk_max: Size(limits.transaction_disk_bytes_max),
            transactions_disk_max: Size(limits.transactions_disk_bytes_max),
            transactions_memory_max: Size(limits.transactions_bytes_max),
            prepared_transactions_max: Count(limits.prepared_transactions_max.into()),
            prepared_timeout: Bound(limits.prepared_timeout_secs.map(|secs| Span(u64::from(secs) * 1000))),
            outbox_high: Size(limits.outbox_high_bytes.into()),
            outbox_max: Size(limits.outbox_bytes_max.into()),
            outboxes_max: Size(limits.outboxes_bytes_max),
            read_buffers_max: Size(limits.read_buffers_bytes_max),
            store_queue_max: Size(limits.store_queue_bytes_max),
            will_grace: Span(u64::from(limits.will_grace_secs) * 1000),
            topic_aliases_max: Count(limits.topic_aliases_max.into()),
        }
    }
}
