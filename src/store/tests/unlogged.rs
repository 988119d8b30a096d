//! Batches without split points that are larger than the WAL: a checkpoint commits each, whole or not at all.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tidegate_model::storage::*;
use tidegate_model::{Random, Wall};

use super::backlogs::{problems, with_card};
use super::support::*;
use crate::backlogs::BacklogOptions;
use crate::media::layout::WAL_AT;
use crate::simulation::{InlineStore, PowerCutStyle, Sabotage, SimMedia};
use crate::{Media, StoreError, StoreOptions};

const WAL_BYTES: u64 = 128 << 10;
const JOB_BYTES: usize = 10_000;
/// Together these jobs are larger than the WAL.
const COUNT: Seq = 18;

const JOBS: u32 = 1;
const DEAD_LETTERS: u32 = 2;
/// Has one message, and is deleted by the large batch.
const ENDING: u32 = 3;
/// Gets a small message behind the large batch.
const READINGS: u32 = 4;

fn small_options(card: Option<&Arc<SimMedia>>) -> StoreOptions {
    let mut options = options("simulated".as_ref());
    options.wal_bytes = WAL_BYTES;
    options.queue_bytes_max = WAL_BYTES / 2;
    if let Some(card) = card {
        let place = Arc::new(SimPlace(card.clone()));
        options.backlogs = vec![BacklogOptions { name: "card".into(), place, disk_bytes_max: None }];
    }
    options
}

/// The batches that create the queues and fill [`JOBS`] and [`ENDING`].
fn preparation(has_card: bool) -> Vec<Vec<Op>> {
    let mut creation = Vec::new();
    for queue in [JOBS, DEAD_LETTERS, ENDING, READINGS].map(QueueId) {
        creation.push(Op::CreateQueue { queue });
        creation.extend(has_card.then_some(Op::Place { queue, backlog: 0 }));
    }
    creation.push(enqueue(ENDING, 1, noise(1, JOB_BYTES)));
    let jobs = (1..=COUNT).map(|seq| vec![enqueue(JOBS, seq, noise(seq, JOB_BYTES))]);
    std::iter::once(creation).chain(jobs).collect()
}

/// One transaction that makes a dead letter of each job, deletes a queue, and writes a row.
fn rejection() -> Vec<Op> {
    let mut ops = Vec::new();
    for seq in 1..=COUNT {
        let job = noise(seq, JOB_BYTES);
        ops.push(settle(JOBS, seq, 1, job.size().into()));
        ops.push(enqueue(DEAD_LETTERS, seq, job));
    }
    ops.push(Op::DeleteQueue { queue: QueueId(ENDING) });
    ops.push(Op::Put { space: RowSpace::Group, key: (*b"rejected").into(), value: (*b"yes").into() });
    ops
}

fn reading() -> Vec<Op> {
    vec![enqueue(READINGS, 1, noise(1, 50))]
}

/// Whether the store has the [`rejection`]. Fails if it has only a part of it, or is not sound.
fn has_rejection(run: &mut Driver) -> bool {
    let has_row = !run.recovered.rows.is_empty();
    let counts = if has_row { [0, COUNT, 0] } else { [COUNT, 0, 1] };
    for (queue, count) in [JOBS, DEAD_LETTERS, ENDING].into_iter().zip(counts) {
        let found = run.read_all(queue, 1);
        assert_eq!(found.len() as u64, count, "messages in queue {queue}");
        for (seq, entry) in (1..).zip(found) {
            assert!(entry.message.payload() == noise(seq, JOB_BYTES).payload(), "{seq} in queue {queue}");
        }
    }
    assert_eq!(run.store.tools().loss(), None);
    assert_eq!(problems(run), [""; 0]);
    has_row
}

/// A store that works only when it is told to, with its disks.
struct Stepped {
    store: InlineStore,
    disk: Arc<SimMedia>,
    card: Option<Arc<SimMedia>>,
    submitted: BatchId,
    acknowledged: BatchId,
}

impl Stepped {
    /// The last jobs are still in the WAL, and the others in the cold tier.
    fn with_jobs(has_card: bool) -> Self {
        let disk = Arc::<SimMedia>::default();
        let card = has_card.then(Arc::<SimMedia>::default);
        if let Some(card) = &card {
            card.share_power_of(&disk);
        }
        let options = small_options(card.as_ref());
        InlineStore::create(&disk, &options).unwrap();
        let (store, _) = InlineStore::open(disk.clone(), &options, Sabotage::default()).unwrap();

        let mut stepped = Self { store, disk, card, submitted: BatchId(0), acknowledged: BatchId(0) };
        for ops in preparation(has_card) {
            stepped.submit(ops);
            stepped.work();
        }
        stepped
    }

