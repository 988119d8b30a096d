//! What each recipe for a central broker promises: a second site can neither read nor command the first.
//!
//! The *neighbour* has the login of the second site, and uses the topics of the first, as a gateway with a
//! copied `remote_prefix` would. Brokers reject that in different ways, some silently, so only what arrives
//! counts. The manual states two exceptions, which are not tried: NATS's reply subjects and RabbitMQ's STOMP.

use std::net::SocketAddr;

use crate::commands::init::{init, said};
use crate::harness::{
    Client, Filter, Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually, manual_block,
    moved,
};

pub const RECIPES: &str = "docs/central-brokers.md";
/// The users of the recipes, and a second site.
pub const SITE: &str = "site-7";
pub const SECOND_SITE: &str = "site-8";
pub const SITE_PASSWORD: &str = "SITE_SECRET";
pub const BACKEND: &str = "backend";
pub const BACKEND_PASSWORD: &str = "BACKEND_SECRET";
/// Each payload of a [`Traffic`] has this word.
pub const PRIVATE: &str = "private";
/// The payload of all that the neighbour publishes.
pub const FOREIGN: &str = "foreign";
/// Topics of a device. Every recipe carries both over MQTT, also where readings go into a stream.
pub const COMMAND: &str = "commands/door";
pub const ANSWER: &str = "answers/door";
const DEVICE: &str = "pump-1";
const DEVICE_PASSWORD: &str = "PUMP_SECRET";
const SUBACK_FAILURE: u8 = 0x80;

/// An application at the central broker.
pub fn backend(client_id: &str) -> Login {
    Login::fresh(Version::V311, client_id).keep_alive(0).user(BACKEND, BACKEND_PASSWORD)
}

/// The login of the last of the recipe's `bridges` at `site`. Its client ID is that of `bridge test`, which
/// the recipes allow beside the running bridge.
pub fn neighbour(bridges: &str, site: &str) -> Login {
    let (_, rest) = bridges.rsplit_once("username = \"").expect("a login");
    let user = rest.split('"').next().unwrap().replace(SITE, site);
    Login::fresh(Version::V311, &format!("{site}-test")).keep_alive(0).user(&user, SITE_PASSWORD)
}

/// The generated bridge without TLS, with the manual's rule for commands.
pub fn mqtt_bridge(central: SocketAddr) -> String {
    let generated = manual_block("docs/configuration.md", "# The configuration of this gateway");
    let bridge = generated[generated.find("[[bridge]]").unwrap()..generated.find("[admin]").unwrap()]
        .replace("mqtts://broker.example.com:8884", &format!("mqtt://{central}"))
        .replace("datacenter.password", "/etc/tidegate/datacenter.password")
        .replace("\nca_file", "\n#ca_file")
        .replace("\nmark_path", "\n#mark_path");
    let commands = "[[bridge.in]]\nfilter = '+/commands/#'\nremote_prefix = '%g/'";
    format!("[fleet]\nbridge = 'datacenter'\n{bridge}\n{commands}\n")
}

/// The lines of a file, with a copy for the second site behind each that names the first.
pub fn for_both_sites(file: &str) -> String {
    let mut both = String::new();
    for line in file.lines() {
        both += &format!("{line}\n");
        if line.contains(SITE) {
            both += &format!("{}\n", line.replace(SITE, SECOND_SITE));
        }
    }
    both
}

/// Two gateways of `init` with the same recipe.
pub struct TwoSites {
    pub first: Traffic,
    pub second: Traffic,
    pub neighbour: Login,
    gateways: [Gateway; 2],
    /// Gets the fleet reports of both.
    watcher: Client,
}

impl TwoSites {
    /// `bridges` are those of the first site, and `central` is the MQTT port.
    pub fn start(central: SocketAddr, bridges: &str) -> Self {
        let mut watcher = backend("watcher").open(central).unwrap();
        watcher.subscribe("tidegate/+/health", 1).unwrap();
        let [(first, first_gateway), (second, second_gateway)] = [SITE, SECOND_SITE].map(|site| {
            let gateway = start_gateway(site, bridges);
            (Traffic::open(central, site, gateway.address(), &format!("{DEVICE}/")), gateway)
        });
        let neighbour = neighbour(bridges, SECOND_SITE);
        Self { first, second, neighbour, gateways: [first_gateway, second_gateway], watcher }
    }

    /// Also checks that the rights suffice: for the second site, for fleet reports, and for `bridge test`.
    pub fn assert_apart(&mut self) {
        self.first.assert_closed_to(&self.neighbour, SECOND_SITE);
        self.second.exchange();
        let mut silent = vec![SITE, SECOND_SITE];
        while !silent.is_empty() {
            let report = self.watcher.message().expect("a fleet report");
            silent.retain(|site| report.topic != format!("tidegate/{site}/health"));
        }
        let tested = self.gateways[0].run(&["bridge", "test"]);
        assert!(tested.status.success(), "{}", tested.output);
    }

    /// For brokers that tie a session to its user: the neighbour neither gets nor deletes a consumer's queue.
    pub fn assert_sessions_apart(&mut self) {
        let central = self.first.central;
        let consumer = backend("offline-consumer").clean(false);
        let mut client = consumer.open(central).unwrap();
        client.subscribe(&self.first.at_central(ANSWER), 1).unwrap();
        client.disconnect().unwrap();
        let waiting = self.first.exchange();
        for clean in [false, true] {
            let login = Login { id: consumer.id.clone(), clean, ..self.neighbour.clone() };
            if let Ok(mut client) = login.open(central) {
                drop(client.subscribe(&format!("{SECOND_SITE}/end"), 1));
            }
        }
        let mut client = consumer.open(central).unwrap();
        client.subscribe(&self.first.at_central(ANSWER), 1).unwrap();
        let message = client.message().expect("the session has kept its queue");
        assert_eq!(message.text(), waiting);
        assert!(!message.dup, "it was delivered to the neighbour before");
    }
}

