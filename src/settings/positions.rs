//! Walks one TOML file: rejects keys that do not exist, and records the line of each key.
//!
//! The `config` crate parses each file but keeps no positions; this pass over the same text provides them.

use std::collections::BTreeMap;
use std::path::Path;

use toml_edit::{Document, Item, TableLike};

use crate::keys::{self, SectionKeys};
use crate::place::{KeySource, KeySources, SettingsError};
use crate::{duplicates, hints};

/// Checks the keys of `text` and records their lines in `origins`. `counts` has the number of elements that
/// each top-level list has from earlier files, and is increased by this file's.
///
/// # Errors
/// The first syntax error, unknown key, or section of the wrong kind.
pub(crate) fn record_positions(
    file: &Path,
    text: &str,
    counts: &mut BTreeMap<&'static str, usize>,
    origins: &mut KeySources,
) -> Result<(), SettingsError> {
    let line_ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
    let document = Document::parse(text).map_err(|error| {
        let line = line_of(&line_ends, error.span().map_or(0, |span| span.start));
        let said = error.message().trim_end();
        let found = text.lines().nth(line - 1).unwrap_or_default();
        let remedy = match said {
            "duplicate key" => error.span().map(|key| duplicates::remedy(text, key)),
            _ => remedy(found).map(str::to_owned),
        };
        let remedy = remedy.map_or_else(String::new, |what| format!("; {what}"));
        SettingsError::new(KeySource::Line(file.into(), line), "", format!("{said}{remedy}"))
    })?;
    Walk { file, line_ends: &line_ends, counts, origins }.table(document.as_table(), "", "")
}

/// A hint for a line in the syntax of another format.
fn remedy(line: &str) -> Option<&'static str> {
    let line = line.trim();
    let key = line.find(|c: char| !(c.is_ascii_alphanumeric() || "_-.".contains(c))).unwrap_or(line.len());
    let (key, rest) = line.split_at(key);
    match rest.trim_start().chars().next() {
        _ if line.starts_with("```") => {
            Some("this line is Markdown from the page that the text was copied from: remove it")
        }
        _ if line.starts_with(['/', ';']) => Some("a comment begins with #"),
        Some(':') if !key.is_empty() => Some("write = in place of the colon"),
        Some('=') if rest.contains('"') && rest.contains('\\') => {
            Some("in double quotes a backslash starts an escape sequence: use single quotes")
        }
        Some('=') if !rest.contains(['"', '\'']) => {
            Some("strings need quotes, numbers have no commas, yes and no are true and false")
        }
        _ => None,
    }
}

/// The most values of an array whose lines are recorded. An error in a later one names the line of its key.
const VALUE_LINES_MAX: usize = 256;

struct Walk<'a> {
    file: &'a Path,
    /// The offset of each line feed.
    line_ends: &'a [usize],
    counts: &'a mut BTreeMap<&'static str, usize>,
    origins: &'a mut KeySources,
}

