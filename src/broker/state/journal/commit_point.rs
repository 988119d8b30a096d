//! Points in the order of commits.

use tidegate_model::storage::BatchId;

/// A point in the order of commits, not a time. Only the journal can tell whether it is durable yet.
/// The default is always durable.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommitPoint(pub(super) BatchId);

impl CommitPoint {
    /// A commit point that is always durable: there is nothing to wait for.
    pub(crate) const PAST: Self = Self(BatchId(0));

    /// Whether both commit points belong to the same batch.
    pub fn is_same(self, other: Self) -> bool {
        self.0 == other.0
    }

    /// The later of the two commit points.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0.max(other.0))
    }
}
