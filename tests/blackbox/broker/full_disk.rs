//! A long outage fills the disk: each file stays within its bound, whoever filled it gives way, and the
//! backlog always leaves.
//!
//! `TIDEGATE_DISK_SIZES=n` tries n sizes of messages from 100 B to 1 MB, in the store's own file and in a
//! second one. `TIDEGATE_DISK_ROUNDS=n` fills and drains the queues n times on a disk that another program
//! keeps full, also with the default sizes.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use serde_json::Value;

use crate::harness::{
    Client, Disk, Gateway, GatewayOptions, Login, Message, PATIENCE, Proxy, Random, Version, eventually,
};

const MIB: u64 = 1 << 20;
/// Bytes that a publisher has in flight.
const BURST_BYTES: usize = 512 << 10;

/// A central broker that takes everything, behind an uplink that is down.
fn outage() -> (Gateway, Proxy) {
    let central = Gateway::start();
    let uplink = Proxy::to(central.address()).unwrap();
    uplink.cut();
    (central, uplink)
}

/// `more` continues the section of the bridge.
fn with_default_sizes(uplink: &Proxy, more: &str) -> GatewayOptions {
    let config = format!(
        "[[bridge]]\nname = \"dc\"\nurl = \"mqtt://{}\"\nclient_id = \"gateway\"\nbackoff_min = \"50ms\"\nbackoff_max = \"200ms\"\n\
         out = [{{ filter = \"plant/#\" }}, {{ filter = \"alarm\", priority = \"high\" }}]\n{more}",
        uplink.address()
    );
    GatewayOptions::new().config(&config)
}

/// As [`with_default_sizes`], with a small WAL.
fn options(uplink: &Proxy, more: &str) -> GatewayOptions {
    let small = ["store.ring=1MiB", "limits.packet_max=128KiB", "limits.store_queue_max=1MiB"];
    small.iter().fold(with_default_sizes(uplink, more), |options, setting| options.set(setting))
}

/// Publishes payloads that do not compress.
struct Device {
    client: Client,
    random: Random,
}

impl Device {
    fn at(gateway: &Gateway) -> Self {
        Self {
            client: Login::fresh(Version::V5, "device").open(gateway.address()).unwrap(),
            random: Random(1),
        }
    }

    fn noise(&mut self, topic: &str, bytes: usize) -> Message {
        let mut payload = Vec::with_capacity(bytes + 8);
        while payload.len() < bytes {
            payload.extend_from_slice(&self.random.number().to_le_bytes());
        }
        Message::new(topic, &payload[..bytes], 1)
    }

    /// Sends several at once; returns how many are acknowledged, and whether that is all.
    fn burst(&mut self, topic: &str, bytes: usize) -> (u64, bool) {
        let send = |_| {
            let message = Message { id: self.client.next_id(), ..self.noise(topic, bytes) };
            self.client.send(&message).unwrap();
            message.id
        };
        let ids: Vec<u16> = (0..(BURST_BYTES / bytes).clamp(1, 500)).map(send).collect();
        let taken = ids.iter().filter(|id| self.client.finish(1, **id).unwrap() < 0x80).count();
        (taken as u64, taken == ids.len())
    }

    /// Publishes until a message is refused or `most` bytes are taken, and looks after each burst. Returns
    /// how many are acknowledged.
    fn fill(&mut self, topic: &str, bytes: usize, most: u64, mut look: impl FnMut()) -> u64 {
        let mut taken = 0;
        loop {
            let (more, is_all) = self.burst(topic, bytes);
            taken += more;
            look();
            if !is_all || taken * bytes as u64 >= most {
                return taken;
            }
        }
    }

    fn is_taken(&mut self, topic: &str, bytes: usize) -> Result<(), String> {
        let message = self.noise(topic, bytes);
        let reason = self.client.publish(&message).unwrap();
        if reason < 0x80 { Ok(()) } else { Err(format!("PUBACK 0x{reason:02x}")) }
    }
}

fn waiting(status: &Value) -> u64 {
    status["links"][0]["queue_messages"].as_u64().unwrap()
}

