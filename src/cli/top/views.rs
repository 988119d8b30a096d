//! What each view shows.

use clap::ValueEnum;
use tidegate_admin::report::overview::{LinkView, QueueView};
use tidegate_admin::report::refused::Refused;
use tidegate_admin::report::table::step;
use tidegate_admin::request::clients::Client;
use tidegate_admin::request::messages::Topic;
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::refusals::text::plain;
use tidegate_model::text::table::cut_middle;
use tidegate_model::text::{cause, span};

use super::app::{Subject, TopAction};
use super::screen::{List, Snapshot};
use super::table::{Cell, Column, Row};
use crate::remote::status::state_of;
use crate::remote::why::entry;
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
    #[value(alias = "rejected")]
    Refused,
    /// Bridges to central brokers.
    #[value(alias = "bridges")]
    Links,
}

const DEVICES: [Column; 8] = [
    Column::text("DEVICE", 18, 0),
    Column::text("USER", 12, 3),
    Column::text("ADDRESS", 15, 5),
    Column::number("SENDS/S", 7, 1),
    Column::number("B/S", 6, 7),
    Column::number("GETS/S", 6, 6),
    Column::number("WAITS", 6, 2),
    Column::number("LAST", 11, 4),
];
const QUEUES: [Column; 6] = [
    Column::text("QUEUE", 20, 0),
    Column::number("WAITING", 11, 1),
    Column::number("OLDEST", 11, 2),
    Column::number("IN/S", 7, 4),
    Column::number("OUT/S", 7, 3),
    Column::number("CONSUMERS", 9, 5),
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
    Column::number("WAITING", 11, 3),
];

impl View {
    /// All views, in the order of the keys 1 to 5.
    pub const ALL: [Self; 5] = [Self::Devices, Self::Queues, Self::Topics, Self::Refused, Self::Links];

    /// The view's name on its tab.
    pub fn title(self) -> &'static str {
        match self {
            Self::Devices => "Devices",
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
            Self::Queues => &[1, 2, 3, 4, 0],
            Self::Topics => &[1, 2, 0],
            Self::Refused => &[4, 3, 0],
            Self::Links => &[0, 3],
        }
    }

    /// The text for an empty list.
    pub fn nothing(self) -> &'static str {
        match self {
            Self::Devices => "No device is connected or has a session.",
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
        List::Links => snapshot.overview.links.iter().map(|link| self::link(link, now)).collect(),
        List::Devices(clients) => clients.iter().map(|client| device(client, now)).collect(),
        List::Queues(queues) => queues.iter().map(queue).collect(),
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
        _ if client.link => format!("{} (bridge)", client.client.trim_start_matches(LINK_PREFIX)),
        Some("STOMP") => format!("{} (STOMP)", client.client),
        _ => client.client.clone(),
    };
    let from = match (&client.address, client.connected) {
        (Some(address), _) => address,
        (None, _) if client.link => "this gateway",
        (None, true) => "this machine",
        (None, false) => "offline",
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
            Cell::count(client.waiting),
            ago(last),
        ],
        remark: None,
    }
}

fn queue(queue: &QueueView) -> Row {
    Row {
        subject: queue.name.clone(),
        cells: vec![
            Cell::text(&queue.name),
            Cell::count(queue.messages),
            age(queue.oldest_ms),
            Cell::rate(queue.in_per_s),
            Cell::rate(queue.out_per_s),
            Cell::count(queue.consumers),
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

/// The subject of a rejection's row. It includes the cause, because one device may be rejected for several.
fn key(refused: &Refused) -> String {
    format!("{} {}", who(refused), refused.cause)
}

fn refused(refused: &Refused, now: u64) -> Row {
    Row {
        subject: key(refused),
        cells: vec![
            Cell::text(who(refused)),
            Cell::text(refused.address.as_deref().unwrap_or("-")),
            Cell::text(&refused.cause.replace('_', " ")),
            Cell::count(refused.count),
            ago(Some(now.saturating_sub(refused.last))),
        ],
        remark: None,
    }
}

fn link(link: &LinkView, now: u64) -> Row {
    Row {
        subject: link.name.clone(),
        cells: vec![
            Cell::text(&link.name),
            Cell::text(state_of(link)),
            age(Some(now.saturating_sub(link.since))),
            Cell::count(link.waiting),
        ],
        remark: link.error.as_deref().map(cause),
    }
}

/// What the details view shows for the row with this `subject`.
pub fn details(snapshot: &Snapshot, subject: &str) -> Subject {
    match &snapshot.list {
        List::Devices(_) => Subject::Client(subject.to_owned()),
        List::Queues(_) => match subject.strip_prefix("$client/") {
            Some(client) => Subject::Client(client.to_owned()),
            None => Subject::Queue(subject.to_owned()),
        },
        List::Topics(_) => {
            let mut word = String::new();
            tidegate_model::refusals::text::word(subject, "FILTER", &mut word);
            let sudo = tidegate_files::sudo::prefix();
            Subject::Known(format!("To see its messages:\n\n  {sudo}tidegate watch {word}\n"))
        }
        List::Refused(all) => {
            let about = all.iter().filter(|refused| key(refused) == subject);
            let texts: Vec<String> = about.map(|refused| entry(refused, snapshot.overview.now)).collect();
            Subject::Known(texts.join("\n"))
        }
        List::Links => {
            let found = snapshot.overview.links.iter().find(|link| link.name == subject);
            Subject::Known(found.map_or_else(String::new, |link| about_link(link, snapshot.overview.now)))
        }
    }
}

fn about_link(link: &LinkView, now: u64) -> String {
    let name = plain(&link.name, 60);
    let url = plain(&link.url, 200);
    let since = span(now.saturating_sub(link.since) / 1000);
    let mut out = match link.state.as_str() {
        "connected" => wrapped(&format!("{name} has been connected to {url} for {since}."), 0),
        _ => wrapped(&format!("{name} has had no connection to {url} for {since}."), 0),
    };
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
    out + &wrapped(&format!("{} for it.", counted(link.waiting, "message waits", "messages wait")), 0)
}

/// The action of the key `d` or `r` on a row, and its confirmation prompt.
pub fn action(snapshot: &Snapshot, subject: &str, key: char) -> Option<(TopAction, String)> {
    // The count must stay in view on a line of 80 columns.
    let shown = cut_middle(&plain(subject, 200), 22);
    match (&snapshot.list, key) {
        (List::Devices(clients), 'd') => {
            let client = clients.iter().find(|client| client.client == subject && !client.link)?;
            let lost = match client.ends_with_session() {
                Some(count) => counted(count, "queued message", "queued messages"),
                None => "all its queued messages".to_owned(),
            };
            if client.connected {
                let session = if client.kept { "is kept".to_owned() } else { format!("ends, with {lost}") };
                let question = format!("Disconnect {shown}? Its session {session}.");
                return Some((TopAction::Disconnect(subject.to_owned()), question));
            }
            let question = format!("Delete the session of {shown} and {lost}?");
            let seen = client.ends_with_session().unwrap_or(client.waiting);
            Some((TopAction::End(subject.to_owned(), seen), question))
        }
        (List::Links, 'r') => Some((TopAction::Retry(subject.to_owned()), format!("Reconnect {shown} now?"))),
        _ => None,
    }
}
