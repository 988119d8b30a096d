//! `tidegate queue import`: sends exported messages to a queue, in requests of bounded size.

use std::fs::File;
use std::io::{BufRead, BufReader, stdin};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, anyhow, bail};
use serde_json::Value;
use tidegate_admin::client::{self, ClientError};
use tidegate_admin::request::queues::QueueResponse;
use tidegate_files::text::decode_line;
use tidegate_model::text::counted;
use tidegate_model::text::url::encode_segment;

use super::CommonArgs;
use crate::failure;
use crate::remote::decode;

/// Bytes of one request, unless a single line is longer.
const REQUEST_BYTES: usize = 256 << 10;

impl CommonArgs {
    /// Imports all JSON lines of `file`, or of standard input, into `queue`.
    pub(super) fn import(&self, queue: &str, file: Option<&Path>) -> anyhow::Result<ExitCode> {
        let input = match file {
            Some(file) => File::open(file).with_context(|| file.display().to_string())?,
            None => File::from(stdin().as_fd().try_clone_to_owned().context("standard input")?),
        };
        // Count the remaining lines only in a regular file: a pipe may never end, and reading consumes it.
        let can_count_rest = input.metadata().is_ok_and(|metadata| metadata.is_file());
        let mut lines = BufReader::new(input);

        let path = format!("/api/v1/queues/{}/import", encode_segment(queue));
        let mut import = Import {
            socket: self.socket()?,
            path,
            pending: Vec::new(),
            done: 0,
            read: 0,
            is_rejected: false,
        };
        if let Err(error) = import.all(&mut lines) {
            let imported = counted(import.done, "message was", "messages were");
            let mut text = format!("{imported} imported. {}", failure::message(&error));

            if import.is_rejected && can_count_rest {
                let left = import.read - import.done + count_messages(lines);
                text = format!("{text}. {}", counted(left, "message remains", "messages remain"));
            }
            if import.done > 0 {
                text += ". Go on with the rest only: a line that is imported again makes a duplicate";
            }
            bail!(text);
        }
        self.print_as("Imported", &QueueResponse::Progress(import.done, 0))
    }
}

/// The number of lines that are not blank.
fn count_messages(lines: impl BufRead) -> u64 {
    let lines = lines.split(b'\n').map_while(Result::ok);
    lines.filter(|line| !line.trim_ascii().is_empty()).count() as u64
}

/// An import in progress.
struct Import {
    socket: PathBuf,
    path: String,
    /// The lines of the next request, each with its number in the file. None is blank.
    pending: Vec<(u64, String)>,
    /// The messages that the gateway has confirmed.
    done: u64,
    /// The messages that were read from the input.
    read: u64,
    /// Whether the gateway has rejected a message, as at a full queue.
    is_rejected: bool,
}

impl Import {
    fn all(&mut self, lines: impl BufRead) -> anyhow::Result<()> {
        let mut bytes = 0;
        for (number, line) in (1..).zip(lines.split(b'\n')) {
            let line = line.map_err(|error| self.bad_line(number, &error.to_string()))?;
            let line =
                decode_line(&line).map_err(|fault| self.bad_line(number, &format!("it {}", fault.what)))?;
            if line.trim().is_empty() {
                continue;
            }
            self.read += 1;

            if bytes + line.len() > REQUEST_BYTES {
                self.flush()?;
                bytes = 0;
            }
            bytes += line.len() + 1;
            self.pending.push((number, line));
        }
        self.flush()
    }

    /// Sends the pending lines. The gateway stops at a message that it cannot take, and gives the reason only
    /// if that is the first of a request. So the rest is sent again.
    fn flush(&mut self) -> anyhow::Result<()> {
        debug_assert!(
            self.done + self.pending.len() as u64 <= self.read,
            "imported and pending messages have all been read from the input"
        );
        while let Some(&(first, _)) = self.pending.first() {
            let text: String = self.pending.iter().flat_map(|(_, line)| [line, "\n"]).collect();
            let posted = client::post_text(&self.socket, &self.path, &text);
            self.is_rejected = matches!(posted, Err(ClientError::ErrorStatus { code: 409, .. }));
            let body = posted.map_err(|error| self.explain(first, error))?;
            let response: Value = decode(&body)?;
            let done =
                response["imported"].as_u64().filter(|done| (1..=self.pending.len() as u64).contains(done));
            let done = done.context("unexpected response from the gateway")?;
            self.pending.drain(..done as usize);
            self.done += done;
        }
        Ok(())
    }

    /// The error of the request that begins with the line `first`, as one about the file.
    fn explain(&self, first: u64, error: ClientError) -> anyhow::Error {
        let ClientError::ErrorStatus { code: 400..500, body, .. } = &error else {
            return anyhow!(
                "The gateway has confirmed none from line {first} on: {}",
                failure::message(&error.into())
            );
        };
        let response: Value = serde_json::from_str(body).unwrap_or_default();
        // Map the gateway's line number, which counts within one request, to the pending line of the file.
        let line = response["line"].as_u64().and_then(|line| self.pending.get(line.checked_sub(1)? as usize));
        match (line, response["detail"].as_str()) {
            (Some((number, _)), Some(detail)) => self.bad_line(*number, detail),
            _ => {
                anyhow!("Those from line {first} on were not: {}", response["error"].as_str().unwrap_or(body))
            }
        }
    }

    fn bad_line(&self, number: u64, detail: &str) -> anyhow::Error {
        let first = self.pending.first().map_or(number, |(first, _)| *first);
        anyhow!("Those from line {first} on were not, because of line {number}: {detail}")
    }
}
