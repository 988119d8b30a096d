//! All limits are filled at once under a cap on the process's data, then it is killed and started again. Its
//! own memory stays below the sum that it states, the start needs no more than the run, and the backlog
//! leaves.
//!
//! With `TIDEGATE_SOAK_PI=true` the limits are the defaults of a Pi with 512 MiB, and the cap is that of its
//! unit. Otherwise they are a sixteenth of those.

#[expect(dead_code, reason = "it is shared with the tests of memory")]
#[path = "../../memory/packets.rs"]
mod packets;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::wire::{Order, Wire};
use super::{mib, parameter};
use crate::harness::{Gateway, GatewayOptions, program, write_script};
use packets::{
    KEPT, QOS_1, QOS_2, RETAIN, connect, connect_with_will, overlapped_topic, overlapping_filters, publish,
    subscribe,
};

/// Three quarters of what such a Pi has for programs.
const CAP_BYTES: u64 = 320 << 20;
/// The defaults there without a cgroup, as the table of `docs/limits.md` has them.
const PI_LIMITS: [(&str, u64); 7] = [
    ("connections_max", 5_000),
    ("sessions_max", 25_000),
    ("subscriptions_memory_max", 32 << 20),
    ("retained_memory_max", 32 << 20),
    ("queue_memory_max", 8 << 20),
    ("outboxes_max", 32 << 20),
    ("read_buffers_max", 16 << 20),
];
const SOCKET_WAIT: Duration = Duration::from_secs(60);
const PING: [u8; 2] = [0xc0, 0];
const PONG: [u8; 2] = [0xd0, 0];

/// Starts the program under the cap, with 1,000 ACL rules.
fn gateway(folder: &Path, part: u64) -> Gateway {
    let capped = folder.join("capped");
    let acl = folder.join("acl");
    let script = format!("#!/bin/sh\nexec prlimit --data={CAP_BYTES} '{}' \"$@\"\n", program().display());
    write_script(&capped, &script);
    let rules: String = (0..1_000).map(|n| format!("allow write plant/line{n}/%c/#\n")).collect();
    std::fs::write(&acl, format!("allow all #\nallow all $queue/#\n{rules}")).unwrap();
    let limits: String = PI_LIMITS.map(|(key, value)| format!("{key} = {}\n", value / part)).concat();
    let small = if part > 1 {
        "packet_max = '256KiB'\nstore_queue_max = '512KiB'\n[store]\nring = '2MiB'"
    } else {
        ""
    };
    let config = format!("[access]\nacl_file = '{}'\n[limits]\n{limits}{small}\n", acl.display());
    GatewayOptions::new().program(Some(capped)).config(&config).start()
}

/// Clients that ask for more than there is.
struct Crowd {
    address: SocketAddr,
    /// Amounts are divided by this.
    part: usize,
    connected: Vec<TcpStream>,
}

impl Crowd {
    fn open(&self, bytes: &[u8]) -> Option<TcpStream> {
        let mut stream = TcpStream::connect(self.address).ok()?;
        stream.set_read_timeout(Some(SOCKET_WAIT)).unwrap();
        stream.set_write_timeout(Some(SOCKET_WAIT)).unwrap();
        stream.write_all(bytes).ok().map(|()| stream)
    }

    /// Sends everything on many connections at once, and gives those that were served to the end.
    fn serve(&self, count: usize, bytes: impl Fn(usize) -> Vec<u8>) -> Vec<TcpStream> {
        let numbers: Vec<usize> = (0..count).collect();
        let mut served = Vec::new();
        for batch in numbers.chunks(self.batch()) {
            let streams: Vec<_> =
                batch.iter().filter_map(|n| self.open(&[bytes(*n), PING.into()].concat())).collect();
            served.extend(streams.into_iter().filter(await_pong));
        }
        served
    }

    fn stay(&mut self, count: usize, bytes: impl Fn(usize) -> Vec<u8>) {
        let served = self.serve(count.div_ceil(self.part), bytes);
        self.connected.extend(served);
    }

