//! Loads the rows that are most of a broker's memory on the broker's own thread.
//!
//! The store is opened on another thread, and the system's allocator keeps what one thread has freed from the
//! others. Rows that were read there would take their memory a second time when the broker takes them up.

use tidegate_model::storage::{Recovered, Space};

use super::Store;
use crate::cold::create::Settings;
use crate::error::StoreError;
use crate::hot::merge_rows;

/// Rows of this space are left out when the store is opened. Its repair needs none of them.
pub(super) fn is_deferred(settings: &Settings, space: Space) -> bool {
    settings.defers_rows && matches!(space, Space::Subscription | Space::Retained | Space::Will)
}

impl Store {
    /// Adds the rows that [`defers_rows`](super::StoreOptions::defers_rows) has left out. To be called once,
    /// before the first batch.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn load_deferred_rows(&mut self, recovered: &mut Recovered) -> Result<(), StoreError> {
        // A checkpoint may have written the ring's changes meanwhile. Applied again they change nothing.
        self.shared.cold.load_rows(|space| is_deferred(&self.settings, space), &mut recovered.rows)?;
        merge_rows(&mut recovered.rows, std::mem::take(&mut self.deferred));
        Ok(())
    }
}
