//! Bounds redb's region where the length of the file matters, and not only its blocks.
//!
//! redb grows its region in large steps: it doubles it, and from 4 GiB on adds 4 GiB. In a sparse file that
//! costs nothing. But a step fails if it exceeds the largest file, or the room of a disk without holes. So
//! the store admits only as many messages as fit without such a step.

use super::{BlockAllocation, Media};

/// The most that redb adds to its region at once.
const GROWTH_BYTES_MAX: u64 = 4 << 30;

/// A measurement of a file and its disk, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct LengthLimits {
    blocks: BlockAllocation,
    /// The length of redb's region.
    region: u64,
    /// The longest region that the largest file allows.
    region_max: u64,
    free: u64,
    disk_reserve: u64,
}

impl LengthLimits {
    /// Measures the region that begins at `cold_at`, on a disk with `free` bytes.
    pub(super) fn of(
        media: &dyn Media,
        blocks: BlockAllocation,
        cold_at: u64,
        free: u64,
        disk_reserve: u64,
    ) -> Self {
        let region = media.size().unwrap_or(0).saturating_sub(cold_at);
        let region_max = media.size_max().unwrap_or(u64::MAX).saturating_sub(cold_at);
        Self { blocks, region, region_max, free, disk_reserve }
    }

    /// The most bytes that redb's pages and a ballast of `ballast` bytes may use, if the pages take `used`.
    pub(super) fn usable_bytes(&self, used: u64, ballast: u64) -> u64 {
        // Allow at least the ballast's size, so that an empty store takes messages even below `disk_reserve`.
        let least = self.region.saturating_add(self.free).clamp(ballast, 2 * ballast);
        let growable = growable(self.room()).max(least).min(growable(self.region_max));
        let most = self.region.max(growable);
        match self.blocks {
            BlockAllocation::Sparse | BlockAllocation::ByLength => most,
            // Cap by the disk's free space: each write needs new blocks here, so free pages are no room.
            BlockAllocation::ByWrite => most.min(used.saturating_add(self.free)),
        }
    }

    /// Whether a region of `bytes` can take redb's next step.
    pub(super) fn can_grow_from(&self, bytes: u64) -> bool {
        bytes <= growable(self.room().min(self.region_max))
    }

    /// The longest region for which the disk has room.
    fn room(&self) -> u64 {
        match self.blocks {
            BlockAllocation::Sparse => u64::MAX,
            BlockAllocation::ByLength | BlockAllocation::ByWrite => {
                self.region.saturating_add(self.free).saturating_sub(self.disk_reserve)
            }
        }
    }
}

/// The longest region whose next step ends within `most` bytes.
fn growable(most: u64) -> u64 {
    most - (most / 2).min(GROWTH_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All in MiB, with the default reserve and ballast.
    fn usable(blocks: BlockAllocation, region: u64, used: u64, free: u64) -> u64 {
        let length = LengthLimits {
            blocks,
            region: region << 20,
            region_max: u64::MAX,
            free: free << 20,
            disk_reserve: 64 << 20,
        };
        length.usable_bytes(used << 20, 12 << 20) >> 20
    }

    #[test]
    fn without_holes_a_region_counts_on_no_step_that_exceeds_the_disk() {
        assert_eq!(usable(BlockAllocation::ByLength, 64, 60, 200), 100);
        assert_eq!(usable(BlockAllocation::ByLength, 128, 70, 136), 128);
        assert!(usable(BlockAllocation::Sparse, 128, 70, 136) > 128 + 136);
    }

    #[test]
    fn a_large_disk_without_holes_loses_one_step_and_not_half() {
        assert_eq!(usable(BlockAllocation::ByLength, 64, 60, 1_000_000), 1_000_000 - 4096);
    }

    #[test]
    fn an_empty_store_has_room_on_a_disk_that_is_smaller_than_the_reserve() {
        assert_eq!(usable(BlockAllocation::ByLength, 1, 0, 40), 24);
        assert_eq!(usable(BlockAllocation::ByWrite, 1, 0, 40), 24);
    }

    #[test]
    fn free_pages_are_room_only_where_they_have_blocks() {
        assert_eq!(usable(BlockAllocation::ByLength, 128, 70, 5), 128);
        assert_eq!(usable(BlockAllocation::ByWrite, 128, 70, 5), 75);
    }
}
