//! The log for a person at a terminal: short prefixes, and lines wrapped to its width.

use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use tidegate_admin::report::log_line;
use tidegate_model::text::wrap::COLUMNS;
use tidegate_settings::{CRATE_PREFIX, TARGET_PREFIX};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::Context;

use super::Lines;
use super::fields::text_of;

/// Scripts wait for this line, so it has the same form everywhere.
const READY: &str = "ready";

/// The tracing layer that writes wrapped lines to a terminal.
pub(super) struct TerminalLayer {
    pub lines: Lines,
    pub columns: usize,
}

/// The width of standard error, if it is a terminal that has one. That of `docker run -t` has none while a
/// collector reads it.
pub(super) fn columns() -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(io::stderr()).ok().filter(|size| size.ws_col > 0)?;
    Some(usize::from(size.ws_col).max(COLUMNS))
}

impl<S: Subscriber> Layer<S> for TerminalLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = *event.metadata().level();
        let text = text_of(event);
        let line = if text == READY {
            ready(event.metadata().target())
        } else {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |at| at.as_millis() as u64);
            coloured(log_line::render(now, level.as_str(), &text, self.columns), level)
        };
        self.lines.send(line.as_bytes());
    }
}

fn ready(target: &str) -> String {
    let mut now = String::new();
    let _never_fails = time::SystemTime.format_time(&mut Writer::new(&mut now));
    format!("{now}  INFO {}: {READY}\n", target.replacen(CRATE_PREFIX, TARGET_PREFIX, 1))
}

fn coloured(line: String, level: Level) -> String {
    let colour = match level {
        _ if std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty()) => return line,
        Level::ERROR => 31,
        Level::WARN => 33,
        _ => return line,
    };
    line.replacen(level.as_str(), &format!("\x1b[{colour}m{level}\x1b[0m"), 1)
}
