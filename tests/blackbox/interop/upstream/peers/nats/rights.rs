//! The manual's users, stream and bridges for NATS, and what a second site can do on the NATS port.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::{Value, json};
use tidegate_bridge::advice::NATS_INBOXES;

use super::NATS;
use crate::harness::{Login, PATIENCE, manual_block};
use crate::interop::upstream::peers::Peer;
use crate::interop::upstream::peers::nats_reader::Client;
use crate::interop::upstream::two_sites::{
    BACKEND, BACKEND_PASSWORD, COMMAND, FOREIGN, PRIVATE, RECIPES, SECOND_SITE, SITE, SITE_PASSWORD, Traffic,
    TwoSites,
};

const PAGE: &str = "docs/cluster.md";
const SERVER_FILE: &str = include_str!("../../../../../../config/examples/cluster/nats-server.conf");
const STREAM_FILE: &str = include_str!("../../../../../../config/examples/cluster/sites.json");
pub const STREAM: &str = "SITES";
/// NATS creates a stream only if the disk has room for all of it, so the tests scale the manual's down.
const STREAM_BYTES_MAX: u64 = 100_000_000;
/// Where messages pass: as they are published, on their way to MQTT clients, and to readers of the stream.
const SUBJECTS: [&str; 7] = [">", "sites.>", "*.>", "$MQTT.sub.>", "_INBOX.>", "_INBOX.*.*", NATS_INBOXES];

/// The manual's `nats-server.conf`, with the users of a gateway for each of `sites`.
pub fn server_file(sites: &[String]) -> String {
    let user: String = SERVER_FILE.split_inclusive('\n').filter(|line| line.contains(SITE)).collect();
    let users: String = sites.iter().map(|site| user.replace(SITE, site)).collect();
    SERVER_FILE.replace(&user, &users)
}

/// The manual's stream, but smaller.
pub fn stream() -> Value {
    let mut stream: Value = serde_json::from_str(STREAM_FILE).unwrap();
    stream["max_bytes"] = STREAM_BYTES_MAX.into();
    stream
}

/// On the NATS port, neither user of `other_site` gets any of the traffic, or adds to it. The stream must be
/// empty.
pub fn assert_nats_port_closed(address: SocketAddr, traffic: &mut Traffic, mqtt: &Login, other_site: &str) {
    traffic.exchange();
    let mut neighbours = vec![Neighbour::open(address, other_site).expect("the login of its bridge works")];
    neighbours.extend(Neighbour::open(address, mqtt.user.as_deref().unwrap()));
    let command = traffic.at_central(COMMAND).replace('/', ".");
    let reading = format!("sites.{}", traffic.at_central("level").replace('/', "."));
    for neighbour in &mut neighbours {
        for (id, subject) in SUBJECTS.into_iter().chain([&*command, &*reading]).enumerate() {
            neighbour.say(&format!("SUB {subject} {id}\r\n")).unwrap();
        }
        for subject in [&command, &reading] {
            neighbour.say(&format!("PUB {subject} {}\r\n{FOREIGN}\r\n", FOREIGN.len())).unwrap();
        }
    }

    traffic.exchange();
    let payload = format!("{PRIVATE} 0");
    traffic.publish("level", &payload);
    let mut application = Client::open(address, BACKEND, BACKEND_PASSWORD, PATIENCE).unwrap();
    application.replay(STREAM).unwrap();
    let stored = application.next_stored().expect("a reading in the stream");
    assert_eq!((stored.subject, String::from_utf8(stored.payload).unwrap()), (reading, payload));
    for neighbour in &mut neighbours {
        let heard = neighbour.say("").unwrap();
        assert!(!heard.contains(PRIVATE), "{other_site} reads the messages of {}:\n{heard}", traffic.site);
    }
}

/// A client that goes on after the server has denied it something.
struct Neighbour(BufReader<TcpStream>);

impl Neighbour {
    /// `None` if the login is rejected.
    fn open(address: SocketAddr, user: &str) -> Option<Self> {
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut neighbour = Self(BufReader::new(socket));
        let login = json!({ "verbose": false, "headers": true, "user": user, "pass": SITE_PASSWORD });
        neighbour.say(&format!("CONNECT {login}\r\n"))?;
        Some(neighbour)
    }

    /// Returns all that has come until the server has handled `text`, or `None` if the connection ends.
    fn say(&mut self, text: &str) -> Option<String> {
        write!(self.0.get_mut(), "{text}PING\r\n").ok()?;
        let mut heard = String::new();
        while !heard.ends_with("PONG\r\n") {
            self.0.read_line(&mut heard).ok().filter(|bytes| *bytes > 0)?;
        }
        Some(heard)
    }
}

/// One server with the manual's users and stream.
fn single_server() -> Option<Peer> {
    let (ports, _) = include_str!("../nats.conf").split_once("\nauthorization").unwrap();
    let file = server_file(&[SITE, SECOND_SITE].map(str::to_owned));
    let (_, users) = file.split_once("\nauthorization").unwrap();
    let central = Peer::of_recipe(&NATS, &[("nats.conf", &format!("{ports}\nauthorization{users}"))])?;
    let mut stream = stream();
    stream["num_replicas"] = 1.into();
    let mut client = Client::open(central.second_address(), BACKEND, BACKEND_PASSWORD, PATIENCE).unwrap();
    client.ask(&format!("STREAM.CREATE.{STREAM}"), &stream).unwrap();
    Some(central)
}

/// The manual's two bridges for that server, with the filters that it names for the ACL of `init`.
fn bridges(central: &Peer) -> String {
    let mut config = "[fleet]\nbridge = 'commands'\n".to_owned();
    for line in manual_block(PAGE, "urls = [\"nats://").lines() {
        if line.starts_with("urls = [\"nats://") {
            config += &format!("url = 'nats://{}'\n", central.second_address());
        } else if line.starts_with("urls") {
            config += &format!("url = 'mqtt://{}'\n", central.address());
        } else if !line.starts_with("spread") {
            config += &format!("{line}\n");
        }
    }
    config.replace("commands/#", "+/commands/#").replace("answers/#", "+/answers/#")
}

#[test]
fn the_rights_of_the_manual_keep_two_sites_apart_on_both_ports() {
    let Some(central) = single_server() else { return };
    let mut sites = TwoSites::start(central.address(), &bridges(&central));
    assert_nats_port_closed(central.second_address(), &mut sites.first, &sites.neighbour, SECOND_SITE);
    sites.assert_apart();
}

#[test]
fn the_bridge_for_a_single_server_fills_the_stream_with_the_same_rights() {
    let Some(central) = single_server() else { return };
    let url = format!("nats://{}", central.second_address());
    let stream = manual_block(RECIPES, "nats+tls://").replace("nats+tls://nats.example.com", &url);
    let bridges = bridges(&central);
    let [fleet, _, commands] = bridges.split("[[bridge]]").collect::<Vec<_>>().try_into().unwrap();
    let mut sites = TwoSites::start(central.address(), &format!("{fleet}{stream}\n[[bridge]]{commands}"));
    let mut reader = Client::open(central.second_address(), BACKEND, BACKEND_PASSWORD, PATIENCE).unwrap();
    reader.replay(STREAM).unwrap();
    for traffic in [&mut sites.first, &mut sites.second] {
        traffic.publish("level", "21.5");
        assert_eq!(reader.next_stored().unwrap().subject, format!("sites.{}.pump-1.level", traffic.site));
    }
}

#[test]
fn the_program_advises_the_inboxes_that_the_manual_allows() {
    assert!(SERVER_FILE.contains(&format!("subscribe: [\"{NATS_INBOXES}\"]")));
}
