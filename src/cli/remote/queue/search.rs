//! Queue commands with a filter: `--filter`, `--where`, `--since`, `--until`.

use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Args;
use tidegate_admin::client::ClientError;
use tidegate_admin::request::conditions::{ConditionError, MessageConditions};
use tidegate_admin::request::queues::{PeekedMessage, QueueResponse, SearchStepResult};
use tidegate_admin::routes::transfer;
use tidegate_model::text::shell::quoted;
use tidegate_model::text::url::encode_segment;
use tidegate_model::text::{counted, messages};

use super::{CommonArgs, STUCK_AFTER, error_after_progress, show};
use crate::output::{complain, safe_json};
use crate::{EXIT_FAILURE, EXIT_USAGE, failure, say};

/// The pause before a search request that made no progress is repeated.
const PAUSE: Duration = Duration::from_millis(50);
/// Messages per request of an export.
const EXPORT_COUNT: usize = 256;

/// The flags that select messages in a queue.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct FilterArgs {
    /// Only messages whose topic matches an MQTT topic filter, such as 'sensors/+/debug'.
    #[arg(long, value_name = "FILTER")]
    filter: Option<String>,
    /// Only messages that match a STOMP selector, such as "machine = 'press-7' AND size > 10".
    #[arg(long = "where", value_name = "SELECTOR")]
    selector: Option<String>,
    /// Only messages published since TIME: an age (90m, 2h, 3d) or a UTC time (2026-03-01T06:30).
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only messages published before TIME.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

impl FilterArgs {
    pub(super) fn is_all(&self) -> bool {
        self.given().next().is_none()
    }

    /// Checks the filter before any request is sent, and prints what is wrong. Returns whether the command may
    /// go on, which one that only reads does in spite of a mistake.
    pub(super) fn validate(&self, is_change: bool) -> bool {
        let typed = MessageConditions {
            filter: self.filter.clone(),
            selector: self.selector.clone(),
            since: self.since.clone(),
            until: self.until.clone(),
        };
        let error = typed.parse().err();
        let mistakes = typed.mistakes();
        let is_rejected = error.is_some() || (is_change && !mistakes.is_empty());

        for fault in error.iter().chain(&mistakes) {
            self.report(fault, if is_rejected { "" } else { "warning: " });
        }
        !is_rejected
    }

    fn report(&self, fault: &ConditionError, prefix: &str) {
        complain(&format!("{prefix}{fault}"));
        if let (Some(position), Some(text)) = (fault.position(), &self.selector) {
            eprintln!("{}", pointed_at(text, position));
        }
    }

    /// The flags as they are typed, each after a blank.
    pub(super) fn arguments(&self) -> String {
        self.given().map(|(name, value)| format!(" --{name} {}", quoted(value))).collect()
    }

    /// The request to `search`, `count`, `purge` or `move` the selected messages of a queue.
    pub(super) fn path(&self, verb: &str, queue: &str) -> String {
        let conditions = self.given().map(|(name, value)| format!("&{name}={}", encode_segment(value)));
        format!("/queues/matching/{verb}?queue={}{}", encode_segment(queue), conditions.collect::<String>())
    }

    fn given(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = [
            ("filter", &self.filter),
            ("where", &self.selector),
            ("since", &self.since),
            ("until", &self.until),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?)))
    }
}

/// The text with a caret below the character at `position`, counted from 1.
fn pointed_at(text: &str, position: usize) -> String {
    let shown: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    format!("  {shown}\n  {}^", " ".repeat(position.saturating_sub(1)))
}

/// The exit code for an invalid filter.
pub(super) fn usage() -> std::process::ExitCode {
    std::process::ExitCode::from(EXIT_USAGE)
}

/// Prints what is `missing` from the output, and returns the exit code for a failure.
fn incomplete(missing: &str) -> std::process::ExitCode {
    complain(missing);
    std::process::ExitCode::from(EXIT_FAILURE)
}

