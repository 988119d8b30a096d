//! Pages on which everything hangs, and cannot be read: their second copies take their place, and never an
//! older state.

use std::sync::Arc;

use redb::StorageBackend;
use tidegate_model::storage::*;

use super::support::*;
use crate::cold::database::pages::tests::pages_of;
use crate::cold::database::{DatabaseRegion, OffsetBackend};
use crate::media::layout::{BLOCK_BYTES, HEADER_COPY_AT, Superblock};
use crate::media::simulated::SimMedia;
use crate::media::space::FileSpace as Room;
use crate::{Media, Store, StoreError, StoreOptions};

const QUEUES: u32 = 500;
const VITAL: [&str; 4] = ["list of tables", "meta", "queue", "row"];

fn options() -> StoreOptions {
    super::support::options("simulated".as_ref())
}

/// Bytes of a row's value.
const LEN: usize = 60;

fn put(space: RowSpace, n: u32, text: &str, len: usize) -> Op {
    let key = [&n.to_be_bytes()[..], text.as_bytes()].concat();
    Op::Put { space, key: key.into(), value: noise(n.into(), len).payload().into() }
}

fn open(media: &Arc<SimMedia>) -> Driver {
    Driver::open_on(media.clone(), options()).unwrap()
}

/// So many queues and sessions that their rows take many pages, each queue with a message.
fn filled(len: usize) -> Arc<SimMedia> {
    let media = Arc::new(SimMedia::default());
    let mut run = open(&media);
    for n in 1..=QUEUES {
        let mut ops = vec![Op::CreateQueue { queue: QueueId(n) }, enqueue(n, 1, numbered(n.into(), 20))];
        ops.push(put(RowSpace::Session, n, "client", len));
        ops.push(put(RowSpace::Subscription, n, "plant/+/temperature", len));
        ops.push(put(RowSpace::Retained, n, "plant/7/temperature", len));
        ops.push(put(RowSpace::NamedQueue, n, "orders", len));
        run.submit(ops, n == QUEUES);
    }
    run.store.close().unwrap();
    media
}

/// Where some vital pages of the database begin, each with its kind.
fn vital_pages(media: &SimMedia) -> Vec<(String, u64)> {
    let base = Superblock::read(media).unwrap().cold_at();
    let whole: Arc<dyn Media> = Arc::new(SimMedia::from_image(media.image()));
    let is_vital = |kind: &str| kind.split_once(", ").is_some_and(|(table, _)| VITAL.contains(&table));
    let mut pages = pages_of(&whole, base);
    pages.retain(|(kind, _)| is_vital(kind));
    pages.sort();
    let is_chosen = |n: usize| n.is_multiple_of(4) || pages[n - 1].0 != pages[n].0;
    (0..pages.len()).filter(|n| is_chosen(*n)).map(|n| pages[n].clone()).collect()
}

/// Bytes that went to spare pages, by a run's counters: each sync for the sake of the first page wrote two
/// pages, and the superblock was written once.
fn spared(stats: &[(&str, u64)]) -> u64 {
    let of = |name: &str| stats.iter().find(|(counter, _)| *counter == name).unwrap().1;
    of("header_bytes") + BLOCK_BYTES - of("header_syncs") * 2 * BLOCK_BYTES
}

fn rescue(damaged: SimMedia) -> Result<Driver, StoreError> {
    let target = Arc::new(SimMedia::default());
    Driver::open_with(|notify| Store::open_salvaged_on(Arc::new(damaged), target, options(), notify))
}

/// Rows that messages need.
fn needed(recovered: &RecoveredState) -> Vec<Row> {
    recovered.rows.iter().filter(|row| row.0 != RowSpace::Retained).cloned().collect()
}

#[test]
#[ignore = "slow"]
fn no_page_costs_queues_or_sessions_though_their_rows_take_many() {
    let media = filled(LEN);
    // Some of them change, so copies of several ages lie beside each other.
    for round in 0..4u32 {
        let mut run = open(&media);
        let n = 1 + round * 120;
        run.commit(vec![enqueue(n, 2, numbered(2, 20)), put(RowSpace::Session, n, "client-2", LEN)]);
        let tools = run.store.tools();
        run.store.close().unwrap();
        let spared = spared(&tools.stats());
        eprintln!("{spared} bytes went to spare pages");
        assert!(spared <= 4 * BLOCK_BYTES, "{spared} bytes for two rows that changed");
    }
    let mut run = open(&media);
    let queues = run.recovered.queues.clone();
    let rows = needed(&run.recovered);
    run.commit(vec![]);
    drop(run);
    let pages = vital_pages(&media);
    assert!(pages.len() > 15, "{} pages", pages.len());
    for (kind, at) in pages {
        let damaged = SimMedia::from_image(media.image());
        damaged.make_unreadable(at);
        let run = rescue(damaged).unwrap_or_else(|error| panic!("{kind}: {error}"));
        assert_eq!(run.recovered.queues, queues, "{kind}");
        assert!(needed(&run.recovered) == rows, "{kind}: some rows are missing");
        // A page of retained messages may be gone.
        assert!(run.recovered.rows.len() + 60 > rows.len() + QUEUES as usize, "{kind}");
    }
}

