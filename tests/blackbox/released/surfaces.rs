//! What people and programs see of a program, one thing a line: commands, flags, configuration keys with
//! their defaults, paths and fields of the admin interface, metrics, topics below `$SYS/`.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use serde_json::Value;

use crate::harness::{Gateway, Login, PATIENCE, SHORT, Version};
use crate::released::{commands, data, keys, newest_release};

/// Every path with its method.
const ROUTES: [&str; 19] = [
    "GET /health",
    "GET /health/live",
    "GET /health/ready",
    "GET /metrics",
    "GET /status",
    "GET /queues",
    "GET /queues/peek",
    "POST /queues/matching/purge",
    "POST /queues/delete",
    "POST /queues/matching/move",
    "GET /transactions",
    "POST /transactions/commit",
    "POST /transactions/rollback",
    "GET /store/stats",
    "GET /store/job",
    "POST /store/verify",
    "POST /store/compact",
    "POST /store/backup",
    "POST /reload",
];

/// The paths whose responses are recorded field by field, beside `/status`.
const DOCUMENTS: [&str; 14] = [
    "/health",
    "/queues",
    "/store/stats",
    "/transactions",
    "/api/v1/acl/explain?user=u&client=c&action=write&topic=t",
    "/api/v1/clients",
    "/api/v1/clients/reader",
    "/api/v1/log",
    "/api/v1/overview",
    "/api/v1/queues",
    "/api/v1/queues/orders",
    "/api/v1/queues/orders/messages",
    "/api/v1/refused",
    "/api/v1/retained?filter=%23",
];

/// How the recorded lines begin that are gone or different on purpose, and why. What can break a script has its
/// upgrade step in the changelog. The list is emptied when the next release is recorded.
const INTENDED_BREAKS: &[(&str, &str)] = &[];

/// All of it.
pub struct Surface(BTreeSet<String>);

impl Surface {
    /// What a running gateway offers, and its program.
    pub fn of(gateway: &Gateway) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut lines: BTreeSet<String> = commands::of("", folder.path()).into_iter().collect();
        lines.extend(keys::all(folder.path()));
        lines.extend(sys_topics(gateway));
        lines.extend(Self::figures_of(gateway).0);
        lines.extend(
            ROUTES.iter().filter(|route| is_there(gateway, route)).map(|route| format!("route {route}")),
        );
        lines.extend(api_routes(gateway));
        for path in DOCUMENTS {
            fields(&format!("{}:", path.split('?').next().unwrap()), &document(gateway, path), &mut lines);
        }
        Self(lines)
    }

    /// Its metrics and the fields of its status alone.
    pub fn figures_of(gateway: &Gateway) -> Self {
        let mut lines = metrics(&gateway.get("/metrics").1).into_iter().collect();
        fields("", &gateway.status(), &mut lines);
        Self(lines)
    }
}

impl fmt::Display for Surface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}

/// All that the newest release has recorded in `file` is offered `today`, but for the intended breaks.
pub fn assert_offered(file: &str, today: &Surface) {
    let file = data(newest_release()).join(file);
    let mut missing = missing(&std::fs::read_to_string(&file).unwrap(), &today.to_string());
    missing.retain(|line| !INTENDED_BREAKS.iter().any(|(start, _)| line.starts_with(start)));
    assert!(
        missing.is_empty(),
        "{} has this, and it is gone or different:\n{}",
        file.display(),
        missing.join("\n")
    );
}

#[test]
fn each_intended_break_is_one_of_the_newest_release() {
    let recorded = std::fs::read_to_string(data(newest_release()).join("surfaces.txt")).unwrap();
    for (start, _) in INTENDED_BREAKS {
        assert!(recorded.lines().any(|line| line.starts_with(start)), "remove {start:?} from the list");
    }
}

/// What was promised and is not there.
fn missing(promised: &str, today: &str) -> Vec<String> {
    let today: BTreeSet<&str> = today.lines().collect();
    // What may be unknown (a time, say) may be so today. The lists of the HTTP API depend on the moment.
    let is_unknown = |line: &str| {
        let field = line.strip_prefix("field ").and_then(|rest| rest.split(' ').next());
        let is_null = |field: &str| today.contains(format!("field {field} null").as_str());
        let is_in_null = |field: &str| field.match_indices(['.', '[']).any(|(at, _)| is_null(&field[..at]));
        field.is_some_and(|field| is_null(field) || (field.starts_with('/') && is_in_null(field)))
    };
    let is_gone = |line: &&str| !today.contains(line) && !is_unknown(line) && !line.ends_with(" null");
    promised.lines().filter(is_gone).map(str::to_owned).collect()
}

/// Whether there is something: a request without its parameters is refused otherwise than a path that does
/// not exist.
fn is_there(gateway: &Gateway, route: &str) -> bool {
    let mut stream = UnixStream::connect(gateway.folder().join("data/admin.sock")).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    write!(stream, "{route} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        .unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    !matches!(text.split(' ').nth(1), Some("404" | "405") | None)
}

fn document(gateway: &Gateway, path: &str) -> Value {
    let (code, body) = gateway.get(path);
    assert_eq!(code, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap_or_else(|error| panic!("{path}: {error} in {body}"))
}

/// The lines `route` of what `GET /api` lists: method and path, without parameters and description.
fn api_routes(gateway: &Gateway) -> Vec<String> {
    let listed = document(gateway, "/api");
    let route = |entry: &Value| {
        let (method, rest) = entry.as_str().unwrap().split_once(' ').unwrap();
        format!("route {method} /api/v1/{}", rest.split([':', '?', ' ']).next().unwrap())
    };
    listed["routes"].as_array().unwrap().iter().map(route).collect()
}

/// The lines `metric`: name, type and names of the labels.
fn metrics(text: &str) -> Vec<String> {
    let mut kind = "";
    let mut lines = vec![];
    for line in text.lines() {
        if let Some(found) = line.strip_prefix("# TYPE ") {
            kind = found.split(' ').nth(1).unwrap_or_default();
        } else if !line.starts_with('#') {
            let (name, rest) = line.split_once(['{', ' ']).unwrap_or((line, ""));
            let labels = rest.split_once('}').map_or("", |(labels, _)| labels);
            let labels: Vec<&str> =
                labels.split("\",").filter_map(|pair| pair.split_once('=')).map(|(name, _)| name).collect();
            lines.push(format!("metric {name} {kind} [{}]", labels.join(" ")));
        }
    }
    lines
}

/// The lines `field`: place and type of each value of the status.
fn fields(at: &str, value: &Value, lines: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Object(map) => {
            return map.iter().for_each(|(key, value)| fields(&format!("{at}.{key}"), value, lines));
        }
        Value::Array(list) if list.is_empty() && at.starts_with('/') => "null",
        Value::Array(list) => return list.iter().for_each(|value| fields(&format!("{at}[]"), value, lines)),
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
    };
    lines.insert(format!("field {} {kind}", at.trim_start_matches('.')));
}

/// The lines `topic`.
fn sys_topics(gateway: &Gateway) -> BTreeSet<String> {
    let mut client = Login::fresh(Version::V311, "dashboard").open(gateway.address()).unwrap();
    client.subscribe("$SYS/#", 0).unwrap();
    let mut found = BTreeSet::new();
    // Retained states come first. The figures follow in one turn, so they are all in front of the PINGRESP.
    while !found.contains("topic $SYS/broker/uptime") {
        found.insert(format!("topic {}", client.message().unwrap().topic));
    }
    client.ping().unwrap();
    while let Some(message) = client.message_within(SHORT).unwrap() {
        found.insert(format!("topic {}", message.topic));
    }
    found
}