    fn submit(&mut self, ops: Vec<Op>) -> BatchId {
        self.submitted.0 += 1;
        self.store.submit(Batch { id: self.submitted, ops, urgent: true, wall: Wall(1), memory: 0 });
        self.submitted
    }

    /// Does all that needs no check of the disk, and notes the receipts.
    fn work(&mut self) {
        for _ in 0..4 {
            self.store.turn(true);
            self.store.run_checkpoint(None);
        }
        let mut events = Vec::new();
        self.store.poll_events(&mut events);
        for event in events {
            if let StoreEvent::Committed(receipt) = event {
                self.acknowledged = receipt.through();
            }
        }
    }

    /// Starts a checkpoint for earlier messages, and leaves it unfinished.
    fn start_earlier_checkpoint(&mut self) {
        for seq in COUNT + 1.. {
            let job = noise(seq, JOB_BYTES);
            let settlement = settle(JOBS, seq, 1, job.size().into());
            self.submit(vec![enqueue(JOBS, seq, job), settlement]);
            self.store.turn(true);
            if self.store.is_checkpointing() {
                return;
            }
        }
    }

    fn reopen_after_power_cut(self, random: &mut Random) -> Driver {
        let style = PowerCutStyle { grain: 512, garbage: random.one_in(2) };
        let mut survive = |media: &SimMedia| Arc::new(media.after_power_cut(style, &mut || random.number()));
        let card = self.card.as_deref().map(&mut survive);
        Driver::open_on(survive(&self.disk), small_options(card.as_ref())).unwrap()
    }
}

fn cut_power_at_each_operation(has_card: bool) {
    let mut random = Random::for_test("power cuts in an unlogged batch");
    let mut cuts_before = 0;
    let mut cuts_after = 0;
    for operations in 1.. {
        let mut stepped = Stepped::with_jobs(has_card);
        stepped.disk.cut_power_after(operations);
        let large = stepped.submit(rejection());
        let small = stepped.submit(reading());
        stepped.work();
        stepped.store.idle();
        stepped.work();
        let acknowledged = stepped.acknowledged;
        if !stepped.disk.is_off() {
            assert_eq!(acknowledged, small);
            break;
        }

        println!("the power fails at operation {operations}");
        let mut run = stepped.reopen_after_power_cut(&mut random);
        let has_large = has_rejection(&mut run);
        let has_small = !run.read_all(READINGS, 1).is_empty();
        assert!(has_large || acknowledged < large, "the large batch was acknowledged");
        assert!(has_small || acknowledged < small, "the small batch was acknowledged");
        assert!(has_large || !has_small, "the small batch has passed the large one");
        if has_large {
            cuts_after += 1;
            continue;
        }

        // A backlog file can still have messages of the lost batch, whose numbers are now used again.
        cuts_before += 1;
        let other = noise(1000, JOB_BYTES);
        run.commit(vec![enqueue(DEAD_LETTERS, 1, other.clone())]);
        assert_eq!(problems(&run), [""; 0]);
        let found = run.read_all(DEAD_LETTERS, 1);
        assert!(found.len() == 1 && found[0].message.payload() == other.payload());
    }
    assert!(cuts_before > 5 && cuts_after > 0, "{cuts_before} cuts before the commit, {cuts_after} after it");
}

#[test]
fn a_power_cut_leaves_all_of_an_unlogged_batch_or_nothing() {
    cut_power_at_each_operation(false);
}

#[test]
fn a_backlog_file_loses_no_message_to_an_unlogged_batch_that_a_power_cut_undoes() {
    cut_power_at_each_operation(true);
}

#[test]
fn a_later_checkpoint_removes_what_an_unlogged_batch_has_settled_in_a_backlog_file() {
    let mut stepped = Stepped::with_jobs(true);
    let options = small_options(None);
    let removed = |store: &InlineStore| store.counters().segments_removed.load(Ordering::Relaxed);
    stepped.submit(rejection());
    stepped.store.turn(true);
    stepped.store.run_checkpoint(None);
    assert_eq!(removed(&stepped.store), 0);

    let backup = stepped.store.back_up(&options).unwrap();
    assert!(removed(&stepped.store) > 0);
    assert!(has_rejection(&mut Driver::open_on(backup, options).unwrap()));
}

#[test]
fn an_earlier_checkpoint_does_not_acknowledge_an_unlogged_batch() {
    let mut stepped = Stepped::with_jobs(false);
    stepped.start_earlier_checkpoint();
    let large = stepped.submit(rejection());
    stepped.store.turn(true);
    assert!(stepped.store.has_unlogged());

    stepped.store.run_checkpoint(None);
    stepped.store.turn(true);
    stepped.disk.cut_power();
    stepped.work();
    assert!(stepped.acknowledged < large);
    assert!(!has_rejection(&mut stepped.reopen_after_power_cut(&mut Random(1))));
}

