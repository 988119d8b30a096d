//! Which retained values a bridge keeps equal at its central brokers.

/// A bridge that forwards retained values.
#[derive(Clone, Debug)]
pub struct RetainedBridge {
    /// The bridge's name.
    pub name: Box<str>,
    /// All its `out` rules. The first one that matches decides.
    pub rules: Vec<RetainedRule>,
    /// One for each central broker.
    pub links: Vec<RetainedLink>,
}

/// An `out` rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedRule {
    /// The local topic filter.
    pub filter: Box<str>,
    /// A topic without it does not match, though it is the parent of the filter's `#`.
    pub prefix: Box<str>,
    /// A hash of what decides where a topic goes. `None`: the rule forwards no retained values.
    pub target: Option<u64>,
}

/// A link of such a bridge.
#[derive(Clone, Debug)]
pub struct RetainedLink {
    /// The client identifier of its own session.
    pub client_id: Box<str>,
    /// Identifies its first address, as [`RetainedReport`](crate::api::RetainedReport) does a standby.
    pub home: u64,
    /// It only drains its queues.
    pub is_over: bool,
    /// How long a message may wait for a pack, in milliseconds. `None`: it sends no packs.
    pub pack_within_millis: Option<u64>,
    /// It has stopped packing, and its last pack has no receipt yet.
    pub awaits_unpacker: bool,
}
