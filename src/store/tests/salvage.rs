//! Sectors that cannot be read: what lies beside them is kept, and what is lost is counted.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use redb::ReadableTable;
use tidegate_model::Random;
use tidegate_model::storage::*;

use super::support::*;
use crate::cold::database::pages::tests::pages_of;
use crate::cold::segment::segment_key;
use crate::cold::{QUEUE, SEGMENT, begin_write, create, decode_queue};
use crate::engine::recover;
use crate::media::layout::{BLOCK_BYTES, Superblock, WAL_AT};
use crate::media::simulated::SimMedia;
use crate::{Media, Store, StoreOptions};

const TOTAL: u64 = 1500;
const LEN: usize = 900;
const LARGE: usize = 100_000;
const WAL: u64 = 256 << 10;

pub(super) fn small(path: &std::path::Path) -> StoreOptions {
    let mut options = options(path);
    options.wal_bytes = WAL;
    options.queue_bytes_max = 64 << 10;
    options
}

/// Two queues with the same messages, a third one with its own and a large one; the last tenth is in the WAL
/// only.
pub(super) fn filled() -> SimMedia {
    let media = Arc::new(SimMedia::default());
    let options = small("simulated".as_ref());
    let mut run = Driver::open_on(media.clone(), options.clone()).unwrap();
    run.commit((1..=3).map(|queue| Op::CreateQueue { queue: QueueId(queue) }).collect());
    run.commit(vec![Op::Put { space: RowSpace::Session, key: (*b"k").into(), value: (*b"v").into() }]);
    for seq in 1..=TOTAL {
        let mut op = enqueue(1, seq, noise(seq, LEN));
        if let Op::Enqueue { targets, .. } = &mut op {
            targets.push(EnqueueTarget { queue: QueueId(2), ..targets[0].clone() });
        }
        let own = enqueue(3, seq, noise(seq, if seq == 700 { LARGE } else { LEN }));
        let batch = run.submit(vec![op, own], seq % 50 == 0);
        if seq == TOTAL / 10 * 9 {
            // Closing waits only a limited time for batches.
            run.wait_durable(batch);
            run.store.close().unwrap();
            run = Driver::open_on(media.clone(), options.clone()).unwrap();
        }
    }
    let size = u64::from(noise(1, LEN).size());
    run.commit(vec![settle(1, 1, 100, 100 * size), settle(1, 300, 10, 10 * size)]);
    drop(run);
    SimMedia::from_image(media.image())
}

/// What the queues hold by their counters, after what is there was found to be whole.
pub(super) fn check(run: &mut Driver) -> u64 {
    assert_eq!(run.recovered.rows.len(), 1);
    let mut sum = 0;
    for state in run.recovered.queues.clone() {
        let found = run.read_all(state.queue.0, 1);
        assert_eq!((found.len() as u64, state.tail), (state.messages, TOTAL + 1), "{state:?}");
        for entry in &found {
            let len = if state.queue.0 == 3 && entry.seq == 700 { LARGE } else { LEN };
            assert_eq!(entry.message.payload(), noise(entry.seq, len).payload());
        }
        assert!(found.windows(2).all(|pair| pair[0].seq < pair[1].seq));
        sum += state.messages;
        // The queue goes on, and can be emptied.
        let own = |seq| noise(seq, LEN);
        run.commit(vec![enqueue(state.queue.0, TOTAL + 1, own(TOTAL + 1))]);
        let ops =
            found.iter().map(|entry| settle(state.queue.0, entry.seq, 1, u64::from(entry.message.size())));
        run.commit(ops.collect());
        assert_eq!(run.read_all(state.queue.0, 1).len(), 1);
    }
    sum
}

/// Where each page of the file begins outside of its WAL, by kind.
pub fn pages_by_kind(whole: &SimMedia) -> BTreeMap<String, Vec<u64>> {
    let layout = Superblock::read(whole).unwrap();
    let mut all: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    all.insert("superblock".into(), vec![0, BLOCK_BYTES]);
    all.insert("copies of the first page".into(), (2..6).map(|block| block * BLOCK_BYTES).collect());
    all.insert("first page".into(), vec![layout.cold_at()]);
    let media: Arc<dyn Media> = Arc::new(SimMedia::from_image(whole.image()));
    for (kind, at) in pages_of(&media, layout.cold_at()) {
        all.entry(kind).or_default().push(at);
    }
    all
}

