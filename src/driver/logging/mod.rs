//! Log output: structured lines on standard error, for a terminal, the journal or a collector. A
//! [`LogFile`] gets the same events through a queue of its own.
//!
//! Lines go to their own thread through a queue of [`LINES_WAITING_MAX`]. A stalled reader of standard error
//! never stalls the broker: lines are dropped and counted, and the count is logged when there is room again.
//!
//! An event is one line, whatever a peer has put into its text: see `one_line`. Only the format `auto` on a
//! terminal wraps lines, and indents what follows the first.

mod fields;
mod file;
mod last_lines;
mod terminal;

use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use memchr::memmem;
use tidegate_model::rejections::text::is_unprintable;
use tidegate_settings::{CRATE_PREFIX, DirectiveError, LogFormat, LogSettings, TARGET_PREFIX};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_appender::non_blocking::{ErrorCounter, NonBlocking, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{Compact, Format, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, reload};

use fields::FieldFormatter;
pub use file::LogFile;

/// Log lines that may wait for the reader of standard error.
pub(crate) const LINES_WAITING_MAX: usize = 4096;
/// The longest that the end of the process waits for the reader of a log.
pub(crate) const LAST_LINES_WAIT: Duration = Duration::from_secs(1);
/// Overrides the configured level, with the same syntax.
pub const LEVEL_VARIABLE: &str = "TIDEGATE_LOG";

/// Why logging cannot start.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The directives do not parse.
    #[error("{place}: \"{directives}\" is no log level: {reason}")]
    BadLevel {
        /// The configuration key or environment variable that has the directives.
        place: &'static str,
        /// The directives as they were written.
        directives: String,
        /// Why the directives do not parse.
        reason: DirectiveError,
    },
    /// Logging was already started in this process.
    #[error("logging was started before")]
    StartedBefore,
}

/// Keeps the log's thread alive; dropping it writes out what waits, for a second at most.
pub struct LogGuard {
    level: Option<LevelSwitch>,
    workers: Vec<Worker>,
}

/// The thread that writes to one reader of the log.
struct Worker(Option<WorkerGuard>);

impl Drop for Worker {
    /// If the queue is full, the library's guard complains on standard output, which often has the same
    /// stalled reader. So it is dropped on a thread that the process need not wait for.
    fn drop(&mut self) {
        let guard = self.0.take();
        let (done, is_done) = sync_channel::<()>(0);
        let _is_dropped_here_otherwise = std::thread::Builder::new().spawn(move || {
            drop(guard);
            drop(done);
        });
        let _reader_may_be_stalled = is_done.recv_timeout(LAST_LINES_WAIT);
    }
}

/// Changes what is logged while the process runs.
#[derive(Clone)]
pub struct LevelSwitch {
    handle: Option<reload::Handle<Targets, Registry>>,
    /// The level of `--verbose` or [`LEVEL_VARIABLE`], which wins over the configuration.
    variable: Option<String>,
}

/// Directives that were checked.
#[derive(Debug)]
pub struct LogDirectives {
    filter: Targets,
    directives: String,
}

impl LogDirectives {
    /// The directives as they were written.
    pub fn as_str(&self) -> &str {
        &self.directives
    }
}

impl LevelSwitch {
    /// Checks directives; those of the environment win.
    ///
    /// # Errors
    /// When they do not parse.
    pub fn prepare(&self, directives: &str) -> Result<LogDirectives, LogError> {
        let directives = self.variable.as_deref().unwrap_or(directives);
        Ok(LogDirectives { filter: filter("log.level", directives)?, directives: directives.to_owned() })
    }

    /// Puts directives into force.
    pub fn set(&self, level: LogDirectives) {
        if let Some(handle) = &self.handle {
            // Replace the log filter. Ignore the error, which occurs only once the log has shut down.
            let _ = handle.reload(level.filter);
        }
    }
}

impl LogGuard {
    /// A handle that changes the log level while the process runs.
    pub fn level_switch(&self) -> LevelSwitch {
        self.level.clone().unwrap_or(LevelSwitch { handle: None, variable: None })
    }
}

