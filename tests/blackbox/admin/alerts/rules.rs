//! Runs the shipped rules on samples that were really scraped.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::{Value, json};

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/config/prometheus/tidegate.rules.yml");

pub const BLOCKED: Rule = Rule { names: ["TidegateBlocked", "TidegateGatewayBlocked"], minutes: 16 };
pub const NO_TRAFFIC: Rule = Rule { names: ["TidegateNoTraffic", "TidegateGatewayNoTraffic"], minutes: 120 };
pub const RELOAD_FAILED: Rule =
    Rule { names: ["TidegateReloadFailed", "TidegateGatewayReloadFailed"], minutes: 16 };

/// The value of each series of one scrape.
pub type Samples = BTreeMap<String, String>;

/// An alert for one gateway and its twin for a fleet.
pub struct Rule {
    names: [&'static str; 2],
    /// The time within which they must fire.
    minutes: u32,
}

impl Rule {
    /// Both alerts fire if the samples stay as `during`, though not at once, and end with those of `after`.
    pub fn assert_fires(&self, during: &Samples, after: &Samples) {
        let Some(promtool) = crate::interop::tools::promtool() else { return };
        let series = |name: &String| {
            let (first, count) =
                during.get(name).map_or(("_", self.minutes + 1), |value| (value, self.minutes));
            let last = after.get(name).map_or("stale", String::as_str);
            json!({ "series": name, "values": format!("{first}x{count} {last}") })
        };
        let names: BTreeSet<&String> = during.keys().chain(after.keys()).collect();
        let test = json!({
            "interval": "1m",
            "input_series": names.into_iter().map(series).collect::<Vec<_>>(),
            "promql_expr_test": [self.firing(10, 0), self.firing(self.minutes, 2), self.firing(self.minutes + 2, 0)],
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, json!({ "rule_files": [RULES], "tests": [test] }).to_string()).unwrap();
        let done = Command::new(promtool).args(["test", "rules"]).arg(file.path()).output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&[done.stdout, done.stderr].concat()));
    }

    /// The check that `count` of the two alerts fire in that minute.
    fn firing(&self, minute: u32, count: u32) -> Value {
        let alerts = format!("ALERTS{{alertstate='firing', alertname=~'{}'}}", self.names.join("|"));
        json!({
            "expr": format!("count(count by (alertname) ({alerts})) or vector(0)"),
            "eval_time": format!("{minute}m"),
            "exp_samples": [{ "labels": "{}", "value": count }],
        })
    }
}
