//! The manual's two recipes and its reader.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tidegate_model::pack;

use super::*;
use crate::harness::{Page, manual_block, pages, program};
use crate::interop::tools::Clients;
use crate::interop::upstream::two_sites::{
    BACKEND, BACKEND_PASSWORD, SECOND_SITE, SITE, SITE_PASSWORD, TwoSites, mqtt_bridge,
};

const GATEWAY: &str = include_str!("../../../../../config/examples/packs/gateway.toml");
const CENTRAL: &str = include_str!("../../../../../config/examples/packs/central.toml");
pub(super) const BESIDE: &str = include_str!("../../../../../config/examples/packs/beside.toml");
const VECTOR: &[u8] = include_bytes!("../../../../data/packs/messages.jsonl.gz");
const READER: &str = include_str!("../../../../../config/examples/packs/reader.py");
const PACK_FORMAT: &str = "docs/reference/pack-format.md";

fn manual(name: &str) -> Page {
    pages().into_iter().find(|page| page.name == name).unwrap()
}

/// An example for the test's broker, which has no logins, and for sites below `sites/`.
pub(super) fn adapted(example: &str, broker: SocketAddr) -> String {
    assert_eq!(example.matches("mqtts://broker.example.com").count(), 1);
    example
        .replace("mqtts://broker.example.com", &format!("mqtt://{broker}"))
        .replace("\nusername", "\n#username")
        .replace("\npassword_file", "\n#password_file")
        .replace("\"site-7/", "\"sites/17/")
        .replace("\"site-7\"", "\"gateway-17\"")
        .replace("\"+/pack\"", "\"sites/+/pack\"")
}

/// Runs an example, with the test's broker and less waiting.
fn start(example: &str, broker: SocketAddr) -> Gateway {
    let (_comment, body) = example.split_once("\n\n").unwrap();
    let config = adapted(body, broker);
    let gateway = GatewayOptions::new().config(&config.replace("\"10s\"", "\"200ms\"")).start();
    await_drained(&gateway);
    gateway
}

/// Sends messages of all kinds, and expects them at Mosquitto. Returns the packs that were there too.
fn forward(gateway: &Gateway, mosquitto: &Upstream) -> Vec<Message> {
    let mut random = Random::for_test("recipes of packs");
    let mut reader =
        Login::persistent(Version::V5, "recipe").keep_alive(0).open(mosquitto.address()).unwrap();
    let filters = [PACK_TOPIC, "sites/17/sensors/#", "sites/17/alarms/#"];
    reader.subscribe_all(None, &filters.map(|filter| Filter::new(filter, 1).retain_as_published())).unwrap();
    let sent: Vec<_> = (0..500).map(|n| publication(n, &mut random)).collect();
    publish(gateway, sent.clone());
    assert_arrive(&mut reader, &sent, &["gateway-17", "unpacker"])
}

#[test]
fn a_central_tidegate_unpacks_and_forwards_to_mosquitto() {
    let Some(tools) = Tools::find() else { return };
    let mosquitto = Upstream::start(&tools);
    let unpacker = start(CENTRAL, mosquitto.address());
    let gateway = start(GATEWAY, unpacker.address());
    assert_eq!(forward(&gateway, &mosquitto), []);
    assert_eq!(unpacked(&unpacker, "messages"), 500);
    assert!(unpacked(&unpacker, "pieces") > 1);
}

#[test]
fn the_acl_of_a_central_tidegate_keeps_two_sites_apart_and_lets_it_forward() {
    let onward = Gateway::start();
    let mut reader = reader_of(onward.address(), "reader", "+/pump-1/level");
    let recipe = adapted(CENTRAL, onward.address()).replace("sites/+/pack", "+/pack");
    let access = "[access]\npassword_file = 'passwords'\nacl_file = 'acl'\n";
    let mut central = GatewayOptions::new().config(&format!("{access}{recipe}")).prepare();
    std::fs::write(central.folder().join("acl"), manual_block("docs/unpacker.md", "allow all")).unwrap();
    for (user, password) in [(SITE, SITE_PASSWORD), (SECOND_SITE, SITE_PASSWORD), (BACKEND, BACKEND_PASSWORD)]
    {
        let mut command = Command::new(program());
        command.arg("passwd").arg(central.folder().join("passwords")).arg(user);
        let mut passwd = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        writeln!(passwd.stdin.as_mut().unwrap(), "{password}").unwrap();
        assert!(passwd.wait().unwrap().success());
    }
    central.restart();

    let packing = "[[bridge]]\npack = { topic = '%g/pack', within = '100ms', receipts = true }";
    let bridge = mqtt_bridge(central.address()).replace("[[bridge]]", packing);
    let mut sites = TwoSites::start(central.address(), &bridge);
    sites.assert_apart();
    sites.assert_sessions_apart();
    for traffic in [&mut sites.first, &mut sites.second] {
        traffic.publish("level", "21.5");
        assert_eq!(reader.message().unwrap().topic, traffic.at_central("level"));
    }
}

