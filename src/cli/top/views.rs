//! What each view shows.

use clap::ValueEnum;
use tidegate_admin::Overview;
use tidegate_admin::report::overview::{LinkView, QueueKind, QueueView};
use tidegate_admin::report::rejections::RejectionView;
use tidegate_admin::report::table::step;
use tidegate_admin::request::clients::ClientSummary;
use tidegate_admin::request::messages::TopicTraffic;
use tidegate_model::rejections::RejectionCause;
use tidegate_model::rejections::text::plain;
use tidegate_model::text::remedy::Remedy;
use tidegate_model::text::table::cut_middle;
use tidegate_model::text::{cause, span};

use super::app::{DetailsSubject, TopAction};
use super::screen::{GatewaySnapshot, ViewEntries};
use super::table::{Cell, Column, Row};
use crate::remote::queue::list;
use crate::remote::why::entries;
use crate::text::{counted, wrapped};

/// A list of the screen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum TopView {
    /// Who is connected, and who is away.
    #[default]
    Devices,
    /// Queues and their backlogs.
    Queues,
    /// The topics with the most messages.
    Topics,
    /// Who was turned away.
    Refused,
    /// Bridges to central brokers.
    Links,
}

const DEVICES: [Column; 8] = [
    Column::text("CLIENT", 18, 0),
    Column::text("USER", 12, 3),
    Column::text("ADDRESS", 15, 5),
    Column::number("SENDS/S", 7, 1),
    Column::number("B/S", 6, 7),
    Column::number("GETS/S", 6, 6),
    Column::number("QUEUED", 6, 2),
    Column::number("LAST", 11, 4),
];
const QUEUES: [Column; 7] = [
    Column::text("QUEUE", 20, 0),
    Column::text("KIND", 7, 2),
    Column::number("QUEUED", 10, 1),
    Column::number("OLDEST", 11, 3),
    Column::number("IN/S", 6, 5),
    Column::number("OUT/S", 6, 4),
    Column::number("CONSUMERS", 9, 6),
];
const TOPICS: [Column; 3] =
    [Column::text("TOPIC", 20, 0), Column::number("MESSAGES/S", 10, 1), Column::number("B/S", 10, 2)];
const REJECTED: [Column; 5] = [
    Column::text("REJECTED", 20, 0),
    Column::text("FROM", 15, 3),
    Column::text("CAUSE", 18, 1),
    Column::number("TIMES", 7, 4),
    Column::number("LAST", 11, 2),
];
const LINKS: [Column; 4] = [
    Column::text("BRIDGE", 16, 0),
    Column::text("STATE", 9, 1),
    Column::number("FOR", 11, 2),
    Column::number("QUEUED", 11, 3),
];

impl TopView {
    /// All views, in the order of the keys 1 to 5.
    pub const ALL: [Self; 5] = [Self::Devices, Self::Queues, Self::Topics, Self::Refused, Self::Links];

    /// The view's name on its tab.
    pub fn title(self) -> &'static str {
        match self {
            Self::Devices => "Clients",
            Self::Queues => "Queues",
            Self::Topics => "Topics",
            Self::Refused => "Rejected",
            Self::Links => "Bridges",
        }
    }

    pub(crate) fn columns(self) -> &'static [Column] {
        match self {
            Self::Devices => &DEVICES,
            Self::Queues => &QUEUES,
            Self::Topics => &TOPICS,
            Self::Refused => &REJECTED,
            Self::Links => &LINKS,
        }
    }

    /// The indexes of the columns by which the view can be sorted, the default first.
    pub(crate) fn sorts(self) -> &'static [usize] {
        match self {
            Self::Devices => &[3, 6, 7, 0],
            Self::Queues => &[2, 3, 4, 5, 0],
            Self::Topics => &[1, 2, 0],
            Self::Refused => &[4, 3, 0],
            Self::Links => &[0, 3],
        }
    }

    /// The text for an empty list.
    pub fn nothing(self) -> &'static str {
        match self {
            Self::Devices => "No client is connected or has a session.",
            Self::Queues => "There are no queues.",
            Self::Topics => "Nothing was published in the last few seconds.",
            Self::Refused => "No client has been rejected since the gateway started.",
            Self::Links => "No bridge is configured.",
        }
    }
}

