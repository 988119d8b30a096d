//! Damaged pages of a backlog file.

use super::backlogs::*;
use super::salvage::pages_by_kind;
use super::support::*;
use crate::media::layout::Superblock;
use crate::media::simulated::SimMedia;

/// The pages of a file that are not empty.
fn pages_in_use(content: &[u8]) -> Vec<usize> {
    let pages = content.chunks_exact(4096).enumerate();
    pages.filter(|(_, page)| page.iter().any(|byte| *byte != 0)).map(|(at, _)| at * 4096).collect()
}

#[test]
#[ignore = "slow"]
fn corrupt_pages_of_a_backlog_file_leave_the_store_in_service_after_one_restart() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("tidegate.db");
    let card = folder.path().join("card.db");
    let mut run = open(with_card(&store, &card));
    fill(&mut run, 1..3001);
    run.store.close().unwrap();
    let whole = std::fs::read(&store).unwrap();
    let content = std::fs::read(&card).unwrap();
    let used = pages_in_use(&content);
    let mut lost = 0;
    for round in 0..24 {
        std::fs::write(&store, &whole).unwrap();
        std::fs::write(&card, &content).unwrap();
        // A worn-out card: some pages are where others belong, at the start or while the file is in use.
        let mut damaged = content.clone();
        for (index, to) in used.iter().enumerate().skip(round % 12 + 8).step_by(12) {
            let from = used[(index + used.len() / 2) % used.len()];
            damaged[*to..to + 4096].copy_from_slice(&content[from..from + 4096]);
        }
        if round % 2 == 0 {
            std::fs::write(&card, &damaged).unwrap();
        }
        let mut run = Driver::open(with_card(&store, &card)).unwrap();
        std::fs::write(&card, &damaged).unwrap();
        // The first wrong page restarts the gateway. The marker says that this has not helped.
        std::fs::write(folder.path().join("card.db.unreadable"), "").unwrap();
        // What could not be read at the start counts as settled.
        let there = run.page(IMAGES, 1, 1 << 20).entries;
        run.commit(there.iter().map(|entry| settle(IMAGES, entry.seq, 1, size())).collect());
        fill(&mut run, 3001..3101);
        run.store.poll_backlogs();
        lost += u32::from(why(&run).is_some());
        run.store.close().unwrap();
        let mut run = Driver::open(with_card(&store, &card)).unwrap();
        assert_eq!(numbers_of(&mut run, ORDERS), Vec::from_iter(1..3101), "round {round}");
    }
    assert!(lost > 0, "no damage was noticed");
}

#[test]
fn a_wrong_system_page_of_a_backlog_file_in_use_restarts_the_gateway_and_loses_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("tidegate.db");
    let card = folder.path().join("card.db");
    let mut run = open(with_card(&store, &card));
    fill(&mut run, 1..3001);
    run.store.close().unwrap();
    let mut run = open(with_card(&store, &card));
    fill(&mut run, 3001..3101);
    let mut content = std::fs::read(&card).unwrap();
    let pages = pages_by_kind(&SimMedia::from_image(content.clone()));
    content[pages["redb's list of tables, leaf"][0] as usize + 20] ^= 1;
    std::fs::write(&card, content).unwrap();
    // A backup begins with a checkpoint.
    let _ = run.store.tools().backup(&folder.path().join("backup"), &crate::BackupPasswords::Unknown);
    assert!(run.wait_failed().contains("a backlog file is damaged"));
    drop(run);
    assert_eq!(numbers_of(&mut open(with_card(&store, &card)), IMAGES), Vec::from_iter(1..3101));
}

#[test]
fn a_backlog_file_that_redb_does_not_open_is_recovered_at_the_start() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("tidegate.db");
    let card = folder.path().join("card.db");
    let mut run = open(with_card(&store, &card));
    fill(&mut run, 1..3001);
    run.store.close().unwrap();
    let mut content = std::fs::read(&card).unwrap();
    let pages = pages_by_kind(&SimMedia::from_image(content.clone()));
    for kind in ["first page", "redb's list of tables, leaf", "list of tables, leaf"] {
        content[pages[kind][0] as usize..][..512].fill(0xff);
    }
    std::fs::write(&card, content).unwrap();
    let mut run = open(with_card(&store, &card));
    assert_eq!(why(&run), None);
    assert_eq!(numbers_of(&mut run, IMAGES), Vec::from_iter(1..3001));
}

#[test]
fn a_damaged_first_page_of_a_backlog_file_does_not_undo_its_last_checkpoint() {
    // In redb's magic number, and the flag that names the newest commit.
    for flipped in [0, 9] {
        let folder = tempfile::tempdir().unwrap();
        let store = folder.path().join("tidegate.db");
        let card = folder.path().join("card.db");
        let mut run = open(with_card(&store, &card));
        fill(&mut run, 1..101);
        // A backup begins with a checkpoint. The files are then as a kill leaves them.
        run.store.tools().backup(&folder.path().join("backup"), &crate::BackupPasswords::Unknown).unwrap();
        let [main, mut content] = [&store, &card].map(|file| std::fs::read(file).unwrap());
        run.store.close().unwrap();
        let first = Superblock::read(&SimMedia::from_image(content.clone())).unwrap().cold_at();
        content[first as usize + flipped] ^= 1;
        std::fs::write(&store, main).unwrap();
        std::fs::write(&card, content).unwrap();
        let mut run = open(with_card(&store, &card));
        assert_eq!(why(&run), None);
        assert_eq!(numbers_of(&mut run, IMAGES), Vec::from_iter(1..101));
    }
}