#[test]
fn a_tidegate_beside_mosquitto_unpacks_and_publishes_back() {
    let Some(tools) = Tools::find() else { return };
    let mosquitto = Upstream::start(&tools);
    let mut unpacker = start(BESIDE, mosquitto.address());
    await_subscription(&unpacker, &mosquitto);
    let gateway = start(GATEWAY, mosquitto.address());
    assert!(forward(&gateway, &mosquitto).len() > 1);

    // The gateway keeps its messages while the unpacker is offline.
    await_drained(&unpacker);
    assert!(unpacker.stop().success());
    publish(&gateway, [Message::new("sensors/late", "21.5", 1)]);
    gateway.await_status("a pack that waits for its receipt", |status| {
        let link = &status["links"][0];
        if link["queue_messages"] != 1 {
            return None;
        }
        link["pack"]["receipts"]["waiting_ms"].as_u64()
    });
    let mut reader = reader(mosquitto.address());
    unpacker.restart();
    while reader.message().unwrap().topic != "sites/17/sensors/late" {}
    await_drained(&gateway);
}

/// Topic, payload, id and time of each message, as the manual's reader has them.
fn read_with_python(clients: &Clients, pack: &[u8]) -> Vec<Value> {
    const PRINT: &str = "import sys\nprint(json.dumps([[m['topic'], list(m['payload']), m['id'], m['time']] \
        for m in messages(open(sys.argv[1], 'rb').read())]))";
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, pack).unwrap();
    let output = Command::new(&clients.python)
        .arg("-c")
        .arg(format!("{READER}\n{PRINT}"))
        .arg(file.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn the_reader_of_the_manual_reads_what_the_unpacker_reads() {
    let (Some(tools), Some(clients)) = (Tools::find(), Clients::find()) else { return };
    let mosquitto = Upstream::start(&tools);
    let mut random = Random::for_test("reader of packs");
    let mut reader = reader(mosquitto.address());
    let gateway = start(GATEWAY, mosquitto.address());
    let sent = (0..100).map(|n| publication(n, &mut random)).filter(|m| m.topic.starts_with("sensors"));
    publish(&gateway, sent);
    let manual = manual(PACK_FORMAT);
    let example = manual.blocks().find(|block| block.language == "json").unwrap().text;
    for bytes in [reader.message().unwrap().payload, VECTOR.to_vec(), gzip(example.as_bytes())] {
        let row = |entry: pack::UnpackedMessage| {
            json!([entry.topic, entry.payload, entry.id.map(|id| id.to_string()), entry.time.map(|at| at.0)])
        };
        let expected: Vec<_> = pack::read(&bytes).unwrap().entries.into_iter().map(row).collect();
        assert!(expected[0][2].is_string(), "the first message has no id");
        assert_eq!(read_with_python(&clients, &bytes), expected);
    }
}

/// Gives the manual's `receipt` a pack for each line, and prints the receipt and what it has stored.
/// Once, in the middle of a message, it forgets all as at a restart. It gets each first pack twice.
const ANSWER_PACKS: &str = "
import sys
has_restarted = False
for line in sys.stdin:
    pack, stored = bytes(json.loads(line)), []
    if not has_restarted and any(m.get('piece', {}).get('offset') for m in messages(pack)):
        has_restarted = True
        begun.clear()
        taken.clear()
    for _ in range(2 if first_line(pack).get('first') else 1):
        answer = receipt('site/pack', pack, stored.extend)
    print(json.dumps([answer, [[m['id'], list(m['payload'])] for m in stored]]), flush=True)
";

#[test]
fn the_reader_of_the_manual_stores_only_whole_messages_also_if_it_restarts_between_pieces() {
    let (Some(tools), Some(clients)) = (Tools::find(), Clients::find()) else { return };
    let mosquitto = Upstream::start(&tools);
    let mut reader = reader_of(mosquitto.address(), "reader", PACK_TOPIC);
    let gateway = site(mosquitto.address(), super::spare::PACK);
    let mut random = Random::for_test("pieces for the manual's reader");
    let sent = [10, 5000, 3000, 20].map(|size| random.bytes(size));
    publish(&gateway, sent.iter().map(|payload| Message::new("sensors/spectrum", payload, 1)));

    let script = format!("{READER}{ANSWER_PACKS}");
    let mut command = Command::new(&clients.python);
    let mut python =
        command.args(["-c", &script]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut answers = BufReader::new(python.stdout.take().unwrap()).lines();
    let mut rows: Vec<(String, Vec<u8>)> = Vec::new();
    let mut has_asked_again = false;
    while rows.len() < sent.len() {
        let pack = reader.message().unwrap().payload;
        writeln!(python.stdin.as_mut().unwrap(), "{pack:?}").unwrap();
        let (receipt, stored): (String, Vec<_>) =
            serde_json::from_str(&answers.next().unwrap().unwrap()).unwrap();
        has_asked_again |= receipt.contains("restart");
        reader.send(&Message::new(&format!("{PACK_TOPIC}/receipt"), receipt, 0)).unwrap();
        for row in stored {
            if !rows.contains(&row) {
                rows.push(row);
            }
        }
    }
    assert!(python.wait().unwrap().success());
    assert!(rows.into_iter().map(|(_, payload)| payload).eq(sent));
    assert!(has_asked_again);
    await_drained(&gateway);
}
