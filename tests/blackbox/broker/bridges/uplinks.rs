//! A real gateway that follows its network, and knows the price of its interface.

use std::env;
use std::io::{Read, Write};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, needs, program};

/// Set for a test that runs again in a network namespace of its own.
const OWN_NETWORK: &str = "TIDEGATE_TEST_OWN_NETWORK";

fn bridge(upstream: &Gateway, keys: &str) -> String {
    format!(
        "[[bridge]]\nname = \"central\"\nurl = \"mqtt://{}\"\nclient_id = \"gateway\"\nkeep_alive = \"1h\"\n{keys}\n\
         [[bridge.out]]\nfilter = \"plant/#\"\n[[bridge.out]]\nfilter = \"plant/picture\"\npriority = \"low\"",
        upstream.address()
    )
}

fn await_link(gateway: &Gateway, what: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
    gateway.await_status(what, |status| is_reached(&status["links"][0]).then(|| status.clone()))
}

/// Whether this process has a network that the test may change. If not, `test` has run in another one, or is skipped.
fn has_own_network(test: &str) -> bool {
    if env::var_os(OWN_NETWORK).is_some() {
        return true;
    }
    let has_right = || Command::new("unshare").args(["--net", "true"]).status().is_ok_and(|it| it.success());
    if needs::peer(|| needs::program("ip")).is_none() || needs::root().is_none() {
        return false;
    }
    if !has_right() {
        needs::lack("it needs the right to make a network namespace");
        return false;
    }
    let mut again = Command::new("unshare");
    again
        .arg("--net")
        .arg(env::current_exe().unwrap())
        .args(["--include-ignored", test])
        .env(OWN_NETWORK, "1");
    let printed = String::from_utf8(again.output().unwrap().stdout).unwrap();
    assert!(printed.contains("ok. 1 passed"), "{printed}");
    false
}

fn ip(line: &str) {
    let done = Command::new(needs::program("ip").unwrap()).args(line.split(' ')).status().unwrap();
    assert!(done.success(), "ip {line}");
}

/// New connections to 127.0.0.1 come from `source`.
fn come_from(source: &str) {
    ip(&format!("address add {source}/32 dev lo"));
    ip(&format!("route replace local 127.0.0.1 dev lo src {source} table local"));
}

#[test]
fn pictures_wait_through_a_kill_for_an_unmetered_interface_and_are_no_problem() {
    let upstream = Gateway::start();
    let mut central = Login::fresh(Version::V5, "central").open(upstream.address()).unwrap();
    central.subscribe("plant/#", 1).unwrap();
    let config =
        |more: &str| bridge(&upstream, &format!("budget = {{ bytes = \"800kB\", hold_low = true{more} }}"));
    let mut gateway = GatewayOptions::new().config(&config("")).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    for qos in [0, 1, 1] {
        device.publish(&Message::new("plant/picture", "x".repeat(400_000), qos)).unwrap();
    }
    gateway.kill();
    gateway.restart();

    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new("plant/level", "1", 1)).unwrap();
    let status = await_link(&gateway, "the reading has passed", |link| {
        link["acked"] == 1 && link["queue_messages"] == 3
    });
    assert_eq!((&status["bridges"][0]["held"], &status["health"]["state"]), (&3.into(), &"ready".into()));
    assert!(status["bridges"][0]["oldest_ms"].is_null() && status["links"][0]["queue_oldest_ms"].is_null());
    let screen = gateway.run(&["status"]).output;
    assert!(
        screen.contains("3 messages wait for an unmetered link") && !screen.contains("grant"),
        "{screen}"
    );

    std::fs::write(gateway.folder().join("tidegate.toml"), config(", unmetered = [\"lo\"]")).unwrap();
    gateway.signal_reload();
    let status = await_link(&gateway, "the pictures have left", |link| link["queue_messages"] == 0);
    let link = &status["links"][0];
    assert_eq!(
        (&link["acked"], &link["interface"], &link["unmetered"]),
        (&3.into(), &"lo".into(), &true.into())
    );
    assert!(link["usage"]["period_bytes"].as_u64() < Some(50_000), "{link}");
}

