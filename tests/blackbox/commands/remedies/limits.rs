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
fn a_sum_above_the_memory_budget_stops_check_and_reload_but_no_start() {
    const EXCESS: &str = "more than this budget of 20MiB";
    let options = GatewayOptions::new().expect_error("was not reloaded");
    let gateway = options.config("[limits]\nmemory_budget = '20MiB'\n").start();
    gateway.await_line(&["WARN", EXCESS]);
    gateway.assert_serves();
    assert!(gateway.run(&["status"]).status.success());

    let [checked, reloaded] = ["check", "reload"].map(|command| gateway.run(&[command]));
    for done in [&checked, &reloaded] {
        let names_a_key = done.output.contains("limits.sessions_max (now ");
        assert!(done.status.code() == Some(2) && done.output.contains(EXCESS) && names_a_key, "{done:?}");
    }

    let advised = reloaded.output.split_once("Raise it to ").unwrap().1.split_once(',').unwrap().0;
    let file = gateway.folder().join("tidegate.toml");
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace("20MiB", advised)).unwrap();
    let reloaded = gateway.run(&["reload"]);
    assert!(reloaded.status.success(), "{reloaded:?}");
}
