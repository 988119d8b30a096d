//! Which keys differ between two configurations, so that a reload can name those that need a restart.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use toml_edit::TableLike;

use crate::LoadedConfig;
use crate::positions::elements;
use crate::raw::RawConfig;

/// A hash of the effective values of each key, by its name in the reference, such as `queue_rule.age_max`. So
/// its size does not grow with the configuration. Bridges are left out: a reload applies all of their keys.
#[derive(Clone, Debug, Default)]
pub struct KeyHashes(BTreeMap<String, KeyHash>);

#[derive(Clone, Debug, Default)]
struct KeyHash {
    values: DefaultHasher,
    /// Whether a change is worth naming. That of a list's key which nobody has written is not: each new
    /// element brings all defaults with it.
    is_notable: bool,
}

impl KeyHashes {
    /// Empty if a path is not UTF-8, which TOML cannot hold.
    pub fn of(loaded: &LoadedConfig) -> Self {
        let raw = RawConfig { bridge: Vec::new(), ..loaded.effective.clone() };
        let document = toml_edit::ser::to_document(&raw).unwrap_or_default();

        let mut hashes = Self::default();
        for (section, item) in document.iter() {
            if let Some(table) = item.as_table_like() {
                hashes.add(section, 0, table, |_| true);
            }
            for (index, (_, table)) in elements(item).into_iter().flatten().enumerate() {
                // Count every key of a topic rule as notable: the rules are sorted, so their indexes differ from
                // the files'.
                let is_sorted = section == "topic_rule";
                hashes.add(section, index, table, |key| {
                    is_sorted || loaded.is_set(&format!("{section}[{index}].{key}"))
                });
            }
        }
        hashes
    }

    /// The keys whose values differ in `other`, sorted.
    pub fn changed_in(&self, other: &Self) -> Vec<String> {
        let hash = |of: &Self, name: &str| of.0.get(name).map(|key| key.values.finish());
        let notable: BTreeMap<_, _> =
            self.0.iter().chain(&other.0).filter(|(_, key)| key.is_notable).collect();
        notable.into_keys().filter(|name| hash(self, name) != hash(other, name)).cloned().collect()
    }

    fn add(&mut self, section: &str, index: usize, table: &dyn TableLike, is_notable: impl Fn(&str) -> bool) {
        for (name, value) in table.iter() {
            let key = self.0.entry(format!("{section}.{name}")).or_default();
            (index, value.to_string()).hash(&mut key.values);
            key.is_notable = key.is_notable || is_notable(name);
        }
    }
}
