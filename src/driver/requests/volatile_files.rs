//! Finds the files of the store that are in RAM: in a tmpfs, or in an overlay over a disk.
//!
//! A backlog file is examined once each time it becomes available: its disk may be mounted late, and must
//! not be touched while it hangs.

use std::collections::BTreeMap;
use std::path::Path;

use tidegate_admin::report::overview::StorageMedium;
use tidegate_model::status::BacklogSnapshot;
use tidegate_store::{VolatileStorage, volatile};

/// The path of the store's file and of each available backlog file, and what keeps it in RAM.
#[derive(Debug)]
pub(super) struct VolatileFiles(BTreeMap<String, Option<VolatileStorage>>);

impl VolatileFiles {
    pub(super) fn new(store: &Path) -> Self {
        Self(BTreeMap::from([(store.display().to_string(), volatile(store))]))
    }

    /// Examines the backlog files that have become available, and forgets those that are not.
    pub(super) fn refresh(&mut self, backlogs: &[BacklogSnapshot]) {
        for BacklogSnapshot { file, away, .. } in backlogs {
            if away.is_some() {
                self.0.remove(file);
            } else if !self.0.contains_key(file) {
                self.0.insert(file.clone(), volatile(Path::new(file)));
            }
        }
    }

    /// The paths of the files that are in an overlay.
    pub(super) fn overlaid(&self) -> Vec<String> {
        let overlaid = self.0.iter().filter(|(_, place)| **place == Some(VolatileStorage::Overlay));
        overlaid.map(|(file, _)| file.clone()).collect()
    }

    pub(super) fn medium(&self) -> StorageMedium {
        match self.0.values().flatten().count() {
            0 => StorageMedium::Disk,
            in_ram if in_ram == self.0.len() => StorageMedium::Ram,
            _ => StorageMedium::Mixed,
        }
    }
}
