//! Rows and columns, fitted into the width that there is.

use std::cmp::Ordering;

use tidegate_model::rejections::text::grouped;
use tidegate_model::text::table::Column::{Left, Right};
use tidegate_model::text::table::{cut, cut_middle};
use tidegate_model::{SharedSort, natural_order};

/// Blanks between two columns.
const GAP: usize = 2;
/// Other columns are dropped before the first one gets narrower than this.
const FIRST_MIN: usize = 12;

/// A column. The first one of a table takes the width that is left.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    /// Heading.
    pub name: &'static str,
    /// In terminal columns.
    pub width: usize,
    /// Whether the column is left-aligned text. Numbers are right-aligned.
    pub is_text: bool,
    /// On a narrow terminal, the column with the highest rank is dropped first.
    pub rank: u8,
}

impl Column {
    /// A column of text.
    pub const fn text(name: &'static str, width: usize, rank: u8) -> Self {
        Self { name, width, is_text: true, rank }
    }

    /// A column of numbers.
    pub const fn number(name: &'static str, width: usize, rank: u8) -> Self {
        Self { name, width, is_text: false, rank }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Cell {
    /// The text to show, free of control characters.
    pub text: String,
    /// The sort key, largest first. `None` sorts by `text`.
    pub weight: Option<f64>,
}

impl Cell {
    /// A text cell. Control characters are made harmless, because a client may have chosen the text.
    pub fn text(text: &str) -> Self {
        Self { text: tidegate_model::rejections::text::plain(text, 200).into(), weight: None }
    }

    /// A number with its text.
    pub fn number(weight: f64, text: String) -> Self {
        Self { text, weight: Some(weight) }
    }

    pub fn count(count: u64) -> Self {
        Self::number(count as f64, grouped(count))
    }

    /// A cell with a rate per second, or a dash if the rate is not known yet.
    pub fn rate(per_s: Option<f64>) -> Self {
        Self::number(per_s.unwrap_or(-1.0), per_s.map_or_else(|| "-".to_owned(), rate))
    }

    fn compare(&self, other: &Self) -> Ordering {
        match (self.weight, other.weight) {
            (Some(a), Some(b)) => b.total_cmp(&a),
            _ => natural_order(&self.text, &other.text),
        }
    }
}

/// Formats a rate, with one decimal below 10: `0`, `0.2`, `4.3`, `1,234`.
pub fn rate(per_s: f64) -> String {
    match per_s {
        0.05..9.95 => format!("{per_s:.1}"),
        _ => grouped(per_s.max(0.0).round() as u64),
    }
}

/// A line of a table.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// What identifies the row, such as a client ID or a queue name.
    pub subject: String,
    /// One for each column.
    pub cells: Vec<Cell>,
    /// A text that must not be cut, and so gets the lines below the cells. It is free of control characters.
    pub warning: Option<Box<str>>,
}

/// Sorts the rows by `column`, and ties by the first column.
pub fn sort(rows: &mut [Row], column: usize) {
    rows.shared_sort_by(|a, b| {
        let by = |column: usize| a.cells[column].compare(&b.cells[column]);
        by(column).then_with(|| by(0))
    });
}

/// Which columns fit, each with its width. The first one is always there.
pub fn fit(columns: &[Column], width: usize) -> Vec<(usize, usize)> {
    let mut chosen: Vec<usize> = (0..columns.len()).collect();
    let taken = |chosen: &[usize]| chosen[1..].iter().map(|at| columns[*at].width + GAP).sum::<usize>();
    while chosen.len() > 1 && taken(&chosen) + FIRST_MIN > width {
        let last = (1..chosen.len()).max_by_key(|at| columns[chosen[*at]].rank);
        chosen.remove(last.expect("there are two columns at least"));
    }
    let first = width.saturating_sub(taken(&chosen));
    chosen.into_iter().map(|at| (at, if at == 0 { first } else { columns[at].width })).collect()
}

/// A line with one text for each column that fits.
pub fn line<'a>(columns: &[Column], fitting: &[(usize, usize)], text: impl Fn(usize) -> &'a str) -> String {
    let cells = fitting.iter().map(|(at, width)| match at {
        0 => Left(*width).pad(&cut_middle(text(0), *width)),
        _ if columns[*at].is_text => Left(*width).pad(&cut(text(*at), *width)),
        _ => Right(*width).pad(&cut(text(*at), *width)),
    });
    cells.collect::<Vec<_>>().join(&" ".repeat(GAP)).trim_end().to_owned()
}
