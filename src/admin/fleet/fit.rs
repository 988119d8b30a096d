//! Truncates the response to a remote request to its size limit. Pure.
//!
//! A site with persistent problems has the longest lists, just when it is queried. So lists lose their least
//! important entries until the response fits, and the field `omitted` counts them by the path of their list. The
//! JSON keeps its form, so that it is read like a whole response.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value, json};
use tidegate_model::SharedSort;
use tidegate_model::rejections::text::plain;

use crate::request::queues::QueueLine;

/// The entries that a response lacks, by the path of their list, such as `health.problems`.
pub type OmittedCounts = BTreeMap<String, u64>;

/// The field of a response with its [`OmittedCounts`].
const OMITTED: &str = "omitted";
/// The room that is kept for that field.
const OMITTED_BYTES_MAX: usize = 1 << 10;
/// A larger entry is cut itself, so that one with a very long topic does not displace all others.
const ENTRY_BYTES_MAX: usize = 8 << 10;
/// A smaller value stays whole. It may be a code, or a list of fixed length.
const CUT_BYTES_MIN: usize = 256;

/// The type of a response, as far as it decides how that is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseKind {
    /// A list of [`QueueLine`], sorted by name.
    QueueLines,
    /// The first messages of a queue.
    Peek,
    ClientPage,
    QueuePage,
    Other,
}

impl ResponseKind {
    /// The kind of response that `route` returns.
    pub(crate) fn of(route: &str) -> Self {
        match route {
            "/queues" => Self::QueueLines,
            "/queues/peek" => Self::Peek,
            "/api/v1/clients" => Self::ClientPage,
            "/api/v1/queues" => Self::QueuePage,
            _ => Self::Other,
        }
    }

    /// The JSON pointer of the list, if the response allows no further field. The first entry of that list then
    /// has the field [`OMITTED`].
    fn bare_list(self) -> Option<&'static str> {
        match self {
            Self::QueueLines => Some("/queues"),
            Self::Peek => Some("/messages/0"),
            Self::ClientPage | Self::QueuePage | Self::Other => None,
        }
    }

    /// The list of a page, and the field of an entry that serves as the cursor `next`.
    fn page(self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::ClientPage => Some(("clients", "client")),
            Self::QueuePage => Some(("queues", "name")),
            Self::QueueLines | Self::Peek | Self::Other => None,
        }
    }
}

/// Truncates the response `body` to at most `bytes_max`.
pub(crate) fn fit(kind: ResponseKind, body: String, bytes_max: usize) -> String {
    if body.len() <= bytes_max {
        return body;
    }
    let Ok(mut response @ Value::Object(_)) = serde_json::from_str(&body) else {
        return plain(&body, bytes_max).into();
    };
    let room = bytes_max - OMITTED_BYTES_MAX;
    let mut omitted = OmittedCounts::new();

    if let Some(pointer) = kind.bare_list()
        && let Some(list) = response.pointer_mut(pointer)
    {
        cut(kind, list, pointer.split('/').nth(1).unwrap_or_default(), room, &mut omitted);
        if let Some(Value::Object(first)) = list.get_mut(0) {
            first.insert(OMITTED.to_owned(), json!(omitted));
        }
        return response.to_string();
    }

    // Drop an overview's history as a whole: its lists must have equal lengths, and only the web UI shows them.
    if let Some(history) = response.as_object_mut().and_then(|fields| fields.remove("history")) {
        omitted.insert("history".to_owned(), history["up"].as_array().map_or(0, Vec::len) as u64);
    }
    let page = kind.page();
    let cursor_bytes_max = if page.is_some() { ENTRY_BYTES_MAX } else { 0 };
    cut(kind, &mut response, "", room - cursor_bytes_max, &mut omitted);

    if let Some((list, cursor)) = page
        && omitted.contains_key(list)
        && let Some(last) = response[list].as_array().and_then(|entries| entries.last())
    {
        response["next"] = last[cursor].clone();
    }
    if let (Some(missed), Some(lines)) = (response["missed"].as_u64(), omitted.get("lines")) {
        response["missed"] = json!(missed + lines);
    }
    response[OMITTED] = json!(omitted);
    response.to_string()
}