fn await_drain(gateway: &Gateway) {
    let mut left = u64::MAX;
    while left > 0 {
        left = gateway
            .await_status("a shorter backlog", |status| Some(waiting(status)).filter(|now| *now < left));
    }
}

fn occupied(file: &Path) -> u64 {
    std::fs::metadata(file).unwrap().blocks() * 512
}

/// Fills one file. With `drop-head` half as much again passes through it.
fn fill_file(bytes: usize, is_second: bool, overflow: &str) {
    let (_central, uplink) = outage();
    let card = tempfile::tempdir().unwrap();
    let card = card.path().join("backlog.db");
    let ring = if bytes > 100_000 { 4 * MIB } else { MIB };
    let most = if is_second { 64 * MIB } else { 24 * MIB };
    let mut more = format!("[[queue_rule]]\nclient = \"$bridge/dc\"\noverflow = \"{overflow}\"\n");
    if is_second {
        more += &format!(
            "backlog = \"card\"\n[[backlog]]\nname = \"card\"\nfile = \"{}\"\ndisk_max = \"64MiB\"\n",
            card.display()
        );
    }
    let options =
        options(&uplink, &more).set("store.disk_max=24MiB").set(&format!("store.ring={}MiB", ring / MIB));
    let gateway = options.set(&format!("limits.packet_max={}KiB", ring / 4096)).start();
    let file = if is_second { card } else { gateway.store_file() };
    let mut peak = 0;
    let taken =
        Device::at(&gateway).fill("plant/a", bytes, most * 3 / 2, || peak = peak.max(occupied(&file)));
    let kept = waiting(&gateway.status()) * bytes as u64;
    println!(
        "{bytes} B, {overflow}: {} KiB of {} at most, {} KiB of payloads",
        peak >> 10,
        most >> 10,
        kept >> 10
    );
    assert!(peak <= most + ring, "{bytes} B: the file takes {peak} bytes");
    assert!(kept > most / 5, "{bytes} B: it holds {kept} bytes");
    assert_eq!(taken * bytes as u64 >= most * 3 / 2, overflow == "drop-head", "{bytes} B: {taken} are taken");
}

#[test]
#[ignore = "slow"]
fn each_file_stays_within_its_bound_whatever_the_size_of_messages() {
    let Ok(steps) = std::env::var("TIDEGATE_DISK_SIZES").map(|text| text.parse::<i32>().expect("a number"))
    else {
        fill_file(33_000, false, "drop-head");
        return fill_file(17_000, true, "reject");
    };
    for step in 0..steps {
        let bytes = (100.0 * 10_000f64.powf(f64::from(step) / f64::from(steps - 1))).round() as usize;
        fill_file(bytes, false, ["reject", "drop-head"][step as usize % 2]);
        fill_file(bytes, true, ["drop-head", "reject"][step as usize % 2]);
    }
}