/// The lines of a list.
pub fn rows(snapshot: &GatewaySnapshot) -> Vec<Row> {
    let now = snapshot.overview.now;
    match &snapshot.list {
        ViewEntries::Links => {
            snapshot.overview.links.iter().map(|link| self::link(link, &snapshot.overview)).collect()
        }
        ViewEntries::Devices(clients) => clients.iter().map(|client| device(client, now)).collect(),
        ViewEntries::Queues(queues) => queues.iter().map(|one| queue(one, queues)).collect(),
        ViewEntries::Topics(topics) => topics.iter().flatten().map(topic).collect(),
        ViewEntries::Rejected(rejected) => {
            rejected.iter().map(|rejected| self::rejected(rejected, now)).collect()
        }
    }
}

/// A cell with an elapsed time, which sorts the most recent first.
fn ago(millis: Option<u64>) -> Cell {
    let text = millis.map_or_else(|| "-".to_owned(), |millis| span(millis / 1000));
    Cell::number(-millis.map_or(f64::MAX, |millis| millis as f64), text)
}

/// A cell with an age, which sorts the oldest first.
fn age(millis: Option<u64>) -> Cell {
    let text = millis.map_or_else(|| "-".to_owned(), |millis| span(millis / 1000));
    Cell::number(millis.map_or(-1.0, |millis| millis as f64), text)
}

fn device(client: &ClientSummary, now: u64) -> Row {
    let name = match client.protocol.as_deref() {
        Some("STOMP") => {
            format!("{} ({})", client.client, client.stomp_client_id.as_deref().unwrap_or("STOMP"))
        }
        _ => client.client.clone(),
    };
    let from = match (&client.address, client.connected) {
        (_, false) => "offline",
        (Some(address), true) => address,
        (None, true) => "this machine",
    };
    let last = client.last_ms.or_else(|| client.away_since.map(|since| now.saturating_sub(since)));
    let rate = |per_s: f64| Cell::rate(client.connected.then_some(per_s));
    Row {
        subject: client.client.clone(),
        cells: vec![
            Cell::text(&name),
            Cell::text(client.user.as_deref().unwrap_or("-")),
            Cell::text(from),
            rate(client.per_s),
            rate(client.bytes_per_s),
            rate(client.gets_per_s),
            Cell::count(client.queued_with_durable()),
            ago(last),
        ],
        warning: None,
    }
}

fn queue(queue: &QueueView, all: &[QueueView]) -> Row {
    let kind = queue.queue_kind();
    Row {
        subject: queue.name.clone(),
        cells: vec![
            Cell::text(&list::shown_name(queue, all)),
            Cell::text(if kind == QueueKind::DeadLetters { "dead" } else { kind.word() }),
            Cell::count(queue.messages),
            age(queue.oldest_ms),
            Cell::rate(queue.in_per_s),
            Cell::rate(queue.out_per_s),
            Cell::text(&list::consumers(queue)),
        ],
        warning: None,
    }
}

fn topic(topic: &TopicTraffic) -> Row {
    let cells =
        vec![Cell::text(&topic.topic), Cell::rate(Some(topic.per_s)), Cell::rate(Some(topic.bytes_per_s))];
    Row { subject: topic.topic.clone(), cells, warning: None }
}

/// The best name for a rejected client: its client ID, else its user name, else its address.
fn who(rejected: &RejectionView) -> &str {
    let known =
        [&rejected.client, &rejected.user].into_iter().map(String::as_str).find(|text| !text.is_empty());
    known.or(rejected.address.as_deref()).unwrap_or("unknown")
}

/// The subject of a rejection's row. It includes the cause, because one client may be rejected for several.
fn key(rejected: &RejectionView) -> String {
    format!("{} {}", who(rejected), rejected.cause)
}

fn rejected(rejected: &RejectionView, now: u64) -> Row {
    let is_anonymous = rejected.cause == RejectionCause::Nobody.code();
    let cause = if is_anonymous { "anonymous".to_owned() } else { rejected.cause.replace('_', " ") };
    Row {
        subject: key(rejected),
        cells: vec![
            Cell::text(who(rejected)),
            Cell::text(rejected.address.as_deref().unwrap_or("-")),
            Cell::text(&cause),
            Cell::count(rejected.count),
            ago(Some(now.saturating_sub(rejected.last))),
        ],
        warning: None,
    }
}

