//! `tidegate init`: from its answers to a gateway that serves. Central brokers are on 127.0.0.1.

mod advice;
mod bridge_recipes;
mod bridge_test;
mod certificates;
mod check_warnings;
mod clock;
mod config_mistakes;
mod library_defaults;
mod piped;
mod receipts;
mod recipes;
mod secrets;
mod unpacker;
pub mod walkthroughs;

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::broker::access::Place;
use crate::commands::terminal::Desk;
use crate::harness::{
    Gateway, GatewayOptions, Login, Message, Version, free_port, needs, pages, program, program_word,
    run_program,
};

/// Runs it in a folder; `typed` is standard input.
pub fn init(folder: &Path, arguments: &[&str], typed: &str) -> Output {
    let mut command = Command::new(program());
    command.arg("init").arg("--output").arg(folder).args(arguments);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    // One that refuses at once reads nothing.
    let _refused = child.stdin.take().unwrap().write_all(typed.as_bytes());
    child.wait_with_output().unwrap()
}

pub fn said(done: &Output) -> String {
    String::from_utf8_lossy(&[&done.stdout[..], &done.stderr].concat()).into_owned()
}

fn files(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn a_token_as_user_name_needs_no_password_and_is_not_shown() {
    let folder = tempfile::tempdir().unwrap();
    let bridge = ["--upstream", "mqtt://127.0.0.1:2", "--upstream-user", "the-token", "--no-test"];
    let done = init(folder.path(), &[&["--yes", "--name", "a"], &bridge[..]].concat(), "\n");
    assert!(done.status.success() && said(&done).contains("taken for a token"), "{}", said(&done));
    assert_eq!(files(folder.path()), ["passwords", "tidegate.toml"]);
    let config = folder.path().join("tidegate.toml").display().to_string();
    let shown = run_program(&["check", "--show", "--config", &config], folder.path());
    assert!(shown.output.contains("username = \"***\""), "{}", shown.output);
}

#[test]
fn five_answers_make_a_gateway_that_serves_and_forwards() {
    let folder = tempfile::tempdir().unwrap();
    let center = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").open(center.address()).unwrap();
    reader.subscribe("site-7/#", 1).unwrap();
    let port = free_port();
    let typed =
        format!("site-7\nmqtt://127.0.0.1:{port}\npump\nsecret\nmqtt://{}\ngw\nhidden\n", center.address());
    let done = init(folder.path(), &[], &typed);
    assert!(done.status.success(), "{}", said(&done));
    assert_eq!(files(folder.path()), ["datacenter.password", "passwords", "tidegate.toml"]);
    assert!(!said(&done).contains("secret") && !said(&done).contains("hidden"), "{}", said(&done));
    for name in files(folder.path()) {
        let path = folder.path().join(name);
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o007, 0, "{}", path.display());
    }
    assert!(said(&done).contains("\nOK: the central broker has ack"));
    assert_eq!(reader.message().unwrap().topic, "site-7/tidegate-test");
    let text = std::fs::read_to_string(folder.path().join("tidegate.toml")).unwrap();
    let shown = |name: &str| format!("\"{}\"", folder.path().join(name).display());
    let text = ["passwords", "datacenter.password"]
        .iter()
        .fold(text, |text, name| text.replace(&format!("\"{name}\""), &shown(name)));
    let gateway = GatewayOptions::new().config(&text).start();
    let refused = Login::fresh(Version::V311, "device").user("pump", "wrong").open(gateway.address());
    assert!(refused.is_err());
    let mut device =
        Login::fresh(Version::V311, "device").user("pump", "secret").open(gateway.address()).unwrap();
    device.publish(&Message::new("level", "5", 1)).unwrap();
    assert_eq!(reader.message().unwrap().topic, "site-7/level");
}

