//! Disks that are full, disks that fail, and a file that is too new. Tests that need root and loop devices
//! say elsewhere that they were skipped.

use tidegate_mqtt::ReasonCode;

use crate::harness::{
    Client, Disk, Gateway, GatewayOptions, Login, Message, PATIENCE, Random, Version, eventually,
    write_script,
};

/// A small WAL, so that a small disk will do.
fn options() -> GatewayOptions {
    ["store.ring=1MiB", "store.disk_reserve=1MiB", "limits.packet_max=64KiB", "limits.store_queue_max=1MiB"]
        .iter()
        .fold(GatewayOptions::new(), |options, setting| options.set(setting))
}

/// A numbered message of about a kilobyte, of characters that the store cannot compress.
fn numbered(number: u64) -> Message {
    let text = Random(number).text(1000);
    Message::new("plant/1", format!("{number} {text}"), 1)
}

fn number_of(message: &Message) -> u64 {
    message.text().split(' ').next().unwrap().parse().unwrap()
}

/// Publishes numbered messages from `first` on until one is refused; the number of the first that was.
fn publish_until_refused(publisher: &mut Client, first: u64) -> u64 {
    const GROUP: u64 = 50;
    for start in (first..).step_by(GROUP as usize) {
        let ids: Vec<_> = (start..start + GROUP).map(|number| send(publisher, number)).collect();
        let reasons: Vec<_> = ids.into_iter().map(|id| publisher.finish(1, id).unwrap()).collect();
        if let Some(at) = reasons.iter().position(|reason| *reason >= 0x80) {
            assert!(reasons[at..].iter().all(|reason| *reason == ReasonCode::QuotaExceeded.byte()));
            return start + at as u64;
        }
    }
    unreachable!("the disk is full sooner")
}

fn send(publisher: &mut Client, number: u64) -> u16 {
    let mut message = numbered(number);
    message.id = publisher.next_id();
    publisher.send(&message).unwrap();
    message.id
}

fn health(gateway: &Gateway) -> (String, String) {
    let health = gateway.status()["health"].clone();
    (health["state"].as_str().unwrap().to_owned(), health["reasons"].to_string())
}

