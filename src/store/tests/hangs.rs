//! A second disk that hangs and reports no error.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tidegate_model::storage::*;

use super::backlogs::{IMAGES, ORDERS, fill, numbers_of, problems, why};
use super::support::*;
use crate::backlogs::{BacklogLocation, BacklogOptions, MediaInitializer, TimedDisk, TimedFile};
use crate::media::simulated::SimMedia;
use crate::{Media, StoreError, UnavailableReason};

/// Longer than a busy machine holds up a thread.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// A simulated card behind calls with a time limit.
#[derive(Debug)]
struct Card {
    place: SimPlace,
    disk: Arc<TimedDisk>,
}

impl Card {
    fn timed(&self, file: Arc<dyn Media>) -> Result<Arc<dyn Media>, StoreError> {
        Ok(TimedFile::around(file, &self.disk.calls().map_err(StoreError::io("reach the card"))?))
    }

    /// Its write with this number does not return until the sender is dropped.
    fn hang_at(&self, write: u64) -> SyncSender<()> {
        let (ends, end) = sync_channel(1);
        let end = Mutex::new(end);
        let writes = AtomicU64::new(0);
        let hang = move || {
            if writes.fetch_add(1, Ordering::Relaxed) == write {
                end.lock().unwrap().recv().unwrap_err();
            }
        };
        self.place.0.set_interlude(0, Some(Arc::new(hang)));
        ends
    }
}

impl BacklogLocation for Card {
    fn path(&self) -> PathBuf {
        self.place.path()
    }

    fn find(&self) -> Result<Option<Arc<dyn Media>>, StoreError> {
        self.place.find()?.map(|file| self.timed(file)).transpose()
    }

    fn make(&self, fill: MediaInitializer<'_>) -> Result<Arc<dyn Media>, StoreError> {
        self.timed(self.place.make(fill)?)
    }

    fn replace(&self, _: MediaInitializer<'_>) -> Result<PathBuf, StoreError> {
        panic!("a card that hangs is not damaged")
    }

    fn is_elsewhere(&self) -> bool {
        true
    }

    fn hangs(&self) -> bool {
        self.disk.hangs()
    }
}

fn start(own: &Arc<SimMedia>, card: &Arc<Card>) -> Driver {
    let mut options = options("simulated".as_ref());
    options.wal_bytes = 256 << 10;
    options.backlogs =
        vec![BacklogOptions { name: "card".into(), place: card.clone(), disk_bytes_max: None }];
    let mut run = Driver::open_on(own.clone(), options).unwrap();
    if run.recovered.queues.is_empty() {
        run.commit([IMAGES, ORDERS].map(|queue| Op::CreateQueue { queue: QueueId(queue) }).into());
    }
    run.commit(vec![Op::Place { queue: QueueId(IMAGES), backlog: 0 }]);
    run
}

fn take_up(run: &Driver) {
    let until = Instant::now() + Duration::from_secs(60);
    while let Some(why) = why(run) {
        assert!(Instant::now() < until, "the card is not taken up: {why}");
        run.store.poll_backlogs_at_once();
    }
}

/// The card hangs at its write with this number. Every other time the store starts anew meanwhile.
fn hang_and_return(write: u64) {
    let own = Arc::new(SimMedia::default());
    let card = Arc::new(Card { place: SimPlace(Arc::default()), disk: TimedDisk::new(WAIT_MAX) });
    let mut run = start(&own, &card);
    fill(&mut run, 1..501);
    let ends = card.hang_at(write);
    // Many times what the WAL holds.
    fill(&mut run, 501..2501);
    assert_eq!(why(&run), Some(UnavailableReason::Hangs), "write {write}");
    assert_eq!(numbers_of(&mut run, ORDERS), Vec::from_iter(1..2501), "write {write}");
    assert!(run.page(IMAGES, 1, 1000).is_unavailable, "write {write}");
    if write.is_multiple_of(2) {
        run.store.close().unwrap();
        run = start(&own, &card);
        assert_eq!(why(&run), Some(UnavailableReason::Hangs), "write {write}: at a start too");
    }
    drop(ends);
    take_up(&run);
    fill(&mut run, 2501..3001);
    let numbers = numbers_of(&mut run, IMAGES);
    assert_eq!(why(&run), None, "write {write}: the card has timed out again");
    assert_eq!(numbers, Vec::from_iter(1..3001), "write {write}");
    assert_eq!(problems(&run), Vec::<String>::new(), "write {write}");
}

#[test]
#[ignore = "slow"]
fn everything_else_goes_on_at_whichever_write_the_card_hangs_and_nothing_is_lost() {
    const WRITES: u64 = 16;
    std::thread::scope(|scope| {
        for write in 0..WRITES {
            scope.spawn(move || hang_and_return(write));
        }
    });
}