#[test]
fn an_idle_bridge_reconnects_when_its_address_is_gone() {
    if !has_own_network("an_idle_bridge_reconnects_when_its_address_is_gone") {
        return;
    }
    // With its usual prefix the loopback interface would keep all addresses.
    for line in ["link set lo up", "address delete 127.0.0.1/8 dev lo", "address add 127.0.0.1/32 dev lo"] {
        ip(line);
    }
    come_from("127.0.1.1");
    let upstream = Gateway::start();
    let gateway = GatewayOptions::new().config(&bridge(&upstream, "")).start();
    await_link(&gateway, "a connection", |link| link["state"] == "up");

    come_from("127.0.2.1");
    ip("address delete 127.0.1.1/32 dev lo");
    await_link(&gateway, "a new connection", |link| link["state"] == "up" && link["reconnects"] == 1);
    gateway.await_line(&["has lost its address or route on lo"]);
}

#[test]
fn a_bridge_without_a_route_blames_its_own_network_and_connects_when_one_appears() {
    if !has_own_network("a_bridge_without_a_route_blames_its_own_network_and_connects_when_one_appears") {
        return;
    }
    for line in ["link set lo up", "address delete 127.0.0.1/8 dev lo", "address add 127.0.0.1/32 dev lo"] {
        ip(line);
    }
    let config = "[[bridge]]\nname = \"central\"\nurl = \"mqtt://127.0.9.1\"\nclient_id = \"gateway\"\n\
                  backoff_min = \"10m\"\nbackoff_max = \"10m\"\n[[bridge.out]]\nfilter = \"plant/#\"";
    let gateway = GatewayOptions::new().config(config).start();
    await_link(&gateway, "a failed attempt", |link| link["state"] == "backoff");
    let health = gateway.get("/api/v1/overview").1;
    assert!(health.contains("gateway's own network") && !health.contains("firewall"), "{health}");

    let _central = std::net::TcpListener::bind("0.0.0.0:1883").unwrap();
    ip("address add 127.0.9.1/32 dev lo");
    await_link(&gateway, "a login", |link| link["state"] == "handshake");
}

#[test]
fn an_unmetered_interface_may_go_by_any_of_its_names() {
    if !has_own_network("an_unmetered_interface_may_go_by_any_of_its_names") {
        return;
    }
    ip("link set lo up");
    ip("link add other type veth peer name other-end");
    let long = "n".repeat(127);
    ip(&format!("link property add dev lo altname second altname {long}"));
    ip("link property add dev other altname foreign");

    let upstream = Gateway::start();
    let mut central = Login::fresh(Version::V5, "central").open(upstream.address()).unwrap();
    central.subscribe("plant/#", 1).unwrap();
    for (name, is_free) in [("second", true), (&long, true), ("foreign", false)] {
        let budget = format!("budget = {{ bytes = \"1GB\", unmetered = [\"other\", \"{name}\"] }}");
        let gateway = GatewayOptions::new().config(&bridge(&upstream, &budget)).start();
        let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
        device.publish(&Message::new("plant/level", "x".repeat(100_000), 1)).unwrap();

        let link = &await_link(&gateway, "the message has left", |link| link["acked"] == 1)["links"][0];
        assert_eq!(link["unmetered"], is_free, "{link}");
        assert_eq!(link["usage"]["period_bytes"] == 0, is_free, "{link}");
        assert!(!gateway.log().contains("unmetered names"), "{}", gateway.log());
    }
}

