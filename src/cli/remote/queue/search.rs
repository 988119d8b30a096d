//! Queue commands with a filter: `--where`, `--since`, `--until`.

use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Args;
use tidegate_admin::request::conditions::{ConditionError, Conditions};
use tidegate_admin::request::queues::{FoundPart, Peeked, QueueResponse};
use tidegate_admin::routes::transfer;
use tidegate_model::text::counted;
use tidegate_model::text::shell::quoted;
use tidegate_model::text::url::encode_segment;

use super::{CommonArgs, STUCK_AFTER, after};
use crate::output::{complain, safe_json};
use crate::{EXIT_FAILURE, EXIT_USAGE, say};

/// The pause before a search request that made no progress is repeated.
const PAUSE: Duration = Duration::from_millis(50);
/// Messages per request of an export.
const EXPORT_COUNT: usize = 256;

/// The flags that select messages in a queue.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct FilterArgs {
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
        self.selector.is_none() && self.since.is_none() && self.until.is_none()
    }

    /// Checks the filter before any request is sent. Prints the error and returns `false` if it is invalid.
    pub(super) fn validate(&self) -> bool {
        let typed = Conditions {
            selector: self.selector.clone(),
            since: self.since.clone(),
            until: self.until.clone(),
        };
        let Err(error) = typed.parse() else { return true };
        complain(&error.to_string());
        if let (ConditionError::Selector(error), Some(text)) = (&error, &self.selector) {
            eprintln!("{}", pointed_at(text, error.position));
        }
        false
    }

    /// The flags as they are typed, each after a blank.
    pub(super) fn arguments(&self) -> String {
        self.given().map(|(name, value)| format!(" --{name} {}", quoted(value))).collect()
    }

    fn query(&self) -> String {
        self.given().map(|(name, value)| format!("&{name}={}", encode_segment(value))).collect()
    }

    fn given(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = [("where", &self.selector), ("since", &self.since), ("until", &self.until)];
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
        let mut seen: Vec<Peeked> = Vec::new();
        let mut missing = None;
        let path = format!("/queues/search?queue={}{}&count={count}", encode_segment(queue), filter.query());
        self.each_part(&path, false, |part| {
            seen.extend(part.messages);
            missing = missing.take().or(part.missing);
            Ok(seen.len() < count)
        })?;
        seen.truncate(count);
        let count = seen.len() as u64;
        let told = self.print(&QueueResponse::Messages(seen, count))?;
        Ok(missing.map_or(told, |missing| incomplete(&missing)))
    }

    /// Moves or removes the matching messages.
    pub(super) fn work_on(
        &self,
        verb: &str,
        path: &str,
        filter: &FilterArgs,
    ) -> anyhow::Result<std::process::ExitCode> {
        let mut done = 0;
        let mut stay = 0;
        let mut why = None;
        let path = format!("{path}{}", filter.query());
        let result = self.each_part(&path, true, |part| {
            done += part.done;
            stay += part.stay;
            why = why.take().or(part.why);
            Ok(true)
        });
        result.map_err(|error| after(done, error))?;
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
        let path = format!(
            "/queues/search?queue={}{}&count={EXPORT_COUNT}&whole=true",
            encode_segment(queue),
            filter.query()
        );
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
    fn each_part(
        &self,
        path: &str,
        is_change: bool,
        mut each: impl FnMut(FoundPart) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let mut from = 0;
        let mut end = 0;
        let mut since = Instant::now();
        loop {
            let path = format!("{path}&from={from}&end={end}");
            let answer = if is_change { self.post(&path)? } else { self.get(&path)? };
            let QueueResponse::Found(part) = answer else { bail!("unexpected response from the gateway") };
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
