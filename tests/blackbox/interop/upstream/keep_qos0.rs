//! `keep_qos0` with Mosquitto as the central broker: cuts of the uplink, kills of the gateway, and a
//! Sparkplug node.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::Upstream;
use super::failover::from_environment;
use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Page, Proxy, Random, Version, pages};
use crate::interop::tools::{self, Clients, Tools};

/// What a kill may take of QoS 0.
const LAST_SECOND: Duration = Duration::from_secs(1);
/// Messages that the device writes before it waits for their acknowledgements.
const BURST: u64 = 200;

/// A gateway whose uplink can be cut, and a reader at its central broker.
struct Site {
    gateway: Gateway,
    uplink: Proxy,
    reader: Client,
    _central: Upstream,
}

impl Site {
    fn start(tools: &Tools, filter: &str) -> Self {
        let central = Upstream::start(tools);
        let mut reader = Login::fresh(Version::V5, "reader")
            .keep_alive(3600)
            .receive_max(1000)
            .open(central.address())
            .unwrap();
        // With the lines of the manual Mosquitto queues all QoS 1 for it, so it reads at the end.
        reader.subscribe(filter, 1).unwrap();
        let uplink = Proxy::to(central.address()).unwrap();
        let config = format!(
            "[[bridge]]\nname = \"dc\"\nurl = \"mqtt://{}\"\nclient_id = \"gateway\"\nbackoff_min = \"50ms\"\nbackoff_max = \"200ms\"\n\
             [[bridge.out]]\nfilter = \"{filter}\"\nkeep_qos0 = true\n",
            uplink.address()
        );
        let site = Self {
            // Frequent cuts look like a second client with the same identifier.
            gateway: GatewayOptions::new().expect_error("client_id").config(&config).start(),
            uplink,
            reader,
            _central: central,
        };
        site.await_bridge(true);
        site
    }

    fn await_bridge(&self, is_up: bool) {
        self.gateway.await_status("the bridge", |status| {
            ((status["links"][0]["state"] == "up") == is_up).then_some(())
        });
    }

    fn device(&self) -> Client {
        Login::fresh(Version::V5, "device").open(self.gateway.address()).unwrap()
    }

    /// The numbers that have reached the central broker, each as it came first.
    fn first_copies(&mut self) -> Vec<u64> {
        self.device().publish(&Message::new("plant/end", "end", 1)).unwrap();
        let all = self.reader.messages_until("end").unwrap();
        let mut seen = BTreeSet::new();
        all.iter().map(|message| message.text().parse().unwrap()).filter(|n| seen.insert(*n)).collect()
    }
}

/// A device that publishes numbers with QoS 0 and 1 at random. Of each it knows the QoS and when it was sent.
struct Device {
    random: Random,
    sent: Vec<(u8, Instant)>,
}

impl Device {
    /// Returns when the gateway has read all of them. `qos1_percent`: the share of QoS 1.
    fn publish(&mut self, client: &mut Client, count: u64, qos1_percent: u64) {
        for burst in (0..count).step_by(BURST as usize) {
            let mut unacknowledged = Vec::new();
            for _ in burst..count.min(burst + BURST) {
                let qos = u8::from(self.random.percent(qos1_percent));
                let id = if qos == 1 { client.next_id() } else { 0 };
                let topic = format!("plant/{}", self.random.below(5));
                self.sent.push((qos, Instant::now()));
                client
                    .send(&Message { id, ..Message::new(&topic, (self.sent.len() - 1).to_string(), qos) })
                    .unwrap();
                unacknowledged.extend((qos == 1).then_some(id));
            }
            for id in unacknowledged {
                assert_eq!(client.finish(1, id).unwrap(), 0);
            }
            client.ping().unwrap();
        }
    }
}

