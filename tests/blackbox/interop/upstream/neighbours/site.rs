//! A gateway with the files of `init` and a rule for commands, its central Mosquitto, and its probes.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::probes::{Outcome, Probes};
use super::scenes::Scene;
use super::threads::Threads;
use crate::harness::{
    Client, Deadline, Gateway, GatewayOptions, Login, Message, PATIENCE, Proxy, Version, eventually,
};
use crate::interop::tools::Tools;
use crate::interop::upstream::Upstream;
use crate::interop::upstream::printed_lines::{GATEWAY, printed_lines, set_up};
use crate::stomp::client::Stomp;

const PROBE_PERIOD: Duration = Duration::from_millis(500);
/// How long a reader waits for a message before it looks whether the scene is over.
const READ_WAIT: Duration = Duration::from_millis(100);
/// Each login of the probe is the first one of its user, so that no cache answers it.
const LOGIN_USERS: usize = 100;
/// Mosquitto's hash of "secret". Hashes run at a low priority, so argon2id would measure the machine's load.
const CHEAP_HASH: &str = "$6$JRBA7eItBZVURG4C$nBcGA9YR23i8ZKx9rfWk1js/CGdUgoY2t8Gv2tyLtY2Dmm/eZCG9FSBojNGci1xjtrxIXeluyryDEVdSpo7E5A==";
const COMMANDS_RULE: &str = "[[bridge.in]]\nfilter = 'commands/#'\nremote_prefix = '%g/'\n";

pub struct Site {
    /// What the bad neighbour does.
    pub neighbour: Threads,
    senders: Threads,
    readers: Threads,
    probes: Probes,
    pub gateway: Gateway,
    _uplink: Option<Proxy>,
    centre: Upstream,
}

/// The login of a device with a clean session.
pub fn device(id: &str) -> Login {
    Login::fresh(Version::V311, id).user("meter", "secret")
}

impl Site {
    /// Returns once commands come down.
    pub fn start(tools: &Tools, scene: &Scene) -> Self {
        let centre = Upstream::with(tools, &printed_lines(GATEWAY));
        let uplink = scene.uplink_bytes_per_second.map(|rate| slow_uplink(centre.address(), rate));
        let address = uplink.as_ref().map_or(centre.address(), Proxy::address);
        let (folder, _) = set_up(GATEWAY, &format!("mqtt://{address}"));
        let users = (0..LOGIN_USERS).map(|number| format!("user-{number}")).chain(["meter".to_owned()]);
        let passwords: String = users.map(|user| format!("{user}:{CHEAP_HASH}\n")).collect();
        std::fs::write(folder.path().join("passwords"), passwords).unwrap();
        let config = std::fs::read_to_string(folder.path().join("tidegate.toml")).unwrap();
        let config = config + COMMANDS_RULE + scene.rules;
        let options = GatewayOptions::new().config(&config).set("admin.http=off");
        let gateway = scene.settings.iter().copied().fold(options, GatewayOptions::set).start_in(folder);
        let (neighbour, senders, readers, probes) = Default::default();
        let site = Self { neighbour, senders, readers, probes, gateway, _uplink: uplink, centre };

        let mut office = site.at_centre("office");
        office.subscribe("site/up", 1).unwrap();
        site.read(office, |_| Duration::ZERO);
        let mut valve = site.subscriber(&device("valve"), "commands/valve", 1);
        let mut operator = site.at_centre("operator");
        eventually("a command", PATIENCE, || {
            operator.publish(&Message::new("site/commands/valve", "", 1)).unwrap();
            valve.message_within(READ_WAIT).unwrap().ok_or_else(String::new)
        });
        site.read(valve, |_| Duration::ZERO);
        site
    }

    pub fn client(&self, id: &str) -> Client {
        device(id).open(self.gateway.address()).unwrap()
    }

    pub fn subscriber(&self, login: &Login, filter: &str, qos: u8) -> Client {
        let mut client = login.open(self.gateway.address()).unwrap();
        client.subscribe(filter, qos).unwrap();
        client
    }

