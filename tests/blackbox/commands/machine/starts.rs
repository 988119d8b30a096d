//! Starts by hand: beside the installed gateway, and with the habits of Mosquitto.

use super::*;
use crate::harness::{Login, Message, Version};

fn listener(machine: &Machine) -> String {
    format!("[[listener]]\nurl = 'mqtt://{}'\n", machine.address)
}

fn bridge() -> String {
    let url = format!("mqtt://127.0.0.1:{}", free_port());
    format!("[[bridge]]\nname = 'dc'\nurl = '{url}'\nclient_id = 'site'\nout = [{{ filter = 'plant/#' }}]\n")
}

#[test]
fn the_installed_store_is_not_served_without_its_bridge_and_the_advised_command_serves_it() {
    let Some(machine) = Machine::new() else { return };
    machine.write(ROOT, INSTALLED, &(listener(&machine) + &bridge()));
    let told =
        machine.run(ROOT, &format!("timeout 20 tidegate run -v --listen mqtt://{}", machine.address), 2);
    assert!(told.contains("log.level") && !machine.path("lib/tidegate/tidegate.db").exists(), "{told}");

    let by_hand = machine.start(ROOT, &marked(&told, "sudo -u tidegate"));
    let mut device = Login::fresh(Version::V5, "pump").open(machine.address).unwrap();
    device.publish(&Message::new("plant/level", "1", 1)).unwrap();
    drop(by_hand);

    let _service = machine.start(SERVICE, SERVICE_START);
    assert!(machine.run(ROOT, "tidegate queue peek dc", 0).contains("plant/level"));
    machine.run(ROOT, &marked(&told, "sudo tidegate reload"), 0);
}

#[test]
fn every_other_start_without_a_configuration_runs() {
    let Some(machine) = Machine::new() else { return };
    let run = format!("tidegate run --listen mqtt://{}", machine.address);
    let own_bridge = format!(
        "--set bridge.b.url=mqtt://127.0.0.1:{} --set bridge.b.client_id=b --set 'bridge.b.out[0].filter=a'",
        free_port()
    );
    for (installed, user, line) in [
        (bridge(), OPERATOR, run.clone()),
        (bridge(), ROOT, format!("{run} --data-dir /var/lib/tidegate")),
        (bridge(), ROOT, format!("env TIDEGATE__STORE__DATA_DIR=/var/lib/tidegate {run}")),
        (bridge(), ROOT, format!("env STATE_DIRECTORY=/var/lib/other {run}")),
        (bridge(), ROOT, format!("{run} {own_bridge}")),
        (listener(&machine), ROOT, run.clone()),
        (bridge() + "nonsense = 1\n", ROOT, run.clone()),
        (bridge() + "[store]\ndata_dir = '/var/lib/other'\n", ROOT, run.clone()),
    ] {
        machine.write(ROOT, INSTALLED, &installed);
        let _gateway = machine.start(user, &line);
        Login::fresh(Version::V5, "pump").open(machine.address).unwrap();
    }
}

#[test]
fn the_service_replaces_roots_socket_once_its_process_is_dead() {
    let Some(machine) = Machine::new() else { return };
    let folder = "--data-dir $HOME/../lib/tidegate";
    let run = || format!("tidegate run {folder} --listen mqtt://127.0.0.1:{}", free_port());
    drop(machine.start(SERVICE, &run()));
    let of_root = machine.start(ROOT, &run());
    let beside = format!("{} --set store.file=second.db", run());
    drop(machine.start_until(SERVICE, &beside, "another process listens on this socket"));
    machine.run(ROOT, &format!("tidegate status {folder}"), 0);
    drop(of_root);
    let _service = machine.start(SERVICE, &run());
    machine.run(SERVICE, &format!("tidegate status {folder}"), 0);
}

#[test]
fn mosquittos_command_line_runs_the_gateway_or_gets_one_that_does() {
    let Some(machine) = Machine::new() else { return };
    let port = machine.address.port();
    machine.write(
        OPERATOR,
        "home/my site.conf",
        &format!("listener {port} 127.0.0.1\nallow_anonymous true\n"),
    );
    let hint = |flags: &str| machine.run(OPERATOR, &format!("timeout 20 tidegate {flags}"), 2);
    assert!(hint("-v").contains("tidegate run -v"));
    assert!(hint("start").contains("systemctl start tidegate"));
    let status = marked(&hint("-c 'my site.conf' status --all"), "tidegate status");
    for line in [
        "tidegate -c 'my site.conf'".to_owned(),
        "tidegate -c 'my site.conf' -v".to_owned(),
        marked(&hint("-c 'my site.conf' -d"), "tidegate run"),
        marked(&hint(&format!("-v -p {port}")), "tidegate run"),
    ] {
        let _gateway = machine.start(OPERATOR, &line);
        Login::fresh(Version::V5, "pump").open(machine.address).unwrap();
        machine.run(OPERATOR, &status, 0);
        let log = machine.log();
        assert_eq!(log.contains("TRACE"), line.contains(" -v"), "{line}\n{log}");
        assert_eq!(log.lines().filter(|line| line.contains("memory")).count(), 1, "{log}");
    }
}
