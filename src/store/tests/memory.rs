//! What the WAL holds is in memory too, and takes more there: that has a bound of its own. So have the
//! pages that wait for the driver.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tidegate_model::storage::*;

use super::support::*;

const WAL_BYTES: u64 = 1 << 20;

fn open(path: &std::path::Path, queues: u32) -> Driver {
    let mut run = Driver::open(options(path)).unwrap();
    run.commit((1..=queues).map(|queue| Op::CreateQueue { queue: QueueId(queue) }).collect());
    run
}

/// Small messages for all queues, `group` of them with each commit; the most places that they took in memory.
fn fill(run: &mut Driver, queues: u32, messages: u64, group: u64) -> usize {
    let mut most = 0;
    for first in (1..=messages).step_by(group as usize) {
        let ops = (first..first + group).map(|seq| {
            let mut op = enqueue(1, seq, message("t", b"21.5"));
            if let Op::Enqueue { targets, .. } = &mut op {
                let one = targets[0].clone();
                targets
                    .extend((2..=queues).map(|queue| EnqueueTarget { queue: QueueId(queue), ..one.clone() }));
            }
            op
        });
        let ops = ops.collect();
        run.commit(ops);
        most = most.max(run.store.hot_places());
    }
    most
}

#[test]
#[ignore = "slow"]
fn small_messages_that_wait_in_the_wal_take_no_more_memory_than_large_ones() {
    for (queues, messages, group) in [(100, 3000, 10), (1, 40_000, 200)] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tidegate.db");
        let mut run = open(&path, queues);
        let most = fill(&mut run, queues, messages, group);
        let bound = WAL_BYTES as usize / 150 + queues as usize * group as usize;
        assert!(most <= bound, "{most} places of {messages} messages in {queues} queues");
        drop(run);
        let mut run = Driver::open(options(&path)).unwrap();
        for queue in [1, queues] {
            assert_eq!(run.read_all(queue, 1).len() as u64, messages, "queue {queue} of {queues}");
        }
    }
}

#[test]
fn large_pages_are_read_as_the_driver_takes_them_and_do_not_delay_a_close() {
    const PAGES: usize = 20;
    let folder = tempfile::tempdir().unwrap();
    let mut run = open(&folder.path().join("tidegate.db"), 1);
    run.commit(vec![enqueue(1, 1, noise(1, 100_000))]);
    let queue = QueueId(1);
    let bytes_max = 4096;
    let messages_max = 16;
    let request =
        PageRequest { queue, from: 1, bytes_max, messages_max, skip_condition: None, is_browse: false };
    for _ in 0..2 * PAGES {
        run.store.load(request.clone());
    }
    let deadline = Instant::now() + Duration::from_secs(60);
    for taken in 0..PAGES as u64 {
        let loaded = || run.store.counters().pages_loaded.load(Ordering::Relaxed);
        let mut events = Vec::new();
        while !events.iter().any(|event| matches!(event, StoreEvent::Page(_))) {
            assert!(Instant::now() < deadline, "the loader goes on");
            std::thread::sleep(Duration::from_millis(2));
            assert!(loaded() <= taken + 1, "{} pages are read, {taken} are taken", loaded());
            run.store.poll_events(&mut events);
        }
    }
    run.store.close().unwrap();
}