impl Walk<'_> {
    /// `path` names the table with list indexes, `schema` without.
    fn table(&mut self, table: &dyn TableLike, path: &str, schema: &str) -> Result<(), SettingsError> {
        let known = keys::section(schema).map_or(&[][..], SectionKeys::keys);
        for (name, item) in table.iter() {
            let at = table
                .key(name)
                .and_then(|key| key.span())
                .or_else(|| item.span())
                .map_or(0, |span| span.start);
            let place = KeySource::Line(self.file.into(), line_of(self.line_ends, at));
            let full = join(path, name);
            let Some(name) = known.iter().find(|known| **known == name) else {
                return Err(SettingsError::new(place, full, unknown_key(name, schema)));
            };
            let child = join(schema, name);
            self.origins.set(full.clone(), place.clone());
            match keys::section(&child) {
                None => self.values(item, &full),
                Some(SectionKeys::Table(_)) => match item.as_table_like() {
                    Some(inner) => self.table(inner, &full, &child)?,
                    None => return Err(SettingsError::new(place, full, not_a_table(item, &child))),
                },
                Some(SectionKeys::List(_)) => self.list(item, name, &full, &child, place)?,
            }
        }
        Ok(())
    }

    /// Records the line of each value of an array.
    fn values(&mut self, item: &Item, path: &str) {
        let spans = item.as_array().into_iter().flatten().filter_map(|value| value.span());
        for (index, span) in spans.take(VALUE_LINES_MAX).enumerate() {
            let place = KeySource::Line(self.file.into(), line_of(self.line_ends, span.start));
            self.origins.set(format!("{path}.{index}"), place);
        }
    }

    fn list(
        &mut self,
        item: &Item,
        name: &'static str,
        path: &str,
        schema: &str,
        place: KeySource,
    ) -> Result<(), SettingsError> {
        let elements = elements(item).ok_or_else(|| {
            SettingsError::new(
                place.clone(),
                path,
                format!("is a list of sections; write each one as [[{schema}]]"),
            )
        })?;
        let first = if path == schema { self.counts.get(name).copied().unwrap_or(0) } else { 0 };
        if path == schema {
            self.counts.insert(name, first + elements.len());
        }
        for (index, (at, element)) in elements.into_iter().enumerate() {
            let full = format!("{path}[{}]", first + index);
            let place =
                at.map_or(place.clone(), |at| KeySource::Line(self.file.into(), line_of(self.line_ends, at)));
            self.origins.set(full.clone(), place);
            self.table(element, &full, schema)?;
        }
        Ok(())
    }
}

/// The tables of a `[[list]]` or of an array of inline tables, each with its offset in the text.
pub(crate) fn elements(item: &Item) -> Option<Vec<(Option<usize>, &dyn TableLike)>> {
    if let Some(tables) = item.as_array_of_tables() {
        return Some(tables.iter().map(|t| (t.span().map(|s| s.start), t as &dyn TableLike)).collect());
    }
    let array = item.as_array()?;
    array.iter().map(|v| Some((v.span().map(|s| s.start), v.as_inline_table()? as &dyn TableLike))).collect()
}

fn unknown_key(name: &str, schema: &str) -> String {
    let place =
        if schema.is_empty() { "at the top of the file".to_owned() } else { format!("in section {schema}") };
    format!("unknown key {place}; {}", hints::for_key(name, schema))
}

/// The error for `item`, which should be the table `section`.
fn not_a_table(item: &Item, section: &str) -> String {
    let has_name = elements(item).unwrap_or_default().iter().any(|(_, table)| table.contains_key("name"));
    match section == "queue" && has_name {
        true => format!("is one section for all queues; {}", hints::NAMED_QUEUES),
        false => format!("is a section; write it as [{section}]"),
    }
}

