//! From the trouble to the alert: a real gateway stops, its metrics and those of the fleet exporter say so
//! until the printed remedy is applied, and Prometheus' own tool fires the shipped rules on those samples.

mod rules;
mod site;

use std::fs;

use crate::harness::{Disk, Login, Message, PATIENCE, Version};
use crate::stomp::client::Stomp;
use rules::{BLOCKED, NO_TRAFFIC, RELOAD_FAILED};
use site::{ALLOW_ALL, Site};

const SMALL_QUEUE: &str = "[[queue_rule]]\nclient = 'retired'\nmessages_max = 1\n";
/// A line of mosquitto_passwd: the password is "secret".
const DEVICE: &str = "device:$7$101$AeqTvLxu0XvZ6CYy$nEQoRCXQaWLx+aYouLLoHdxpTWxsgpRG+4syE94y5OYzHee8c4p6ARvWtEqxrFe1rrS9wY2I4Gcw7HewuYmgQQ==\n";

/// A site whose subscriber `retired` has no room for another reading.
fn with_full_queue() -> Site {
    let site = Site::start(SMALL_QUEUE, ALLOW_ALL);
    site.retire("plant/#");
    site.assert_forwards(&Login::fresh(Version::V5, "pump"));
    site
}

#[test]
#[ignore = "slow"]
fn a_full_queue_that_rejects_the_readings_raises_alerts_until_its_session_is_deleted() {
    let site = with_full_queue();
    assert_eq!(site.cron_exit_codes(), [0, 0]);
    let hub = Login::fresh(Version::V311, "hub");
    let problem = site.await_problem("no_room", || assert!(!site.accepts_reading(&hub)));
    assert_eq!(problem.subject, "retired");
    assert!(problem.in_headline && problem.hint.contains("messages_max"), "{problem:?}");
    let during = site.await_metrics("no_room", true);
    assert_eq!(site.cron_exit_codes(), [2, 2]);

    site.run_remedy(&problem, &["--yes"]);
    let after = site.await_metrics("no_room", false);
    assert_eq!(site.cron_exit_codes(), [0, 0]);
    site.assert_forwards(&hub);
    BLOCKED.assert_fires(&during, &after);
}

#[test]
#[ignore = "slow"]
fn a_stomp_client_that_waits_for_a_full_queue_is_reported_and_goes_on_after_the_remedy() {
    let site = with_full_queue();
    let mut sender = Stomp::open(site.gateway.stomp_address());
    sender.send("SEND\ndestination:/topic/plant/level\nreceipt:sent\n\n21.5\0");
    let problem = site.await_problem("no_room", || {});
    assert!(problem.text.contains("rejected or held up"), "{problem:?}");
    site.run_remedy(&problem, &["--yes"]);
    sender.await_receipt("sent");
}

#[test]
#[ignore = "slow"]
fn a_missing_backlog_disk_raises_alerts_until_it_is_there() {
    let mounts = tempfile::tempdir().unwrap();
    let card = mounts.path().join("card");
    let config = format!(
        "[[backlog]]\nname = 'card'\nfile = '{}/backlog.db'\n\
         [[queue_rule]]\nclient = '$bridge/dc'\nbacklog = 'card'\n",
        card.display()
    );
    let site = Site::start(&config, ALLOW_ALL);
    let problem = site.await_problem("backlog_away", || {});
    let during = site.await_metrics("backlog_away", true);

    assert!(problem.hint.contains(card.to_str().unwrap()), "{problem:?}");
    fs::create_dir(card).unwrap();
    let after = site.await_metrics("backlog_away", false);
    site.assert_forwards(&Login::fresh(Version::V5, "pump"));
    BLOCKED.assert_fires(&during, &after);
}

#[test]
#[ignore = "slow"]
fn a_rejected_filter_raises_alerts_until_the_central_broker_allows_it() {
    let site = Site::start("", "deny all commands/#\nallow all #\n");
    let mut valve = site.valve();
    let problem = site.await_problem("link_filter_refused", || {});
    assert!(problem.text.contains("commands/#") && problem.hint.contains("Remove its rule"), "{problem:?}");
    let during = site.await_metrics("link_filter_refused", true);

    site.set_central_acl(ALLOW_ALL);
    site.run_remedy(&problem, &[]);
    let after = site.await_metrics("link_filter_refused", false);
    site.send_command(&Message::retained("commands/valve", "open", 1));
    assert_eq!(valve.message().unwrap().text(), "open");
    BLOCKED.assert_fires(&during, &after);
}

#[test]
fn a_rejected_fleet_filter_names_its_key_and_no_rule() {
    let acl = "deny all tidegate/site/ask\nallow all #\n";
    let site = Site::start_with("", acl, |gateway| gateway.set("fleet.remote=see").start());
    let problem = site.await_problem("link_filter_refused", || {});
    assert!(problem.hint.contains("remote = \"off\"") && !problem.hint.contains("rule"), "{problem:?}");
    site.set_central_acl(ALLOW_ALL);
    site.run_remedy(&problem, &[]);
    let is_granted = |status: &serde_json::Value| status["links"][0]["refused_filters"][0].is_null();
    site.gateway.await_status("the subscription", |status| is_granted(status).then_some(()));
}

