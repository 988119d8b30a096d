//! What keys do, and the lines of the screen.

use tidegate_model::rejections::text::plain;
use tidegate_model::text::counted;
use tidegate_model::text::table::cut;
use tidegate_model::text::wrap::{fitted, hanging};

use super::header;
use super::screen::{GatewaySnapshot, SnapshotQuery, ViewEntries};
use super::table::{Row, fit, line, sort};
use super::terminal::{Key, LineStyle, ScreenLine};
use super::views::{TopView, action, details, rows};

/// Longest search text in characters.
const FIND_CHARS_MAX: usize = 60;
/// Columns of a list that is printed.
const ONCE_COLUMNS: usize = 80;
/// The lines of the screen that are neither figures nor rows: tabs, headings, blanks and the key help.
const OTHER_LINES: usize = 5;
const KEYS: &str = "s sort  / find  Enter details  d disconnect  p pause  q quit";
const LINK_KEYS: &str = "s sort  / find  Enter details  r reconnect  p pause  q quit";

/// Something that changes the gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopAction {
    /// Ends a client's connection.
    Disconnect(String),
    /// Ends the session of an offline client.
    End(String),
    /// Reconnects a bridge now.
    Retry(String),
}

/// What the details view shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DetailsSubject {
    /// A finished text, which needs no request to the gateway.
    Known(String),
    Client(String),
    Queue(String),
}

/// What the main loop must do after a key press.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyOutcome {
    Redraw,
    /// Fetch a new snapshot now.
    Refresh,
    Quit,
    /// Fetch and show the details of a row.
    Details(DetailsSubject),
    /// Execute an action that the user has confirmed.
    Do(TopAction),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    List,
    /// The user types a search text.
    Finding,
    /// An action waits for confirmation.
    Confirming(TopAction, String),
    /// A text is shown.
    Reading(String),
}

#[derive(Debug, Default)]
pub struct TopUiState {
    view: TopView,
    /// Index into [`TopView::sorts`].
    sort: usize,
    find: String,
    /// The subject of the selected row, so that the selection survives sorting. `None` selects the first row.
    chosen: Option<String>,
    is_paused: bool,
    mode: Mode,
    notice: String,
    snapshot: GatewaySnapshot,
}

impl TopUiState {
    /// Shows `view` first.
    pub fn new(view: TopView) -> Self {
        Self { view, ..Self::default() }
    }

    /// Whether the user has paused the fetching of snapshots.
    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// The query for the next snapshot, for a screen of `lines`.
    pub fn query(&self, lines: usize) -> SnapshotQuery {
        let sort = match self.view.columns()[self.column()].name {
            "QUEUED" => "messages",
            "LAST" => "last",
            "CLIENT" => "name",
            _ => "per_s",
        };
        SnapshotQuery { view: self.view, sort, find: self.find.clone(), rows: lines.max(1) }
    }

    fn column(&self) -> usize {
        self.view.sorts()[self.sort]
    }

    /// Replaces the displayed snapshot.
    pub fn set_snapshot(&mut self, snapshot: GatewaySnapshot) {
        self.snapshot = snapshot;
    }

    /// Shows a notice below the list until the next key.
    pub fn show_notice(&mut self, text: String) {
        self.notice = text;
    }

    /// Shows a text in place of the list.
    pub fn show_details(&mut self, text: &str) {
        self.notice.clear();
        self.mode = Mode::Reading(text.to_owned());
    }

    /// Handles a key press.
    pub fn press(&mut self, key: Key) -> KeyOutcome {
        if key == Key::Stop {
            return KeyOutcome::Quit;
        }
        self.notice.clear();
        match std::mem::take(&mut self.mode) {
            Mode::List => self.press_in_list(key),
            Mode::Reading(_) => KeyOutcome::Redraw,
            Mode::Confirming(action, _) if matches!(key, Key::Char('y' | 'Y')) => KeyOutcome::Do(action),
            Mode::Confirming(..) => {
                self.notice = "Nothing was changed.".to_owned();
                KeyOutcome::Redraw
            }
            Mode::Finding => self.press_in_find(key),
        }
    }

