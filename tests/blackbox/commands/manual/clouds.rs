//! The recipes for clouds, each against an upstream that is written by hand: it asks for the login and has
//! the limits that the service documents. No cloud is contacted.
//!
//! Two sites follow each recipe. The upstream allows each only the topics that the recipe grants it.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};

use crate::harness::{
    Ca, Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually, moved, pages,
};

/// The site of the recipes and of [`SERVICES`], and a second one, which writes its own name in place of that.
const SITES: [&str; 2] = ["site-7", "site-8"];
/// Messages that each service gets from each site.
const MESSAGES: usize = 20;
/// Where they are published, in turn.
const TOPICS: [&str; 2] = ["pump-1/level", "sensors/hall/b"];
/// Payload of the largest message.
const LARGE_MAX: usize = 512 << 10;

/// What a service documents.
#[derive(Clone, Copy)]
struct Service {
    /// The heading of its recipe.
    name: &'static str,
    /// The only level of MQTT that it speaks; `None`: 4 and 5.
    level: Option<u8>,
    username: Option<&'static str>,
    /// The password, or a SAS token up to its signature.
    password: Option<&'static str>,
    wants_certificate: bool,
    /// The properties of its CONNACK in MQTT 5.0.
    told: &'static [u8],
    /// A topic must begin so, and have so many slashes at most.
    topics: &'static str,
    slashes_max: usize,
    payload_max: usize,
    takes_retain: bool,
}

const SERVICES: [Service; 7] = [
    Service {
        name: "AWS IoT Core",
        level: None,
        username: None,
        password: None,
        wants_certificate: true,
        // Maximum QoS 1.
        told: &[0x24, 1],
        topics: "site-7/",
        slashes_max: 7,
        payload_max: 128 << 10,
        takes_retain: true,
    },
    Service {
        name: "Azure Event Grid",
        level: None,
        username: Some("site-7"),
        password: None,
        wants_certificate: true,
        // Maximum QoS 1, no RETAIN, packets of up to 512 KiB, 10 topic aliases, a keep alive of 1160 s.
        told: &[0x24, 1, 0x25, 0, 0x27, 0, 8, 0, 0, 0x22, 0, 10, 0x13, 4, 0x88],
        topics: "site-7/",
        slashes_max: usize::MAX,
        payload_max: 512 << 10,
        takes_retain: false,
    },
    Service {
        name: "Azure IoT Hub",
        level: Some(4),
        username: Some("HUB.azure-devices.net/site-7/?api-version=2021-04-12"),
        password: Some("SharedAccessSignature sr=HUB.azure-devices.net%2Fdevices%2Fsite-7&sig="),
        wants_certificate: false,
        told: &[],
        topics: "devices/site-7/messages/events/",
        slashes_max: usize::MAX,
        payload_max: 256 << 10,
        takes_retain: true,
    },
    Service {
        name: "HiveMQ Cloud",
        level: None,
        username: Some("site-7"),
        password: Some("secret"),
        wants_certificate: false,
        // Receive Maximum 10.
        told: &[0x21, 0, 10],
        topics: "site-7/",
        slashes_max: usize::MAX,
        payload_max: 5 << 20,
        takes_retain: true,
    },
    Service {
        name: "EMQX Cloud",
        level: None,
        username: Some("site-7"),
        password: Some("secret"),
        wants_certificate: false,
        // Packets of up to 1 MiB.
        told: &[0x27, 0, 0x10, 0, 0],
        topics: "site-7/",
        slashes_max: 9,
        payload_max: 1 << 20,
        takes_retain: true,
    },
    Service {
        name: "ThingsBoard",
        level: None,
        username: Some("ACCESS_TOKEN"),
        password: None,
        wants_certificate: false,
        told: &[],
        topics: "v1/devices/me/telemetry",
        slashes_max: 3,
        payload_max: 64 << 10,
        takes_retain: false,
    },
    Service {
        name: "Cumulocity",
        level: Some(4),
        username: Some("TENANT/USER"),
        password: Some("secret"),
        wants_certificate: false,
        told: &[],
        topics: "s/us",
        slashes_max: 1,
        payload_max: 16_184,
        takes_retain: false,
    },
];

/// What an upstream has seen.
#[derive(Default)]
struct Seen {
    /// The payloads, each with the site that has sent it.
    taken: Vec<(String, Vec<u8>)>,
    /// Why it closed connections.
    refused: Vec<String>,
}

impl Seen {
    /// The small messages of a site in the order in which each came first.
    fn order(&self, site: &str) -> Vec<String> {
        let mut order = vec![];
        for (_, payload) in self.taken.iter().filter(|(from, payload)| from == site && payload.len() < 9) {
            let text = String::from_utf8_lossy(payload).into_owned();
            if !order.contains(&text) {
                order.push(text);
            }
        }
        order
    }
}

/// A reader of one packet.
struct Body<'a>(&'a [u8]);

impl<'a> Body<'a> {
    fn take(&mut self, count: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(count);
        self.0 = rest;
        taken
    }

    fn number(&mut self) -> usize {
        let bytes = self.take(2);
        usize::from(u16::from_be_bytes([bytes[0], bytes[1]]))
    }

