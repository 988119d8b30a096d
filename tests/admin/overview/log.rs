//! The log tells an outage and a crash to their ends.

use super::site::Site;

const RULE: &str = "out = [{ filter = 'plant/#' }]";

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