/// What the response `body` lacks. Empty if it is whole.
pub fn omitted(body: &str) -> OmittedCounts {
    let response: Value = serde_json::from_str(body).unwrap_or_default();
    let bare = [ResponseKind::QueueLines, ResponseKind::Peek];
    let first_entries = bare.iter().filter_map(|kind| response.pointer(kind.bare_list()?)?.get(0));
    let found = first_entries.chain([&response]).find_map(|object| object.get(OMITTED));
    found.and_then(|counts| serde_json::from_value(counts.clone()).ok()).unwrap_or_default()
}

/// Cuts `value`, which is at `path` in the response, to `room` bytes.
fn cut(kind: ResponseKind, value: &mut Value, path: &str, room: usize, omitted: &mut OmittedCounts) {
    if bytes(value) <= room.max(CUT_BYTES_MIN) {
        return;
    }
    match value {
        Value::Object(fields) => cut_fields(kind, fields, path, room, omitted),
        Value::Array(entries) => cut_list(kind, entries, path, room, omitted),
        // Cut the string to half of the room: JSON escapes can double its length.
        Value::String(text) => *text = plain(text, room.saturating_sub(r#""""#.len()) / 2).into(),
        _ => {}
    }
}

/// The small fields stay whole, and the large ones share the rest of the room equally.
fn cut_fields(
    kind: ResponseKind,
    fields: &mut Map<String, Value>,
    path: &str,
    room: usize,
    omitted: &mut OmittedCounts,
) {
    let name_bytes: usize = fields.keys().map(|name| name.len() + r#""":,"#.len()).sum();
    let mut room = room.saturating_sub(name_bytes + "{}".len());
    let mut by_size: Vec<_> = fields.iter_mut().map(|(name, value)| (bytes(value), name, value)).collect();
    by_size.shared_sort_by_key(|(size, ..)| Reverse(*size));

    while let Some((_, name, value)) = by_size.pop() {
        let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        cut(kind, value, &path, room / (by_size.len() + 1), omitted);
        room = room.saturating_sub(bytes(value));
    }
}

/// Keeps the most important entries that fit, in their order.
fn cut_list(
    kind: ResponseKind,
    entries: &mut Vec<Value>,
    path: &str,
    room: usize,
    omitted: &mut OmittedCounts,
) {
    let mut order: Vec<usize> = (0..entries.len()).collect();
    order.shared_sort_by_key(|at| (Reverse(importance(kind, path, &entries[*at])), *at));

    let mut is_kept = vec![false; entries.len()];
    let mut used = "[]".len();
    for at in order {
        let mut within = OmittedCounts::new();
        // Never cut a nested list: it is a pair, such as a user property.
        if !entries[at].is_array() {
            cut(kind, &mut entries[at], path, ENTRY_BYTES_MAX, &mut within);
        }
        used += bytes(&entries[at]) + ",".len();
        if used > room {
            break;
        }
        is_kept[at] = true;
        for (path, count) in within {
            *omitted.entry(path).or_default() += count;
        }
    }

    let mut kept_flags = is_kept.iter();
    entries.retain(|_| kept_flags.next() == Some(&true));
    if entries.len() < is_kept.len() {
        omitted.insert(path.to_owned(), (is_kept.len() - entries.len()) as u64);
    }
}

/// How much an `entry` of the list at `path` matters. Among equals the earlier one stays: most lists have the
/// largest, the worst or the latest first.
fn importance(kind: ResponseKind, path: &str, entry: &Value) -> u64 {
    if kind == ResponseKind::QueueLines {
        let line = QueueLine::deserialize(entry).unwrap_or_default();
        return if line.of_bridge().is_some() { u64::MAX } else { line.messages };
    }
    match path {
        "lines" => entry["number"].as_u64().unwrap_or(0),
        "refused" | "client.refused" => entry["ended"].is_null().into(),
        "links" => (entry["state"] != "connected" && entry["connected_since"].is_null()).into(),
        _ => 0,
    }
}

fn bytes(value: &Value) -> usize {
    value.to_string().len()
}

#[cfg(test)]
mod tests {
    use tidegate_model::status::QueueKind;

    use super::*;
    use crate::Overview;
    use crate::report::overview::{ChartHistory, LinkView, Problem};
    use crate::request::queues::{PeekedMessage, QueueResponse};
    use crate::routes::log::{LogLine, LogResponse};

    const BYTES_MAX: usize = 64 << 10;

    /// The response as its requester reads it.
    fn fitted<T: serde::Serialize + serde::de::DeserializeOwned>(
        route: &str,
        response: &T,
    ) -> (T, OmittedCounts) {
        let body = fit(ResponseKind::of(route), serde_json::to_string(response).unwrap(), BYTES_MAX);
        assert!(body.len() <= BYTES_MAX, "{} bytes", body.len());
        (serde_json::from_str(&body).unwrap(), omitted(&body))
    }

    #[test]
    fn a_log_loses_its_oldest_lines() {
        let lines = (1..=500).map(|number| LogLine { number, text: "\"".repeat(150), ..LogLine::default() });
        let (log, omitted) = fitted(
            "/api/v1/log",
            &LogResponse { lines: lines.collect(), missed: 3, ..LogResponse::default() },
        );
        assert!(log.lines.iter().map(|line| line.number).eq(omitted["lines"] + 1..=500));
        assert_eq!(log.missed, omitted["lines"] + 3);
        assert!(log.lines.len() > 150);
    }

    #[test]
    fn a_list_by_name_keeps_the_bridges_and_the_longest_queues() {
        let queue = |name: String, messages| QueueLine {
            kind: QueueKind::parse(&name).0,
            name,
            messages,
            ..QueueLine::default()
        };
        let mut all = vec![queue("$bridge/dc".into(), 0)];
        all.extend((1..=1000).map(|n| queue(n.to_string(), n)));

        let (kept, omitted) = fitted("/queues", &QueueResponse::Queues(all.clone()));
        all.drain(1..=omitted["queues"] as usize);
        assert_eq!(kept, QueueResponse::Queues(all));
    }

    #[test]
    fn the_next_page_begins_with_the_first_entry_that_was_cut() {
        let queues: Vec<_> =
            (0..1000).map(|n| json!({ "name": format!("{n:0100}"), "messages": n })).collect();
        let (page, omitted) = fitted("/api/v1/queues", &json!({ "queues": queues, "next": null }));
        let kept = 1000 - omitted["queues"] as usize;
        assert_eq!(page["queues"], json!(queues[..kept]));
        assert_eq!(page["next"], queues[kept - 1]["name"]);
    }

    #[test]
    fn a_message_that_is_larger_than_an_answer_hides_no_other() {
        let properties = vec![("k".to_owned(), "\u{1}".repeat(100)); 200];
        let huge = PeekedMessage { topic: "\"".repeat(65_535), properties, ..PeekedMessage::default() };
        let (response, omitted) =
            fitted("/queues/peek", &QueueResponse::Messages(vec![huge, PeekedMessage::default()], 7));

        let QueueResponse::Messages(shown, 7) = response else { panic!("{response:?}") };
        assert!(shown.len() == 2 && shown[0].topic.ends_with('…'));
        assert_eq!(shown[0].properties.len() as u64 + omitted["messages.properties"], 200);
    }

    #[test]
    fn an_overview_keeps_its_problems_and_its_offline_bridges() {
        let link = |state: &str| LinkView { state: state.into(), ..LinkView::default() };
        let links = [vec![link("connected"); 1000], vec![link("away")]].concat();
        let mut whole = Overview { links, history: Some(ChartHistory::default()), ..Overview::default() };
        whole.health.problems = vec![Problem { hint: "x".repeat(1000), ..Problem::default() }; 20];

        let (overview, _) = fitted("/api/v1/overview", &whole);
        assert_eq!(overview.health, whole.health);
        assert!(overview.links.last().unwrap().is_offline());
    }
}