/// `TIDEGATE_QOS0_MESSAGES` in all, `TIDEGATE_QOS0_CUTS` cuts.
#[test]
fn qos_0_and_1_all_arrive_in_order_through_cuts_of_the_uplink() {
    let Some(tools) = Tools::find() else { return };
    let count = from_environment("TIDEGATE_QOS0_MESSAGES", 2_000);
    let cuts = from_environment("TIDEGATE_QOS0_CUTS", 4);
    let mut site = Site::start(&tools, "plant/#");
    let mut device = Device { random: Random::for_test("keep_qos0 cuts"), sent: Vec::new() };
    let mut client = site.device();
    for cut in 0..cuts {
        device.publish(&mut client, count / cuts / 2, 30);
        // Every second time nobody is told, so what is in flight is lost on the way.
        if cut % 2 == 0 {
            site.uplink.cut()
        } else {
            site.uplink.swallow()
        }
        device.publish(&mut client, count / cuts / 2, 30);
        let connections = site.uplink.connections();
        site.uplink.mend();
        site.gateway
            .await_status("a new connection", |_| (site.uplink.connections() > connections).then_some(()));
        site.await_bridge(true);
    }
    let arrived = site.first_copies();
    let wrong = arrived.iter().zip(0..).find(|(n, expected)| *n != expected);
    assert_eq!((wrong, arrived.len()), (None, device.sent.len()));
    println!("{} messages, {cuts} cuts: all have arrived, in order", arrived.len());
}

/// `TIDEGATE_QOS0_MESSAGES` in all, `TIDEGATE_QOS0_KILLS` kills. Two of three come in an outage, after QoS 0
/// alone was sent for longer than the second that may be lost: no acknowledgement has made the gateway write
/// that.
#[test]
fn a_kill_takes_only_qos_0_of_the_last_second() {
    let Some(tools) = Tools::find() else { return };
    let count = from_environment("TIDEGATE_QOS0_MESSAGES", 1_000);
    let kills = from_environment("TIDEGATE_QOS0_KILLS", 2);
    let mut site = Site::start(&tools, "plant/#");
    let mut device = Device { random: Random::for_test("keep_qos0 kills"), sent: Vec::new() };
    let mut last_seconds = Vec::new();
    for kill in 0..kills {
        let mut client = site.device();
        if kill % 3 != 1 {
            site.uplink.cut();
        }
        device.publish(&mut client, count / kills, 30);
        let began = Instant::now();
        let more = Duration::from_millis(device.random.between(200, 900));
        while began.elapsed() < LAST_SECOND + more {
            device.publish(&mut client, 1, 0);
            std::thread::sleep(Duration::from_millis(10));
        }
        let killed = Instant::now();
        site.gateway.kill();
        last_seconds.push(killed - LAST_SECOND..killed);
        site.uplink.mend();
        site.gateway.restart();
    }
    let arrived = site.first_copies();
    assert!(arrived.is_sorted(), "the first copies are in order");
    let missing: Vec<_> =
        (0..).zip(&device.sent).filter(|(n, _)| arrived.binary_search(n).is_err()).collect();
    for (n, (qos, at)) in &missing {
        assert!(
            *qos == 0 && last_seconds.iter().any(|second| second.contains(at)),
            "message {n} of QoS {qos} is lost"
        );
    }
    println!("{} messages, {kills} kills: {} of QoS 0 are missing", device.sent.len(), missing.len());
}

/// The script with these arguments, killed when it is dropped.
struct Script(Child);