/// Some sectors of every kind that the file has, outside of its WAL.
fn sectors(whole: &SimMedia) -> BTreeMap<String, Vec<u64>> {
    let mut all = pages_by_kind(whole);
    for places in all.values_mut().filter(|places| places.len() > 4) {
        *places = [0, places.len() / 2, places.len() - 1].map(|at| places[at]).into();
    }
    all
}

/// What is left of the messages if one sector cannot be read.
fn left_without(whole: &SimMedia, sector: u64) -> u64 {
    let damaged = Arc::new(SimMedia::from_image(whole.image()));
    damaged.make_unreadable(sector);
    // The program tries this first, and may have written to the file before it meets the sector.
    drop(Driver::open_on(damaged.clone(), small("simulated".as_ref())));
    let target = Arc::new(SimMedia::default());
    let open = |notify| Store::open_salvaged_on(damaged, target.clone(), small("simulated".as_ref()), notify);
    let mut run = Driver::open_with(open).unwrap_or_else(|error| panic!("sector {sector}: {error}"));
    assert_eq!(run.recovered.queues.len(), 3, "sector {sector}");
    let left = check(&mut run);
    run.store.close().unwrap();
    let run = Driver::open_on(target, small("simulated".as_ref())).unwrap();
    assert_eq!(run.store.tools().verify().unwrap().problems, Vec::<String>::new(), "sector {sector}");
    left
}

#[test]
#[ignore = "slow"]
fn a_sector_that_cannot_be_read_costs_what_it_held_and_no_more() {
    let whole = filled();
    let all = 3 * TOTAL - 110;
    let mut costly = 0;
    for (kind, sectors) in sectors(&whole) {
        for sector in sectors {
            let left = left_without(&whole, sector);
            eprintln!("{kind}: {left} of {all}");
            // Only these two hold messages. A page may hold those of two queues.
            let may_cost = if ["body, leaf", "segment, leaf"].contains(&&*kind) { 400 } else { 0 };
            assert!(left + may_cost >= all, "{kind}, sector {sector}: {left} of {all} are left");
            if left < all {
                costly += 1;
            }
        }
    }
    assert!(costly > 0, "no sector held anything");
}

#[test]
#[ignore = "slow"]
fn segments_of_another_commit_add_no_message_that_only_counts() {
    let options = || small("simulated".as_ref());
    let damaged: Arc<dyn Media> = Arc::new(filled());
    let cold = create::open_for_copy(&damaged, &options().settings()).unwrap();
    {
        let access = cold.access().unwrap();
        let tx = begin_write(&access).unwrap();
        let tail = decode_queue(tx.open_table(QUEUE).unwrap().get(3).unwrap().unwrap().value()).unwrap().tail;
        let mut segments = tx.open_table(SEGMENT).unwrap();
        let value = segments.get(&segment_key(QueueId(3), 1)).unwrap().unwrap().value().to_vec();
        // One overlaps the first segment, and one has numbers that the checkpoint has not reached.
        for first in [2, tail] {
            assert!(segments.insert(&segment_key(QueueId(3), first), &value[..]).unwrap().is_none());
        }
        drop(segments);
        tx.commit().unwrap();
    }
    cold.close().unwrap();
    let target = Arc::new(SimMedia::default());
    let open = |notify| Store::open_salvaged_on(damaged, target.clone(), options(), notify);
    let mut run = Driver::open_with(open).unwrap();
    assert_eq!(check(&mut run), 3 * TOTAL - 110);
    run.store.close().unwrap();
    let run = Driver::open_on(target, options()).unwrap();
    assert_eq!(run.store.tools().verify().unwrap().problems, Vec::<String>::new());
}

