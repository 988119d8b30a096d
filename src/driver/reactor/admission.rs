//! Admission: connection limits that apply before the client is known, and counts of rejections.
//!
//! Each connection holds a [`ConnectionPermit`] from the end of its handshakes. The handshake thread shares the counts.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tidegate_model::BrokerConfig;
use tidegate_net::hub::ConnectionLimit;
use tidegate_settings::Listener;

/// The handshakes for which the process always keeps descriptors.
const RESERVED_HANDSHAKES: usize = 100;

/// Counts of connections that were rejected or delayed before their login, since the process started.
#[derive(Debug, Default)]
pub struct RejectionCounters {
    /// The listener's bound was reached.
    pub listener_full: AtomicU64,
    /// The bound of the peer's address was reached.
    pub address_full: AtomicU64,
    /// A handshake (PROXY protocol, TLS, WebSocket) failed.
    pub handshake_failed: AtomicU64,
    /// A handshake took too long.
    pub handshake_late: AtomicU64,
    /// A handshake made room for a new one.
    pub handshake_displaced: AtomicU64,
    /// A connection that had not logged in made room for a new one.
    pub login_displaced: AtomicU64,
    /// `accept` failed for want of descriptors or memory.
    pub accept_failed: AtomicU64,
    /// Connections that waited because of the bound on their rate.
    pub accept_delayed: AtomicU64,
}

impl RejectionCounters {
    /// The counts by their names.
    pub(crate) fn by_cause(&self) -> [(&'static str, u64); 8] {
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        [
            ("listener_full", get(&self.listener_full)),
            ("address_full", get(&self.address_full)),
            ("handshake_failed", get(&self.handshake_failed)),
            ("handshake_late", get(&self.handshake_late)),
            ("handshake_displaced", get(&self.handshake_displaced)),
            ("login_displaced", get(&self.login_displaced)),
            ("accept_failed", get(&self.accept_failed)),
            ("accept_delayed", get(&self.accept_delayed)),
        ]
    }

    /// Counts a connection that was rejected at this bound.
    pub(crate) fn count_full(&self, full: ConnectionLimitError) {
        match full {
            ConnectionLimitError::Listener { .. } => count(&self.listener_full),
            ConnectionLimitError::Address { .. } => count(&self.address_full),
        }
    }
}

pub fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

#[derive(Debug, Default)]
struct Counts {
    all: u64,
    listeners: Vec<u32>,
    addresses: HashMap<IpAddr, u32>,
}

/// The connection limits per listener and per address, with the current counts.
#[derive(Debug)]
pub struct ConnectionGate {
    /// Each listener's `connections_max`, by its index.
    listeners_max: Vec<Option<u32>>,
    per_address_max: Option<u32>,
    /// The descriptors that clients may use. `None`: there is no limit.
    descriptors: Option<u64>,
    counts: Mutex<Counts>,
    /// The counts of rejected connections.
    pub rejections: RejectionCounters,
}

/// The connection limit that rejects a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionLimitError {
    #[error("there are {max} connections to this listener, as many as its connections_max allows")]
    Listener { listener: u16, max: u32 },
    #[error(
        "there are {max} connections from its address, as many as limits.connections_per_address_max allows"
    )]
    Address { address: IpAddr, max: u32 },
}

impl ConnectionLimitError {
    pub(crate) fn limit(self) -> ConnectionLimit {
        match self {
            Self::Listener { listener, .. } => ConnectionLimit::Listener(listener),
            Self::Address { address, .. } => ConnectionLimit::Address(address),
        }
    }
}

/// Counts one connection towards the limits until it is dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    gate: Arc<ConnectionGate>,
    listener: Option<u16>,
    address: Option<IpAddr>,
}

impl ConnectionGate {
    pub fn new(listeners: &[Listener], limits: &BrokerConfig, descriptors: Option<u64>) -> Self {
        let counts = Counts { listeners: vec![0; listeners.len()], ..Counts::default() };
        Self {
            listeners_max: listeners.iter().map(|listener| listener.connections_max).collect(),
            per_address_max: limits.connections_per_address_max,
            descriptors,
            counts: Mutex::new(counts),
            rejections: RejectionCounters::default(),
        }
    }

