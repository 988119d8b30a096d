//! The bounds of "What each kind of page loses" in `src/store/DURABILITY.md`, row by row. Those of the first
//! page alone are in [`stale`](super::stale), and that of a WAL record is in [`salvage`](super::salvage).

use std::sync::Arc;

use tidegate_model::BrokerConfig;
use tidegate_model::storage::*;

use super::backlogs::problems;
use super::in_place::with_flipped_bits;
use super::salvage::pages_by_kind;
use super::support::*;
use crate::media::simulated::SimMedia;
use crate::{Store, StoreError, StoreOptions};

#[derive(Clone, Copy, Debug)]
enum Recovery {
    Copy,
    InPlace,
}

const BOTH: [Recovery; 2] = [Recovery::Copy, Recovery::InPlace];

/// A stopped store whose `queues` share `count` messages of `len` bytes.
struct Filled {
    media: Arc<SimMedia>,
    queues: u32,
    count: u64,
    len: usize,
}

fn usual() -> StoreOptions {
    StoreOptions { wal_bytes: BrokerConfig::default().wal_bytes, ..options("simulated".as_ref()) }
}

fn stopped_after(options: StoreOptions, ops: &[Op]) -> Arc<SimMedia> {
    let media = Arc::new(SimMedia::default());
    let mut run = Driver::open_on(media.clone(), options).unwrap();
    for batch in ops.chunks(10) {
        run.commit(batch.to_vec());
    }
    run.store.close().unwrap();
    media
}

/// Flips a bit in each of `pages`. Returns the recovered store, and its medium.
fn recover(whole: &SimMedia, pages: &[u64], how: Recovery) -> Result<(Driver, Arc<SimMedia>), StoreError> {
    let damaged = with_flipped_bits(whole, pages);
    let media = match how {
        Recovery::Copy => Arc::default(),
        Recovery::InPlace => damaged.clone(),
    };
    let run = Driver::open_with(|notify| match how {
        Recovery::Copy => Store::open_salvaged_on(damaged, media.clone(), usual(), notify),
        Recovery::InPlace => Store::open_repaired_on(damaged, usual(), notify),
    })?;
    Ok((run, media))
}

impl Filled {
    fn new(queues: u32, count: u64, len: usize) -> Self {
        let ids = || (1..=queues).map(QueueId);
        let mut ops: Vec<Op> = ids().map(|queue| Op::CreateQueue { queue }).collect();
        for seq in 1..=count {
            let targets =
                ids().map(|queue| EnqueueTarget { queue, seq, options: Default::default() }).collect();
            ops.push(Op::Enqueue { message: noise(seq, len), targets });
        }
        Self { media: stopped_after(options("simulated".as_ref()), &ops), queues, count, len }
    }

    /// The middle page of each of these kinds.
    fn pages(&self, kinds: &[&str]) -> Vec<u64> {
        let all = pages_by_kind(&self.media);
        let of_kind = |kind: &&str| all.get(*kind).unwrap_or_else(|| panic!("no {kind} in {:?}", all.keys()));
        kinds.iter().map(of_kind).map(|pages| pages[pages.len() / 2]).collect()
    }

    /// The most that a queue loses with a page of each kind. The report must be exact, and the store live on.
    fn lost(&self, kinds: &[&str], how: Recovery) -> u64 {
        let (mut run, media) = recover(&self.media, &self.pages(kinds), how).unwrap();
        let mut lost = Vec::new();
        for queue in 1..=self.queues {
            let left = run.read_all(queue, 1);
            assert!(left.iter().all(|entry| entry.message.payload() == noise(entry.seq, self.len).payload()));
            run.commit(
                left.iter().map(|entry| settle(queue, entry.seq, 1, entry.message.size().into())).collect(),
            );
            lost.push(self.count - left.len() as u64);
        }
        assert_eq!(run.store.tools().acknowledge_loss().unwrap().unwrap().messages, lost.iter().sum::<u64>());
        run.store.close().unwrap();
        let mut run = Driver::open_on(media, usual()).unwrap();
        run.commit(vec![enqueue(1, self.count + 1, noise(0, self.len))]);
        assert_eq!(run.read_all(1, 1).len(), 1);
        assert_eq!(problems(&run), [""; 0]);
        assert_eq!(run.store.tools().loss(), None);
        run.store.close().unwrap();
        lost.into_iter().max().unwrap()
    }
}

