//! Pages of a list that is ordered by a rank and then by name, in [`natural_order`].
//!
//! A page begins behind a cursor, which is the last name of the page before, or at an offset. A cursor visits
//! each entry once while entries come and go. An offset suits ranks that change all the time, such as rates.

use tidegate_model::{SharedSort, natural_order};

/// The rank and the name of an entry. The lowest rank comes first.
pub type SortKey<'a> = (u64, &'a str);

/// Which part of a list is wanted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PageWindow {
    /// Entries that are skipped.
    pub offset: usize,
    /// The most entries to return.
    pub limit: usize,
    /// Whether the list is in reverse order.
    pub reverse: bool,
}

/// A part of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page<'a> {
    /// The names of the page's entries, in order.
    pub names: Vec<&'a str>,
    /// The number of entries in the whole list.
    pub total: u64,
    /// Whether a further page follows.
    pub has_more: bool,
}

/// The `window` of the entries behind `cursor`. Holds at most twice `offset + limit` keys at a time, however
/// many there are.
pub fn page<'a>(
    keys: impl Iterator<Item = SortKey<'a>>,
    cursor: Option<SortKey<'_>>,
    window: PageWindow,
) -> Page<'a> {
    let order = |one: &SortKey<'_>, other: &SortKey<'_>| {
        let ascending = one.0.cmp(&other.0).then_with(|| natural_order(one.1, other.1));
        if window.reverse { ascending.reverse() } else { ascending }
    };
    let end = window.offset.saturating_add(window.limit);
    let trim = |kept: &mut Vec<SortKey<'a>>| {
        kept.shared_sort_by(|one, other| order(one, other));
        kept.truncate(end);
    };
    let mut kept = Vec::new();
    let mut total = 0;
    let mut behind_cursor = 0;
    for key in keys {
        total += 1;
        if cursor.is_none_or(|cursor| order(&key, &cursor).is_gt()) {
            behind_cursor += 1;
            kept.push(key);
        }
        if kept.len() > end.saturating_mul(2) {
            trim(&mut kept);
        }
    }
    trim(&mut kept);
    let names = kept.into_iter().skip(window.offset).map(|(_, name)| name).collect();
    Page { names, total, has_more: behind_cursor > end }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: [SortKey<'static>; 6] = [(2, "e"), (1, "c"), (9, "f"), (0, "a"), (1, "b"), (2, "d")];

    fn names(cursor: Option<SortKey<'_>>, offset: usize, limit: usize, reverse: bool) -> (String, bool) {
        let found = page(KEYS.into_iter(), cursor, PageWindow { offset, limit, reverse });
        assert_eq!(found.total, 6);
        (found.names.concat(), found.has_more)
    }

    #[test]
    fn cursors_and_offsets_give_the_same_pages_in_both_directions() {
        assert_eq!(names(None, 0, 2, false), ("ab".into(), true));
        assert_eq!(names(None, 2, 2, false), ("cd".into(), true));
        assert_eq!(names(Some((1, "b")), 0, 2, false), ("cd".into(), true));
        assert_eq!(names(None, 4, 2, true), ("ba".into(), false));
        assert_eq!(names(Some((1, "c")), 0, 2, true), ("ba".into(), false));
    }

    #[test]
    fn an_empty_window_still_counts_the_list() {
        assert_eq!(names(None, 0, 0, false), (String::new(), true));
        assert_eq!(names(None, usize::MAX, 5, false), (String::new(), false));
    }
}
