//! The state that links save in the local broker.

/// The kinds of state that a link stores for its next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SavedStateKind {
    /// The filters that the link has subscribed to at its central broker.
    Subscriptions,
    /// The link's addresses that have separate sessions.
    SeparateSessions,
    /// The name by which the central broker knows the link, and that broker's address.
    SessionIdentity,
    /// The filters of removed `out` rules for which messages may wait.
    RemovedOutFilters,
    /// The primary's address, followed by the filters that former primaries may still have subscriptions for.
    FormerSubscriptions,
    /// The longest safe interval of pings, and the shortest one that has failed.
    Pings,
    /// Which central brokers have had subscribers, and at which of them the link waits for one.
    Subscribers,
    /// The data usage of the link's bridge. All links of a bridge share this state, and it outlives them.
    Usage,
    /// The topic of the link's packs with receipts. It is kept until the last pack has its receipt.
    Packs,
    /// Which central brokers have accepted a persistent session, and which MQTT 5.0.
    Logins,
    /// The filters of the topics that a session of the link does not get.
    Exclusions,
}
