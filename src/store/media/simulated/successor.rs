//! Replaces a simulated file by a copy, in the two operations of a real one: the rename, and the sync of the
//! folder. Between them a power cut may leave either file under the name. Neither syncs the copy's content.

use std::io;
use std::sync::Arc;

use super::{PAGE, SimMedia};

/// The copy that is to replace a file, and the faults of its rename.
#[derive(Clone, Default)]
pub(super) struct PendingReplacement {
    copy: Option<Arc<SimMedia>>,
    /// A copy whose rename has begun, and is not known to be durable.
    renamed: Option<Arc<SimMedia>>,
    /// The operation at which the power fails. The rename is the first.
    power_cut_at: Option<u64>,
    is_folder_failing: bool,
}

impl SimMedia {
    /// Creates the copy, with this file's power supply and free space.
    pub(super) fn create_copy(&self) -> io::Result<Arc<Self>> {
        let mut state = self.state();
        state.check()?;

        let copy = Arc::new(Self::default());
        copy.state().power = state.power.clone();
        copy.state().capacity = state.capacity.map(|all| all.saturating_sub(state.used.len() as u64 * PAGE));
        state.succession.copy = Some(copy.clone());
        Ok(copy)
    }

    pub(super) fn remove_copy(&self) {
        self.state().succession.copy = None;
    }

    /// After an error this medium is still the old file, as an open handle is.
    pub(super) fn rename_copy(&self) -> io::Result<()> {
        let mut state = self.state();
        state.check()?;
        let copy = state.succession.copy.take().ok_or(io::ErrorKind::NotFound)?;
        if let Some(operations) = state.succession.power_cut_at.take() {
            state.power.set(operations);
        }

        state.succession.renamed = Some(copy.clone());
        state.is_moved = true;
        state.power.burn()?;

        if state.succession.is_folder_failing {
            state.failures += 1;
            return Err(io::Error::other("the medium failed"));
        }
        state.power.burn()?;
        state.succession.renamed = None;
        state.is_moved = false;

        let new = std::mem::take(&mut *copy.state());
        state.now = new.now;
        state.durable = new.durable;
        state.unsynced = new.unsynced;
        state.used = new.used;
        state.written = new.written;
        state.unreadable = new.unreadable;
        state.is_stale = new.is_stale;
        Ok(())
    }
}

#[cfg(test)]
impl SimMedia {
    /// The power fails at the `n`th operation from the next rename on, which is the first.
    pub(crate) fn cut_power_from_rename(&self, n: u64) {
        self.state().succession.power_cut_at = Some(n);
    }

    /// Makes the sync of the folder fail after a rename.
    pub(crate) fn fail_folder_sync(&self) {
        self.state().succession.is_folder_failing = true;
    }

    /// The files of which a power cut leaves one under the name: this one, and a copy whose rename is not
    /// durable.
    pub(crate) fn files_with_name(self: &Arc<Self>) -> Vec<Arc<Self>> {
        std::iter::once(self.clone()).chain(self.state().succession.renamed.clone()).collect()
    }
}
