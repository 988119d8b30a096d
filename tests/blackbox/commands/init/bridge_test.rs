//! `tidegate bridge test`, and the test of `tidegate init`, against a Mosquitto with a private CA.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use super::{files, init, said};
use crate::commands::terminal::Desk;
use crate::harness::{
    Ca, Gateway, GatewayOptions, Login, Message, PATIENCE, Proxy, Version, eventually, free_port, needs,
    program_word, run_program,
};
use crate::interop::tools;

/// It has the users `gw`, `unpacker`, `reader` and `sender` with the password `right`. It does not send its
/// CA's certificate.
pub(super) struct Central {
    folder: TempDir,
    pub url: String,
    /// A listener without TLS, for the test's own clients.
    pub plain: SocketAddr,
    child: Child,
}

impl Central {
    pub fn start(acl: &str) -> Option<Self> {
        Self::start_with(acl, |ca, folder| drop(ca.sign("central", folder)))
    }

    /// `certify` writes `central.pem` and `central.key` into the folder.
    fn start_with(acl: &str, certify: impl FnOnce(&Ca, &Path)) -> Option<Self> {
        let [mosquitto, publisher] = tools::mosquitto()?;
        let folder = tempfile::Builder::new().prefix("tidegate-test-").tempdir().unwrap();
        let path = folder.path();
        let port = free_port();
        let plain = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let ca = Ca::new("private");
        ca.write(&path.join("ca.pem"));
        certify(&ca, path);
        let user = if rustix::process::geteuid().is_root() { "user root\n" } else { "" };
        let config = format!(
            "{user}password_file logins\nacl_file acl\nlistener {port} 127.0.0.1\ncertfile central.pem\nkeyfile central.key\n\
             listener {} 127.0.0.1\n",
            plain.port()
        );
        let logins = "gw:right\nunpacker:right\nreader:right\nsender:right\n";
        for (name, text) in [("logins", logins), ("acl", acl), ("mosquitto.conf", &config)] {
            fs::write(path.join(name), text).unwrap();
        }
        let mut passwd = Command::new(publisher.with_file_name("mosquitto_passwd"));
        assert!(passwd.args(["-U", "logins"]).current_dir(path).output().unwrap().status.success());
        let mut command = Command::new(mosquitto);
        command.args(["-c", "mosquitto.conf"]).current_dir(path).stdout(Stdio::null());
        let child = command.stderr(fs::File::create(path.join("log")).unwrap()).spawn().unwrap();
        let central = Self { folder, url: format!("mqtts://localhost:{port}"), plain, child };
        central.await_start();
        Some(central)
    }

    pub fn ca(&self) -> String {
        self.folder.path().join("ca.pem").display().to_string()
    }

    /// Waits for the listener that opens last.
    fn await_start(&self) {
        let log = || fs::read_to_string(self.folder.path().join("log")).unwrap();
        eventually("Mosquitto", PATIENCE, || TcpStream::connect(self.plain).map_err(|_| log()));
    }

    fn bridge(&self, password: &str) -> String {
        format!(
            "[[bridge]]\nname = 'dc'\nurl = '{}'\nca_file = '{}'\nclient_id = 'site'\nusername = 'gw'\n\
             password = '{password}'\nout = [{{ filter = '#', remote_prefix = 'site/' }}]\n",
            self.url,
            self.ca()
        )
    }
}

