//! The recipe of a store with times, IDs and kept QoS 0 messages, and the check that they leave as the
//! release's own program has sent them.
//!
//! The first half is stored at a date that is three days behind, and is in the cold tier at the kill. The
//! second half is in the WAL. One bridge sends plain messages and the other one packs.

use std::collections::BTreeSet;

use super::{data, folder_with, image, record, releases_since};
use crate::harness::{GatewayOptions, Login, Message, Version};

/// The oldest release that writes such a store.
const FIRST_RELEASE: &str = "0.1.0-3";
/// The store, and one line for each message that the release's program has sent from it.
const FILES: [&str; 2] = ["times.lz4", "times.txt"];
/// Each round has one message of each.
const TOPICS: [(&str, u8); 4] = [("plain/kept", 0), ("packed/kept", 0), ("plain/a", 1), ("packed/a", 1)];
const ROUNDS: usize = 20;

/// Both bridges lead to `central`, a port of 127.0.0.1.
fn options(central: u16) -> GatewayOptions {
    let bridge = |name: &str, more: &str| {
        format!(
            "[[bridge]]\nname = '{name}'\nurl = 'mqtt://127.0.0.1:{central}'\nclient_id = '{name}'\n{more}\n\
             [[bridge.out]]\nfilter = '{name}/#'\nkeep_qos0 = true\n\
             time_property = 'time'\nid_property = 'id'\ntime_field = 'ts'\n"
        )
    };
    GatewayOptions::new().standby().config(&format!(
        "[store]\nring = '1MiB'\n[limits]\npacket_max = '8KiB'\nstore_queue_max = '64KiB'\n{}{}",
        bridge("plain", ""),
        bridge("packed", "pack = { topic = 'packed/pack', receipts = false }")
    ))
}

/// What a central broker gets from a copy of `store`: topic, QoS, ID, time and payload, in each topic's order.
fn sent_from(store: &[u8]) -> String {
    let central = GatewayOptions::new().config("[[unpack]]\nfilter = 'packed/pack'\n").start();
    let mut reader = Login::fresh(Version::V5, "reader").open(central.address()).unwrap();
    for (topic, _) in TOPICS {
        reader.subscribe(topic, 1).unwrap();
    }
    let _gateway = options(central.address().port()).start_in(folder_with(store));
    let mut messages: Vec<Message> = (0..ROUNDS * TOPICS.len()).map(|_| reader.message().unwrap()).collect();
    messages.sort_by(|a, b| a.topic.cmp(&b.topic));
    let line = |message: &Message| {
        let property = |name| message.user.iter().find(|(found, _)| found == name).map_or("-", |(_, it)| it);
        let Message { topic, qos, .. } = message;
        format!("{topic} {qos} {} {} {}\n", property("id"), property("time"), message.text())
    };
    messages.iter().map(line).collect()
}

#[test]
#[ignore = "slow"]
fn the_messages_of_every_release_leave_with_the_times_and_ids_that_it_gave_them() {
    for release in releases_since(FIRST_RELEASE) {
        eprintln!("--- release {release}");
        let [store, sent] = FILES.map(|name| std::fs::read(data(release).join(name)).unwrap());
        let sent = String::from_utf8(sent).unwrap();
        assert_complete(&sent);
        assert_eq!(sent_from(&image::decompress(&store)), sent);
    }
}

/// Each round of each topic is there, with an ID of its own and with its time in both places.
fn assert_complete(sent: &str) {
    let mut ids = BTreeSet::new();
    for (at, line) in sent.lines().enumerate() {
        let [_, _, id, time, payload] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        assert_eq!(payload, format!(r#"{{"round":{},"ts":"{time}"}}"#, at % ROUNDS));
        ids.insert(id);
    }
    assert!(ids.len() == ROUNDS * TOPICS.len() && !ids.contains("-"), "{sent}");
}

/// The harness shifts dates on this processor only.
#[cfg(target_arch = "x86_64")]
mod recipe {
    use std::ops::Range;

    use tidegate_files::system_clock::date;
    use tidegate_model::Wall;
    use tidegate_model::time::rfc3339;

    use super::*;
    use crate::harness::{DAY_SECS, Gateway, free_port};

    /// How far a time may lie outside the recipe's run.
    const TOLERANCE_MILLIS: u64 = 1_000;

    fn publish(gateway: &Gateway, rounds: Range<usize>) {
        let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
        for round in rounds {
            for (topic, qos) in TOPICS {
                device.publish(&Message::new(topic, format!(r#"{{"round":{round}}}"#), qos)).unwrap();
            }
        }
    }

    fn killed() -> Gateway {
        let mut gateway = options(free_port()).prepare();
        gateway.start_with_date(-3 * DAY_SECS);
        publish(&gateway, 0..ROUNDS / 2);
        assert!(gateway.stop().success());
        gateway.restart();
        publish(&gateway, ROUNDS / 2..ROUNDS);
        gateway.kill();
        gateway
    }

    #[test]
    fn what_the_recipe_leaves_is_what_the_check_wants() {
        let from = rfc3339(Wall(date().0 - TOLERANCE_MILLIS));
        let store = std::fs::read(killed().store_file()).unwrap();
        let run = from..rfc3339(Wall(date().0 + TOLERANCE_MILLIS));
        let sent = sent_from(&store);
        record(FILES[0], image::compress(&store));
        record(FILES[1], &sent);
        assert_complete(&sent);
        // Texts of RFC 3339 in UTC sort as their times do.
        let is_true = |line: &str| run.contains(&line.split(' ').nth(3).unwrap().to_owned());
        assert!(sent.lines().all(is_true), "not all in {run:?}:\n{sent}");
    }
}
