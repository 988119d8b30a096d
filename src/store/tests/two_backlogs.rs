//! A queue whose messages are in two backlog files.

use std::sync::Arc;

use tidegate_model::storage::*;

use super::backlogs::{IMAGES, LEN, numbers_of};
use super::support::*;
use crate::backlogs::BacklogOptions;
use crate::media::simulated::SimMedia;

fn start(own: &Arc<SimMedia>, cards: [&Arc<SimMedia>; 2]) -> Driver {
    let mut options = super::salvage::small("simulated".as_ref());
    for (name, card) in ["first", "second"].into_iter().zip(cards) {
        let place = Arc::new(SimPlace(card.clone()));
        options.backlogs.push(BacklogOptions { name: name.into(), place, disk_bytes_max: None });
    }
    Driver::open_on(own.clone(), options).unwrap()
}

#[test]
fn forgetting_a_file_never_discards_the_messages_in_another_one_that_is_missing() {
    let [own, first, second, missing] = [(); 4].map(|()| Arc::<SimMedia>::default());
    let queue = QueueId(IMAGES);
    let mut ops = vec![Op::CreateQueue { queue }];
    for (backlog, seq) in [(0, 1), (1, 2)] {
        let mut run = start(&own, [&first, &second]);
        ops.extend([Op::Place { queue, backlog }, enqueue(IMAGES, seq, noise(seq, LEN))]);
        run.commit(std::mem::take(&mut ops));
        run.store.close().unwrap();
    }

    let run = start(&own, [&missing, &missing]);
    let refused = run.store.tools().forget("first").unwrap_err().to_string();
    assert!(refused.contains("bring that back first"), "{refused}");
    run.store.close().unwrap();

    let mut run = start(&own, [&missing, &second]);
    assert_eq!(run.store.tools().forget("first").unwrap(), 1);
    assert_eq!(numbers_of(&mut run, IMAGES), [2]);
}
