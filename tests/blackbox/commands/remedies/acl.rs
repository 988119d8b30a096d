//! ACL lines shut out what they are for, and nothing else.

use super::*;
use crate::harness::{Filter, pages};

const NOT_AUTHORIZED: u8 = 0x87;

/// Gives the site an ACL with the rules that `advice` has between backticks.
fn follow(site: &mut Site, advice: &str) {
    let is_rule = |part: &&str| part.starts_with("allow ") || part.starts_with("deny ");
    let rules: Vec<_> = advice.split('`').filter(is_rule).collect();
    assert!(!rules.is_empty(), "{advice}");
    fs::write(site.files.path().join("acl"), rules.join("\n")).unwrap();
    site.restart_with("acl_file = '{files}/acl'\n");
}

fn assert_page_shuts_out_only(user: &str, page: &str) {
    let page = pages().into_iter().find(|found| found.name == page).unwrap();
    let mut site = Site::start("");
    follow(&mut site, &page.text);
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
fn the_line_for_a_lost_device_takes_its_queues_too() {
    assert_page_shuts_out_only("pump-1", "docs/listeners.md");
}
