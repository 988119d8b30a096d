//! Text tables for terminals. Widths are terminal columns: a CJK character takes two, an accent none.

use std::fmt::Display;

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// The alignment and width of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Column {
    /// Aligned left, for text.
    Left(usize),
    /// Aligned right, for numbers.
    Right(usize),
}

impl Column {
    /// Pads `text` with spaces. A wider text stays whole; see [`cut`].
    pub fn pad(self, text: &str) -> String {
        let (Self::Left(columns) | Self::Right(columns)) = self;
        let spaces = " ".repeat(columns.saturating_sub(width(text)));
        match self {
            Self::Left(_) => format!("{text}{spaces}"),
            Self::Right(_) => spaces + text,
        }
    }
}

/// The layout of a table.
#[derive(Clone, Copy, Debug)]
pub struct Table<'a> {
    /// The columns, from left to right.
    pub columns: &'a [Column],
    /// Spaces between two columns.
    pub gap: usize,
}

impl Table<'_> {
    /// One row, without trailing spaces or a line end. Cells beyond the last column are not padded.
    pub fn row(&self, cells: &[&dyn Display]) -> String {
        let column = |at: usize| self.columns.get(at).copied().unwrap_or(Column::Left(0));
        let cells: Vec<_> =
            cells.iter().enumerate().map(|(at, cell)| column(at).pad(&cell.to_string())).collect();
        cells.join(&" ".repeat(self.gap)).trim_end().to_owned()
    }
}

/// The heading of a column of a [`fitted`] table.
#[derive(Clone, Copy, Debug)]
pub enum Heading {
    /// The title of a column that is aligned left.
    Text(&'static str),
    /// The title of a column that is aligned right.
    Number(&'static str),
}

/// A table for a terminal of `columns`, each column as wide as its cells. No cell is cut: a name in the first
/// column that does not fit gets the line above its row, and a text in the last column the line below.
pub fn fitted<const N: usize>(head: [Heading; N], rows: &[[String; N]], columns: usize) -> String {
    const GAP: usize = 2;
    let titles = head.map(|(Heading::Text(title) | Heading::Number(title))| title.to_owned());
    let widest = |at: usize, most: usize| {
        let fitting = rows.iter().map(|row| width(&row[at])).filter(|cell| *cell <= most);
        fitting.fold(width(&titles[at]), usize::max)
    };
    let ends_in_text = matches!(head[N - 1], Heading::Text(_));
    let mut widths: [usize; N] =
        std::array::from_fn(|at| widest(at, if ends_in_text && at == N - 1 { 0 } else { usize::MAX }));
    widths[0] = widest(0, columns.saturating_sub(widths[1..].iter().map(|cell| cell + GAP).sum()));
    let before_last: usize = widths[..N - 1].iter().map(|cell| cell + GAP).sum();
    let layout: [Column; N] = std::array::from_fn(|at| match head[at] {
        Heading::Text(_) => Column::Left(widths[at]),
        Heading::Number(_) => Column::Right(widths[at]),
    });
    let lines = |row: &[String; N]| {
        let mut cells = row.each_ref().map(String::as_str);
        let above = (width(cells[0]) > widths[0]).then(|| std::mem::take(&mut cells[0]).to_owned() + "\n");
        let overflows = ends_in_text && before_last + width(cells[N - 1]) > columns;
        let below = overflows.then(|| super::wrap::wrapped(std::mem::take(&mut cells[N - 1]), 4));
        let line =
            Table { columns: &layout, gap: GAP }.row(&cells.each_ref().map(|cell| cell as &dyn Display));
        format!("{}{line}\n{}", above.unwrap_or_default(), below.unwrap_or_default())
    };
    std::iter::once(&titles).chain(rows).map(lines).collect()
}

/// The terminal columns that `text` takes.
pub fn width(text: &str) -> usize {
    text.width()
}

/// `text` in at most `columns`, with `…` in place of its end.
pub fn cut(text: &str, columns: usize) -> String {
    match columns {
        _ if width(text) <= columns => text.to_owned(),
        0 => String::new(),
        _ => fitting(text.chars(), columns - 1).chain(['…']).collect(),
    }
}

/// As [`cut`], with `…` in the middle: names of devices often differ only at their ends.
pub fn cut_middle(text: &str, columns: usize) -> String {
    if width(text) <= columns || columns < 3 {
        return cut(text, columns);
    }
    let tail_columns = (columns - 1) / 2;
    let tail: Vec<char> = fitting(text.chars().rev(), tail_columns).collect();
    fitting(text.chars(), columns - 1 - tail_columns).chain(['…']).chain(tail.into_iter().rev()).collect()
}

fn fitting(chars: impl Iterator<Item = char>, columns: usize) -> impl Iterator<Item = char> {
    chars.scan(columns, |left, c| {
        // Count the emoji selector U+FE0F as one column, by which it widens the character before it.
        *left = left.checked_sub(if c == '\u{fe0f}' { 1 } else { c.width().unwrap_or(1) })?;
        Some(c)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_with_wide_and_combining_characters() {
        let table = Table { columns: &[Column::Left(6), Column::Right(3)], gap: 1 };
        assert_eq!(table.row(&[&"温度", &7, &"x"]), "温度     7 x");
        assert_eq!(table.row(&[&"e\u{301}", &1234]), "e\u{301}      1234");
        assert_eq!(table.row(&[&"a", &""]), "a");
    }

    #[test]
    fn what_does_not_fit_its_row_gets_a_line_of_its_own() {
        let head = [Heading::Text("NAME"), Heading::Number("N"), Heading::Text("WHY")];
        let rows = [["pump-3", "1200", "ok"], ["a-very-long-name", "7", "no route to host"]];
        assert_eq!(
            fitted(head, &rows.map(|row| row.map(str::to_owned)), 20),
            "NAME       N  WHY\npump-3  1200  ok\na-very-long-name\n           7\n    no route to host\n"
        );
    }

    #[test]
    fn a_cut_text_fits_its_columns() {
        assert_eq!(cut("sensor-17", 6), "senso…");
        assert_eq!(cut_middle("sensor-17", 6), "sen…17");
        for text in ["sensor-17", "温度温度温度", "\u{2764}\u{fe0f}\u{2764}\u{fe0f}\u{2764}\u{fe0f}"] {
            for columns in 0..14 {
                assert!(width(&cut(text, columns)).max(width(&cut_middle(text, columns))) <= columns);
            }
        }
    }
}
