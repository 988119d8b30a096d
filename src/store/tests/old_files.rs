//! What recoveries and restores leave beside the main file and a backlog file.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;

use super::backlogs::*;
use crate::engine::restore::{PasswordFile, restore};
use crate::media::with_suffix;

/// The files of a stopped store.
fn filled() -> (TempDir, [PathBuf; 2]) {
    let folder = tempfile::tempdir().unwrap();
    let [store, card] = ["tidegate.db", "card.db"].map(|name| folder.path().join(name));
    let mut run = open(with_card(&store, &card));
    fill(&mut run, 1..101);
    run.store.close().unwrap();
    (folder, [store, card])
}

fn assert_whole([store, card]: &[PathBuf; 2]) {
    let mut run = open(with_card(store, card));
    for queue in [IMAGES, ORDERS] {
        assert_eq!(numbers_of(&mut run, queue), Vec::from_iter(1..101));
    }
}

#[test]
fn a_start_removes_interrupted_copies() {
    let (folder, files) = filled();
    for file in &files {
        fs::copy(file, with_suffix(file, ".tmp")).unwrap();
    }
    assert_whole(&files);
    assert_eq!(folder.path().read_dir().unwrap().count(), 2);
}

#[test]
fn beside_a_hundred_damaged_files_a_file_is_repaired_in_place() {
    let (folder, files) = filled();
    for file in &files {
        fs::write(with_suffix(file, ".unreadable"), "").unwrap();
        for n in 1..=100 {
            fs::write(with_suffix(file, &format!(".damaged-{n}")), "").unwrap();
        }
    }
    assert_whole(&files);
    assert_eq!(folder.path().read_dir().unwrap().count(), 202, "only the markers are gone");
}

#[test]
fn a_restore_can_read_and_replace_the_same_backlog_file() {
    let (folder, files) = filled();
    let [store, card] = &files;
    let copy = folder.path().join("copy");
    fs::copy(store, &copy).unwrap();
    let mut options = with_card(store, card);
    options.disk_bytes_max = Some(2 * options.wal_bytes + options.queue_bytes_max);
    let passwords = PasswordFile { path: &folder.path().join("passwords"), is_replaced: false };
    assert_eq!(restore(&copy, &options, passwords).unwrap().messages_in, *card);
    assert_whole(&files);
}

#[test]
fn a_new_backlog_file_does_not_inherit_the_marker_of_a_damaged_one() {
    let folder = tempfile::tempdir().unwrap();
    let [store, card] = ["tidegate.db", "card.db"].map(|name| folder.path().join(name));
    fs::write(with_suffix(&card, ".unreadable"), "").unwrap();
    open(with_card(&store, &card)).store.close().unwrap();
    assert_eq!(open(with_card(&store, &card)).store.tools().loss(), None);
}

#[test]
fn a_start_finishes_the_rename_of_an_interrupted_recovery_or_restore() {
    for kept in [".damaged-1", ".replaced-2"] {
        let (_folder, files) = filled();
        fs::copy(&files[0], with_suffix(&files[0], kept)).unwrap();
        fs::rename(&files[0], with_suffix(&files[0], ".tmp")).unwrap();
        assert_whole(&files);
    }
}

#[test]
fn an_unfinished_new_store_beside_a_damaged_file_is_begun_again() {
    for (bytes, has_superblock) in [(0, false), (1 << 14, true), (usize::MAX, false)] {
        let (_folder, [store, card]) = filled();
        let mut unfinished = fs::read(&store).unwrap();
        unfinished.truncate(bytes);
        if !has_superblock {
            unfinished.fill(0);
        }
        fs::write(with_suffix(&store, ".tmp"), unfinished).unwrap();
        fs::rename(&store, with_suffix(&store, ".damaged-1")).unwrap();
        fs::remove_file(&card).unwrap();

        assert_eq!(open(with_card(&store, &card)).store.tools().loss(), None, "{bytes}");
    }
}
