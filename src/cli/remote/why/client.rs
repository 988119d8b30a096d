//! One client: its state, its backlog, and what it publishes, subscribes to and may do.

use tidegate_admin::report::table::bytes;
use tidegate_admin::request::clients::{
    ClientDetails, ClientSummary, ConnectionRecord, OpenTransaction, PublishedTopic, Subscription,
};
use tidegate_model::rejections::text::grouped;
use tidegate_model::status::QueueKind;
use tidegate_model::text::{duration, instant, messages};

use super::{expired, shown};
use crate::remote::clients::label;
use crate::text::{counted, wrapped};

/// The most topics, filters or rules that are shown.
const LINES_MAX: usize = 12;
/// The width of the longest label.
const LABEL_COLUMNS: usize = 11;

/// The paragraph about the client `name`. `None`: no client has this ID.
pub(super) fn describe(name: &str, known: &ClientDetails, now: u64) -> Option<String> {
    let is_bridge = known.client.as_ref().is_some_and(|client| client.link);
    let is_known = is_client(known) || !known.topics.is_empty();
    if is_bridge || !is_known {
        return None;
    }

    let full_name =
        known.client.as_ref().map(|client| label(&client.client, client.stomp_client_id.as_deref()));
    let mut out = state(&shown(full_name.as_deref().unwrap_or(name)), known, now);
    out += &rows("publishes", known.topics.iter().map(|sent| published(sent, now)));
    out += &rows("subscribes", known.subscriptions.iter().map(subscription));
    out += &rows("transaction", known.transactions.iter().map(transaction));
    // Show the ACL only for a client that has logged in: otherwise it is not known which rules apply.
    if is_client(known) {
        out += &rules(known);
    }
    out += &rows("connections", known.connections.iter().map(|one| connection(one, now)));
    Some(out)
}

/// Whether the queried name is a client ID with a session or a recent connection.
pub(super) fn is_client(known: &ClientDetails) -> bool {
    known.client.is_some() || !known.connections.is_empty()
}

/// Whether the client is connected, or else why not, and what is queued for it.
fn state(name: &str, known: &ClientDetails, now: u64) -> String {
    let last = known.connections.first();
    let presence = match (&known.client, last.and_then(|last| last.disconnected)) {
        (Some(client), _) if client.connected => connected(name, client, known, now),
        (Some(client), _) => offline(name, client, now),
        (None, Some(at)) => format!("{name} has been offline for {}.", duration(now.saturating_sub(at))),
        (None, None) => format!("{name} has no session."),
    };
    let ending = last.and_then(|last| ending(last, known.user.as_deref()));
    let lines =
        [Some(presence), ending, known.client.as_ref().and_then(wait), known.client.as_ref().map(backlog)];
    lines.iter().flatten().map(|line| wrapped(line, 0)).collect()
}

fn connected(name: &str, client: &ClientSummary, known: &ClientDetails, now: u64) -> String {
    let from = client.address.as_deref().unwrap_or("this machine");
    let user = as_user(client.user.as_deref());
    let protocol = client.protocol.as_deref().unwrap_or("an unknown protocol");
    let version = client.protocol_version.as_ref().map(|version| format!(" {version}")).unwrap_or_default();
    let tls = if client.tls == Some(true) { " with TLS" } else { "" };

    // Take the latest publish or connect time, since the time of the last packet is exact only to the second.
    let exact = known.topics.iter().map(|sent| sent.last).chain(client.connected_since).max();
    let silence = client.last_ms.map(|millis| millis.min(now.saturating_sub(exact.unwrap_or(0))));
    let heard = silence.map(|millis| format!(" Its last packet came {} ago.", duration(millis)));
    format!(
        "{name} is connected from {from}{user}, over {protocol}{version}{tls}.{}",
        heard.unwrap_or_default()
    )
}

/// Why the gateway does not read from the client.
fn wait(client: &ClientSummary) -> Option<String> {
    let reason = match client.waits_for.as_deref()? {
        "room" => "its last message waits for room in a full queue, or on the disk",
        "consumer" => "its last message waits for a consumer to catch up",
        "store" => "it waits for the disk to catch up",
        "read_buffers" => {
            "its next message is large, and waits for memory. Other large messages fill \
             limits.read_buffers_max while they arrive, or while they wait for room in a queue"
        }
        _ => return None,
    };
    Some(format!("The gateway does not read from it now: {reason}."))
}

fn offline(name: &str, client: &ClientSummary, now: u64) -> String {
    let since = client.away_since.map(|since| format!(" for {}", duration(now.saturating_sub(since))));
    let kept = match client.kept_s {
        Some(seconds) => format!("kept for {} after it disconnects", duration(seconds * 1000)),
        None => "kept until it is deleted".to_owned(),
    };
    format!("{name} has been offline{}. Its session is {kept}.", since.unwrap_or_default())
}