/// Submits the rejection on a full disk, and lets two checkpoints fail.
fn twice_without_room() -> (Stepped, BatchId) {
    let mut stepped = Stepped::with_jobs(false);
    stepped.disk.fill_up();
    let large = stepped.submit(rejection());
    stepped.work();
    stepped.store.check_disk();
    stepped.work();
    assert_eq!(stepped.store.counters().checkpoints_failed.load(Ordering::Relaxed), 2);
    assert!(stepped.acknowledged < large && stepped.store.failure().is_none());
    (stepped, large)
}

#[test]
fn an_unlogged_batch_is_committed_when_the_disk_has_room_again() {
    let (mut stepped, large) = twice_without_room();
    stepped.disk.set_capacity(None);
    stepped.store.check_disk();
    stepped.work();
    assert_eq!(stepped.acknowledged, large);
    assert!(has_rejection(&mut stepped.reopen_after_power_cut(&mut Random(1))));
}

#[test]
fn the_third_checkpoint_without_room_stops_the_store_without_a_loss() {
    let (mut stepped, large) = twice_without_room();
    stepped.store.check_disk();
    stepped.work();
    assert!(stepped.acknowledged < large);
    assert!(matches!(stepped.store.failure(), Some(StoreError::NoRoomForBatch { .. })));
    assert!(!has_rejection(&mut stepped.reopen_after_power_cut(&mut Random(1))));
}

#[test]
fn a_disk_that_forgets_the_checkpoint_of_an_unlogged_batch_causes_a_report_of_loss() {
    let mut stepped = Stepped::with_jobs(false);
    let mut stale = stepped.disk.image();
    stepped.submit(rejection());
    stepped.submit(reading());
    stepped.work();

    let wal = &mut stale[WAL_AT as usize..][..WAL_BYTES as usize];
    stepped.disk.read_at(WAL_AT, wal).unwrap();
    let run = Driver::open_on(Arc::new(SimMedia::from_image(stale)), small_options(None)).unwrap();
    assert!(run.store.tools().loss().is_some());
}

/// Prepares the queues with the store's own threads.
fn with_jobs(mut run: Driver, has_card: bool) -> Driver {
    for ops in preparation(has_card) {
        run.commit(ops);
    }
    run
}

#[test]
fn an_unlogged_batch_that_nobody_waits_for_is_committed_without_a_further_request() {
    let disk = Arc::<SimMedia>::default();
    let mut run = with_jobs(Driver::open_on(disk.clone(), small_options(None)).unwrap(), false);
    let large = run.submit(rejection(), false);
    assert_eq!(run.read_all(DEAD_LETTERS, 1).len() as u64, COUNT);
    run.wait_durable(large);

    drop(run);
    assert!(has_rejection(&mut Driver::open_on(Arc::new(disk.after_kill()), small_options(None)).unwrap()));
}

#[test]
fn a_compaction_and_a_backup_beside_an_unlogged_batch_have_all_of_it() {
    let folder = tempfile::tempdir().unwrap();
    let [store, card, backup] = ["store", "card", "backup"].map(|name| folder.path().join(name));
    let both_files = StoreOptions { wal_bytes: WAL_BYTES, ..with_card(&store, &card) };
    let mut run = with_jobs(Driver::open(both_files.clone()).unwrap(), true);

    let large = run.submit(rejection(), true);
    run.store.tools().compact().unwrap();
    run.wait_durable(large);
    run.store.tools().backup(&backup, &crate::BackupPasswords::Unknown).unwrap();
    drop(run);

    assert!(has_rejection(&mut Driver::open(both_files).unwrap()));
    assert!(has_rejection(&mut Driver::open(options(&backup)).unwrap()));
}

#[test]
#[ignore = "slow"]
fn a_stop_waits_for_the_checkpoint_of_an_unlogged_batch_on_a_slow_disk() {
    // This is longer than a stop waits for a full disk, even from its second look on.
    const STALL: Duration = Duration::from_secs(22);
    let disk = Arc::<SimMedia>::default();
    let mut run = with_jobs(Driver::open_on(disk.clone(), small_options(None)).unwrap(), false);
    let has_stalled = AtomicBool::new(false);
    let stall_once = move || {
        if !has_stalled.swap(true, Ordering::Relaxed) {
            std::thread::sleep(STALL);
        }
    };
    disk.set_interlude(WAL_AT + WAL_BYTES, Some(Arc::new(stall_once)));

    run.submit(rejection(), false);
    run.submit(reading(), false);
    run.store.close().unwrap();

    let mut run = Driver::open_on(disk, small_options(None)).unwrap();
    assert!(has_rejection(&mut run));
    assert_eq!(run.read_all(READINGS, 1).len(), 1);
}
