//! What the further addresses of a central broker stand for.

/// What the addresses of a bridge are to each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standbys {
    /// The bridge finds out whether they are one cluster.
    #[default]
    Unknown,
    /// They are the nodes of one cluster.
    Cluster,
    /// The standbys belong to other links, which bring in what is sent there.
    Others,
}
