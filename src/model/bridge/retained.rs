//! Which retained values a bridge keeps equal at its central brokers.

/// A bridge that forwards retained values.
#[derive(Clone, Debug)]
pub struct RetainedBridge {
    /// The bridge's name.
    pub name: Box<str>,
    /// The exclusions and `out` rules of the bridge. The first one that matches decides.
    pub rules: Vec<RetainedRule>,
    /// How many of the first `rules` are exclusions.
    pub exclusions: usize,
    /// The link to each central broker.
    pub links: Vec<RetainedLink>,
}

/// An `out` rule, or a filter of `exclude`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedRule {
    /// The local topic filter.
    pub filter: Box<str>,
    /// The rule's local prefix. A topic without this prefix does not match, even if it is the parent of the
    /// filter's `#`.
    pub prefix: Box<str>,
    /// A hash of what decides where a topic goes. `None`: the rule forwards no retained values.
    pub target: Option<u64>,
}

impl RetainedRule {
    /// Whether the rule applies to this local topic.
    #[inline]
    pub fn matches(&self, topic: &str) -> bool {
        topic.starts_with(&*self.prefix) && crate::topic::matches(&self.filter, topic)
    }
}

/// A link of a [`RetainedBridge`].
#[derive(Clone, Debug)]
pub struct RetainedLink {
    /// The client identifier of the link's own session.
    pub client_id: Box<str>,
    /// Identifies the primary's address, as [`RetainedReport`](crate::api::RetainedReport) identifies a
    /// standby's.
    pub primary: u64,
    /// Whether the link only drains its queues, and gets no new messages.
    pub is_over: bool,
    /// How long a message may wait for a pack, in milliseconds. `None`: the link sends no packs.
    pub pack_within_millis: Option<u64>,
    /// Whether the link's bridge has a data budget.
    pub has_budget: bool,
    /// Whether the link has stopped packing, and its last pack has no receipt yet.
    pub awaits_unpacker: bool,
}
