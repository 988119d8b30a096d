//! Whatever stops the store, the batch in progress gets no receipt, and the next start finds the earlier ones.

use std::sync::Arc;

use tidegate_model::storage::*;

use super::support::*;
use crate::media::simulated::SimMedia;

const QUEUE: u32 = 1;
const SCRATCH: u32 = 2;

fn open(media: &Arc<SimMedia>) -> Driver {
    Driver::open_on(media.clone(), options("simulated".as_ref())).unwrap()
}

/// Commits one message to each queue, calls `prepare`, and submits `ops`. Returns why the store has failed.
fn reason_of_stop(prepare: impl FnOnce(&SimMedia, &Driver), ops: Vec<Op>) -> String {
    let media = Arc::new(SimMedia::default());
    let mut run = open(&media);
    run.commit(vec![
        Op::CreateQueue { queue: QueueId(QUEUE) },
        Op::CreateScratch { queue: QueueId(SCRATCH) },
    ]);
    run.commit([QUEUE, SCRATCH].map(|queue| enqueue(queue, 1, numbered(1, 100))).into());

    prepare(&media, &run);
    let shared = run.store.shared();
    run.submit(ops, true);
    wait_until("the store has failed", || shared.has_failed());
    // This ends the threads, so no event comes later.
    drop(run);
    let mut events = Vec::new();
    shared.events.take(&mut events);
    assert!(!events.iter().any(|event| matches!(event, StoreEvent::Committed(_))), "{events:?}");

    let mut run = open(&Arc::new(media.after_kill()));
    assert_eq!(run.read_all(QUEUE, 1)[0].message.payload(), numbered(1, 100).payload());
    assert!(run.store.tools().loss().is_none());

    let reason = |event| if let StoreEvent::Failed(reason) = event { Some(reason) } else { None };
    events.into_iter().find_map(reason).expect("the broker is told")
}

fn second_message(queue: u32) -> Vec<Op> {
    vec![enqueue(queue, 2, numbered(2, 100))]
}

#[test]
fn a_commit_gets_no_receipt_if_another_thread_fails_during_its_write() {
    let fail_meanwhile = |media: &SimMedia, run: &Driver| {
        let shared = Arc::downgrade(&run.store.shared());
        media.set_interlude(0, Some(Arc::new(move || shared.upgrade().unwrap().fail("a checkpoint"))));
    };
    assert_eq!(reason_of_stop(fail_meanwhile, second_message(QUEUE)), "a checkpoint");
}

#[test]
fn a_panic_of_the_writer_stops_the_store() {
    let panic_at_write =
        |media: &SimMedia, _: &Driver| media.set_interlude(0, Some(Arc::new(|| panic!("a bug"))));
    assert_eq!(reason_of_stop(panic_at_write, second_message(QUEUE)), "a store thread panicked");
}

#[test]
fn a_failed_write_of_the_scratch_file_stops_the_store() {
    let break_scratch = |media: &SimMedia, _: &Driver| media.unlinked_now().unwrap().cut_power_after(1);
    let reason = reason_of_stop(break_scratch, second_message(SCRATCH));
    assert!(reason.contains("write its scratch file"), "{reason}");
}

#[test]
fn a_batch_that_contradicts_its_queue_is_never_written() {
    let contradictions = [
        (settle(QUEUE, 2, 1, 100), "behind the queue's tail"),
        (enqueue(QUEUE, 1 << 21, numbered(2, 100)), "gap"),
    ];
    for (op, what) in contradictions {
        let reason = reason_of_stop(|_, _| (), vec![op]);
        assert!(reason.contains(what), "{reason}");
    }
}