    fn text(&mut self) -> String {
        let length = self.number();
        String::from_utf8(self.take(length).to_vec()).unwrap()
    }

    /// Properties, which MQTT 3.1.1 does not have.
    fn skip_properties(&mut self, level: u8) {
        if level == 5 {
            let width = self.0.iter().position(|byte| *byte < 0x80).unwrap() + 1;
            let digits = self.take(width);
            let length = digits.iter().rev().fold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f));
            self.take(length);
        }
    }
}

type Stream = StreamOwned<ServerConnection, TcpStream>;

fn read_packet(stream: &mut Stream) -> io::Result<(u8, Vec<u8>)> {
    let mut byte = [0];
    stream.read_exact(&mut byte)?;
    let first = byte[0];
    let mut length = 0;
    let mut shift = 0;
    loop {
        stream.read_exact(&mut byte)?;
        length |= usize::from(byte[0] & 0x7f) << shift;
        shift += 7;
        if byte[0] < 0x80 {
            break;
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body)?;
    Ok((first, body))
}

/// What a login has settled.
#[derive(Default)]
struct Session {
    level: u8,
    site: String,
}

fn for_site(text: &str, site: &str) -> String {
    text.replace(SITES[0], site)
}

impl Service {
    /// Of a SAS token the signature and the expiry are not compared.
    fn accepts(&self, site: &str, password: Option<&str>) -> bool {
        let expected = self.password.map(|text| for_site(text, site));
        password.map(|text| text.find("&sig=").map_or(text, |at| &text[..at + 5])) == expected.as_deref()
    }

    /// The session, or why the login is refused.
    fn login(&self, body: &[u8], has_certificate: bool) -> Result<Session, String> {
        let mut body = Body(body);
        let protocol = body.text();
        let level = body.take(1)[0];
        if protocol != "MQTT" || self.level.is_some_and(|only| only != level) {
            return Err(format!("{protocol} {level} is not spoken"));
        }
        let flags = body.take(1)[0];
        let keep_alive = body.number();
        body.skip_properties(level);
        let client = body.text();
        let username = (flags & 0x80 != 0).then(|| body.text());
        let password = (flags & 0x40 != 0).then(|| body.text());
        let faults = [
            (!SITES.contains(&&*client), format!("client identifier {client}")),
            (username != self.username.map(|name| for_site(name, &client)), format!("user {username:?}")),
            (!self.accepts(&client, password.as_deref()), format!("password {password:?}")),
            (self.wants_certificate && !has_certificate, "no certificate".to_owned()),
            (!(30..=1160).contains(&keep_alive), format!("keep alive of {keep_alive} s")),
        ];
        let fault = faults.into_iter().find(|(is_there, _)| *is_there);
        fault.map_or(Ok(Session { level, site: client }), |(_, what)| Err(what))
    }

    /// Identifier and payload of a PUBLISH, or why it is refused.
    fn publish(&self, first: u8, body: &[u8], session: &Session) -> Result<([u8; 2], Vec<u8>), String> {
        let mut body = Body(body);
        let topic = body.text();
        let id = body.take(2);
        let id = [id[0], id[1]];
        body.skip_properties(session.level);
        let is_fine = first & 6 == 2
            && topic.starts_with(&for_site(self.topics, &session.site))
            && topic.matches('/').count() <= self.slashes_max
            && body.0.len() <= self.payload_max
            && (self.takes_retain || first & 1 == 0);
        if is_fine {
            Ok((id, body.0.to_vec()))
        } else {
            Err(format!("{first:#x} {topic}, {} bytes", body.0.len()))
        }
    }

    /// Serves a connection until it ends. What is refused ends it without a word.
    fn serve(&self, mut stream: Stream, seen: &Mutex<Seen>) -> io::Result<()> {
        let mut session = Session::default();
        loop {
            let (first, body) = read_packet(&mut stream)?;
            let answer = match first >> 4 {
                1 => self.login(&body, stream.conn.peer_certificates().is_some()).map(|opened| {
                    session = opened;
                    match session.level {
                        5 => [&[0x20, 3 + self.told.len() as u8, 0, 0, self.told.len() as u8], self.told]
                            .concat(),
                        _ => vec![0x20, 2, 0, 0],
                    }
                }),
                3 => self.publish(first, &body, &session).map(|(id, payload)| {
                    seen.lock().unwrap().taken.push((session.site.clone(), payload));
                    vec![0x40, 2, id[0], id[1]]
                }),
                12 => Ok(vec![0xd0, 0]),
                14 => return Ok(()),
                other => Err(format!("packet {other}")),
            };
            match answer {
                Ok(answer) => stream.write_all(&answer)?,
                Err(why) => {
                    seen.lock().unwrap().refused.push(why);
                    return Ok(());
                }
            }
        }
    }
}

/// TLS as the services speak it: a certificate of the client is taken, and checked.
fn tls(ca: &Path, folder: &Path) -> Arc<ServerConfig> {
    let provider = tidegate_files::certificates::crypto_provider();
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca).unwrap()).unwrap();
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let verifier = verifier.allow_unauthenticated().build().unwrap();
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let chain = vec![CertificateDer::from_pem_file(folder.join("cloud.pem")).unwrap()];
    let key = PrivateKeyDer::from_pem_file(folder.join("cloud.key")).unwrap();
    let mut config = builder.with_client_cert_verifier(verifier).with_single_cert(chain, key).unwrap();
    config.alpn_protocols = vec![b"x-amzn-mqtt-ca".to_vec(), b"mqtt".to_vec()];
    Arc::new(config)
}