/// Starts the process's log. `level` is the value of [`LEVEL_VARIABLE`], `journal_stream` of
/// `JOURNAL_STREAM`.
///
/// # Errors
/// When the level does not parse, or when a log was started before.
pub fn start(
    settings: &LogSettings,
    file: Option<LogFile>,
    level: Option<&str>,
    journal_stream: Option<&str>,
) -> Result<LogGuard, LogError> {
    let format = match settings.format {
        LogFormat::Auto if is_the_journal(journal_stream) => LogFormat::Journald,
        LogFormat::Auto => LogFormat::Human,
        format => format,
    };
    let filter = match level {
        Some(directives) => filter(LEVEL_VARIABLE, directives)?,
        None => filter("log.level", &settings.level)?,
    };
    let (to_stderr, mut guard) = lines(io::stderr(), format);
    let mut file_layer = None;
    if let Some(file) = file {
        let format = if format == LogFormat::Json { format } else { LogFormat::Human };
        let (to_file, file_guard) = lines(file, format);
        guard.workers.extend(file_guard.workers);
        file_layer = Some(layer(format, false, to_file));
    }
    let columns = if settings.format == LogFormat::Auto { terminal::columns() } else { None };
    let layer = match columns {
        Some(columns) => terminal::TerminalLayer { lines: to_stderr, columns }.boxed(),
        None => layer(format, io::stderr().is_terminal(), to_stderr),
    };
    let (filter, handle) = reload::Layer::new(filter);
    guard.level = Some(LevelSwitch { handle: Some(handle), variable: level.map(str::to_owned) });
    let subscriber = tracing_subscriber::registry().with(filter).with(layer).with(file_layer);
    subscriber.with(last_lines::LastLinesLayer).try_init().map_err(|_| LogError::StartedBefore)?;
    Ok(guard)
}

fn filter(place: &'static str, directives: &str) -> Result<Targets, LogError> {
    LogSettings::directives(directives).map_err(|error| LogError::BadLevel {
        place,
        directives: directives.to_owned(),
        reason: error,
    })
}

/// Whether standard error is connected to the journal. systemd names the journal's socket by device and
/// inode, and standard error may have been redirected since.
fn is_the_journal(journal_stream: Option<&str>) -> bool {
    let Some((device, inode)) = journal_stream.and_then(|stream| stream.split_once(':')) else {
        return false;
    };
    let Ok(stat) = rustix::fs::fstat(io::stderr()) else { return false };
    device.parse() == Ok(stat.st_dev) && inode.parse() == Ok(stat.st_ino)
}

fn layer<S>(format: LogFormat, colours: bool, lines: Lines) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let layer = tracing_subscriber::fmt::layer().with_writer(lines);
    match format {
        LogFormat::Json => layer.json().flatten_event(true).with_ansi(false).boxed(),
        LogFormat::Journald => {
            let compact = Format::default().compact().without_time().with_ansi(false);
            layer.with_ansi(false).fmt_fields(FieldFormatter).event_format(Prioritised(compact)).boxed()
        }
        LogFormat::Human | LogFormat::Auto => layer.with_ansi(colours).fmt_fields(FieldFormatter).boxed(),
    }
}

/// Precedes each line by its syslog priority, as the journal reads it.
struct Prioritised(Format<Compact, ()>);

impl<S, N> FormatEvent<S, N> for Prioritised
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        write!(writer, "<{}>", priority(*event.metadata().level()))?;
        self.0.format_event(context, writer, event)
    }
}

fn priority(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    }
}

/// The bounded queue to the log's thread. It drops lines rather than wait.
struct Lines {
    queue: NonBlocking,
    dropped: ErrorCounter,
    reported: Arc<AtomicUsize>,
    format: LogFormat,
}

fn lines(target: impl Write + Send + 'static, format: LogFormat) -> (Lines, LogGuard) {
    let builder = NonBlockingBuilder::default().lossy(true).thread_name("log");
    let (queue, worker) = builder.buffered_lines_limit(LINES_WAITING_MAX).finish(target);
    let dropped = queue.error_counter();
    let guard = LogGuard { level: None, workers: vec![Worker(Some(worker))] };
    (Lines { queue, dropped, reported: Arc::default(), format }, guard)
}

impl Lines {
    /// Queues a line, behind the number of lines that were dropped before it. Both take one place in the
    /// queue, or a slow reader would get nothing but those numbers.
    fn send(&self, line: &[u8]) {
        let mut queue = self.queue.clone();
        let dropped = self.dropped.dropped_lines();
        let reported = self.reported.fetch_max(dropped, Ordering::Relaxed);
        let report = if dropped > reported { report(self.format, dropped - reported) } else { String::new() };
        let _never_fails = queue.write_all(&[report.as_bytes(), line].concat());
        if self.dropped.dropped_lines() > dropped {
            // Restore the count of reported drops, since the line that reports them was dropped too.
            self.reported.fetch_min(reported, Ordering::Relaxed);
        }
    }
}

