//! Where the demo is shown: a picture that is drawn again and again on a terminal that is large enough, lines
//! elsewhere, and a table at the end.

use std::fmt::Write as _;
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use tidegate_admin::report::table::bytes;
use tidegate_model::rejections::text::grouped;

use super::DemoArgs;
use super::checker::MessageCounts;
use super::memory::PeakMemory;
use super::picture::{ProgressPicture, SIZE_MIN, ScriptEvent, TerminalFeatures, painted};

/// Time between two lines where there is no picture.
const LINE_EVERY: Duration = Duration::from_secs(2);
/// The width of the backlog bar in a progress line.
const BAR_COLUMNS: u64 = 20;

/// Where the demo writes.
#[derive(Debug)]
pub(crate) struct DemoDisplay {
    start: Instant,
    picture: ProgressPicture,
    /// Messages of all devices and of the whole demo.
    messages: u64,
    /// How the picture is drawn. `None` if progress is printed as plain lines.
    style: Option<TerminalFeatures>,
    /// Lines of the picture that is on the terminal.
    drawn: usize,
    last_line: Option<Instant>,
}

impl DemoDisplay {
    /// A screen on standard output, with the picture if the terminal can show it.
    pub(crate) fn stdout(args: &DemoArgs) -> Self {
        let picture = ProgressPicture::new(args.devices, args.seconds);
        let variable = |name: &str| std::env::var(name).unwrap_or_default();
        let can_show_picture =
            std::io::stdout().is_terminal() && variable("TERM") != "dumb" && fits_picture(size());
        let locale = ["LC_ALL", "LC_CTYPE", "LANG"].map(variable).into_iter().find(|value| !value.is_empty());
        let blocks = locale.unwrap_or_default().to_ascii_lowercase().replace('-', "").contains("utf8");
        let style =
            can_show_picture.then(|| TerminalFeatures { colour: variable("NO_COLOR").is_empty(), blocks });
        let messages = u64::from(args.devices) * u64::from(args.rate) * args.seconds;
        Self { start: Instant::now(), picture, messages, style, drawn: 0, last_line: None }
    }

    /// Time since the demo began.
    pub(crate) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Restarts the clock of the picture, when the devices begin to publish.
    pub(crate) fn begin(&mut self) {
        self.start = Instant::now();
    }

    /// Shows the progress. `waiting` is the gateway's backlog in messages, or `None` while the gateway is
    /// down.
    pub(crate) fn progress(&mut self, tally: MessageCounts, waiting: Option<u64>) {
        self.picture.tally = tally;
        self.picture.waiting = waiting;
        self.picture.sample(self.elapsed());
        if self.style.is_some() {
            self.draw();
        } else if self.last_line.is_none_or(|last| last.elapsed() >= LINE_EVERY) {
            self.last_line = Some(Instant::now());
            write(&format!("{}\n", line(self.elapsed(), &tally, waiting, self.messages)));
        }
    }

    /// Announces a step of the script, such as the cut of the uplink.
    pub(crate) fn event(&mut self, event: ScriptEvent) {
        let elapsed = self.elapsed();
        let sentence = self.picture.event(elapsed, event).to_owned();
        if self.style.is_some() {
            self.draw();
        } else {
            write(&format!("{:6.1} s  {sentence}\n", elapsed.as_secs_f64()));
        }
    }

    /// Shows a line above everything that follows.
    pub(crate) fn say(&mut self, text: &str) {
        self.drawn = 0;
        write(&format!("{text}\n"));
    }

    /// Shows the outcome: a summary below the picture, or else the table with all figures.
    pub(crate) fn end(&mut self, outcome: &DemoOutcome) {
        match self.style {
            Some(style) => write(&format!("\n{}", summary(outcome, style))),
            None => write(&format!("\n{}", table(outcome))),
        }
    }

    /// Draws the picture over the one before.
    fn draw(&mut self) {
        let Some(style) = self.style else { return };
        let lines = self.picture.lines(size().0.max(SIZE_MIN.0) - 1, style);
        let up = if self.drawn > 0 { format!("\x1b[{}A", self.drawn) } else { String::new() };
        let text: String = lines.iter().map(|line| format!("\x1b[K{line}\n")).collect();
        write(&format!("{up}\r{text}"));
        self.drawn = lines.len();
    }
}

