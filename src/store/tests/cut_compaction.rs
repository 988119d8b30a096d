//! Compaction in place, of the main file and of a backlog file, under kills, power cuts and a full disk.
//!
//! It is the only writer that commits in one phase, so a crash can leave a *torn* commit: one that page 0 names,
//! and that lacks pages.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tempfile::TempDir;
use tidegate_model::Random;
use tidegate_model::storage::*;

use super::backlogs::{IMAGES, LEN, ORDERS, fill, numbers_of, problems, why, with_card};
use super::support::*;
use crate::backlogs::{BacklogLocation, MediaInitializer};
use crate::cold::database::read_copies;
use crate::media::layout::{BLOCK_BYTES, Superblock};
use crate::media::simulated::{PowerCutStyle, SimMedia};
use crate::media::{UNREADABLE_SUFFIX, with_suffix};
use crate::{Media, PasswordFile, Store, StoreError, StoreOptions, restore, verify_file};

/// Queues that are deleted, so that each file has free pages before its messages.
const GONE: [u32; 2] = [3, 4];
/// The first message that is only in the WAL.
const FIRST_HOT: Seq = 41;
/// The number behind the last message.
const TAIL: Seq = 44;

/// Free space that takes the pages which a compaction moves, but no copy of a file.
const FREE_BYTES: u64 = 256 << 10;

/// The flags of page 0, and the one that says that its commit had two phases.
const FLAGS_AT: usize = 9;
const TWO_PHASES: u8 = 4;

/// The indexes of the two files.
const MAIN: usize = 0;
const CARD: usize = 1;

/// A simulated backlog file with the path of a real one. The store records that path, and a restore follows it.
#[derive(Debug)]
struct CardAt(PathBuf, SimPlace);

impl BacklogLocation for CardAt {
    fn path(&self) -> PathBuf {
        self.0.clone()
    }

    fn find(&self) -> Result<Option<Arc<dyn Media>>, StoreError> {
        self.1.find()
    }

    fn make(&self, fill: MediaInitializer<'_>) -> Result<Arc<dyn Media>, StoreError> {
        self.1.make(fill)
    }

    fn replace(&self, fill: MediaInitializer<'_>) -> Result<PathBuf, StoreError> {
        self.1.replace(fill)
    }

    fn is_elsewhere(&self) -> bool {
        true
    }
}

/// The two files of a store on one power supply, and a folder for readers that need real files.
struct Files {
    media: [Arc<SimMedia>; 2],
    folder: Arc<TempDir>,
}

impl Files {
    /// A closed store with messages behind free pages in both files.
    fn sparse() -> Self {
        let files = Self { media: Default::default(), folder: Arc::new(tempfile::tempdir().unwrap()) };
        let mut run = files.open();
        run.commit((1..=4).map(|queue| Op::CreateQueue { queue: QueueId(queue) }).collect());
        run.commit(vec![Op::Place { queue: QueueId(GONE[CARD]), backlog: 0 }]);
        for seq in 1..=4 {
            run.commit(
                GONE.map(|queue| enqueue(queue, seq, noise(seq + 10 * u64::from(queue), 30_000))).into(),
            );
        }
        run.store.close().unwrap();

        let mut run = files.open();
        fill(&mut run, 1..FIRST_HOT);
        run.store.close().unwrap();

        let mut run = files.open();
        run.commit(GONE.map(|queue| Op::DeleteQueue { queue: QueueId(queue) }).into());
        run.store.close().unwrap();
        files
    }

    /// Other files, of which `make` makes each from one of these.
    fn map(&self, mut make: impl FnMut(&SimMedia) -> SimMedia) -> Self {
        let media = self.media.each_ref().map(|file| Arc::new(make(file)));
        media[CARD].share_power_of(&media[MAIN]);
        Self { media, folder: self.folder.clone() }
    }

    fn copy(&self) -> Self {
        self.map(|file| SimMedia::from_image(file.image()))
    }

