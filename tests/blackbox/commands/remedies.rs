//! Printed remedies are taken to a site with a backlog and a named queue, which loses nothing by them.

mod acl;
mod commands;
mod limits;
mod sizes;

use std::fs;
use std::ops::Range;
use std::process::Command;

use tempfile::TempDir;

use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Proxy, Version, eventually};
use crate::interop::import::HASH;

const QUEUE: &str = "$queue/orders";
/// The readings, and the jobs, before a remedy. As many follow it.
const COUNT: usize = 10;

/// A gateway in an outage, with the users `ann`, `bob` and `pump-1`.
struct Site {
    gateway: Gateway,
    central: Gateway,
    uplink: Proxy,
    files: TempDir,
}

impl Site {
    /// Starts with [`COUNT`] readings and jobs. See [`config`] for `more`.
    fn start(more: &str) -> Self {
        let central = Gateway::start();
        let uplink = Proxy::to(central.address()).unwrap();
        uplink.cut();
        let files = tempfile::tempdir().unwrap();
        let users = ["ann", "bob", "pump-1"].map(|user| format!("{user}:{HASH}\n"));
        fs::write(files.path().join("passwords"), users.concat()).unwrap();
        let gateway = GatewayOptions::new().config(&config(&uplink, &files, more)).start();
        let site = Self { gateway, central, uplink, files };
        site.publish(0..COUNT);
        site
    }

    fn restart_with(&mut self, more: &str) {
        assert!(self.gateway.stop().success());
        self.gateway.use_config(&config(&self.uplink, &self.files, more));
        self.gateway.restart();
    }

    /// What `check` says, in one line.
    fn check(&self) -> String {
        self.gateway.run(&["check"]).output.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn client(&self, version: Version, user: &str) -> Client {
        Login::fresh(version, user).user(user, "secret").open(self.gateway.address()).unwrap()
    }

    /// With MQTT 3.1.1, which also acknowledges what the ACL denies.
    fn publish(&self, numbers: Range<usize>) {
        let both = |n: usize| ["plant/level", QUEUE].map(|topic| Message::new(topic, n.to_string(), 1));
        let mut device = self.client(Version::V311, "ann");
        device.publish_all(numbers.flat_map(both), 20).unwrap();
        device.disconnect().unwrap();
    }

    /// Publishes more, ends the outage, and expects all readings and jobs.
    fn assert_nothing_is_lost(&self) {
        self.publish(COUNT..2 * COUNT);
        let mut reader = Login::fresh(Version::V5, "reader").open(self.central.address()).unwrap();
        reader.subscribe("plant/#", 1).unwrap();
        self.uplink.mend();
        let mut worker = self.client(Version::V5, "ann");
        worker.subscribe(QUEUE, 1).unwrap();
        for mut consumer in [reader, worker] {
            for number in 0..2 * COUNT {
                assert_eq!(consumer.message().unwrap().text(), number.to_string());
            }
        }
    }
}

/// `more` continues the table `[access]`. In it, `{files}` stands for that folder.
fn config(uplink: &Proxy, files: &TempDir, more: &str) -> String {
    let text = format!(
        "[[bridge]]\nname = 'datacenter'\nurl = 'mqtt://{}'\nclient_id = 'site'\ngateway_id = 'site'\n\
         backoff_min = '50ms'\nbackoff_max = '100ms'\n[[bridge.out]]\nfilter = '#'\n\
         [access]\npassword_file = '{{files}}/passwords'\n{more}\n",
        uplink.address()
    );
    text.replace("{files}", &files.path().display().to_string())
}

#[test]
fn the_remedy_for_a_failed_lookup_names_the_container_only_in_one() {
    // No DNS label is that long, so the lookup fails without a query.
    let host = format!("{}.invalid", "x".repeat(64));
    let config = format!(
        "[[bridge]]\nname = 'dc'\nclient_id = 'g'\nurl = 'mqtt://{host}'\nout = [{{ filter = 'a' }}]"
    );
    for (kind, is_named) in [("oci", true), ("lxc", false)] {
        let gateway = GatewayOptions::new().config(&config).variable("container", kind).start();
        gateway.await_failed_link("dc");
        let overview = eventually("the remedy", PATIENCE, || {
            let (_, overview) = gateway.get("/api/v1/overview");
            if overview.contains("Check the host name") { Ok(overview) } else { Err(overview) }
        });
        assert_eq!(overview.contains("set dns: in its Compose file"), is_named, "{overview}");
    }
}

#[test]
fn a_reload_with_a_mistyped_key_is_a_problem_until_one_succeeds() {
    let gateway = GatewayOptions::new().config("[queue]\n").expect_error("was not reloaded").start();
    let file = gateway.folder().join("tidegate.toml");
    for (text, exit_code, problem) in [
        ("[queue]\nmesages_max = 5\n", 2, Some("reload_failed")),
        ("[queue]\nmessages_max = 5\n", 3, Some("restart_needed")),
        ("[queue]\n", 0, None),
    ] {
        fs::write(&file, text).unwrap();
        assert_eq!(gateway.run(&["reload"]).status.code(), Some(exit_code));
        let status = gateway.run(&["status", "--overview"]);
        assert!(status.status.success(), "{}", status.output);
        for code in ["reload_failed", "restart_needed"] {
            assert_eq!(status.output.contains(code), problem == Some(code), "{}", status.output);
        }
    }
    gateway.assert_serves();
}

#[test]
fn a_mistyped_key_keeps_no_command_from_the_running_gateway() {
    let gateway = GatewayOptions::new().config("[[queue_def]]\nname = 'jobs'\n").start();
    fs::write(gateway.folder().join("tidegate.toml"), "[queue]\nmesages_max = 5\n").unwrap();
    let purge = gateway.run(&["queue", "purge", "jobs"]);
    assert!(purge.status.success() && purge.output.matches("unknown key").count() == 1, "{}", purge.output);

    let bundle = gateway.folder().join("bundle.tar.gz").display().to_string();
    assert!(gateway.run(&["support", &bundle]).status.success());
    let part =
        Command::new("tar").args(["-xzOf", &bundle, "tidegate-support/overview.json"]).output().unwrap();
    assert!(String::from_utf8_lossy(&part.stdout).contains("\"headline\""), "{part:?}");
}
