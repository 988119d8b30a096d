//! Pages that the system could not write and has dropped. It tells each handle once, whoever else has heard
//! of it, and readers see the pages all the same: the WAL and the database have to notice it each for
//! itself.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use tidegate_model::storage::*;

use super::support::*;
use crate::backlogs::ColdReader;
use crate::engine::loader;
use crate::engine::recover::{self, RecoveredStore};
use crate::engine::threads::read_page;
use crate::media::layout::{Superblock, WAL_AT};
use crate::media::simulated::{PowerCutStyle, SimMedia};
use crate::{Media, StoreError, StoreOptions};

const LEN: usize = 1000;
/// So many lead to several checkpoints.
const MESSAGES: Seq = 1500;
/// After these writes of a checkpoint pages are lost.
const WRITES: [u64; 5] = [2, 5, 9, 14, 20];

fn small() -> StoreOptions {
    let mut options = options(std::path::Path::new("simulated"));
    options.wal_bytes = 256 << 10;
    options.queue_bytes_max = 128 << 10;
    options
}

/// A store with an empty queue.
fn begin() -> (Arc<SimMedia>, Driver) {
    let media = Arc::new(SimMedia::default());
    let mut run = Driver::open_on(media.clone(), small()).unwrap();
    run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
    (media, run)
}

/// Calls `then` after the `n`th write from now on that is at or behind `from`.
fn after_write(media: &Arc<SimMedia>, from: u64, n: u64, then: impl Fn(&SimMedia) + Send + Sync + 'static) {
    let left = AtomicU64::new(n);
    let weak = Arc::downgrade(media);
    let interlude = move || {
        if left.fetch_sub(1, Ordering::Relaxed) == 1
            && let Some(media) = &Weak::upgrade(&weak)
        {
            then(media);
        }
    };
    media.set_interlude(from, Some(Arc::new(interlude)));
}

/// Commits messages until there are `most` or the store has failed; the last one with a receipt.
fn fill(run: &mut Driver, first: Seq, most: Seq) -> Seq {
    for seq in first..=most {
        let id = run.submit(vec![enqueue(1, seq, noise(seq, LEN))], true);
        if !run.settles(id) {
            return seq - 1;
        }
    }
    most
}

/// What is there after a power cut: all that had a receipt, and at most one more.
fn check(media: &SimMedia, acknowledged: Seq) {
    let style = PowerCutStyle { grain: 4096, garbage: false };
    let left = Arc::new(media.after_power_cut(style, &mut || 1));
    let mut run = Driver::open_on(left, small()).unwrap();
    let found = run.read_all(1, 1);
    assert!(found.iter().zip(1..).all(|(entry, seq)| entry.seq == seq));
    assert!(found.iter().all(|entry| entry.message.payload() == noise(entry.seq, LEN).payload()));
    let count = found.len() as u64;
    assert!((acknowledged..=acknowledged + 1).contains(&count), "{count} of {acknowledged}");
    assert_eq!(run.store.tools().verify().unwrap().problems, Vec::<String>::new());
}

/// Pages of a checkpoint are lost after its `write`th write, and a commit hears of it first. Returns how many
/// messages have a receipt.
fn lose_a_page(media: &Arc<SimMedia>, run: &mut Driver, write: u64, is_full: bool) -> Seq {
    let base = Superblock::read(&**media).unwrap().cold_at();
    after_write(media, base, write, move |media| {
        media.drop_unsynced(base, is_full);
        // As a commit does, whose record is not even concerned.
        let _ = media.sync_data();
    });
    let acknowledged = fill(run, 1, MESSAGES);
    assert_eq!(media.drops(), 1, "a checkpoint has written {write} times");
    acknowledged
}

/// The record of message 11 is lost, and a checkpoint hears of it first.
fn lose_a_record(media: &Arc<SimMedia>, run: &mut Driver, is_full: bool) -> Seq {
    assert_eq!(fill(run, 1, 10), 10);
    after_write(media, WAL_AT, 1, move |media| {
        media.drop_unsynced(WAL_AT, is_full);
        let _ = media.sync_database();
    });
    fill(run, 11, 20)
}

