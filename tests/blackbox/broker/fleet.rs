//! The files of `config/examples/fleet`: the site that the playbook installs, and one configuration for many
//! gateways. The playbook needs root and systemd, so `cross/tests/fleet-test` runs it.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::{
    Ca, Gateway, GatewayOptions, Login, Message, Version, folder_on_disk, free_port, manual_block, needs,
    program, program_word, run_program,
};

/// What every gateway reads.
const SHARED: &str = include_str!("../../../config/examples/fleet/tidegate.toml");
/// A line of mosquitto_passwd: the password is "secret".
const DEVICE: &str = "device:$7$101$AeqTvLxu0XvZ6CYy$nEQoRCXQaWLx+aYouLLoHdxpTWxsgpRG+4syE94y5OYzHee8c4p6ARvWtEqxrFe1rrS9wY2I4Gcw7HewuYmgQQ==\n";
/// Gateways, if `TIDEGATE_FLEET_GATEWAYS` does not say otherwise.
const GATEWAYS_DEFAULT: usize = 3;
/// Messages of each of them.
const MESSAGES: usize = 5;

#[test]
fn check_has_no_warning_for_a_site_of_the_manuals_loop_with_the_shared_files() {
    let folder = folder_on_disk();
    let site = make_site(folder.path());
    let check = || {
        let listener = format!("listener[0].url=mqtts://127.0.0.1:{}", free_port());
        let config = site.join("tidegate.toml").display().to_string();
        let data = folder.path().join("data").display().to_string();
        let words = ["check", "--config", &config, "--data-dir", &data, "--set", &listener];
        run_program(&words, folder.path())
    };

    // The shared files name the central CA, and no site has a copy of it.
    let without_ca = check().output;
    assert!(without_ca.contains("warning: ") && without_ca.contains("datacenter-ca.pem"), "{without_ca}");

    Ca::new("central").write(&site.join("datacenter-ca.pem"));
    let done = check();
    assert!(done.status.success() && !done.output.contains("warning"), "{}", done.output);
    for line in [
        r#"priority = "high""#,
        r#"filter = "+/commands/#""#,
        r#"time_property = "time""#,
        r#"id_property = "id""#,
        r#"bridge = "datacenter""#,
        r#"remote = "see""#,
        r#"on_denial = "retry""#,
    ] {
        assert!(done.output.contains(line), "{line}\n{}", done.output);
    }
}

#[test]
fn the_central_broker_of_the_example_has_all_lines_that_the_manual_gives_it() {
    let configuration = include_str!("../../../config/examples/fleet/central/central.conf");
    let acl = include_str!("../../../config/examples/fleet/central/acl");
    let tutorial = manual_block("docs/tutorial.md", "central.conf");
    let written: Vec<&str> = tutorial.split("EOF").collect();
    let blocks = [
        (acl, written[1].trim_start_matches('\'').to_owned()),
        (configuration, written[3].trim_start_matches('\'').to_owned()),
        (acl, manual_block("docs/device-commands.md", "user sender")),
        (acl, manual_block("docs/fleet.md", "%u/health")),
        (acl, manual_block("docs/fleet.md", "+/ask")),
    ];

    for (file, block) in blocks {
        for line in block.trim().lines() {
            assert!(file.lines().any(|it| it == line), "the example lacks: {line}");
        }
    }
}

#[test]
fn the_examples_have_the_configuration_that_init_writes() {
    let host = rustix::system::uname().nodename().to_string_lossy().to_lowercase();
    if host.split('.').next() == Some("localhost") {
        return needs::lack("%h needs another host name than localhost");
    }
    let folder = tempfile::tempdir().unwrap();
    let password = folder.path().join("password");
    std::fs::write(&password, "secret\n").unwrap();
    let mut init = Command::new(program());
    init.args("init --output shared --yes --no-test --name %h --upstream-user %g".split(' '));
    init.args(["--upstream", "mqtts://broker.example.com"]).current_dir(folder.path());
    let done = init.stdin(std::fs::File::open(password).unwrap()).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    assert_eq!(std::fs::read_to_string(folder.path().join("shared/tidegate.toml")).unwrap(), SHARED);
    let cloud_init = include_str!("../../../config/examples/fleet/cloud-init.yaml");
    assert!(cloud_init.replace("\n      ", "\n").contains(SHARED));
}

#[test]
fn gateways_with_one_configuration_forward_under_their_own_names() {
    let count = std::env::var("TIDEGATE_FLEET_GATEWAYS").ok();
    let count =
        count.map_or(GATEWAYS_DEFAULT, |text| text.parse().expect("TIDEGATE_FLEET_GATEWAYS is a number"));
    let inventory: BTreeSet<String> = (1..=count).map(|number| format!("site-{number:02}")).collect();
    let folder = tempfile::tempdir().unwrap();
    let files = [("passwords", DEVICE), ("datacenter.password", "secret\n")];
    let shared = files.iter().fold(SHARED.to_owned(), |text, (name, content)| {
        let path = folder.path().join(name);
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        text.replace(&format!("\"{name}\""), &format!("\"{}\"", path.display()))
    });
    let center = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").open(center.address()).unwrap();
    reader.subscribe("+/pump/#", 1).unwrap();
    let gateways: Vec<Gateway> = inventory.iter().map(|name| start(name, &shared, &center)).collect();
    for gateway in &gateways {
        let mut device =
            Login::fresh(Version::V311, "device").user("device", "secret").open(gateway.address()).unwrap();
        for number in 0..MESSAGES {
            device.publish(&Message::new("pump/level", number.to_string(), 1)).unwrap();
        }
    }
    let mut arrived: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    while arrived.len() < count || arrived.values().any(|numbers| numbers.len() < MESSAGES) {
        let message = reader.message().unwrap();
        let name = message.topic.strip_suffix("/pump/level");
        arrived.entry(name.expect(&message.topic).to_owned()).or_default().insert(message.text());
    }
    let names: Vec<&String> = arrived.keys().collect();
    assert_eq!(names, inventory.iter().collect::<Vec<_>>());
    println!("{count} gateways, {MESSAGES} messages from each: {names:?}");
}

/// Runs the manual's loop in `folder`, and adds the shared files to its first site, as the playbook does.
fn make_site(folder: &Path) -> PathBuf {
    let script = format!(
        "set -e
        tidegate() {{ {} \"$@\"; }}
        openssl() {{ echo secret; }}
        mkdir sites central
        {}
        cp -r \"$0\"/config/examples/fleet/shared/. sites/site-7",
        program_word(),
        manual_block("docs/fleet.md", "tidegate init")
    );
    let mut shell = Command::new("sh");
    let done = shell.args(["-c", &script, env!("CARGO_MANIFEST_DIR")]).current_dir(folder).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    folder.join("sites/site-7")
}

/// A gateway whose own name is the only thing that is not shared; the central broker stands in for the one of
/// the file.
fn start(name: &str, shared: &str, center: &Gateway) -> Gateway {
    GatewayOptions::new()
        .config(shared)
        .variable("TIDEGATE__BRIDGE__DATACENTER__GATEWAY_ID", name)
        .set(&format!("bridge.datacenter.url=mqtt://{}", center.address()))
        .set(&format!("admin.http=127.0.0.1:{}", free_port()))
        .set("bridge.datacenter.backoff_min=50ms")
        .start()
}
