//! Tables that contradict each other although every page has the right checksum.

use std::sync::Arc;

use redb::{ReadableTable, WriteTransaction};
use tidegate_model::storage::*;

use super::backlogs::problems;
use super::support::*;
use crate::cold::segment::{SegmentIndex, segment_key};
use crate::cold::{ColdTier, QUEUE, SEGMENT, SEGMENT_INDEX, begin_write, create};
use crate::media::simulated::SimMedia;
use crate::{Media, Store, StoreOptions};

const MESSAGES: Seq = 100;
const LEN: usize = 20;

fn few_runs() -> StoreOptions {
    StoreOptions { settled_runs_max: 16, ..options("simulated".as_ref()) }
}

/// A closed store whose only queue has one segment.
fn closed() -> Arc<dyn Media> {
    let media = Arc::new(SimMedia::default());
    let mut run = Driver::open_on(media.clone(), few_runs()).unwrap();
    run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
    run.commit((1..=MESSAGES).map(|seq| enqueue(1, seq, numbered(seq, LEN))).collect());
    run.store.close().unwrap();
    media
}

fn edit<T>(cold: &ColdTier, change: impl FnOnce(&WriteTransaction) -> T) -> T {
    let access = cold.access().unwrap();
    let tx = begin_write(&access).unwrap();
    let result = change(&tx);
    tx.commit().unwrap();
    result
}

#[test]
fn a_check_names_an_index_that_contradicts_its_segment() {
    let run = Driver::open_on(closed(), few_runs()).unwrap();
    let shared = run.store.shared();
    let key = segment_key(QueueId(1), 1);
    let sound = edit(&shared.cold, |tx| {
        tx.open_table(SEGMENT_INDEX).unwrap().get(&key).unwrap().unwrap().value().to_vec()
    });
    let index = || SegmentIndex::decode(&sound).unwrap();
    let problems_with = |raw: &[u8]| {
        edit(&shared.cold, |tx| {
            tx.open_table(SEGMENT_INDEX).unwrap().insert(&key, raw).unwrap();
        });
        problems(&run).join("\n")
    };

    for (raw, said) in [
        (vec![0], "the index of segment 1 cannot be read"),
        (SegmentIndex { last: 0, ..index() }.encode(), "segment 1 is out of order"),
        (SegmentIndex { last: MESSAGES + 1, ..index() }.encode(), "a segment ends behind the checkpoint"),
        (SegmentIndex { shared_blocks: vec![7], ..index() }.encode(), "segment 1 refers to other packs"),
    ] {
        let found = problems_with(&raw);
        assert!(found.contains(said), "{said}: {found}");
    }
    assert_eq!(problems_with(&sound), "");
}

#[test]
fn a_check_names_a_queue_that_counts_too_few_segments() {
    let run = Driver::open_on(closed(), few_runs()).unwrap();
    edit(&run.store.shared().cold, |tx| {
        let mut queues = tx.open_table(QUEUE).unwrap();
        let mut row = queues.get(1).unwrap().unwrap().value().to_vec();
        // The row ends with its numbers of segments and of settled runs.
        assert_eq!(row.split_off(row.len() - 2), [1, 0]);
        row.extend([0, 0]);
        queues.insert(1, &row[..]).unwrap();
    });
    assert_eq!(problems(&run), ["queue 1: segments: 0 by the count, 1 by the scan"]);
}

#[test]
fn a_recovery_fails_rather_than_leave_out_a_queue_whose_row_does_not_decode() {
    let damaged = closed();
    let cold = create::open_for_copy(&damaged, &few_runs().settings()).unwrap();
    edit(&cold, |tx| {
        tx.open_table(QUEUE).unwrap().insert(1, &[1u8][..]).unwrap();
    });
    cold.close().unwrap();

    let open = |notify| Store::open_salvaged_on(damaged, Arc::new(SimMedia::default()), few_runs(), notify);
    let refusal = Driver::open_with(open).err().expect("it fails").to_string();
    assert!(refusal.contains("the rows of some queues"), "{refusal}");
}

#[test]
fn what_is_settled_in_a_segment_that_repacking_cannot_read_stays_settled() {
    for is_missing in [false, true] {
        let mut run = Driver::open_on(closed(), few_runs()).unwrap();
        let shared = run.store.shared();
        let key = segment_key(QueueId(1), 1);
        let take = |tx: &WriteTransaction| {
            tx.open_table(SEGMENT).unwrap().remove(&key).unwrap().unwrap().value().to_vec()
        };
        let taken = is_missing.then(|| edit(&shared.cold, take));

        let size = u64::from(numbered(1, LEN).size());
        run.commit((2..MESSAGES).step_by(2).map(|seq| settle(1, seq, 1, size)).collect());
        // After so many settled runs a batch waits for repacking.
        run.commit(vec![settle(1, MESSAGES, 1, size)]);
        assert_eq!(run.store.settled_runs(), if is_missing { 50 } else { 1 });

        if let Some(segment) = taken {
            edit(&shared.cold, |tx| {
                tx.open_table(SEGMENT).unwrap().insert(&key, &segment[..]).unwrap();
            });
        }
        let left = Vec::from_iter(run.read_all(1, 1).iter().map(|entry| entry.seq));
        assert_eq!(left, Vec::from_iter((1..MESSAGES).step_by(2)));
    }
}
