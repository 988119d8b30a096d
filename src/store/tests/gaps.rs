//! A record of the WAL is damaged: settled messages stay settled, and no sequence number is used again.

use std::sync::Arc;

use tidegate_model::storage::*;

use super::backlogs::{LEN, numbers_of, problems, size};
use super::support::*;
use crate::Media;
use crate::hot::queue::SKIPPED_MAX;
use crate::media::layout::{BLOCK_BYTES, WAL_AT};
use crate::media::simulated::SimMedia;

const QUEUE: u32 = 1;

fn open(media: &Arc<SimMedia>) -> Driver {
    Driver::open_on(media.clone(), options("simulated".as_ref())).unwrap()
}

fn add(seq: Seq) -> Op {
    enqueue(QUEUE, seq, noise(seq, LEN))
}

/// Commits each operation in a record of its own, and damages the one at the index `lost`. The store must
/// have only the message `left`, also after a checkpoint.
fn assert_left(ops: Vec<Op>, lost: u64, left: Seq) {
    let media = Arc::new(SimMedia::default());
    let mut run = open(&media);
    run.commit(vec![Op::CreateQueue { queue: QueueId(QUEUE) }]);
    for op in ops {
        run.commit(vec![op]);
    }
    let damaged = Arc::new(media.after_kill());
    // Each record takes one block, and the first has created the queue.
    damaged.write_at(WAL_AT + (lost + 1) * BLOCK_BYTES, &[0x5a; 64]).unwrap();

    for _ in 0..2 {
        let mut run = open(&damaged);
        assert_eq!(run.store.tools().loss().map(|loss| loss.messages), Some(0));
        let queue = &run.recovered.queues[0];
        assert_eq!((queue.messages, queue.bytes, queue.tail), (1, size(), left + 1));
        assert_eq!(numbers_of(&mut run, QUEUE), [left]);
        assert_eq!(problems(&run), [""; 0]);
        run.store.close().unwrap();
    }
}

#[test]
fn a_settlement_that_includes_a_lost_message_settles_the_others_and_counts_no_loss() {
    assert_left(vec![add(1), add(2), settle(QUEUE, 1, 2, 2 * size()), add(3)], 1, 3);
}

#[test]
fn a_long_jump_of_the_numbers_stands_for_the_lost_settlement_before_it() {
    let far = 2 * SKIPPED_MAX;
    assert_left(vec![add(1), settle(QUEUE, 1, 1, size()), add(far)], 1, far);
}

#[cfg(feature = "simulation")]
#[test]
fn numbers_that_a_checkpoint_knows_as_settled_are_not_used_again_when_their_record_is_lost() {
    use crate::simulation::{InlineStore, Sabotage};

    const FILLER: u32 = 2;
    let options = super::salvage::small("simulated".as_ref());
    let media = Arc::<SimMedia>::default();
    InlineStore::create(&media, &options).unwrap();
    let (mut store, _) = InlineStore::open(media.clone(), &options, Sabotage::default()).unwrap();
    let mut last = 0;
    let mut ops = Vec::from([QUEUE, FILLER].map(|queue| Op::CreateQueue { queue: QueueId(queue) }));
    while !store.is_checkpointing() {
        last += 1;
        ops.extend([add(last), enqueue(FILLER, last, noise(last, 8000))]);
        // The first message stays, so the others are a settled run that reaches beyond the checkpoint's tail.
        ops.extend((last > 1).then(|| settle(QUEUE, last, 1, size())));
        let ops = std::mem::take(&mut ops);
        store.submit(Batch {
            id: BatchId(last),
            ops,
            urgent: true,
            wall: tidegate_model::Wall(1),
            memory: 0,
        });
        store.turn(true);
    }
    store.run_checkpoint(None);

    // The checkpoint has left the newest record in the WAL.
    let mut image = media.image();
    let newest = noise(last, 32);
    let at = image.windows(32).position(|bytes| bytes == newest.payload()).unwrap();
    image[at] ^= 1;
    let mut run = open(&Arc::new(SimMedia::from_image(image)));
    assert!(run.store.tools().loss().is_some());
    assert_eq!((run.tail(QUEUE), run.tail(FILLER)), (last + 1, last));

    run.commit(vec![add(last + 1)]);
    assert_eq!(numbers_of(&mut run, QUEUE), [1, last + 1]);
}
