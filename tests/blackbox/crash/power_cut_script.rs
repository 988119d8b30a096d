//! `config/examples/power-cut-test.py`, with which users test their own SD card. The scenes are in
//! `power_cut_script.py`, because the emulated card of `tests/bench` is written in Python. Needs root.

use std::process::Command;

use crate::harness::{folder_on_disk, needs, program};
use crate::interop::tools::{Clients, has_sparkplug};

const SCENES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/blackbox/crash/power_cut_script.py");

/// Plays the scene with each of these major versions of paho-mqtt, or with those of `TIDEGATE_PAHOS`. Debian 12
/// has 1, and PyPI has 2.
fn play(scene: &str, pahos: &str) {
    // The folder of the Sparkplug node has the old paho-mqtt.
    let Some(clients) = Clients::find().filter(has_sparkplug) else { return };
    let Some(()) = needs::root_with_mounts() else { return };
    let programs = ["ip", "ss", "tc", "nsenter", "fsfreeze", "mkfs.ext4", "mosquitto", "mosquitto_sub"];
    let Some(()) = needs::peer(|| programs.iter().try_for_each(|name| needs::program(name).map(drop))) else {
        return;
    };

    let pahos = std::env::var("TIDEGATE_PAHOS").unwrap_or_else(|_| pahos.to_owned());
    for paho in pahos.split(',') {
        let folder = folder_on_disk();
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        command
            .arg(&clients.python)
            .args(["-B", SCENES])
            .arg(program())
            .arg(folder.path())
            .args([paho, scene]);

        let done = command.output().unwrap();
        eprintln!("--- paho-mqtt {paho}\n{}", String::from_utf8_lossy(&done.stdout));
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    }
}

#[test]
#[ignore = "slow"]
fn a_card_that_keeps_what_it_has_synced_passes() {
    play("sound_card", "1");
}

#[test]
#[ignore = "slow"]
fn a_card_whose_syncs_do_nothing_fails() {
    play("lying_card", "2");
}

#[test]
#[ignore = "slow"]
fn the_commands_of_a_pass_find_damage_of_older_data() {
    play("damaged_older_data", "2");
}

#[test]
#[ignore = "slow"]
fn a_loss_at_a_plug_just_after_the_round_fails() {
    play("late_plug_of_lying_card", "1");
}

#[test]
#[ignore = "slow"]
fn a_plug_just_after_the_round_does_not_count_as_a_power_cut() {
    play("late_plug_of_sound_card", "2");
}

#[test]
#[ignore = "slow"]
fn a_message_that_comes_back_changed_fails() {
    play("changed_message", "1");
}

#[test]
#[ignore = "slow"]
fn neither_a_cut_network_nor_a_stop_counts_as_a_power_cut() {
    play("no_power_cut", "2");
}

#[test]
#[ignore = "slow"]
fn a_stop_that_waits_for_a_stalled_disk_does_not_count_as_a_power_cut() {
    play("slow_stop", "1,2");
}

#[test]
#[ignore = "slow"]
fn a_gateway_that_never_returns_has_its_own_exit_code() {
    play("no_return", "1");
}

#[test]
#[ignore = "slow"]
fn a_wrong_login_fails_before_anybody_pulls_the_plug() {
    play("wrong_login", "1,2");
}
