//! What each view shows.

use clap::ValueEnum;
use tidegate_admin::Overview;
use tidegate_admin::report::overview::{LinkView, QueueKind, QueueView};
use tidegate_admin::report::refused::Refused;
use tidegate_admin::report::table::step;
use tidegate_admin::request::clients::Client;
use tidegate_admin::request::messages::Topic;
use tidegate_model::refusals::Cause;
use tidegate_model::refusals::text::plain;
use tidegate_model::text::remedy::Remedy;
use tidegate_model::text::table::cut_middle;
use tidegate_model::text::{cause, span};

use super::app::{Subject, TopAction};
use super::screen::{List, Snapshot};
use super::table::{Cell, Column, Row};
use crate::remote::queue::list;
use crate::remote::why::entries;
use crate::text::{counted, wrapped};

/// A list of the screen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum View {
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
const REFUSED: [Column; 5] = [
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

impl View {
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
            Self::Refused => &REFUSED,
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
pub fn rows(snapshot: &Snapshot) -> Vec<Row> {
    let now = snapshot.overview.now;
    match &snapshot.list {
        List::Links => {
            snapshot.overview.links.iter().map(|link| self::link(link, &snapshot.overview)).collect()
        }
        List::Devices(clients) => clients.iter().map(|client| device(client, now)).collect(),
        List::Queues(queues) => queues.iter().map(|one| queue(one, queues)).collect(),
        List::Topics(topics) => topics.iter().flatten().map(topic).collect(),
        List::Refused(refused) => refused.iter().map(|refused| self::refused(refused, now)).collect(),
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

fn device(client: &Client, now: u64) -> Row {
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
        remark: None,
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
        remark: None,
    }
}

fn topic(topic: &Topic) -> Row {
    let cells =
        vec![Cell::text(&topic.topic), Cell::rate(Some(topic.per_s)), Cell::rate(Some(topic.bytes_per_s))];
    Row { subject: topic.topic.clone(), cells, remark: None }
}

/// The best name for a rejected client: its client ID, else its user name, else its address.
fn who(refused: &Refused) -> &str {
    let known =
        [&refused.client, &refused.user].into_iter().map(String::as_str).find(|text| !text.is_empty());
    known.or(refused.address.as_deref()).unwrap_or("unknown")
}

/// The subject of a rejection's row. It includes the cause, because one client may be rejected for several.
fn key(refused: &Refused) -> String {
    format!("{} {}", who(refused), refused.cause)
}

fn refused(refused: &Refused, now: u64) -> Row {
    let is_anonymous = refused.cause == Cause::Nobody.code();
    let cause = if is_anonymous { "anonymous".to_owned() } else { refused.cause.replace('_', " ") };
    Row {
        subject: key(refused),
        cells: vec![
            Cell::text(who(refused)),
            Cell::text(refused.address.as_deref().unwrap_or("-")),
            Cell::text(&cause),
            Cell::count(refused.count),
            ago(Some(now.saturating_sub(refused.last))),
        ],
        remark: None,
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
        remark: link.error.as_deref().map(cause),
    }
}

/// What the details view shows for the row with this `subject`.
pub fn details(snapshot: &Snapshot, subject: &str) -> Subject {
    match &snapshot.list {
        List::Devices(_) => Subject::Client(subject.to_owned()),
        List::Queues(all) => match all.iter().find(|queue| queue.name == subject) {
            Some(queue) if queue.queue_kind() == QueueKind::Session => {
                Subject::Client(queue.label().to_owned())
            }
            Some(queue) if queue.queue_kind() == QueueKind::Shared => Subject::Known(list::details(queue)),
            _ => Subject::Queue(subject.to_owned()),
        },
        List::Topics(_) => {
            let mut word = String::new();
            tidegate_model::refusals::text::word(subject, "FILTER", &mut word);
            let watch = Remedy::new().run("To see its messages", format!("tidegate watch {word}"));
            Subject::Known(snapshot.advice.remedy(&watch, 0))
        }
        List::Refused(all) => {
            let about: Vec<_> = all.iter().filter(|refused| key(refused) == subject).cloned().collect();
            Subject::Known(entries(&about, &snapshot.advice, snapshot.overview.now))
        }
        List::Links => {
            let found = snapshot.overview.links.iter().find(|link| link.name == subject);
            Subject::Known(found.map_or_else(String::new, |link| about_link(link, &snapshot.overview)))
        }
    }
}

fn about_link(link: &LinkView, overview: &Overview) -> String {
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
pub fn action(snapshot: &Snapshot, subject: &str, key: char) -> Option<(TopAction, String)> {
    // Shorten the name, so that the prompt's message count stays in view on a line of 80 columns.
    let shown = cut_middle(&plain(subject, 200), 22);
    match (&snapshot.list, key) {
        (List::Devices(clients), 'd') => {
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
        (List::Links, 'r') => Some((TopAction::Retry(subject.to_owned()), format!("Reconnect {shown} now?"))),
        _ => None,
    }
}