/// Writes one line, with the documented target: `tidegate::store`, not `tidegate_store`.
struct LineWriter<'a> {
    lines: &'a Lines,
    /// The text that locates the target in a line, up to the end of its [`CRATE_PREFIX`]; `None` for the
    /// events of libraries.
    before_part: Option<&'static str>,
}

impl Write for LineWriter<'_> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let line = one_line(&String::from_utf8_lossy(event), self.lines.format).into_bytes();
        let line = &line[..];
        let end = |text: &str| Some(memmem::find(line, text.as_bytes())? + text.len());
        let Some(part) = self.before_part.and_then(end) else {
            self.lines.send(line);
            return Ok(event.len());
        };
        let before = &line[..part - CRATE_PREFIX.len()];
        self.lines.send(&[before, TARGET_PREFIX.as_bytes(), &line[part..]].concat());
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Lines {
    type Writer = LineWriter<'a>;

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> LineWriter<'a> {
        // In JSON, search for the target by its key, since the message before it may contain the crate prefix too.
        let before_part =
            if self.format == LogFormat::Json { "\"target\":\"tidegate_" } else { CRATE_PREFIX };
        let is_ours = event.target().starts_with(CRATE_PREFIX);
        LineWriter { before_part: is_ours.then_some(before_part), ..self.make_writer() }
    }

    fn make_writer(&'a self) -> LineWriter<'a> {
        LineWriter { lines: self, before_part: None }
    }
}

/// Escapes line breaks but the last, control characters and direction marks. The colours of a terminal stay.
fn one_line(event: &str, format: LogFormat) -> String {
    let text = event.strip_suffix('\n').unwrap_or(event);
    let is_colour = |at: usize| {
        if format != LogFormat::Human {
            return false;
        }
        let code = text[at..].strip_prefix("\x1b[");
        code.is_some_and(|code| {
            code.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';').starts_with('m')
        })
    };
    let mut line = String::with_capacity(event.len());
    for (at, c) in text.char_indices() {
        match format {
            _ if !is_unprintable(c) || is_colour(at) => line.push(c),
            LogFormat::Json => line.push_str(&format!("\\u{:04x}", u32::from(c))),
            _ => line.extend(c.escape_default()),
        }
    }
    line + "\n"
}

