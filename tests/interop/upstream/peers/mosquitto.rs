//! Mosquitto. It refuses by a reason code of MQTT 5.0.

use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use super::{Kind, journey};
use crate::interop::import::HASH;

static MOSQUITTO: Kind = Kind {
    name: "Mosquitto",
    needs: &["/usr/sbin/mosquitto"],
    files: &[("mosquitto.conf", include_str!("mosquitto.conf")), ("rules", include_str!("mosquitto.rules"))],
    helper: None,
    command: |place| {
        std::fs::write(place.file("passwords"), format!("operator:{HASH}\ngateway:{HASH}\n")).unwrap();
        if rustix::process::geteuid().is_root() {
            // Without this line it drops root's rights and cannot write to the folder.
            let config = place.fill(include_str!("mosquitto.conf"));
            std::fs::write(place.file("mosquitto.conf"), format!("user root\n{config}")).unwrap();
        }
        let mut command = Command::new("/usr/sbin/mosquitto");
        command.arg("-c").arg(place.file("mosquitto.conf"));
        command
    },
    end: Signal::TERM,
    forgets_queues_for: Duration::ZERO,
    forbidden: "plant/secret",
    tells: true,
    says_resumed: true,
};

#[test]
fn nothing_is_lost_on_the_way_to_mosquitto_that_refuses_some_of_it() {
    journey::run(&MOSQUITTO);
}
