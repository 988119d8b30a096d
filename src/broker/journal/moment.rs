//! When something is durable.

use tidegate_model::storage::BatchId;

/// When something is durable. Only the journal can tell whether that is so.
#[derive(Clone, Copy, Debug)]
pub struct Moment(pub(super) BatchId);

impl Moment {
    /// Before anything was written: there is nothing to wait for.
    pub(crate) const PAST: Self = Self(BatchId(0));

    /// Both belong to one batch.
    pub fn is_same(self, other: Self) -> bool {
        self.0 == other.0
    }

    /// When both are durable.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0.max(other.0))
    }
}
