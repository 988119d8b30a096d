//! Watches a running gateway: its memory, and how long a small client waits.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::site::Site;
use crate::harness::{Client, Login, Message, Version};

const READING_EVERY: Duration = Duration::from_millis(50);
const SAMPLE_EVERY: Duration = Duration::from_millis(5);

/// The worst that the probe has seen.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    /// Anonymous memory of the process, in bytes.
    pub memory: u64,
    /// From a small PUBLISH until both its PUBACK and its delivery.
    pub wait: Duration,
}

#[derive(Default)]
pub struct Probe {
    seen: Seen,
    watch: Option<Watch>,
}

/// The threads that watch one process.
struct Watch {
    is_over: Arc<AtomicBool>,
    memory: JoinHandle<u64>,
    wait: JoinHandle<io::Result<Duration>>,
}

impl Probe {
    pub fn start(site: &Site) -> Self {
        let mut probe = Self::default();
        probe.follow(site);
        probe
    }

    /// Watches the process that the site runs now.
    pub fn follow(&mut self, site: &Site) {
        let mut client =
            site.door.admit(Login::fresh(Version::V311, "probe")).open(site.door.address).unwrap();
        client.subscribe("probe", 1).unwrap();
        let pid = site.pid();
        let is_over = Arc::new(AtomicBool::new(false));
        let [ends_samples, ends_readings] = [is_over.clone(), is_over.clone()];

        let memory = std::thread::spawn(move || peak_memory(pid, &ends_samples));
        let wait = std::thread::spawn(move || longest_wait(client, &ends_readings));
        self.watch = Some(Watch { is_over, memory, wait });
    }

    /// Stops watching, before the process is ended.
    pub fn pause(&mut self) {
        let Some(watch) = self.watch.take() else { return };
        watch.is_over.store(true, Relaxed);
        self.seen.memory = self.seen.memory.max(watch.memory.join().unwrap());
        self.seen.wait = self.seen.wait.max(watch.wait.join().unwrap().expect("the small client is served"));
    }

    pub fn finish(&mut self) -> Seen {
        self.pause();
        self.seen
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        if let Some(watch) = &self.watch {
            watch.is_over.store(true, Relaxed);
        }
    }
}

fn peak_memory(pid: u32, is_over: &AtomicBool) -> u64 {
    let mut peak_kib = 0;
    while !is_over.load(Relaxed) {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
        peak_kib = peak_kib.max(kib.unwrap_or(0));
        std::thread::sleep(SAMPLE_EVERY);
    }
    peak_kib << 10
}

fn longest_wait(mut client: Client, is_over: &AtomicBool) -> io::Result<Duration> {
    let mut longest = Duration::ZERO;
    while !is_over.load(Relaxed) {
        let begun = Instant::now();
        client.publish(&Message::new("probe", "21.5", 1))?;
        client.message()?;
        longest = longest.max(begun.elapsed());
        std::thread::sleep(READING_EVERY);
    }
    Ok(longest)
}