#[test]
#[ignore = "slow"]
fn the_database_sees_a_write_error_that_the_wal_has_seen_first() {
    for write in WRITES {
        for is_full in [false, true] {
            let (media, mut run) = begin();
            let acknowledged = lose_a_page(&media, &mut run, write, is_full);
            // Without space the store goes on, and takes the messages to the database later.
            assert_eq!(acknowledged == MESSAGES, is_full, "{acknowledged} messages were acknowledged");
            drop(run);
            check(&media, acknowledged);
        }
    }
}

#[test]
fn the_wal_sees_a_write_error_that_the_database_has_seen_first() {
    for is_full in [false, true] {
        let (media, mut run) = begin();
        let acknowledged = lose_a_record(&media, &mut run, is_full);
        // The record is written again where that may help.
        assert_eq!(acknowledged, if is_full { 20 } else { 10 });
        drop(run);
        check(&media, acknowledged);
    }
}

/// What was acknowledged is not there when both sync through one handle.
fn is_lost(lose: impl FnOnce(&Arc<SimMedia>, &mut Driver) -> Seq) -> bool {
    let (media, mut run) = begin();
    media.use_one_handle();
    let acknowledged = lose(&media, &mut run);
    drop(run);
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| check(&media, acknowledged))).is_err()
}

#[test]
#[ignore = "slow"]
fn with_one_handle_for_both_these_tests_notice_the_loss() {
    assert!(WRITES.iter().any(|write| is_lost(|media, run| lose_a_page(media, run, *write, true))));
    assert!(is_lost(|media, run| lose_a_record(media, run, true)));
}

#[test]
fn after_the_wal_has_failed_nothing_is_written_to_the_database_any_more() {
    let (media, mut run) = begin();
    assert_eq!(fill(&mut run, 1, 10), 10);
    after_write(&media, WAL_AT, 1, |media| media.drop_unsynced(WAL_AT, false));
    assert_eq!(fill(&mut run, 11, 20), 10);
    let base = Superblock::read(&*media).unwrap().cold_at() as usize;
    let before = media.image().split_off(base);
    drop(run);
    assert!(media.image().split_off(base) == before, "closing has written to it");
    check(&media, 10);
}

#[test]
fn a_page_is_read_after_a_checkpoint_that_found_no_space() {
    let (media, mut run) = begin();
    fill(&mut run, 1, MESSAGES);
    run.store.close().unwrap();
    // So small a cache holds no page for long.
    let settings = StoreOptions { cache_bytes: 4096, ..small() }.settings();
    let RecoveredStore { shared, backlogs, .. } =
        recover::open(media.clone(), &settings, Arc::new(|| {})).unwrap();
    media.drop_unsynced(0, true);
    let empty = shared.cold.access().unwrap().begin_write().unwrap().commit();
    assert!(empty.is_err(), "redb refuses everything from now on");
    let request = PageRequest {
        queue: QueueId(1),
        from: MESSAGES / 2,
        bytes_max: 10_000,
        messages_max: 5,
        skip_condition: None,
        is_browse: false,
    };
    let refused = loader::serve(&shared, &backlogs, &mut ColdReader::default(), &request);
    assert!(matches!(refused, Err(StoreError::Interrupted { .. })), "{refused:?}");
    std::thread::scope(|scope| {
        let page = scope.spawn(|| read_page(&shared, &backlogs, &mut ColdReader::default(), &request));
        // Otherwise the page would wait for the lock alone.
        std::thread::sleep(std::time::Duration::from_millis(50));
        shared.cold.reopen(|| false).unwrap();
        assert_eq!(page.join().unwrap().unwrap().entries.len(), 5);
    });
    assert!(!shared.has_failed());
}