    fn press_in_find(&mut self, key: Key) -> KeyOutcome {
        self.mode = Mode::Finding;
        match key {
            Key::Char(c) if self.find.chars().count() < FIND_CHARS_MAX => self.find.push(c),
            Key::Back => drop(self.find.pop()),
            Key::Enter => self.mode = Mode::List,
            Key::Escape => {
                self.mode = Mode::List;
                self.find = String::new();
            }
            _ => return KeyOutcome::Redraw,
        }
        self.chosen = None;
        KeyOutcome::Refresh
    }

    fn press_in_list(&mut self, key: Key) -> KeyOutcome {
        match key {
            Key::Char('q') => return KeyOutcome::Quit,
            Key::Char('p') => self.is_paused = !self.is_paused,
            Key::Char('/') => {
                self.mode = Mode::Finding;
                self.find = String::new();
            }
            Key::Char('s') => {
                self.sort = (self.sort + 1) % self.view.sorts().len();
                self.notice = format!("Sorted by {}.", self.view.columns()[self.column()].name);
                return KeyOutcome::Refresh;
            }
            Key::Char(digit @ '1'..='5') => {
                self.view = TopView::ALL[digit as usize - '1' as usize];
                self.sort = 0;
                self.chosen = None;
                self.find = String::new();
                self.snapshot.list = ViewEntries::Links;
                return KeyOutcome::Refresh;
            }
            Key::Up | Key::Char('k') => self.choose(|place| place.saturating_sub(1)),
            Key::Down | Key::Char('j') => self.choose(|place| place + 1),
            Key::Escape => self.find.clear(),
            Key::Enter => {
                let subject = self.subject().map(|subject| details(&self.snapshot, &subject));
                return subject.map_or(KeyOutcome::Redraw, KeyOutcome::Details);
            }
            Key::Char(key @ ('d' | 'r')) => self.confirm(key),
            _ => {}
        }
        KeyOutcome::Redraw
    }

    fn confirm(&mut self, key: char) {
        let found = self.subject().and_then(|subject| action(&self.snapshot, &subject, key));
        match found {
            Some((action, question)) => self.mode = Mode::Confirming(action, question),
            None if key == 'd' => {
                self.notice = "Select a client first: press 1, then use the arrow keys.".to_owned()
            }
            None => {}
        }
    }

    fn choose(&mut self, step: impl FnOnce(usize) -> usize) {
        let rows = self.rows();
        let place = step(self.place(&rows)).min(rows.len().saturating_sub(1));
        self.chosen = rows.into_iter().nth(place).map(|row| row.subject);
    }

    /// The index of the selected row in `rows`.
    fn place(&self, rows: &[Row]) -> usize {
        rows.iter().position(|row| Some(&row.subject) == self.chosen.as_ref()).unwrap_or(0)
    }

    fn subject(&self) -> Option<String> {
        let rows = self.rows();
        let place = self.place(&rows);
        rows.into_iter().nth(place).map(|row| row.subject)
    }

    /// Whether the snapshot has the list for the current view. After a change of view it takes a refresh.
    fn has_list(&self) -> bool {
        matches!(
            (self.view, &self.snapshot.list),
            (TopView::Devices, ViewEntries::Devices(_))
                | (TopView::Queues, ViewEntries::Queues(_))
                | (TopView::Topics, ViewEntries::Topics(Some(_)))
                | (TopView::Refused, ViewEntries::Rejected(_))
                | (TopView::Links, ViewEntries::Links)
        )
    }

    fn rows(&self) -> Vec<Row> {
        if !self.has_list() {
            return Vec::new();
        }
        let find = self.find.to_lowercase();
        let mut rows = rows(&self.snapshot);
        // Filter by the search text, except clients: the gateway has filtered those, by user name too.
        if self.view != TopView::Devices {
            rows.retain(|row| row.subject.to_lowercase().contains(&find));
        }
        sort(&mut rows, self.column());
        rows
    }

    /// What is printed without a terminal.
    pub fn once(&self, rows_max: usize) -> String {
        let mut lines = self.header(ONCE_COLUMNS);
        lines.push(String::new());
        lines.extend(self.list(ONCE_COLUMNS, rows_max, usize::MAX).into_iter().map(|line| line.text));
        let missing = self.rows().len().saturating_sub(rows_max) as u64 + self.snapshot.unlisted;
        if missing > 0 {
            lines.push(format!("{} not listed.", counted(missing, "more row is", "more rows are")));
        }
        lines.iter().map(|line| format!("{}\n", line.trim_end())).collect()
    }