/// How the last connection ended; `None`: it is open.
fn ending(last: &ConnectionRecord, user: Option<&str>) -> Option<String> {
    let why = last.text.as_ref()?;
    let from = last.address.as_deref().unwrap_or("this machine");
    let advice = if last.is_lost() { " Check its power and network." } else { "" };
    Some(format!("It was last connected from {from}{}: {why}.{advice}", as_user(user)))
}

fn as_user(user: Option<&str>) -> String {
    user.map_or_else(String::new, |user| format!(" as user {}", shown(user)))
}

/// What is queued for the client, and what it has in flight, which may include jobs from other queues.
fn backlog(client: &ClientSummary) -> String {
    let mut sentences = Vec::new();
    if client.queued() > 0 {
        let queued = counted(client.queued(), "message is", "messages are");
        let size = bytes(client.queued_bytes());
        let oldest = client.oldest_ms.map(|age| format!(", the oldest for {}", duration(age)));
        sentences.push(format!("{queued} queued for it ({size}){}.", oldest.unwrap_or_default()));
    }
    if let Some(shared) = client.backlog.map(|backlog| backlog.shared).filter(|shared| *shared > 0) {
        let queued = counted(shared, "message is", "messages are");
        sentences.push(format!("{queued} queued in its shared subscriptions."));
    }
    if let Some(durable @ 1..) = client.backlog.map(|backlog| backlog.durable) {
        let queued = counted(durable, "message is", "messages are");
        sentences.push(format!("{queued} queued in its durable subscriptions."));
    }
    if client.under_way > 0 {
        let in_flight = messages(client.under_way);
        sentences.push(match client.connected {
            true => format!("It holds {in_flight} in flight: sent to it, and not yet acknowledged."),
            false => format!("It has left {in_flight} unacknowledged."),
        });
    }

    if sentences.is_empty() {
        sentences.push("No message is queued in its session.".to_owned());
    }
    sentences.extend(client.backlog.and_then(|backlog| expired(backlog.expired)));
    sentences.join(" ")
}

fn subscription(one: &Subscription) -> String {
    let Subscription { filter, qos, queue } = one;
    let Some(queue) = queue else { return format!("{filter} (QoS {qos})") };
    let source = match queue.kind {
        QueueKind::Session => format!("durable, {}", QueueKind::parse(&queue.name).1),
        QueueKind::Shared => format!("QoS {qos}"),
        kind => kind.name().to_owned(),
    };
    match queue.in_flight {
        0 => format!("{filter} ({source})"),
        in_flight => format!("{filter} ({source}), {} in flight", grouped(in_flight)),
    }
}

fn transaction(open: &OpenTransaction) -> String {
    format!("open: publishes {}, acknowledges or rejects {}", messages(open.publishes), grouped(open.settles))
}

/// The count is a lower bound, because the messages of a fast client are only sampled.
fn published(sent: &PublishedTopic, now: u64) -> String {
    let ago = duration(now.saturating_sub(sent.last));
    format!("{}, last {ago} ago (at least {})", sent.topic, messages(sent.count))
}

fn rules(known: &ClientDetails) -> String {
    let Some(rules) = &known.rules else {
        return row("ACL", "none: it may use every topic");
    };
    let default = if known.allowed_by_default { "allowed" } else { "denied" };
    if rules.is_empty() {
        return row("ACL", &format!("no rule applies to it: everything is {default}"));
    }
    let otherwise = format!("the first match decides; everything else is {default}");
    rows("ACL", rules.iter().cloned()) + &row("", &otherwise)
}

fn connection(one: &ConnectionRecord, now: u64) -> String {
    let since = instant(one.connected);
    let from = one.address.as_deref().unwrap_or("this machine");
    let length = duration(one.disconnected.unwrap_or(now).saturating_sub(one.connected));
    format!("{since} from {from}, for {length}: {}", one.text.as_deref().unwrap_or("still open"))
}

/// A row for each of the first [`LINES_MAX`] texts, then the number of the others. The first has the label.
fn rows(mut label: &str, texts: impl ExactSizeIterator<Item = String>) -> String {
    let more = texts.len().saturating_sub(LINES_MAX);
    let mut out = String::new();
    for text in texts.take(LINES_MAX) {
        out += &row(std::mem::take(&mut label), &text);
    }
    if more > 0 {
        out += &row("", &format!("and {more} more"));
    }
    out
}

fn row(label: &str, text: &str) -> String {
    format!("  {label:LABEL_COLUMNS$}  {}\n", shown(text))
}
