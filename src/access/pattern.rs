//! Patterns of topics in rules: names are filled in, and one pattern matches everything.
//!
//! A filter here is a checked one without `$share/<group>/`, or [`EVERYTHING`]. [`topic`] says what a filter
//! matches.

use std::borrow::Cow;

use tidegate_model::topic;

/// The pattern that matches every topic, including those that begin with `$`. It is not a valid filter, so no
/// client can send it.
pub(crate) const EVERYTHING: &str = "";

/// What is put in place of `%u` and `%c`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientNames<'a> {
    pub(crate) user: Option<&'a str>,
    pub(crate) client: &'a str,
}

/// A name that cannot be substituted safely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnsafeName {
    /// `u` or `c`.
    pub(crate) name: char,
}

/// Whether the pattern contains `%u` or `%c`.
pub(crate) fn has_names(pattern: &str) -> bool {
    pattern.contains("%u") || pattern.contains("%c")
}

/// Substitutes the client's names for `%u` and `%c`. Fails for a name that [is not safe](is_safe).
pub(crate) fn fill_in<'a>(pattern: &'a str, names: &ClientNames<'_>) -> Result<Cow<'a, str>, UnsafeName> {
    if !has_names(pattern) {
        return Ok(Cow::Borrowed(pattern));
    }
    let mut out = String::with_capacity(pattern.len() + names.client.len());
    let mut rest = pattern;
    while let Some(at) = rest.find('%') {
        let (before, tail) = rest.split_at(at);
        out.push_str(before);
        let (name, used) = match tail.as_bytes().get(1) {
            Some(b'u') => (Some(('u', names.user.unwrap_or(""))), 2),
            Some(b'c') => (Some(('c', names.client)), 2),
            _ => (None, 1),
        };
        match name {
            Some((letter, name)) if !is_safe(name, out.is_empty()) => {
                return Err(UnsafeName { name: letter });
            }
            Some((_, name)) => out.push_str(name),
            None => out.push('%'),
        }
        rest = &tail[used..];
    }
    out.push_str(rest);
    Ok(Cow::Owned(out))
}

/// Whether a name may be substituted: it must be one literal level, and must not turn the topic into a `$`
/// topic.
fn is_safe(name: &str, at_front: bool) -> bool {
    let makes_dollar_topic = at_front && name.starts_with('$');
    !name.is_empty() && !makes_dollar_topic && !name.contains(['+', '#', '/', '\0'])
}

/// Widens a deny pattern whose name cannot be substituted to everything from that level on.
pub(crate) fn widen_deny(pattern: &str) -> String {
    let mut kept: Vec<&str> = pattern.split('/').take_while(|level| !has_names(level)).collect();
    if kept.is_empty() {
        return EVERYTHING.to_owned();
    }
    kept.push("#");
    kept.join("/")
}

/// A filter for all that the pattern matches with any safe names.
pub(crate) fn with_any_names(pattern: &str) -> Cow<'_, str> {
    if !has_names(pattern) {
        return Cow::Borrowed(pattern);
    }
    let levels = pattern.split('/').map(|level| if has_names(level) { "+" } else { level });
    Cow::Owned(levels.collect::<Vec<_>>().join("/"))
}

/// Whether the filter matches the topic.
pub(crate) fn matches(filter: &str, topic: &str) -> bool {
    filter == EVERYTHING || topic::matches(filter, topic)
}

/// Whether the pattern matches the topic once `names`, which must be safe, are substituted. Does not
/// allocate.
pub(crate) fn matches_with_names(pattern: &str, names: &ClientNames<'_>, topic: &str) -> bool {
    if topic.starts_with('$') && pattern.starts_with(['+', '#']) {
        return false;
    }
    let mut pattern = pattern.as_bytes();
    let mut topic = topic.as_bytes();
    loop {
        let (rest, left) = match pattern {
            [] => return topic.is_empty(),
            b"#" => return true,
            b"/#" if topic.is_empty() => return true,
            [b'+', rest @ ..] => {
                let end = topic.iter().position(|byte| *byte == b'/').unwrap_or(topic.len());
                (rest, Some(&topic[end..]))
            }
            [b'%', b'u', rest @ ..] => (rest, topic.strip_prefix(names.user.unwrap_or("").as_bytes())),
            [b'%', b'c', rest @ ..] => (rest, topic.strip_prefix(names.client.as_bytes())),
            [byte, rest @ ..] => (rest, topic.strip_prefix(&[*byte])),
        };
        let Some(left) = left else { return false };
        pattern = rest;
        topic = left;
    }
}

