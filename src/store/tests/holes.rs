//! Consumers that choose what they take leave holes in a backlog.

use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use tidegate_model::Wall;
use tidegate_model::storage::*;

use super::support::*;
use crate::cold::create::create;
use crate::engine::checkpoint;
use crate::engine::recover::{self, RecoveredStore};
use crate::engine::writer::{CheckpointCause, StageOutcome};
use crate::media::layout::WAL_AT;
use crate::media::simulated::SimMedia;
use crate::{Media, StoreOptions};

const TOTAL: u64 = 12_000;
const RUNS_MAX: usize = 256;

fn few_runs(path: &std::path::Path) -> StoreOptions {
    StoreOptions { settled_runs_max: RUNS_MAX, ..options(path) }
}

fn body(seq: Seq) -> tidegate_model::Message {
    // Some are stored in chunks of their own.
    numbered(seq, if seq % 3000 < 2 { 70_000 } else { 60 })
}

fn size(seq: Seq) -> u64 {
    u64::from(body(seq).size())
}

fn fill(run: &mut Driver) {
    run.commit((1..=2).map(|queue| Op::CreateQueue { queue: QueueId(queue) }).collect());
    for seq in 1..=TOTAL {
        let mut op = enqueue(1, seq, body(seq));
        if let Op::Enqueue { targets, .. } = &mut op {
            targets.push(EnqueueTarget { queue: QueueId(2), ..targets[0].clone() });
        }
        run.submit(vec![op], seq % 200 == 0);
    }
}

/// Settles these messages of the first queue one by one; the most runs that were remembered meanwhile.
fn take(run: &mut Driver, seqs: impl Iterator<Item = Seq>) -> usize {
    let mut most = 0;
    for (n, seq) in seqs.enumerate() {
        run.submit(vec![settle(1, seq, 1, size(seq))], n % 20 == 19);
        if n % 20 == 19 {
            run.commit(vec![]);
            most = most.max(run.store.settled_runs());
        }
    }
    run.commit(vec![]);
    most
}

fn seqs(run: &mut Driver, queue: u32) -> Vec<Seq> {
    let entries = run.read_all(queue, 1);
    assert!(entries.iter().all(|entry| entry.message.payload() == body(entry.seq).payload()));
    entries.iter().map(|entry| entry.seq).collect()
}

#[test]
#[ignore = "slow"]
fn settling_every_second_message_leaves_a_bounded_number_of_runs() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("tidegate.db");
    let mut run = Driver::open(few_runs(&path)).unwrap();
    fill(&mut run);
    let most = take(&mut run, (1..=TOTAL).filter(|seq| seq % 2 == 0));
    assert!(most <= 2 * RUNS_MAX + 1, "{most} runs were remembered");
    let odd: Vec<Seq> = (1..=TOTAL).step_by(2).collect();
    assert_eq!(seqs(&mut run, 1), odd);
    assert_eq!(run.store.tools().verify().unwrap().problems, Vec::<String>::new());
    drop(run);

    let mut run = Driver::open(few_runs(&path)).unwrap();
    assert!(
        run.store.settled_runs() <= 2 * RUNS_MAX + 1,
        "{} runs after a restart",
        run.store.settled_runs()
    );
    assert_eq!(run.recovered.queues[0].messages, TOTAL / 2);
    assert_eq!(seqs(&mut run, 1), odd);
    take(&mut run, odd.iter().copied().rev());
    assert_eq!((seqs(&mut run, 1), run.store.settled_runs()), (vec![], 0));
    assert_eq!(seqs(&mut run, 2).len() as u64, TOTAL, "the other queue has kept what both had");
    run.store.close().unwrap();

    let run = Driver::open(few_runs(&path)).unwrap();
    let found = run.store.tools().verify().unwrap();
    assert_eq!((found.problems, found.messages), (vec![], TOTAL));
    let queue = &run.recovered.queues[0];
    assert_eq!((queue.head, queue.tail, queue.messages), (TOTAL + 1, TOTAL + 1, 0));
}

#[test]
fn the_bound_on_runs_holds_behind_a_slow_checkpoint_that_does_not_pack() {
    let media = Arc::new(SimMedia::default());
    let options = few_runs("simulated".as_ref());
    let database_at = WAL_AT + options.wal_bytes;
    let mut run = Driver::open_on(media.clone(), options).unwrap();
    let (stalls, has_stalled) = mpsc::sync_channel(1);
    let stalls = Mutex::new(Some(stalls));
    let stall = move || {
        // The card stalls, once.
        let first = stalls.lock().unwrap().take();
        if let Some(stalls) = first {
            stalls.send(()).unwrap();
            std::thread::sleep(Duration::from_secs(2));
        }
    };
    media.set_interlude(database_at, Some(Arc::new(stall)));
    run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
    let mut last = 0;
    while has_stalled.recv_timeout(Duration::from_millis(50)).is_err() {
        run.commit((last + 1..=last + 500).map(|seq| enqueue(1, seq, body(seq))).collect());
        last += 500;
    }
    assert!(last > 5 * RUNS_MAX as u64, "{last} messages leave too few holes");

    let most = take(&mut run, (2..=last).step_by(2));
    assert!(most <= 2 * RUNS_MAX + 1, "{most} runs were remembered");
    assert_eq!(seqs(&mut run, 1), (1..=last).step_by(2).collect::<Vec<_>>());
}

/// Commits `ops` without the store's threads. Returns `false` if they have to wait for a checkpoint.
fn try_commit(opened: &mut RecoveredStore, ops: Vec<Op>) -> bool {
    let batch = Batch { id: BatchId(1), ops, urgent: true, wall: Wall(1), memory: 0 };
    let is_taken = matches!(opened.writer.stage(batch).unwrap(), StageOutcome::Taken);
    opened.writer.flush().unwrap();
    is_taken
}

#[test]
fn the_bound_on_runs_holds_if_the_writer_learns_late_that_a_repacking_has_ended() {
    let media: Arc<dyn Media> = Arc::new(SimMedia::default());
    let settings = StoreOptions { settled_runs_max: 8, ..options("simulated".as_ref()) }.settings();
    create(&media, &settings).unwrap();
    let mut opened = recover::open(media, &settings, Arc::new(|| {})).unwrap();
    assert!(try_commit(&mut opened, vec![Op::CreateQueue { queue: QueueId(1) }]));
    assert!(try_commit(&mut opened, (1..=200).map(|seq| enqueue(1, seq, body(seq))).collect()));
    opened.checkpoint().unwrap();

    let mut holes = (2..=200).step_by(2).peekable();
    let mut settle_until_it_waits = |opened: &mut RecoveredStore| {
        while holes.next_if(|seq| try_commit(opened, vec![settle(1, *seq, 1, size(*seq))])).is_some() {}
        assert_eq!(opened.shared.hot().sums.runs, 2 * 8 + 1);
    };
    settle_until_it_waits(&mut opened);
    for _ in 0..2 {
        let snapshot = opened.writer.start_checkpoint(CheckpointCause::Room(0)).unwrap();
        let outcome = checkpoint::run(&opened.shared, &opened.backlogs, snapshot).unwrap();
        settle_until_it_waits(&mut opened);
        opened.writer.end_checkpoint(outcome);
        assert!(!try_commit(&mut opened, vec![settle(1, 200, 1, size(200))]), "a batch has passed the bound");
    }
}
