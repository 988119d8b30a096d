//! A real Mosquitto with retained values, offline sessions and a bridge's backlog is stopped, and tidegate
//! starts on its configuration and its `mosquitto.db`.
//!
//! `TIDEGATE_TAKEOVER_RETAINED`, `TIDEGATE_TAKEOVER_SESSIONS` and `TIDEGATE_TAKEOVER_BACKLOG` set the
//! amounts.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;
use tidegate_model::Random;
use tidegate_mqtt::PacketType;

use crate::harness::{
    Client, Filter, Gateway, Login, Message, PATIENCE, Proxy, Version, eventually, free_port, program,
    run_program,
};
use crate::interop::import::Process;
use crate::interop::oracle::Oracle;
use crate::interop::tools;

/// Messages for each session.
const QUEUED: usize = 20;
const BACKLOG: usize = 500;

fn amount(name: &str, default: usize) -> usize {
    std::env::var(format!("TIDEGATE_TAKEOVER_{name}")).map_or(default, |text| text.parse().unwrap())
}

/// A folder with Mosquitto's files, and the central broker of its bridge behind an uplink that is cut.
struct Site {
    folder: TempDir,
    mosquitto: PathBuf,
    address: SocketAddr,
    central: Gateway,
    uplink: Proxy,
}

impl Site {
    fn new() -> Option<Self> {
        let [mosquitto, _] = tools::mosquitto()?;
        let folder = tempfile::tempdir().unwrap();
        let central = Gateway::start();
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let uplink = Proxy::to(central.address()).unwrap();
        uplink.cut();
        // Without this line it drops root's rights and cannot write to the folder.
        let root = if rustix::process::geteuid().is_root() { "user root\n" } else { "" };
        let config = format!(
            "{root}listener {} 127.0.0.1\nallow_anonymous true\npersistence true\npersistence_location {}/\n\
             max_queued_messages 0\nconnection central\naddress {}\ntopic # out 1 up/ site/\n\
             notifications false\nrestart_timeout 1 2\n",
            address.port(),
            folder.path().display(),
            uplink.address(),
        );
        fs::write(folder.path().join("mosquitto.conf"), config).unwrap();
        Some(Self { folder, mosquitto, address, central, uplink })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Appends lines to mosquitto.conf, which ends with the bridge.
    fn add(&self, lines: &str) {
        let file = self.file("mosquitto.conf");
        fs::write(&file, fs::read_to_string(&file).unwrap() + lines).unwrap();
    }

    fn open(&self, login: &Login) -> Client {
        eventually("the broker", PATIENCE, || login.open(self.address).map_err(|error| error.to_string()))
    }

    /// Runs Mosquitto while `work` uses it, with a publisher.
    fn with_mosquitto<T>(&self, work: impl FnOnce(&mut Client) -> T) -> T {
        let mut command = Command::new(&self.mosquitto);
        let process = Process::start_mosquitto(
            command.arg("-c").arg(self.file("mosquitto.conf")),
            &self.file("old.txt"),
        );
        let result = work(&mut self.open(&Login::fresh(Version::V5, "publisher")));
        process.stop();
        result
    }

    fn start(&self, config: &str) -> Process {
        let mut command = Command::new(program());
        command.arg("run").arg("--config").arg(self.file(config));
        Process::start(&mut command, &self.file("log.txt"))
    }

    fn await_line(&self, part: &str) -> String {
        eventually("a line of the log", PATIENCE, || {
            let log = fs::read_to_string(self.file("log.txt")).unwrap();
            log.lines()
                .find(|line| line.contains(part))
                .map(str::to_owned)
                .ok_or(format!("no {part} in\n{log}"))
        })
    }
}

fn device(number: usize) -> Login {
    Login::persistent([Version::V311, Version::V5][number % 2], &format!("device-{number}"))
}

/// Bytes that do not compress, and enough of them that the takeover needs many commits.
fn reading(number: usize) -> Vec<u8> {
    let mut random = Random(number as u64);
    (0..(32 << 20) / amount("BACKLOG", BACKLOG) / 8).flat_map(|_| random.number().to_le_bytes()).collect()
}

/// The amounts of retained values, sessions and the backlog.
fn fill(site: &Site) -> [usize; 3] {
    let amounts = [amount("RETAINED", 300), amount("SESSIONS", 4), amount("BACKLOG", BACKLOG)];
    let [retained, sessions, backlog] = amounts;
    site.with_mosquitto(|publisher| {
        let values = (0..retained).map(|at| Message::retained(&format!("state/{at}"), at.to_string(), 1));
        publisher.publish_all(values, 10).unwrap();
        for number in 0..sessions {
            let mut client = site.open(&device(number));
            let topic = format!("to/{number}");
            client.subscribe(&topic, 2).unwrap();
            client.disconnect().unwrap();
            for at in 0..QUEUED {
                publisher.publish(&Message::new(&topic, at.to_string(), 1 + (at % 2) as u8)).unwrap();
            }
        }
        publisher.publish_all((0..backlog).map(|at| Message::new("up/meter", reading(at), 1)), 10).unwrap();
        publisher.publish(&Message::retained("up/state", "on", 0)).unwrap();
        publisher.ping().unwrap();
    });
    amounts
}

/// Each client and the central broker get what waited for them, once and in order, and then what is new.
fn assert_all_arrives(site: &Site, [retained, sessions, backlog]: [usize; 3]) {
    let mut publisher = site.open(&Login::fresh(Version::V5, "publisher"));
    for number in 0..sessions {
        publisher.publish(&Message::new(&format!("to/{number}"), "new", 2)).unwrap();
        let mut client = site.open(&device(number));
        assert!(client.connack.session_present);
        let got: Vec<_> =
            client.messages_until("new").unwrap().iter().map(|got| (got.text(), got.qos)).collect();
        assert_eq!(got, (0..QUEUED).map(|at| (at.to_string(), 1 + (at % 2) as u8)).collect::<Vec<_>>());
    }
    let mut reader = site.open(&Login::fresh(Version::V5, "reader"));
    reader.subscribe("state/#", 1).unwrap();
    let mut values: Vec<_> = (0..retained).map(|_| reader.message().unwrap()).collect();
    values.sort_by_key(|value| value.text().parse::<usize>().unwrap());
    assert!(
        values.iter().enumerate().all(|(at, value)| value.retain && value.topic == format!("state/{at}"))
    );

    let [mut meter, mut state] = ["meter", "state"].map(|name| {
        let mut client = Login::persistent(Version::V5, name).open(site.central.address()).unwrap();
        client.subscribe(&format!("site/{name}"), 1).unwrap();
        client
    });
    publisher.publish(&Message::new("up/meter", "new", 1)).unwrap();
    site.uplink.mend();
    let got = meter.messages_until("new").unwrap();
    assert!(
        got.iter().map(|got| got.payload.clone()).eq((0..backlog).map(reading)),
        "{} of {backlog}",
        got.len()
    );
    assert_eq!(state.message().unwrap().text(), "on");
    println!(
        "arrived in order: {retained} retained values, {} messages of {sessions} sessions, \
         a backlog of {backlog}",
        sessions * QUEUED
    );
}

#[test]
#[ignore = "slow"]
fn all_that_mosquitto_held_arrives_once_and_a_later_change_of_its_file_is_reported() {
    let Some(site) = Site::new() else { return };
    let amounts = fill(&site);
    let before = fs::read(site.file("mosquitto.db")).unwrap();
    let gateway = site.start("mosquitto.conf");
    println!("{}", site.await_line("is taken over"));
    gateway.stop();
    assert!(fs::read(site.file("mosquitto.db")).unwrap() == before);

    site.with_mosquitto(|publisher| publisher.publish(&Message::new("to/0", "while back", 1)).unwrap());
    let _gateway = site.start("mosquitto.conf");
    site.await_line("has changed since it was taken over");
    assert_all_arrives(&site, amounts);
}

#[test]
#[ignore = "slow"]
fn kills_in_the_middle_of_the_takeover_lose_and_repeat_nothing() {
    let Some(site) = Site::new() else { return };
    let amounts = fill(&site);
    let config = site.file("mosquitto.conf").display().to_string();
    // A full store stops the takeover in the middle, however fast the machine is.
    let small = ["run", "--config", &config, "--set", "store.ring=8MiB", "--set", "store.disk_max=16MiB"];
    let stopped = run_program(&small, site.folder.path());
    assert!(stopped.output.contains("does not fit into the store"), "{}", stopped.output);
    fs::rename(site.file("mosquitto.db"), site.file("away")).unwrap();
    let stopped = run_program(&small, site.folder.path());
    assert!(stopped.output.contains("since its takeover was interrupted"), "{}", stopped.output);
    fs::rename(site.file("away"), site.file("mosquitto.db")).unwrap();

    let mut resumed = Vec::new();
    let _gateway = loop {
        let gateway = site.start("mosquitto.conf");
        site.await_line("store open");
        let log = fs::read_to_string(site.file("log.txt")).unwrap();
        let Some((_, rest)) = log.split_once("continues behind ") else { break gateway };
        resumed.push(rest.lines().next().unwrap().to_owned());
        // Each process lives longer, until one comes to the end.
        std::thread::sleep(std::time::Duration::from_millis(5 << resumed.len()));
    };
    println!("{} kills; the starts continued behind {resumed:?}", resumed.len());
    assert_all_arrives(&site, amounts);
}

#[test]
fn the_importer_names_the_file_and_properties_and_open_handshakes_survive() {
    let Some(site) = Site::new() else { return };
    let reader = device(1).expiry(3600);
    let sender = device(0);
    let rich = Message {
        text: true,
        content_type: Some("text/plain".into()),
        response_topic: Some("answers".into()),
        correlation: Some(vec![0, 1]),
        user: vec![("unit".into(), "°C".into())],
        ..Message::new("t", "rich", 1).with_expiry(3600)
    };
    let (received, sent, _connected) = site.with_mosquitto(|publisher| {
        let mut reader = site.open(&reader);
        let mut sender = site.open(&sender);
        reader.subscribe_all(Some(300), &[Filter::new("t", 2).no_local()]).unwrap();
        for message in [Message::new("t", "received", 2), Message::new("t", "sent", 2), rich.clone()] {
            publisher.publish(&message).unwrap();
        }
        let [received, sent, _] = [(); 3].map(|()| reader.take().unwrap());
        reader.ack(PacketType::Pubrec, received.id).unwrap();
        reader.await_pubrel(received.id).unwrap();
        sender.send(&Message { id: 7, ..Message::new("t", "unreleased", 2) }).unwrap();
        sender.await_pubrec(7).unwrap();
        (received, sent, (reader, sender))
    });
    let [source, output] = ["mosquitto.conf", "new"].map(|name| site.file(name).display().to_string());
    run_program(&["import-mosquitto", &source, "--output", &output], site.folder.path());
    let _gateway = site.start("new/tidegate.toml");

    assert_eq!(site.open(&sender).release(7).unwrap(), 0);
    let mut reader = site.open(&reader);
    reader.await_pubrel(received.id).unwrap();
    let again = reader.message().unwrap();
    assert_eq!((again.text().as_str(), again.id, again.dup), ("sent", sent.id, true));
    let got = reader.message().unwrap();
    assert!(got.expiry.is_some_and(|left| (3000..=3600).contains(&left)), "{got:?}");
    assert_eq!(
        got,
        Message { id: got.id, expiry: got.expiry, dup: true, subscription_ids: vec![300], ..rich }
    );
    assert_eq!(reader.message().unwrap().text(), "unreleased");
    reader.publish(&Message::new("t", "own", 1)).unwrap();
    site.open(&sender).publish(&Message::new("t", "end", 1)).unwrap();
    assert!(reader.messages_until("end").unwrap().is_empty());
}

#[test]
fn another_format_stops_the_start_a_damaged_file_does_not_and_a_used_store_takes_nothing() {
    assert_unusable_files(Oracle::Recorded);
}

#[test]
#[ignore = "peer version"]
fn damage_is_located_in_the_file_of_the_installed_mosquitto() {
    assert_unusable_files(Oracle::Installed);
}

fn assert_unusable_files(oracle: Oracle) {
    let Some(site) = Site::new() else { return };
    let path = site.file("mosquitto.db");
    let config = site.file("mosquitto.conf").display().to_string();
    // The default ID has the host name, which the recorded file must not depend on.
    site.add("remote_clientid site-7\n");
    let whole = oracle.bytes("ten-values.img", || {
        let values = (0..10).map(|at| Message::retained(&format!("state/{at}"), "on", 1));
        site.with_mosquitto(|publisher| publisher.publish_all(values, 1).unwrap());
        fs::read(&path).unwrap()
    });

    fs::write(&path, [&whole[..22], &[5], &whole[23..]].concat()).unwrap();
    let stopped = run_program(&["run", "--config", &config], site.folder.path());
    assert!(!stopped.status.success() && stopped.output.contains("has format 5"), "{}", stopped.output);
    assert!(stopped.output.contains("remove the store if"), "{}", stopped.output);

    fs::write(&path, "").unwrap();
    let gateway = site.start("mosquitto.conf");
    site.await_line("is empty, so nothing is taken over");
    site.await_line(": ready");
    gateway.stop();

    // A retained value takes 16 bytes at the end.
    fs::write(&path, &whole[..whole.len() - 40]).unwrap();
    let gateway = site.start("mosquitto.conf");
    let line =
        site.await_line(&format!("is damaged behind {} of its {} bytes", whole.len() - 48, whole.len() - 40));
    assert!(line.contains("7 retained values"), "{line}");
    gateway.stop();

    fs::remove_file(&path).unwrap();
    fs::remove_dir_all(site.file("tidegate")).unwrap();
    let gateway = site.start("mosquitto.conf");
    site.await_line(&format!("{} does not exist", path.display()));
    site.open(&device(0)).disconnect().unwrap();
    gateway.stop();
    fs::write(&path, whole).unwrap();
    let _gateway = site.start("mosquitto.conf");
    site.await_line("is not taken over, because the store is in use");
}

#[test]
fn status_names_the_file_once_it_has_changed_since_its_takeover() {
    let Some(site) = Site::new() else { return };
    let config = site.file("mosquitto.conf").display().to_string();
    let set = |value: &str| {
        site.with_mosquitto(|publisher| publisher.publish(&Message::retained("mode", value, 1)).unwrap());
    };
    let is_named = || {
        let gateway = site.start("mosquitto.conf");
        site.await_line("the admin interface is up");
        let told = run_program(&["status", "--config", &config], site.folder.path());
        gateway.stop();
        told.output.contains("mosquitto.db")
    };
    set("day");
    assert_eq!([is_named(), is_named()], [false, false]);
    set("night");
    assert!(is_named());
}

#[test]
fn a_limit_stops_the_takeover_until_it_is_raised_or_the_loss_is_accepted() {
    let Some(site) = Site::new() else { return };
    let values = [Message::retained("small", "on", 1), Message::retained("large", vec![7; 100_000], 1)];
    site.with_mosquitto(|publisher| publisher.publish_all(values, 1).unwrap());
    let config = site.file("mosquitto.conf").display().to_string();
    let small = "limits.packet_max=50000";
    for limit in [small, "limits.retained_messages_max=1"] {
        let stopped = run_program(&["run", "--config", &config, "--set", limit], site.folder.path());
        assert!(stopped.output.contains("does not fit the limits"), "{}", stopped.output);
    }
    let gateway = site.start("mosquitto.conf");
    site.await_line("is taken over: 2 retained values");
    site.await_line(": ready");
    gateway.stop();

    fs::remove_dir_all(site.file("tidegate")).unwrap();
    fs::write(site.file("mosquitto.db.skip"), "").unwrap();
    let mut command = Command::new(program());
    let _gateway =
        Process::start(command.args(["run", "--config", &config, "--set", small]), &site.file("log.txt"));
    site.await_line("is taken over: 1 retained values");
    site.await_line("1 messages are larger than limits.packet_max");
}

#[test]
fn check_and_the_start_name_max_packet_size_for_a_message_above_the_limit() {
    let Some(site) = Site::new() else { return };
    let config = site.file("mosquitto.conf").display().to_string();
    let said_by = |command| run_program(&[command, "--config", &config], site.folder.path()).output;
    let retain = |bytes| {
        site.with_mosquitto(|kiosk| kiosk.publish(&Message::retained("screen", vec![7; bytes], 1)).unwrap())
    };
    let general = fs::read_to_string(&config).unwrap();
    let set_limit = |bytes: u32| fs::write(&config, format!("max_packet_size {bytes}\n{general}")).unwrap();

    retain(1_000);
    assert!(!said_by("check").contains("may hold a message"));

    retain(100_000);
    set_limit(50_000);
    let said = said_by("check");
    assert!(
        said.contains("mosquitto.db may hold a message") && said.contains("raise max_packet_size"),
        "{said}"
    );
    let said = said_by("run");
    assert!(said.lines().last().unwrap().contains("max_packet_size"), "{said}");

    set_limit(200_000);
    let _gateway = site.start("mosquitto.conf");
    site.await_line("is taken over: 1 retained values");
}

#[test]
fn a_relative_persistence_location_is_found_in_the_working_directory() {
    let Some(site) = Site::new() else { return };
    site.with_mosquitto(|publisher| publisher.publish(&Message::retained("state", "on", 1)).unwrap());
    fs::create_dir(site.file("config")).unwrap();
    let config = format!(
        "listener {} 127.0.0.1\nallow_anonymous true\npersistence true\npersistence_location ./\n",
        site.address.port()
    );
    fs::write(site.file("config/mosquitto.conf"), config).unwrap();
    let mut command = Command::new(program());
    command.args(["run", "--config", "config/mosquitto.conf"]).current_dir(site.folder.path());
    let _gateway = Process::start(&mut command, &site.file("log.txt"));
    site.await_line("is taken over: 1 retained values");
}

/// Lets Mosquitto run once, and queue a reading.
fn queue_reading(site: &Site, topic: &str, text: &str) {
    site.with_mosquitto(|publisher| publisher.publish(&Message::new(topic, text, 1)).unwrap());
}

/// Starts tidegate beside a named queue, and returns what the bridge `central` sends before a new reading.
fn backlog_after_takeover(site: &Site) -> Vec<String> {
    let mut reader = Login::fresh(Version::V5, "reader").open(site.central.address()).unwrap();
    reader.subscribe("site/#", 1).unwrap();
    let _gateway = site.start("mosquitto.conf");
    let mut device = site.open(&Login::fresh(Version::V5, "publisher"));
    device.publish(&Message::new("$queue/orders", "job", 1)).unwrap();
    device.publish(&Message::new("up/meter", "new", 1)).unwrap();
    site.uplink.mend();
    let backlog = reader.messages_until("new").unwrap();
    device.subscribe("$queue/orders", 1).unwrap();
    assert_eq!(device.message().unwrap().text(), "job");
    backlog.iter().map(Message::text).collect()
}

#[test]
fn a_remote_clientid_that_is_added_for_the_move_leaves_no_backlog_behind() {
    let Some(site) = Site::new() else { return };
    queue_reading(&site, "up/meter", "waiting");
    site.add("remote_clientid site-7\n");
    assert_eq!(backlog_after_takeover(&site), ["waiting"]);
}

#[test]
fn the_backlog_of_an_earlier_client_id_is_not_revived() {
    for (line, expected) in
        [("", &["fresh"][..]), ("local_clientid own", &["fresh"]), ("cleansession true", &[])]
    {
        let Some(site) = Site::new() else { return };
        queue_reading(&site, "up/meter", "stale");
        site.add(&format!("remote_clientid site-7\n{line}\n"));
        queue_reading(&site, "up/meter", "fresh");
        assert_eq!(backlog_after_takeover(&site), expected, "{line}");
    }
}

#[test]
fn a_bridge_does_not_take_the_session_of_another_whose_id_ends_with_its_name() {
    for other in ["connection eu.central", "connection spare\nremote_clientid site.central"] {
        let Some(site) = Site::new() else { return };
        let port = free_port();
        site.add(&format!("#ID\n{other}\naddress 127.0.0.1:{port}\ntopic other/# out 1\n"));
        queue_reading(&site, "up/meter", "waiting");
        let file = site.file("mosquitto.conf");
        let config = fs::read_to_string(&file).unwrap();
        fs::write(file, config.replace("#ID", "remote_clientid site-7")).unwrap();
        assert_eq!(backlog_after_takeover(&site), ["waiting"], "{other}");
    }
}
