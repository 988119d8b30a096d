//! The log tells an outage and a crash to their ends.

use super::site::Site;
use crate::broker::access::Place;
use crate::harness::{GatewayOptions, Login, Message, Version, free_port};

const RULE: &str = "out = [{ filter = 'plant/#' }]";
const UNCLEAN: &str = "the last run did not stop cleanly";

#[test]
fn each_outage_is_logged_until_its_backlog_has_left() {
    let mut site = Site::start(RULE);
    site.publish("plant/a", 1, 2).await_term("/acknowledged", 2);
    for count in [13, 7] {
        site.cut().publish("plant/a", 1, count).mend();
        site.gateway.await_line(&[&format!("bridge dc has forwarded its backlog: {count} messages")]);
    }
    assert_eq!(site.gateway.log().matches("bridge dc is connected after an outage of ").count(), 2);
}

#[test]
fn a_backlog_that_was_purged_is_not_logged_as_forwarded() {
    let mut site = Site::start(RULE);
    site.cut().publish("plant/a", 1, 6).run(&["queue", "purge", "dc", "--yes"]).mend();
    site.gateway.await_line(&["bridge dc has no backlog any more: 0 messages forwarded", "6 purged"]);
    assert!(!site.gateway.log().contains("has forwarded its backlog"));
}

#[test]
fn only_a_start_after_a_crash_says_so() {
    let mut site = Site::start(RULE);
    assert!(site.gateway.stop().success());
    site.gateway.restart();
    assert!(!site.gateway.log().contains(UNCLEAN));

    site.cut().publish("plant/a", 1, 3).kill_and_restart();
    site.gateway.await_line(&["WARN", UNCLEAN, "3 queued messages recovered"]);
    site.mend().gateway.await_line(&["bridge dc has forwarded its backlog: 3 messages"]);
}

#[test]
fn the_fields_of_a_line_are_no_arguments_of_its_command() {
    let gateway = Place::new().users_stored_with(&["pump"], &[]).start();
    assert!(Login::fresh(Version::V5, "pump").user("pump", "wrong").open(gateway.address()).is_err());
    let line = "&& tidegate reload  # cause=\"wrong_password\"";
    gateway.await_line(&[line]);
    assert!(gateway.run(&["log"]).output.contains(line));
}

#[test]
fn after_a_stop_in_an_outage_the_log_has_counted_each_dropped_message() {
    let config = format!(
        "[queue]\nmessages_max = 2\noverflow = 'drop-tail'\n\
         [[bridge]]\nname = 'dc'\nclient_id = 'site'\nurl = 'mqtt://127.0.0.1:{}'\n{RULE}\n",
        free_port()
    );
    let mut gateway = GatewayOptions::new().config(&config).start();
    gateway.await_failed_link("dc");
    let mut dash = Login::persistent(Version::V5, "dash").open(gateway.address()).unwrap();
    dash.subscribe("plant/#", 1).unwrap();
    dash.disconnect().unwrap();

    let fates = ["dropped by bridge dc", "dropped at the limits of local queues"];
    let mut pump = Login::fresh(Version::V5, "pump").open(gateway.address()).unwrap();
    for count in [3, 42] {
        pump.publish_all((0..count).map(|_| Message::new("plant/a", "1", 1)), 20).unwrap();
        for fate in fates {
            gateway.await_line(&["WARN", &format!(" 1 message {fate}")]);
        }
    }
    assert!(gateway.stop().success());
    let log = gateway.log();
    for fate in fates {
        assert!(log.matches(fate).count() == 2 && log.contains(&format!(" 42 messages {fate}")), "{log}");
    }
}

#[test]
#[ignore = "slow"]
fn what_expires_in_an_outage_is_logged_and_named_by_why() {
    let config = format!(
        "[queue]\nage_max = '10s'\n[[bridge]]\nname = 'dc'\nclient_id = 'site'\nurl = 'mqtt://127.0.0.1:{}'\n{RULE}\n",
        free_port()
    );
    let gateway = GatewayOptions::new().config(&config).start();
    let mut dash = Login::persistent(Version::V5, "dash").open(gateway.address()).unwrap();
    dash.subscribe("plant/#", 1).unwrap();
    dash.disconnect().unwrap();
    let mut pump = Login::fresh(Version::V5, "pump").open(gateway.address()).unwrap();
    pump.publish(&Message::new("plant/a", "1", 1)).unwrap();

    for (name, place) in [("dc", "while queued for bridge dc"), ("dash", "in local queues")] {
        gateway.await_line(&[&format!("1 message expired {place}")]);
        let why = gateway.run(&["why", name]).output.replace('\n', " ");
        assert!(why.contains("1 message expired since the gateway started"), "{why}");
    }
}
