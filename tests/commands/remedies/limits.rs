//! Warnings about the limits of queues and of memory.

use super::*;

const BACKLOG_FILE: &str = "[[backlog]]\nname = 'card'\nfile = '{files}/backlog.db'\n";

/// As after an import: clients have a limit that drops, and an earlier rule exempts the bridge from it.
#[test]
#[ignore = "slow"]
fn both_remedies_for_a_covered_queue_rule_keep_the_backlog() {
    const UNLIMITED: &str = "messages_max = 'unlimited'\n";
    const OWN_KEYS: &str = "backlog = 'card'\n";
    let base = format!(
        "{BACKLOG_FILE}[queue]\nmessages_max = 5\noverflow = 'drop-tail'\n\
         [[queue_def]]\nname = 'orders'\n{UNLIMITED}"
    );
    let covered = format!("[[queue_rule]]\nclient = '$bridge/datacenter'\n{OWN_KEYS}");
    for pattern in ["$bridge/*", "*"] {
        let earlier = format!("[[queue_rule]]\nclient = '{pattern}'\n{UNLIMITED}");
        for (remedy, rules) in [
            ("applies; move its keys there", format!("{earlier}{OWN_KEYS}")),
            (
                "copy the keys that it lacks from that rule, and only then",
                format!("{covered}{UNLIMITED}{earlier}"),
            ),
        ] {
            let mut site = Site::start(&format!("{base}{earlier}{covered}"));
            let advice = site.check();
            assert!(advice.contains(remedy), "{advice}");
            site.restart_with(&format!("{base}{rules}"));
            assert!(!site.check().contains("has no effect"));
            site.assert_nothing_is_lost();
        }
    }
}

#[test]
fn a_memory_budget_without_room_for_the_checksums_of_two_files_only_gets_a_warning() {
    // The least that 0.5.0, which had no checksums, accepted for this site.
    const BUDGET: &str = "418472KiB";
    let mut site = Site::start(BACKLOG_FILE);
    site.restart_with(&format!("{BACKLOG_FILE}[limits]\nmemory_budget = '{BUDGET}'"));
    site.gateway.await_line(&["more than limits.memory_budget"]);
    site.assert_nothing_is_lost();
}
