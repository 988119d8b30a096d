//! A gateway that is killed in the middle of a compaction opens its store as after any other kill: without
//! reading all of it.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::harness::{
    Gateway, GatewayOptions, Login, Message, PATIENCE, Random, Version, eventually, program,
};

/// Kills of a run that does not say otherwise.
const KILLS_DEFAULT: u64 = 4;
/// Of each message's payload: noise, which no compressing makes smaller.
const PAYLOAD: usize = 16 << 10;
/// Messages that stay, and messages that make place before each compaction.
const STAYING: u64 = 1500;
const GOING: u64 = 500;
/// What a start may read beyond one after an ordinary kill: how full the WAL is differs.
const MORE_BYTES_MAX: u64 = 4 << 20;

/// Messages for a session that is offline.
fn fill(gateway: &Gateway, id: &str, messages: u64, random: &mut Random) {
    let mut client = Login::persistent(Version::V5, id).open(gateway.address()).unwrap();
    let topic = format!("for/{id}");
    client.subscribe(&topic, 1).unwrap();
    drop(client);
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish_all((0..messages).map(|_| Message::new(&topic, random.bytes(PAYLOAD), 1)), 20).unwrap();
}

/// Leaves a part of the file free, and begins to give it back.
fn compact(gateway: &Gateway, random: &mut Random) -> Child {
    fill(gateway, "goes", GOING, random);
    let mut client = Login::fresh(Version::V5, "goes").open(gateway.address()).unwrap();
    // The end of the old session is durable with what is acknowledged after it.
    client.publish(&Message::retained("gone", "goes", 1)).unwrap();
    // Otherwise a kill may come before its segments are removed, and the start would read them too.
    eventually("the removal of its messages", PATIENCE, || {
        let stats: serde_json::Value = serde_json::from_str(&gateway.get("/store/stats").1).unwrap();
        let stored = stats["cold_stored_bytes"].as_u64().unwrap();
        if stored < (STAYING + GOING / 10) * PAYLOAD as u64 { Ok(()) } else { Err(format!("{stored} bytes")) }
    });
    let mut command = Command::new(program());
    command.args(["store", "compact", "--data-dir"]).arg(gateway.folder().join("data"));
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

/// Bytes that the process has read until now.
fn bytes_read(gateway: &Gateway) -> u64 {
    let path = format!("/proc/{}/io", gateway.pid().as_raw_nonzero());
    let text = std::fs::read_to_string(path).unwrap();
    text.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
}

#[test]
#[ignore = "slow"]
fn a_compaction_that_is_killed_anywhere_leaves_a_store_that_opens_at_once() {
    let kills =
        std::env::var("TIDEGATE_COMPACTION_KILLS").map_or(KILLS_DEFAULT, |text| text.parse().unwrap());
    let mut random = Random::for_test("compactions");
    let options =
        GatewayOptions::new().config("# defaults\n").set("store.ring=1MiB").set("limits.packet_max=64KiB");
    let mut gateway = options.start();
    fill(&gateway, "stays", STAYING, &mut random);
    let mut whole = compact(&gateway, &mut random);
    let begun = Instant::now();
    assert!(whole.wait().unwrap().success());
    let took = begun.elapsed();
    // Not a number: a program that was built for tests looks through all of redb's pages at every start.
    gateway.kill();
    gateway.restart();
    let usual = bytes_read(&gateway);
    let mut most = 0;
    for _ in 0..kills {
        let mut compaction = compact(&gateway, &mut random);
        std::thread::sleep(Duration::from_micros(random.below(took.as_micros() as u64)));
        gateway.kill();
        compaction.wait().unwrap();
        gateway.restart();
        most = most.max(bytes_read(&gateway));
        assert_eq!(gateway.status()["queues_total"]["messages"], STAYING);
        let left = gateway.folder().join("data/tidegate.db.compact");
        assert!(!left.exists(), "what a killed compaction leaves is removed");
    }
    eprintln!("{kills} kills; a start reads at most {most} bytes, after an ordinary kill {usual}");
    assert!(most <= usual + MORE_BYTES_MAX, "a start has read {most} bytes, and usually reads {usual}");
    let done = gateway.run(&["store", "verify"]);
    assert!(done.status.success(), "{}", done.output);
}
