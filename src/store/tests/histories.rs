//! Copies of a store and of its file for backlogs that have each gone on by themselves: only those are used
//! together that belong together.

use std::path::{Path, PathBuf};

use super::backlogs::*;
use crate::UnavailableReason;

struct Places {
    _folder: tempfile::TempDir,
    store: PathBuf,
    card: PathBuf,
    copy: PathBuf,
}

fn places() -> Places {
    let folder = tempfile::tempdir().unwrap();
    let [store, card, copy] = ["tidegate.db", "card.db", "copy.db"].map(|name| folder.path().join(name));
    Places { _folder: folder, store, card, copy }
}

/// Opens the store, adds messages and closes it, so many times.
fn go_on(places: &Places, rounds: u64, first: u64) -> u64 {
    for round in 0..rounds {
        let mut run = open(with_card(&places.store, &places.card));
        fill(&mut run, first + round * 50..first + (round + 1) * 50);
        run.store.close().unwrap();
    }
    first + rounds * 50
}

fn copy(from: &Path, to: &Path) {
    std::fs::copy(from, to).unwrap();
}

#[test]
fn a_file_of_a_newer_store_is_left_alone_however_far_an_older_copy_of_the_store_goes_on() {
    let places = places();
    let next = go_on(&places, 3, 1);
    copy(&places.store, &places.copy);
    go_on(&places, 4, next);
    // The older store is brought back, and the card stays.
    copy(&places.copy, &places.store);
    let before = std::fs::read(&places.card).unwrap();
    for round in 0..10 {
        let mut run = open(with_card(&places.store, &places.card));
        assert_eq!(why(&run), Some(UnavailableReason::Ahead), "round {round}");
        let from = run.tail(ORDERS);
        fill(&mut run, from..from + 50);
        run.store.poll_backlogs();
        assert_eq!(why(&run), Some(UnavailableReason::Ahead), "round {round}");
        assert_eq!(numbers_of(&mut run, ORDERS).len() as u64, from + 49);
        run.store.close().unwrap();
    }
    assert!(std::fs::read(&places.card).unwrap() == before, "it was changed");
}

#[test]
fn of_two_copies_of_a_file_the_one_that_went_on_is_used_and_the_other_one_never_again() {
    let places = places();
    let next = go_on(&places, 3, 1);
    copy(&places.card, &places.copy);
    // The card goes on with a store that is then forgotten: its checkpoint never became known.
    let old = std::fs::read(&places.store).unwrap();
    go_on(&places, 1, next);
    let strayed = std::fs::read(&places.card).unwrap();
    std::fs::write(&places.store, old).unwrap();
    copy(&places.copy, &places.card);
    let next = go_on(&places, 1, next);
    let right = std::fs::read(&places.card).unwrap();
    std::fs::write(&places.card, &strayed).unwrap();
    let run = open(with_card(&places.store, &places.card));
    assert!(why(&run).is_some(), "it has as many checkpoints and other messages");
    run.store.close().unwrap();
    std::fs::write(&places.card, &right).unwrap();
    let mut run = open(with_card(&places.store, &places.card));
    assert_eq!(numbers_of(&mut run, IMAGES), (1..next).collect::<Vec<_>>());
    assert_eq!(problems(&run), Vec::<String>::new());
}
