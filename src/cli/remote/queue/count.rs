//! Counts the matching messages of a queue. A long count shows its progress on a terminal.

use std::io::{self, IsTerminal};

use anyhow::Context;
use tidegate_model::rejections::text::grouped;
use tidegate_model::text::{counted, messages};

use super::CommonArgs;
use super::search::FilterArgs;

/// The result of a count.
#[derive(Debug, Default)]
pub(super) struct MatchCount {
    pub(super) matches: u64,
    /// All messages of the queue when the count began.
    pub(super) total: u64,
    /// Limits a purge to the messages that were counted.
    pub(super) snapshot: String,
    /// The warning about messages that could not be read.
    pub(super) missing: Option<String>,
}

impl CommonArgs {
    pub(super) fn count(&self, queue: &str, filter: &FilterArgs) -> anyhow::Result<MatchCount> {
        let mut count: Option<MatchCount> = None;
        let mut searched = 0;
        let mut progress = ProgressLine::default();
        self.each_part(&filter.path("count", queue), false, |part| {
            let step = part.counted.context("unexpected response from the gateway")?;
            let count = count.get_or_insert(MatchCount {
                total: step.total,
                snapshot: step.snapshot,
                ..MatchCount::default()
            });
            count.matches += step.matches;
            count.missing = count.missing.take().or(part.missing);
            searched += step.searched;

            if part.next.is_some() {
                let matches = counted(count.matches, "match", "matches");
                let total = messages(count.total.max(searched));
                progress.show(&format!("Counting: {matches} in {} of {total}", grouped(searched)));
            }
            Ok(true)
        })?;
        Ok(count.unwrap_or_default())
    }
}

/// A line on standard error that is rewritten in place, and erased at the end. Only a terminal gets it.
#[derive(Default)]
struct ProgressLine {
    width: usize,
}

impl ProgressLine {
    fn show(&mut self, text: &str) {
        if io::stderr().is_terminal() {
            self.width = self.width.max(text.len());
            eprint!("\r{text:width$}", width = self.width);
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if self.width > 0 {
            eprint!("\r{}\r", " ".repeat(self.width));
        }
    }
}
