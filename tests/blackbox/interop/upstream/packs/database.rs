//! The manual's recipe for a database stores each reading once.

use std::process::Command;

use tempfile::TempDir;

use super::recipes::{BESIDE, adapted};
use super::spare::{PACK, SPARE, await_forwarded, numbered, start_both};
use super::*;
use crate::harness::manual_block;
use crate::interop::import::Process;
use crate::interop::tools::Clients;

const PAGE: &str = "docs/unpacker.md";

struct Database {
    clients: Clients,
    folder: TempDir,
    broker: SocketAddr,
}

impl Database {
    /// Makes the session that the script resumes.
    fn new(clients: Clients, broker: SocketAddr) -> Self {
        let mut client = Login::persistent(Version::V5, "database").open(broker).unwrap();
        client.subscribe("#", 1).unwrap();
        client.disconnect().unwrap();
        Self { clients, folder: tempfile::tempdir().unwrap(), broker }
    }

    fn python(&self, script: &str) -> Command {
        let mut command = Command::new(&self.clients.python);
        command.arg("-c").arg(script).current_dir(&self.folder);
        command
    }

    fn start_script(&self) -> Process {
        let script = include_str!("../../../../../config/examples/packs/database.py")
            .replace("client.tls_set()", "")
            .replace("PACKS = \"", "PACKS = \"sites/")
            .replace("\"broker.example.com\", 8884", &format!("'127.0.0.1', {}", self.broker.port()));
        Process::start(&mut self.python(&script), &self.folder.path().join("log"))
    }

    /// Waits for so many rows, different payloads and times on the topics that are `LIKE` the pattern.
    fn await_counts(&self, pattern: &str, counts: [u64; 3]) {
        let script = format!(
            "import sqlite3\nprint(list(sqlite3.connect('messages.db').execute(\
             'SELECT count(*), count(DISTINCT payload), count(time) FROM messages WHERE topic LIKE ?', \
             ['{pattern}']).fetchone()))"
        );
        eventually(pattern, PATIENCE, || {
            let found = String::from_utf8(self.python(&script).output().unwrap().stdout).unwrap();
            let log = std::fs::read_to_string(self.folder.path().join("log")).unwrap();
            (found == format!("{counts:?}\n")).then_some(()).ok_or(found + &log)
        });
    }
}

#[test]
fn the_database_of_the_manual_has_each_message_of_two_unpackers_once() {
    let (Some(tools), Some(clients)) = (Tools::find(), Clients::find()) else { return };
    let mosquitto = Upstream::start(&tools);
    let database = Database::new(clients, mosquitto.address());
    let (without_stream, _) = SPARE.split_once("[[bridge]]\nname = \"stream\"").unwrap();
    let rule = manual_block(PAGE, "retain = false\ntime_property");
    let unpackers = start_both(&mosquitto, &(adapted(without_stream, mosquitto.address()) + &rule));
    let gateway = site(mosquitto.address(), PACK);

    // Mosquitto keeps the second half while the script is down, if the script asks for that.
    for half in [0..50, 50..100] {
        publish(&gateway, numbered(half.clone()));
        await_drained(&gateway);
        for unpacker in &unpackers {
            unpacker.await_status("all messages", |status| {
                (status["unpack"]["messages"] == half.end).then_some(())
            });
            await_forwarded(unpacker);
        }
        let _script = database.start_script();
        database.await_counts("sites/17/%", [half.end; 3]);
    }
}

#[test]
fn the_database_has_sites_without_packs_and_equal_readings_but_no_resent_value() {
    let (Some(tools), Some(clients)) = (Tools::find(), Clients::find()) else { return };
    let mosquitto = Upstream::start(&tools);
    let broker = mosquitto.address();
    let database = Database::new(clients, broker);
    let config = adapted(BESIDE, broker) + &manual_block(PAGE, "# in the out rule");
    let unpacker = GatewayOptions::new().config(&config).start();
    await_subscription(&unpacker, &mosquitto);
    let mut states = reader_of(broker, "states", "sites/17/sensors/state");
    let mut packing = site(broker, PACK);
    let cabled = site_options(18, broker, "").start();
    for gateway in [&packing, &cabled] {
        await_drained(gateway);
        // Several of these have the same millisecond, and their topic only looks like that of packs.
        publish(gateway, vec![Message::new("sensors/pack", "pulse", 1); 40]);
        publish(gateway, [Message::retained("sensors/state", "on", 1)]);
        await_drained(gateway);
    }
    let first = states.message().unwrap();
    let _script = database.start_script();
    database.await_counts("sites/17/%", [41, 2, 41]);

    // A gateway whose central session is lost resends its retained values.
    assert!(packing.stop().success());
    Login::fresh(Version::V5, "gateway-17").open(broker).unwrap().disconnect().unwrap();
    packing.restart();
    assert_ne!(states.message().unwrap().user, first.user, "the ID is new");
    publish(&packing, [Message::new("sensors/end", "end", 1)]);
    database.await_counts("sites/17/%", [42, 3, 42]);
    database.await_counts("sites/18/%", [41, 2, 0]);
}

#[test]
fn the_script_stores_readings_while_a_reader_holds_the_database() {
    let (Some(tools), Some(clients)) = (Tools::find(), Clients::find()) else { return };
    let mosquitto = Upstream::start(&tools);
    let database = Database::new(clients, mosquitto.address());
    let _script = database.start_script();
    let mut sensor = Login::fresh(Version::V5, "sensor").open(mosquitto.address()).unwrap();
    sensor.publish(&Message::new("level", "1", 1)).unwrap();
    database.await_counts("level", [1, 1, 0]);

    let query = "import sqlite3, time\ndb = sqlite3.connect('messages.db')\ndb.execute('BEGIN')\n\
                 print(db.execute('SELECT count(*) FROM messages').fetchall(), flush=True)\ntime.sleep(600)";
    let log = database.folder.path().join("auditor");
    let _auditor = Process::start(&mut database.python(query), &log);
    eventually("the auditor's query", PATIENCE, || {
        let printed = std::fs::read_to_string(&log).unwrap();
        printed.contains("[(1,)]").then_some(()).ok_or(printed)
    });
    sensor.publish(&Message::new("level", "2", 1)).unwrap();
    database.await_counts("level", [2, 2, 0]);
}
