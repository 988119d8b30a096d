//! The picture that the demo draws on a terminal: the path of the messages, the gateway's backlog as a curve,
//! and the events so far. Pure.
//!
//! The picture also works without colours and in plain ASCII. Bound: `SAMPLES_MAX`.

use std::fmt::Write as _;
use std::time::Duration;

use tidegate_model::rejections::text::grouped;

use super::checker::MessageCounts;

/// The most samples of the curve. At this count every second one is discarded.
const SAMPLES_MAX: usize = 4096;
/// Rows of the curve.
const ROWS: usize = 6;
/// The columns left of the curve, for the labels of its axis.
const MARGIN: usize = 12;
/// The picture takes no more than this of a wide terminal.
const WIDTH_MAX: usize = 118;
/// The smallest terminal that can show the picture, in columns and rows.
pub(crate) const SIZE_MIN: (usize, usize) = (76, 23);
/// The columns for the central broker's label and its count of up to ten characters.
const CENTER_COLUMNS: usize = 19;
/// How long the devices' messages take to arrive when they have stopped, as a share of the time before.
const REST_SHARE: f64 = 0.12;

/// What is done to the gateway and its uplink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptEvent {
    /// The uplink is cut.
    Cut,
    /// The gateway is killed.
    Killed,
    /// The gateway runs again.
    Restarted,
    /// The uplink is repaired.
    Repaired,
    /// The devices stop.
    Stopped,
}

impl ScriptEvent {
    /// What the demo says. `messages` is the number that the event is about.
    pub(crate) fn sentence(self, messages: u64) -> String {
        let messages = grouped(messages);
        match self {
            Self::Cut => "The uplink is CUT. The gateway keeps what the devices send.".into(),
            Self::Killed => format!("The gateway is KILLED (kill -9) with {messages} acknowledged messages."),
            Self::Restarted => format!("It restarted with {messages} messages. The uplink is still cut."),
            Self::Repaired => "The uplink is BACK. The backlog goes to the central broker.".into(),
            Self::Stopped => "The devices stop. The rest arrives.".into(),
        }
    }

    /// The event's label below the curve, if it has one.
    fn mark(self) -> Option<&'static str> {
        match self {
            Self::Cut => Some("uplink cut"),
            Self::Killed => Some("killed"),
            Self::Repaired => Some("uplink back"),
            Self::Restarted | Self::Stopped => None,
        }
    }
}

/// What the terminal can show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TerminalFeatures {
    pub colour: bool,
    /// Whether Unicode line and block characters can be used.
    pub blocks: bool,
}

/// Everything that is drawn.
#[derive(Clone, Debug, Default)]
pub struct ProgressPicture {
    /// Simulated devices.
    pub devices: u16,
    /// How long the devices publish.
    pub seconds: u64,
    /// Messages so far.
    pub tally: MessageCounts,
    /// Messages in the gateway; `None` while it is down.
    pub waiting: Option<u64>,
    samples: Vec<(f64, Option<u64>)>,
    events: Vec<(f64, ScriptEvent, String)>,
}

impl ProgressPicture {
    pub fn new(devices: u16, seconds: u64) -> Self {
        Self { devices, seconds, ..Self::default() }
    }

    /// Adds what waits now to the curve.
    pub fn sample(&mut self, elapsed: Duration) {
        if self.samples.len() >= SAMPLES_MAX {
            let mut index = 0;
            self.samples.retain(|_| {
                index += 1;
                index % 2 == 0
            });
        }
        self.samples.push((elapsed.as_secs_f64(), self.waiting));
    }

    /// Records the event, and returns the sentence for it.
    pub fn event(&mut self, elapsed: Duration, event: ScriptEvent) -> &str {
        let messages = match event {
            // Count only acknowledged messages that have not arrived: the devices resend all others.
            ScriptEvent::Killed => self.tally.missing,
            _ => self.waiting.unwrap_or(0),
        };
        let sentence = event.sentence(messages);
        self.events.push((elapsed.as_secs_f64(), event, sentence));
        self.events.last().map_or("", |(_, _, sentence)| sentence)
    }

    fn has(&self, event: ScriptEvent) -> bool {
        self.events.iter().any(|(_, known, _)| *known == event)
    }

    fn is_cut(&self) -> bool {
        self.has(ScriptEvent::Cut) && !self.has(ScriptEvent::Repaired)
    }

    fn is_killed(&self) -> bool {
        self.has(ScriptEvent::Killed) && !self.has(ScriptEvent::Restarted)
    }

    /// The lines, each at most `width` columns wide.
    pub fn lines(&self, width: usize, style: TerminalFeatures) -> Vec<String> {
        let width = width.min(WIDTH_MAX);
        let mut lines = self.path_lines(width, style);
        lines.push(String::new());
        lines.extend(self.curve(width - MARGIN, style));
        lines.push(String::new());
        lines.extend(self.events.iter().map(|(at, _, sentence)| format!("{at:6.1} s  {sentence}")));
        lines
    }