    fn visit(&self, count: usize, bytes: impl Fn(usize) -> Vec<u8>) {
        let count = count.div_ceil(self.part);
        for from in (0..count).step_by(self.batch()) {
            self.serve(self.batch().min(count - from), |n| bytes(from + n));
        }
    }

    /// Connections that are opened at a time.
    fn batch(&self) -> usize {
        128 / self.part
    }

    fn fill_state(&mut self) {
        let kept =
            |kind: &str, n: usize, rest: Vec<u8>| [connect(&format!("{kind}-{n}"), KEPT), rest].concat();
        self.stay(200, |n| kept("slow", n, subscribe(["work".to_owned()])));
        let work: Vec<u8> = (1..1_000).flat_map(|id| publish(QOS_1, id, "work", &[], b"")).collect();
        self.visit(1, |n| kept("busy", n, work.clone()));
        let unreleased: Vec<u8> = (1..1_000).flat_map(|id| publish(QOS_2, id, "nobody", &[], b"")).collect();
        self.visit(320, |n| kept("qos2", n, unreleased.clone()));
        self.visit(64, |n| kept("shared", n, subscribe((0..50).map(|k| format!("$share/g/{n}/{k}")))));
        let queue = |n: usize, k| publish(0, 0, &format!("$queue/{n}-{k:01000}"), &[], b"x");
        self.visit(32, |n| kept("queues", n, (0..30).flat_map(|k| queue(n, k)).collect()));
        self.visit(960, |n| kept("plain", n, subscribe((0..100).map(|k| format!("site/{n}/device/{k}/#")))));
        let value = |n: usize, k| publish(RETAIN, 0, &format!("state/{n}/{k}"), &[], &[b'v'; 100]);
        self.visit(160, |n| kept("values", n, (0..1_000).flat_map(|k| value(n, k)).collect()));
        self.visit(1_600, |n| connect_with_will(&format!("will-{n}"), &"w".repeat(10_000), &[]));
    }

    /// Connections that do not read, that stop in the middle of a packet, and that do nothing.
    fn fill_connections(&mut self) {
        let large = publish(0, 0, "flood", &[], &vec![b'f'; 200 << 10]);
        self.stay(4_200, |n| connect(&format!("idle-{n}"), &[]));
        self.visit(25_000, |n| connect(&format!("offline-{n}"), KEPT));
        self.stay(500, |n| connect(&format!("offline-{n}"), KEPT));
        for mut stream in self.connected.iter().rev().take(128 / self.part) {
            stream.set_nonblocking(true).unwrap();
            let _as_much_as_fits = stream.write(&large[..large.len() - 1]);
        }
    }
}

/// Reads until PINGRESP. `false`: the gateway has closed the connection.
fn await_pong(mut stream: &TcpStream) -> bool {
    let mut all = Vec::new();
    let mut buffer = [0; 4096];
    let mut at = 0;
    loop {
        while let Some((head, length)) = header(&all[at.min(all.len())..]) {
            if all[at..].starts_with(&PONG) {
                return true;
            }
            at += head + length;
        }
        match stream.read(&mut buffer) {
            Ok(read @ 1..) => all.extend_from_slice(&buffer[..read]),
            _ => return false,
        }
    }
}

/// The lengths of the fixed header and of the rest.
fn header(bytes: &[u8]) -> Option<(usize, usize)> {
    let last = 1 + bytes.get(1..)?.iter().position(|byte| *byte < 128)?;
    Some((
        last + 1,
        bytes[1..=last].iter().rev().fold(0, |length, byte| length << 7 | usize::from(byte & 127)),
    ))
}

/// The most anonymous memory that the process has while `work` runs.
fn peak_during(pid: i32, work: impl FnOnce()) -> u64 {
    let peak = AtomicU64::new(0);
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Relaxed) {
                let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
                let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
                let kib: Option<u64> = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
                peak.fetch_max(kib.unwrap_or(0) << 10, Relaxed);
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        is_over.store(true, Relaxed);
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
    peak.into_inner()
}

