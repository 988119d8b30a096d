//! Keys as variables and flags write them: `limits.packet_max`, `bridge.datacenter.username`,
//! `listener[0].url`, `bridge.datacenter.out[0].remote_prefix`. In names of variables two underscores stand
//! for the dot and a number for an element.

use crate::hints;
use crate::keys::{self, SectionKeys};
use crate::tree::{ConfigTree, PathStep, name_key};

/// Why a key of a flag or variable cannot be set.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("there is no key \"{0}\"; keys are written as section.key, such as limits.packet_max")]
    Unknown(String),
    #[error("there is no key \"{key}\"; did you mean \"{near}\"?")]
    Misspelt { key: String, near: String },
    #[error("there is no key \"{key}\" in section {section}; {}", hints::for_key(.key, .section))]
    UnknownInSection { key: String, section: String },
    #[error("there is no key \"config\"; name the file with the flag --config")]
    Config,
    #[error("the {list} is not named; write {list}.{name}.{key} or {list}[0].{key}")]
    NoElement { list: &'static str, name: String, key: &'static str },
    #[error("there are {count} elements of {list}; the next one is number {count}")]
    IndexTooLarge { list: String, count: usize },
    #[error("the elements of {0} have no names; write {0}[0]")]
    Unnamed(&'static str),
    #[error("\"{element}\" may be more than one {list}; write its number, such as {list}[0]")]
    Ambiguous { list: &'static str, element: String },
    #[error("is a list; write its keys one by one, such as {0}[0].filter")]
    IsList(&'static str),
}

/// The position in the configuration tree that a flag or variable sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPath {
    /// The names from the root to the key, each with an index if it is a list.
    steps: Vec<(&'static str, Option<usize>)>,
    /// The name that a new element gets.
    pub named: Option<String>,
}

impl KeyPath {
    /// Resolves `key` against the tree of the earlier layers.
    ///
    /// # Errors
    /// When the key does not exist, or does not say which element of a list it means.
    pub fn find(key: &str, tree: &ConfigTree) -> Result<Self, KeyError> {
        let end = key.find(['.', '[']).unwrap_or(key.len());
        let list =
            keys::section("").into_iter().flat_map(|root| root.keys()).find(|name| ***name == key[..end]);
        match list {
            Some(list) if matches!(keys::section(list), Some(SectionKeys::List(_))) => {
                Self::in_list(list, &key[end..], tree)
            }
            _ => plain(key),
        }
    }

    fn in_list(list: &'static str, rest: &str, tree: &ConfigTree) -> Result<Self, KeyError> {
        let no_element = || {
            let name = tree.names(list).flatten().next().unwrap_or(match list {
                "listener" => "mqtt://0.0.0.0:1883",
                _ => "NAME",
            });
            let key = if list == "listener" { "connections_max" } else { "KEY" };
            KeyError::NoElement { list, name: name.to_owned(), key }
        };
        let (first, rest) = match rest.strip_prefix('[') {
            Some(rest) => {
                rest.split_once("].").map(|(index, rest)| (Some(index), rest)).ok_or_else(no_element)?
            }
            None => (None, rest.strip_prefix('.').ok_or_else(no_element)?),
        };
        let (front, key) = rest.rsplit_once('.').unwrap_or(("", rest));
        let (front, table) = inner_table(list, front, key);
        let (element, inner) = match inner(list, front) {
            Some((element, name, index)) => (element, Some((name, index))),
            None => (front, None),
        };
        let element = match (first, element) {
            (Some(index), "") => index,
            (None, name) if !name.is_empty() => name,
            _ => return Err(no_element()),
        };
        let (index, named) = select(list, element, tree)?;
        let mut steps = vec![(list, Some(index))];
        let mut section = list.to_owned();
        if let Some((name, at)) = inner {
            let count = tree.count_inner(list, index, name);
            if at > count {
                return Err(KeyError::IndexTooLarge { list: format!("{list}.{name}"), count });
            }
            steps.push((name, Some(at)));
            section = format!("{list}.{name}");
        }
        if let Some(name) = table {
            steps.push((name, None));
            section = format!("{section}.{name}");
        }
        steps.push((known_key(&section, key)?, None));
        Ok(Self { steps, named })
    }

    /// The path in the form that [`ConfigTree::set`] takes.
    pub fn steps(&self) -> Vec<PathStep<'_>> {
        self.steps.iter().map(|(name, index)| PathStep(name, *index)).collect()
    }

    /// The top-level list and the index of the element that contains the key. `None` for a plain section.
    pub fn element(&self) -> Option<(&'static str, usize)> {
        let (list, index) = self.steps.first()?;
        Some((list, (*index)?))
    }

    /// The key's path with indexes, as errors show it: `bridge[0].url`.
    pub fn path(&self) -> String {
        let steps = self.steps.iter().map(|(name, index)| match index {
            Some(index) => format!("{name}[{index}]"),
            None => (*name).to_owned(),
        });
        steps.collect::<Vec<_>>().join(".")
    }

    /// The key's path without indexes: `bridge.url`.
    pub fn key(&self) -> String {
        self.steps.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(".")
    }
}

/// Takes the name of an element's table off the end of `front`, if that table has `key`: `pack` of
/// `datacenter.pack`.
fn inner_table<'a>(list: &str, front: &'a str, key: &str) -> (&'a str, Option<&'static str>) {
    let (element, last) = front.rsplit_once('.').unwrap_or(("", front));
    let has_key = matches!(keys::section(&format!("{list}.{last}")), Some(SectionKeys::Table(keys)) if keys.contains(&key));
    match keys::section(list).and_then(|section| section.keys().iter().find(|name| **name == last)) {
        Some(name) if has_key => (element, Some(name)),
        _ => (front, None),
    }
}

