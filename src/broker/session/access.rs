//! What a session knows about its client and what that may do.

use smallvec::SmallVec;
use tidegate_access::{Identity, Rights};
use tidegate_model::api::table::GroupKey;

/// What a session knows about its client.
#[derive(Clone, Debug)]
pub struct SessionAccess {
    /// Who it is, or was when it was last connected.
    pub identity: Identity,
    /// What it may do; `None`: everything.
    pub rights: Option<Rights>,
    /// Shared subscriptions that it may not read as a whole any more.
    pub suspended: SmallVec<[GroupKey; 1]>,
}

impl SessionAccess {
    /// Its part in the group rests.
    #[must_use]
    pub fn is_suspended(&self, group: GroupKey) -> bool {
        self.suspended.contains(&group)
    }
}