#[test]
fn only_an_accepted_default_name_follows_the_host() {
    let stored_name = |flags: &[&str]| {
        let folder = tempfile::tempdir().unwrap();
        init(
            folder.path(),
            &[&["--yes", "--no-test", "--upstream", "mqtt://127.0.0.1:2"], flags].concat(),
            "",
        );
        let config = std::fs::read_to_string(folder.path().join("tidegate.toml")).ok()?;
        Some(config.lines().find_map(|line| line.strip_prefix("gateway_id = ")).map(str::to_owned))
    };
    let host = tidegate_settings::Environment::of_this_process().host_name.unwrap();
    assert_eq!(stored_name(&["--name", &host]), Some(Some(format!("{host:?}"))));
    // On a host with a generic name, both are refused.
    assert_eq!(stored_name(&[]), stored_name(&["--name", "%h"]));
}

#[test]
fn half_an_answer_leaves_no_file() {
    for (arguments, typed, word) in [
        (&[][..], "site-7\n", "the answers end here"),
        (
            &["--name", "a", "--listen", "mqtt://127.0.0.1:1"],
            "pump\nsecret\nmqtt://127.0.0.1:2\ngw\n",
            "the answers end here",
        ),
        (&["--yes", "--name", "a", "--listen", "nonsense"], "", "--listen: "),
        (&["--yes", "--name", "50%x"], "", "--name: %x is not a placeholder"),
        (
            &["--yes", "--name", "a+b"],
            "",
            "--name: the name becomes a part of topics: write it without + and #",
        ),
        (
            &["--yes", "--name", "a", "--listen", "mqtt://0.0.0.0", "--tls-names", "gw"],
            "",
            "--listen: this is no listener with TLS",
        ),
        (&["--yes", "--name", "a", "--tls-names", "gw:8883"], "", "is no host name and no IP address"),
        (&["--yes", "--name", "a", "--devices", "a,b/c"], "", "--devices: \"b/c\" becomes a topic level"),
        (&["--yes", "--name", "a", "--devices", "a, a"], "", "is listed twice"),
        (&["--yes", "--name", "a", "--metered"], "", "--metered needs an MQTT --upstream"),
        (&["--unpacker", "--yes"], "", "--upstream: an answer is needed"),
        (&["--unpacker"], "none\n", "--upstream: write the MQTT broker"),
        (&["--unpacker", "--upstream", "nats://127.0.0.1:2"], "", "--upstream: write the MQTT broker"),
        (&["--unpacker", "--budget", "20"], "", "cannot be used with"),
        (
            &["--yes", "--name", "a", "--upstream-ca", "ca.pem"],
            "",
            "--upstream-ca needs an --upstream with TLS",
        ),
        (
            &["--yes", "--name", "a", "--upstream", "mqtts://ann:pw@127.0.0.1"],
            "",
            "write mqtts://127.0.0.1, and set them",
        ),
        (&["--yes", "--name", "a", "--upstream", "http://127.0.0.1"], "", "--upstream: "),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let done = init(folder.path(), arguments, typed);
        assert!(!done.status.success() && said(&done).contains(word), "{arguments:?}\n{}", said(&done));
        assert_eq!(files(folder.path()), [""; 0], "{arguments:?}");
    }
}

#[test]
fn a_central_broker_without_mqtt_is_refused_at_once_with_its_recipe() {
    let page = pages().into_iter().find(|page| page.name == "docs/central-brokers.md").unwrap();
    for (scheme, in_recipe) in
        [("nats", "nats"), ("nats+tls", "nats"), ("stomp", "stomp"), ("stomps", "stomp")]
    {
        let url = format!("{scheme}://127.0.0.1:2");
        let answers = format!("a\nmqtt://127.0.0.1:1\npump\nsecret\n{url}\n");
        // The input ends there, so a further question would give another error.
        for (flags, typed) in [(&["--upstream", &url][..], ""), (&[], &answers)] {
            let folder = tempfile::tempdir().unwrap();
            let done = init(folder.path(), flags, typed);
            let said = said(&done).split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(!done.status.success() && said.contains("only MQTT bridges"), "{said}");
            let heading = said.split('"').nth(1).unwrap();
            assert!(page.section(heading).contains(&format!("url = \"{in_recipe}")), "{said}");
            assert_eq!(files(folder.path()), [""; 0]);
        }
    }
}

