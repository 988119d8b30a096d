//! Batches that no record of the WAL takes as a whole.

use std::sync::Arc;

use tidegate_model::Random;
use tidegate_model::storage::*;

use super::support::*;
use crate::StoreOptions;
use crate::media::simulated::{PowerCutStyle, SimMedia};

const QUEUES: u32 = 3;
const MESSAGES: Seq = 100;

fn small() -> StoreOptions {
    let mut options = options("simulated".as_ref());
    options.wal_bytes = 128 << 10;
    options.queue_bytes_max = 64 << 10;
    options
}

/// Queues that come to the store with all that they hold, and a row that refers to them.
fn newcomers() -> Vec<Op> {
    let mut ops = Vec::new();
    for queue in 1..=QUEUES {
        ops.push(Op::CreateQueue { queue: QueueId(queue) });
        ops.extend((1..=MESSAGES).map(|seq| enqueue(queue, seq, noise(seq, 1000))));
    }
    ops.push(Op::Put { space: RowSpace::Group, key: (*b"k").into(), value: (*b"v").into() });
    ops
}

#[test]
fn queues_that_are_larger_than_a_record_are_there_as_soon_as_something_refers_to_them() {
    let mut random = Random(5);
    let mut whole = 0;
    for after in (1..).step_by(9) {
        let media = Arc::new(SimMedia::default());
        let mut run = Driver::open_on(media.clone(), small()).unwrap();
        media.cut_power_after(after);
        let id = run.submit_weighed(newcomers());
        let acknowledged = run.settles(id);
        let is_off = media.is_off();
        drop(run);
        assert!(acknowledged || is_off, "only the power ends the store");
        let style = PowerCutStyle { grain: 512, garbage: false };
        let left = Arc::new(media.after_power_cut(style, &mut || random.number()));
        let mut run = Driver::open_on(left, small()).unwrap();
        if run.recovered.rows.is_empty() {
            assert!(!acknowledged, "cut {after}: it was acknowledged");
            continue;
        }
        for queue in 1..=QUEUES {
            let found = run.read_all(queue, 1);
            assert!(found.iter().map(|entry| entry.seq).eq(1..=MESSAGES), "cut {after}, queue {queue}");
        }
        whole += 1;
        if !is_off {
            break;
        }
    }
    assert!(whole > 0, "it was never there");
}

#[test]
#[ignore = "slow"]
fn a_power_cut_leaves_a_batch_with_split_points_up_to_one_of_them() {
    const STEPS: u8 = 20;
    let row = |step: u8, half: u8| Op::Put {
        space: RowSpace::Will,
        key: [step, half].into(),
        value: vec![step; 5000].into(),
    };
    let mut random = Random(6);
    let mut parted = 0;
    for after in (1..).step_by(3) {
        let media = Arc::new(SimMedia::default());
        let mut run = Driver::open_on(media.clone(), small()).unwrap();
        media.cut_power_after(after);
        let id = run.submit_weighed(
            (0..STEPS).flat_map(|step| [row(step, 0), row(step, 1), Op::SplitPoint]).collect(),
        );
        let acknowledged = run.settles(id);
        let is_off = media.is_off();
        drop(run);
        assert!(acknowledged || is_off, "only the power ends the store");
        let style = PowerCutStyle { grain: 512, garbage: false };
        let left = Arc::new(media.after_power_cut(style, &mut || random.number()));
        let run = Driver::open_on(left, small()).unwrap();
        let keys: Vec<u8> = run.recovered.rows.iter().map(|row| row.1[0]).collect();
        let steps = u8::try_from(keys.len() / 2).unwrap();
        assert!(keys.iter().copied().eq((0..steps).flat_map(|step| [step; 2])), "cut {after}: {keys:?}");
        assert!(!acknowledged || steps == STEPS, "cut {after}: it was acknowledged");
        parted += usize::from((1..STEPS).contains(&steps));
        if !is_off {
            break;
        }
    }
    assert!(parted > 0, "no cut fell between two records");
}

#[test]
fn no_message_of_a_new_queue_goes_ahead_of_one_that_it_shares_with_an_old_queue() {
    let mut shared = enqueue(2, 2, numbered(2, 8));
    if let Op::Enqueue { targets, .. } = &mut shared {
        targets.push(EnqueueTarget { queue: QueueId(1), ..targets[0].clone() });
    }
    let own = |seq| enqueue(2, seq, numbered(seq, 8));
    let ops = vec![Op::CreateQueue { queue: QueueId(2) }, own(1), shared, own(3)];
    let mut batch = Batch { id: BatchId(1), ops, urgent: true, wall: tidegate_model::Wall(1), memory: 0 };

    let ahead = crate::engine::oversize::take_ahead(&mut batch, 1 << 20);
    let seq = |op: &Op| if let Op::Enqueue { targets, .. } = op { Some(targets[0].seq) } else { None };
    let numbers = |batch: &Batch| batch.ops.iter().filter_map(seq).collect::<Vec<_>>();
    assert_eq!(ahead.iter().flat_map(numbers).collect::<Vec<_>>(), [1]);
    assert_eq!(numbers(&batch), [2, 3]);
}
