//! The content of a queue, below `/api/v1/`: `GET queues/NAME/messages` lists messages, and
//! `GET queues/NAME/groups` counts them by topic and by the cause that made them dead letters.
//!
//! Both stop reading after [`READ_TIME_MAX`], and say so. Bounds: [`MESSAGES_MAX`], [`GROUPS_MAX`],
//! [`GROUP_TEXT_BYTES_MAX`].

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Result;
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tidegate_model::SharedSort;
use tidegate_model::message::dead_letter::{COUNT, DETAIL, ORIGIN, REASON};
use tidegate_model::rejections::text::plain;
use tidegate_model::status::QueueName;

use super::cursor::QueueCursor;
use super::no_response;
use super::queues::{QueueInPath, call};
use super::queues_page::unknown;
use crate::http::authorize::reject;
use crate::request::conditions::{MessageConditions, MessageFilter};
use crate::request::queues::{PeekedMessage, QueueRequest, QueueResponse};
use crate::request::{RequestError, Requester};

/// The most messages that one response lists.
const MESSAGES_MAX: usize = 100;
/// Messages that are counted at a time.
const PART_MESSAGES: usize = 256;
/// No further part is read after this time.
const READ_TIME_MAX: Duration = Duration::from_secs(2);
/// The most groups in a response.
const GROUPS_MAX: usize = 1000;
/// Bytes of the topics, causes and origins of all groups together.
const GROUP_TEXT_BYTES_MAX: usize = 256 << 10;
/// Bytes of the detail of a group.
const DETAIL_BYTES_MAX: usize = 256;
/// Polls while a page is read from the disk, and the pause between them.
const POLLS_MAX: usize = 40;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The routes that operators may call.
pub(crate) fn router(broker: Requester) -> Router {
    Router::new()
        .route("/api/v1/queues/{name}/messages", get(messages))
        .route("/api/v1/queues/{name}/groups", get(groups))
        .with_state(broker)
}

#[derive(Deserialize)]
struct MessageQuery {
    limit: Option<usize>,
    /// 0, or the `next` of the page before.
    from: Option<u64>,
}

async fn messages(
    State(broker): State<Requester>,
    QueueInPath { meant: name, .. }: QueueInPath,
    Query(query): Query<MessageQuery>,
    Query(conditions): Query<MessageConditions>,
) -> Result<Json<Value>> {
    let limit = query.limit.unwrap_or(MESSAGES_MAX).clamp(1, MESSAGES_MAX);
    if query.from.is_none() && conditions.is_empty() {
        return head(&broker, name, limit).await;
    }
    let filter = conditions.parse().map_err(|error| reject(StatusCode::BAD_REQUEST, "condition", error))?;
    Ok(page(&broker, name, filter, query.from.unwrap_or(0), limit).await?)
}

/// Responds with the first `limit` messages of the queue.
async fn head(broker: &Requester, name: QueueName, limit: usize) -> Result<Json<Value>> {
    for _ in 0..POLLS_MAX {
        let response = call(broker, QueueRequest::Peek(name.clone(), limit), "").await?;
        let QueueResponse::Messages(found, left) = response else {
            return Err(unknown(name.in_lists()).into());
        };
        if !found.is_empty() || left == 0 {
            let found: Vec<Value> = found.iter().map(message).collect();
            return Ok(Json(json!({ "api": 1, "messages": found, "waiting": left })));
        }
        // Wait and poll again: the broker is still reading the first page from the disk.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(no_response("reading the messages from disk timed out: try again").into())
}

/// The matching messages from a position on. A page may be short although it has a `next`.
async fn page(
    broker: &Requester,
    name: QueueName,
    filter: MessageFilter,
    from: u64,
    limit: usize,
) -> Result<Json<Value>, RequestError> {
    let mut cursor = QueueCursor::new(name.clone(), filter, false, from);
    let began = Instant::now();
    let mut found = Vec::new();
    let next = loop {
        let part = cursor.read(broker, limit - found.len()).await?;
        found.extend(part.messages.iter().map(message));
        if part.next.is_none() || found.len() >= limit || began.elapsed() > READ_TIME_MAX {
            break part.next;
        }
    };
    let waiting = match call(broker, QueueRequest::Peek(name, 0), "").await? {
        QueueResponse::Messages(_, waiting) => waiting,
        _ => 0,
    };
    Ok(Json(json!({ "api": 1, "messages": found, "waiting": waiting, "next": next })))
}

fn property<'a>(message: &'a PeekedMessage, name: &str) -> Option<&'a str> {
    message.properties.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
}

fn message(one: &PeekedMessage) -> Value {
    let own: Vec<_> = one.properties.iter().filter(|(name, _)| !name.starts_with("dead-letter-")).collect();
    json!({
        "topic": one.topic,
        "at": one.published,
        "time_unknown": one.time_unknown,
        "bytes": one.payload_bytes,
        "text": one.text,
        "properties": own,
        "origin": property(one, ORIGIN),
        "reason": property(one, REASON),
        "detail": property(one, DETAIL),
        "count": property(one, COUNT).and_then(|count| count.parse::<u64>().ok()),
    })
}

