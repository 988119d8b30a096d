//! Stores in which another release has settled messages, and counted each as a byte smaller or larger.

use std::path::Path;

use tidegate_model::storage::*;

use super::support::*;
use crate::{PasswordFile, restore, verify_file};

const MESSAGES: u64 = 100;
const SETTLED: u64 = 40;
const LEFT: u64 = MESSAGES - SETTLED;

fn size() -> u64 {
    u64::from(numbered(1, 50).size())
}

/// A closed store with one queue, from which a release that counts `counted` bytes a message has taken some.
fn miscounted(path: &Path, counted: u64) {
    let mut run = Driver::open(options(path)).unwrap();
    run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
    run.commit((1..=MESSAGES).map(|seq| enqueue(1, seq, numbered(seq, 50))).collect());
    run.store.close().unwrap();
    let mut run = Driver::open(options(path)).unwrap();
    run.commit(vec![settle(1, 1, SETTLED, SETTLED * counted)]);
    run.store.close().unwrap();
}

/// Messages and bytes of the queue at the next start.
fn totals(path: &Path) -> (u64, u64) {
    let run = Driver::open(options(path)).unwrap();
    assert_eq!(run.recovered.renamed_file, None);
    (run.recovered.queues[0].messages, run.recovered.queues[0].bytes)
}

#[test]
fn a_backup_of_such_a_store_is_restored_with_the_right_sums() {
    for counted in [size() - 1, size() + 1] {
        let folder = tempfile::tempdir().unwrap();
        let [path, backup, restored, passwords] =
            ["old.db", "backup.db", "new.db", "passwords"].map(|name| folder.path().join(name));
        miscounted(&path, counted);
        Driver::open(options(&path))
            .unwrap()
            .store
            .tools()
            .backup(&backup, &crate::BackupPasswords::Unknown)
            .unwrap();
        restore(&backup, &options(&restored), PasswordFile { path: &passwords, is_replaced: false }).unwrap();
        let found = verify_file(&options(&restored)).unwrap();
        assert_eq!((found.problems, found.warnings), (vec![], vec![]));
        assert_eq!(totals(&restored), (LEFT, LEFT * size()));
    }
}

#[test]
fn verifying_such_a_store_in_use_finds_no_damage_and_corrects_it_once() {
    for counted in [size() - 1, size() + 1] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tidegate.db");
        miscounted(&path, counted);
        let mut run = Driver::open(options(&path)).unwrap();
        run.commit(vec![settle(1, SETTLED + 1, 1, size())]);
        let found = run.store.tools().verify().unwrap();
        assert!(found.problems.is_empty() && found.warnings.len() == 1, "{found:?}");
        run.store.tools().verify().unwrap();
        run.store.close().unwrap();
        assert_eq!(totals(&path), (LEFT - 1, (LEFT - 1) * size()));
    }
}

#[test]
fn the_queue_of_such_a_store_drains_to_no_bytes() {
    for counted in [size() - 1, size() + 1] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tidegate.db");
        miscounted(&path, counted);
        let mut run = Driver::open(options(&path)).unwrap();
        run.commit((SETTLED + 1..=MESSAGES).map(|seq| settle(1, seq, 1, size())).collect());
        drop(run);
        assert_eq!(totals(&path), (0, 0));
    }
}

#[test]
fn unread_messages_are_settled_with_a_sum_that_is_a_little_off() {
    for bytes in [MESSAGES * size() - 1, MESSAGES * size() + 1] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tidegate.db");
        let mut run = Driver::open(options(&path)).unwrap();
        run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
        run.commit((1..=MESSAGES + 1).map(|seq| enqueue(1, seq, numbered(seq, 50))).collect());
        run.commit(vec![Op::SettleUnread { queue: QueueId(1), first: 1, count: MESSAGES, bytes }]);
        drop(run);
        assert_eq!(totals(&path), (1, size()));
    }
}