    pub fn stomp(&self) -> Stomp {
        let login = "CONNECT\naccept-version:1.2\nhost:/\nlogin:meter\npasscode:secret\n\n\0";
        Stomp::with(self.gateway.stomp_address(), login)
    }

    pub fn at_centre(&self, id: &str) -> Client {
        Login::fresh(Version::V311, id).open(self.centre.address()).unwrap()
    }

    /// The client reads to the end of the scene, and takes the time `work` for each message.
    pub fn read(&self, mut client: Client, work: fn(&Message) -> Duration) {
        let probes = self.probes.clone();
        self.readers.every(Duration::ZERO, move |_| {
            if let Some(message) = client.message_within(READ_WAIT)? {
                probes.arrived(&message.payload);
                std::thread::sleep(work(&message));
            }
            Ok(())
        });
    }

    /// Starts a probe. `send` gets each mark, which has to reach a client that [reads](Self::read).
    pub fn probe(&self, name: &'static str, mut send: impl FnMut(&str) -> io::Result<()> + Send + 'static) {
        let probes = self.probes.clone();
        self.senders.every(PROBE_PERIOD, move |due| send(&probes.mark(name, due)));
    }

    /// Starts a probe that publishes on the topic `name`.
    pub fn probe_topic(&self, name: &'static str, qos: u8) {
        let mut client = self.client(&format!("sender of {name}"));
        self.probe(name, move |mark| client.publish(&Message::new(name, mark, qos)).map(drop));
    }

    /// Starts the probes that every scene has.
    pub fn start_probes(&self) {
        self.probe_topic("up", 1);
        for (qos, topic) in (0..).zip(["qos0", "qos1", "qos2"]) {
            self.read(self.subscriber(&device(topic), topic, qos), |_| Duration::ZERO);
            self.probe_topic(topic, qos);
        }
        let mut operator = self.at_centre("commander");
        self.probe("command", move |mark| {
            operator.publish(&Message::new("site/commands/valve", mark, 1)).map(drop)
        });
        self.probe_jobs();
        let mut pinger = self.client("pinger");
        self.probe_answer("ping", move || pinger.ping());
        let address = self.gateway.address();
        let mut users = (0..LOGIN_USERS).cycle().map(|number| format!("user-{number}"));
        self.probe_answer("login", move || {
            device("visitor").user(&users.next().unwrap(), "secret").open(address)?.disconnect()
        });
    }

    /// Ends the probes, and waits for their messages.
    pub fn finish(self) -> Vec<Outcome> {
        self.senders.stop();
        let deadline = Deadline::after(PATIENCE);
        while !self.probes.outcomes().iter().all(Outcome::is_complete) && !deadline.is_over() {
            std::thread::sleep(READ_WAIT);
        }
        self.readers.stop();
        self.probes.outcomes()
    }

    fn probe_jobs(&self) {
        let mut worker = self.stomp();
        worker.subscribe("1", "jobs", "client-individual");
        let probes = self.probes.clone();
        self.readers.every(Duration::ZERO, move |_| {
            if let Some(job) = worker.frame_within(READ_WAIT).map_err(io::Error::other)? {
                probes.arrived(&job.body);
                worker.send(format!("ACK\nid:{}\n\n\0", job.header("ack")));
            }
            Ok(())
        });
        let mut producer = self.stomp();
        self.probe("job", move |mark| {
            producer.put("jobs", mark);
            Ok(())
        });
    }

    /// Starts a probe that has arrived when `ask` returns.
    fn probe_answer(&self, name: &'static str, mut ask: impl FnMut() -> io::Result<()> + Send + 'static) {
        let probes = self.probes.clone();
        self.probe(name, move |mark| {
            ask()?;
            probes.arrived(mark.as_bytes());
            Ok(())
        });
    }
}

fn slow_uplink(centre: SocketAddr, bytes_per_second: u32) -> Proxy {
    let carry =
        move |bytes: &[u8]| std::thread::sleep(Duration::from_secs(bytes.len() as u64) / bytes_per_second);
    Proxy::watched(centre, move || [Box::new(carry), Box::new(|_| {})]).unwrap()
}
