//! A card returns blocks as they were earlier. Their checksums are right.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use tidegate_model::Random;
use tidegate_model::storage::*;

use super::backlogs::{LEN, numbers_of, problems};
use super::salvage::small;
use super::support::*;
use crate::Media;
use crate::cold::database::pages::tests::pages_of;
use crate::cold::database::{pages, read_copies};
use crate::media::layout::{BLOCK_BYTES, HEADER_COPY_AT, Superblock, WAL_AT};
use crate::media::simulated::{PowerCutStyle, SimMedia};

const SUPERBLOCKS: Range<u64> = 0..HEADER_COPY_AT[0];
const COPIES: Range<u64> = HEADER_COPY_AT[0]..WAL_AT;
/// The offset of the flags in the first page.
const FLAGS_AT: usize = 9;

/// Starts on `image`, lets `work` use the store, and returns what a kill then leaves.
fn killed_after(image: &[u8], work: impl FnOnce(&mut Driver)) -> Vec<u8> {
    let media = Arc::new(SimMedia::from_image(image.to_vec()));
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
    let media = Arc::new(SimMedia::from_image(image.to_vec()));
    Driver::open_on(media.clone(), small("simulated".as_ref())).unwrap().store.close().unwrap();
    media.image()
}

fn layout(image: &[u8]) -> Superblock {
    Superblock::read(&SimMedia::from_image(image.to_vec())).unwrap()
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

/// What `crash` leaves after each write to the database, while a stop moves messages 100 to 109 there.
fn crashes_in_a_checkpoint(crash: fn(&SimMedia, Random) -> Vec<u8>) -> Vec<Vec<u8>> {
    let image = with_messages(&stopped(&with_messages(&[], 1..100)), 100..110);
    let base = layout(&image).cold_at();
    let media = Arc::new(SimMedia::from_image(image));
    let run = Driver::open_on(media.clone(), small("simulated".as_ref())).unwrap();
    let images = Arc::new(Mutex::new(Vec::new()));
    let noted = images.clone();
    let written = media.clone();
    let note = move || {
        let mut noted = noted.lock().unwrap();
        let random = Random(noted.len() as u64);
        noted.push(crash(&written, random));
    };
    media.set_interlude(base, Some(Arc::new(note)));
    run.store.close().unwrap();
    media.set_interlude(base, None);
    std::mem::take(&mut *images.lock().unwrap())
}

#[test]
#[ignore = "slow"]
fn a_flipped_flag_of_the_first_page_loses_nothing_after_a_crash_at_any_write_of_a_checkpoint() {
    let kills = crashes_in_a_checkpoint(|media, _| media.image());
    let cuts = crashes_in_a_checkpoint(|media, mut random| {
        let style = PowerCutStyle { grain: BLOCK_BYTES, garbage: false };
        media.after_power_cut(style, &mut || random.number()).image()
    });
    assert!(kills.len() > 10, "{} writes", kills.len());
    for whole in kills.into_iter().chain(cuts) {
        for flag in [1, 2, 4] {
            let mut image = whole.clone();
            image[first_page(&whole).start as usize + FLAGS_AT] ^= flag;
            assert_whole(&image, 110);
        }
    }
}

#[test]
fn a_commit_counts_as_unfinished_only_if_no_copy_can_have_named_it_and_a_page_of_its_own_is_wrong() {
    let images = crashes_in_a_checkpoint(|media, _| media.image());
    let base = layout(&images[0]).cold_at();
    let flags = |image: &[u8]| image[base as usize + FLAGS_AT];
    let named = images.iter().position(|image| flags(image) != flags(&images[0])).unwrap();
    let begun = &images[named - 1];
    let finished = &images[named];
    let medium = |image: &[u8]| Arc::new(SimMedia::from_image(image.to_vec())) as Arc<dyn Media>;
    let is_taken =
        |image: &[u8]| pages::first_page(&medium(image), base).unwrap()[FLAGS_AT] == flags(finished);
    let zeroes = vec![0; finished.len()];
    let without = |image: &[u8], at: u64| mixed(image, at..at + BLOCK_BYTES, &zeroes);

    let with_stale_copy = mixed(finished, COPIES, begun);
    assert!(is_taken(&with_stale_copy));
    let newest = read_copies(&*medium(finished)).unwrap()[0].sequence;
    let with_lost_copy = without(finished, HEADER_COPY_AT[newest as usize % 2]);
    let old_pages = pages_of(&medium(begun), base);
    let mut segments = pages_of(&medium(finished), base);
    segments.retain(|(kind, _)| kind.starts_with("segment,"));
    let (old, new): (Vec<_>, Vec<_>) = segments.into_iter().partition(|page| old_pages.contains(page));
    assert!(!old.is_empty() && !new.is_empty());
    for (kind, at) in old {
        assert!(is_taken(&without(&with_stale_copy, at)), "{kind}");
    }
    for (kind, at) in new {
        assert!(is_taken(&without(finished, at)), "{kind}");
        assert!(is_taken(&without(&with_lost_copy, at)), "{kind}");
        assert_whole(&without(&with_stale_copy, at), 110);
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
