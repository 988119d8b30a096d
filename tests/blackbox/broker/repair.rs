//! Damage is reported until an operator has seen it; backup and restore; copies made with cp.

use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde_json::Value;
use tidegate_model::testing::say_skipped;

use crate::harness::{
    Gateway, GatewayOptions, Login, Message, PATIENCE, Random, Stopped, Version, eventually,
};

/// `{card}` is a folder. The WAL is small, so that checkpoints are frequent.
const CONFIG: &str = "
[store]
ring = '1MiB'
[limits]
packet_max = '64KiB'
store_queue_max = '1MiB'
[[backlog]]
name = 'card'
file = '{card}/backlog.db'
[[queue_def]]
name = 'images'
backlog = 'card'
[[queue_def]]
name = 'orders'
";

const QUEUES: [&str; 2] = ["$queue/images", "$queue/orders"];

/// With these a store has no room for 3 MB of messages.
const SMALL: [&str; 3] =
    ["--set=store.disk_max=16MiB", "--set=store.ring=4MiB", "--set=limits.store_queue_max=5MiB"];

/// A gateway that has not been started yet, with its card in a folder of this name.
fn with_card(card: &str) -> Gateway {
    let errors = ["damaged", "inconsistent copy", "could not be read"];
    let mut gateway = errors.into_iter().fold(GatewayOptions::new(), GatewayOptions::expect_error).prepare();
    let card = gateway.folder().join(card);
    std::fs::create_dir(&card).unwrap();
    let config = CONFIG.replace("{card}", card.to_str().unwrap());
    std::fs::write(gateway.folder().join("tidegate.toml"), &config).unwrap();
    gateway.use_config(&config);
    gateway
}

fn started() -> Gateway {
    let mut gateway = with_card("card");
    gateway.restart();
    gateway
}

fn text(number: u64, bytes: usize) -> String {
    format!("reading-{number:06} {}", Random(number).text(bytes))
}

/// Publishes the messages `numbers` to each of the queues, `window` at a time.
fn publish(
    gateway: &Gateway,
    queues: &[&str],
    numbers: std::ops::Range<u64>,
    (bytes, window): (usize, usize),
) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let all = numbers.flat_map(|n| queues.iter().map(move |queue| Message::new(queue, text(n, bytes), 1)));
    let count = all.clone().count() as u64;
    assert_eq!(device.publish_all(all, window).unwrap(), count);
}

/// Empties a queue; returns the numbers of its messages, which are whole.
fn drain(gateway: &Gateway, queue: &str, bytes: usize) -> Vec<u64> {
    let mut worker = Login::fresh(Version::V5, "worker").receive_max(100).open(gateway.address()).unwrap();
    worker.publish(&Message::new(queue, "end", 1)).unwrap();
    worker.subscribe(queue, 1).unwrap();
    let texts = std::iter::repeat_with(|| worker.message().unwrap().text().to_owned());
    let number = |found: String| {
        let number = found[8..14].parse().unwrap();
        assert_eq!(found, text(number, bytes));
        number
    };
    texts.take_while(|found| found != "end").map(number).collect()
}

/// The JSON that a command has printed behind its warnings.
fn json(ended: &Stopped) -> Value {
    let at = ended.output.find("{\n").unwrap_or_else(|| panic!("{}", ended.output));
    serde_json::from_str(&ended.output[at..]).unwrap()
}

fn succeeds(gateway: &Gateway, arguments: &[&str]) -> Value {
    let ended = gateway.run(arguments);
    assert!(ended.status.success(), "{arguments:?}: {}", ended.output);
    json(&ended)
}

fn fails(gateway: &Gateway, arguments: &[&str]) -> String {
    let ended = gateway.run(arguments);
    assert_eq!(ended.status.code(), Some(1), "{arguments:?}: {}", ended.output);
    ended.output
}

/// Garbles the sector in which this message begins.
fn garble(path: &Path, number: u64) {
    let at = memchr::memmem::find(&std::fs::read(path).unwrap(), text(number, 8).as_bytes()).unwrap();
    let file = std::fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&Random::for_test("sector").bytes(512), at as u64 / 512 * 512).unwrap();
}

fn backup(gateway: &Gateway) -> String {
    let file = gateway.folder().join("backup.db").display().to_string();
    succeeds(gateway, &["store", "backup", &file]);
    file
}