impl CommonArgs {
    /// Shows the first matching messages.
    pub(super) fn peek_filtered(
        &self,
        queue: &str,
        count: usize,
        filter: &FilterArgs,
    ) -> anyhow::Result<std::process::ExitCode> {
        let mut seen: Vec<PeekedMessage> = Vec::new();
        let mut seen_bytes = 0;
        let mut missing = None;
        let mut has_more = false;
        let path = format!("{}&count={count}", filter.path("search", queue));
        self.each_part(&path, false, |part| {
            has_more = part.next.is_some();
            seen_bytes += part.messages.iter().map(PeekedMessage::head_bytes).sum::<usize>();
            seen.extend(part.messages);
            missing = missing.take().or(part.missing);
            Ok(seen.len() < count && seen_bytes < PeekedMessage::HEADS_BYTES_MAX)
        })?;
        let found = seen.len() as u64;
        seen.truncate(count);

        if self.screen().is_some() {
            let matches = counted(found, "match", "matches");
            let total = messages(self.length(queue)?.max(found));
            let at_least = if has_more { "At least " } else { "" };
            show::peeked(&seen, &format!("{at_least}{matches} among {total}.\n"), self.payloads())?;
        } else {
            // For a pipe or JSON, count all matches, even if that needs a scan of the whole queue.
            let matches = if has_more { self.count(queue, filter)?.matches.max(found) } else { found };
            self.print(&QueueResponse::Messages(seen, matches))?;
        }
        Ok(missing.map_or(std::process::ExitCode::SUCCESS, |missing| incomplete(&missing)))
    }

    fn length(&self, queue: &str) -> anyhow::Result<u64> {
        match self.get(&format!("/queues/peek?queue={}&count=0", encode_segment(queue)))? {
            QueueResponse::Messages(_, length) => Ok(length),
            _ => bail!("unexpected response from the gateway"),
        }
    }

    /// Moves or removes the messages that `path` selects. If the gateway rejects a request, as at a full target,
    /// `remaining` may tell how many of them are left.
    pub(super) fn work_on(
        &self,
        verb: &str,
        path: &str,
        remaining: impl FnOnce() -> Option<u64>,
    ) -> anyhow::Result<std::process::ExitCode> {
        let mut done = 0;
        let mut stay = 0;
        let mut why = None;
        let result = self.each_part(path, true, |part| {
            done += part.done;
            stay += part.stay;
            why = why.take().or(part.why);
            Ok(true)
        });
        if let Err(error) = result {
            let is_rejected =
                matches!(error.downcast_ref(), Some(ClientError::ErrorStatus { code: 409, .. }));
            let left = if is_rejected { remaining() } else { None };
            let Some(left) = left else { return Err(error_after_progress(done, error)) };
            stay = left;
            why = Some(failure::message(&error));
        }

        self.print_as(verb, &QueueResponse::Progress(done, stay))?;
        match why {
            Some(why) => bail!("{}: {why}", counted(stay, "message remains", "messages remain")),
            None => Ok(std::process::ExitCode::SUCCESS),
        }
    }

    /// Writes the matching messages as JSON lines.
    pub(super) fn export(&self, queue: &str, filter: &FilterArgs) -> anyhow::Result<std::process::ExitCode> {
        let mut too_large = 0;
        let mut missing = None;
        let path = format!("{}&count={EXPORT_COUNT}&whole=true", filter.path("search", queue));
        self.each_part(&path, false, |part| {
            let mut lines = String::new();
            for message in &part.messages {
                if message.payload.is_none() {
                    too_large += 1;
                }
                lines.push_str(&transfer::line(message));
                lines.push('\n');
            }
            say(&safe_json(&lines))?;
            missing = missing.take().or(part.missing);
            Ok(true)
        })?;
        if too_large > 0 {
            complain(&transfer::without_payload(too_large));
            return Ok(std::process::ExitCode::from(EXIT_FAILURE));
        }
        Ok(missing.map_or(std::process::ExitCode::SUCCESS, |missing| incomplete(&missing)))
    }

    /// Requests part after part until the queue is searched or `each` returns `false`.
    pub(super) fn each_part(
        &self,
        path: &str,
        is_change: bool,
        mut each: impl FnMut(SearchStepResult) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let mut from = 0;
        let mut end = 0;
        let mut snapshot = String::new();
        let mut since = Instant::now();
        loop {
            let path = format!("{path}&from={from}&end={end}{snapshot}");
            let response = if is_change { self.post(&path) } else { self.get(&path) };
            let QueueResponse::Found(part) = response? else { bail!("unexpected response from the gateway") };

            if let Some(counted) = &part.counted {
                snapshot = format!("&snapshot={}", encode_segment(&counted.snapshot));
            }
            let next = part.next;
            if part.end > 0 {
                end = part.end;
            }
            if !each(part)? {
                return Ok(());
            }
            match next {
                None => return Ok(()),
                Some(next) if next > from => {
                    from = next;
                    since = Instant::now();
                }
                Some(_) if since.elapsed() > STUCK_AFTER => {
                    bail!("the search has stalled")
                }
                Some(_) => std::thread::sleep(PAUSE),
            }
        }
    }
}