/// Writes to standard output and ignores errors: a panic at a closed pipe would leave the child processes.
fn write(text: &str) {
    let mut out = std::io::stdout().lock();
    let _reader_is_gone = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

/// Columns and rows of the terminal; if unknown, the smallest size that fits the picture.
fn size() -> (usize, usize) {
    match rustix::termios::tcgetwinsize(std::io::stdout()) {
        Ok(size) if size.ws_col > 0 && size.ws_row > 0 => (size.ws_col.into(), size.ws_row.into()),
        _ => SIZE_MIN,
    }
}

/// Whether a terminal of this size, in columns and rows, has room for the picture.
fn fits_picture(size: (usize, usize)) -> bool {
    size.0 >= SIZE_MIN.0 && size.1 >= SIZE_MIN.1
}

/// How far the demo is, with a bar for what waits.
fn line(elapsed: Duration, tally: &MessageCounts, waiting: Option<u64>, messages: u64) -> String {
    // Scale the backlog bar to half of all messages, which is the most that can be queued.
    let bar = (waiting.unwrap_or(0) * BAR_COLUMNS * 2).div_ceil(messages.max(1)).min(BAR_COLUMNS);
    let waiting = waiting.map_or_else(|| "gateway down".to_owned(), |waiting| format!("waiting {waiting}"));
    let elapsed = elapsed.as_secs_f64();
    let sent = tally.published;
    let arrived = tally.arrived;
    let text = format!("{elapsed:6.1} s  sent {sent}  arrived {arrived}  {waiting}");
    format!("{text:<54}  {}", "#".repeat(bar as usize)).trim_end().to_owned()
}

/// The write counters of the gateway's store, summed over its runs before and after the kill.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreWriteCounters {
    pub bytes: u64,
    pub syncs: u64,
    /// Messages enqueued.
    pub messages: u64,
}

/// How the demo ended.
#[derive(Clone, Debug, Default)]
pub struct DemoOutcome {
    pub devices: usize,
    /// The counts at the end.
    pub tally: MessageCounts,
    /// Some of the missing messages, as device and number.
    pub examples_of_missing: Vec<(usize, u32)>,
    /// That of the gateway.
    pub peak_memory: PeakMemory,
    pub written: StoreWriteCounters,
    /// Most messages that waited in the gateway.
    pub queued_max: u64,
    /// From the start of the gateway after its kill until it was ready.
    pub restart: Duration,
    /// From the repair of the uplink until the backlog had arrived; `None`: not within the time allowed.
    pub drain: Option<Duration>,
    /// How long the whole demo took.
    pub duration: Duration,
}

impl DemoOutcome {
    /// Whether every message was acknowledged and arrived.
    pub(crate) fn is_success(&self) -> bool {
        self.tally.missing == 0 && self.tally.is_drained()
    }
}

/// The verdict and the main figures, in three lines.
fn summary(outcome: &DemoOutcome, style: TerminalFeatures) -> String {
    let MessageCounts { published, arrived, duplicates, out_of_order, .. } = outcome.tally;
    let twice = match duplicates {
        0 => "no duplicates".to_owned(),
        some => format!("{} duplicates", grouped(some)),
    };
    format!(
        "{}\n  {} of {} messages arrived; {twice}, {} out of order.\n  At most {} waited. Allocated {}, RSS {}. Restart {}.\n{}",
        painted(verdict(outcome).trim_end(), outcome.is_success(), style),
        grouped(arrived),
        grouped(published),
        grouped(out_of_order),
        grouped(outcome.queued_max),
        bytes(outcome.peak_memory.allocated_bytes),
        bytes(outcome.peak_memory.rss_bytes),
        seconds(outcome.restart),
        unoptimised_notice(),
    )
}

/// A line below the figures of an unoptimised program.
fn unoptimised_notice() -> String {
    crate::UNOPTIMISED_NOTICE.map(|notice| format!("  ({notice})\n")).unwrap_or_default()
}

/// The table and the verdict.
pub fn table(outcome: &DemoOutcome) -> String {
    let tally = &outcome.tally;
    let per_message = outcome.written.bytes.checked_div(outcome.written.messages);
    let drain = outcome.drain.map_or_else(|| "did not end in time".to_owned(), seconds);
    let rows = [
        ("published", format!("{} by {} devices", tally.published, outcome.devices)),
        ("acknowledged by the gateway", tally.acknowledged.to_string()),
        ("arrived at the central broker", tally.arrived.to_string()),
        ("lost (acknowledged, not arrived)", tally.missing.to_string()),
        ("duplicates at the central broker", tally.duplicates.to_string()),
        ("out of order", tally.out_of_order.to_string()),
        ("unexpected or damaged", tally.foreign.to_string()),
        ("resent by devices", format!("{} after {} reconnects", tally.resent, tally.reconnects)),
        ("most messages queued", outcome.queued_max.to_string()),
        ("gateway's peak allocated memory", bytes(outcome.peak_memory.allocated_bytes)),
        ("gateway's peak RSS", bytes(outcome.peak_memory.rss_bytes)),
        ("written per message", per_message.map_or_else(|| "unknown".to_owned(), bytes)),
        ("written and synced in both runs", written(&outcome.written)),
        ("restart after the kill took", seconds(outcome.restart)),
        ("backlog drained in", drain),
        ("duration", seconds(outcome.duration)),
    ];
    let mut text = String::new();
    for (label, value) in rows {
        writeln!(text, "  {label:<34} {value}").expect("a String takes every write");
    }
    text.push_str(&unoptimised_notice());
    text.push_str(&verdict(outcome));
    text
}

fn written(written: &StoreWriteCounters) -> String {
    format!("{} in {} syncs for {} messages", bytes(written.bytes), written.syncs, written.messages)
}

