//! With lines that make Mosquitto stricter, tidegate admits and rejects the same peers with the same codes, and
//! keeps as many messages for an offline client.
//!
//! `TIDEGATE_STRICT_SETS` is the number of drawn sets of lines. `accept_protocol_versions` is new in Mosquitto
//! 2.1. An older one runs without that line, and the answers that 2.1 gives stand in for its own.

use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::process::Command;

use rustls::version::{TLS12, TLS13};
use tidegate_mqtt::ReasonCode;

use super::process::{PASSWORD, Process, SubscriberWait, Waits, free_address};
use super::twin::Program;
use super::{SHORT_WILL_GRACE, clients};
use crate::harness::{Board, Ca, Far, Login, Message, Random, Tunnel, Version, shakes_hands};
use crate::interop::import::HASH;
use crate::interop::tools::Tools;

const SETS_DEFAULT: usize = 8;
/// More than Mosquitto queues by default.
const READINGS: usize = 1100;

#[derive(Debug)]
struct Lines {
    per_listener: bool,
    has_passwords: bool,
    allows_empty_id: bool,
    has_user_as_id: bool,
    versions: &'static [Version],
    tls_version: &'static str,
    bridge_tls_version: &'static str,
    central_has_tls13: bool,
    queued_bytes_max: u64,
    queued_messages_max: Option<u64>,
    topic_bytes: usize,
    payload_bytes: usize,
}

/// What the peers of one gateway have seen.
#[derive(Debug)]
struct Seen {
    /// By login, its reason code, and the client ID that it was told if that is its user name.
    answers: BTreeMap<String, (u8, Option<String>)>,
    resumes_under_another_id: bool,
    admits_tls12_and_tls13: [bool; 2],
    is_bridge_connected: bool,
    readings_kept: usize,
}

#[test]
#[ignore = "slow"]
fn strict_lines_admit_the_peers_of_mosquitto_and_keep_as_many_messages() {
    let Some(tools) = Tools::find() else { return };
    let mut random = Random::for_test("strict lines");
    let sets = std::env::var("TIDEGATE_STRICT_SETS").map_or(SETS_DEFAULT, |text| text.parse().unwrap());
    let waits = Waits { subscriber: SubscriberWait::Default, will_grace: SHORT_WILL_GRACE };
    for _ in 0..sets {
        let lines = Lines::draw(&mut random);
        let theirs = lines.play(&tools, Program::Mosquitto);
        let ours = lines.play(&tools, Program::Tidegate(waits, Board::ThisMachine));

        assert_eq!(ours.answers, theirs.answers, "{lines:?}");
        assert_eq!(ours.resumes_under_another_id, theirs.resumes_under_another_id, "{lines:?}");
        assert_eq!(ours.admits_tls12_and_tls13, theirs.admits_tls12_and_tls13, "{lines:?}");
        assert_eq!(ours.is_bridge_connected, theirs.is_bridge_connected, "{lines:?}");
        let kept = [ours.readings_kept, theirs.readings_kept];
        assert!(kept[0] >= kept[1] && kept[1] > 0, "{kept:?} are kept with {lines:?}");
    }
}

impl Lines {
    fn draw(random: &mut Random) -> Self {
        use Version::{V5, V31, V311};
        Self {
            per_listener: random.percent(50),
            has_passwords: random.percent(50),
            allows_empty_id: random.percent(50),
            has_user_as_id: random.percent(50),
            versions: random.one_of(&[&[V31, V311, V5][..], &[V311, V5], &[V5], &[V31, V311]]),
            tls_version: random.one_of(&["tlsv1.2", "tlsv1.3"]),
            bridge_tls_version: random.one_of(&["tlsv1.2", "tlsv1.3"]),
            central_has_tls13: random.percent(50),
            queued_bytes_max: random.one_of(&[2000, 10_000, 100_000]),
            queued_messages_max: random.one_of(&[None, None, Some(0), Some(50), Some(5000)]),
            topic_bytes: random.one_of(&[10, 35, 200]),
            payload_bytes: random.one_of(&[1, 5, 100, 3000]),
        }
    }

    /// The gateway has a listener without restrictions, a strict one, and one with TLS.
    fn play(&self, tools: &Tools, program: Program) -> Seen {
        let folder = tempfile::tempdir().unwrap();
        let ca = Ca::new("site");
        ca.write(&folder.path().join("ca.pem"));
        let own = ca.sign("server", folder.path());
        fs::write(folder.path().join("passwd"), format!("device:{HASH}\nann:{HASH}\n")).unwrap();

        let addresses = [(); 3].map(|()| free_address());
        let central = TcpListener::bind("127.0.0.1:0").unwrap();
        let knows_versions = program != Program::Mosquitto || !is_mosquitto_2_0(tools);
        let text = self.text(addresses, central.local_addr().unwrap(), knows_versions);
        let text = text.replace("{dir}", &folder.path().display().to_string());
        fs::write(folder.path().join("mosquitto.conf"), text).unwrap();
        let _gateway = Process::in_folder(tools, program, folder);

        let [open, strict, tls] = addresses;
        let is_bridge_connected =
            shakes_hands(&central, &own, if self.central_has_tls13 { &TLS13 } else { &TLS12 });
        drop(central);
        drop(clients::operator(open));
        let admits = |version| {
            let tunnel = Tunnel::to(Far::Tls(tls.port(), ca.client_of(&[version], None)));
            clients::login(Version::V311, "secure", false).open(tunnel.address()).is_ok()
        };
        Seen {
            answers: self.answers(strict, knows_versions),
            resumes_under_another_id: self.resumes_under_another_id(strict),
            admits_tls12_and_tls13: [&TLS12, &TLS13].map(admits),
            is_bridge_connected,
            readings_kept: self.readings_kept(open),
        }
    }

