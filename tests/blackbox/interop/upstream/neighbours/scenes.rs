//! The bad neighbours. None of them is in the manual's table of how one client can affect others.

use std::time::Duration;

use super::site::{Site, device};
use crate::harness::{Client, Login, Message, PATIENCE, Random, SHORT, Version, eventually};

/// The receive buffer of a device, in place of the megabytes of loopback.
const SMALL_BUFFER_BYTES: usize = 32 << 10;
/// Fast enough to empty the megabytes of loopback's buffers in about a second.
const FLOODED_BYTES_PER_SECOND: u32 = 6_000_000;

pub struct Scene {
    pub name: &'static str,
    /// What differs from the file of `init`.
    pub settings: &'static [&'static str],
    /// Further rules of the bridge.
    pub rules: &'static str,
    /// `None`: the speed of loopback.
    pub uplink_bytes_per_second: Option<u32>,
    /// Returns the clients that stay connected, and neither read nor write.
    pub begin: fn(&Site) -> Vec<Client>,
}

pub static SCENES: [Scene; 13] = [
    scene("sleeping-dashboards", sleeping_dashboards),
    scene("sleepers-and-camera", sleepers_and_camera),
    scene("slow-dashboard", slow_dashboard),
    scene("hung-workers", hung_workers),
    scene("busy-queue", busy_queue),
    scene("pictures", pictures),
    scene("retained-replay", retained_replay),
    Scene { settings: &["bridge[0].out[0].keep_qos0=false"], ..scene("qos0-bursts", qos0_bursts) },
    Scene {
        settings: &["bridge[0].out[0].keep_qos0=false"],
        rules: "[[bridge.out]]\nfilter = 'camera'\nremote_prefix = '%g/'\npriority = 'low'\n",
        uplink_bytes_per_second: Some(FLOODED_BYTES_PER_SECOND),
        ..scene("qos0-flood", qos0_flood)
    },
    Scene { settings: &["store.disk_max=64MiB"], ..scene("retired-device", retired_device) },
    scene("publish-loop", publish_loop),
    scene("login-loops", login_loops),
    scene("open-transaction", open_transaction),
];

pub fn named(name: &str) -> &'static Scene {
    SCENES.iter().find(|scene| scene.name == name).unwrap_or_else(|| panic!("there is no scene {name}"))
}

const fn scene(name: &'static str, begin: fn(&Site) -> Vec<Client>) -> Scene {
    Scene { name, settings: &[], rules: "", uplink_bytes_per_second: None, begin }
}

fn sleeping_dashboards(site: &Site) -> Vec<Client> {
    let dashboards = (0..30).map(|number| site.subscriber(&screen(number).clean(false), "#", 1)).collect();
    stream(site, filler("state", 16_000, 1), 1, Duration::from_millis(50));
    dashboards
}

fn sleepers_and_camera(site: &Site) -> Vec<Client> {
    let sleepers = (0..10).map(|number| site.subscriber(&screen(number), "#", 1)).collect();
    stream(site, filler("camera", 300_000, 1), 1, Duration::from_secs(1));
    sleepers
}

/// It reads a tenth of what it has subscribed to.
fn slow_dashboard(site: &Site) -> Vec<Client> {
    let mut dashboard = site.subscriber(&screen(0), "#", 1);
    site.neighbour.every(Duration::from_millis(300), move |_| dashboard.message().map(drop));
    stream(site, filler("state", 16_000, 1), 1, Duration::from_millis(50));
    Vec::new()
}

/// Each is alone in its shared subscription, and has a megabyte in flight.
fn hung_workers(site: &Site) -> Vec<Client> {
    let worker = |number| site.subscriber(&screen(number), &format!("$share/{number}/work"), 1);
    let workers = (0..17).map(worker).collect();
    site.client("producer").publish_all(vec![filler("work", 100_000, 1); 11], 11).unwrap();
    site.read(site.subscriber(&device("sound worker"), "$share/sound/work", 1), |_| Duration::ZERO);
    site.probe_topic("work", 1);
    workers
}

/// A worker has 10,000 logs to do, and also gets orders.
fn busy_queue(site: &Site) -> Vec<Client> {
    site.client("logger").publish_all(vec![filler("$queue/logs", 100, 1); 10_000], 500).unwrap();
    let login = Login { version: Version::V5, ..device("worker") }.receive_max(20);
    let mut worker = site.subscriber(&login, "$queue/logs", 1);
    worker.subscribe("$queue/orders", 1).unwrap();
    site.read(worker, |_| Duration::from_millis(2));
    site.probe_topic("$queue/orders", 1);
    Vec::new()
}

