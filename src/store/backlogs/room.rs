//! Measures the room of all files, the main one included: what the WAL holds for a backlog file counts
//! there, unless that file is full or unavailable.

use tidegate_model::Capacity;
use tidegate_model::limits::BACKLOGS_MAX;
use tidegate_model::storage::MessageSpace;

use super::Backlogs;
use crate::hot::HotTier;
use crate::hot::sums::HotTotals;
use crate::state::{RoomByFile, SharedState};

impl Backlogs {
    /// Checks the main file's disk and reports a change to the driver.
    pub(crate) fn check_capacity(&self, shared: &SharedState) -> Capacity {
        shared.poll_space();
        self.report_room(shared);
        shared.capacity()
    }

    /// Reports the store as full until the next check, because a write has found no space.
    pub(crate) fn on_no_space(&self, shared: &SharedState) {
        shared.room_report.record_no_space();
        self.report_room(shared);
    }

    /// For a write that found no space: reports it, then releases the ballast or waits a moment. Returns
    /// whether to retry.
    pub(crate) fn wait_for_space(&self, shared: &SharedState) -> bool {
        self.on_no_space(shared);
        shared.release_or_wait()
    }

    /// Reports changes to the driver, without touching a disk.
    pub(crate) fn report_room(&self, shared: &SharedState) {
        shared.report_rooms(|| self.rooms(shared));
    }

    fn rooms(&self, shared: &SharedState) -> RoomByFile {
        let mut rooms = [None; BACKLOGS_MAX + 1];
        let hot = shared.hot();
        let mut own = hot.sums.disk_bytes();
        let placed = placed_bytes(&hot);
        let pages = shared.cold.region().space().room(0);
        drop(hot);
        for backlog in self.all() {
            let Some((index, file)) = backlog.index().map(usize::from).zip(backlog.file()) else { continue };
            rooms[index + 1] = Some(file.cold.region().space().room(shared.capped(placed[index])));
            if !backlog.is_full() {
                own -= placed[index];
            }
        }
        let used = pages.used + shared.capped(own) + shared.scratch_bytes();
        rooms[0] = Some(MessageSpace { used, ..pages });
        rooms
    }
}

/// The disk space that the WAL's messages will need in each backlog file.
fn placed_bytes(hot: &HotTier) -> [u64; BACKLOGS_MAX] {
    let mut bytes = [0; BACKLOGS_MAX];
    for (id, place) in &hot.places {
        if let Some((sum, queue)) = bytes.get_mut(usize::from(*place)).zip(hot.queues.get(id)) {
            *sum += HotTotals::of(queue).disk_bytes();
        }
    }
    bytes
}