    /// Admits a connection to `listener`. `address` is `None` on a Unix socket.
    ///
    /// # Errors
    /// A bound is reached. That of the address comes first, so that an address at its bound displaces no
    /// connection of another address.
    pub(crate) fn enter(
        self: &Arc<Self>,
        listener: u16,
        address: Option<IpAddr>,
    ) -> Result<Box<ConnectionPermit>, ConnectionLimitError> {
        let listener_max = self.listeners_max.get(usize::from(listener)).copied().flatten();
        self.counts().all += 1;
        let mut pass = ConnectionPermit { gate: Arc::clone(self), listener: None, address: None };
        if let (Some(max), Some(address)) = (self.per_address_max, address) {
            let address = address.to_canonical();
            if !take_place(self.counts().addresses.entry(address).or_default(), max) {
                return Err(ConnectionLimitError::Address { address, max });
            }
            pass.address = Some(address);
        }
        if let Some(max) = listener_max {
            if !take_place(&mut self.counts().listeners[usize::from(listener)], max) {
                return Err(ConnectionLimitError::Listener { listener, max });
            }
            pass.listener = Some(listener);
        }
        Ok(Box::new(pass))
    }

    /// The handshakes for which there are descriptors now. They borrow half of those that connections leave
    /// free, so that stalled handshakes keep no client of another listener out.
    pub(crate) fn room_for_handshakes(&self) -> usize {
        let free = self.descriptors.unwrap_or(u64::MAX).saturating_sub(self.counts().all);
        usize::try_from(free / 2).unwrap_or(usize::MAX).saturating_add(RESERVED_HANDSHAKES)
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        // Ignore a poisoned mutex: the connection counts stay consistent even after a panic.
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts one more connection. `false`: there are `max` already.
fn take_place(taken: &mut u32, max: u32) -> bool {
    if *taken >= max {
        return false;
    }
    *taken += 1;
    true
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.gate.counts();
        counts.all -= 1;
        if let Some(listener) = self.listener {
            counts.listeners[usize::from(listener)] -= 1;
        }
        if let Some(address) = self.address
            && let Some(taken) = counts.addresses.get_mut(&address)
        {
            *taken -= 1;
            if *taken == 0 {
                counts.addresses.remove(&address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tidegate_settings::Settings;

    use super::*;

    fn gate(listener: Option<u32>, address: Option<u32>) -> Arc<ConnectionGate> {
        let mut settings = Settings::default();
        settings.listeners[0].connections_max = listener;
        settings.limits.connections_per_address_max = address;
        Arc::new(ConnectionGate::new(&settings.listeners, &settings.limits, Some(1000)))
    }

    #[test]
    fn handshakes_borrow_half_of_the_free_descriptors() {
        let gate = gate(None, None);
        let mut passes: Vec<_> = (0..1000).map(|_| gate.enter(0, None).unwrap()).collect();
        assert_eq!(gate.room_for_handshakes(), 100);
        passes.truncate(200);
        assert_eq!(gate.room_for_handshakes(), 500);
    }

    #[test]
    fn a_refusal_names_its_limit_and_places_are_given_back() {
        let here = Some([127, 0, 0, 1].into());
        let there = Some([10, 0, 0, 1].into());
        let gate = gate(Some(2), Some(1));
        let first = gate.enter(0, here).unwrap();
        let second = gate.enter(0, there).unwrap();
        assert!(matches!(gate.enter(0, here), Err(ConnectionLimitError::Address { max: 1, .. })));
        assert!(matches!(gate.enter(0, None), Err(ConnectionLimitError::Listener { max: 2, .. })));
        drop((first, second));
        assert!(gate.counts().addresses.is_empty());
        assert!(gate.enter(0, here).is_ok());
    }

    #[test]
    fn an_address_of_version_4_is_the_same_in_the_clothes_of_version_6() {
        let gate = gate(None, Some(1));
        let _first = gate.enter(0, Some([127, 0, 0, 1].into())).unwrap();
        assert!(gate.enter(0, Some("::ffff:127.0.0.1".parse().unwrap())).is_err());
    }
}