fn seconds(duration: Duration) -> String {
    format!("{:.2} s", duration.as_secs_f64())
}

fn verdict(outcome: &DemoOutcome) -> String {
    if outcome.tally.missing == 0 && outcome.is_success() {
        return "PASSED: every acknowledged message arrived at the central broker\n".to_owned();
    }
    if outcome.tally.missing == 0 {
        let waiting = outcome.tally.published - outcome.tally.acknowledged.min(outcome.tally.published);
        return format!("FAILED: {waiting} messages were not acknowledged in time\n");
    }
    let examples: Vec<String> =
        outcome.examples_of_missing.iter().map(|(device, number)| format!("{device}/{number}")).collect();
    let missing = outcome.tally.missing;
    format!(
        "FAILED: {missing} acknowledged messages did not arrive, such as (device/number) {}\n",
        examples.join(" ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drained() -> MessageCounts {
        MessageCounts { published: 10, acknowledged: 10, arrived: 10, ..MessageCounts::default() }
    }

    #[test]
    fn a_line_fits_80_columns_and_its_bar_grows_with_what_waits() {
        let tally = MessageCounts { published: 9_999_999, arrived: 9_999_999, ..MessageCounts::default() };
        let bar = |waiting: Option<u64>| {
            let line = line(Duration::from_secs(600), &tally, waiting, 20_000_000);
            assert!(line.len() < 80, "{line}");
            line.matches('#').count()
        };
        assert_eq!([Some(0), Some(1), Some(5_000_000), Some(20_000_000), None].map(bar), [0, 1, 10, 20, 0]);
    }

    #[test]
    fn the_summary_fits_80_columns() {
        let tally = MessageCounts {
            published: 20_000_000,
            acknowledged: 20_000_000,
            arrived: 20_000_000,
            duplicates: 10_000,
            ..MessageCounts::default()
        };
        let outcome = DemoOutcome {
            tally,
            queued_max: 10_000_000,
            drain: Some(Duration::from_secs(25)),
            ..DemoOutcome::default()
        };
        let text = summary(&outcome, TerminalFeatures::default());
        assert!(text.lines().all(|line| line.len() < 80), "{text}");
        assert!(text.starts_with("PASSED") && text.contains("10,000 duplicates"), "{text}");
    }

    #[test]
    fn both_forms_give_the_allocated_memory_beside_the_rss_and_name_an_unoptimised_build() {
        let peak_memory = PeakMemory { allocated_bytes: 3 << 20, rss_bytes: 21 << 20 };
        let outcome = DemoOutcome { peak_memory, ..DemoOutcome::default() };
        for text in [table(&outcome), summary(&outcome, TerminalFeatures::default())] {
            let (allocated, rss) = text.split_once("RSS").unwrap();
            assert!(allocated.contains("3.0 MiB") && rss.contains("21.0 MiB"), "{text}");
            assert_eq!(text.contains("not optimised"), option_env!("BUILT_UNOPTIMISED").is_some());
        }
    }

    #[test]
    fn duplicates_are_shown_and_do_not_fail_the_demo() {
        let tally = MessageCounts { duplicates: 3, ..drained() };
        let outcome = DemoOutcome { tally, ..DemoOutcome::default() };
        assert!(outcome.is_success());
        let text = table(&outcome);
        assert!(text.contains("PASSED"), "{text}");
        assert!(text.lines().any(|line| line.contains("duplicates") && line.ends_with(" 3")), "{text}");
    }

    #[test]
    fn a_lost_message_fails_the_demo_and_is_named() {
        let tally = MessageCounts { missing: 1, arrived: 9, ..drained() };
        let outcome = DemoOutcome { tally, examples_of_missing: vec![(4, 17)], ..DemoOutcome::default() };
        assert!(!outcome.is_success());
        let text = table(&outcome);
        assert!(text.contains("FAILED: 1 acknowledged messages") && text.contains("4/17"), "{text}");
    }

    #[test]
    fn a_message_that_was_never_acknowledged_fails_the_demo() {
        let tally = MessageCounts { acknowledged: 9, arrived: 9, ..drained() };
        let outcome = DemoOutcome { tally, ..DemoOutcome::default() };
        assert!(!outcome.is_success());
        assert!(table(&outcome).contains("FAILED: 1 messages were not acknowledged"));
    }

    #[test]
    fn written_bytes_are_divided_by_the_messages_of_both_lives() {
        let written = StoreWriteCounters { bytes: 4096, syncs: 7, messages: 4 };
        let text = table(&DemoOutcome { written, ..DemoOutcome::default() });
        assert!(text.lines().any(|line| line.contains("per message") && line.ends_with("1.0 KiB")), "{text}");
    }

    #[test]
    fn the_picture_needs_both_its_columns_and_its_rows() {
        assert!(fits_picture((80, 24)));
        assert!(!fits_picture((200, 10)));
        assert!(!fits_picture((40, 100)));
    }
}