#[test]
#[ignore = "slow"]
fn after_a_sector_of_the_wal_that_cannot_be_read_the_records_behind_it_are_there() {
    let whole = filled();
    let layout = Superblock::read(&whole).unwrap();
    let mut random = Random(5);
    for _ in 0..6 {
        let sector = 32768 + random.below((layout.ballast_at() - 32768) / BLOCK_BYTES) * BLOCK_BYTES;
        let damaged = SimMedia::from_image(whole.image());
        damaged.make_unreadable(sector);
        let open = |notify| {
            let target = Arc::new(SimMedia::default());
            Store::open_salvaged_on(Arc::new(damaged), target, small("simulated".as_ref()), notify)
        };
        let run = Driver::open_with(open).unwrap();
        assert!(run.recovered.queues.iter().all(|queue| queue.tail > TOTAL / 10 * 9), "sector {sector}");
        let waiting: u64 = run.recovered.queues.iter().map(|queue| queue.messages).sum();
        // A record has 50 messages for each of three queues at most.
        assert!(waiting + 150 >= 3 * TOTAL - 110, "sector {sector}: {waiting}");
    }
}

#[test]
fn a_damaged_record_of_the_wal_is_told_if_others_follow_it() {
    let media = Arc::new(SimMedia::default());
    let mut run = Driver::open_on(media.clone(), small("simulated".as_ref())).unwrap();
    // A block each, from the beginning of the WAL on.
    run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
    for seq in 1..=10 {
        run.commit(vec![enqueue(1, seq, noise(seq, 100))]);
    }
    drop(run);
    let found = |damaged: Option<u64>| {
        let media = SimMedia::from_image(media.image());
        let write = |record: u64| media.write_at(WAL_AT + record * BLOCK_BYTES + 50, &[0x5a; 9]);
        damaged.map(write).transpose().unwrap();
        let settings = small("simulated".as_ref()).settings();
        let opened = recover::open(Arc::new(media), &settings, Arc::new(|| {})).unwrap();
        (opened.recovered.queues[0].messages, opened.new_loss.map(|loss| loss.messages))
    };
    assert_eq!(found(None), (10, None));
    assert_eq!(found(Some(5)), (9, Some(1)));
    assert_eq!(found(Some(10)), (9, None), "so a power cut leaves a record that nobody has heard of");
}

#[test]
fn a_store_that_could_not_be_read_while_in_use_is_salvaged_at_the_next_start() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("tidegate.db");
    let mut run = Driver::open(small(&path)).unwrap();
    run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
    for seq in 1..=600 {
        run.submit(vec![enqueue(1, seq, noise(seq, LEN))], seq % 50 == 0);
    }
    run.store.close().unwrap();
    let note = folder.path().join("tidegate.db.unreadable");
    std::fs::write(&note, "").unwrap();
    let mut run = Driver::open(small(&path)).unwrap();
    assert!(run.recovered.renamed_file.as_ref().is_some_and(|path| path.exists()));
    assert_eq!(run.read_all(1, 1).len(), 600);
    assert!(!note.exists());
    run.store.close().unwrap();
    assert_eq!(Driver::open(small(&path)).unwrap().recovered.renamed_file, None);
}

/// How a run meets a page that holds something else.
#[derive(Clone, Copy, Debug)]
enum Meets {
    Reader,
    Checkpoint,
}

#[test]
fn a_corrupt_page_ends_the_run_and_the_next_one_has_everything() {
    for meets in [Meets::Reader, Meets::Checkpoint] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tidegate.db");
        let options = StoreOptions { cache_bytes: 4096, ..small(&path) };
        let mut run = Driver::open(options.clone()).unwrap();
        run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
        for seq in 1..=600 {
            run.submit(vec![enqueue(1, seq, noise(seq, LEN))], seq % 50 == 0);
        }
        run.store.close().unwrap();
        let mut run = Driver::open(options.clone()).unwrap();
        let media: Arc<dyn Media> = Arc::new(SimMedia::from_image(std::fs::read(&path).unwrap()));
        let pages = pages_of(&media, Superblock::read(&*media).unwrap().cold_at());
        let index = pages.iter().find(|(kind, _)| kind == "segment_index, leaf").unwrap();
        let file = std::fs::File::options().write(true).open(&path).unwrap();
        file.write_all_at(&[0; BLOCK_BYTES as usize], index.1).unwrap();
        match meets {
            Meets::Reader => {
                let queue = QueueId(1);
                let bytes_max = 1000;
                let messages_max = 10;
                let request = PageRequest {
                    queue,
                    from: 300,
                    bytes_max,
                    messages_max,
                    skip_condition: None,
                    is_browse: false,
                };
                run.store.load(request);
                run.wait_failed();
                drop(run);
            }
            Meets::Checkpoint => {
                run.commit(vec![settle(1, 1, 200, 200 * u64::from(noise(1, LEN).size()))]);
                assert!(run.store.close().is_err());
            }
        }
        let mut run = Driver::open(options).unwrap();
        assert!(run.recovered.renamed_file.is_some(), "{meets:?}");
        let left = if matches!(meets, Meets::Reader) { 600 } else { 400 };
        assert_eq!(run.read_all(1, 1).len(), left, "{meets:?}");
        assert_eq!(run.store.tools().verify().unwrap().problems, Vec::<String>::new());
    }
}