#[test]
fn a_bad_sector_costs_its_message_and_is_reported_until_it_is_acknowledged() {
    let mut gateway = started();
    publish(&gateway, &QUEUES[1..], 0..40, (8, 1));
    gateway.kill();
    garble(&gateway.store_file(), 10);
    let files = [gateway.store_file(), gateway.folder().join("card/backlog.db")];
    let look = || {
        files.clone().map(|file| (file.metadata().unwrap().modified().unwrap(), std::fs::read(file).unwrap()))
    };
    let before = look();
    let said = fails(&gateway, &["store", "verify"]);
    assert!(said.contains("At least 1 message is lost"), "{said}");
    assert!(look() == before, "verify has changed a file");

    // A command that opens the store for writing does not swallow the loss, nor does a kill or a stop.
    succeeds(&gateway, &["store", "stats"]);
    for kill in [true, false] {
        gateway.restart();
        let loss = &gateway.status()["store"]["loss"];
        assert_eq!((loss["messages"].as_u64(), loss["at_least"].as_bool()), (Some(1), Some(true)), "{loss}");
        let health = gateway.get("/health").1;
        let status = gateway.run(&["status"]).output;
        assert!(health.contains("degraded") && health.contains("At least 1 message"), "{health}");
        assert!(status.contains("store acknowledge"), "{status}");
        assert!(gateway.get("/metrics").1.contains("tidegate_store_lost_messages 1"));
        assert_eq!(if kill { gateway.kill() } else { gateway.stop() }.success(), !kill);
    }
    gateway.restart();
    assert_eq!(succeeds(&gateway, &["store", "acknowledge"])["acknowledged"]["messages"], 1);
    gateway.kill();
    gateway.restart();
    assert!(gateway.status()["store"]["loss"].is_null() && !gateway.get("/health").1.contains("degraded"));
    assert_eq!(drain(&gateway, QUEUES[1], 8), (0..40).filter(|n| *n != 10).collect::<Vec<_>>());
    succeeds(&gateway, &["store", "verify"]);
}

#[test]
#[ignore = "slow"]
fn a_backup_under_load_is_restored_in_another_folder_with_the_second_file_at_another_path() {
    let old = started();
    old.await_line(&["WARN", "backlog.db", "probably not mounted"]);
    let passwords = |gateway: &Gateway| gateway.folder().join("data/passwords");
    std::fs::write(passwords(&old), "# set in the web UI\n").unwrap();
    let acknowledged = AtomicU64::new(0);
    let is_done = AtomicBool::new(false);
    let (file, before) = std::thread::scope(|scope| {
        scope.spawn(|| {
            for first in (0..10_000).step_by(100).take_while(|_| !is_done.load(Ordering::Acquire)) {
                publish(&old, &QUEUES, first..first + 100, (1000, 50));
                acknowledged.store(first + 100, Ordering::Release);
            }
        });
        let enough = || Some(acknowledged.load(Ordering::Acquire)).filter(|count| *count >= 1500);
        let before = eventually("a backlog", PATIENCE, || enough().ok_or_else(String::new));
        let file = backup(&old);
        is_done.store(true, Ordering::Release);
        (file, before)
    });
    assert!(old.status()["store"]["backlogs"][0]["stored_bytes"].as_u64().unwrap() > 1_000_000);
    assert_eq!(std::fs::metadata(&file).unwrap().mode() & 0o007, 0, "it holds password hashes");

    // With room in the store, and with so little that the messages go to the second file.
    let sizes: [(&[&str], &str); 2] = [(&[], "tidegate.db"), (&SMALL, "backlog.db")];
    for (small, place) in sizes {
        let mut new = with_card("elsewhere");
        let restored = succeeds(&new, &[&["store", "restore", &file], small].concat());
        assert!(restored["messages_in"].as_str().unwrap().ends_with(place), "{restored}");
        assert_eq!(std::fs::read(passwords(&new)).unwrap(), b"# set in the web UI\n");
        assert_eq!(succeeds(&new, &["store", "verify"])["messages"], restored["messages"]);
        new.restart();
        let found = QUEUES.map(|queue| drain(&new, queue, 1000));
        for numbers in &found {
            assert!(numbers.len() as u64 >= before && numbers.iter().copied().eq(0..numbers.len() as u64));
        }
        assert!(found[0].len() - found[1].len() <= 1, "the backup is the state of one moment");
        assert_eq!(new.status()["store"]["backlogs"][0]["state"], "in_use");
        assert!(new.stop().success());
        assert!(succeeds(&new, &["store", "verify"])["loss"].is_null());
    }
}