#[test]
fn a_slip_at_the_terminal_costs_one_answer_and_not_all_of_them() {
    let Some(()) = needs::terminal() else { return };
    let folder = tempfile::tempdir().unwrap();
    let made = folder.path().join("made");
    let center = Gateway::start();
    let mut desk = Desk::run(&format!("{} init --output {}", program_word(), made.display()));
    for (question, answer) in [
        ("1. Name of this gateway", "hall #7"),
        ("write it without + and #", " hall 7 "),
        ("2. TLS for devices", "perhaps"),
        ("answer yes or no", ""),
        ("Devices connect to", "nonsense"),
        ("Devices connect to", "mqtt://127.0.0.1:1"),
        ("3. Names of the devices", "yes"),
        ("write the names of the devices", ""),
        ("One user name for all", "pump"),
        ("Their password", "secret"),
        ("The same again", "secert"),
        ("the two passwords differ", "secret"),
        ("The same again", "secret"),
        ("4. Central broker", &format!("mqtt://127.0.0.1:{}", free_port())),
        ("metered", ""),
        ("5. User name there", "gw"),
        ("Password there", "hidden"),
        ("Correct the address", "yes"),
        ("4. Central broker", &format!("mqtt://{}", center.address())),
    ] {
        // The prompt ends with a colon and a blank: before it the terminal may still be changing.
        desk.shows(&[question, ": "]);
        desk.press(&format!("{answer}\n"));
    }
    let screen = desk.end();
    assert!(
        screen.contains("OK: the central broker has acknowledged") && !screen.contains("secret"),
        "{screen}"
    );
    let text = std::fs::read_to_string(made.join("tidegate.toml")).unwrap();
    assert!(text.contains("\ngateway_id = \"hall 7\"\n"), "{text}");
}

#[test]
fn the_name_is_kept_when_there_is_no_central_broker_yet() {
    let folder = tempfile::tempdir().unwrap();
    let done = init(folder.path(), &["--yes", "--name", "hall 7"], "");
    assert!(done.status.success(), "{}", said(&done));
    let text = std::fs::read_to_string(folder.path().join("tidegate.toml")).unwrap();
    assert!(
        text.contains("\nname = \"hall 7\"\n") && text.contains("\n#gateway_id = \"hall 7\"\n"),
        "{text}"
    );
}

#[test]
fn a_password_that_nobody_gave_is_another_one_each_time_and_told_once() {
    let made = || {
        let folder = tempfile::tempdir().unwrap();
        let done = init(folder.path(), &["--yes", "--name", "a"], "");
        assert!(done.status.success(), "{}", said(&done));
        let said = said(&done);
        let line =
            said.lines().find_map(|line| line.strip_prefix("the password of user device is ")).unwrap();
        let stored = std::fs::read_to_string(folder.path().join("passwords")).unwrap();
        assert!(line.len() >= 16 && !stored.contains(line), "{stored}");
        line.to_owned()
    };
    assert_ne!(made(), made());
}

#[test]
fn what_is_there_is_replaced_only_when_that_is_said_and_kept_even_then() {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("tidegate.toml");
    std::fs::write(&config, "limits.receive_max = 7\n").unwrap();
    let done = init(folder.path(), &["--yes", "--name", "a"], "");
    assert!(!done.status.success() && said(&done).contains("is there already"), "{}", said(&done));
    assert_eq!(files(folder.path()), ["tidegate.toml"]);
    let done = init(folder.path(), &["--yes", "--name", "a", "--force"], "");
    assert!(done.status.success(), "{}", said(&done));
    let kept = std::fs::read_to_string(folder.path().join("tidegate.toml.old1")).unwrap();
    assert_eq!(kept, "limits.receive_max = 7\n");
    // Comments say nothing that could be lost, and the package's own file is nobody's.
    for text in ["# All keys\n#[limits]\n", include_str!("../../../cross/debian/tidegate.toml")] {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("tidegate.toml"), text).unwrap();
        assert!(init(folder.path(), &["--yes", "--name", "a"], "").status.success());
        assert!(files(folder.path()).contains(&"tidegate.toml.old1".to_owned()));
        let made = std::fs::read_to_string(folder.path().join("tidegate.toml")).unwrap();
        assert!(made.contains("\n[admin]\nhttp = \"127.0.0.1:9883\"\n"), "{made}");
    }
}

