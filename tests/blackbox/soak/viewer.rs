//! What the web UI costs: processor time, memory and writes of a gateway with devices, while nobody looks and
//! while somebody does.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::admin::web_access::Site;
use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Version};
use crate::soak::parameter;

/// How long each part is watched unless more is asked for; then the bounds do not hold.
const SECONDS: u64 = 4;
/// Devices, each with a session that is kept.
const DEVICES: usize = 100;
/// So often the page asks.
const EVERY: Duration = Duration::from_secs(2);
/// Of one core, in thousandths.
const CORE_MAX: f64 = 10.0;
/// Memory of a viewer in bytes.
const MEMORY_MAX: u64 = 250_000;

/// What the process has used so far.
#[derive(Debug)]
struct Used {
    /// Processor time of each thread, in nanoseconds.
    threads: HashMap<String, u64>,
    memory: u64,
    commits: u64,
    at: Instant,
}

fn used(gateway: &Gateway) -> Used {
    let pid = gateway.pid().as_raw_nonzero();
    let folders = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    let time = |folder: std::io::Result<std::fs::DirEntry>| {
        let folder = folder.ok()?;
        let text = std::fs::read_to_string(folder.path().join("schedstat")).ok()?;
        Some((folder.file_name().into_string().ok()?, text.split(' ').next()?.parse().ok()?))
    };
    let threads = folders.filter_map(time).collect();
    let commits = gateway.status()["store"]["commits"].as_u64().unwrap();
    Used { threads, memory: gateway.rss(), commits, at: Instant::now() }
}

/// Thousandths of a core between two moments. Threads that have ended meanwhile are left out.
fn load(from: &Used, to: &Used) -> f64 {
    let before = |thread: &String| from.threads.get(thread).copied().unwrap_or_default();
    let nanos: u64 = to.threads.iter().map(|(thread, now)| now.saturating_sub(before(thread))).sum();
    Duration::from_nanos(nanos).as_secs_f64() * 1000.0 / (to.at - from.at).as_secs_f64()
}

/// A browser that keeps its connection, as they do.
struct Viewer {
    stream: TcpStream,
    cookie: String,
}

impl Viewer {
    fn ask(&mut self, path: &str) -> Value {
        write!(
            self.stream,
            "GET {path} HTTP/1.1\r\nHost: {}\r\n{}\r\n\r\n",
            self.stream.peer_addr().unwrap(),
            self.cookie
        )
        .unwrap();
        let mut answer = Vec::new();
        let mut chunk = [0; 16 << 10];
        loop {
            let count = self.stream.read(&mut chunk).unwrap();
            assert!(count > 0, "the connection has ended");
            answer.extend_from_slice(&chunk[..count]);
            let text = String::from_utf8_lossy(&answer);
            let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
            let length = head
                .to_lowercase()
                .lines()
                .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            if length == Some(body.len()) {
                return serde_json::from_str(body).unwrap();
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_viewer_costs_little_and_without_one_nothing_is_written() {
    let wanted: Option<u64> = parameter("TIDEGATE_SOAK_VIEWER_SECONDS");
    let span = Duration::from_secs(wanted.unwrap_or(SECONDS));
    let site = Site::start_in(GatewayOptions::new(), tempfile::tempdir().unwrap(), None);
    let cookie = site.log_in();
    let Site { gateway, port, .. } = site;
    let device = |n| Login::persistent(Version::V5, &format!("device-{n}")).open(gateway.address()).unwrap();
    let mut devices: Vec<Client> = (0..DEVICES).map(device).collect();
    for device in &mut devices {
        device.subscribe("all/#", 1).unwrap();
        device.publish(&Message::new("state", "on", 0)).unwrap();
    }
    gateway.assert_serves();
    // What follows a change is written within half a second.
    std::thread::sleep(Duration::from_secs(1));

    let start = used(&gateway);
    std::thread::sleep(span);
    let alone = used(&gateway);
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut viewer = Viewer { stream, cookie };
    let mut looks = 0u32;
    while alone.at.elapsed() < span {
        let found = viewer.ask(if looks.is_multiple_of(30) {
            "/api/v1/overview"
        } else {
            "/api/v1/overview?history=0"
        });
        assert_eq!(found["flow"]["devices"], DEVICES);
        looks += 1;
        std::thread::sleep((EVERY * looks).saturating_sub(alone.at.elapsed()));
    }
    let watched = used(&gateway);

    let quiet = load(&start, &alone);
    let busy = load(&alone, &watched);
    let memory = watched.memory.saturating_sub(alone.memory);
    eprintln!(
        "{DEVICES} devices for {span:?} each: {quiet:.2} thousandths of a core without a viewer and {busy:.2} with one, which takes {memory} \
         bytes; {looks} looks"
    );
    assert_eq!(
        (start.commits, start.commits),
        (alone.commits, watched.commits),
        "somebody who looks has something written"
    );
    if wanted.is_some() {
        assert!(busy - quiet < CORE_MAX && memory <= MEMORY_MAX, "{quiet:.2} and {busy:.2}, {memory} bytes");
    }
}
