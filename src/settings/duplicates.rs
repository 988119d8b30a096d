//! Explains TOML's "duplicate key": which line has the key first, and how to join the two.
//!
//! The parser reports only the second key. So the text before it is parsed again, with a *marker* in its
//! place. The table that gets the marker has the first key.

use std::ops::Range;

use tidegate_model::text::name;
use toml_edit::{Document, Item, Key, TableLike, Value};

use crate::hints::NAMED_QUEUES;
use crate::keys::{self, SectionKeys};
use crate::positions::elements;

const MARKER: &str = "the-duplicate-key";
/// What completes a text that ends at a key: in a header, on a line of its own, or in inline tables.
const ENDINGS: [&str; 7] = ["]]", "]", "=0", "=0}", "=0}]", "=0}}]", "=0}]}]"];

/// What to do about the duplicate key at the bytes `second` of `text`. It shows no value, which may be secret.
pub(crate) fn remedy(text: &str, second: Range<usize>) -> String {
    with_first_line(text, second)
        .unwrap_or_else(|| "write each section, and each of its keys, once".to_owned())
}

fn with_first_line(text: &str, second: Range<usize>) -> Option<String> {
    let before = text.get(..second.start)?;
    let key: Key = text.get(second)?.parse().ok()?;
    let document = ENDINGS.iter().find_map(|end| Document::parse(format!("{before}{MARKER}{end}")).ok())?;
    let (parents, table) = marked_table(document.as_table())?;
    let (first, item) = table.get_key_value(key.get())?;
    let line = before.get(..first.span()?.start)?.matches('\n').count() + 1;
    Some(how_to_join(&parents, key.get(), item, line))
}

/// The table with the marker, and its path with a dot after each name. The parser bounds the depth.
fn marked_table(table: &dyn TableLike) -> Option<(String, &dyn TableLike)> {
    if table.contains_key(MARKER) {
        return Some((String::new(), table));
    }
    table.iter().find_map(|(key, item)| {
        let inner = item.as_table_like().or_else(|| Some(elements(item)?.pop()?.1))?;
        let (path, marked) = marked_table(inner)?;
        Some((format!("{key}.{path}"), marked))
    })
}

/// `first` is what `line` has under that key.
fn how_to_join(parents: &str, key: &str, first: &Item, line: usize) -> String {
    let path = format!("{parents}{key}");
    let key = name(key);
    match (keys::section(&path), first) {
        (Some(SectionKeys::List(_)), Item::Value(Value::Array(_))) => format!(
            "line {line} has {key} = [...]: write each of its entries as a table [[{path}]], below the keys \
             that follow that line"
        ),
        (Some(SectionKeys::List(_)), Item::Table(table)) if table.is_implicit() && !table.is_dotted() => {
            format!("[[{path}]] must come before its parts, such as that on line {line}")
        }
        (Some(SectionKeys::List(_)), _) => format!("line {line} has it too: write both as [[{path}]]"),
        (Some(SectionKeys::Table(_)), Item::Table(table)) if table.is_dotted() => {
            let inner = name(table.iter().next().map_or("", |(inner, _)| inner));
            format!(
                "line {line} has {key}.{inner}: put the keys of both below one [{path}], without \"{key}.\""
            )
        }
        (Some(SectionKeys::Table(_)), Item::Value(Value::InlineTable(_))) => {
            format!("line {line} has {key} = {{...}}: put the keys of both between its braces")
        }
        (Some(SectionKeys::Table(_)), _) if path == "queue" => {
            format!("line {line} has it too: put the keys of both below one [queue], or {NAMED_QUEUES}")
        }
        (Some(SectionKeys::Table(_)), _) => {
            format!("line {line} has it too: put the keys of both below one [{path}]")
        }
        (None, Item::Value(Value::Array(_))) => {
            format!("line {line} has {key} too: join the two in one list")
        }
        (None, _) => format!("line {line} has {key} too: keep one of the two"),
    }
}