#[test]
#[ignore = "slow"]
fn a_page_with_messages_loses_64_kib_and_a_part_of_a_large_message_loses_that_one() {
    let cases = [
        (Filled::new(1, 1000, 1024), "segment, leaf", 64),
        (Filled::new(2, 1000, 1024), "body, leaf", 64),
        (Filled::new(1, 20, 70_000), "body, leaf", 1),
    ];
    for (store, kind, most) in cases {
        for how in BOTH {
            let lost = store.lost(&[kind], how);
            assert!((1..=most).contains(&lost), "{kind}, {how:?}: {lost}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_page_that_lists_large_or_shared_messages_loses_all_that_it_lists() {
    let large = Filled::new(1, 100, 61_000);
    let shared = Filled::new(2, 6000, 200);
    for how in BOTH {
        assert_eq!(large.lost(&["segment, leaf"], how), 100);
        let lost = shared.lost(&["segment, leaf"], how);
        assert!((1..=2048).contains(&lost), "{how:?}: {lost}");
    }
}

#[test]
#[ignore = "slow"]
fn a_page_of_an_index_or_of_the_bookkeeping_loses_nothing() {
    let store = Filled::new(2, 1000, 1024);
    for table in [
        "segment_index",
        "share",
        "queue",
        "meta",
        "list of tables",
        "redb's list of tables",
        "allocator_state",
    ] {
        for how in BOTH {
            assert_eq!(store.lost(&[&format!("{table}, leaf")], how), 0, "{table}, {how:?}");
        }
    }
}

#[test]
fn a_branch_page_needs_a_copy_and_loses_what_is_below_it_only_with_the_list_of_free_pages() {
    let store = Filled::new(1, 1000, 1024);
    assert!(recover(&store.media, &store.pages(&["segment, root"]), Recovery::InPlace).is_err());
    assert_eq!(store.lost(&["segment, root"], Recovery::Copy), 0);
    assert_eq!(store.lost(&["segment, root", "redb's list of tables, leaf"], Recovery::Copy), 1000);
}

#[test]
fn a_page_with_messages_needs_a_copy_if_the_list_of_free_pages_is_damaged_too() {
    let store = Filled::new(1, 1000, 1024);
    let kinds = ["segment, leaf", "redb's list of tables, leaf"];
    assert!(recover(&store.media, &store.pages(&kinds), Recovery::InPlace).is_err());
    assert!(store.lost(&kinds, Recovery::Copy) <= 64);
}

#[test]
#[ignore = "slow"]
fn a_page_with_sessions_loses_none_of_5000_and_one_without_a_copy_loses_its_own_rows() {
    let small = || options("simulated".as_ref());
    let cases = [
        (usual(), RowSpace::Session, 0..=0),
        (small(), RowSpace::Session, 1..=40),
        (small(), RowSpace::Retained, 1..=40),
    ];
    for (options, space, expected) in cases {
        let row =
            |n: u64| Op::Put { space, key: n.to_be_bytes().into(), value: noise(n, 90).payload().into() };
        let whole = stopped_after(options, &Vec::from_iter((0..5000).map(row)));
        // The lowest keys are the last to get a copy.
        let page = *pages_by_kind(&whole)["row, leaf"].last().unwrap();
        for how in BOTH {
            let (run, _) = recover(&whole, &[page], how).unwrap();
            let lost = 5000 - run.recovered.rows.len();
            assert!(expected.contains(&lost), "{space:?}, {how:?}: {lost}");
            run.store.close().unwrap();
        }
    }
}

#[test]
fn without_its_superblocks_or_any_first_page_a_store_starts_empty_and_says_so() {
    let whole = Filled::new(1, 10, 100).media;
    let pages = pages_by_kind(&whole);
    for kinds in [&["superblock"][..], &["first page", "copies of the first page"]] {
        let mut image = whole.image();
        for at in kinds.iter().flat_map(|kind| &pages[*kind]) {
            image[*at as usize] ^= 1;
        }
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tidegate.db");
        std::fs::write(&path, &image).unwrap();
        let run = Driver::open(options(&path)).unwrap();
        assert!(run.recovered.queues.is_empty());
        let kept = run.store.tools().loss().unwrap().renamed_file.unwrap();
        assert!(std::fs::read(kept).unwrap() == image);
    }
}
