//! The alert rules, checked and unit-tested by Prometheus' own tool.

use std::process::Command;

use super::{path, read};

const RULES: &str = "config/prometheus/tidegate.rules.yml";
const TESTS: &str = "tests/blackbox/reference/alerts.yml";

#[test]
fn promtool_accepts_the_alert_rules_and_each_fires_when_it_should() {
    let tests = read(TESTS);
    for alert in read(RULES).lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(tests.contains(&format!("alertname=\"{alert}\"")), "no test in {TESTS} makes {alert} fire");
    }
    let Some(promtool) = crate::interop::tools::promtool() else { return };
    for arguments in [["check", "rules", RULES], ["test", "rules", TESTS]] {
        let done = Command::new(&promtool).args(arguments).current_dir(path("")).output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&[done.stdout, done.stderr].concat()));
    }
}