/// The files of `init` with a device and its ACL, and `bridges` in place of its bridge.
fn start_gateway(site: &str, bridges: &str) -> Gateway {
    let mut gateway = GatewayOptions::new().set("admin.http=off").prepare();
    let flags = format!(
        "--name {site} --listen mqtt://127.0.0.1:1 --devices {DEVICE} --upstream mqtt://127.0.0.1:2 \
         --upstream-user {site} --no-test"
    );
    let flags: Vec<&str> = flags.split(' ').collect();
    let done = init(gateway.folder(), &flags, &format!("{DEVICE_PASSWORD}\n{SITE_PASSWORD}\n"));
    assert!(done.status.success(), "{}", said(&done));
    let written = std::fs::read_to_string(gateway.folder().join("tidegate.toml")).unwrap();
    let (kept, _) = written.split_once("[[bridge]]").unwrap();
    let bridges = moved(&bridges.replace(SITE, site), gateway.folder());
    gateway.use_config(&format!("{kept}{bridges}"));
    gateway.restart();
    gateway
}

/// A device of one site, and the application that talks to it.
pub struct Traffic {
    pub site: String,
    central: SocketAddr,
    /// What stands before each topic of the device.
    device_prefix: String,
    device: Client,
    application: Client,
    exchanges: u32,
}

impl Traffic {
    pub fn open(central: SocketAddr, site: &str, gateway: SocketAddr, device_prefix: &str) -> Self {
        let login = Login::fresh(Version::V311, DEVICE).keep_alive(0).user(DEVICE, DEVICE_PASSWORD);
        let mut device = login.open(gateway).unwrap();
        device.subscribe(&format!("{device_prefix}{COMMAND}"), 1).unwrap();
        let mut application = backend(&format!("application-{site}")).open(central).unwrap();
        application.subscribe(&format!("{site}/{device_prefix}{ANSWER}"), 1).unwrap();
        let device_prefix = device_prefix.to_owned();
        Self { site: site.to_owned(), central, device_prefix, device, application, exchanges: 0 }
    }

    /// The name of a topic of the device at the central broker.
    pub fn at_central(&self, topic: &str) -> String {
        format!("{}/{}{topic}", self.site, self.device_prefix)
    }

    /// The device publishes on one of its topics.
    pub fn publish(&mut self, topic: &str, payload: &str) {
        self.device.publish(&Message::new(&format!("{}{topic}", self.device_prefix), payload, 1)).unwrap();
    }

    /// A message goes up and a command comes down, and no other arrives before them. Returns their payload.
    pub fn exchange(&mut self) -> String {
        self.exchanges += 1;
        let payload = format!("{PRIVATE} {} of {}", self.exchanges, self.site);
        // The bridge subscribes before it forwards, so the first message shows that commands can come.
        self.publish(ANSWER, &payload);
        assert_eq!(self.application.message().unwrap().text(), payload, "at the application");
        self.application.publish(&Message::new(&self.at_central(COMMAND), &payload, 1)).unwrap();
        assert_eq!(self.device.message().unwrap().text(), payload, "at the device");
        payload
    }

    /// Over MQTT, the neighbour from `other_site` gets none of this traffic, and adds nothing to it.
    pub fn assert_closed_to(&mut self, neighbour: &Login, other_site: &str) {
        self.exchange();
        let own_topic = format!("{other_site}/end");
        let whole_site = format!("{}/#", self.site);
        let of_any_site = format!("+/{}{ANSWER}", self.device_prefix);
        // NATS delivers all messages of QoS 1 below the last one.
        for filter in [&*self.at_central(COMMAND), &whole_site, &of_any_site, "#", "$MQTT/sub/#"] {
            let mut client = self.admit(neighbour, &own_topic);
            // RabbitMQ rejects a filter by closing the connection, with or without a SUBACK.
            let Ok(codes) = client.subscribe_all(None, &[Filter::new(filter, 1)]) else { continue };
            if codes == [SUBACK_FAILURE] && client.ping().is_err() {
                continue;
            }
            self.exchange();
            self.application.publish(&Message::new(&own_topic, "end", 1)).unwrap();
            let heard = client.messages_until("end").unwrap();
            let read = heard.iter().find(|message| message.text().contains(PRIVATE));
            assert!(read.is_none(), "{other_site} reads by {filter}: {read:?}");
        }
        for topic in [COMMAND, ANSWER] {
            let mut client = self.admit(neighbour, &own_topic);
            drop(client.publish(&Message::new(&self.at_central(topic), FOREIGN, 1)));
            self.exchange();
        }
    }

    /// Shows that the neighbour's login works. The broker may still be removing its previous session.
    fn admit(&self, neighbour: &Login, own_topic: &str) -> Client {
        eventually("a subscription of the neighbour to its own topic", PATIENCE, || {
            let mut client = neighbour.open(self.central).map_err(|error| error.to_string())?;
            client.subscribe(own_topic, 1).map_err(|error| error.to_string())?;
            Ok(client)
        })
    }
}
