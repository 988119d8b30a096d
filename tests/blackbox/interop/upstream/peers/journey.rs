//! A device's messages on their way to a central broker that ends twice, through a gateway that is killed,
//! with messages and a filter among them that the central broker refuses.

use std::net::SocketAddr;
use std::time::Instant;

use super::{Kind, Peer, operator};
use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually};
use crate::interop::reader::Reader;

/// Messages of a journey, if `TIDEGATE_PEER_MESSAGES` does not say otherwise.
pub(super) const MESSAGES_DEFAULT: u64 = 600;
/// Parts of a journey; something happens between them.
const PARTS: u64 = 6;
const TOPIC: &str = "plant/hall/a";

/// Publishes numbered messages, and goes on when the gateway was offline.
struct Device {
    address: SocketAddr,
    client: Option<Client>,
    next: u64,
}

impl Device {
    fn publish_up_to(&mut self, end: u64) {
        while self.next < end {
            self.publish(TOPIC, &self.next.to_string());
            self.next += 1;
        }
    }

    /// Publishes until the gateway has taken the message.
    fn publish(&mut self, topic: &str, text: &str) {
        let message = Message::new(topic, text, 1);
        loop {
            match self.client().publish(&message) {
                Ok(reason) if reason < 0x80 => return,
                Ok(reason) => panic!("the gateway refuses {topic}: 0x{reason:02x}"),
                Err(_) => self.client = None,
            }
        }
    }

    fn client(&mut self) -> &mut Client {
        let login = Login::fresh(Version::V5, "device");
        self.client.get_or_insert_with(|| {
            eventually("the gateway", PATIENCE, || {
                login.open(self.address).map_err(|error| error.to_string())
            })
        })
    }
}

/// The defaults, but for quick attempts; so the version of MQTT is what both sides can speak.
fn gateway(central: SocketAddr) -> Gateway {
    let config = format!(
        "[[bridge]]\nname = \"central\"\nurl = \"mqtt://{central}\"\nclient_id = \"gateway-17\"\nusername = \"gateway\"\n\
         password = \"secret\"\nbackoff_min = \"50ms\"\nbackoff_max = \"500ms\"\n\n\
         [[bridge.out]]\nfilter = \"plant/#\"\n\n[[bridge.in]]\nfilter = \"cmd/#\"\n\n[[bridge.in]]\nfilter = \"locked/#\"\n"
    );
    GatewayOptions::new().config(&config).start()
}

pub fn run(kind: &'static Kind) {
    if let Some(mut central) = Peer::start(kind) {
        run_to(&mut central);
    }
}

/// The journey to a broker that runs already.
pub fn run_to(central: &mut Peer) {
    let kind = central.kind;
    let messages = std::env::var("TIDEGATE_PEER_MESSAGES").ok();
    let messages = messages.map_or(MESSAGES_DEFAULT, |text| text.parse().expect("a number of messages"));
    let started = Instant::now();
    let reader = Reader::start_as(operator("reader"), central.address(), "plant/hall/#", kind.says_resumed);
    let mut gateway = gateway(central.address());
    let mut device = Device { address: gateway.address(), client: None, next: 0 };
    let part = |n: u64| messages * n / PARTS;

    device.publish_up_to(part(1));
    // The reader has its queue, and the link has the one for commands.
    gateway.await_status("the first messages", |status| {
        (status["links"][0]["queue_messages"] == 0).then_some(())
    });
    central.let_queues_age();
    device.publish(kind.forbidden, "the first one that is refused");
    device.publish_up_to(part(2));
    central.end();
    device.publish_up_to(part(3));
    central.restart();
    device.publish_up_to(part(4));
    gateway.kill();
    gateway.spawn();
    device.publish(kind.forbidden, "the second one that is refused");
    device.publish_up_to(part(5));
    central.end();
    central.restart();
    device.publish_up_to(messages);

    let repeated = reader.await_all(&[(TOPIC, messages)]);
    gateway
        .await_status("an empty queue", |status| (status["links"][0]["queue_messages"] == 0).then_some(()));
    check_refused(kind, &gateway);
    check_commands(central, &gateway);
    eprintln!(
        "{}: {messages} messages arrived in order, {repeated} repetitions, 0 lost, in {} s",
        kind.name,
        started.elapsed().as_secs()
    );
}

/// What was refused is with the dead letters, if the gateway was told.
fn check_refused(kind: &Kind, gateway: &Gateway) {
    let expected = if kind.tells { "2 messages wait" } else { "0 messages wait" };
    let seen = gateway.run(&["queue", "peek", "dead-letters"]);
    let is_there = seen.status.success();
    assert_eq!(is_there, kind.tells, "{}", seen.output);
    assert!(!is_there || seen.output.starts_with(expected), "{}", seen.output);
    assert!(!is_there || seen.output.contains(kind.forbidden), "{}", seen.output);
}

/// The filter that may be read works, beside the one that may not.
fn check_commands(central: &Peer, gateway: &Gateway) {
    let mut pump = Login::fresh(Version::V311, "pump").open(gateway.address()).unwrap();
    pump.subscribe("cmd/#", 1).unwrap();
    let mut operator = operator("commander").open(central.address()).unwrap();
    operator.publish(&Message::new("cmd/pump", "start", 1)).unwrap();
    assert_eq!(pump.message().unwrap().text(), "start");
}
