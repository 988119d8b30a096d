//! `GET /api/v1/log?after=`: the last lines of the log.
//!
//! A process has one log, so the lines are kept in one static buffer, which the driver's logging fills.
//! Bounds: [`LINES_MAX`] lines and [`BYTES_MAX`] in all.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use axum::extract::Query;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use tidegate_model::rejections::text::plain;

/// The most lines that are kept.
pub const LINES_MAX: usize = 500;
/// The most memory that the kept lines use, in bytes.
pub(crate) const BYTES_MAX: usize = 100 << 10;
/// The length at which the text of a line is truncated.
const TEXT_BYTES_MAX: usize = 2000;
/// Memory of a line beside its texts.
const LINE_BYTES: usize = size_of::<LogLine>();

/// A log line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// The line's number, counted from 1 at the start of the process.
    pub number: u64,
    /// When the line was logged, in milliseconds since 1970.
    pub at: u64,
    /// `error`, `warn` or `info`.
    pub level: String,
    /// The part of the program that logged the line.
    pub part: String,
    /// Message and fields, without control characters.
    pub text: String,
}

impl LogLine {
    fn bytes(&self) -> usize {
        LINE_BYTES + self.level.len() + self.part.len() + self.text.len()
    }
}

/// The response of `GET /api/v1/log`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogResponse {
    /// Version of the interface.
    pub api: u32,
    /// The time of the response, in milliseconds since 1970.
    pub now: u64,
    /// The requested lines, the oldest first.
    pub lines: Vec<LogLine>,
    /// The number of requested lines that are no longer kept.
    pub missed: u64,
    /// The `?after=` of the next request.
    pub next: u64,
}

#[derive(Debug)]
struct Tail {
    lines: VecDeque<LogLine>,
    bytes: usize,
    last: u64,
}

static TAIL: Mutex<Tail> = Mutex::new(Tail::new());

fn tail() -> MutexGuard<'static, Tail> {
    // Ignore a poisoned lock: no code panics while a line is half added.
    TAIL.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Tail {
    const fn new() -> Self {
        Self { lines: VecDeque::new(), bytes: 0, last: 0 }
    }

    fn add(&mut self, line: LogLine) {
        self.last += 1;
        let line = LogLine { number: self.last, ..line };
        self.bytes += line.bytes();
        self.lines.push_back(line);
        while self.lines.len() > LINES_MAX || self.bytes > BYTES_MAX {
            let Some(oldest) = self.lines.pop_front() else { return };
            self.bytes -= oldest.bytes();
        }
    }

    /// The lines after number `after`. A number beyond the last is from an earlier process, and selects all
    /// lines.
    fn after(&self, after: u64, now: u64) -> LogResponse {
        debug_assert!(
            self.lines.back().is_none_or(|line| line.number == self.last),
            "the newest line has the last number"
        );
        let after = if after > self.last { 0 } else { after };
        let lines: Vec<LogLine> = self.lines.iter().filter(|line| line.number > after).cloned().collect();
        let first = lines.first().map_or(self.last + 1, |line| line.number);
        let missed = if after == 0 { 0 } else { first - after - 1 };
        LogResponse { api: 1, now, lines, missed, next: self.last }
    }
}

fn millis() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Appends a line to the buffer. Does no IO, and waits only for the buffer's lock.
pub fn keep(level: &str, part: &str, text: &str) {
    let line = LogLine {
        number: 0,
        at: millis(),
        level: level.to_lowercase(),
        part: part.to_owned(),
        text: plain(text, TEXT_BYTES_MAX).into(),
    };
    tail().add(line);
}

/// The lines behind number `after`; 0: all that are kept.
pub fn lines(after: u64) -> LogResponse {
    tail().after(after, millis())
}

#[derive(Deserialize)]
struct LogQuery {
    after: Option<u64>,
}

/// The routes that operators may call.
pub(crate) fn router() -> Router {
    Router::new().route("/api/v1/log", get(log))
}

async fn log(Query(wanted): Query<LogQuery>) -> Response {
    Json(lines(wanted.after.unwrap_or(0))).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> LogLine {
        LogLine { text: text.into(), ..LogLine::default() }
    }

    #[test]
    fn who_asks_again_gets_what_is_new_and_hears_what_it_has_missed() {
        let mut tail = Tail::new();
        for number in 0..3 {
            tail.add(line(&number.to_string()));
        }
        let found = tail.after(0, 7);
        assert_eq!((found.lines.len(), found.missed, found.next, found.now), (3, 0, 3, 7));
        assert_eq!(tail.after(2, 7).lines, [LogLine { number: 3, ..line("2") }]);
        assert!(tail.after(3, 7).lines.is_empty());
        assert_eq!(tail.after(900, 7).lines.len(), 3, "the process was started anew");
        for _ in 0..LINES_MAX {
            tail.add(line("x"));
        }
        let found = tail.after(1, 7);
        assert_eq!((found.lines.len(), found.missed), (LINES_MAX, 2));
        assert_eq!(tail.after(503, 7).missed, 0);
    }

    #[test]
    fn long_lines_take_the_place_of_many() {
        let mut tail = Tail::new();
        for _ in 0..LINES_MAX {
            tail.add(line(&"x".repeat(TEXT_BYTES_MAX)));
        }
        assert!(tail.bytes <= BYTES_MAX && tail.lines.len() < 60, "{} lines", tail.lines.len());
        assert_eq!(tail.bytes, tail.lines.iter().map(LogLine::bytes).sum::<usize>());
    }
}
