//! Metrics, from what the exporters render for a gateway that has something of everything.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::{Value, json};
use tidegate_admin::Status;
use tidegate_admin::fleet::metrics::FleetSnapshot;
use tidegate_admin::fleet::{self, FleetTable};
use tidegate_model::status::{BridgeStatus, QueueStatus};

use super::{hold, markdown, read, table};

const SOURCE: &str = "src/admin/report/metrics.rs";
/// The metrics that most dashboards and alerts need.
const COMMON: [&str; 11] = [
    "tidegate_degraded",
    "tidegate_connections",
    "tidegate_received_messages_total",
    "tidegate_dropped_messages_total",
    "tidegate_undelivered_messages_total",
    "tidegate_link_up",
    "tidegate_bridge_waiting_messages",
    "tidegate_bridge_oldest_age_seconds",
    "tidegate_store_full",
    "tidegate_store_written_bytes_total",
    "tidegate_memory_resident_bytes",
];

/// A status with an entry in every list and map. Its queue is called `NAME`.
pub(super) fn full_status() -> Status {
    let some = json!({ "some": 1 });
    let status = json!({
        "health": { "codes": ["some"] },
        "traffic": {
            "dropped": some, "undelivered": some, "denied": some, "refused_connections": some, "events": some,
        },
        "queues": [completed::<QueueStatus>(json!({ "name": "NAME", "oldest_age_ms": 1, "dropped": some }))],
        "work": { "transactions": some },
        "store": { "syncs": some, "bytes_written": some, "room_bytes": 1, "backlogs": [{}] },
        "bridges": [completed::<BridgeStatus>(json!({ "name": "bridge", "ledger": { "dropped": some } }))],
        "links": [{ "name": "bridge/broker", "handovers": some, "counters": some, "usage": { "budget": {} } }],
        "upstreams": [{}],
        "unpack": {},
        "memory": { "tracked": some },
    });
    serde_json::from_value(completed::<Status>(status)).unwrap()
}

/// The JSON of a `T` that has the `given` fields, and defaults in all others.
fn completed<T: Default + Serialize>(given: Value) -> Value {
    let mut whole = serde_json::to_value(T::default()).unwrap();
    overlay(&mut whole, given);
    whole
}

fn overlay(whole: &mut Value, given: Value) {
    match given {
        Value::Object(fields) if whole.is_object() => {
            for (name, value) in fields {
                overlay(&mut whole[name.as_str()], value);
            }
        }
        other => *whole = other,
    }
}

fn full_fleet() -> FleetSnapshot {
    let report = json!({
        "v": 1, "problems": ["some"], "in": 1, "oldest_s": 1, "full_in_d": 1,
        "bridges": { "b": { "matched": 1 } }, "data_kb": { "b": { "budget": 1 } },
    });
    let mut table = FleetTable::default();
    table.receive("g/online", b"1", 0);
    table.receive("g/health", report.to_string().as_bytes(), 0);
    FleetSnapshot { table, is_connected: true }
}

/// Name, type, labels and help of each metric in the Prometheus text format.
fn rows(text: &str) -> Vec<[String; 4]> {
    let row = |family: &str| {
        let (head, rest) = family.split_once('\n').unwrap();
        let kind = rest.lines().find(|line| line.starts_with("# TYPE ")).unwrap().rsplit(' ').next().unwrap();
        let samples: Vec<&str> = rest.lines().filter(|line| !line.starts_with('#')).collect();
        let pairs = samples.iter().flat_map(|line| line.split(['{', ',']).skip(1));
        let labels: BTreeSet<String> =
            pairs.filter_map(|it| Some(format!("`{}`", it.split_once('=')?.0))).collect();
        let name = samples[0].split(['{', ' ']).next().unwrap();
        let help = markdown(head.split_once(' ').unwrap().1, 1);
        [format!("`{name}`"), kind.to_owned(), Vec::from_iter(labels).join(", "), help]
    };
    text.split("# HELP ").skip(1).map(row).collect()
}

fn constant(name: &str) -> String {
    let source = read(SOURCE);
    let (_, rest) = source.split_once(&format!("const {name}: usize = ")).unwrap();
    rest.split(';').next().unwrap().to_owned()
}

#[test]
fn every_metric_has_its_type_labels_and_meaning() {
    let own = rows(&tidegate_admin::report::metrics::render(full_status()));
    let fleet = rows(&fleet::metrics::render(full_fleet()));
    let declared = ["\" GAUGE ", "\" COUNTER "].map(|kind| read(SOURCE).matches(kind).count());
    assert_eq!(own.len(), declared.iter().sum::<usize>(), "`full_status` lacks what a metric needs");
    let source = read("src/admin/fleet/metrics.rs");
    let declarations = source.split("#[cfg(test)]").next().unwrap();
    for name in declarations.split("(\"gateway_").skip(1).filter_map(|rest| rest.split('"').next()) {
        let is_listed = fleet.iter().any(|row| row[0].starts_with(&format!("`tidegate_gateway_{name}")));
        assert!(is_listed, "`full_fleet` lacks what gateway_{name} needs");
    }
    let [queues_max, label_max] = ["QUEUES_LABELLED_MAX", "LABEL_BYTES_MAX"].map(constant);
    let head = ["metric", "type", "labels", "meaning"];
    let common = COMMON.map(|name| format!("`{name}`"));
    for name in &common {
        assert!(own.iter().any(|row| row[0] == *name), "there is no metric {name}");
    }
    let text = format!(
        "# Metrics\n\n\
         ## Common metrics\n\n\
         These show whether a gateway is healthy, forwards its messages and loses none: {}.\n\n\
         ## Of a gateway\n\n\
         `GET /metrics`, in the Prometheus text format. A metric without samples is absent.\n\n\
         - `bridge` and `link` both hold the name of a bridge. `upstream` is present only with `[[bridge.upstream]]`.\n\
         - `queue` covers the {queues_max} largest queues.\n\
         - The jobs of a [forwarded queue](../queues.md#forward-a-queue) count in its own \
         `tidegate_queue_*`, and in `tidegate_link_queue_*` and `tidegate_bridge_oldest_age_seconds` of \
         each bridge that forwards it, so do not add those up. `tidegate_bridge_waiting_messages` leaves \
         them out.\n\
         - A label value above {label_max} bytes is cut, and ends with `~` and a hash.\n\
         - The page on problem codes explains [`term`](problem-codes.md#read-the-ledger-from-a-program), and \
         [the `cause` of a bridge's drops](problem-codes.md#drop-causes).\n\n{}\n\
         ## Of a fleet\n\n\
         Served by [`tidegate fleet --metrics`](../fleet.md#watch-all-gateways).\n\n{}",
        common.join(", "),
        table(head, own),
        table(head, fleet),
    );
    hold("metrics.md", "the metrics in src/admin", &text);
}
