//! `tidegate queue` and `tidegate txn`: named queues, those of links, and prepared transactions of a running
//! broker.

mod import;
mod search;

use std::fmt::Write as _;
use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use clap::{Args, Subcommand};
use tidegate_admin::client;
use tidegate_admin::request::queues::{
    FoundPart, PEEK_COUNT, Peeked, QueueLine, QueueResponse, TransactionLine,
};
use tidegate_model::link::queue_names::{UNMATCHED_SUFFIX, queues_named};
use tidegate_model::text::url::encode_segment;

use super::local::Here;
use super::via_upstream::{FarArgs, Reach};
use crate::remote::decode;
use crate::{failure, say};
use search::FilterArgs;

/// How long a long job may make no progress.
const STUCK_AFTER: Duration = Duration::from_secs(30);
/// Pause when a page is on its way.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// What to do with the queues of which broker.
#[derive(Clone, Debug, Args)]
pub struct QueueArgs {
    #[command(subcommand)]
    what: QueueJob,
    #[command(flatten)]
    common: CommonArgs,
}

/// What to do with the prepared transactions of which broker.
#[derive(Clone, Debug, Args)]
pub struct TxnArgs {
    #[command(subcommand)]
    what: TxnJob,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Clone, Debug, Args)]
struct CommonArgs {
    /// Prints the answer as JSON, for programs.
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    local: Here,
    #[command(flatten)]
    remote: FarArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum QueueJob {
    /// Lists all named queues, and those of bridges: "$bridge/NAME" holds what waits for the upstream.
    List,
    /// Shows one queue, or all queues of a bridge.
    Show {
        /// Its name, without $queue/. A bridge's name, or '$bridge/NAME' in quotes, stands for all of its
        /// queues.
        queue: String,
    },
    /// Shows the first messages that wait, and takes none.
    Peek {
        /// The name of a queue, or of a bridge for all of its queues. '$bridge/NAME:unmatched' is what waits
        /// for a removed rule.
        queue: String,
        /// How many, at most 1000.
        #[arg(long, default_value_t = PEEK_COUNT)]
        count: usize,
        #[command(flatten)]
        filter: FilterArgs,
    },
    /// Writes messages that wait to the standard output, each as a line of JSON, and takes none.
    Export {
        /// The name of a queue, or of a bridge for all of its queues. '$bridge/NAME:unmatched' is what waits
        /// for a removed rule.
        queue: String,
        #[command(flatten)]
        filter: FilterArgs,
    },
    /// Puts messages into a queue that an export has written, from a file or from the standard input.
    Import {
        /// The queue's name. It is made if it does not exist.
        queue: String,
        /// What the export has written.
        file: Option<std::path::PathBuf>,
    },
    /// Moves everything that waits to another queue, or dead letters to where they come from, a bridge's
    /// queue too.
    Move {
        /// The name of a queue, or of a bridge for all of its queues. '$bridge/NAME:unmatched' is what waits
        /// for a removed rule.
        queue: String,
        /// The queue to move to.
        #[arg(long, value_name = "QUEUE")]
        to: Option<String>,
        #[command(flatten)]
        filter: FilterArgs,
    },
    /// Removes everything that waits. What is in flight to consumers stays, but a bridge's queue is emptied
    /// as a whole. On a terminal it asks first.
    Purge {
        /// The name of a queue, or of a bridge for all of its queues. '$bridge/NAME:unmatched' is what waits
        /// for a removed rule.
        queue: String,
        /// Does not ask. Programs that call this command are never asked.
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        filter: FilterArgs,
    },
    /// Has a bridge try its upstream now instead of at the end of its pause.
    Retry {
        /// The bridge's queue, '$bridge/NAME', or its name.
        queue: String,
    },
    /// Ends a queue that nobody uses, with everything in it. A bridge must be out of the configuration first.
    Delete {
        /// The queue's name.
        queue: String,
    },
}

#[derive(Clone, Debug, Subcommand)]
enum TxnJob {
    /// Lists the prepared transactions.
    List,
    /// Carries one out.
    Commit {
        /// Its name.
        xid: String,
    },
    /// Drops one: nothing of it happens.
    Rollback {
        /// Its name.
        xid: String,
    },
}

/// `tidegate queue`.
pub fn queue(args: &QueueArgs) -> anyhow::Result<ExitCode> {
    let common = &args.common;
    if args.what.filter().is_some_and(|filter| !filter.validate()) {
        return Ok(search::usage());
    }
    match &args.what {
        QueueJob::List => common.print(&common.get("/queues")?, queue_table),
        // These messages are a part of several queues, so only their number is known.
        QueueJob::Show { queue } if queue.ends_with(UNMATCHED_SUFFIX) => common.print(
            &common.get(&format!("/queues/peek?queue={}&count=0", encode_segment(queue)))?,
            queue_table,
        ),
        QueueJob::Show { queue } => {
            let found = common.queues_named(queue)?;
            if found.is_empty() {
                bail!("there is no queue \"{queue}\"");
            }
            common.print(&QueueResponse::Queues(found), queue_table)
        }
        QueueJob::Export { queue, filter } => common.export(queue, filter),
        QueueJob::Import { queue, file } => common.import(queue, file.as_deref()),
        QueueJob::Peek { queue, count, filter } if !filter.is_all() => {
            common.peek_filtered(queue, *count, filter)
        }
        QueueJob::Peek { queue, count, .. } => {
            let path = format!("/queues/peek?queue={}&count={count}", encode_segment(queue));
            let has_come = |answer: &QueueResponse| !matches!(answer, QueueResponse::Messages(seen, left) if seen.is_empty() && *left > 0);
            let until = Instant::now() + STUCK_AFTER;
            loop {
                let answer = common.get(&path)?;
                if has_come(&answer) || Instant::now() > until {
                    return common.print(&answer, queue_table);
                }
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        QueueJob::Move { queue, to, filter } => {
            let to = to.as_ref().map_or(String::new(), |to| format!("&to={}", encode_segment(to)));
            let path = format!("/queues/move?queue={}{to}", encode_segment(queue));
            common.work_through(queue, &path, filter)
        }
        QueueJob::Purge { queue, yes, filter }
            if !yes && !common.json && !common.confirm_purge(queue, filter)? =>
        {
            say("nothing was removed\n")?;
            Ok(ExitCode::SUCCESS)
        }
        QueueJob::Purge { queue, filter, .. } => {
            common.work_through(queue, &format!("/queues/purge?queue={}", encode_segment(queue)), filter)
        }
        QueueJob::Retry { queue } => {
            let answer = common.post(&format!("/queues/retry?queue={}", encode_segment(queue)))?;
            common.print(&answer, queue_table)
        }
        QueueJob::Delete { queue } => common.work(&format!("/queues/delete?queue={}", encode_segment(queue))),
    }
}

impl QueueJob {
    fn filter(&self) -> Option<&FilterArgs> {
        match self {
            Self::Peek { filter, .. }
            | Self::Export { filter, .. }
            | Self::Move { filter, .. }
            | Self::Purge { filter, .. } => Some(filter),
            _ => None,
        }
    }
}

pub fn txn(args: &TxnArgs) -> anyhow::Result<ExitCode> {
    let common = &args.common;
    let answer = match &args.what {
        TxnJob::List => common.get("/transactions")?,
        TxnJob::Commit { xid } => {
            common.post(&format!("/transactions/commit?xid={}", encode_segment(xid)))?
        }
        TxnJob::Rollback { xid } => {
            common.post(&format!("/transactions/rollback?xid={}", encode_segment(xid)))?
        }
    };
    common.print(&answer, queue_table)
}

impl CommonArgs {
    fn reach(&self) -> anyhow::Result<Reach> {
        self.remote.reach(&self.local.settings())
    }

    /// For what changes something.
    fn socket(&self) -> anyhow::Result<std::path::PathBuf> {
        match self.reach()? {
            Reach::Here(socket) => Ok(socket),
            Reach::Far(_) => {
                bail!("from here a gateway can only be looked at: run this command there")
            }
        }
    }

    fn get(&self, path: &str) -> anyhow::Result<QueueResponse> {
        decode(&self.reach()?.get(path)?)
    }

    fn post(&self, path: &str) -> anyhow::Result<QueueResponse> {
        decode(&client::post(&self.socket()?, path)?)
    }

    /// The queues that the name stands for.
    fn queues_named(&self, name: &str) -> anyhow::Result<Vec<QueueLine>> {
        let QueueResponse::Queues(lines) = self.get("/queues")? else { bail!("an unexpected answer") };
        Ok(queues_named(name, lines, |line| &line.name))
    }

    /// Moves or purges. Several queues are searched, each up to its end: what arrives in one must not keep
    /// the next one from its turn.
    fn work_through(&self, queue: &str, path: &str, filter: &FilterArgs) -> anyhow::Result<ExitCode> {
        self.socket()?;
        let filled = self.queues_named(queue)?.iter().filter(|line| line.messages > 0).count();
        let is_whole_queue = filter.is_all() && filled <= 1 && !queue.ends_with(UNMATCHED_SUFFIX);
        if is_whole_queue { self.work(path) } else { self.work_on(path, filter) }
    }

    /// Asks for confirmation on a terminal. Without a terminal the purge goes ahead.
    fn confirm_purge(&self, queue: &str, filter: &FilterArgs) -> anyhow::Result<bool> {
        if !(io::stdin().is_terminal() && io::stderr().is_terminal()) {
            return Ok(true);
        }
        let lines = self.queues_named(queue)?;
        let waiting: u64 = lines.iter().map(|line| line.messages).sum();
        let scope = match (filter.is_all(), queue.ends_with(UNMATCHED_SUFFIX)) {
            (true, false) => "",
            (true, true) => "those without a rule of ",
            (false, _) => "those that fit of ",
        };
        if lines.len() > 1 {
            eprint!("{}", queues(&lines));
        }
        eprint!("Remove {scope}{waiting} messages of \"{}\" for good? [y/N] ", queue.escape_debug());
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
    }

    /// Repeats the request until everything that was queued at the start is done, or progress stops. It
    /// cannot wait for an empty queue: a dead letter moved back to its bridge may be rejected again.
    fn work(&self, path: &str) -> anyhow::Result<ExitCode> {
        let (mut sum, mut total) = (0, None);
        let mut since = Instant::now();
        loop {
            let answer = self.post(path).map_err(|error| after(sum, error))?;
            let QueueResponse::Progress(done, left) = answer else { bail!("an unexpected answer") };
            sum += done;
            if left == 0 || sum >= *total.get_or_insert(sum + left) {
                return self.print(&QueueResponse::Progress(sum, 0), queue_table);
            }
            if done > 0 {
                since = Instant::now();
            } else if since.elapsed() > STUCK_AFTER {
                bail!("{sum} messages are done with, and {left} cannot be reached");
            } else {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
    }

    fn print(&self, answer: &QueueResponse, table: fn(&QueueResponse) -> String) -> anyhow::Result<ExitCode> {
        let text = if self.json {
            super::watch::safe(&serde_json::to_string(answer)?) + "\n"
        } else {
            table(answer)
        };
        say(&text)?;
        Ok(ExitCode::SUCCESS)
    }
}

/// The error of an order that was carried out in part before it came.
fn after(done: u64, error: anyhow::Error) -> anyhow::Error {
    match done {
        0 => error,
        _ => anyhow!("{done} messages are done with, and the others stay: {}", failure::message(&error)),
    }
}

fn queue_table(answer: &QueueResponse) -> String {
    match answer {
        QueueResponse::Queues(lines) => queues(lines),
        QueueResponse::Messages(messages, left) => peeked(messages, *left),
        QueueResponse::Progress(done, _) | QueueResponse::Found(FoundPart { done, .. }) => {
            format!("{done} messages\n")
        }
        QueueResponse::Transactions(lines) => transactions(lines),
        QueueResponse::Done => "done\n".to_owned(),
    }
}

fn queues(lines: &[QueueLine]) -> String {
    let mut out = format!("{:>10} {:>12} {:>9} {:>9}  name\n", "messages", "bytes", "in flight", "consumers");
    for line in lines {
        let QueueLine { messages, bytes, under_way, consumers, .. } = line;
        let name = line.name.escape_debug();
        let _ = writeln!(out, "{messages:>10} {bytes:>12} {under_way:>9} {consumers:>9}  {name}");
    }
    out
}

fn peeked(messages: &[Peeked], left: u64) -> String {
    let mut out = format!("{left} messages wait\n");
    for message in messages {
        let text = message.text.as_deref().unwrap_or("(not text)").escape_debug().to_string();
        let _ = writeln!(out, "{}  {} bytes  {text}", message.topic.escape_debug(), message.payload_bytes);
        for (name, value) in &message.properties {
            let _ = writeln!(out, "    {}: {}", name.escape_debug(), value.escape_debug());
        }
    }
    out
}

fn transactions(lines: &[TransactionLine]) -> String {
    let mut out = format!("{:>9} {:>8} {:>14}  xid\n", "publishes", "settles", "since (ms)");
    for line in lines {
        let TransactionLine { publishes, settles, since, xid } = line;
        let _ = writeln!(out, "{publishes:>9} {settles:>8} {since:>14}  {}", xid.escape_debug());
    }
    out
}
