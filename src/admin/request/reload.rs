//! The scope and the result of a reload.

use serde::{Deserialize, Serialize};

/// The last line of the error of a reload that has applied no file.
pub const NOTHING_APPLIED: &str = "nothing has changed: the previous configuration stays in effect";

/// Which files a reload applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReloadScope {
    /// The configuration, the password files, the ACL, keys and certificates.
    All,
    /// Only the password files, for the change of a user. Somebody may still be editing another file.
    Users,
}

/// What is in force after a reload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReloadReport {
    /// Users of the password file; `None`: there is none.
    pub users: Option<u64>,
    /// Rules of the ACL file; `None`: there is none.
    pub rules: Option<u64>,
    /// The log directives in force.
    pub log_level: String,
    /// Sections that have changed and take effect only after a restart.
    pub needs_restart: Vec<String>,
    /// The changed keys of those sections that need the restart, such as `queue.age_max`.
    pub needs_restart_keys: Vec<String>,
    /// Warnings about the new configuration.
    pub warnings: Vec<String>,
    /// Bridges that were added, changed or removed.
    pub bridges: Vec<BridgeChange>,
    /// Backlogs of removed bridges. They stay until an operator moves or deletes them.
    pub waiting: Vec<RemovedBridgeBacklog>,
    /// Messages of removed `out` rules. They stay until the rule is back or an operator moves them.
    pub unmatched: Vec<UnmatchedMessages>,
}

/// Messages of one bridge that no `out` rule matches any more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnmatchedMessages {
    /// The queue name under which `tidegate queue` finds these messages.
    pub queue: String,
    /// The local filters of the removed rules.
    pub filters: Vec<String>,
    /// Number of messages.
    pub messages: u64,
    /// Whether the queue is still being read: there may be more.
    pub counting: bool,
}

impl std::fmt::Display for UnmatchedMessages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let queue = &self.queue;
        let messages = tidegate_model::text::messages(self.messages);
        let wait = if self.messages == 1 { "waits" } else { "wait" };
        let so_far = if self.counting { " so far (the count goes on)" } else { "" };
        let filters = self.filters.join(", ");
        write!(f, "{queue} has {messages}{so_far} that {wait} for a removed rule: {}", filters.escape_debug())
    }
}

/// How a reload has changed a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BridgeChange {
    /// The bridge's name.
    pub name: String,
    /// `added`, `changed` or `removed`.
    pub change: String,
}

/// The queue of a removed bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedBridgeBacklog {
    /// The queue's name.
    pub queue: String,
    /// Number of messages.
    pub messages: u64,
}
