//! Puts messages into a queue, a piece at a time.

use std::fs::File;
use std::io::{BufRead, BufReader, stdin};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, anyhow, bail};
use serde_json::Value;
use tidegate_admin::client::{self, ClientError};
use tidegate_admin::request::queues::QueueResponse;

use super::{Common, percent, queue_table};

/// Bytes of one request, unless a single line is longer.
const REQUEST_BYTES: usize = 256 << 10;

impl Common {
    /// Reads lines of JSON until their end.
    pub(super) fn import(&self, queue: &str, file: Option<&Path>) -> anyhow::Result<ExitCode> {
        let lines: Box<dyn BufRead> = match file {
            Some(file) => {
                Box::new(BufReader::new(File::open(file).with_context(|| file.display().to_string())?))
            }
            None => Box::new(stdin().lock()),
        };
        let (mut done, mut first, mut text) = (0, 1, String::new());
        for (number, line) in (1..).zip(lines.lines()) {
            let line = line?;
            if !text.is_empty() && text.len() + line.len() > REQUEST_BYTES {
                done += self.put(queue, &text, first).map_err(|error| so_far(done, &error))?;
                (first, text) = (number, String::new());
            }
            text += &line;
            text.push('\n');
        }
        if !text.trim().is_empty() {
            done += self.put(queue, &text, first).map_err(|error| so_far(done, &error))?;
        }
        self.tell(&QueueResponse::Progress(done, 0), queue_table)
    }

    /// Puts some lines in, the first of which has this number; says how many messages they were.
    fn put(&self, queue: &str, text: &str, first: u64) -> anyhow::Result<u64> {
        let path = format!("/api/v1/queues/{}/import", percent(queue));
        let body = client::post_text(&self.socket()?, &path, text).map_err(|error| match error {
            ClientError::Refused { .. } => anyhow!(in_file(&error.sentence(), first)),
            error => error.into(),
        })?;
        let answer: Value = serde_json::from_str(&body).context("the answer does not fit this version")?;
        match (answer["imported"].as_u64(), answer["left"].as_u64()) {
            (Some(done), Some(0)) => Ok(done),
            (Some(done), _) => {
                bail!("the queue is full: {done} messages from line {first} on are in it, the others are not")
            }
            _ => bail!("an unexpected answer"),
        }
    }
}

/// The gateway counts the lines of one request, the first of which has this number in the file.
fn in_file(said: &str, first: u64) -> String {
    let line = said.strip_prefix("line ").and_then(|rest| rest.split_once(": "));
    match line.and_then(|(number, what)| Some((number.parse::<u64>().ok()?, what))) {
        Some((number, what)) => format!("line {}: {what}", first + number.saturating_sub(1)),
        None => format!("from line {first} on: {said}"),
    }
}

fn so_far(done: u64, error: &anyhow::Error) -> anyhow::Error {
    anyhow!("{done} messages are in the queue. {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_told_with_its_line_in_the_file() {
        assert_eq!(in_file("line 3: expected payload", 401), "line 403: expected payload");
        assert_eq!(in_file("line 1: expected payload", 1), "line 1: expected payload");
        assert_eq!(in_file("the queue is in use", 401), "from line 401 on: the queue is in use");
    }
}