fn report(format: LogFormat, lines: usize) -> String {
    let text = "log lines were dropped because standard error is not read fast enough";
    match format {
        LogFormat::Json => format!("{{\"level\":\"WARN\",\"message\":\"{text}\",\"lines\":{lines}}}\n"),
        LogFormat::Journald => format!("<4>{lines} {text}\n"),
        LogFormat::Human | LogFormat::Auto => format!("WARN {lines} {text}\n"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::sync::mpsc::{Receiver, sync_channel};

    use super::*;

    /// Collects what is written; each write first waits for a permit if there is a gate.
    struct Sink {
        text: Arc<Mutex<Vec<u8>>>,
        gate: Option<Receiver<()>>,
    }

    impl Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if let Some(gate) = &self.gate {
                let _closed_means_open = gate.recv();
            }
            self.text.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn directives_name_levels_for_all_and_for_parts() {
        let filter = LogSettings::directives("info, tidegate::bridge=debug,, tidegate::store=warn").unwrap();
        let shown = |target: &str, level| filter.would_enable(target, &level);
        assert!(shown("tidegate_driver", Level::INFO) && !shown("tidegate_driver", Level::DEBUG));
        assert!(shown("tidegate_bridge::link", Level::DEBUG));
        assert!(LogSettings::directives("tidegate=loud").is_err());
        assert!(!LogSettings::directives("off").unwrap().would_enable("tidegate", &Level::ERROR));
    }

    fn logged(format: LogFormat, gate: Option<Receiver<()>>, log: impl FnOnce()) -> String {
        let text = Arc::default();
        let (lines, guard) = lines(Sink { text: Arc::clone(&text), gate }, format);
        let subscriber = tracing_subscriber::registry().with(layer(format, false, lines));
        tracing::subscriber::with_default(subscriber, log);
        drop(guard);
        String::from_utf8(text.lock().unwrap().clone()).unwrap()
    }

    #[test]
    fn lines_for_the_journal_start_with_their_priority_and_have_no_time() {
        let text = logged(LogFormat::Journald, None, || {
            tracing::warn!(queue = "a", "nearly full");
            tracing::info!("up");
        });
        assert_eq!(
            text,
            "<4> WARN tidegate::driver::logging::tests: nearly full queue=\"a\"\n<6> INFO tidegate::driver::logging::tests: up\n"
        );
    }

    #[test]
    fn all_parts_of_the_program_have_one_name_in_the_log() {
        for format in [LogFormat::Human, LogFormat::Json, LogFormat::Journald] {
            let text = logged(format, None, || tracing::info!(target: "tidegate_store::ring", "tidegate_up"));
            assert!(text.contains("tidegate::store::ring") && text.contains("tidegate_up"), "{text}");
        }
        let filter = LogSettings::directives("warn,tidegate::store=debug,tidegate::fleet=debug").unwrap();
        assert!(filter.would_enable("tidegate_store::engine::writer", &Level::DEBUG));
        assert!(filter.would_enable("tidegate_admin::fleet::reporter", &Level::DEBUG));
        assert!(!filter.would_enable("tidegate_broker", &Level::DEBUG));
        assert!(!filter.would_enable("tidegate_admin::routes", &Level::DEBUG));
    }

    #[test]
    fn lines_for_a_collector_are_json_objects() {
        let text = logged(LogFormat::Json, None, || tracing::error!(code = 7, "gone"));
        let line: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(line["level"], "ERROR");
        assert_eq!(line["message"], "gone");
        assert_eq!(line["code"], 7);
        let report: serde_json::Value = serde_json::from_str(&report(LogFormat::Json, 3)).unwrap();
        assert_eq!(report["lines"], 3);
    }

    #[test]
    fn a_reader_that_stalls_costs_lines_and_never_time_and_their_number_is_told() {
        let (open, gate) = sync_channel(1);
        let text: Arc<Mutex<Vec<u8>>> = Arc::default();
        let (lines, _guard) = lines(Sink { text: Arc::clone(&text), gate: Some(gate) }, LogFormat::Human);
        let dropped = lines.dropped.clone();
        let subscriber = tracing_subscriber::registry().with(layer(LogFormat::Human, false, lines));
        let told = || String::from_utf8_lossy(&text.lock().unwrap()).contains("log lines were dropped");
        tracing::subscriber::with_default(subscriber, || {
            // Nothing is read meanwhile: this loop ends only because writing does not wait.
            for number in 0..LINES_WAITING_MAX + 100 {
                tracing::info!(number, "early");
            }
            assert!(dropped.dropped_lines() >= 90, "{}", dropped.dropped_lines());
            drop(open);
            let end = std::time::Instant::now() + std::time::Duration::from_secs(60);
            while !told() && std::time::Instant::now() < end {
                tracing::info!("late");
                std::thread::yield_now();
            }
        });
        let text = String::from_utf8_lossy(&text.lock().unwrap()).into_owned();
        let count = text.lines().find_map(|line| line.strip_prefix("WARN ")?.split(' ').next()?.parse().ok());
        assert!(count >= Some(90_usize), "{count:?}");
    }

    #[test]
    fn a_level_that_does_not_parse_is_refused_with_the_name_of_its_place() {
        let error = filter(LEVEL_VARIABLE, "tidegate=loud").unwrap_err();
        assert!(error.to_string().starts_with("TIDEGATE_LOG: \"tidegate=loud\""), "{error}");
    }

    #[test]
    fn a_journal_stream_that_is_not_standard_error_is_not_the_journal() {
        assert!(!is_the_journal(None));
        assert!(!is_the_journal(Some("0:0")));
        assert!(!is_the_journal(Some("nonsense")));
    }

    #[test]
    fn a_text_of_a_peer_cannot_start_a_line_or_turn_its_direction() {
        let said = "no\n<3>ERROR forged\r\u{2028}\u{202e}\x1b[2J";
        for format in [LogFormat::Human, LogFormat::Json, LogFormat::Journald] {
            let text = logged(format, None, || tracing::warn!(why = %said, "refused: {said}"));
            assert!(!text.strip_suffix('\n').unwrap().contains(is_unprintable), "{text}");
            match format {
                LogFormat::Json => {
                    assert_eq!(serde_json::from_str::<serde_json::Value>(&text).unwrap()["why"], said)
                }
                _ => assert!(text.contains(r"no\n<3>ERROR forged\r\u{2028}\u{202e}"), "{text}"),
            }
        }
        assert_eq!(one_line("\x1b[33mWARN\x1b[0m\n", LogFormat::Human), "\x1b[33mWARN\x1b[0m\n");
    }
}
