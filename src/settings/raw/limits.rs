//! `[limits]`, `[store]`, `[durability]` and `[mqtt]`

use std::path::PathBuf;

use tidegate_model::BrokerConfig;
use tidegate_model::text::units::{Bound, Count, Size, Span, SpanOrAuto};

use super::declare::{CENTURY_SECS, DAY_MILLIS, DAY_SECS, DISK_BYTES_MAX, GIB, KIB, MIB, Seconds, TIB, keys};

keys! {
    /// `[limits]`
    pub struct RawLimits for BrokerConfig {
        pub memory_budget: Bound<Size> = Bound(None),
        pub connections_max: Count => connections_max in 1..=1_000_000,
        pub connections_per_address_max: Bound<Count> => connections_per_address_max in 1..=1_000_000,
        pub accept_rate_max: Bound<Count> => accept_rate_max in 1..=1_000_000,
        pub handshakes_max: Count => handshakes_max in 1..=100_000,
        pub sessions_max: Count => sessions_max in 1..=10_000_000,
        pub session_state_max: Size => session_state_bytes_max in MIB..=TIB,
        pub session_expiry_max: Seconds<Bound<Span>> => session_expiry_max_secs in 1..=CENTURY_SECS,
        pub keep_alive_max: Seconds<Bound<Span>> => keep_alive_max_secs in 1..=65_535,
        pub subscriptions_per_session_max: Count => subscriptions_per_session_max in 1..=1_000_000,
        pub subscriptions_max: Count => subscriptions_max in 1..=100_000_000,
        pub subscriptions_memory_max: Size => subscriptions_bytes_max in 64 * KIB..=TIB,
        pub topic_levels_max: Count => topic_levels_max in 1..=65_535,
        pub topic_max: Size => topic_bytes_max in 16..=65_535,
        pub client_id_max: Size => client_id_bytes_max in 23..=65_535,
        pub retained_messages_max: Count => retained_messages_max in 0..=100_000_000,
        pub retained_memory_max: Size => retained_bytes_max in 0..=TIB,
        pub packet_max: Size => packet_bytes_max in KIB..=256 * MIB,
        pub packet_before_login_max: Size => packet_bytes_before_login_max in 256..=256 * MIB,
        pub payload_max: Bound<Size> => payload_bytes_max in 1..=256 * MIB,
        pub login_timeout: Span => login_millis_max in 100..=600_000,
        pub publisher_wait: Span => publisher_wait_millis_max in 0..=DAY_MILLIS,
        pub receive_max: Count => receive_max in 1..=65_535,
        pub inflight_messages_max: Count => inflight_messages_max in 1..=65_535,
        pub inflight_bytes_max: Size => inflight_bytes_max in KIB..=GIB,
        pub queue_memory_max: Size => queue_memory_bytes_max in 64 * KIB..=TIB,
        pub queue_window_max: Size => queue_window_bytes_max in 4 * KIB..=GIB,
        pub named_queues_max: Count => named_queues_max in 0..=1_000_000,
        pub transactions_per_client_max: Count => transactions_per_session_max in 0..=1000,
        pub transaction_actions_max: Count => transaction_actions_max in 1..=100_000,
        pub transaction_bytes_max: Size => transaction_bytes_max in KIB..=GIB,
        pub transaction_disk_max: Size => transaction_disk_bytes_max in 0..=TIB,
        pub transactions_disk_max: Size => transactions_disk_bytes_max in 0..=TIB,
        pub transactions_memory_max: Size => transactions_bytes_max in KIB..=GIB,
        pub prepared_transactions_max: Count => prepared_transactions_max in 0..=100_000,
        pub prepared_timeout: Seconds<Bound<Span>> => prepared_timeout_secs in 1..=CENTURY_SECS,
        pub outbox_high: Size => outbox_high_bytes in 4 * KIB..=GIB,
        pub outbox_max: Size => outbox_bytes_max in 4 * KIB..=GIB,
        pub outboxes_max: Size => outboxes_bytes_max in 64 * KIB..=TIB,
        pub read_buffers_max: Size => read_buffers_bytes_max in 64 * KIB..=TIB,
        pub store_queue_max: Size => store_queue_bytes_max in 64 * KIB..=GIB,
        pub will_grace: Seconds => will_grace_secs in 0..=DAY_SECS,
        pub topic_aliases_max: Count => topic_aliases_max in 0..=65_535,
    }
}

keys! {
    /// `[store]`
    pub struct RawStore for BrokerConfig {
        pub data_dir: Option<PathBuf>,
        pub file: String = "tidegate.db".into(),
        pub mosquitto_db: Option<PathBuf>,
        pub ring: Size => wal_bytes in MIB..=GIB,
        pub cache: Size => store_cache_bytes in 256 * KIB..=16 * GIB,
        pub disk_max: Bound<Size> => disk_bytes_max in 16 * MIB..=DISK_BYTES_MAX,
        pub disk_reserve: Size => disk_reserve_bytes in 0..=TIB,
        pub stalled_sessions_give_way: bool => stalled_sessions_give_way,
        pub linger: Span => store_linger_millis in 0..=60_000,
    }
}

keys! {
    /// `[durability]`
    pub struct RawDurability {
        pub hold: SpanOrAuto = SpanOrAuto(None),
    }
}

keys! {
    /// `[mqtt]`
    pub struct RawMqtt for BrokerConfig {
        pub copy_per_subscription_id: bool => copy_per_subscription_id,
        pub reject_control_characters: bool = false,
        pub assign_topic_aliases: bool => assign_topic_aliases,
    }
}