#[test]
fn a_container_is_warned_that_its_own_interface_is_every_uplink() {
    if !has_own_network("a_container_is_warned_that_its_own_interface_is_every_uplink") {
        return;
    }
    ip("link set lo up");
    ip("link add wlan0 type veth peer name wlan0-end");
    // This shell holds the network of the host until its input ends.
    let mut host = Command::new("unshare")
        .args(["--net", "sh", "-c", "echo; read -r end"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    host.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    ip(&format!("link add eth0 type veth peer name docker0 netns {}", host.id()));

    let upstream = Gateway::start();
    let config = bridge(&upstream, "budget = { bytes = \"1GB\", unmetered = [\"eth0\", \"wlan0\"] }");
    for (container, warnings) in [("oci", 1), ("home-assistant", 1), ("lxc", 0), ("", 0)] {
        let gateway = GatewayOptions::new().config(&config).variable("container", container).start();
        await_link(&gateway, "a connection", |link| link["state"] == "up");
        let log = gateway.log();
        assert_eq!(log.matches("is every uplink").count(), warnings, "{log}");
        assert_eq!(log.matches("in this container eth0").count(), warnings, "{log}");
    }
    drop(host.stdin.take());
    host.wait().unwrap();

    ip("tuntap add tap0 mode tap");
    let config = bridge(&upstream, "budget = { bytes = \"1GB\", unmetered = [\"tap0\"] }");
    GatewayOptions::new()
        .config(&config)
        .variable("container", "oci")
        .start()
        .await_line(&["this container tap0"]);
}

#[test]
fn a_pulled_cable_is_named_and_its_return_ends_the_pause() {
    if !has_own_network("a_pulled_cable_is_named_and_its_return_ends_the_pause") {
        return;
    }
    for line in [
        "link set lo up",
        "link add cable type veth peer name switch",
        "link set cable up",
        "address add 192.0.2.2/24 dev cable",
        "route add default via 192.0.2.1",
    ] {
        ip(line);
    }
    let bridge = |name: &str, host: &str| {
        format!(
            "[[bridge]]\nname = \"{name}\"\nurl = \"mqtt://{host}\"\nclient_id = \"{name}\"\nconnect_timeout = \"1s\"\n\
             backoff_min = \"10m\"\nbackoff_max = \"10m\"\n[[bridge.out]]\nfilter = \"{name}/#\"\n"
        )
    };
    let config = bridge("address", "192.0.2.9") + &bridge("name", "central.invalid");
    let gateway = GatewayOptions::new().config(&config).start();
    let await_errors = |what: &str, names_the_cable: bool| {
        gateway.await_status(what, |status| {
            let fits = |link: &Value| {
                link["last_error"]
                    .as_str()
                    .is_some_and(|it| it.contains("cable has no carrier") == names_the_cable)
            };
            status["links"].as_array()?.iter().all(fits).then_some(())
        })
    };
    await_errors("failed attempts", true);
    let health = gateway.get("/api/v1/overview").1;
    assert!(health.contains("gateway's own network") && !health.contains("firewall"), "{health}");

    ip("link set switch up");
    await_errors("attempts over the cable", false);
}

#[test]
fn an_open_connection_keeps_its_route_while_the_carrier_is_gone() {
    if !has_own_network("an_open_connection_keeps_its_route_while_the_carrier_is_gone") {
        return;
    }
    // The central broker is behind a cable, and ends with its input.
    let folder = tempfile::tempdir().unwrap();
    let script = "echo; read -r go; ip link set switch up; ip address add 192.0.2.9/24 dev switch; \
                  \"$0\" run --config tidegate.toml >log 2>&1 & \
                  read -r go; ip link set switch down; echo; read -r end; kill $!; wait";
    let config = "store.data_dir = 'data'\n[[listener]]\nurl = 'mqtt://192.0.2.9'\nallow_anonymous = true\n\
                  allow_anonymous_remote = 'yes, anyone who reaches this address may connect'";
    std::fs::write(folder.path().join("tidegate.toml"), config).unwrap();
    let mut far = Command::new("unshare");
    far.args(["--net", "sh", "-c", script]);
    far.arg(program()).current_dir(folder.path());
    let mut far = far.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = far.stdin.take().unwrap();
    let mut output = far.stdout.take().unwrap();
    output.read_exact(&mut [0]).unwrap();

    ip(&format!("link add cable type veth peer name switch netns {}", far.id()));
    for line in ["link set lo up", "link set cable up", "address add 192.0.2.2/24 dev cable"] {
        ip(line);
    }
    writeln!(input).unwrap();
    let config = "[[bridge]]\nname = 'central'\nurl = 'mqtt://192.0.2.9'\nclient_id = 'site'\nout = [{ filter = '#' }]";
    let gateway = GatewayOptions::new().config(config).start();
    await_link(&gateway, "a connection", |link| link["state"] == "up" && link["interface"] == "cable");

    writeln!(input).unwrap();
    output.read_exact(&mut [0]).unwrap();
    // The kernel reports a lost carrier within a second.
    std::thread::sleep(std::time::Duration::from_millis(1500));
    let link = gateway.status()["links"][0].clone();
    drop(input);
    far.wait().unwrap();
    assert_eq!((&link["state"], &link["interface"]), (&"up".into(), &"cable".into()));
}
