//! A backlog file on a card that fills up, and gets its room back.

use std::sync::Arc;
use std::time::Instant;

use tidegate_model::storage::*;

use super::backlogs::{IMAGES, LEN, ORDERS, fill, numbers_of, problems, size, why};
use super::support::*;
use crate::Media;
use crate::backlogs::BacklogOptions;
use crate::engine::worker::IDLE_AFTER;
use crate::media::layout::{BLOCK_BYTES, Superblock};
use crate::media::simulated::SimMedia;

/// The media of the store and of its backlog file.
#[derive(Default)]
struct Disks {
    own: Arc<SimMedia>,
    card: Arc<SimMedia>,
}

impl Disks {
    fn start(&self) -> Driver {
        let mut options = options("simulated".as_ref());
        options.wal_bytes = 256 << 10;
        let place = Arc::new(SimPlace(self.card.clone()));
        options.backlogs = vec![BacklogOptions { name: "card".into(), place, disk_bytes_max: None }];
        let mut run = Driver::open_on(self.own.clone(), options).unwrap();
        if run.recovered.queues.is_empty() {
            run.commit([IMAGES, ORDERS].map(|queue| Op::CreateQueue { queue: QueueId(queue) }).into());
        }
        run.commit(vec![Op::Place { queue: QueueId(IMAGES), backlog: 0 }]);
        run
    }

    /// Returns the number of the last message.
    fn fill_card(&self, run: &mut Driver) -> Seq {
        self.card.set_capacity(Some(self.card.size().unwrap() + (1 << 20)));
        let mut last = 0;
        while run.backlog_capacity != Some(Capacity::Full) {
            fill(run, last + 1..last + 101);
            last += 100;
            assert!(last < 20_000, "the card is full sooner");
        }
        last
    }

    /// The first `count` checkpoints of `run` find no space on the card.
    fn refuse_checkpoints(&self, run: &Driver, count: u64) {
        let pages_at = Superblock::read(&*self.card).unwrap().cold_at() + BLOCK_BYTES;
        let tools = run.store.tools();
        let card = self.card.clone();
        let refuse = move || {
            if tools.stats().iter().any(|(name, done)| *name == "checkpoints" && *done < count) {
                card.drop_unsynced(pages_at, true);
            }
        };
        self.card.set_interlude(pages_at, Some(Arc::new(refuse)));
    }
}

fn is_full(run: &Driver) -> bool {
    run.store.tools().backlogs()[0].is_full
}

#[test]
fn a_full_file_says_so_and_leaves_the_rest_to_the_store() {
    let disks = Disks::default();
    let mut run = disks.start();
    let mut last = disks.fill_card(&mut run);
    assert_ne!(run.seen_capacity(), Some(Capacity::Full), "the store has room");
    fill(&mut run, last + 1..last + 1001);
    last += 1000;
    assert_eq!(numbers_of(&mut run, IMAGES), Vec::from_iter(1..=last));
    // Its consumer makes room again.
    run.commit(vec![settle(IMAGES, 1, last - 10, (last - 10) * size())]);
    wait_until("the card has room", || !is_full(&run));
    run.store.close().unwrap();
    let mut run = disks.start();
    assert_eq!(numbers_of(&mut run, IMAGES), Vec::from_iter(last - 9..=last));
    assert_eq!((is_full(&run), why(&run)), (false, None));
    assert_eq!(problems(&run), [""; 0]);
}

/// `drain` gets the number of the last message, and empties the card. That refuses so many checkpoints.
fn drain_with_refusals(drain: fn(Seq) -> Op, refusals: u64) {
    let disks = Disks::default();
    let mut run = disks.start();
    let last = disks.fill_card(&mut run);
    run.store.close().unwrap();
    let begun = Instant::now();
    let mut run = disks.start();
    assert!(is_full(&run));
    disks.refuse_checkpoints(&run, refusals);
    run.commit(vec![drain(last)]);
    wait_until("the card has room", || !is_full(&run));
    disks.card.set_interlude(0, None);
    assert!(disks.card.drops() > 0);
    assert!(refusals == 1 || begun.elapsed() >= IDLE_AFTER, "only one attempt follows at once");

    // The card takes the messages of another queue.
    let stored_bytes = run.store.tools().backlogs()[0].stored_bytes;
    run.commit(vec![Op::Place { queue: QueueId(ORDERS), backlog: 0 }]);
    run.commit((last + 1..=last + 50).map(|seq| enqueue(ORDERS, seq, noise(seq, LEN))).collect());
    run.store.close().unwrap();
    let mut run = disks.start();
    assert!(run.store.tools().backlogs()[0].stored_bytes > stored_bytes);
    assert_eq!(numbers_of(&mut run, ORDERS), Vec::from_iter(1..=last + 50));
    assert_eq!(problems(&run), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn a_file_that_had_no_space_to_remove_its_settled_messages_gets_its_room_back_without_a_restart() {
    let drains: [fn(Seq) -> Op; 3] = [
        |last| settle(IMAGES, 1, last, last * size()),
        |last| settle(IMAGES, 2, last - 1, (last - 1) * size()),
        |_| Op::DeleteQueue { queue: QueueId(IMAGES) },
    ];
    std::thread::scope(|scope| {
        for drain in drains {
            for refusals in [1, 2] {
                scope.spawn(move || drain_with_refusals(drain, refusals));
            }
        }
    });
}