#[test]
fn the_file_begins_with_the_listener_and_the_bridge_and_ends_with_the_rare_keys() {
    let in_order =
        ["[[listener]]", "[access]", "[[bridge]]", "[[bridge.out]]", "[admin]", "[mqtt]", "[store]"];
    for upstream in ["mqtt://127.0.0.1:1", "none"] {
        let folder = tempfile::tempdir().unwrap();
        let done = init(folder.path(), &["--yes", "--name", "a", "--no-test", "--upstream", upstream], "");
        assert!(done.status.success(), "{}", said(&done));
        let text = std::fs::read_to_string(folder.path().join("tidegate.toml")).unwrap();
        let lines = text.lines().map(|line| line.trim_start_matches('#'));
        let tables: Vec<&str> = lines.filter(|line| line.starts_with('[')).collect();
        assert_eq!(tables, in_order, "{text}");
        assert_eq!(text.contains("9883\"\nname = \"a\"\n"), upstream == "none", "{text}");
    }
}

#[test]
fn force_says_first_which_users_it_replaces_and_asks_a_person() {
    let Some(()) = needs::terminal() else { return };
    let folder = tempfile::tempdir().unwrap();
    assert!(init(folder.path(), &["--yes", "--name", "a", "--devices", "a,b,c"], "").status.success());
    let before = files(folder.path());
    let flags = "--force --name a --listen mqtt://127.0.0.1:1 --devices d --upstream none";
    let mut desk =
        Desk::run(&format!("{} init --output {} {flags}", program_word(), folder.path().display()));
    let loss = "passwords: 3 users can no longer log in; the new file has 1 user";
    let screen = desk.shows(&[loss, "tidegate cert server", "Replace them? [no]: "]);
    assert!(!screen.contains("  acl"), "it stays the same: {screen}");
    desk.press("\n");
    assert!(desk.end().contains("nothing was written"));
    assert_eq!(files(folder.path()), before);
    let done = init(folder.path(), &flags.split(' ').collect::<Vec<_>>(), "");
    let told = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success() && told.find(loss).unwrap() < told.find("is kept as").unwrap(), "{told}");
}

#[test]
fn a_mosquitto_configuration_is_taken_over_and_only_the_rest_is_asked() {
    let folder = tempfile::tempdir().unwrap();
    let old = tempfile::tempdir().unwrap();
    let file = old.path().join("mosquitto.conf");
    std::fs::write(&file, "listener 1890 127.0.0.1\nallow_anonymous true\n").unwrap();
    let file = file.display().to_string();
    let url = format!("mqtt://127.0.0.1:{}", free_port());
    let arguments = ["--from-mosquitto", &file, "--name", "a", "--upstream", &url, "--upstream-user", "None"];
    let done = init(folder.path(), &arguments, "");
    assert!(done.status.success(), "{}", said(&done));
    let text = std::fs::read_to_string(folder.path().join("tidegate.toml")).unwrap();
    assert!(text.contains(":1890\"") && text.contains(&format!("url = \"{url}\"")), "{text}");
    assert!(text.contains("\n[admin]\nhttp = \"127.0.0.1:9883\"\n"), "the page is on: {text}");
    assert!(said(&done).contains("tidegate run --config"), "{}", said(&done));
    assert_eq!(files(folder.path()), ["tidegate.toml"]);

    std::fs::write(&file, "connection up\naddress 127.0.0.1:1\ntopic tele/# out 1\n").unwrap();
    let done = init(folder.path(), &["--from-mosquitto", &file, "--yes", "--no-test", "--force"], "");
    assert!(done.status.success(), "{}", said(&done));
    let text = std::fs::read_to_string(folder.path().join("tidegate.toml")).unwrap();
    for line in ["\nkeep_qos0 = true", "\nstalled_sessions_give_way = true"] {
        assert!(text.contains(line), "as without Mosquitto: {text}");
    }
}