    fn after_power_cut(&self, seed: u64) -> Self {
        let mut random = Random(seed);
        let style = PowerCutStyle { grain: BLOCK_BYTES, garbage: seed.is_multiple_of(2) };
        self.map(|file| file.after_power_cut(style, &mut || random.number()))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn paths(&self) -> [PathBuf; 2] {
        ["tidegate.db", "card.db"].map(|name| self.path(name))
    }

    fn real_options(&self) -> StoreOptions {
        let [main, card] = self.paths();
        small(with_card(&main, &card))
    }

    fn options(&self) -> StoreOptions {
        let mut options = self.real_options();
        let path = options.backlogs[0].place.path();
        options.backlogs[0].place = Arc::new(CardAt(path, SimPlace(self.media[CARD].clone())));
        options
    }

    fn open(&self) -> Driver {
        placed(Driver::open_on(self.media[MAIN].clone(), self.options()).unwrap())
    }

    /// Makes these files the only ones in the folder, and returns the options that open them there.
    fn write_to_folder(&self) -> StoreOptions {
        for entry in std::fs::read_dir(self.folder.path()).unwrap() {
            std::fs::remove_file(entry.unwrap().path()).unwrap();
        }
        for (path, file) in self.paths().iter().zip(&self.media) {
            std::fs::write(path, file.image()).unwrap();
        }
        self.real_options()
    }

    fn leave_no_room_for_copies(&self) {
        for file in &self.media {
            file.set_capacity(Some(file.occupied().unwrap() + FREE_BYTES));
        }
    }

    fn make_room(&self) {
        for file in &self.media {
            file.set_capacity(None);
        }
    }

    /// Opens a copy of the store, which then has messages in its WAL and can be compacted only in place.
    fn in_use(&self) -> (Self, Driver) {
        let files = self.copy();
        let mut run = files.open();
        fill(&mut run, FIRST_HOT..TAIL);
        files.leave_no_room_for_copies();
        (files, run)
    }

    /// The files after a compaction that has ended at this write or sync; `None` if it needs fewer.
    fn cut_at(&self, operation: u64) -> Option<Self> {
        let (files, run) = self.in_use();
        files.media[MAIN].cut_power_after(operation);
        let compacted = run.store.tools().compact();
        if !files.media[MAIN].is_off() {
            let (before, after) = compacted.unwrap();
            assert!(after < before, "the compaction has moved nothing");
            return None;
        }
        drop(run);
        files.make_room();
        Some(files)
    }

    /// The files after a kill at the first write of page 0 that names a commit of one phase in this file.
    fn torn(&self, file: usize) -> Self {
        let (files, run) = self.in_use();
        let media = files.media[file].clone();
        let base = Superblock::read(&*media).unwrap().cold_at();
        let cut = move || {
            if has_commit_of_one_phase(&media) {
                media.cut_power_after(1);
            }
        };
        files.media[file].set_interlude(base, Some(Arc::new(cut)));
        assert!(run.store.tools().compact().is_err());
        files.media[file].set_interlude(base, None);
        drop(run);
        files.copy()
    }

    /// Flips a bit in message `seq`, wherever the file has it behind its WAL.
    fn with_damaged_message(&self, file: usize, seq: Seq) -> Self {
        let damaged = self.copy();
        let media = &damaged.media[file];
        let message = noise(seq, LEN);
        let part = &message.payload()[100..116];
        let base = Superblock::read(&**media).unwrap().cold_at() as usize;
        for (at, _) in media.image().windows(part.len()).enumerate().skip(base).filter(|(_, it)| *it == part)
        {
            media.write_at(at as u64, &[part[0] ^ 1]).unwrap();
        }
        damaged
    }
}

fn small(options: StoreOptions) -> StoreOptions {
    StoreOptions { wal_bytes: 128 << 10, queue_bytes_max: 64 << 10, ..options }
}

fn placed(mut run: Driver) -> Driver {
    if !run.recovered.queues.is_empty() {
        run.commit(vec![Op::Place { queue: QueueId(IMAGES), backlog: 0 }]);
    }
    run
}

/// Whether the newest copy of page 0, which is written before that page, names a commit of one phase.
fn has_commit_of_one_phase(file: &SimMedia) -> bool {
    read_copies(file).unwrap()[0].page[FLAGS_AT] & TWO_PHASES == 0
}

fn assert_has_messages(run: &mut Driver, tail: Seq) {
    for queue in [IMAGES, ORDERS] {
        assert_eq!(numbers_of(run, queue), Vec::from_iter(1..tail), "queue {queue}");
    }
    assert_eq!(problems(run), [""; 0]);
}

/// The store has all messages, takes another, and has them all after the next start.
fn assert_goes_on(mut run: Driver, files: &Files) {
    assert_eq!(why(&run), None);
    assert_has_messages(&mut run, TAIL);
    fill(&mut run, TAIL..TAIL + 1);
    run.store.close().unwrap();

    assert_has_messages(&mut files.open(), TAIL + 1);
}

fn start_finds_all(files: &Files) {
    let run = files.open();
    assert_eq!(run.store.tools().loss(), None);
    assert_goes_on(run, files);
}

fn verify_finds_no_problem(files: &Files) {
    let found = verify_file(&files.write_to_folder()).unwrap();
    assert_eq!(found.problems, [""; 0]);
    assert!(found.messages >= 2 * (FIRST_HOT - 1), "{} messages", found.messages);
}

fn assert_restores_all(files: &Files, from: &Path) {
    let options = small(options(&files.path("restored.db")));
    restore(from, &options, PasswordFile { path: &files.path("passwords"), is_replaced: false }).unwrap();
    assert_has_messages(&mut Driver::open(options).unwrap(), TAIL);
}

fn backup_has_all(files: &Files) {
    let run = Driver::open(files.write_to_folder()).unwrap();
    run.store.tools().backup(&files.path("backup"), &crate::BackupPasswords::Unknown).unwrap();
    assert_restores_all(files, &files.path("backup"));
}

fn restore_takes_all(files: &Files) {
    assert_restores_all(files, &files.write_to_folder().path);
}

/// Starts with the markers of damage, and with room for copies.
fn repair_by_copy(files: &Files) -> Driver {
    let options = files.write_to_folder();
    for path in files.paths() {
        std::fs::write(with_suffix(&path, UNREADABLE_SUFFIX), "").unwrap();
    }
    Driver::open(options).unwrap()
}

fn repair_by_copy_keeps_all(files: &Files) {
    let mut run = repair_by_copy(files);
    assert_eq!(run.store.tools().loss().unwrap().messages, 0);
    assert_has_messages(&mut run, TAIL);
}

fn repair_in_place_keeps_all(files: &Files) {
    let files = files.copy();
    files.media[CARD].set_unreadable_marker(true);
    files.leave_no_room_for_copies();
    let repair = |notify| Store::open_repaired_on(files.media[MAIN].clone(), files.options(), notify);
    let run = placed(Driver::open_with(repair).unwrap());
    files.make_room();

    assert_eq!(run.store.tools().loss().unwrap().messages, 0);
    assert_goes_on(run, &files);
}

fn forget_abandons_only_a_missing_file(files: &Files) {
    let refusal = files.copy().open().store.tools().forget("card").unwrap_err();
    assert!(refusal.to_string().contains("nothing to forget"), "{refusal}");

    let mut files = files.copy();
    files.media[CARD] = Arc::default();
    let mut run = files.open();
    assert_eq!(run.store.tools().forget("card").unwrap(), FIRST_HOT - 1);
    assert_eq!(numbers_of(&mut run, ORDERS), Vec::from_iter(1..TAIL));
}

/// The readers beside the start. None of them changes `files`.
fn tools_find_all(files: &Files) {
    verify_finds_no_problem(files);
    backup_has_all(files);
    restore_takes_all(files);
    repair_by_copy_keeps_all(files);
    repair_in_place_keeps_all(files);
    forget_abandons_only_a_missing_file(files);
}

/// Ends a compaction at each write and sync in turn. `crash` gives what is left of the files.
fn crash_at_each_operation(crash: fn(&Files, u64) -> Files) {
    let sparse = Files::sparse();
    let mut cuts_in_one_phase = [0; 2];
    for operation in 1.. {
        println!("operation and seed {operation}");
        let Some(cut) = sparse.cut_at(operation) else { break };
        let files = crash(&cut, operation);

        // Other commits are like those of a checkpoint, on which the tools have their own tests.
        if let Some(file) = files.media.iter().position(|file| has_commit_of_one_phase(file)) {
            cuts_in_one_phase[file] += 1;
            tools_find_all(&files);
        }
        start_finds_all(&files);
    }
    println!("{cuts_in_one_phase:?} cuts in commits of one phase");
    assert!(cuts_in_one_phase.iter().all(|cuts| *cuts >= 5));
}

#[test]
#[ignore = "slow"]
fn a_kill_at_any_operation_of_a_compaction_in_place_loses_nothing() {
    crash_at_each_operation(|files, _| files.map(SimMedia::after_kill));
}

#[test]
#[ignore = "slow"]
fn a_power_cut_at_any_operation_of_a_compaction_in_place_loses_nothing() {
    crash_at_each_operation(Files::after_power_cut);
}

#[test]
fn a_backlog_file_with_a_torn_commit_opens_whole() {
    start_finds_all(&Files::sparse().torn(CARD));
}

#[test]
fn a_repair_of_a_main_file_with_a_torn_commit_loses_nothing() {
    repair_by_copy_keeps_all(&Files::sparse().torn(MAIN));
}

/// Fills the disk at each write of a compaction in turn, with `fill_disk`.
fn fill_disk_at_each_write(file: usize, fill_disk: fn(&SimMedia, u64)) {
    let sparse = Files::sparse();
    let mut failures = 0;
    for write in 1.. {
        println!("write {write}");
        let (files, run) = sparse.in_use();
        let media = &files.media[file];
        let writes_before = media.writes();
        fill_disk(media, write);

        let tools = run.store.tools();
        let command = std::thread::spawn(move || tools.compact());
        let shared = run.store.shared();
        let waits_for_room = || media.is_rejecting() && shared.capacity() == Capacity::Full;
        wait_until("the command ends or waits", || command.is_finished() || waits_for_room());
        media.accept_writes();
        files.make_room();
        let compacted = command.join().unwrap();
        if media.writes() < writes_before + write {
            break;
        }
        if let Err(error) = compacted {
            assert!(error.is_no_space(), "{error}");
            failures += 1;
        }

        run.store.poll_backlogs_at_once();
        assert!(!shared.has_failed() && !media.has_unreadable_marker());
        assert_goes_on(run, &files);
    }
    println!("{failures} compactions have failed");
    assert!(failures >= 10);
}

#[test]
#[ignore = "slow"]
fn a_full_disk_at_any_write_of_a_compaction_of_the_main_file_fails_only_the_command() {
    fill_disk_at_each_write(MAIN, SimMedia::reject_writes_from);
}

#[test]
#[ignore = "slow"]
fn a_full_disk_at_any_write_of_a_compaction_of_a_backlog_file_fails_only_the_command() {
    fill_disk_at_each_write(CARD, SimMedia::reject_writes_from);
}

#[test]
#[ignore = "slow"]
fn pages_that_a_full_disk_drops_after_any_write_of_a_compaction_fail_only_the_command() {
    for file in [MAIN, CARD] {
        fill_disk_at_each_write(file, |media, write| media.drop_pages_after(write, true));
    }
}

/// The messages that `queue` lacks after a repair, all of which the store must have reported.
fn lost_in_repair(files: &Files, queue: u32) -> Vec<Seq> {
    let mut run = repair_by_copy(files);
    let left = numbers_of(&mut run, queue);
    let lost = Vec::from_iter((1..TAIL).filter(|seq| !left.contains(seq)));
    assert_eq!(run.store.tools().loss().unwrap().messages, lost.len() as u64);
    lost
}

fn assert_damaged_checkpoint_is_reported(file: usize, queue: u32) {
    let (files, run) = Files::sparse().in_use();
    files.make_room();
    // A backup begins with a checkpoint. The store stays open, so the commit before lacks the damaged page.
    run.store.tools().backup(&files.path("backup"), &crate::BackupPasswords::Unknown).unwrap();
    let files = files.with_damaged_message(file, TAIL - 1);

    assert_ne!(verify_file(&files.write_to_folder()).unwrap().problem_count, 0);
    assert!(lost_in_repair(&files, queue).contains(&(TAIL - 1)));
}

#[test]
fn a_damaged_commit_of_two_phases_in_the_main_file_is_reported_instead_of_undone() {
    assert_damaged_checkpoint_is_reported(MAIN, ORDERS);
}

#[test]
fn a_damaged_commit_of_two_phases_in_a_backlog_file_is_reported_instead_of_undone() {
    assert_damaged_checkpoint_is_reported(CARD, IMAGES);
}

#[test]
#[ignore = "slow"]
fn damage_beside_a_torn_commit_costs_only_its_own_page() {
    let sparse = Files::sparse();
    for (file, queue) in [(MAIN, ORDERS), (CARD, IMAGES)] {
        let without_compaction = sparse.in_use().0.with_damaged_message(file, 1);
        let expected = lost_in_repair(&without_compaction, queue);
        assert!(expected.contains(&1));
        assert_eq!(lost_in_repair(&sparse.torn(file).with_damaged_message(file, 1), queue), expected);
    }
}
