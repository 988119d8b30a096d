//! An idle store that is short of room reclaims what it can, and then stops writing.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tidegate_model::Wall;
use tidegate_model::storage::*;

use super::support::*;
use crate::StoreOptions;
use crate::backlogs::BacklogOptions;
use crate::simulation::{InlineStore, Sabotage, SimMedia};

/// The queue that fills the file.
const OUTAGE: u32 = 1;
const JOBS: u32 = 2;
const FILE_BYTES: u64 = 8 << 20;
const LEN: usize = 2000;
/// The main file, and a backlog file.
const FILES: [Option<u8>; 2] = [None, Some(0)];

struct Site {
    store: InlineStore,
    /// The disk of the main file.
    media: Arc<SimMedia>,
    options: StoreOptions,
    /// The file of both queues.
    file: Option<u8>,
    room: MessageSpace,
    batches: u64,
    /// The last sequence number of each queue.
    last: [Seq; 3],
}

impl Site {
    fn new(file: Option<u8>) -> Self {
        Self::of_size(file, FILE_BYTES)
    }

    fn of_size(file: Option<u8>, bytes: u64) -> Self {
        let disk_bytes_max = Some(bytes);
        let mut options = StoreOptions { disk_bytes_max, ..options("simulated".as_ref()) };
        if file.is_some() {
            let place = Arc::new(SimPlace(Arc::default()));
            options.backlogs = vec![BacklogOptions { name: "card".into(), place, disk_bytes_max }];
        }
        let media = Arc::<SimMedia>::default();
        InlineStore::create(&media, &options).unwrap();
        let (store, _) = InlineStore::open(media.clone(), &options, Sabotage::default()).unwrap();
        let mut site =
            Self { store, media, options, file, room: MessageSpace::default(), batches: 0, last: [0; 3] };
        for queue in [OUTAGE, JOBS].map(QueueId) {
            site.commit([Op::CreateQueue { queue }]);
            site.commit(file.map(|backlog| Op::Place { queue, backlog }));
        }
        site
    }

    /// A checkpoint that this causes does not run yet.
    fn commit(&mut self, ops: impl IntoIterator<Item = Op>) {
        self.batches += 1;
        let ops = ops.into_iter().collect();
        self.store.submit(Batch { id: BatchId(self.batches), ops, urgent: true, wall: Wall(1), memory: 0 });
        self.store.turn(true);
        assert!(!self.store.has_work());
    }

    /// Sets 100 retained values, each to the length that is given for its number.
    fn retain(&mut self, length: impl Fn(u8) -> usize) {
        let space = RowSpace::Retained;
        self.commit((0..100).map(|n| Op::Put { space, key: [n].into(), value: vec![n; length(n)].into() }));
    }

    fn restart(self) -> Self {
        assert!(self.store.close().unwrap());
        let (store, _) = InlineStore::open(self.media.clone(), &self.options, Sabotage::default()).unwrap();
        Self { store, ..self }
    }

    fn add_ten(&mut self, queue: u32) {
        let last = self.last[queue as usize];
        self.last[queue as usize] += 10;
        self.commit((last + 1..=last + 10).map(|seq| enqueue(queue, seq, noise(seq, LEN))));
    }

    fn finish_checkpoint(&mut self) {
        self.store.run_checkpoint(None);
        let mut events = Vec::new();
        self.store.poll_events(&mut events);
        for event in events {
            match event {
                StoreEvent::Room(file, Some(room)) if file == self.file => self.room = room,
                StoreEvent::Failed(why) => panic!("{why}"),
                _ => {}
            }
        }
    }

    fn segments_removed(&self) -> u64 {
        self.store.counters().segments_removed.load(Ordering::Relaxed)
    }

    fn fill_to(&mut self, percent: u8) {
        self.finish_checkpoint();
        while self.room.percent() < percent {
            self.add_ten(OUTAGE);
            self.finish_checkpoint();
        }
    }

    /// Leaves the store idle until it starts no more checkpoints, and returns how many it has made.
    fn rest(&mut self) -> usize {
        for checkpoints in 0..8 {
            self.finish_checkpoint();
            self.store.check_disk();
            self.store.idle();
            if !self.store.is_checkpointing() {
                assert!(self.room.percent() > 75, "the file is still short of room: {:?}", self.room);
                return checkpoints;
            }
        }
        panic!("the store keeps writing");
    }
}

fn done(queue: u32, first: Seq, count: u64) -> Op {
    settle(queue, first, count, count * u64::from(noise(0, LEN).size()))
}

#[test]
fn an_idle_store_makes_no_checkpoints_however_full_it_is() {
    for file in FILES {
        let mut site = Site::new(file);
        for percent in [85, 100] {
            site.fill_to(percent);
            assert_eq!(site.rest(), 0, "{file:?} at {percent} %");
            site.add_ten(JOBS);
            site.commit([done(JOBS, site.last[JOBS as usize] - 9, 10)]);
            assert_eq!(site.rest(), 0, "these jobs have never reached the cold tier");
        }
    }
}