    /// The two lines that show the path from the devices to the central broker, with the counts at each stop.
    fn path_lines(&self, width: usize, style: TerminalFeatures) -> Vec<String> {
        let gateway_at = width / 3;
        let center_at = width - CENTER_COLUMNS;
        let dash = if style.blocks { "─" } else { "-" };
        let arrow = |length: usize| format!("{}>", dash.repeat(length - 1));
        let devices = format!("  {} devices ", self.devices);
        let gateway = if self.is_killed() { "X KILLED" } else { "GATEWAY" };
        let length = center_at - gateway_at - gateway.len() - 2;
        let uplink = if self.is_cut() {
            let broken = " X CUT X ";
            let side = (length - broken.len()) / 2;
            format!("{}{broken}{}", dash.repeat(side), dash.repeat(length - broken.len() - side))
        } else {
            arrow(length)
        };
        let waiting =
            self.waiting.map_or_else(|| "is down".to_owned(), |waiting| format!("{} wait", grouped(waiting)));
        let sent = format!("  {} sent", grouped(self.tally.published));
        vec![
            format!(
                "{devices}{} {} {} CENTRAL BROKER",
                arrow(gateway_at - devices.len() - 1),
                if self.is_killed() { paint(gateway, RED, style) } else { paint(gateway, BOLD, style) },
                paint(&uplink, if self.is_cut() { RED } else { GREEN }, style),
            ),
            format!(
                "{sent:<gateway_at$}{waiting:<0$}{1} arrived",
                center_at - gateway_at,
                grouped(self.tally.arrived)
            ),
        ]
    }

    /// The lines of the chart of the gateway's backlog over time.
    fn curve(&self, columns: usize, style: TerminalFeatures) -> Vec<String> {
        let now = self.samples.last().map_or(0.0, |(at, _)| *at);
        let span = (self.seconds as f64 * (1.0 + REST_SHARE)).max(now) + 0.001;
        let column_of = |at: f64| ((at / span * columns as f64) as usize).min(columns - 1);
        let mut heights: Vec<Option<Option<u64>>> = vec![None; columns];
        for (at, waiting) in &self.samples {
            let column = &mut heights[column_of(*at)];
            // Keep the column's largest backlog, or "down" if any sample is, so that a short downtime shows.
            *column =
                Some(column.map_or(*waiting, |known| known.and_then(|known| waiting.map(|w| w.max(known)))));
        }
        let mut last = None;
        let mut heights: Vec<_> = heights
            .into_iter()
            .map(|height| {
                last = height.or(last);
                last
            })
            .collect();
        heights.truncate(column_of(now) + 1);
        let most = self.samples.iter().filter_map(|(_, waiting)| *waiting).max().unwrap_or(0);
        let mut lines: Vec<String> =
            (0..ROWS).rev().map(|row| self.row(row, &heights, most, &column_of, style)).collect();
        lines.push(self.marks(columns, &column_of));
        lines
    }

    fn row(
        &self,
        row: usize,
        heights: &[Option<Option<u64>>],
        most: u64,
        column_of: &dyn Fn(f64) -> usize,
        style: TerminalFeatures,
    ) -> String {
        let label = match row {
            0 => "0".to_owned(),
            row if row == ROWS - 1 => grouped(most),
            row if row == ROWS / 2 => "waiting".to_owned(),
            _ => String::new(),
        };
        let at =
            |event| self.events.iter().find(|(_, known, _)| *known == event).map(|(at, ..)| column_of(*at));
        let cut = at(ScriptEvent::Cut).unwrap_or(usize::MAX);
        let back = at(ScriptEvent::Repaired).unwrap_or(usize::MAX);
        let mut line = format!("{label:>0$} {1}", MARGIN - 2, if style.blocks { "│" } else { "|" });
        let mut painted = "";
        for (column, height) in heights.iter().enumerate() {
            let colour = if (cut..back).contains(&column) { RED } else { GREEN };
            if style.colour && colour != painted {
                line += colour;
                painted = colour;
            }
            line.push(match height {
                Some(Some(waiting)) => block(*waiting, most, row, style),
                Some(None) if row < 2 => 'X',
                _ => ' ',
            });
        }
        if !painted.is_empty() {
            line += PLAIN;
        }
        line
    }

    /// The line below the curve, with each event's label at its time.
    fn marks(&self, columns: usize, column_of: &dyn Fn(f64) -> usize) -> String {
        let mut line = " ".repeat(MARGIN);
        for (at, event, _) in &self.events {
            let column = MARGIN + column_of(*at);
            if let Some(mark) = event.mark()
                && column >= line.len()
                && column + mark.len() < MARGIN + columns
            {
                write!(line, "{}^{mark} ", " ".repeat(column - line.len()))
                    .expect("a String takes every write");
            }
        }
        line.trim_end().to_owned()
    }
}

