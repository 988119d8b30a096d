//! Compaction by copy, of the main file and of a backlog file, under power cuts and failed renames.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tidegate_model::Random;
use tidegate_model::storage::*;

use super::backlogs::{IMAGES, ORDERS, fill, numbers_of, problems, size};
use super::support::*;
use crate::backlogs::BacklogOptions;
use crate::media::layout::BLOCK_BYTES;
use crate::media::simulated::{PowerCutStyle, SimMedia};

const WAL_BYTES: u64 = 128 << 10;

/// The first message of each queue that is not settled.
const FIRST: Seq = 6;
/// The first message that is only in the WAL.
const FIRST_HOT: Seq = 21;
/// The number behind the last message.
const TAIL: Seq = 31;

/// The rename, the sync of the folder, and the first write and sync of the new file.
const OPERATIONS_OF_SWITCH: u64 = 4;

/// The two files of a store, on one power supply.
struct Files {
    main: Arc<SimMedia>,
    card: Arc<SimMedia>,
}

impl Files {
    fn new(main: SimMedia, card: SimMedia) -> Self {
        card.share_power_of(&main);
        Self { main: Arc::new(main), card: Arc::new(card) }
    }

    /// A closed store with messages in both files.
    fn filled() -> Self {
        let files = Self::new(SimMedia::default(), SimMedia::default());
        let mut run = files.open();
        run.commit([IMAGES, ORDERS].map(|queue| Op::CreateQueue { queue: QueueId(queue) }).into());
        run.commit(vec![Op::Place { queue: QueueId(IMAGES), backlog: 0 }]);
        fill(&mut run, 1..FIRST_HOT);
        run.store.close().unwrap();
        files
    }

    fn open(&self) -> Driver {
        let mut options = options("simulated".as_ref());
        options.wal_bytes = WAL_BYTES;
        options.queue_bytes_max = 64 << 10;
        let place = Arc::new(SimPlace(self.card.clone()));
        options.backlogs = vec![BacklogOptions { name: "card".into(), place, disk_bytes_max: None }];
        Driver::open_on(self.main.clone(), options).unwrap()
    }

    /// Opens a copy of the filled store, whose WAL then gets messages and settlements.
    fn in_use(&self) -> (Self, Driver) {
        let files =
            Self::new(SimMedia::from_image(self.main.image()), SimMedia::from_image(self.card.image()));
        let mut run = files.open();
        run.commit(vec![Op::Place { queue: QueueId(IMAGES), backlog: 0 }]);
        run.commit([IMAGES, ORDERS].map(|queue| settle(queue, 1, FIRST - 1, (FIRST - 1) * size())).into());
        fill(&mut run, FIRST_HOT..TAIL);
        (files, run)
    }

    /// Whichever files a power cut leaves now, they have the messages before `tail`, and take more.
    fn assert_whole_after_power_cut(&self, tail: Seq, seed: u64) {
        println!("seed {seed}");
        let mut random = Random(seed);
        let style = PowerCutStyle { grain: 512, garbage: true };
        let mut cut = |file: &SimMedia| file.after_power_cut(style, &mut || random.number());

        for main in self.main.files_with_name() {
            for card in self.card.files_with_name() {
                let mut run = Self::new(cut(&main), cut(&card)).open();
                assert_eq!([run.tail(IMAGES), run.tail(ORDERS)], [tail; 2]);

                fill(&mut run, tail..tail + 1);
                for queue in [IMAGES, ORDERS] {
                    assert_eq!(numbers_of(&mut run, queue), Vec::from_iter(FIRST..=tail), "queue {queue}");
                }
                assert_eq!(problems(&run), Vec::<String>::new());
                assert!(run.store.tools().loss().is_none());
            }
        }
    }
}

fn cut_power_around_rename(file: fn(&Files) -> &SimMedia) {
    let filled = Files::filled();
    for operation in 1..=OPERATIONS_OF_SWITCH {
        let (files, run) = filled.in_use();
        file(&files).cut_power_from_rename(operation);
        assert!(run.store.tools().compact().is_err() && files.main.is_off());
        drop(run);
        files.assert_whole_after_power_cut(TAIL, operation);
    }
}

#[test]
fn a_power_cut_around_the_rename_of_the_main_file_loses_nothing() {
    cut_power_around_rename(|files| &files.main);
}

#[test]
fn a_power_cut_around_the_rename_of_a_backlog_file_loses_nothing() {
    cut_power_around_rename(|files| &files.card);
}

#[test]
#[ignore = "slow"]
fn a_power_cut_at_any_operation_of_a_compaction_loses_nothing() {
    let filled = Files::filled();
    let mut cuts_in_renames = 0;
    for operation in 1.. {
        let (files, run) = filled.in_use();
        files.main.cut_power_after(operation);
        let compacted = run.store.tools().compact();
        let is_cut = files.main.is_off();
        drop(run);

        files.assert_whole_after_power_cut(TAIL, operation);
        cuts_in_renames += files.main.files_with_name().len() + files.card.files_with_name().len() - 2;
        if !is_cut {
            compacted.unwrap();
            break;
        }
    }
    assert!(cuts_in_renames >= 4, "{cuts_in_renames} cuts in the two operations of two renames");
}

#[test]
fn a_compaction_copies_records_on_both_sides_of_the_end_of_the_wal() {
    let (files, mut run) = Files::filled().in_use();
    let mut tail = TAIL;
    let mut commit_until = |run: &mut Driver, lsn: u64| {
        while run.store.shared().head.load(Ordering::Acquire) < lsn {
            fill(run, tail..tail + 1);
            tail += 1;
        }
    };
    commit_until(&mut run, WAL_BYTES - 2 * BLOCK_BYTES);
    run.store.close().unwrap();

    let mut run = files.open();
    commit_until(&mut run, WAL_BYTES + 2 * BLOCK_BYTES);
    run.store.tools().compact().unwrap();
    assert!(run.store.shared().meta().lsn < WAL_BYTES, "no checkpoint has taken the records");
    drop(run);
    files.assert_whole_after_power_cut(tail, 1);
}

#[test]
fn nothing_is_acknowledged_after_a_failed_rename_of_the_main_file() {
    let (files, mut run) = Files::filled().in_use();
    files.main.fail_folder_sync();
    assert!(run.store.tools().compact().is_err());

    let batch = run.submit(vec![enqueue(ORDERS, TAIL, numbered(TAIL, 10))], true);
    assert!(!run.settles(batch), "the file that has this batch has lost its name");
    drop(run);
    files.assert_whole_after_power_cut(TAIL, 1);
}

#[test]
fn after_a_failed_rename_of_a_backlog_file_its_queues_go_on_in_the_main_file() {
    let (files, mut run) = Files::filled().in_use();
    files.card.fail_folder_sync();
    assert!(run.store.tools().compact().is_err());

    fill(&mut run, TAIL..TAIL + 10);
    run.store.close().unwrap();
    files.assert_whole_after_power_cut(TAIL + 10, 1);
}
