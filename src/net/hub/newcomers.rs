//! The connections that have not logged in yet, and which of them gives way at a connection limit.
//!
//! The login timeout is long enough for a slow modem. Silent connections could fill every place in that time,
//! so at a limit a new connection displaces one that has not logged in. The address with the most such
//! connections loses its oldest one, so that a port scanner displaces its own connections and not a modem.
//!
//! Bounds: one entry for each connection, and [`COMPARED_MAX`] for the work of one choice.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hashbrown::HashMap;
use tidegate_model::ConnId;

use crate::origin::ConnectionOrigin;

/// The number of oldest connections among which the one to displace is chosen.
const COMPARED_MAX: usize = 1024;

/// A limit on connections, by the connections that it counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionLimit {
    /// All connections.
    Total,
    /// The connections of the listener with this index.
    Listener(u16),
    /// The connections from this address.
    Address(IpAddr),
}

impl ConnectionLimit {
    pub(super) fn counts(self, origin: &ConnectionOrigin) -> bool {
        match self {
            Self::Total => true,
            Self::Listener(listener) => origin.listener == listener,
            Self::Address(address) => {
                origin.peer.ip().map(|ip| ip.to_canonical()) == Some(address.to_canonical())
            }
        }
    }

    /// The limit's key in the configuration.
    pub(super) fn key(self) -> &'static str {
        match self {
            Self::Total => "limits.connections_max",
            Self::Listener(_) => "the listener's connections_max",
            Self::Address(_) => "limits.connections_per_address_max",
        }
    }
}

/// The connections that have not logged in. Identifiers sort by age.
#[derive(Debug, Default)]
pub(super) struct ConnectionsBeforeLogin(BTreeSet<ConnId>);

impl ConnectionsBeforeLogin {
    pub(super) fn add(&mut self, id: ConnId) {
        self.0.insert(id);
    }

    /// Removes a connection that has logged in, or is closed.
    pub(super) fn remove(&mut self, id: ConnId) {
        self.0.remove(&id);
    }

    pub(super) fn oldest_first(&self) -> impl Iterator<Item = ConnId> {
        self.0.iter().copied()
    }
}

/// Chooses the oldest connection of the address that has the most connections. `oldest_first` yields each
/// candidate with its address.
pub fn choose_displaced<T>(oldest_first: impl Iterator<Item = (T, Option<IpAddr>)>) -> Option<T> {
    let compared: Vec<_> = oldest_first.take(COMPARED_MAX).collect();
    let mut counts: HashMap<Option<IpAddr>, usize> = HashMap::new();
    for (_, address) in &compared {
        *counts.entry(*address).or_default() += 1;
    }
    let most = counts.values().max()?;
    let (connection, _) = compared.into_iter().find(|(_, address)| counts.get(address) == Some(most))?;
    Some(connection)
}