/// The part of a column that lies in a row.
fn block(waiting: u64, most: u64, row: usize, style: TerminalFeatures) -> char {
    const BLOCKS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let eighths = (waiting as f64 / most.max(1) as f64 * (ROWS * 8) as f64).ceil() as usize;
    let here = eighths.saturating_sub(row * 8).min(8);
    match here {
        _ if style.blocks => BLOCKS[here],
        0..=3 => ' ',
        _ => '#',
    }
}

const RED: &str = "\x1b[31m";
const GREEN: &str = "\x1b[32m";
const BOLD: &str = "\x1b[1m";
const PLAIN: &str = "\x1b[0m";

/// `text` in a colour, if there are colours.
pub(crate) fn painted(text: &str, good: bool, style: TerminalFeatures) -> String {
    paint(text, if good { GREEN } else { RED }, style)
}

fn paint(text: &str, colour: &str, style: TerminalFeatures) -> String {
    if style.colour { format!("{colour}{text}{PLAIN}") } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A whole demo: it rises from 5 s to 15 s, with a kill at 10 s, and falls to 17 s.
    fn played(messages: u64) -> ProgressPicture {
        let mut picture = ProgressPicture { devices: 500, seconds: 20, ..ProgressPicture::default() };
        for tenth in 0..=220_u64 {
            let at = Duration::from_millis(tenth * 100);
            match tenth {
                50 => drop(picture.event(at, ScriptEvent::Cut)),
                100 => drop(picture.event(at, ScriptEvent::Killed)),
                110 => drop(picture.event(at, ScriptEvent::Restarted)),
                150 => drop(picture.event(at, ScriptEvent::Repaired)),
                200 => drop(picture.event(at, ScriptEvent::Stopped)),
                _ => {}
            }
            let share = match tenth {
                50..150 => tenth - 50,
                150..170 => (170 - tenth) * 5,
                _ => 0,
            };
            picture.tally =
                MessageCounts { published: messages, arrived: messages, ..MessageCounts::default() };
            picture.waiting = (!(100..110).contains(&tenth)).then_some(messages * share / 100);
            picture.sample(at);
        }
        picture
    }

    #[test]
    fn every_picture_fits_its_terminal_and_cuts_no_number() {
        for messages in [0, 1, 9_999, 20_000_000] {
            let picture = played(messages);
            for width in SIZE_MIN.0 - 1..200 {
                for blocks in [false, true] {
                    let lines = picture.lines(width, TerminalFeatures { colour: false, blocks });
                    assert!(
                        lines.iter().all(|line| line.chars().count() <= width),
                        "{width}\n{}",
                        lines.join("\n")
                    );
                    assert!(lines.len() + 5 <= SIZE_MIN.1, "{}", lines.len());
                    assert!(lines[1].contains(&format!("{} arrived", grouped(messages))), "{}", lines[1]);
                }
            }
        }
    }

    #[test]
    fn the_curve_rises_while_the_uplink_is_cut_and_falls_when_it_is_back() {
        let lines = played(9_000).lines(79, TerminalFeatures::default());
        let height = |column: usize| {
            let filled = |line: &&String| line.chars().nth(column).is_some_and(|c| c == '#');
            lines[3..3 + ROWS].iter().filter(filled).count()
        };
        let column = |second: usize| MARGIN + second * (79 - MARGIN) * 10 / 224;
        assert_eq!((height(column(3)), height(column(20))), (0, 0));
        assert!(height(column(8)) > 0 && height(column(14)) > height(column(8)), "{}", lines.join("\n"));
        let marks = &lines[3 + ROWS];
        for (mark, second) in [("^uplink cut", 5), ("^killed", 10), ("^uplink back", 15)] {
            let found = marks.find(mark).unwrap_or_else(|| panic!("no {mark} in {marks}"));
            assert!(found.abs_diff(column(second)) <= 1, "{marks}");
        }
        assert!(lines[3 + ROWS - 1].contains('X'), "the kill is to be seen\n{}", lines.join("\n"));
    }

    #[test]
    fn the_kill_counts_only_what_the_gateway_has_acknowledged() {
        let tally = MessageCounts { missing: 2_493, ..MessageCounts::default() };
        let mut picture = ProgressPicture { tally, waiting: Some(2_520), ..ProgressPicture::default() };
        assert!(picture.event(Duration::ZERO, ScriptEvent::Killed).contains("2,493 acknowledged"));
    }

    #[test]
    fn what_is_cut_or_killed_is_said_without_colours() {
        let mut picture =
            ProgressPicture { devices: 20, seconds: 20, waiting: Some(7), ..ProgressPicture::default() };
        let path_lines =
            |picture: &ProgressPicture| picture.lines(79, TerminalFeatures::default())[..2].join("\n");
        assert!(path_lines(&picture).contains("GATEWAY") && !path_lines(&picture).contains('X'));
        picture.event(Duration::ZERO, ScriptEvent::Cut);
        assert!(path_lines(&picture).contains("X CUT X") && path_lines(&picture).contains("7 wait"));
        picture.waiting = None;
        picture.event(Duration::ZERO, ScriptEvent::Killed);
        assert!(path_lines(&picture).contains("X KILLED") && path_lines(&picture).contains("is down"));
    }
}
