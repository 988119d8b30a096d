//! A sync of a checkpoint reports a full disk, although its pages were written. Whether or not the checkpoint
//! is durable then, everything is stored once.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tidegate_model::Wall;
use tidegate_model::storage::*;

use super::backlogs::{IMAGES, LEN, numbers_of, problems};
use super::support::*;
use crate::StoreOptions;
use crate::backlogs::BacklogOptions;
use crate::simulation::{InlineStore, Sabotage, SimMedia};

struct Site {
    store: InlineStore,
    media: Arc<SimMedia>,
    options: StoreOptions,
    /// The number of the last batch, and of the last message.
    last: u64,
}

impl Site {
    /// A store with a row and a backlog, whose first checkpoint is due.
    fn new(has_card: bool) -> Self {
        let mut options = super::salvage::small("simulated".as_ref());
        let queue = QueueId(IMAGES);
        let row = Op::Put { space: RowSpace::Session, key: (*b"k").into(), value: (*b"v").into() };
        let mut ops = vec![Op::CreateQueue { queue }, row];
        if has_card {
            let place = Arc::new(SimPlace(Arc::default()));
            options.backlogs = vec![BacklogOptions { name: "card".into(), place, disk_bytes_max: None }];
            ops.push(Op::Place { queue, backlog: 0 });
        }

        let media = Arc::<SimMedia>::default();
        InlineStore::create(&media, &options).unwrap();
        let (store, _) = InlineStore::open(media.clone(), &options, Sabotage::default()).unwrap();
        let mut site = Self { store, media, options, last: 0 };
        while !site.store.is_checkpointing() {
            site.add_message(std::mem::take(&mut ops));
        }
        site
    }

    fn add_message(&mut self, mut ops: Vec<Op>) {
        self.last += 1;
        ops.push(enqueue(IMAGES, self.last, noise(self.last, LEN)));
        self.store.submit(Batch { id: BatchId(self.last), ops, urgent: true, wall: Wall(1), memory: 0 });
        self.store.turn(true);
    }

    /// Has the first sync after so many writes of the checkpoint fail. Returns whether that counts as done.
    fn fail_after(&mut self, writes: u32) -> bool {
        self.store.run_checkpoint(Some(writes));
        self.media.drop_unsynced(u64::MAX, true);
        self.store.run_checkpoint(None);

        let counters = self.store.counters();
        assert_eq!(counters.checkpoints_failed.load(Ordering::Relaxed), 1, "after {writes} writes");
        counters.checkpoints.load(Ordering::Relaxed) == 1
    }

    fn assert_goes_on(mut self) {
        self.store.check_disk();
        self.add_message(Vec::new());
        assert!(self.store.close().unwrap());

        let mut run = Driver::open_on(self.media, self.options).unwrap();
        assert_eq!((run.recovered.rows.len(), run.recovered.queues[0].messages), (1, self.last));
        assert_eq!(numbers_of(&mut run, IMAGES), Vec::from_iter(1..=self.last));
        assert_eq!(problems(&run), [""; 0]);
    }
}

#[test]
fn a_checkpoint_that_has_failed_before_its_commit_is_repeated_with_its_rows() {
    for has_card in [false, true] {
        let mut site = Site::new(has_card);
        assert!(!site.fail_after(1), "{has_card}");
        site.assert_goes_on();
    }
}

#[test]
fn a_checkpoint_that_is_durable_despite_its_error_counts_as_done() {
    let mut sound = Site::new(false);
    let mut writes = 0;
    while sound.store.is_checkpointing() {
        sound.store.run_checkpoint(Some(1));
        writes += 1;
    }

    let done = (1..writes).rev().find_map(|writes| {
        let mut site = Site::new(false);
        site.fail_after(writes).then_some(site)
    });
    done.expect("one of the syncs follows the commit's last write").assert_goes_on();
}