/// Takes the messages `numbers`, in order, and acknowledges each.
fn take(consumer: &mut Client, numbers: std::ops::Range<u64>) {
    for expected in numbers {
        let message = consumer.message().unwrap();
        assert_eq!(number_of(&message), expected);
        consumer.settle(&message).unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn a_full_disk_refuses_new_messages_and_goes_on_delivering_until_there_is_space_again() {
    let Some(disk) = Disk::mount(40) else { return };
    let mut gateway = options().start_in(disk.folder());
    let consumer = Login::persistent(Version::V5, "consumer").receive_max(50);
    consumer.open(gateway.address()).unwrap().subscribe("plant/#", 1).unwrap();
    let publisher = Login::fresh(Version::V5, "publisher");
    let stored = publish_until_refused(&mut publisher.open(gateway.address()).unwrap(), 0);
    assert!(stored > 5000, "{stored} messages fill the disk");
    assert!(
        health(&gateway).0 == "degraded" && health(&gateway).1.contains("full"),
        "{:?}",
        health(&gateway)
    );
    // A client without a word for it keeps its message, because nothing acknowledges it.
    let mut old = Login::fresh(Version::V311, "old").open(gateway.address()).unwrap();
    old.send(&Message { id: 1, ..numbered(stored) }).unwrap();
    assert!(old.closed().unwrap().is_empty());

    disk.fill();
    gateway.kill();
    gateway.restart();
    assert_eq!(health(&gateway).0, "degraded");
    let mut client = consumer.open(gateway.address()).unwrap();
    assert!(client.connack.session_present);
    take(&mut client, 0..stored / 2);
    drop(client);

    disk.give_back();
    let mut client = publisher.open(gateway.address()).unwrap();
    eventually("service", PATIENCE, || match client.publish(&numbered(stored)).unwrap() {
        reason if reason < 0x80 => Ok(()),
        reason => Err(format!("PUBACK 0x{reason:02x}")),
    });
    // It says how full the disk is, and no more that it refuses anybody.
    eventually("health", PATIENCE, || match health(&gateway) {
        (_, reasons) if !reasons.contains("rejected") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let mut client = consumer.open(gateway.address()).unwrap();
    let first = client.message().unwrap();
    assert!(number_of(&first) <= stored / 2, "at most what was in flight comes again");
    client.settle(&first).unwrap();
    take(&mut client, number_of(&first) + 1..stored + 1);
    assert!(gateway.stop().success());
}

/// Publishes numbered messages, one at a time, until the disk fails. Returns how many were acknowledged, and
/// whether the gateway goes on: some systems say that such a disk is full, and then the next message is
/// refused, or waits.
fn publish_until_it_fails(publisher: &mut Client) -> (u64, bool) {
    for number in 0.. {
        match publisher.publish(&numbered(number)) {
            Ok(reason) if reason < 0x80 => {}
            Ok(reason) => {
                assert_eq!(reason, ReasonCode::QuotaExceeded.byte());
                return (number, true);
            }
            Err(error) => return (number, error.kind() == std::io::ErrorKind::TimedOut),
        }
    }
    unreachable!("the disk fails sooner")
}

#[test]
#[ignore = "slow"]
fn after_a_disk_has_failed_nothing_is_acknowledged_and_what_was_is_there_when_it_is_repaired() {
    let Some(mut disk) = Disk::failing(96, 40) else { return };
    let mut gateway = options().expect_error("failed").expect_error("could not").start_in(disk.folder());
    let consumer = Login::persistent(Version::V5, "consumer").receive_max(50);
    consumer.open(gateway.address()).unwrap().subscribe("plant/#", 1).unwrap();
    let mut publisher = Login::fresh(Version::V5, "publisher").open(gateway.address()).unwrap();
    let (acknowledged, goes_on) = publish_until_it_fails(&mut publisher);
    assert!(acknowledged > 1000, "{acknowledged} messages were acknowledged");
    if goes_on {
        // Unless it has ended by now.
        gateway.kill();
    } else {
        assert!(!gateway.await_stop().success());
        assert!(gateway.log().contains("nothing can be acknowledged any more"), "{}", gateway.log());
    }

    disk.repair();
    gateway.restart();
    let mut client = consumer.open(gateway.address()).unwrap();
    assert!(client.connack.session_present);
    take(&mut client, 0..acknowledged);
    drop(client);
    assert!(gateway.stop().success());
}

/// Fills the disk, restarts on it, and has a consumer take everything.
fn fill_and_drain(gateway: &mut Gateway) {
    let consumer = Login::persistent(Version::V5, "consumer").receive_max(50);
    consumer.open(gateway.address()).unwrap().subscribe("plant/#", 1).unwrap();
    let publisher = Login::fresh(Version::V5, "publisher");
    let stored = publish_until_refused(&mut publisher.open(gateway.address()).unwrap(), 0);
    assert!(stored > 1000, "{stored} messages fill the disk");
    gateway.kill();
    gateway.restart();
    let mut client = consumer.open(gateway.address()).unwrap();
    assert!(client.connack.session_present);
    take(&mut client, 0..stored);
    eventually("service", PATIENCE, || {
        match publisher.open(gateway.address()).unwrap().publish(&numbered(stored)).unwrap() {
            reason if reason < 0x80 => Ok(()),
            reason => Err(format!("PUBACK 0x{reason:02x}")),
        }
    });
}

#[test]
fn a_consumer_empties_a_full_disk_with_btrfs() {
    let Some(disk) = Disk::btrfs(120) else { return };
    fill_and_drain(&mut options().start_in(disk.folder()));
}

#[test]
#[ignore = "slow"]
fn a_largest_length_of_files_is_a_disk_that_is_full() {
    let folder = tempfile::tempdir().unwrap();
    let limited = folder.path().join("limited");
    // In blocks of 512 bytes: 20 MiB.
    let script =
        format!("#!/bin/sh\nulimit -f 40960\nexec '{}' \"$@\"\n", crate::harness::program().display());
    write_script(&limited, &script);
    fill_and_drain(&mut options().program(Some(limited)).start());
}

#[test]
#[ignore = "slow"]
fn without_room_for_a_copy_a_store_is_repaired_in_place_or_stays_as_it_is() {
    let Some(disk) = Disk::mount(40) else { return };
    let mut gateway = options().expect_error("damaged").start_in(disk.folder());
    let consumer = Login::persistent(Version::V5, "consumer");
    consumer.open(gateway.address()).unwrap().subscribe("plant/#", 1).unwrap();
    let stored = publish_until_refused(
        &mut Login::fresh(Version::V5, "publisher").open(gateway.address()).unwrap(),
        0,
    );
    gateway.kill();
    // So a gateway remembers that a page could not be read.
    std::fs::write(gateway.folder().join("data/tidegate.db.unreadable"), "").unwrap();
    disk.fill();
    gateway.restart();
    gateway.await_line(&["repaired in place"]);
    gateway.kill();

    // A branch page begins with a 2. These have more than eight children, so they lead to messages.
    let content = std::fs::read(gateway.store_file()).unwrap();
    let file = std::fs::File::options().write(true).open(gateway.store_file()).unwrap();
    for (page, at) in content.chunks(4096).zip((0..).step_by(4096)) {
        if page.starts_with(&[2, 0]) && page[2] > 8 && page[3..8] == [0; 5] {
            std::os::unix::fs::FileExt::write_all_at(&file, &[0; 8], at).unwrap();
        }
    }
    std::fs::write(gateway.folder().join("data/tidegate.db.unreadable"), "").unwrap();
    gateway.spawn();
    assert_eq!(gateway.await_stop().code(), Some(1));
    for part in ["no room for a copy", "make room for", "store.data_dir"] {
        assert!(gateway.log().contains(part), "{}", gateway.log());
    }
    assert!(!gateway.folder().join("data/tidegate.db.tmp").exists());

    // On a larger disk.
    let store = std::fs::read(gateway.store_file()).unwrap();
    let mut gateway = options().expect_error("damaged").prepare();
    std::fs::create_dir(gateway.folder().join("data")).unwrap();
    std::fs::write(gateway.store_file(), store).unwrap();
    std::fs::write(gateway.folder().join("data/tidegate.db.unreadable"), "").unwrap();
    gateway.restart();
    let mut client = consumer.open(gateway.address()).unwrap();
    assert!(client.connack.session_present);
    take(&mut client, 0..stored);
}

#[test]
fn a_full_disk_without_a_store_is_named_with_what_to_do() {
    let Some(disk) = Disk::mount(24) else { return };
    let mut gateway = options().expect_error("stopped").start_in(disk.folder());
    gateway.kill();
    std::fs::remove_file(gateway.store_file()).unwrap();
    disk.fill();
    gateway.spawn();
    assert_eq!(gateway.await_stop().code(), Some(1));
    let log = gateway.log();
    assert!(log.contains("is full: make room for") && log.contains("store.data_dir"), "{log}");
    assert_eq!(log.matches("os error").count(), 0, "nothing is said twice: {log}");
    disk.give_back();
    gateway.restart();
    gateway.assert_serves();
}

#[test]
fn a_backup_for_which_the_disk_has_no_room_leaves_nothing_there_and_says_how_much_it_takes() {
    let Some(disk) = Disk::mount(24) else { return };
    let place = disk.folder();
    let gateway = options().config("# defaults\n").start();
    disk.fill();
    let names = || {
        let entries = std::fs::read_dir(place.path().join("data")).unwrap();
        let mut names: Vec<_> = entries.flatten().map(|entry| entry.file_name()).collect();
        names.sort();
        names
    };
    let before = names();
    let to = place.path().join("data/copy.db").display().to_string();
    let refused = gateway.run(&["store", "backup", &to]);
    assert_eq!(refused.status.code(), Some(1), "{}", refused.output);
    assert!(refused.output.contains("is full: a backup takes up to "), "{}", refused.output);
    assert_eq!(names(), before);
    disk.give_back();
    let done = gateway.run(&["store", "backup", &to]);
    assert_eq!(done.status.code(), Some(0), "{}", done.output);
    gateway.assert_serves();
}

/// Makes the store's file one of format 999, in both copies of its superblock.
fn make_newer(path: &std::path::Path) -> Vec<u8> {
    let mut content = std::fs::read(path).unwrap();
    for block in content.chunks_mut(4096).take(2) {
        block[8..12].copy_from_slice(&999u32.to_le_bytes());
        let sum = crc32c::crc32c(&block[..60]);
        block[60..64].copy_from_slice(&sum.to_le_bytes());
    }
    std::fs::write(path, &content).unwrap();
    content
}

#[test]
fn a_store_of_a_newer_program_is_refused_with_a_remedy_and_left_as_it_is() {
    let mut gateway = options().start();
    assert!(gateway.stop().success());
    let content = make_newer(&gateway.store_file());
    let refused = gateway.second_process();
    assert_eq!(refused.status.code(), Some(1));
    for part in ["format version 999", "use the newer program"] {
        assert!(refused.output.contains(part), "{}", refused.output);
    }
    assert!(std::fs::read(gateway.store_file()).unwrap() == content, "the file has changed");
    let names = std::fs::read_dir(gateway.folder().join("data")).unwrap();
    assert!(names.flatten().all(|entry| !entry.file_name().to_string_lossy().contains("damaged")));
}

/// A message of so many bytes that the store cannot compress.
fn noise(topic: &str, number: u64, bytes: usize) -> Message {
    Message::new(topic, Random(number).bytes(bytes), 1)
}

#[test]
#[ignore = "slow"]
fn alarms_still_get_in_when_telemetry_has_filled_its_part_of_the_disk() {
    let alarms: u64 = std::env::var("TIDEGATE_ALARMS").map_or(1000, |text| text.parse().unwrap());
    let gateway = options()
        .config("[[topic_rule]]\nfilter = \"telemetry/#\"\ndisk_part = 60\n")
        .set("store.disk_max=24MiB")
        .start();
    let login = Login::persistent(Version::V5, "consumer");
    login.open(gateway.address()).unwrap().subscribe("#", 1).unwrap();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let refused = (0..1000).find(|number| {
        device.publish(&noise("telemetry/1", *number, 32 << 10)).unwrap() == ReasonCode::QuotaExceeded.byte()
    });
    let refused = refused.expect("telemetry fills its part");
    let all = (0..alarms).map(|number| Message::new("alarm", number.to_string(), 1));
    assert_eq!(device.publish_all(all, 50).unwrap(), alarms);
    // Nothing that was accepted is lost, and room for telemetry comes back.
    let mut consumer = login.open(gateway.address()).unwrap();
    for expected in 0..refused + alarms {
        let topic = consumer.message().unwrap().topic;
        assert_eq!(topic, if expected < refused { "telemetry/1" } else { "alarm" });
    }
    eventually("room for telemetry", PATIENCE, || {
        match device.publish(&noise("telemetry/1", 0, 100)).unwrap() {
            reason if reason < 0x80 => Ok(()),
            reason => Err(format!("PUBACK 0x{reason:02x}")),
        }
    });
}

#[test]
fn the_largest_packet_for_the_wal_of_an_older_file_fits_behind_unwritten_messages() {
    let mut gateway =
        GatewayOptions::new().config("store.ring = '1MiB'\nlimits.packet_max = '64KiB'\n").start();
    let consumer = Login::persistent(Version::V5, "consumer");
    consumer.open(gateway.address()).unwrap().subscribe("plant/#", 1).unwrap();
    assert!(gateway.stop().success());
    gateway.use_config("[[topic_rule]]\nfilter = 'plant/#'\ndurability = 'relaxed'\nwithin = '10s'\n");
    gateway.restart();
    gateway.await_line(&["limits.packet_max is lowered to 704.0 KiB"]);

    // The rule keeps the first message in the open batch.
    let sizes = [100_000, 720_000];
    let mut camera = Login::fresh(Version::V5, "camera").open(gateway.address()).unwrap();
    for (number, bytes) in (1..).zip(sizes) {
        assert!(camera.publish(&noise("plant/1", number, bytes)).unwrap() < 0x80);
    }
    assert!(gateway.stop().success());

    gateway.restart();
    let mut consumer = consumer.open(gateway.address()).unwrap();
    assert_eq!(sizes.map(|_| consumer.message().unwrap().payload.len()), sizes);
}

#[test]
fn a_packet_that_the_wal_of_an_older_file_does_not_take_is_refused_and_others_go_on() {
    let mut gateway = Gateway::start();
    let consumer = Login::persistent(Version::V5, "consumer");
    consumer.open(gateway.address()).unwrap().subscribe("plant/#", 1).unwrap();
    assert!(gateway.stop().success());
    // That is what the configuration's errors ask for, and the file keeps its WAL of 8 MiB.
    gateway.use_config("store.ring = '32MiB'\nlimits.packet_max = '8MiB'\nlimits.store_queue_max = '8MiB'\n");
    gateway.restart();
    gateway.await_line(&["limits.packet_max is lowered to 5.5 MiB", "tidegate store backup"]);
    let mut camera = Login::fresh(Version::V5, "camera").open(gateway.address()).unwrap();
    assert!(camera.publish(&noise("plant/1", 1, 7 << 20)).is_err());
    for command in ["check", "why"] {
        let said = gateway.run(&[command]).output.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            said.contains("limits.packet_max is lowered") && said.contains("store restore COPY"),
            "{said}"
        );
        assert!(!said.contains("Raise the limit"), "{said}");
    }
    // A record has three quarters of the WAL. What is retained takes its place twice.
    let mut camera = Login::fresh(Version::V5, "camera").open(gateway.address()).unwrap();
    let picture = noise("plant/1", 1, 5 << 20);
    assert!(camera.publish(&Message { retain: true, ..picture.clone() }).unwrap() >= 0x80);
    assert!(camera.publish(&picture).unwrap() < 0x80);
    assert_eq!(consumer.open(gateway.address()).unwrap().message().unwrap().payload.len(), 5 << 20);
    gateway.assert_serves();
    // Brought over to a copy, it has the WAL that is asked for.
    assert!(gateway.stop().success());
    let copy = gateway.folder().join("copy.db");
    assert!(gateway.run(&["store", "backup", copy.to_str().unwrap()]).status.success());
    assert!(gateway.run(&["store", "restore", copy.to_str().unwrap()]).status.success());
    assert!(!gateway.run(&["check"]).output.contains("is lowered"));
    gateway.restart();
    let mut camera = Login::fresh(Version::V5, "camera").open(gateway.address()).unwrap();
    assert!(camera.publish(&noise("plant/1", 1, 7 << 20)).unwrap() < 0x80);
    assert_eq!(consumer.open(gateway.address()).unwrap().message().unwrap().payload.len(), 7 << 20);
}

#[test]
fn a_data_folder_that_cannot_hold_a_socket_is_answered_with_the_key_that_moves_it() {
    let Some(disk) = Disk::exfat(32) else { return };
    let mut gateway = options().expect_error("admin socket").prepare();
    std::os::unix::fs::symlink(disk.path(), gateway.folder().join("data")).unwrap();
    gateway.spawn();
    gateway.await_line(&[" ERROR ", "set admin.socket to"]);
}

#[test]
fn a_store_or_backlog_file_in_an_overlay_is_a_problem_only_if_the_overlay_is_in_ram() {
    for is_in_ram in [true, false] {
        let Some(disk) = Disk::overlay(is_in_ram) else { return };
        let backlog = format!("[[backlog]]\nname = \"b\"\nfile = \"{}/b.db\"\n", disk.path().display());
        let gateway = options().config(&backlog).start_in(disk.folder());
        let reasons = gateway.await_status("the backlog file", |status| {
            status["store"]["backlogs"][0]["away"].is_null().then(|| status["health"]["reasons"].to_string())
        });
        for file in ["tidegate.db", "b.db"] {
            assert_eq!(reasons.contains(&format!("{file} is in an overlay")), is_in_ram, "{reasons}");
        }
        assert_eq!(gateway.run(&["status"]).output.contains("overlayroot=tmpfs:recurse=0"), is_in_ram);
    }
}
