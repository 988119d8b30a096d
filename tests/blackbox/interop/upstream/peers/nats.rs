//! NATS with JetStream. It speaks MQTT 3.1.1 and hangs up at a topic with a dot in it.

pub mod rights;

use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use super::{Kind, Peer, journey};
use crate::harness::run_program;

pub static NATS: Kind = Kind {
    name: "nats-server",
    needs: &["/usr/sbin/nats-server"],
    files: &[("nats.conf", include_str!("nats.conf"))],
    helper: None,
    command: |place| {
        let mut command = Command::new("/usr/sbin/nats-server");
        command.arg("-c").arg(place.file("nats.conf"));
        command
    },
    end: Signal::KILL,
    forgets_queues_for: Duration::ZERO,
    forbidden: "plant/v1.0",
    tells: true,
    says_resumed: true,
};

#[test]
fn nothing_is_lost_on_the_way_to_nats_that_refuses_some_of_it() {
    journey::run(&NATS);
}

#[test]
fn bridge_test_advises_the_acl_for_a_missing_right_and_not_for_a_missing_stream() {
    let Some(peer) = Peer::start(&NATS) else { return };
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();

    for (user, cause, is_denied) in [("operator", "stream", false), ("gateway", "Permissions", true)] {
        let config = format!(
            "[[bridge]]\nname = 'dc'\nurl = 'nats://{}'\nclient_id = 'site'\nusername = '{user}'\n\
             password = 'secret'\nout = [{{ filter = '#', remote_prefix = 'sites.' }}]\n",
            peer.second_address()
        );
        std::fs::write(path("t.toml"), config).unwrap();
        let arguments = ["bridge", "test", "--config", &path("t.toml"), "--data-dir", &path("data")];
        let done = run_program(&arguments, folder.path());

        let said = done.output;
        assert!(done.status.code() == Some(1) && said.contains(cause), "{said}");
        assert_eq!(said.contains("ACL"), is_denied, "{said}");
        assert_eq!(said.contains("--own-client-id"), is_denied, "{said}");
    }
}
