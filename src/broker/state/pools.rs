//! How the limits on memory are divided among what clients can make the broker keep.

use tidegate_model::BrokerConfig;
use tidegate_model::memory::Pool;

use crate::state::router::ROUTE_CACHE_BYTES_MAX;

/// The route cache may use the memory of subscriptions divided by this number.
const ROUTE_CACHE_DIVISOR: u64 = 8;

/// One pool for each kind of state, so that one kind cannot starve another.
#[derive(Debug)]
pub struct Pools {
    /// Subscriptions, consumers, selectors, shared subscriptions, named queues with their redelivery counts,
    /// and the tables of STOMP connections.
    pub subscriptions: Pool,
    /// Wills, long names, rules of tokens and topic aliases.
    pub clients: Pool,
    /// The tables of deliveries in flight.
    pub deliveries: Pool,
    /// Identifiers of QoS 2 messages that their publishers have not released.
    pub unreleased: Pool,
}

impl Pools {
    pub(crate) fn new(limits: &BrokerConfig) -> Self {
        let fifth = limits.session_state_bytes_max / 5;
        Self {
            subscriptions: Pool::new(limits.subscriptions_bytes_max - route_cache_bytes(limits) as u64),
            clients: Pool::new(2 * fifth),
            deliveries: Pool::new(2 * fifth),
            unreleased: Pool::new(fifth),
        }
    }

    /// What counts against `limits.session_state_max`, in bytes.
    pub fn session_state_bytes(&self) -> usize {
        self.clients.used() + self.deliveries.used() + self.unreleased.used()
    }
}

/// The most bytes that the route cache may use.
pub(crate) fn route_cache_bytes(limits: &BrokerConfig) -> usize {
    (limits.subscriptions_bytes_max / ROUTE_CACHE_DIVISOR).min(ROUTE_CACHE_BYTES_MAX as u64) as usize
}