fn plain(key: &str) -> Result<KeyPath, KeyError> {
    if let Some((section, name)) = key.split_once('.')
        && let Some(SectionKeys::Table(names)) = keys::section(section)
        && let Some(name) = names.iter().find(|known| **known == name)
        && let Some(section) =
            keys::section("").and_then(|root| root.keys().iter().find(|known| **known == section))
    {
        return Ok(KeyPath { steps: vec![(section, None), (name, None)], named: None });
    }
    Err(unknown_plain(key))
}

fn unknown_plain(key: &str) -> KeyError {
    if key == "config" {
        return KeyError::Config;
    }
    let (section, name) = key.split_once('.').unwrap_or(("", key));
    let is_section = !section.is_empty() && keys::section(section).is_some();
    if is_section && hints::translated(name).is_some() {
        return KeyError::UnknownInSection { key: name.to_owned(), section: section.to_owned() };
    }

    let name = hints::translated(name).unwrap_or(name);
    let mut elsewhere = keys::plain_keys_named(name);
    let near = if elsewhere.len() == 1 { elsewhere.pop() } else { keys::nearest(key, keys::plain_keys()) };
    match near {
        Some(near) => KeyError::Misspelt { key: key.to_owned(), near },
        None => KeyError::Unknown(key.to_owned()),
    }
}

fn known_key(section: &str, key: &str) -> Result<&'static str, KeyError> {
    let known = keys::section(section).map_or(&[][..], SectionKeys::keys);
    let Some(found) = known.iter().find(|known| **known == key) else {
        return Err(KeyError::UnknownInSection { key: key.to_owned(), section: section.to_owned() });
    };
    if matches!(keys::section(&format!("{section}.{key}")), Some(SectionKeys::List(_))) {
        return Err(KeyError::IsList(found));
    }
    Ok(found)
}

/// Splits `datacenter.out[0]` or `datacenter.out.0` into the element's name, the inner list and its index.
fn inner<'a>(list: &str, front: &'a str) -> Option<(&'a str, &'static str, usize)> {
    let (before, index) = match front.strip_suffix(']') {
        Some(front) => front.rsplit_once('[')?,
        None => front.rsplit_once('.')?,
    };
    let index = index.parse().ok()?;
    let (element, name) = before.rsplit_once('.').unwrap_or(("", before));
    let name = keys::section(list)?.keys().iter().find(|known| **known == name)?;
    keys::section(&format!("{list}.{name}"))?;
    Some((element, name, index))
}

/// Normalizes a name for comparison with a variable's, which cannot express case, dashes or dots.
fn as_variable(name: &str) -> String {
    name.to_ascii_lowercase().replace(['-', '.'], "_")
}

/// The index of an element given by name or number, and its name if it is new.
fn select(list: &'static str, element: &str, tree: &ConfigTree) -> Result<(usize, Option<String>), KeyError> {
    if let Some(index) = tree.find(list, element) {
        return Ok((index, None));
    }
    let count = tree.count(list);
    if let Ok(index) = element.parse::<usize>() {
        return match index <= count {
            true => Ok((index, None)),
            false => Err(KeyError::IndexTooLarge { list: list.to_owned(), count }),
        };
    }
    let alike: Vec<usize> = (0..)
        .zip(tree.names(list))
        .filter(|(_, name)| name.is_some_and(|name| as_variable(name) == as_variable(element)))
        .map(|(index, _)| index)
        .collect();
    match (&alike[..], name_key(list)) {
        ([index], _) => Ok((*index, None)),
        ([], Some(_)) => Ok((count, Some(element.to_owned()))),
        ([], None) => Err(KeyError::Unnamed(list)),
        _ => Err(KeyError::Ambiguous { list, element: element.to_owned() }),
    }
}

/// A sort key for variable names that orders list indexes as numbers, so element 2 is created before 10.
pub fn in_order(name: &str) -> Vec<(Option<u64>, &str)> {
    name.split("__").map(|part| (part.parse().ok(), part)).collect()
}
