//! The effective configuration, with the source of each configured value.

use toml_edit::ser::Error;
use toml_edit::{DocumentMut, Item};

use crate::place::{KeySource, KeySources};
use crate::{LoadedConfig, show};

/// The merged configuration, every default and derived value written out, as TOML that loads again; secrets
/// are hidden. Behind a value that is no default stands the file and line, variable or flag that it comes
/// from.
///
/// # Errors
/// When a path is not UTF-8, which TOML cannot hold.
pub fn effective_toml(loaded: &LoadedConfig) -> Result<String, Error> {
    let text = show::effective_toml(loaded)?;
    let mut document: DocumentMut = text.parse().expect("what was just written is TOML");
    annotate_sources(document.as_item_mut(), "", &loaded.origins);
    Ok(document.to_string())
}

fn annotate_sources(item: &mut Item, path: &str, origins: &KeySources) {
    let below = |at: &str, name: &str| if at.is_empty() { name.to_owned() } else { format!("{at}.{name}") };
    match item {
        Item::Table(table) => {
            for (name, item) in table.iter_mut() {
                annotate_sources(item, &below(path, &name), origins);
            }
        }
        Item::ArrayOfTables(list) => {
            for (index, table) in list.iter_mut().enumerate() {
                let at = format!("{path}[{index}]");
                for (name, item) in table.iter_mut() {
                    annotate_sources(item, &below(&at, &name), origins);
                }
            }
        }
        Item::Value(value) => {
            if let Some(place) = origins.exactly(path).and_then(short) {
                value.decor_mut().set_suffix(format!("  # {place}"));
            }
        }
        Item::None => {}
    }
}

/// A source on one line, without the value.
pub(crate) fn short(place: &KeySource) -> Option<String> {
    let place = match place {
        KeySource::Flag(flag) => format!("flag {}", flag.split(' ').next().unwrap_or_default()),
        KeySource::BuiltIn => return None,
        other => other.to_string(),
    };
    Some(place.chars().map(|c| if c.is_control() { ' ' } else { c }).collect())
}