#[test]
fn offline_it_writes_the_files_and_says_what_it_could_not_try() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("mqtts://127.0.0.1:{}", free_port());
    let done = init(folder.path(), &["--yes", "--name", "a", "--upstream", &url], "");
    assert!(done.status.success(), "{}", said(&done));
    for part in
        ["  FAILED  TCP ", "  not tried: TLS, login, publish\n", "\nNOT TESTED: ", "tidegate bridge test"]
    {
        assert!(said(&done).contains(part), "{part}: {}", said(&done));
    }
    assert_eq!(files(folder.path()), ["passwords", "tidegate.toml"]);
}

#[test]
fn no_test_connects_nowhere_and_a_metered_uplink_gets_packs() {
    let folder = tempfile::tempdir().unwrap();
    let center = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    center.set_nonblocking(true).unwrap();
    let url = format!("mqtt://{}", center.local_addr().unwrap());
    let done =
        init(folder.path(), &["--yes", "--name", "a", "--upstream", &url, "--no-test", "--metered"], "");
    assert!(done.status.success() && said(&done).contains("NOT TESTED"), "{}", said(&done));
    assert_eq!(center.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    assert!(said(&done).contains("\n  sudo tidegate init --unpacker\n"), "{}", said(&done));
    let config = folder.path().join("tidegate.toml").display().to_string();
    let checked = run_program(&["check", "--config", &config], folder.path()).output;
    assert!(checked.contains("topic = \"a/pack\"") && checked.contains("within = \"5m\""), "{checked}");
}

#[test]
fn a_new_password_is_not_advised_while_other_devices_share_the_user() {
    let gateway = Place::new().users_stored_with(&["device"], &[]).start();
    let login = |id: &str, password: &str| Login::fresh(Version::V5, id).user("device", password);
    let why = || gateway.run(&["why", "boiler"]).output.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(login("boiler", "wrong").open(gateway.address()).is_err());
    assert!(why().contains("tidegate passwd"), "{}", why());
    let _others = ["a", "b"].map(|id| login(id, "device").open(gateway.address()).unwrap());
    assert!(
        why().contains("disconnect 2 connected clients") && !why().contains("tidegate passwd"),
        "{}",
        why()
    );
}

#[test]
fn a_second_run_keeps_the_ca_that_devices_trust() {
    let folder = tempfile::tempdir().unwrap();
    let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    let run = |names: &str| {
        let done = init(folder.path(), &["--yes", "--force", "--name", "a", "--tls-names", names], "");
        assert!(done.status.success(), "{}", said(&done));
        read("devices-ca.pem")
    };
    assert_eq!(run("gateway.local"), run("gateway.local, 192.0.2.7"));
    let mode = |name: &str| std::fs::metadata(folder.path().join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!(
        (mode("devices-ca.pem"), mode("devices-ca.key"), mode("server.key") & 0o007),
        (0o644, 0o600, 0)
    );
    let Some(openssl) = crate::interop::tools::openssl() else { return };
    let verifies = |address: &str| {
        let mut verify = Command::new(&openssl);
        verify.args(["verify", "-x509_strict", "-purpose", "sslserver", "-CAfile", "devices-ca.pem"]);
        verify.args(["-verify_ip", address, "server.pem"]).current_dir(folder.path());
        verify.output().unwrap().status.success()
    };
    assert!(verifies("192.0.2.7") && verifies("127.0.0.1") && !verifies("192.0.2.8"));
}
