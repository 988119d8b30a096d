//! The result of reloading the configuration.

use serde::{Deserialize, Serialize};

/// What is in force after a reload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReloadReport {
    /// Users of the password file; `None`: there is none.
    pub users: Option<u64>,
    /// Rules of the ACL file; `None`: there is none.
    pub rules: Option<u64>,
    /// What is logged.
    pub log_level: String,
    /// Sections that have changed and are read at start alone.
    pub needs_restart: Vec<String>,
    /// What is allowed but doubtful.
    pub warnings: Vec<String>,
    /// Bridges that are new, changed or gone.
    #[serde(default)]
    pub bridges: Vec<BridgeChange>,
    /// What waits for bridges that are gone, until somebody decides.
    #[serde(default)]
    pub waiting: Vec<Waiting>,
    /// What waits for `out` rules that were removed, until they are back or somebody decides.
    #[serde(default)]
    pub unmatched: Vec<UnmatchedMessages>,
}

/// Messages of one bridge that no `out` rule matches any more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnmatchedMessages {
    /// The name under which `tidegate queue` finds them.
    pub queue: String,
    /// The local filters of the removed rules.
    pub filters: Vec<String>,
    /// How many.
    pub messages: u64,
    /// The queue is still being read: there may be more.
    pub counting: bool,
}

impl std::fmt::Display for UnmatchedMessages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { queue, messages, .. } = self;
        let so_far = if self.counting { " so far (the count goes on)" } else { "" };
        let filters = self.filters.join(", ");
        write!(
            f,
            "{queue} has {messages} messages{so_far} that wait for a removed rule: {}",
            filters.escape_debug()
        )
    }
}

/// What a reload has made of a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BridgeChange {
    /// Its name.
    pub name: String,
    /// `added`, `changed` or `removed`.
    pub change: String,
}

/// A queue that nobody empties.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// Its name.
    pub queue: String,
    /// Messages in it.
    pub messages: u64,
}