async fn groups(
    State(broker): State<Requester>,
    QueueInPath { meant: name, .. }: QueueInPath,
) -> Result<Json<GroupsEnvelope>, RequestError> {
    let mut cursor = QueueCursor::new(name, MessageFilter::default(), false, 0);
    let began = Instant::now();
    let mut groups = Groups::default();
    let complete = loop {
        let part = cursor.read(&broker, PART_MESSAGES).await?;
        for message in &part.messages {
            groups.add(message);
        }
        if part.next.is_none() || began.elapsed() > READ_TIME_MAX {
            break part.next.is_none() && cursor.missing.is_none();
        }
    };
    let counted = groups.counted;
    let others = groups.others;
    Ok(Json(GroupsEnvelope { api: 1, groups: groups.largest_first(), counted, others, complete }))
}

/// The response of `GET /api/v1/queues/NAME/groups`.
#[derive(Debug, Serialize)]
struct GroupsEnvelope {
    /// Version of the interface: 1.
    api: u32,
    /// The groups, the one with the most messages first.
    groups: Vec<Group>,
    /// Messages that were read.
    counted: u64,
    /// Messages that were read but are in none of `groups`, because there are too many groups.
    others: u64,
    /// Whether the whole queue was read.
    complete: bool,
}

/// What the messages of a group share. `reason` and `origin` are those of a dead letter.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct GroupKey {
    topic: String,
    reason: Option<String>,
    origin: Option<String>,
}

#[derive(Debug, Default, Serialize)]
struct GroupTotals {
    messages: u64,
    /// Total size of the group's payloads.
    bytes: u64,
    /// When the group's oldest message was published, in milliseconds since 1970.
    first: u64,
    /// When the group's newest message was published, in milliseconds since 1970.
    last: u64,
    /// The central broker's reason for rejecting the group's last message.
    detail: Option<Box<str>>,
}

#[derive(Debug, Serialize)]
struct Group {
    #[serde(flatten)]
    key: GroupKey,
    #[serde(flatten)]
    totals: GroupTotals,
}

#[derive(Debug, Default)]
struct Groups {
    known: BTreeMap<GroupKey, GroupTotals>,
    text_bytes: usize,
    counted: u64,
    /// Messages whose group found no room.
    others: u64,
}

impl Groups {
    fn add(&mut self, message: &PeekedMessage) {
        self.counted += 1;
        let reason = property(message, REASON);
        let origin = property(message, ORIGIN);
        let bytes = message.topic.len() + reason.map_or(0, str::len) + origin.map_or(0, str::len);
        let reason = reason.map(str::to_owned);
        let origin = origin.map(str::to_owned);
        let key = GroupKey { topic: message.topic.clone(), reason, origin };
        if !self.known.contains_key(&key) {
            if self.known.len() == GROUPS_MAX || self.text_bytes + bytes > GROUP_TEXT_BYTES_MAX {
                self.others += 1;
                return;
            }
            self.text_bytes += bytes;
        }
        let totals =
            self.known.entry(key).or_insert(GroupTotals { first: u64::MAX, ..GroupTotals::default() });
        totals.messages += 1;
        totals.bytes += message.payload_bytes;
        totals.first = totals.first.min(message.published);
        totals.last = totals.last.max(message.published);
        totals.detail = property(message, DETAIL).map(|detail| plain(detail, DETAIL_BYTES_MAX));
    }

    fn largest_first(self) -> Vec<Group> {
        let mut groups: Vec<Group> =
            self.known.into_iter().map(|(key, totals)| Group { key, totals }).collect();
        groups.shared_sort_by_key(|group| std::cmp::Reverse(group.totals.messages));
        groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn letter(topic: &str, properties: &[(&str, &str)], published: u64) -> PeekedMessage {
        let properties = properties.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        PeekedMessage {
            topic: topic.into(),
            properties,
            published,
            payload_bytes: 10,
            ..PeekedMessage::default()
        }
    }

    #[test]
    fn a_dead_letter_says_where_it_came_from_and_why() {
        let properties = [(ORIGIN, "orders"), (COUNT, "5"), ("article", "K-220")];
        let shown = message(&letter("factory/orders", &properties, 0));
        assert_eq!((&shown["origin"], &shown["count"]), (&"orders".into(), &5.into()));
        assert_eq!(shown["properties"], json!([["article", "K-220"]]));
    }

    #[test]
    fn dead_letters_are_grouped_by_topic_and_cause_and_the_largest_group_comes_first() {
        let mut groups = Groups::default();
        for (topic, reason, at) in
            [("a", "expired", 1), ("b", "poison", 7), ("a", "poison", 2), ("b", "poison", 3)]
        {
            groups.add(&letter(topic, &[(REASON, reason), (DETAIL, "not authorized")], at));
        }
        let groups = json!(groups.largest_first());
        let expected = json!({ "topic": "b", "reason": "poison", "origin": null, "messages": 2, "bytes": 20,
                               "first": 3, "last": 7, "detail": "not authorized" });
        assert_eq!((&groups[0], groups.as_array().unwrap().len()), (&expected, 3));
    }

    #[test]
    fn groups_are_bounded_in_number_and_bytes_and_the_rest_is_counted() {
        for (padding, expected) in [(4, GROUPS_MAX), (1024, 256)] {
            let mut groups = Groups::default();
            for n in 0..1500 {
                groups.add(&letter(&format!("{n:padding$}"), &[], 0));
            }
            assert_eq!(
                (groups.known.len(), groups.others, groups.counted),
                (expected, 1500 - expected as u64, 1500)
            );
        }
    }
}
