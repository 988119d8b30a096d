//! Finds the files of the store that an overlay keeps in RAM, although their paths name a disk.
//!
//! A backlog file is examined once each time it becomes available: its disk may be mounted late, and must
//! not be touched while it hangs.

use std::collections::BTreeMap;
use std::path::Path;

use tidegate_model::status::BacklogSnapshot;
use tidegate_store::{Volatile, volatile};

#[derive(Debug)]
pub(super) struct Overlays {
    /// The store's own file, if it is in an overlay.
    store: Option<String>,
    /// For the path of each available backlog file, whether it is in an overlay.
    backlogs: BTreeMap<String, bool>,
}

impl Overlays {
    pub(super) fn new(store: &Path) -> Self {
        Self { store: is_overlaid(store).then(|| store.display().to_string()), backlogs: BTreeMap::new() }
    }

    /// The paths of the files that are in an overlay now.
    pub(super) fn files(&mut self, backlogs: &[BacklogSnapshot]) -> Vec<String> {
        for BacklogSnapshot { file, away, .. } in backlogs {
            if away.is_some() {
                self.backlogs.remove(file);
            } else if !self.backlogs.contains_key(file) {
                self.backlogs.insert(file.clone(), is_overlaid(Path::new(file)));
            }
        }
        let overlaid = self.backlogs.iter().filter(|(_, is_overlaid)| **is_overlaid).map(|(file, _)| file);
        self.store.iter().chain(overlaid).cloned().collect()
    }
}

fn is_overlaid(file: &Path) -> bool {
    volatile(file) == Some(Volatile::Overlay)
}