#[test]
#[ignore = "slow"]
fn with_all_limits_filled_memory_stays_below_the_sum_and_a_restart_delivers_the_backlog() {
    let part = if parameter("TIDEGATE_SOAK_PI") == Some(true) { 1 } else { 16 };
    let most = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: most, maximum: most }).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let begun = Instant::now();
    let mut gateway = gateway(folder.path(), part);
    let stated = gateway.status()["memory"]["worst_case_bytes"].as_u64().unwrap();
    let address = gateway.address();
    let backlog = 200_000 / part;
    let mut crowd = Crowd { address, part: part as usize, connected: Vec::new() };
    let running = peak_during(gateway.pid().as_raw_nonzero().get(), || {
        let mut consumer = Wire::open(address, "consumer", false).unwrap();
        consumer.subscribe("backlog").unwrap();
        consumer.close().unwrap();
        let mut publisher = Wire::open(address, "publisher", true).unwrap();
        crowd.stay(128, |n| [connect(&format!("deaf-{n}"), &[]), subscribe(["flood".to_owned()])].concat());
        crowd.fill_state();
        let mut flood = crowd.serve(1, |_| connect("flood", &[])).remove(0);
        crowd.fill_connections();
        for _ in 0..20_000 {
            flood.write_all(&publish(0, 0, "flood", &[], &[b'f'; 500])).unwrap();
        }
        publisher.publish("backlog", 0..backlog, 500, 500).unwrap();
    });
    let full = gateway.status();
    eprintln!("filled after {:.0?}: {}\n{}", begun.elapsed(), full["sessions"], full["memory"]["tracked"]);
    let tracked = |part: &str| full["memory"]["tracked"][part].as_u64().unwrap();
    assert!(tracked("retained") > (31 << 20) / part && tracked("subscriptions") > (20 << 20) / part);
    assert!(tracked("sessions") > 24_900 / part * tidegate_model::limits::SESSION_BYTES);

    gateway.kill();
    drop(crowd);
    gateway.spawn();
    let starting = peak_during(gateway.pid().as_raw_nonzero().get(), || gateway.await_ready());
    let mut order = Order::default();
    let draining = peak_during(gateway.pid().as_raw_nonzero().get(), || {
        Wire::open(address, "consumer", false).unwrap().take_in_order(backlog, &mut order).unwrap();
    });
    eprintln!(
        "own memory: {:.1} MiB with all limits filled, {:.1} MiB at the restart, {:.1} MiB while {} messages left; stated: {:.1} MiB; {:.0?}",
        mib(running),
        mib(starting),
        mib(draining),
        order.taken,
        mib(stated),
        begun.elapsed()
    );
    assert_eq!((order.taken, order.inversions), (backlog, 0));
    assert_eq!(gateway.status()["retained"]["messages"], full["retained"]["messages"]);
    assert!(running.max(draining) <= stated && starting <= running);
}

#[test]
#[ignore = "slow"]
fn messages_with_a_thousand_subscription_identifiers_each_do_not_outgrow_a_record_of_the_store() {
    let config = "[limits]\npacket_max = '256KiB'\nstore_queue_max = '512KiB'\n[store]\nring = '2MiB'\n";
    let gateway = GatewayOptions::new().config(config).start();
    let crowd = Crowd { address: gateway.address(), part: 1, connected: Vec::new() };
    crowd.visit(1, |_| [connect("overlaps", KEPT), subscribe(overlapping_filters())].concat());
    gateway.await_status("the subscriber's end", |status| {
        (status["sessions"]["disconnected"] == 1).then_some(())
    });
    let messages: Vec<u8> =
        (1..=900).flat_map(|id| publish(QOS_1, id, &overlapped_topic(0), &[], b"")).collect();
    let mut publisher = crowd.serve(1, |_| connect("publisher", &[])).remove(0);
    publisher.write_all(&messages).unwrap();
    let mut answers = [0; 900 * 4];
    publisher.read_exact(&mut answers).unwrap();
    assert!(answers.chunks(4).all(|answer| answer.starts_with(&[0x40, 2])), "each has its PUBACK");
}