/// Cameras fire together. Their viewer also watches a door.
fn pictures(site: &Site) -> Vec<Client> {
    site.read(site.subscriber(&screen(0), "hall/#", 0), time_on_wifi);
    stream(site, filler("hall/camera", 500_000, 0), 16, Duration::from_secs(5));
    site.probe_topic("hall/door", 0);
    Vec::new()
}

/// A server that starts gets 10 MB of retained values, and the events of a switch meanwhile.
fn retained_replay(site: &Site) -> Vec<Client> {
    let value = |number| Message { retain: true, ..filler(&format!("home/{number}"), 4000, 1) };
    site.client("hub").publish_all((0..2500).map(value), 200).unwrap();
    site.read(site.subscriber(&screen(0), "home/#", 0), time_on_wifi);
    site.probe_topic("home/switch", 0);
    Vec::new()
}

/// A poller sends its readings in one write. The last one is a probe.
fn qos0_bursts(site: &Site) -> Vec<Client> {
    let mut poller = site.client("poller");
    let readings = Message::new("plc", "21.5", 0).encode(Version::V311).repeat(499);
    site.probe("burst", move |mark| {
        let last = Message::new("up", mark, 0).encode(Version::V311);
        poller.raw(&[&readings[..], &last].concat())
    });
    Vec::new()
}

/// A camera of low priority sends twice what the uplink carries, with unqueued QoS 0.
fn qos0_flood(site: &Site) -> Vec<Client> {
    let picture = filler("camera", FLOODED_BYTES_PER_SECOND as usize / 100, 0);
    stream(site, picture, 10, Duration::from_millis(50));
    eventually("a full uplink", PATIENCE, || {
        let overview = site.gateway.get("/api/v1/overview").1;
        if overview.contains("\"qos0_dropped\"") { Ok(()) } else { Err(overview) }
    });
    Vec::new()
}

/// The centre goes on sending to a pump that never returns, beyond that session's half of the disk.
fn retired_device(site: &Site) -> Vec<Client> {
    site.subscriber(&device("pump").clean(false), "commands/pump", 1).disconnect().unwrap();
    let commands = vec![filler("site/commands/pump", 100_000, 1); 250];
    site.at_centre("scheduler").publish_all(commands, 20).unwrap();
    Vec::new()
}

fn publish_loop(site: &Site) -> Vec<Client> {
    stream(site, Message { retain: true, ..filler("loop", 100, 1) }, 50, Duration::from_millis(100));
    Vec::new()
}

/// One device has an old password, and another one crashes after each login.
fn login_loops(site: &Site) -> Vec<Client> {
    let address = site.gateway.address();
    let period = Duration::from_millis(50);
    site.neighbour.every(period, move |_| {
        assert!(device("outdated").user("meter", "old").open(address).is_err());
        Ok(())
    });
    site.neighbour.every(period, move |_| device("crashing").clean(false).open(address)?.subscribe("#", 1));
    Vec::new()
}

/// A transaction for the probe's queue grows beyond its memory, and is never committed.
fn open_transaction(site: &Site) -> Vec<Client> {
    let mut producer = site.stomp();
    producer.send("BEGIN\ntransaction:t\n\n\0");
    let frame = format!("SEND\ntransaction:t\ndestination:/queue/jobs\n\n{}\0", "x".repeat(10_000));
    site.neighbour.every(Duration::from_millis(50), move |_| {
        producer.send(&frame);
        Ok(())
    });
    Vec::new()
}

fn screen(number: u32) -> Login {
    device(&format!("screen-{number}")).receive_buffer(SMALL_BUFFER_BYTES)
}

/// At 3 MB a second.
fn time_on_wifi(message: &Message) -> Duration {
    Duration::from_micros(message.payload.len() as u64 / 3)
}

/// A message that is no mark, and that the store cannot compress.
fn filler(topic: &str, bytes: usize, qos: u8) -> Message {
    let mut random = Random(1);
    let payload: Vec<_> = (0..bytes).map(|_| random.number() as u8 | 0x80).collect();
    Message::new(topic, payload, qos)
}

/// Publishes the message `count` times in each period, without waiting for acknowledgements.
fn stream(site: &Site, mut message: Message, count: usize, period: Duration) {
    let mut publisher = site.client("streamer");
    site.neighbour.every(period, move |_| {
        for _ in 0..count {
            message.id = if message.qos > 0 { publisher.next_id() } else { 0 };
            publisher.send(&message)?;
        }
        while publisher.poll(SHORT)?.is_some() {}
        Ok(())
    });
}