impl Script {
    fn start(clients: &Clients, arguments: &[&str]) -> Self {
        let mut command = Command::new(&clients.python);
        command
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/blackbox/interop/sparkplug_node.py"))
            .args(arguments);
        Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap())
    }

    fn lines(&mut self) -> impl Iterator<Item = String> + use<> {
        BufReader::new(self.0.stdout.take().unwrap()).lines().map(Result::unwrap)
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn a_sparkplug_node_that_restarts_in_an_outage_has_no_gap_in_its_sequence() {
    // More than the 256 after which `seq` begins again.
    const VALUES: usize = 300;
    let Some(clients) = Clients::find().filter(tools::has_sparkplug) else { return };
    let Some(tools) = Tools::find() else { return };
    let mut site = Site::start(&tools, "spBv1.0/#");
    let mut local = Login::fresh(Version::V5, "local").open(site.gateway.address()).unwrap();
    local.subscribe("spBv1.0/#", 0).unwrap();
    let port = site.gateway.address().port().to_string();
    site.uplink.cut();
    site.await_bridge(false);
    for life in 0..2 {
        let mut node = Script::start(&clients, &["node", &port, &VALUES.to_string()]);
        for at in 0..=VALUES {
            local.message().unwrap();
            // The rest of its second life is published while the backlog leaves.
            if life == 1 && at == VALUES / 10 {
                site.uplink.mend();
            }
        }
        assert_eq!(node.lines().next().as_deref(), Some("done"));
        drop(node);
        assert!(local.message().unwrap().topic.contains("NDEATH"));
    }
    let mut decoder = Script::start(&clients, &["read"]);
    let mut input = decoder.0.stdin.take().unwrap();
    for _ in 0..2 * (VALUES + 2) {
        let message = site.reader.message().unwrap();
        let hex: String = message.payload.iter().map(|byte| format!("{byte:02x}")).collect();
        writeln!(input, "{} {hex}", message.topic.split('/').nth(2).unwrap()).unwrap();
    }
    drop(input);
    let data = (1..=VALUES).map(|seq| format!("NDATA {}", seq % 256));
    let life: Vec<String> =
        ["NBIRTH 0".to_owned()].into_iter().chain(data).chain(["NDEATH -".to_owned()]).collect();
    assert_eq!(decoder.lines().collect::<Vec<_>>(), [life.clone(), life].concat());
}

#[test]
fn with_the_recipe_of_the_manual_a_sparkplug_node_hears_its_host_and_the_host_hears_no_echo() {
    const STATE: &str = "spBv1.0/STATE/scada";
    const COMMANDS: [&str; 2] = ["spBv1.0/plant/NCMD/edge-1", "spBv1.0/plant/DCMD/edge-1/valve"];
    const BIRTH: &str = "spBv1.0/plant/NBIRTH/edge-1";
    let Some(tools) = Tools::find() else { return };
    let central = Upstream::start(&tools);
    let mut host = Login::fresh(Version::V5, "host").open(central.address()).unwrap();
    host.publish(&Message::retained(STATE, "online", 1)).unwrap();
    host.subscribe("spBv1.0/#", 1).unwrap();

    let page = pages().into_iter().find(|page| page.name == "docs/devices.md").unwrap();
    let section = Page { text: page.section("Sparkplug").to_owned(), ..page.clone() };
    let recipe = section.blocks().find(|block| block.language == "toml").unwrap().text;
    // `init` writes a one-way bridge without the mark against loops.
    let bridge = format!("name = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'gateway'", central.address());
    let config = format!("[[bridge]]\n{bridge}\nmark_path = false\n{recipe}\n");
    let gateway = GatewayOptions::new().config(&config).start();

    let mut node = Login::fresh(Version::V311, "edge-1").open(gateway.address()).unwrap();
    for filter in COMMANDS.into_iter().chain([STATE]) {
        node.subscribe(filter, 1).unwrap();
    }
    assert_eq!(node.message().unwrap().topic, STATE);
    for topic in COMMANDS {
        host.publish(&Message::new(topic, "do", 1)).unwrap();
        assert_eq!(node.message().unwrap().topic, topic);
    }
    node.publish(&Message::new(BIRTH, "0", 1)).unwrap();
    let heard = [(); 4].map(|()| host.message().unwrap().topic);
    assert_eq!(heard, [STATE, COMMANDS[0], COMMANDS[1], BIRTH]);
}