impl Drop for Central {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// The exit code and the output of a test of this configuration, with no gateway running.
fn tested(config: &str, arguments: &[&str]) -> (Option<i32>, String) {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    fs::write(path("t.toml"), config).unwrap();
    let own = ["bridge", "test", "--config", &path("t.toml"), "--data-dir", &path("data")];
    let done = run_program(&[&own[..], arguments].concat(), folder.path());
    // A long path stays whole.
    let fits = |line: &str| line.len() <= 80 || !line.trim().contains(' ');
    assert!(done.status.code() == Some(2) || done.output.lines().all(fits), "{}", done.output);
    (done.status.code(), done.output)
}

#[test]
fn without_a_terminal_init_trusts_no_unknown_ca_and_reports_a_wrong_password() {
    let Some(central) = Central::start("user gw\ntopic write site/#\n") else { return };
    let ca = ["--upstream-ca", &central.ca()];
    for (more, password, code, part) in [
        (&[][..], "right\n", 3, "  FAILED  TLS       the certificate is signed by an unknown CA\n"),
        (&ca, "wrong\n", 3, "  FAILED  login "),
        (&ca, "right\n", 0, "  ok      publish   site/tidegate-test acknowledged\n"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let flags = ["--yes", "--name", "site", "--upstream", &central.url, "--upstream-user", "gw"];
        let done = init(folder.path(), &[&flags[..], more].concat(), password);
        let said = said(&done);
        assert!(done.status.code() == Some(code) && said.contains(part), "{said}");
        assert_eq!(said.contains("\nOK: "), code == 0, "{said}");
        assert_eq!(files(folder.path()).contains(&"datacenter-ca.pem".to_owned()), !more.is_empty());
    }
}

/// Runs `init` on a terminal up to the first test, then answers `more`. Returns the trusted certificates.
fn trusted_after(central: &Central, more: &[(&str, &str)], folder: &Path) -> String {
    let flags = format!("--name site --listen mqtt://127.0.0.1:1 --devices a --upstream {}", central.url);
    let mut desk = Desk::run(&format!("{} init --output {} {flags}", program_word(), folder.display()));
    for (question, answer) in [("User name there", "gw"), ("Password there", "right")].iter().chain(more) {
        desk.shows(&[question, ": "]);
        desk.press(&format!("{answer}\n"));
    }
    let screen = desk.end();
    assert!(screen.contains("\nOK: the central broker has acknowledged"), "{screen}");
    fs::read_to_string(folder.join("datacenter-ca.pem")).unwrap()
}

#[test]
fn a_broker_that_sends_no_ca_is_pinned_or_verified_by_a_file() {
    let Some(()) = needs::terminal() else { return };
    let Some(central) = Central::start("user gw\ntopic write site/#\n") else { return };
    let read = |name: &str| fs::read_to_string(central.folder.path().join(name)).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let pinned = trusted_after(&central, &[("Trust it?", "yes")], &folder.path().join("pinned"));
    assert_eq!(pinned, read("central.pem"));
    let answers = [("Trust it?", "nowhere.pem"), ("Trust it?", &*central.ca())];
    assert_eq!(trusted_after(&central, &answers, &folder.path().join("verified")), read("ca.pem"));
}

#[test]
fn init_warns_before_it_trusts_an_intermediate_ca() {
    let Some(()) = needs::terminal() else { return };
    let certify = |root: &Ca, folder: &Path| {
        let issuing = root.intermediate("issuing");
        issuing.write(&folder.join("issuing.pem"));
        issuing.sign("central", folder);
        let chain = ["central.pem", "issuing.pem"].map(|name| fs::read(folder.join(name)).unwrap());
        fs::write(folder.join("central.pem"), chain.concat()).unwrap();
    };
    let Some(central) = Central::start_with("user gw\ntopic write site/#\n", certify) else { return };
    let folder = tempfile::tempdir().unwrap();
    let trusted = trusted_after(&central, &[("It is an intermediate CA", &central.ca())], folder.path());
    assert_eq!(trusted, fs::read_to_string(central.ca()).unwrap());
}

#[test]
fn an_acl_by_client_id_is_tested_with_the_own_one_but_never_beside_a_connected_bridge() {
    let Some(()) = needs::terminal() else { return };
    let Some(central) = Central::start("pattern write %c/#\n") else { return };
    let (code, said) = tested(&central.bridge("right"), &["dc"]);
    assert!(
        code == Some(1) && said.contains("  FAILED  publish ") && said.contains("--own-client-id"),
        "{said}"
    );
    let (code, said) = tested(&central.bridge("right"), &["dc", "--own-client-id", "--topic", "a/b"]);
    assert!(code == Some(0) && said.contains("site/a/b acknowledged"), "{said}");
    let folder = tempfile::tempdir().unwrap();
    trusted_after(&central, &[("Trust it?", "yes"), ("own client ID?", "yes")], folder.path());
    let offline = central.bridge("wrong").replace("'dc'", "'offline'").replace("'site'", "'other'");
    let gateway = GatewayOptions::new().config(&(central.bridge("right") + &offline)).start();
    let is_up = |link: &serde_json::Value| link["name"] == "dc" && link["state"] == "up";
    gateway.await_status("the bridge", |status| status["links"].as_array()?.iter().any(is_up).then_some(()));
    let done = gateway.run(&["bridge", "test", "offline", "--own-client-id"]);
    assert!(done.status.code() == Some(1) && done.output.contains("  FAILED  login "), "{}", done.output);
    let done = gateway.run(&["bridge", "test", "dc", "--own-client-id"]);
    assert!(
        done.status.code() == Some(2) && done.output.contains("stop the gateway first"),
        "{}",
        done.output
    );
}

#[test]
fn each_failure_is_reported_at_its_step() {
    let Some(central) = Central::start("user gw\ntopic write site/#\n") else { return };
    let good = central.bridge("right");
    let closed = format!("mqtts://127.0.0.1:{}", free_port());
    let plain = good.replace("mqtts://", "mqtt://").replace("ca_file", "#ca_file");
    for (config, arguments, code, part) in [
        (good.clone(), &[][..], 0, "\nOK: the test passed\n"),
        (central.bridge("not this one"), &[], 1, "  FAILED  login "),
        (good.replace("password = 'right'", "password_file = 'none'"), &[], 1, "  FAILED  password "),
        (good.replace("localhost", "127.0.0.1"), &[], 1, "  FAILED  TLS "),
        (plain, &[], 1, "  FAILED  login "),
        (
            good.replace(
                &format!("url = '{}'", central.url),
                &format!("urls = ['{}', '{closed}']", central.url),
            ),
            &[],
            1,
            "1 of 2",
        ),
        (good.replace("'#'", "'alarm'"), &[], 0, "  skipped publish "),
        (good.replace("'#'", "'alarm'"), &["--topic", "a"], 2, "matches no out rule"),
        (good.clone(), &["other"], 2, "there is no bridge \"other\"; the configuration has: dc"),
    ] {
        let (ended, said) = tested(&config, arguments);
        assert!(ended == Some(code) && said.contains(part), "{config}\n{said}");
    }
}

#[test]
fn a_test_with_the_own_client_id_announces_the_bridges_window_and_takes_no_command() {
    const RECEIVE_MAXIMUM_500: [u8; 3] = [0x21, 0x01, 0xf4];
    let central = Gateway::start();
    let site = Login::persistent(Version::V5, "site");
    let mut session = site.open(central.address()).unwrap();
    session.subscribe("commands/#", 1).unwrap();
    session.disconnect().unwrap();
    let mut office = Login::fresh(Version::V5, "office").open(central.address()).unwrap();
    office.publish_all((0..200).map(|_| Message::new("commands/valve", "open", 1)), 20).unwrap();

    let (tap, sent) = std::sync::mpsc::sync_channel(100);
    let uplink = Proxy::watched(central.address(), move || {
        let tap = tap.clone();
        [Box::new(move |bytes| drop(tap.try_send(bytes.to_vec()))), Box::new(|_| {})]
    })
    .unwrap();
    let config = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'site'\ninbound_window = 500\n\
         out = [{{ filter = 'sensors/#' }}]\nin = [{{ filter = 'commands/#' }}]\n",
        uplink.address()
    );
    let (code, said) = tested(&config, &["--own-client-id"]);
    assert_eq!(code, Some(0), "{said}");
    let sent: Vec<u8> = sent.try_iter().flatten().collect();
    assert!(sent.windows(3).any(|bytes| bytes == RECEIVE_MAXIMUM_500), "{sent:?}");

    office.publish(&Message::new("commands/valve", "end", 1)).unwrap();
    assert_eq!(site.open(central.address()).unwrap().messages_until("end").unwrap().len(), 200);
}

#[test]
fn a_stomp_bridge_is_tested_in_its_own_protocol() {
    let central = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").open(central.address()).unwrap();
    reader.subscribe("#", 1).unwrap();
    let config = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'stomp://{}'\nclient_id = 'site'\nout = [{{ filter = '#', remote_prefix = '/topic/' }}]\n",
        central.stomp_address()
    );
    let (code, said) = tested(&config, &[]);
    assert_eq!(code, Some(0), "{said}");
    assert_eq!(reader.message().unwrap().topic, "tidegate-test");
}

#[test]
fn a_rule_for_one_remote_topic_gets_no_test_message_and_its_wildcard_is_not_denied() {
    let Some(central) = Central::start("user gw\ntopic write #\n") else { return };
    let config = central.bridge("right").replace("remote_prefix = 'site/'", "remote_topic = 's/us'");
    let (code, said) = tested(&config, &[]);
    assert!(code == Some(0) && said.contains("give --topic") && !said.contains("wildcard"), "{said}");
    let (code, said) = tested(&config, &["--topic", "level"]);
    assert!(code == Some(0) && said.contains(" acknowledged"), "{said}");
}