#[test]
#[ignore = "slow"]
fn commands_without_room_raise_alerts_until_the_full_session_is_deleted() {
    let site = Site::start(SMALL_QUEUE, ALLOW_ALL);
    site.retire("commands/#");
    let mut valve = site.valve();
    site.send_command(&Message::retained("commands/valve", "open", 1));
    assert_eq!(valve.message().unwrap().text(), "open");
    site.send_command(&Message::new("commands/valve", "close", 1));
    let problem = site.await_problem("link_inbound_held", || {});
    let during = site.await_metrics("link_inbound_held", true);

    assert!(site.run_remedy(&problem, &[]).contains("retired"));
    assert!(site.gateway.run(&["session", "end", "retired", "--yes"]).status.success());
    let after = site.await_metrics("link_inbound_held", false);
    assert_eq!(valve.message().unwrap().text(), "close");
    BLOCKED.assert_fires(&during, &after);
}

#[test]
#[ignore = "slow"]
fn rejecting_all_devices_raises_alerts_until_their_passwords_are_corrected() {
    let passwords = tempfile::NamedTempFile::new().unwrap();
    fs::write(&passwords, DEVICE).unwrap();
    let site =
        Site::start(&format!("[access]\npassword_file = '{}'\n", passwords.path().display()), ALLOW_ALL);
    // The harness has been rejected too, when it checked that the gateway listens.
    let devices =
        |password| ["pump", "harness-probe"].map(|id| Login::fresh(Version::V5, id).user("device", password));
    for device in devices("outdated") {
        assert!(!site.accepts_reading(&device));
    }
    let problem = site.await_problem("login_refused", || {});
    let during = site.await_metrics("login_refused", true);
    // The fleet reports cross the bridge too, and must not look like traffic.
    assert_eq!(site.gateway.status()["bridges"][0]["ledger"]["matched"], 0);

    assert!(problem.hint.contains("Correct the password in the device"), "{problem:?}");
    for device in devices("secret") {
        site.assert_forwards(&device);
    }
    let after = site.await_metrics("login_refused", false);
    NO_TRAFFIC.assert_fires(&during, &after);
}

#[test]
#[ignore = "slow"]
fn a_disk_that_hangs_is_told_everywhere_until_it_answers() {
    let Some(disk) = Disk::mount(256) else { return };
    let site = Site::start_with("", ALLOW_ALL, |gateway| gateway.start_in(disk.folder()));
    let open = |name| Login::fresh(Version::V5, name).open(site.gateway.address()).unwrap();
    let mut door = open("door");
    let frozen = disk.freeze();
    let id = door.next_id();
    door.send(&Message { id, ..Message::retained("door", "open", 1) }).unwrap();
    assert!(door.poll(PATIENCE).unwrap().is_none(), "what is not written is not acknowledged");
    let problem = site.await_problem("disk_hangs", || {});
    assert!(problem.in_headline, "{problem:?}");
    site.gateway.await_line(&["WARN", "for its disk", "dmesg"]);
    site.await_metrics("disk_hangs", true);
    assert_eq!(site.cron_exit_codes(), [2, 2]);
    let mut valve = site.valve();
    open("switch").send(&Message::new("commands/valve", "close", 0)).unwrap();
    assert_eq!(valve.message().unwrap().text(), "close");

    drop(frozen);
    assert!(door.finish(1, id).unwrap() < 0x80);
    site.gateway.await_line(&["the disk has answered"]);
    site.await_metrics("disk_hangs", false);
    assert_eq!(site.cron_exit_codes(), [0, 0]);
    site.assert_forwards(&Login::fresh(Version::V5, "pump"));
}

#[test]
#[ignore = "slow"]
fn a_failed_reload_raises_its_alerts_while_the_gateway_stays_ready() {
    let acl = tempfile::NamedTempFile::new().unwrap();
    fs::write(&acl, ALLOW_ALL).unwrap();
    let config = format!("[access]\nacl_file = '{}'\n", acl.path().display());
    let site =
        Site::start_with(&config, ALLOW_ALL, |options| options.expect_error("was not reloaded").start());

    fs::write(&acl, "hunter2 all #\n").unwrap();
    site.gateway.signal_reload();
    let during = site.await_metrics("reload_failed", true);
    assert_eq!(site.gateway.status()["health"]["state"], "ready");
    assert_eq!(site.cron_exit_codes(), [0, 0]);
    let (_, overview) = site.gateway.get("/api/v1/overview");
    assert!(overview.contains("tidegate check") && !overview.contains("hunter2"), "{overview}");
    site.assert_forwards(&Login::fresh(Version::V5, "pump"));

    fs::write(&acl, ALLOW_ALL).unwrap();
    site.gateway.signal_reload();
    RELOAD_FAILED.assert_fires(&during, &site.await_metrics("reload_failed", false));
}
