//! Notices that a virtual machine may have returned to a snapshot with memory.
//!
//! The process would then give message IDs a second time, and an unpacker would drop the new messages as
//! duplicates. Its only sign is that the clock is set forward. A false alarm costs what a restart does: one
//! more run for the unpacker to remember. Suspends do not count, since some gateways sleep every few minutes.

use std::cell::Cell;
use std::time::Duration;

use tidegate_model::Wall;

/// The smallest step of the clock that counts: ten seconds, less the error of reading two clocks.
const STEP_MIN: Duration = Duration::from_millis(9_900);

pub(super) struct RollbackWatch {
    boot_date: Cell<Wall>,
}

impl RollbackWatch {
    pub(super) fn new(boot_date: Wall) -> Self {
        Self { boot_date: Cell::new(boot_date) }
    }

    /// A new run for the message IDs, if the date of the boot has stepped forward since the last call.
    pub(super) fn new_run(&self, boot_date: Wall, random: impl FnOnce() -> u64) -> Option<u64> {
        let before = self.boot_date.replace(boot_date);
        let step = Duration::from_millis(boot_date.millis_since(before));
        // Mix the boot date into the new run's number: the kernel's random numbers can repeat after a VM rollback.
        (step >= STEP_MIN).then(|| random() ^ boot_date.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_step_forward_of_ten_seconds_begins_a_run() {
        let watch = RollbackWatch::new(Wall(100_000));
        let is_new = [100_000, 109_000, 118_999, 118_999, 50_000, 60_000]
            .map(|boot_date| watch.new_run(Wall(boot_date), || 7).is_some());
        assert_eq!(is_new, [false, false, true, false, false, true]);
    }

    #[test]
    fn two_rollbacks_to_one_snapshot_get_different_runs_from_the_same_random_number() {
        let run_at = |boot_date| RollbackWatch::new(Wall(0)).new_run(Wall(boot_date), || 7).unwrap();
        assert_ne!(run_at(60_000), run_at(120_000));
    }
}