    /// The content of a screen that is `columns` wide and `lines` high.
    pub fn screen(&self, columns: usize, lines: usize) -> Vec<ScreenLine> {
        let plain = |text: String| ScreenLine { text: cut(&text, columns), style: LineStyle::Plain };
        if let Mode::Reading(text) = &self.mode {
            let mut shown: Vec<ScreenLine> = fitted(text, columns)
                .lines()
                .take(lines.saturating_sub(2))
                .map(str::to_owned)
                .map(plain)
                .collect();
            shown.extend([ScreenLine::default(), plain("Press any key to go back.".to_owned())]);
            shown.truncate(lines);
            return shown;
        }
        // Limit the header's lines, so that a small terminal still shows one row of the list.
        let header_max = lines.saturating_sub(OTHER_LINES + 1).max(1);
        let mut screen: Vec<ScreenLine> =
            self.header(columns).into_iter().take(header_max).map(plain).collect();
        let rows_max = lines.saturating_sub(screen.len() + OTHER_LINES).max(1);
        screen.extend([ScreenLine::default(), plain(self.tabs())]);
        screen.extend(self.list(columns, rows_max, rows_max));
        let bottom = ScreenLine { text: cut(&self.bottom(), columns), style: LineStyle::Plain };
        screen.truncate(lines.saturating_sub(2));
        screen.resize(lines.saturating_sub(1), ScreenLine::default());
        screen.push(bottom);
        screen
    }

    fn bottom(&self) -> String {
        let keys = if self.view == TopView::Links { LINK_KEYS } else { KEYS };
        match &self.mode {
            Mode::Confirming(_, question) => format!("{question} y/n"),
            Mode::Finding => format!("Find: {}_  Enter applies, Escape cancels", self.find),
            _ if !self.notice.is_empty() => plain(&self.notice, 400).into(),
            _ if self.is_paused => format!("PAUSED  {keys}"),
            _ if !self.find.is_empty() => format!("Filter: \"{}\". Escape shows all.", self.find),
            _ => keys.to_owned(),
        }
    }

    fn tabs(&self) -> String {
        let tabs = (1..).zip(TopView::ALL).map(|(key, view)| match view == self.view {
            true => format!("[{key} {}]", view.title()),
            false => format!(" {key} {} ", view.title()),
        });
        tabs.collect()
    }

    /// The headings and up to `rows_max` rows, scrolled so that the selected row and its warning end within
    /// `lines_max`.
    fn list(&self, width: usize, rows_max: usize, lines_max: usize) -> Vec<ScreenLine> {
        let columns = self.view.columns();
        let fitting = fit(columns, width);
        let head = line(columns, &fitting, |at| columns[at].name);
        let mut lines = vec![ScreenLine { text: head, style: LineStyle::Bold }];
        let rows = self.rows();
        if rows.is_empty() {
            let text = if self.has_list() { self.view.nothing() } else { "Loading..." };
            lines.push(ScreenLine { text: cut(text, width), style: LineStyle::Plain });
        }
        let chosen = self.place(&rows);
        let warning = |row: &Row| match &row.warning {
            Some(text) => hanging(&format!("  {text}"), "  ", width),
            None => String::new(),
        };
        let height = |rows: &[Row]| rows.iter().map(|row| 1 + warning(row).lines().count()).sum::<usize>();
        let first = (0..chosen).find(|first| height(&rows[*first..=chosen]) <= lines_max).unwrap_or(chosen);
        for (at, row) in rows.iter().enumerate().skip(first).take(rows_max) {
            debug_assert!(row.cells.len() == columns.len(), "a row has one cell for each column of its view");
            let text = line(columns, &fitting, |at| &row.cells[at].text);
            lines.push(ScreenLine {
                text,
                style: if at == chosen { LineStyle::Reverse } else { LineStyle::Plain },
            });
            lines.extend(
                warning(row)
                    .lines()
                    .map(|text| ScreenLine { text: cut(text, width), style: LineStyle::Plain }),
            );
        }
        lines
    }

    /// The lines above the list.
    pub(super) fn header(&self, columns: usize) -> Vec<String> {
        header::lines(&self.snapshot, columns)
    }
}