#[test]
#[ignore = "slow"]
fn queues_keep_their_copies_where_there_is_no_room_for_those_of_all_sessions() {
    let media = filled(10 * LEN);
    // All of them change at once.
    let mut run = open(&media);
    run.commit((1..=QUEUES).map(|n| enqueue(n, 2, numbered(2, 20))).collect());
    run.store.close().unwrap();
    let queues = open(&media).recovered.queues.clone();
    let mut costly = 0;
    for (kind, at) in vital_pages(&media).into_iter().filter(|(kind, _)| kind != "row, root") {
        let is_row = kind.starts_with("row");
        if is_row && costly > 0 {
            continue;
        }
        let damaged = SimMedia::from_image(media.image());
        damaged.make_unreadable(at);
        let run = rescue(damaged).unwrap_or_else(|error| panic!("{kind}: {error}"));
        assert_eq!(run.recovered.queues, queues, "{kind}");
        let lost = 4 * QUEUES as usize - run.recovered.rows.len();
        assert!(lost == 0 || is_row && lost < 10, "{kind}: {lost} rows");
        costly += lost;
    }
    assert!(costly > 0, "there was room for all");
}

#[test]
#[ignore = "slow"]
fn a_copy_that_is_out_of_date_never_takes_the_place_of_a_page() {
    let media = filled(LEN);
    let old = media.image();
    let mut run = open(&media);
    // Each page of queues' rows changes.
    let mut ops = vec![settle(1, 1, 1, u64::from(numbered(1, 20).size()))];
    ops.extend((2..QUEUES).step_by(40).map(|queue| enqueue(queue, 2, numbered(2, 20))));
    run.commit(ops);
    run.store.close().unwrap();
    let layout = Superblock::read(&*media).unwrap();
    let mut refused = 0;
    for (kind, at) in vital_pages(&media) {
        let mut image = media.image();
        // An older program writes no copies of these pages, and leaves some of them behind.
        let trailers = HEADER_COPY_AT.map(|at| at + BLOCK_BYTES + 24..at + 2 * BLOCK_BYTES);
        for range in trailers.into_iter().chain([layout.spare_pages()]) {
            let range = range.start as usize..range.end as usize;
            image[range.clone()].copy_from_slice(&old[range]);
        }
        let damaged = SimMedia::from_image(image);
        damaged.make_unreadable(at);
        match rescue(damaged) {
            // The page is as it was then.
            Ok(run) => {
                let messages = |queue: usize| run.recovered.queues[queue - 1].messages;
                assert_eq!((messages(1), messages(2), messages(3)), (0, 2, 1), "{kind}");
            }
            Err(_) => refused += 1,
        }
    }
    assert!(refused >= 3, "{refused} pages had changed");
}

#[test]
#[ignore = "slow"]
fn copies_stay_while_their_pages_cannot_be_read_and_the_database_is_in_use() {
    let media = filled(LEN);
    let queues = open(&media).recovered.queues.clone();
    let layout = Superblock::read(&*media).unwrap();
    let pages = vital_pages(&media);
    for (kind, at) in pages.iter().step_by(pages.len() / 12) {
        let damaged: Arc<SimMedia> = Arc::new(SimMedia::from_image(media.image()));
        damaged.make_unreadable(*at);
        let whole: Arc<dyn Media> = damaged.clone();
        let room = Room::new(whole.clone(), &layout, None, 0);
        let region =
            DatabaseRegion::new(whole, layout.cold_at(), room, Arc::default(), Default::default()).unwrap();
        let backend = OffsetBackend(Arc::new(region));
        // Each of these writes is preceded by new copies.
        for _ in 0..5 {
            let mut flags = [0];
            backend.read(9, &mut flags).unwrap();
            backend.write(9, &[flags[0] ^ 2]).unwrap();
        }
        let target = Arc::new(SimMedia::default());
        let open = |notify| Store::open_salvaged_on(damaged.clone(), target.clone(), options(), notify);
        let run = Driver::open_with(open).unwrap_or_else(|error| panic!("{kind}: {error}"));
        assert_eq!(run.recovered.queues, queues, "{kind}");
    }
}