#[test]
#[ignore = "slow"]
fn runs_that_grow_behind_a_selector_are_repacked_although_a_sweep_came_first() {
    for file in FILES {
        let mut site = Site::new(file);
        site.fill_to(99);
        let tens = || (0..30).map(|n| 10 * n);
        site.commit(tens().map(|at| done(OUTAGE, at + 2, 1)));
        site.rest();
        let before = site.room.used;
        site.commit(tens().map(|at| done(OUTAGE, at + 3, 8)));
        assert!(site.store.is_checkpointing(), "a sweep, which finds no segment to remove");
        site.rest();
        assert!(site.room.used + 200 * LEN as u64 <= before, "{file:?}: {:?} after {before}", site.room);
    }
}

#[test]
fn jobs_that_trickle_past_a_backlog_do_not_keep_the_repacking_going() {
    let mut site = Site::new(None);
    site.fill_to(85);
    site.commit([done(OUTAGE, 2, 1)]);
    for round in 0..4 {
        site.add_ten(OUTAGE);
        site.commit([done(OUTAGE, site.last[OUTAGE as usize] - 9, 10)]);
        site.finish_checkpoint();
        site.store.idle();
        assert_eq!(site.store.is_checkpointing(), round == 0, "round {round}");
        site.finish_checkpoint();
    }
}

#[test]
fn messages_that_are_settled_while_a_checkpoint_moves_them_give_their_room_back() {
    for file in FILES {
        let mut site = Site::new(file);
        site.fill_to(85);
        // Jobs that are done at once push the other queue's messages out of the WAL.
        for round in 0..40 {
            site.add_ten(JOBS);
            site.commit([done(JOBS, 10 * round + 1, 10)]);
            site.finish_checkpoint();
        }
        site.rest();
        let before = site.segments_removed();
        site.commit((401..=550).map(|seq| enqueue(JOBS, seq, noise(seq, LEN))));
        site.finish_checkpoint();
        site.commit((551..=650).map(|seq| enqueue(JOBS, seq, noise(seq, LEN))));
        assert!(site.store.is_checkpointing());
        site.commit([done(JOBS, 401, 250)]);
        assert_eq!(site.rest(), 2, "one removes the segments, and the next lists their pages as free");
        assert!(site.segments_removed() > before, "{file:?}");
    }
}

#[test]
fn deleted_retained_values_give_their_room_back() {
    let mut site = Site::new(None);
    let space = RowSpace::Retained;
    site.retain(|_| LEN);
    site.fill_to(100);
    site.rest();
    let before = site.room.used;
    site.commit((0..100).map(|n| Op::Delete { space, key: [n].into() }));
    site.rest();
    assert!(site.room.used + 50 * LEN as u64 <= before, "{:?} after {before}", site.room);
}

#[test]
fn retained_values_that_much_shorter_ones_replace_give_their_room_back() {
    for restarts in [false, true] {
        let mut site = Site::new(None);
        site.retain(|_| LEN);
        site.fill_to(100);
        if restarts {
            site = site.restart();
        }
        site.rest();

        let before = site.room.used;
        site.retain(|_| 10);
        site.rest();
        assert!(site.room.used + 50 * LEN as u64 <= before, "{restarts}: {:?} after {before}", site.room);
    }
}

#[test]
fn retained_values_that_only_keep_changing_cause_no_checkpoints() {
    let mut site = Site::new(None);
    let long_and_short = |round: u8| move |n: u8| if (n + round).is_multiple_of(2) { LEN } else { 10 };
    site.retain(long_and_short(0));
    site.fill_to(85);
    site.rest();
    for round in 1..4 {
        site.retain(long_and_short(round));
        assert_eq!(site.rest(), 0, "round {round}");
    }
}

#[test]
fn the_segments_of_a_small_deleted_queue_are_removed() {
    for file in FILES {
        let mut site = Site::new(file);
        site.add_ten(JOBS);
        site.fill_to(85);
        site.rest();
        let before = site.segments_removed();
        site.commit([Op::DeleteQueue { queue: QueueId(JOBS) }]);
        assert!(!site.store.is_checkpointing(), "too small for a sweep of its own");
        site.rest();
        assert!(site.segments_removed() > before, "{file:?}");
    }
}

#[test]
#[ignore = "slow"]
fn repacking_goes_on_beyond_the_bound_of_one_checkpoint() {
    // 600 segments, of which one checkpoint takes 512.
    const THINNED: u64 = 19_200;
    let mut site = Site::of_size(None, 160 << 20);
    site.fill_to(99);
    site.rest();
    site.commit((0..THINNED).step_by(16).map(|at| done(OUTAGE, at + 2, 11)));
    site.rest();
    let repacked = site.store.counters().segments_packed.load(Ordering::Relaxed);
    assert!(repacked >= 590, "{repacked} segments");
}

#[test]
fn repacking_that_has_found_the_disk_full_is_tried_again() {
    let mut site = Site::new(None);
    site.fill_to(90);
    site.rest();
    let before = site.room.used;
    site.commit((0..30).map(|n| done(OUTAGE, 10 * n + 2, 9)));
    site.finish_checkpoint();
    site.store.idle();
    assert!(site.store.is_checkpointing());
    site.media.fill_up();
    site.finish_checkpoint();
    assert_eq!(site.store.counters().segments_packed.load(Ordering::Relaxed), 0);
    site.media.set_capacity(None);
    site.rest();
    assert!(site.room.used + 135 * LEN as u64 <= before, "{:?} after {before}", site.room);
}