#[test]
fn a_restore_refuses_a_running_gateway_and_a_damaged_backup_and_keeps_what_it_replaces() {
    let mut gateway = started();
    publish(&gateway, &QUEUES, 0..100, (1000, 50));
    let file = backup(&gateway);
    publish(&gateway, &QUEUES, 100..150, (1000, 50));
    assert!(fails(&gateway, &["store", "restore", &file]).contains("stop it first"));
    assert!(gateway.stop().success());
    std::fs::write(gateway.folder().join("data/passwords"), "# newer\n").unwrap();
    let names = ["data/tidegate.db", "data/passwords", "card/backlog.db"];
    let read = |suffix: &str| {
        names.map(|name| std::fs::read(gateway.folder().join(format!("{name}{suffix}"))).unwrap())
    };
    let before = read("");

    let bad = gateway.folder().join("bad.db");
    let mut flipped = std::fs::read(&file).unwrap();
    let cut = flipped[..flipped.len() / 2].to_vec();
    let at = memchr::memmem::rfind(&flipped, &text(50, 1000).as_bytes()[500..520]).unwrap();
    flipped[at] ^= 1;
    for content in [flipped, cut, Vec::new(), b"no backup".to_vec()] {
        std::fs::write(&bad, content).unwrap();
        let said = fails(&gateway, &["store", "restore", bad.to_str().unwrap()]);
        assert!(said.contains("nothing was replaced"), "{said}");
    }
    assert!(read("") == before);

    let restored = succeeds(&gateway, &["store", "restore", &file, "--replace-passwords"]);
    assert_eq!(restored["kept"].as_array().unwrap().len(), 3);
    assert!(read(".replaced-1") == before && !gateway.folder().join(names[1]).exists());
    gateway.restart();
    assert_eq!(gateway.status()["store"]["backlogs"][0]["state"], "in_use");
    for queue in &QUEUES {
        assert!(drain(&gateway, queue, 1000).into_iter().eq(0..100));
    }
}

#[test]
fn a_restore_keeps_newer_passwords_unless_it_is_asked_to_replace_them() {
    let mut gateway = started();
    let passwords = gateway.folder().join("data/passwords");
    std::fs::write(&passwords, "# older\n").unwrap();
    let file = backup(&gateway);
    assert!(gateway.stop().success());
    let restore = |flags: &[&str]| {
        let done = gateway.run(&[&["store", "restore", &file], flags].concat());
        assert!(done.status.success(), "{}", done.output);
        (std::fs::read_to_string(&passwords).unwrap(), done.output.contains("--replace-passwords"))
    };
    assert_eq!(restore(&[]), ("# older\n".to_owned(), false));
    std::fs::write(&passwords, "stolen:!\n").unwrap();
    assert_eq!(restore(&[]), ("stolen:!\n".to_owned(), true));
    assert_eq!(restore(&["--replace-passwords"]), ("# older\n".to_owned(), false));
}

#[test]
#[ignore = "slow"]
fn no_damaged_page_of_a_backup_prints_a_panic() {
    const PAGE_BYTES: usize = 4096;
    let mut gateway = started();
    publish(&gateway, &QUEUES[1..], 0..10, (100, 10));
    let file = backup(&gateway);
    assert!(gateway.stop().success());
    let whole = std::fs::read(&file).unwrap();
    let mut refused = 0;
    // The first byte of a page of redb is its kind: 1 a leaf, 2 a branch. The number of entries follows.
    for at in (0..whole.len()).step_by(PAGE_BYTES).filter(|at| matches!(whole[*at], 1 | 2)).take(12) {
        for offset in [0, 3] {
            let mut damaged = whole.clone();
            damaged[at + offset] = 0xff;
            std::fs::write(&file, damaged).unwrap();
            let done = gateway.run(&["store", "restore", &file]);
            assert!(!done.output.contains("panicked"), "byte {}: {}", at + offset, done.output);
            assert!(done.status.success() || done.output.contains("was replaced"), "{}", done.output);
            refused += usize::from(!done.status.success());
        }
    }
    assert!(refused > 0);
}

#[test]
#[ignore = "slow"]
fn a_copy_of_a_running_store_is_named_as_such_and_not_blamed_on_the_disk() {
    let mut gateway = started();
    if gateway.store_file().metadata().unwrap().created().is_err() {
        return say_skipped("this file system has no creation times");
    }
    // cp has asked for the file's length before a checkpoint made it grow.
    let length = gateway.store_file().metadata().unwrap().len();
    publish(&gateway, &QUEUES[1..], 0..3000, (1000, 50));
    let mut torn = std::fs::read(gateway.store_file()).unwrap();
    assert!(torn.len() as u64 > length);
    torn.truncate(length as usize);
    assert!(gateway.stop().success());
    assert_eq!(succeeds(&gateway, &["store", "verify"])["warnings"], serde_json::json!([]));

    let copy = gateway.folder().join("copy.db");
    std::fs::write(&copy, &torn).unwrap();
    let said = fails(&gateway, &["store", "restore", copy.to_str().unwrap()]);
    assert!(said.contains("is a copy (cp"), "{said}");
    // Over the content of the old file, as cp does it. Only an extended attribute tells then.
    if rustix::fs::setxattr(&copy, "user.test", b"", rustix::fs::XattrFlags::empty()).is_ok() {
        std::fs::write(gateway.store_file(), &torn).unwrap();
        assert!(fails(&gateway, &["store", "verify"]).contains("is a copy (cp"));
    }
    std::fs::rename(&copy, gateway.store_file()).unwrap();
    assert!(fails(&gateway, &["store", "verify"]).contains("is a copy (cp"));
    gateway.restart();
    let status = gateway.run(&["status"]).output;
    assert!(status.contains("made with cp") && !status.to_lowercase().contains("the card"), "{status}");
}