fn join(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

fn line_of(line_ends: &[usize], offset: usize) -> usize {
    line_ends.partition_point(|end| *end < offset) + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn walk(text: &str) -> Result<KeySources, SettingsError> {
        let mut origins = KeySources::default();
        record_positions(Path::new("t.toml"), text, &mut BTreeMap::new(), &mut origins)?;
        Ok(origins)
    }

    #[test]
    fn each_key_is_found_on_its_line() {
        let origins = walk(
            "store.ring = 1\n[[bridge]]\nname = 'a'\n[[bridge.out]]\nfilter = '#'\n[[bridge]]\n\nname = 'b'\n[limits]\nreceive_max=1",
        )
        .unwrap();
        for (key, line) in [
            ("store.ring", 1),
            ("bridge[0]", 2),
            ("bridge[0].name", 3),
            ("bridge[0].out[0].filter", 5),
            ("bridge[1]", 6),
            ("bridge[1].name", 8),
            ("bridge[1].url", 6),
            ("limits.receive_max", 10),
        ] {
            assert_eq!(origins.of(key), KeySource::Line("t.toml".into(), line), "{key}");
        }
    }

    #[test]
    fn an_unknown_key_is_refused_with_its_line_and_the_nearest_known_one() {
        for (text, said) in [
            (
                "[limits]\n\nconections_max = 1",
                "t.toml:3: limits.conections_max: unknown key in section limits; did you mean \"connections_max\"?",
            ),
            (
                "[store]\npacket_max = 1",
                "t.toml:2: store.packet_max: unknown key in section store; it belongs to section limits or bridge",
            ),
            ("[limit]\n", "t.toml:1: limit: unknown key at the top of the file; did you mean \"limits\"?"),
            (
                "listener = [{ ulr = '' }]",
                "t.toml:1: listener[0].ulr: unknown key in section listener; did you mean \"url\"?",
            ),
            (
                "[listener]\nurl = ''",
                "t.toml:1: listener: is a list of sections; write each one as [[listener]]",
            ),
            (
                "password_file = 'p'",
                "t.toml:1: password_file: unknown key at the top of the file; it belongs to section access or bridge",
            ),
            (
                "[store]\nacl_file = 'a'",
                "t.toml:2: store.acl_file: unknown key in section store; it belongs to section access",
            ),
            ("store = 5", "t.toml:1: store: is a section; write it as [store]"),
        ] {
            assert_eq!(walk(text).unwrap_err().to_string(), said);
        }
    }

    #[test]
    fn the_word_of_another_broker_leads_to_the_key_and_its_section() {
        const AGE: &str = "did you mean \"age_max\"?";
        for (text, said) in [
            ("[queue]\nmax_age = '7d'", AGE.to_owned()),
            ("[[bridge_queue]]\nTTL = '7d'", AGE.to_owned()),
            (
                "[store]\nretention = '7d'",
                format!("{AGE} It belongs to section queue or queue_rule or queue_def or bridge_queue"),
            ),
            ("[[bridge]]\nmax_age = '7d'", format!("{AGE} It belongs to a separate [[bridge_queue]]")),
            (
                "[[bridge]]\n[[bridge.out]]\nttl = '7d'",
                format!("{AGE} It belongs to a separate [[bridge_queue]]"),
            ),
            ("[limits]\nmax_connections = 5", "did you mean \"connections_max\"?".to_owned()),
            ("[limits]\nmax_packet_size = 5", "did you mean \"packet_max\"?".to_owned()),
            (
                "[mqtt]\nmax_keepalive = 5",
                "did you mean \"keep_alive_max\"? It belongs to section limits".to_owned(),
            ),
            ("[[queue]]\nname = 'orders'", hints::NAMED_QUEUES.to_owned()),
            ("[queue]\nname = 'orders'", hints::NAMED_QUEUES.to_owned()),
            ("[queue]\n[[queue]]\nname = 'orders'", hints::NAMED_QUEUES.to_owned()),
            ("[[queue]]\nage_max = '7d'", "write it as [queue]".to_owned()),
        ] {
            let error = walk(text).unwrap_err().to_string();
            assert!(error.ends_with(&said), "{error}");
        }
    }

    #[test]
    fn a_syntax_error_is_told_with_its_line_and_what_to_write() {
        for (line, remedy) in [
            ("ring = = 5", ""),
            ("ring: 8MiB", "write = in place of the colon"),
            ("ring = 8MiB", "strings need quotes"),
            ("ring = 1,000", "numbers have no commas"),
            ("ring = True", "true and false"),
            ("file = \"a\\data\"", "use single quotes"),
            ("```", "remove it"),
            ("// the ring", "a comment begins with #"),
        ] {
            let said = walk(&format!("[store]\n{line}\n")).unwrap_err().to_string();
            assert!(said.starts_with("t.toml:2: ") && said.contains(remedy), "{said}");
        }
        let said = walk("[[bridge.out]]\nfilter = '#'\n[[bridge]]\n").unwrap_err().to_string();
        assert_eq!(
            said,
            "t.toml:3: duplicate key; [[bridge]] must come before its parts, such as that on line 1"
        );
    }
}
