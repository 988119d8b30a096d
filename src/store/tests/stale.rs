//! A card returns blocks as they were earlier. Their checksums are right.

use std::ops::Range;
use std::sync::Arc;

use tidegate_model::storage::*;

use super::backlogs::{LEN, numbers_of, problems};
use super::salvage::small;
use super::support::*;
use crate::media::layout::{BLOCK_BYTES, HEADER_COPY_AT, Superblock, WAL_AT};
use crate::media::simulated::SimMedia;

const SUPERBLOCKS: Range<u64> = 0..HEADER_COPY_AT[0];
const COPIES: Range<u64> = HEADER_COPY_AT[0]..WAL_AT;

/// Starts on `image`, lets `work` use the store, and returns what a kill then leaves.
fn killed_after(image: &[u8], work: impl FnOnce(&mut Driver)) -> Vec<u8> {
    let media = Arc::new(SimMedia::holding(image.to_vec()));
    let mut run = Driver::open_on(media.clone(), small("simulated".as_ref())).unwrap();
    if image.is_empty() {
        run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
    }
    work(&mut run);
    media.image()
}

/// One more run, in which each message takes a block of the WAL. That has 64.
fn with_messages(image: &[u8], numbers: Range<Seq>) -> Vec<u8> {
    killed_after(image, |run| {
        for seq in numbers {
            run.commit(vec![enqueue(1, seq, noise(seq, LEN))]);
        }
    })
}

fn stopped(image: &[u8]) -> Vec<u8> {
    let media = Arc::new(SimMedia::holding(image.to_vec()));
    Driver::open_on(media.clone(), small("simulated".as_ref())).unwrap().store.close().unwrap();
    media.image()
}

fn layout(image: &[u8]) -> Superblock {
    Superblock::read(&SimMedia::holding(image.to_vec())).unwrap()
}

fn first_page(image: &[u8]) -> Range<u64> {
    let at = layout(image).cold_at();
    at..at + BLOCK_BYTES
}

/// `image` with this `part` of `other`.
fn mixed(image: &[u8], part: Range<u64>, other: &[u8]) -> Vec<u8> {
    let part = part.start as usize..part.end as usize;
    let mut mixed = image.to_vec();
    mixed[part.clone()].copy_from_slice(&other[part]);
    mixed
}

/// The store has all messages below `end`, keeps new ones through a kill, and reports nothing.
fn assert_whole(image: &[u8], end: Seq) {
    killed_after(&with_messages(image, end..end + 3), |run| {
        assert_eq!(numbers_of(run, 1), Vec::from_iter(1..end + 3));
        assert_eq!(run.store.tools().loss(), None);
        assert_eq!(problems(run), [""; 0]);
    });
}

#[test]
fn a_stale_or_blank_first_page_loses_nothing_and_neither_do_such_copies() {
    let earlier = with_messages(&[], 1..100);
    let killed = with_messages(&earlier, 100..400);
    for image in [stopped(&killed), killed] {
        for part in [first_page(&image), COPIES] {
            assert_whole(&mixed(&image, part.clone(), &earlier), 400);
            assert_whole(&mixed(&image, part, &vec![0; image.len()]), 400);
        }
    }
}

#[test]
fn a_stale_first_page_of_a_stopped_store_is_not_blamed_on_a_copy() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("tidegate.db");
    let run = Driver::open(small(&path)).unwrap();
    let in_use = std::fs::read(&path).unwrap();
    run.store.close().unwrap();
    let image = std::fs::read(&path).unwrap();
    std::fs::write(&path, mixed(&image, first_page(&image), &in_use)).unwrap();
    assert_eq!(crate::verify_file(&small(&path)).unwrap().warnings, [""; 0]);
}

#[test]
fn a_flipped_bit_outside_the_checksums_of_the_first_page_loses_nothing() {
    let whole = stopped(&with_messages(&[], 1..100));
    // The flags, the page size, and the sizes and numbers of regions.
    for byte in [9, 12, 16, 20, 24, 29] {
        let mut image = whole.clone();
        image[first_page(&whole).start as usize + byte] ^= 1;
        assert_whole(&image, 100);
    }
}

#[test]
fn a_first_page_or_copies_from_a_file_with_higher_commits_lose_nothing() {
    let other = with_messages(&[], 1..1000);
    let image = with_messages(&[], 1..100);
    for part in [first_page(&image), COPIES] {
        assert_whole(&mixed(&image, part, &other), 100);
    }
}

#[test]
fn stale_superblocks_lose_no_record_of_later_runs() {
    let earlier = with_messages(&[], 1..4);
    let killed = with_messages(&with_messages(&earlier, 4..7), 7..10);
    for image in [stopped(&killed), killed] {
        assert_whole(&mixed(&image, SUPERBLOCKS, &earlier), 10);
    }
}

#[test]
fn a_log_that_is_laps_ahead_of_its_checkpoint_is_reported_once_and_never_replayed() {
    let earlier = stopped(&with_messages(&[], 1..10));
    let later = with_messages(&with_messages(&stopped(&earlier), 10..150), 150..160);
    let image = mixed(&earlier, WAL_AT..layout(&later).ballast_at(), &later);
    let image = killed_after(&image, |run| assert!(run.store.tools().acknowledge_loss().unwrap().is_some()));
    assert_whole(&image, 10);
    assert_whole(&with_messages(&image, 10..140), 140);
}