/// Whether every topic that `filter` matches is matched by `pattern`.
pub(crate) fn covers(pattern: &str, filter: &str) -> bool {
    pattern == EVERYTHING || (filter != EVERYTHING && topic::covers(pattern, filter))
}

/// The filter that matches what both match, if there is such a topic.
pub(crate) fn intersection<'a>(one: &'a str, other: &'a str) -> Option<Cow<'a, str>> {
    match (one, other) {
        (EVERYTHING, rest) | (rest, EVERYTHING) => Some(Cow::Borrowed(rest)),
        _ => topic::intersection(one, other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_is_more_than_what_a_client_can_ask_for() {
        assert!(covers(EVERYTHING, "$SYS/#") && covers(EVERYTHING, "#") && covers(EVERYTHING, EVERYTHING));
        assert!(!covers("#", EVERYTHING));
        for filter in ["$SYS/x", "#", EVERYTHING] {
            assert_eq!(intersection(EVERYTHING, filter).as_deref(), Some(filter));
            assert_eq!(intersection(filter, EVERYTHING).as_deref(), Some(filter));
        }
        assert!(matches(EVERYTHING, "$SYS/x"));
    }

    #[test]
    fn a_pattern_with_names_matches_what_the_filled_in_filter_matches() {
        let texts = |levels: &[&str]| {
            let mut all: Vec<String> = levels.iter().map(|level| (*level).to_owned()).collect();
            for at in 0..levels.len() * (levels.len() + 1) {
                let longer: Vec<String> = levels.iter().map(|level| format!("{}/{level}", all[at])).collect();
                all.extend(longer);
            }
            all
        };
        let names = ClientNames { user: Some("%c"), client: "ab" };
        let topics = texts(&["", "a", "ab", "abab", "%c", "$x"]);
        let patterns = texts(&["", "a", "+", "%c", "%u", "%c%c"]);
        for pattern in patterns.iter().flat_map(|pattern| [pattern.clone(), format!("{pattern}/#")]) {
            let filter = fill_in(&pattern, &names).unwrap();
            for topic in &topics {
                let expected = topic::matches(&filter, topic);
                assert_eq!(matches_with_names(&pattern, &names, topic), expected, "{pattern} and {topic}");
            }
        }
    }

    #[test]
    fn names_are_filled_in_as_they_are_or_not_at_all() {
        let names = |user, client| ClientNames { user: Some(user), client };
        assert_eq!(fill_in("d/%c/%u-x/#", &names("ann", "c1")).unwrap(), "d/c1/ann-x/#");
        assert_eq!(fill_in("100%/%", &names("ann", "c1")).unwrap(), "100%/%");
        assert_eq!(fill_in("%u", &names("%c", "c1")).unwrap(), "%c", "a name is not filled in again");
        for bad in ["", "+", "#", "a/b", "a+", "x#", "/", "\0"] {
            assert_eq!(fill_in("d/%u", &names(bad, "c1")), Err(UnsafeName { name: 'u' }), "{bad:?}");
            assert_eq!(fill_in("d/%c", &names("ann", bad)), Err(UnsafeName { name: 'c' }), "{bad:?}");
        }
        assert_eq!(fill_in("%u/#", &names("$SYS", "c")), Err(UnsafeName { name: 'u' }));
        assert_eq!(fill_in("d/%u", &names("$SYS", "c")).unwrap(), "d/$SYS");
        assert_eq!(widen_deny("d/x/%u/y"), "d/x/#");
        assert_eq!(widen_deny("%u/y"), EVERYTHING);
    }
}