    fn text(
        &self,
        [open, strict, tls]: [SocketAddr; 3],
        central: SocketAddr,
        knows_versions: bool,
    ) -> String {
        let passwords = if self.has_passwords { "password_file {dir}/passwd\n" } else { "" };
        let access =
            format!("allow_anonymous true\n{passwords}allow_zero_length_clientid {}\n", self.allows_empty_id);
        let [common, own] = if self.per_listener { ["", access.as_str()] } else { [access.as_str(), ""] };
        let listener = |address: SocketAddr| format!("listener {} 127.0.0.1\n{own}", address.port());

        let mut text = format!("per_listener_settings {}\nuser root\n{common}", self.per_listener);
        text += &format!("max_queued_bytes {}\n", self.queued_bytes_max);
        if let Some(count) = self.queued_messages_max {
            text += &format!("max_queued_messages {count}\n");
        }
        text += &listener(open);
        text += &format!("{}use_username_as_clientid {}\n", listener(strict), self.has_user_as_id);
        if knows_versions {
            let levels: Vec<String> =
                self.versions.iter().map(|version| version.level().to_string()).collect();
            text += &format!("accept_protocol_versions {}\n", levels.join(","));
        }
        text += &format!("{}tls_version {}\n", listener(tls), self.tls_version);
        text += "certfile {dir}/server.pem\nkeyfile {dir}/server.key\n";
        text += &format!("connection central\naddress localhost:{}\ntopic up/# out 1\n", central.port());
        text + &format!(
            "restart_timeout 1\nbridge_cafile {{dir}}/ca.pem\nbridge_tls_version {}\n",
            self.bridge_tls_version
        )
    }

    fn answers(&self, strict: SocketAddr, knows_versions: bool) -> BTreeMap<String, (u8, Option<String>)> {
        let mut answers = BTreeMap::new();
        for version in Version::ALL {
            // MQTT 3.1 has no empty IDs.
            let ids: &[&str] = if version == Version::V31 { &["meter"] } else { &["meter", ""] };
            for id in ids {
                let anonymous = Login::fresh(version, id);
                for login in [anonymous.clone().user("ann", PASSWORD), anonymous] {
                    let answer = if knows_versions || self.versions.contains(&version) {
                        let client = login.ask(strict).unwrap();
                        (client.connack.reason, client.connack.assigned_id.clone().filter(|id| id == "ann"))
                    } else {
                        (ReasonCode::UnsupportedProtocolVersion.byte(), None)
                    };
                    answers.insert(format!("MQTT {version}, ID {id:?}, user {:?}", login.user), answer);
                }
            }
        }
        answers
    }

    fn resumes_under_another_id(&self, strict: SocketAddr) -> bool {
        let version = *self.versions.last().unwrap();
        let open = |id| Login::persistent(version, id).user("ann", PASSWORD).open(strict).unwrap();
        let _first = open("phone");
        open("tablet").connack.session_present
    }

    fn readings_kept(&self, open: SocketAddr) -> usize {
        let recorder = clients::login(Version::V311, "recorder", true);
        let mut client = recorder.open(open).unwrap();
        client.subscribe("plant/#", 1).unwrap();
        client.half_close().unwrap();
        client.closed().unwrap();

        let topic = format!("{:x<1$}", "plant/", self.topic_bytes);
        let readings = (0..READINGS).map(|_| Message::new(&topic, "1".repeat(self.payload_bytes), 1));
        clients::operator(open).publish_all(readings, 20).unwrap();

        // A full queue drops the marker too, so each reading that arrives is answered with one.
        let mut client = recorder.open(open).unwrap();
        let mut sensor = clients::operator(open);
        let mut kept = 0;
        while client.message().unwrap().text() != "end" {
            kept += 1;
            client.ping().unwrap();
            sensor.publish(&Message::new("plant/end", "end", 1)).unwrap();
        }
        kept
    }
}

fn is_mosquitto_2_0(tools: &Tools) -> bool {
    let help = Command::new(&tools.mosquitto).arg("-h").output().unwrap();
    String::from_utf8_lossy(&help.stdout).contains("version 2.0")
}
