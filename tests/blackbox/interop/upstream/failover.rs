//! A main broker and a spare, both Mosquittos, one `urls`: what comes where while the main one comes and
//! goes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::Value;

use super::Upstream;
use crate::harness::{
    Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Packet, Proxy, SHORT, Version, eventually,
};
use crate::interop::tools::Tools;

/// Messages and times that the main broker goes away, if nothing else is said.
const MESSAGES_DEFAULT: u64 = 4_000;
const FAIL_OVERS_DEFAULT: u64 = 4;
/// Messages in flight between the device and the gateway, and between the gateway and a broker.
pub(super) const WINDOW: u64 = 100;

pub(super) fn from_environment(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

fn gateway(urls: [SocketAddr; 2], protocol: u8, more: &str) -> Gateway {
    let [main, spare] = urls;
    let config = format!(
        "[[bridge]]\nname = \"dc\"\nurls = [\"mqtt://{main}\", \"mqtt://{spare}\"]\nprotocol = {protocol}\nclient_id = \"gateway\"\n\
         down_after = \"1s\"\nback_after = \"1s\"\nbackoff_min = \"50ms\"\nbackoff_max = \"200ms\"\nconnect_timeout = \"2s\"\n\
         {more}\n[[bridge.out]]\nfilter = \"plant/#\"\n"
    );
    GatewayOptions::new().config(&config).start()
}

/// Waits until messages go to the main broker, or to the spare.
fn await_place(gateway: &Gateway, is_primary: bool) -> Value {
    gateway.await_status(if is_primary { "the main broker" } else { "the spare" }, |status| {
        let link = &status["links"][0];
        (link["state"] == "up" && link["at_home"] == is_primary).then(|| link.clone())
    })
}

/// Numbers of messages in the order in which the brokers had them, whichever it was.
#[derive(Clone, Default)]
struct Arrivals(Arc<Mutex<Vec<u64>>>);

impl Arrivals {
    fn len(&self) -> usize {
        self.0.lock().unwrap().len()
    }

    /// Each number once, as it came first.
    fn first(&self) -> Vec<u64> {
        let mut seen = BTreeSet::new();
        self.0.lock().unwrap().iter().copied().filter(|number| seen.insert(*number)).collect()
    }
}

/// Reads at a broker for as long as the test runs.
struct Witness {
    over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Witness {
    fn start(broker: SocketAddr, arrivals: &Arrivals) -> Self {
        let mut client = Login::fresh(Version::V311, "witness").open(broker).unwrap();
        client.subscribe("plant/#", 1).unwrap();
        let over = Arc::new(AtomicBool::new(false));
        let arrivals = arrivals.clone();
        let is_over = Arc::clone(&over);
        let thread = std::thread::spawn(move || {
            while !is_over.load(Ordering::SeqCst) {
                if let Some(Packet::Publish(message)) = client.poll(SHORT).unwrap() {
                    client.settle(&message).unwrap();
                    arrivals.0.lock().unwrap().push(message.text().parse().unwrap());
                }
            }
        });
        Self { over, thread: Some(thread) }
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.over.store(true, Ordering::SeqCst);
        let ended = self.thread.take().map(JoinHandle::join);
        assert!(std::thread::panicking() || matches!(ended, Some(Ok(()))), "a witness has failed");
    }
}

/// A device that publishes numbers in order, over some topics in turn, and those without an answer again.
pub(super) struct Device {
    work: Arc<Work>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Work {
    allowed: AtomicU64,
    taken: AtomicU64,
    repeated: AtomicU64,
    count: u64,
    topics: u64,
}

impl Device {
    pub(super) fn start(gateway: SocketAddr, count: u64, topics: u64) -> Self {
        let work = Arc::new(Work { count, topics, ..Work::default() });
        let own = Arc::clone(&work);
        let thread = std::thread::spawn(move || {
            let login = Login::persistent(Version::V5, "device");
            while own.taken.load(Ordering::SeqCst) < count {
                std::thread::sleep(SHORT);
                // An error is the end of the gateway; there will be another one.
                let Ok(client) = login.open(gateway) else { continue };
                let mut next = own.taken.load(Ordering::SeqCst);
                if own.publish(client, &mut next).is_err() {
                    own.repeated.fetch_add(next - own.taken.load(Ordering::SeqCst), Ordering::SeqCst);
                }
            }
        });
        Self { work, thread: Some(thread) }
    }

    /// It may publish so many from now on, all together.
    pub(super) fn allow(&self, count: u64) {
        self.work.allowed.store(count, Ordering::SeqCst);
    }

    pub(super) fn await_taken(&self, count: u64) {
        eventually("acknowledgements of the gateway", PATIENCE.saturating_mul(4), || {
            let taken = self.work.taken.load(Ordering::SeqCst);
            if taken >= count { Ok(()) } else { Err(format!("{taken} of {count}")) }
        });
    }

    /// Messages that it may have published twice.
    pub(super) fn repeated(&self) -> u64 {
        self.work.repeated.load(Ordering::SeqCst)
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.thread.take().unwrap().join().unwrap();
        }
    }
}

impl Work {
    /// Publishes from `next` on. After an error those without an answer will go again.
    fn publish(&self, mut client: Client, next: &mut u64) -> std::io::Result<()> {
        while self.taken.load(Ordering::SeqCst) < self.count {
            let is_allowed = |next| {
                next < self.allowed.load(Ordering::SeqCst)
                    && next - self.taken.load(Ordering::SeqCst) < WINDOW
            };
            while is_allowed(*next) {
                let topic = format!("plant/{}", *next % self.topics);
                let id = client.next_id();
                client.send(&Message { id, ..Message::new(&topic, next.to_string(), 1) })?;
                *next += 1;
            }
            if let Some(Packet::Puback { .. }) = client.poll(SHORT)? {
                self.taken.fetch_add(1, Ordering::SeqCst);
            }
        }
        client.disconnect()
    }
}

#[test]
#[ignore = "slow"]
fn through_fail_overs_and_kills_every_message_arrives_in_order_and_few_come_twice() {
    let Some(tools) = Tools::find() else { return };
    let count = from_environment("TIDEGATE_SPARE_MESSAGES", MESSAGES_DEFAULT);
    let fail_overs = from_environment("TIDEGATE_SPARE_FAIL_OVERS", FAIL_OVERS_DEFAULT);
    let main = Upstream::start(&tools);
    let spare = Upstream::start(&tools);
    let way = Proxy::to(main.address()).unwrap();
    let mut gateway = gateway([way.address(), spare.address()], 5, "");
    let arrivals = Arrivals::default();
    let _witnesses = [&main, &spare].map(|broker| Witness::start(broker.address(), &arrivals));
    let device = Device::start(gateway.address(), count, 1);
    let step = count / (2 * fail_overs);
    for round in 0..fail_overs {
        device.allow((2 * round + 1) * step);
        device.await_taken(2 * round * step + step / 2);
        way.cut();
        if round % 2 == 1 {
            gateway.kill();
            gateway.spawn();
        }
        let link = await_place(&gateway, false);
        assert!(link["home_error"].is_string() && link["handovers"]["away"] != 0, "{link}");
        let is_last = round + 1 == fail_overs;
        device.allow(if is_last { count } else { (2 * round + 2) * step });
        device.await_taken((2 * round + 1) * step + step / 2);
        way.mend();
        await_place(&gateway, true);
    }
    device.await_taken(count);
    gateway.await_status("an empty queue", |status| (status["queues_total"]["messages"] == 0).then_some(()));
    let first = eventually("all messages", PATIENCE, || {
        let first = arrivals.first();
        if first.len() as u64 == count { Ok(first) } else { Err(format!("{} of {count}", first.len())) }
    });
    let twice = arrivals.len() as u64 - count;
    let of_device = device.repeated();
    let wrong = first.windows(2).filter(|pair| pair[0] > pair[1]).count();
    eprintln!(
        "{count} messages, {fail_overs} fail-overs, {} kills: 0 lost, {wrong} out of order, {twice} twice, of these up to {of_device} \
         by the device",
        fail_overs / 2
    );
    assert_eq!(wrong, 0);
    assert!(twice <= WINDOW * (fail_overs + fail_overs / 2) + of_device, "{twice}");
}

/// Commands for the gateway, as a program in the datacenter sends them.
fn command(broker: &Upstream, text: &str) {
    let mut sender = Login::fresh(Version::V311, "sender").open(broker.address()).unwrap();
    sender.publish(&Message::new("commands/door", text, 1)).unwrap();
    sender.disconnect().unwrap();
}

/// Between the return of the link and the next thing that is done, so that the brokers have noticed it.
fn await_quiet(reader: &mut Client) {
    assert_eq!(reader.message_within(Duration::from_millis(300)).unwrap(), None);
}

/// Waits until `broker` has read the bridge's PUBACKs for all commands so far. If it stopped sooner, it would
/// rightly send such a command again. A reading that is published now follows the PUBACKs on their connection.
fn await_acknowledged_commands(gateway: &Gateway, broker: &Upstream) {
    let mut consumer = Login::fresh(Version::V311, "consumer").open(broker.address()).unwrap();
    consumer.subscribe("plant/#", 1).unwrap();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    // The first reading may share a round of the bridge with a PUBACK; the second one cannot.
    for reading in ["1", "2"] {
        device.publish(&Message::new("plant/a", reading, 1)).unwrap();
        assert_eq!(consumer.message().unwrap().text(), reading);
    }
    gateway.await_status("an empty queue", |status| (status["queues_total"]["messages"] == 0).then_some(()));
}

#[test]
#[ignore = "slow"]
fn commands_wait_at_the_main_broker_and_no_old_ones_come_from_the_spare() {
    let Some(tools) = Tools::find() else { return };
    for protocol in [4, 5] {
        let mut main = Upstream::start(&tools);
        let spare = Upstream::start(&tools);
        let more = "[[bridge.in]]\nfilter = \"commands/#\"\n";
        let gateway = gateway([main.address(), spare.address()], protocol, more);
        let mut reader = Login::fresh(Version::V5, "door").open(gateway.address()).unwrap();
        reader.subscribe("commands/#", 1).unwrap();
        await_place(&gateway, true);
        command(&main, "first");
        assert_eq!(reader.message().unwrap().text(), "first");
        for round in ["once", "again"] {
            await_acknowledged_commands(&gateway, &main);
            main.stop();
            await_place(&gateway, false);
            command(&spare, round);
            assert_eq!(
                reader.message().unwrap().text(),
                round,
                "a command that the spare had kept would come before"
            );
            main.restart();
            // It waits there until the link is back.
            command(&main, "waited");
            assert_eq!(reader.message().unwrap().text(), "waited");
            await_place(&gateway, true);
            command(&spare, "too late");
            await_quiet(&mut reader);
        }
    }
}

#[test]
#[ignore = "slow"]
fn two_addresses_of_one_broker_share_a_session_in_which_no_command_is_lost_or_comes_twice() {
    let Some(tools) = Tools::find() else { return };
    for protocol in [4, 5] {
        let cluster = Upstream::start(&tools);
        let ways = [(); 2].map(|()| Proxy::to(cluster.address()).unwrap());
        let more = "[[bridge.in]]\nfilter = \"commands/#\"\n";
        let gateway = gateway([ways[0].address(), ways[1].address()], protocol, more);
        let mut reader = Login::fresh(Version::V5, "door").open(gateway.address()).unwrap();
        reader.subscribe("commands/#", 1).unwrap();
        await_place(&gateway, true);
        for round in 0..2 {
            ways[0].cut();
            // The gateway is nowhere now.
            command(&cluster, &format!("{round} on the way there"));
            await_place(&gateway, false);
            assert_eq!(reader.message().unwrap().text(), format!("{round} on the way there"));
            ways[0].mend();
            let link = await_place(&gateway, true);
            assert_eq!(link["handovers"]["back"], round + 1);
            command(&cluster, &format!("{round} at home"));
            assert_eq!(reader.message().unwrap().text(), format!("{round} at home"));
            await_quiet(&mut reader);
        }
    }
}
