//! `tidegate queue import`: sends exported messages to a queue, in requests of bounded size.

use std::fs::File;
use std::io::{BufRead, BufReader, stdin};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, anyhow, bail};
use serde_json::Value;
use tidegate_admin::client::{self, ClientError};
use tidegate_admin::request::queues::QueueResponse;
use tidegate_model::text::url::encode_segment;
use tidegate_model::text::{counted, messages};

use super::CommonArgs;
use crate::remote::decode;

/// Bytes of one request, unless a single line is longer.
const REQUEST_BYTES: usize = 256 << 10;

impl CommonArgs {
    /// Imports all JSON lines of `file`, or of standard input, into `queue`.
    pub(super) fn import(&self, queue: &str, file: Option<&Path>) -> anyhow::Result<ExitCode> {
        let lines: Box<dyn BufRead> = match file {
            Some(file) => {
                Box::new(BufReader::new(File::open(file).with_context(|| file.display().to_string())?))
            }
            None => Box::new(stdin().lock()),
        };
        let mut done = 0;
        let mut first = 1;
        let mut text = String::new();
        for (number, line) in (1..).zip(lines.lines()) {
            let line = line?;
            if !text.is_empty() && text.len() + line.len() > REQUEST_BYTES {
                done += self.put(queue, &text, first).map_err(|error| so_far(done, &error))?;
                first = number;
                text = String::new();
            }
            text += &line;
            text.push('\n');
        }
        if !text.trim().is_empty() {
            done += self.put(queue, &text, first).map_err(|error| so_far(done, &error))?;
        }
        self.print_as("Imported", &QueueResponse::Progress(done, 0))
    }

    /// Imports lines, the first of which has the number `first`; returns the count of messages.
    fn put(&self, queue: &str, text: &str, first: u64) -> anyhow::Result<u64> {
        let path = format!("/api/v1/queues/{}/import", encode_segment(queue));
        let body = client::post_text(&self.socket()?, &path, text).map_err(|error| match error {
            ClientError::Refused { body, .. } => anyhow!(in_file(&body, first)),
            error => error.into(),
        })?;
        let answer: Value = decode(&body)?;
        match (answer["imported"].as_u64(), answer["left"].as_u64()) {
            (Some(done), Some(0)) => Ok(done),
            (Some(done), _) => {
                let done = messages(done);
                bail!("the queue is full: imported {done} from line {first} on, and not the others")
            }
            _ => bail!("unexpected response from the gateway"),
        }
    }
}

/// The gateway numbers the lines of one request. This turns its error into one about the file.
fn in_file(body: &str, first: u64) -> String {
    let error: Value = serde_json::from_str(body).unwrap_or_default();
    match (error["line"].as_u64(), error["detail"].as_str()) {
        (Some(line), Some(detail)) => format!("line {}: {detail}", first + line.saturating_sub(1)),
        _ => format!("from line {first} on: {}", error["error"].as_str().unwrap_or(body)),
    }
}

fn so_far(done: u64, error: &anyhow::Error) -> anyhow::Error {
    anyhow!("{} imported. {error}", counted(done, "message was", "messages were"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_told_with_its_line_in_the_file() {
        assert_eq!(in_file(r#"{"line":3,"detail":"expected payload"}"#, 401), "line 403: expected payload");
        assert_eq!(in_file(r#"{"line":1,"detail":"expected payload"}"#, 1), "line 1: expected payload");
        assert_eq!(
            in_file(r#"{"error":"the queue is in use"}"#, 401),
            "from line 401 on: the queue is in use"
        );
    }
}