/// All messages of the image, which opens without a loss.
fn messages_of_sound(media: SimMedia) -> u64 {
    let mut run = Driver::open_on(Arc::new(media), small("simulated".as_ref())).unwrap();
    assert_eq!(run.store.tools().loss(), None);
    check(&mut run)
}

#[test]
fn either_superblock_alone_admits_the_whole_log() {
    let whole = filled().image();
    let total = messages_of_sound(SimMedia::from_image(whole.clone()));
    for at in [0, BLOCK_BYTES as usize] {
        let mut image = whole.clone();
        image[at..at + 512].fill(0);
        assert_eq!(messages_of_sound(SimMedia::from_image(image)), total);
    }
}

#[test]
#[ignore = "slow"]
fn one_wrong_read_of_a_sound_disk_loses_nothing_at_a_start_or_in_a_recovery() {
    let whole = filled();
    let total = messages_of_sound(SimMedia::from_image(whole.image()));
    let pages = pages_by_kind(&whole).into_values().map(|pages| pages[0]);
    for at in pages.chain((0..4).map(|quarter| WAL_AT + quarter * WAL / 4)) {
        let flaky = || {
            let media = SimMedia::from_image(whole.image());
            media.misread_once(at + 100);
            media
        };
        assert_eq!(messages_of_sound(flaky()), total, "at {at}");
        let options = small("simulated".as_ref());
        let recover = |notify| {
            Store::open_salvaged_on(Arc::new(flaky()), Arc::new(SimMedia::default()), options, notify)
        };
        assert_eq!(check(&mut Driver::open_with(recover).unwrap()), total, "at {at}, in a recovery");
    }
}

/// Destroys the branch page above the chunks, and lets `damage` change the file, given the places of its leaves.
/// Returns the number of messages that a recovery reports as lost.
fn lost_below_a_lost_branch(damage: impl Fn(&mut [u8], &[usize])) -> u64 {
    let whole = filled();
    let pages = pages_by_kind(&whole);
    let leaves: Vec<usize> = pages["body, leaf"].iter().map(|at| *at as usize).collect();
    let mut image = whole.image();
    image[pages["body, root"][0] as usize..][..512].fill(0);
    damage(&mut image, &leaves);
    let damaged = Arc::new(SimMedia::from_image(image));
    let options = small("simulated".as_ref());
    let recover = |notify| Store::open_salvaged_on(damaged, Arc::new(SimMedia::default()), options, notify);
    let mut run = Driver::open_with(recover).unwrap();
    for state in run.recovered.queues.clone() {
        assert_eq!(run.read_all(state.queue.0, 1).len() as u64, state.messages);
    }
    run.store.tools().loss().unwrap().messages
}

#[test]
fn a_message_below_a_lost_branch_page_that_does_not_decode_is_not_counted() {
    let lost = lost_below_a_lost_branch(|image, leaves| {
        // The timing of checkpoints decides in which leaves a message begins.
        for leaf in leaves {
            image[leaf + 2000..][..2000].fill(0xff);
        }
    });
    assert!(lost > 0);
}

#[test]
fn leaves_that_appear_twice_below_a_lost_branch_page_leave_no_message_that_only_counts() {
    let lost = lost_below_a_lost_branch(|image, leaves| {
        for pair in leaves.chunks_exact(2) {
            image.copy_within(pair[0]..pair[0] + BLOCK_BYTES as usize, pair[1]);
        }
    });
    assert!(lost > 0);
}