/// Three outages on one ext4, whose last byte somebody else takes once the first backlog has so many bytes,
/// and keeps.
fn fill_ext4(reserve: &str, bytes: usize, first_backlog: u64) {
    let Some(disk) = Disk::mount(32) else { return };
    let (_central, uplink) = outage();
    let gateway = options(&uplink, "").set(&format!("store.disk_reserve={reserve}")).start_in(disk.folder());
    let mut device = Device::at(&gateway);
    let mut taken = device.fill("plant/a", bytes, first_backlog, || {});
    disk.fill();
    for outage in 0..3 {
        taken += device.fill("plant/a", bytes, u64::MAX, || {});
        assert!(taken * bytes as u64 > 3 * MIB, "outage {outage}: {taken} messages");
        assert_eq!(waiting(&gateway.status()), std::mem::take(&mut taken));
        uplink.mend();
        await_drain(&gateway);
        eventually("room", PATIENCE, || device.is_taken("plant/a", bytes));
        await_drain(&gateway);
        uplink.cut();
        gateway.await_status("a disk that is not full", |status| {
            (status["store"]["used_bytes"].as_u64().unwrap() < MIB).then_some(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_backlog_leaves_an_ext4_that_the_gateway_has_filled_and_publishers_are_taken_again() {
    fill_ext4("0B", 17_000, u64::MAX);
}

#[test]
#[ignore = "slow"]
fn the_backlog_leaves_an_ext4_that_somebody_else_has_filled_and_publishers_are_taken_again() {
    fill_ext4("8MiB", 33_000, 4 * MIB);
}

#[test]
fn the_backlog_leaves_a_full_exfat_with_and_without_a_restart() {
    let Some(disk) = Disk::exfat(32) else { return };
    let (_central, uplink) = outage();
    let folder = disk.folder();
    let socket = format!("admin.socket={}", folder.path().join("admin.sock").display());
    let mut gateway = options(&uplink, "").set("store.disk_reserve=4MiB").set(&socket).start_in(folder);
    for restarts in [false, true] {
        let mut device = Device::at(&gateway);
        let taken = device.fill("plant/a", 32_000, u64::MAX, || {});
        assert!(taken * 32_000 > 8 * MIB, "{taken} messages");
        let alarms = device.fill("alarm", 9000, u64::MAX, || {});
        if restarts {
            gateway.stop();
            gateway.restart();
        }
        assert_eq!(waiting(&gateway.status()), taken + alarms);
        uplink.mend();
        await_drain(&gateway);
        uplink.cut();
        gateway.await_status("the room of the backlog", |status| {
            (status["store"]["used_bytes"].as_u64().unwrap() < MIB).then_some(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_nearly_full_disk_gets_its_space_back_after_a_drain_and_the_next_outage_still_has_room() {
    let Some(disk) = Disk::mount(96) else { return };
    let (_central, uplink) = outage();
    let gateway = options(&uplink, "").set("store.disk_reserve=8MiB").start_in(disk.folder());
    let mut device = Device::at(&gateway);
    device.fill("plant/a", 64_000, u64::MAX, || {});
    assert!(occupied(&gateway.store_file()) > 64 * MIB);
    let _log = RunawayLog::on(&disk);
    uplink.mend();
    await_drain(&gateway);
    uplink.cut();
    eventually("a smaller file", PATIENCE, || match occupied(&gateway.store_file()) / MIB {
        ..52 => Ok(()),
        mib => Err(format!("{mib} MiB")),
    });
    let taken = device.fill("plant/a", 64_000, u64::MAX, || {});
    assert!(taken * 64_000 > MIB, "{taken} messages");
    uplink.mend();
    await_drain(&gateway);
}

/// Another program's log, which takes each free block of a disk without pause.
struct RunawayLog {
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl RunawayLog {
    /// Returns when the disk is full.
    fn on(disk: &Disk) -> Self {
        let mut file = File::create(disk.path().join("runaway.log")).unwrap();
        let is_over = Arc::new(AtomicBool::new(false));
        let failures = Arc::new(AtomicU64::new(0));
        let stop = is_over.clone();
        let failed = failures.clone();
        let thread = std::thread::spawn(move || {
            let large = vec![1; 256 << 10];
            let small = [1; 4096];
            while !stop.load(Ordering::Relaxed) {
                if file.write(&large).is_err() && file.write(&small).is_err() {
                    failed.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        let log = Self { is_over, thread: Some(thread) };
        eventually("a full disk", PATIENCE, || match failures.load(Ordering::Relaxed) {
            0 => Err("the log still grows".to_owned()),
            _ => Ok(()),
        });
        log
    }
}

impl Drop for RunawayLog {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
    }
}

/// Outages that fill the queues, on an ext4 that a log keeps full once the first backlog has so many bytes.
/// The gateway is killed with a backlog in one round of three, and after the drain in another.
fn fill_and_drain_beside_a_log(rounds: u32, has_default_sizes: bool, first_backlog: u64) {
    let Some(disk) = Disk::mount(if has_default_sizes { 160 } else { 32 }) else { return };
    let (_central, uplink) = outage();
    let options = if has_default_sizes {
        with_default_sizes(&uplink, "")
    } else {
        options(&uplink, "").set("store.disk_reserve=8MiB")
    };
    let mut gateway = options.start_in(disk.folder());
    let mut taken = Device::at(&gateway).fill("plant/a", 17_000, first_backlog, || {});
    let _log = RunawayLog::on(&disk);
    for round in 0..rounds {
        let mut device = Device::at(&gateway);
        taken += device.fill("plant/a", [17_000, 1000, 33_000, 5000][round as usize % 4], u64::MAX, || {});
        // Alarms may use the reserve too.
        taken += device.fill("alarm", 9000, u64::MAX, || {});
        if round % 3 == 1 {
            gateway.kill();
            gateway.restart();
        }
        // What was delivered just before the last kill may wait again.
        assert!(waiting(&gateway.status()) >= taken, "round {round}");
        uplink.mend();
        await_drain(&gateway);
        if round.is_multiple_of(3) {
            gateway.kill();
            gateway.restart();
            await_drain(&gateway);
        }
        let mut device = Device::at(&gateway);
        for topic in ["plant/a", "alarm"] {
            eventually("room", PATIENCE, || device.is_taken(topic, 1000));
        }
        await_drain(&gateway);
        uplink.cut();
        gateway.await_status("the room of the backlog", |status| {
            (status["store"]["used_bytes"].as_u64().unwrap() < 2 * MIB).then_some(())
        });
        println!(
            "round {round}: {taken} messages, {} KiB in the file",
            occupied(&gateway.store_file()) >> 10
        );
        taken = 0;
    }
}

#[test]
#[ignore = "slow"]
fn publishers_are_taken_after_each_drain_on_an_ext4_that_a_log_keeps_full() {
    let Ok(rounds) = std::env::var("TIDEGATE_DISK_ROUNDS").map(|text| text.parse().expect("a number")) else {
        return fill_and_drain_beside_a_log(2, false, 4 * MIB);
    };
    for has_default_sizes in [false, true] {
        for first_backlog in [0, 4 * MIB, u64::MAX] {
            println!("default sizes: {has_default_sizes}, first backlog: {first_backlog}");
            fill_and_drain_beside_a_log(rounds, has_default_sizes, first_backlog);
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_full_disk_takes_an_alarm_at_once_and_other_messages_before_a_fiftieth_of_the_backlog_has_left() {
    let (_central, uplink) = outage();
    let gateway = options(&uplink, "rate_max = 10\n").set("store.disk_max=16MiB").start();
    let mut device = Device::at(&gateway);
    // What is on its way to the disk is counted generously, so the first refusal may come a little early.
    let mut backlog = device.fill("plant/a", 4000, u64::MAX, || {});
    while let (more @ 1.., _) = device.burst("plant/a", 4000) {
        backlog += more;
    }
    gateway.await_line(&[" WARN ", "the disk is nearly full"]);
    device.is_taken("alarm", 100).unwrap();
    uplink.mend();
    eventually("room", PATIENCE, || device.is_taken("plant/alarm", 100));
    let left = (backlog + 2).saturating_sub(waiting(&gateway.status()));
    println!("an alarm of normal priority was taken after {left} of {backlog} messages");
    assert!(left < backlog / 50, "{left} of {backlog}");
}

#[test]
#[ignore = "slow"]
fn a_backlog_is_moved_on_a_full_disk() {
    let (_central, uplink) = outage();
    let gateway = options(&uplink, "").set("store.disk_max=16MiB").start();
    let backlog = Device::at(&gateway).fill("plant/a", 17_000, u64::MAX, || {});
    let moved = gateway.run(&["queue", "move", "$bridge/dc", "--to", "kept"]);
    assert!(
        moved.status.success() && moved.output.contains(&format!("{backlog} messages")),
        "{}",
        moved.output
    );
    assert!(occupied(&gateway.store_file()) <= 17 * MIB);
}

#[test]
#[ignore = "slow"]
fn a_forgotten_session_and_a_dashboard_that_acknowledges_nothing_give_way_and_are_named() {
    let (_central, uplink) = outage();
    uplink.mend();
    let gateway = options(&uplink, "").set("store.disk_max=24MiB").start();
    let mut device = Device::at(&gateway);
    let mut publish = |count: u64| {
        for _ in 0..count {
            assert!(device.burst("plant/a", 8000).1, "everybody else goes on");
            await_drain(&gateway);
        }
        count * (BURST_BYTES / 8000) as u64
    };
    let mut dashboard = Login::fresh(Version::V5, "dashboard").open(gateway.address()).unwrap();
    dashboard.subscribe("plant/#", 1).unwrap();
    publish(40);
    gateway.await_line(&["dashboard", "is disconnected: it does not acknowledge its messages"]);
    assert!(gateway.run(&["status"]).output.contains("dashboard"));

    let logger = Login::persistent(Version::V5, "old-logger");
    logger.open(gateway.address()).unwrap().subscribe("plant/#", 1).unwrap();
    let sent = publish(60);
    gateway.await_line(&[
        " WARN ",
        "old-logger is offline and fills the disk",
        "tidegate session end old-logger",
    ]);
    let status = gateway.status();
    assert!(status["health"]["reasons"].to_string().contains("old-logger is offline and fills the disk"));
    assert!(!status["health"]["reasons"].to_string().contains("old-logger is full"), "{status}");
    let queue =
        status["queues"].as_array().unwrap().iter().find(|queue| queue["name"] == "old-logger").unwrap();
    let kept = queue["messages"].as_u64().unwrap();
    let missed = queue["dropped"]["queue_full_newest"].as_u64().unwrap();
    assert!(kept + missed == sent && kept > sent / 3 && missed > sent / 4, "{queue}");
    assert!(status["health"]["reasons"].to_string().contains("publishers are accepted"), "{status}");
}

#[test]
#[ignore = "slow"]
fn a_first_bridge_makes_stalled_sessions_give_way_without_a_restart() {
    let (central, _) = outage();
    let settings = [
        "store.ring=1MiB",
        "store.disk_max=16MiB",
        "limits.packet_max=128KiB",
        "limits.store_queue_max=1MiB",
    ];
    let gateway =
        settings.iter().fold(GatewayOptions::new().config("# no bridge\n"), |all, one| all.set(one)).start();
    Login::persistent(Version::V5, "laptop")
        .open(gateway.address())
        .unwrap()
        .subscribe("plant/#", 1)
        .unwrap();
    let mut device = Device::at(&gateway);
    device.fill("plant/a", 8000, u64::MAX, || {});

    let url = format!("mqtt://{}", central.address());
    let bridge =
        format!("[[bridge]]\nname = 'dc'\nurl = '{url}'\nclient_id = 'g'\nout = [{{ filter = 'plant/#' }}]");
    std::fs::write(gateway.folder().join("tidegate.toml"), bridge).unwrap();
    let reloaded = gateway.run(&["reload"]).output;
    assert!(reloaded.contains("is added") && !reloaded.contains("restart"), "{reloaded}");
    eventually("room", PATIENCE, || device.is_taken("plant/a", 8000));
}

#[test]
#[ignore = "slow"]
fn sessions_that_share_a_full_disk_are_named_together_and_leave_an_outage_half_of_it_after_a_restart() {
    let (_central, uplink) = outage();
    let mut gateway = options(&uplink, "").set("store.disk_max=16MiB").start();
    for name in ["a", "b", "c", "d", "e"] {
        Login::persistent(Version::V5, name).open(gateway.address()).unwrap().subscribe("local", 1).unwrap();
    }
    let (collected, status) = fill_until_rejection_is_reported(&gateway, "local");
    assert_eq!(status.matches("fills the disk").count(), 1, "{status}");
    assert!(status.contains("shared with b, c, d and e"), "{status}");

    gateway.kill();
    gateway.restart();
    let (accepted, _) = fill_until_rejection_is_reported(&gateway, "plant/a");
    assert!((collected * 2 / 5..collected * 3 / 5).contains(&accepted), "{accepted} beside {collected}");
}

/// Publishes again after each rejection, since a checkpoint can still free room. Returns how many messages were
/// accepted, and the text of `status`.
fn fill_until_rejection_is_reported(gateway: &Gateway, topic: &str) -> (u64, String) {
    let mut device = Device::at(gateway);
    let mut accepted = 0;
    eventually("a report of the rejected publisher", PATIENCE, || {
        accepted += device.fill(topic, 8000, u64::MAX, || {});
        let status =
            gateway.run(&["status", "--all"]).output.split_whitespace().collect::<Vec<_>>().join(" ");
        if status.contains("are rejected") { Ok((accepted, status)) } else { Err(status) }
    })
}
