//! Loads the rows that are most of a broker's memory on the broker's own thread.
//!
//! The store is opened on another thread, and the system's allocator keeps what one thread has freed from the
//! others. Rows that were read there would take their memory a second time when the broker takes them up.

use tidegate_model::RecoveredState;
use tidegate_model::storage::RowSpace;

use super::Store;
use crate::cold::create::FileSettings;
use crate::error::StoreError;
use crate::hot::RowChange;

/// Whether the rows of `space` are left out when the store is opened. A repair reads those that it needs from
/// the file.
pub(super) fn is_deferred(settings: &FileSettings, space: RowSpace) -> bool {
    settings.defers_rows
        && matches!(
            space,
            RowSpace::Subscription | RowSpace::Retained | RowSpace::Will | RowSpace::InboundQos2
        )
}

impl Store {
    /// Adds the rows that [`defers_rows`](super::StoreOptions::defers_rows) has left out. To be called once,
    /// before the first batch.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn load_deferred_rows(&mut self, recovered: &mut RecoveredState) -> Result<(), StoreError> {
        // Apply the WAL's row changes over the stored rows. That is harmless if a checkpoint has written them.
        let mut changes = std::mem::take(&mut self.deferred);
        changes.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        self.shared.cold.for_each_row(|space, key, value| {
            let compare = |((of, changed), _): &RowChange| (*of, &**changed).cmp(&(space, key));
            if is_deferred(&self.settings, space) && changes.binary_search_by(compare).is_err() {
                recovered.push_row(space, key, value);
            }
        })?;
        for ((space, key), value) in changes {
            if let Some(value) = value {
                recovered.push_row(space, &key, &value);
            }
        }
        recovered.rows.sort_unstable_by(|one, other| (one.0, &one.1).cmp(&(other.0, &other.1)));
        recovered.rows.shrink_to_fit();
        recovered.unreleased.shrink_to_fit();
        self.shared.hot().large_rows.restore(&recovered.rows);
        Ok(())
    }
}
