//! ACL lines shut out what they are for, and nothing else.

use super::*;
use crate::harness::{Filter, pages};

const NOT_AUTHORIZED: u8 = 0x87;
const FLEET: &str = "[fleet]\nbridge = 'datacenter'\nremote = 'see'";

/// Gives the site an ACL with the rules that `advice` has between backticks.
fn follow(site: &mut Site, advice: &str, more: &str) {
    let is_rule = |part: &&str| part.starts_with("allow ") || part.starts_with("deny ");
    let rules: Vec<_> = advice.split('`').filter(is_rule).collect();
    assert!(!rules.is_empty(), "{advice}");
    fs::write(site.files.path().join("acl"), rules.join("\n")).unwrap();
    site.restart_with(&format!("acl_file = '{{files}}/acl'\n{more}"));
}

fn assert_page_shuts_out_only(user: &str, page: &str) {
    let page = pages().into_iter().find(|found| found.name == page).unwrap();
    let mut site = Site::start("");
    follow(&mut site, &page.text, "");
    let mut denied = site.client(Version::V5, user);
    for topic in ["plant/level", QUEUE] {
        assert_eq!(denied.publish(&Message::new(topic, "forged", 1)).unwrap(), NOT_AUTHORIZED, "{topic}");
    }
    let filters = ["plant/#", QUEUE, "$SYS/#"].map(|filter| Filter::new(filter, 1));
    assert_eq!(denied.subscribe_all(None, &filters).unwrap(), [NOT_AUTHORIZED; 3]);
    site.assert_nothing_is_lost();
    let mut other = site.client(Version::V5, "ann");
    assert_eq!(other.subscribe_all(None, &filters).unwrap(), [1; 3]);
}

#[test]
fn the_lines_for_a_viewer_leave_the_others_their_queues() {
    assert_page_shuts_out_only("bob", "docs/web-ui.md");
}

#[test]
fn the_line_for_a_lost_device_takes_its_queues_too() {
    assert_page_shuts_out_only("pump-1", "docs/listeners.md");
}

#[test]
fn a_first_acl_for_the_topics_of_the_fleet_closes_no_others() {
    let mut site = Site::start(FLEET);
    let advice = site.check();
    follow(&mut site, &advice, FLEET);
    assert!(!site.check().contains("the fleet's topics"));
    let forged = Message::new("tidegate/site/health", "forged", 1);
    assert_eq!(site.client(Version::V5, "bob").publish(&forged).unwrap(), NOT_AUTHORIZED);
    site.assert_nothing_is_lost();
}

#[test]
fn no_line_is_advised_that_denies_all_readings_of_a_rule() {
    let bridge = "[[bridge]]\nname = 'datacenter'\nurl = 'mqtt://127.0.0.1:1'\nclient_id = 'site'\n\
                  out = [{ filter = 'hall/#', remote_prefix = 'tidegate/a/' }]\n";
    let gateway = GatewayOptions::new().config(&format!("{bridge}{FLEET}")).start();
    let advice = gateway.run(&["check"]).output.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(advice.contains("hall/# reaches the fleet's topics"), "{advice}");
    assert!(!advice.contains("deny write hall/#"), "{advice}");
}