/// The messages that are queued for one central broker: all of its bridge's, if that has no other.
fn queued_for(link: &LinkView, overview: &Overview) -> u64 {
    let bridge = overview.bridges.iter().find(|bridge| bridge.name == link.name);
    bridge.map_or(link.waiting, |bridge| bridge.queued())
}

fn link(link: &LinkView, overview: &Overview) -> Row {
    Row {
        subject: link.name.clone(),
        cells: vec![
            Cell::text(&link.name),
            Cell::text(link.state_word()),
            age(Some(overview.now.saturating_sub(link.since))),
            Cell::count(queued_for(link, overview)),
        ],
        warning: link.error.as_deref().map(cause),
    }
}

/// What the details view shows for the row with this `subject`.
pub fn details(snapshot: &GatewaySnapshot, subject: &str) -> DetailsSubject {
    match &snapshot.list {
        ViewEntries::Devices(_) => DetailsSubject::Client(subject.to_owned()),
        ViewEntries::Queues(all) => match all.iter().find(|queue| queue.name == subject) {
            Some(queue) if queue.queue_kind() == QueueKind::Session => {
                DetailsSubject::Client(queue.label().to_owned())
            }
            Some(queue) if queue.queue_kind() == QueueKind::Shared => {
                DetailsSubject::Known(list::details(queue))
            }
            _ => DetailsSubject::Queue(subject.to_owned()),
        },
        ViewEntries::Topics(_) => {
            let word = tidegate_model::rejections::text::word(subject, "FILTER");
            let watch = Remedy::new().run("To see its messages", format!("tidegate watch {word}"));
            DetailsSubject::Known(snapshot.advice.remedy(&watch, 0))
        }
        ViewEntries::Rejected(all) => {
            let matching: Vec<_> = all.iter().filter(|rejected| key(rejected) == subject).cloned().collect();
            DetailsSubject::Known(entries(&matching, &snapshot.advice, snapshot.overview.now))
        }
        ViewEntries::Links => {
            let found = snapshot.overview.links.iter().find(|link| link.name == subject);
            DetailsSubject::Known(
                found.map_or_else(String::new, |link| describe_link(link, &snapshot.overview)),
            )
        }
    }
}

fn describe_link(link: &LinkView, overview: &Overview) -> String {
    let name = plain(&link.name, 60);
    let url = plain(&link.url, 200);
    let since = span(overview.now.saturating_sub(link.since) / 1000);
    let mut out = wrapped(&format!("Bridge {name} ({url}) has been {} for {since}.", link.state_word()), 0);
    if let Some(error) = &link.error {
        let stage = link.stage.as_deref().map_or_else(String::new, |stage| format!(" at {}", step(stage)));
        out += &wrapped(&format!("It fails{stage}: {}.", cause(error)), 0);
    }
    if let Some(next) = link.next_try_ms {
        out += &wrapped(
            &format!("Next attempt in {}. Press r in the list to reconnect now.", span(next / 1000)),
            0,
        );
    }
    let queued = counted(queued_for(link, overview), "message is", "messages are");
    out + &wrapped(&format!("{queued} queued for it."), 0)
}

/// The action of the key `d` or `r` on a row, and its confirmation prompt.
pub fn action(snapshot: &GatewaySnapshot, subject: &str, key: char) -> Option<(TopAction, String)> {
    // Shorten the name, so that the prompt's message count stays in view on a line of 80 columns.
    let shown = cut_middle(&plain(subject, 200), 22);
    match (&snapshot.list, key) {
        (ViewEntries::Devices(clients), 'd') => {
            let client = clients.iter().find(|client| client.client == subject)?;
            let lost = counted(client.ends_with_session(), "queued message", "queued messages");
            if client.connected {
                let session = if client.kept { "is kept".to_owned() } else { format!("ends, with {lost}") };
                let question = format!("Disconnect {shown}? Its session {session}.");
                return Some((TopAction::Disconnect(subject.to_owned()), question));
            }
            let question = format!("Delete the session of {shown}, {lost} and later ones?");
            Some((TopAction::End(subject.to_owned()), question))
        }
        (ViewEntries::Links, 'r') => {
            Some((TopAction::Retry(subject.to_owned()), format!("Reconnect {shown} now?")))
        }
        _ => None,
    }
}
