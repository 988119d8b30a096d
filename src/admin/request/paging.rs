//! Pages of a list that is ordered by a rank and then by name. The cursor is the last name of a page.

/// The first `limit` entries behind `cursor`, in the order of `key`. Holds at most twice `limit` entries at a
/// time, however many there are.
pub fn page<T, K: Ord>(
    entries: impl Iterator<Item = T>,
    key: impl Fn(&T) -> K,
    cursor: Option<K>,
    limit: usize,
) -> Vec<T> {
    let mut page: Vec<(K, T)> = Vec::new();
    let trim = |page: &mut Vec<(K, T)>| {
        page.sort_by(|one, other| one.0.cmp(&other.0));
        page.truncate(limit);
    };
    for entry in entries {
        let key = key(&entry);
        if cursor.as_ref().is_none_or(|cursor| key > *cursor) {
            page.push((key, entry));
        }
        if page.len() > 2 * limit {
            trim(&mut page);
        }
    }
    trim(&mut page);
    page.into_iter().map(|(_, entry)| entry).collect()
}
