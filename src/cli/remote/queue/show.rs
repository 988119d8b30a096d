//! The responses of `tidegate queue` and `tidegate txn` as text. Scripts parse the form for pipes, so that
//! form never changes.

use std::fmt::Write as _;

use tidegate_admin::report::table::bytes;
use tidegate_admin::request::queues::{
    PeekedMessage, QueueLine, QueueResponse, SearchStepResult, TransactionLine,
};
use tidegate_model::rejections::text::{grouped, plain};
use tidegate_model::text::table::Heading::{Number, Text};
use tidegate_model::text::{counted, instant, messages, table};

use crate::output::{TerminalSize, show, show_with_verdict};
use crate::remote::watch::payload;
use crate::say;

/// The property of a dead letter that holds milliseconds since 1970.
const DEAD_LETTER_TIME: &str = "dead-letter-time";

/// Whether a response has the payloads of its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PayloadVisibility {
    Included,
    /// A gateway sends none through the central broker.
    Withheld,
}

impl PayloadVisibility {
    /// What stands for a payload whose text the response lacks.
    fn placeholder(self) -> &'static str {
        match self {
            Self::Included => "(not text)",
            Self::Withheld => "(payload withheld: it is shown only on the gateway)",
        }
    }
}

/// Prints a response. `verb` says what was done to the messages that it counts, such as `Moved`.
pub(super) fn print(response: &QueueResponse, verb: &str, payloads: PayloadVisibility) -> anyhow::Result<()> {
    let Some(screen) = TerminalSize::stdout() else { return say(&for_pipe(response, payloads)) };
    match response {
        QueueResponse::Queues(lines) => show(&queues(lines, screen.columns)),
        QueueResponse::Messages(shown, left) => {
            peeked(shown, &format!("{} queued.\n", counted(*left, "message is", "messages are")), payloads)
        }
        QueueResponse::Progress(done, _) | QueueResponse::Found(SearchStepResult { done, .. }) => {
            show(&format!("{verb} {}.\n", messages(*done)))
        }
        QueueResponse::Transactions(lines) if lines.is_empty() => show("No transaction is prepared.\n"),
        QueueResponse::Transactions(lines) => show(&transactions(lines, screen.columns)),
        QueueResponse::Done | QueueResponse::Granted(_) => show("Done.\n"),
    }
}

/// Prints messages on a terminal, below the line `verdict`.
pub(super) fn peeked(
    shown: &[PeekedMessage],
    verdict: &str,
    payloads: PayloadVisibility,
) -> anyhow::Result<()> {
    let messages: String = shown.iter().map(|one| message(one, payloads)).collect();
    show_with_verdict(&format!("{verdict}{messages}"), verdict)
}

/// A table of the queues that one name selects, such as the priorities of a bridge.
pub(super) fn queues(lines: &[QueueLine], columns: usize) -> String {
    let row = |line: &QueueLine| {
        let name = match line.of_bridge() {
            // Append `:normal` for the normal priority: the bridge's name alone would select all its queues.
            Some(link) if !link.contains(':') => format!("{link}:normal"),
            Some(with_priority) => with_priority.to_owned(),
            None => line.name.clone(),
        };
        [whole(&name), grouped(line.messages), bytes(line.bytes)]
    };
    let head = [Text("QUEUE"), Number("QUEUED"), Number("SIZE")];
    table::fitted(head, &lines.iter().map(row).collect::<Vec<_>>(), columns)
}

fn message(message: &PeekedMessage, payloads: PayloadVisibility) -> String {
    let at = if message.time_unknown { "time unknown".to_owned() } else { instant(message.published) };
    let size = bytes(message.payload_bytes);
    let text = message
        .text
        .as_deref()
        .map_or_else(|| payloads.placeholder().to_owned(), |text| payload(Some(text), None));
    let is_cut = message.text.as_ref().is_some_and(|text| (text.len() as u64) < message.payload_bytes);
    let mark = if is_cut { "…" } else { "" };
    let mut out = format!("\n{at}  {}  {size}\n  {}{mark}\n", whole(&message.topic), whole(&text));
    for (name, value) in &message.properties {
        let time = if name == DEAD_LETTER_TIME { value.parse().ok() } else { None };
        let _ = writeln!(out, "    {}: {}", whole(name), time.map_or_else(|| whole(value), instant));
    }
    out
}

fn transactions(lines: &[TransactionLine], columns: usize) -> String {
    let head = [Text("XID"), Text("PREPARED"), Number("PUBLISHES"), Number("ACKNOWLEDGES")];
    let row = |line: &TransactionLine| {
        [whole(&line.xid), instant(line.since), grouped(line.publishes), grouped(line.settles)]
    };
    table::fitted(head, &lines.iter().map(row).collect::<Vec<_>>(), columns)
}

fn whole(text: &str) -> String {
    plain(text, usize::MAX).into()
}

fn for_pipe(response: &QueueResponse, payloads: PayloadVisibility) -> String {
    match response {
        QueueResponse::Queues(lines) => piped_queues(lines),
        QueueResponse::Messages(messages, left) => piped_messages(messages, *left, payloads),
        QueueResponse::Progress(done, _) | QueueResponse::Found(SearchStepResult { done, .. }) => {
            format!("{done} messages\n")
        }
        QueueResponse::Transactions(lines) => piped_transactions(lines),
        QueueResponse::Done | QueueResponse::Granted(_) => "done\n".to_owned(),
    }
}

fn piped_queues(lines: &[QueueLine]) -> String {
    let mut out = format!("{:>10} {:>12} {:>9} {:>9}  name\n", "messages", "bytes", "in flight", "consumers");
    for line in lines {
        let QueueLine { messages, bytes, under_way, consumers, .. } = line;
        let name = line.name.escape_debug();
        let _ = writeln!(out, "{messages:>10} {bytes:>12} {under_way:>9} {consumers:>9}  {name}");
    }
    out
}

fn piped_messages(messages: &[PeekedMessage], left: u64, payloads: PayloadVisibility) -> String {
    let mut out = format!("{left} messages wait\n");
    for message in messages {
        let text = message.text.as_deref().unwrap_or(payloads.placeholder()).escape_debug().to_string();
        let _ = writeln!(out, "{}  {} bytes  {text}", message.topic.escape_debug(), message.payload_bytes);
        for (name, value) in &message.properties {
            let _ = writeln!(out, "    {}: {}", name.escape_debug(), value.escape_debug());
        }
    }
    out
}

fn piped_transactions(lines: &[TransactionLine]) -> String {
    let mut out = format!("{:>9} {:>8} {:>14}  xid\n", "publishes", "settles", "since (ms)");
    for line in lines {
        let TransactionLine { publishes, settles, since, xid } = line;
        let _ = writeln!(out, "{publishes:>9} {settles:>8} {since:>14}  {}", xid.escape_debug());
    }
    out
}