/// The recipe with the upstream's address in place of the service's, and files of the test.
fn recipe(service: &Service, port: u16, folder: &Path) -> String {
    let pages = pages();
    let page = pages.iter().find(|page| page.name == "docs/cloud-services.md").unwrap();
    let section = page.section(service.name);
    let block = section.split("```toml\n").nth(1).unwrap().split("```").next().unwrap();
    let here = format!("url = \"mqtts://localhost:{port}\"\nca_file = \"/etc/tidegate/authority.pem\"\n");
    let lines =
        block.lines().map(|line| if line.starts_with("url = ") { here.clone() } else { format!("{line}\n") });
    moved(&lines.collect::<String>(), folder)
}

fn try_recipe(service: Service) {
    let folder = tempfile::Builder::new().prefix("tidegate-test-").tempdir().unwrap();
    let folder = folder.path();
    let ca = Ca::new("authority");
    ca.write(&folder.join("authority.pem"));
    ca.sign("gateway", folder);
    ca.sign("cloud", folder);
    for (file, text) in [("datacenter.password", "secret\n"), ("azure.key", "c2VjcmV0\n")] {
        std::fs::write(folder.join(file), text).unwrap();
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    let seen = Arc::new(Mutex::new(Seen::default()));
    let config = tls(&folder.join("authority.pem"), folder);
    let upstream = seen.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let connection = ServerConnection::new(config.clone()).unwrap();
            let upstream = upstream.clone();
            // The link hangs up, or the test ends.
            std::thread::spawn(move || drop(service.serve(StreamOwned::new(connection, stream), &upstream)));
        }
    });
    let recipe = recipe(&service, port, folder);
    let gateways = SITES.map(|site| GatewayOptions::new().config(&for_site(&recipe, site)).start());
    for gateway in &gateways {
        publish(gateway, &service);
    }
    for (site, gateway) in SITES.into_iter().zip(&gateways) {
        assert_forwarded(site, gateway, &service, &seen);
    }
}

fn assert_forwarded(site: &str, gateway: &Gateway, service: &Service, seen: &Mutex<Seen>) {
    eventually(service.name, PATIENCE, || {
        let seen = seen.lock().unwrap();
        let order = seen.order(site);
        if order.len() == MESSAGES { Ok(()) } else { Err(format!("{order:?} arrived; {:?}", seen.refused)) }
    });
    let seen = seen.lock().unwrap();
    let expected: Vec<String> = (0..MESSAGES).map(|number| number.to_string()).collect();
    assert_eq!(seen.order(site), expected, "{}", service.name);
    let is_too_large = |why: &String| why.contains(&format!("{} bytes", service.payload_max + 1));
    assert!(seen.refused.iter().all(is_too_large), "{}: {:?}", service.name, seen.refused);
    // MQTT 3.1.1 announces no limit. Unless the recipe has it, each large message costs several connections.
    assert!(service.level != Some(4) || seen.refused.is_empty(), "{}: {:?}", service.name, seen.refused);
    drop(seen);
    // It lies among the dead letters, and the others went on.
    let parked = u64::from(service.payload_max <= LARGE_MAX);
    gateway
        .await_status("the large message", |status| (status["links"][0]["parked"] == parked).then_some(()));
}

/// Publishes small messages, some of them retained, and a large one among them: too large, if the service
/// takes less than a gateway.
fn publish(gateway: &Gateway, service: &Service) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    for number in 0..MESSAGES {
        let topic = TOPICS[number % TOPICS.len()];
        let message = Message { retain: number % 5 == 4, ..Message::new(topic, number.to_string(), 1) };
        device.publish(&message).unwrap();
        if number == MESSAGES / 2 {
            let large = vec![b'x'; (service.payload_max + 1).min(LARGE_MAX)];
            device.publish(&Message::new(topic, large, 1)).unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn each_recipe_for_a_cloud_fits_what_the_service_documents() {
    std::thread::scope(|scope| {
        for service in SERVICES {
            scope.spawn(move || try_recipe(service));
        }
    });
}

#[test]
fn the_policy_for_aws_grants_all_below_the_name_of_the_site_and_nothing_else() {
    let policy = include_str!("../../../../config/examples/aws-policy.json");
    let policy: serde_json::Value = serde_json::from_str(policy).unwrap();
    for statement in policy["Statement"].as_array().unwrap() {
        let (kind, names) = statement["Resource"].as_str().unwrap().split_once('/').unwrap();
        assert_eq!(names, if kind.ends_with(":client") { "site-7" } else { "site-7/*" });
    }
}
