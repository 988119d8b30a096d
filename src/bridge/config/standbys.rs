//! How the standbys of a link are related to its primary.

use super::LinkConfig;

/// Whether the addresses of a link lead to one cluster or to independent brokers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StandbyKind {
    /// The link has to find out whether the addresses are one cluster.
    #[default]
    Unknown,
    /// The addresses are the nodes of one cluster.
    Cluster,
    /// The standbys are other shards, whose own links receive the inbound messages there.
    OtherShards,
}

impl LinkConfig {
    /// Identifies the central broker at an address, across restarts. The nodes of a cluster are one.
    pub(crate) fn broker_id(&self, address: usize) -> u64 {
        self.central_id(if self.standbys == StandbyKind::Cluster { 0 } else { address })
    }
}
