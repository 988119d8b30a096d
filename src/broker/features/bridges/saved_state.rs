//! The *saved state* of bridges: what they need when they start again, such as what they have asked their central
//! brokers for, whose sessions outlive this process. Each entry is a row of [`RowSpace::Broker`]. Programs that know
//! nothing of such rows leave them as they are.
//!
//! Bounds: [`TEXTS_MAX`] texts in an entry, and one entry of each kind for each bridge. They go with the bridge's
//! session, but for [`SavedStateKind::Usage`]: the carrier does not forget either.

use std::collections::BTreeMap;

use tidegate_model::api::SavedStateKind;
use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::storage::RowSpace;
use tidegate_model::varint::{put_bytes, take_bytes};

use crate::state::journal::Journal;
use crate::state::placement::bridge_of;
use crate::state::session::Session;

/// The most texts in an entry. A longer entry is ignored.
const TEXTS_MAX: usize = 1024;
/// The version of a row's value.
const VERSION: u8 = 1;

/// The kind of an entry, and the client identifier of the bridge that keeps it.
type SavedStateKey = (SavedStateKind, Box<str>);

/// The saved state of all bridges.
#[derive(Debug, Default)]
pub struct SavedBridgeStates(BTreeMap<SavedStateKey, Box<[Box<str>]>>);

const KINDS: [SavedStateKind; 11] = [
    SavedStateKind::Subscriptions,
    SavedStateKind::SeparateSessions,
    SavedStateKind::SessionIdentity,
    SavedStateKind::RemovedOutFilters,
    SavedStateKind::FormerSubscriptions,
    SavedStateKind::Pings,
    SavedStateKind::Subscribers,
    SavedStateKind::Usage,
    SavedStateKind::Packs,
    SavedStateKind::Logins,
    SavedStateKind::Exclusions,
];

/// The prefix of the row keys for this kind of entry.
fn prefix(kind: SavedStateKind) -> &'static str {
    match kind {
        SavedStateKind::Subscriptions => "upstream/",
        SavedStateKind::SeparateSessions => "apart/",
        SavedStateKind::SessionIdentity => "known/",
        SavedStateKind::RemovedOutFilters => "removed/",
        SavedStateKind::FormerSubscriptions => "former/",
        SavedStateKind::Pings => "pings/",
        SavedStateKind::Subscribers => "subscribers/",
        SavedStateKind::Usage => "usage/",
        SavedStateKind::Packs => "packs/",
        SavedStateKind::Logins => "logins/",
        SavedStateKind::Exclusions => "exclusions/",
    }
}

/// The client identifier under which a link's entry is kept.
fn owner(kind: SavedStateKind, client_id: &str) -> &str {
    if kind == SavedStateKind::Usage { bridge_of(client_id) } else { client_id }
}

impl SavedBridgeStates {
    /// What the bridge with this client identifier has saved, in this run or an earlier one.
    pub fn of(&self, kind: SavedStateKind, client_id: &str) -> Vec<String> {
        self.texts(kind, client_id).iter().map(ToString::to_string).collect()
    }

    /// Each bridge's client ID with its entry of the kind `kind`.
    pub fn all(&self, kind: SavedStateKind) -> impl Iterator<Item = (&str, Vec<String>)> {
        self.0.keys().filter(move |(of, _)| *of == kind).map(move |(_, id)| (&**id, self.of(kind, id)))
    }

    pub(crate) fn texts(&self, kind: SavedStateKind, client_id: &str) -> &[Box<str>] {
        self.0.get(&(kind, owner(kind, client_id).into())).map_or(&[], |texts| texts)
    }

    /// Replaces an entry of `session`, if it belongs to a bridge.
    pub(crate) fn remember(
        &mut self,
        session: &Session,
        kind: SavedStateKind,
        texts: Box<[Box<str>]>,
        journal: &mut Journal,
    ) {
        if session.kind().is_bridge() || session.client_id().starts_with(BRIDGE_PREFIX) {
            self.set(kind, session.client_id(), texts, journal);
        }
    }

    /// Replaces an entry. Without texts it is removed.
    fn set(&mut self, kind: SavedStateKind, client_id: &str, texts: Box<[Box<str>]>, journal: &mut Journal) {
        let client_id = owner(kind, client_id);
        let key = (kind, client_id.into());
        let row = format!("{}{client_id}", prefix(kind)).into_bytes().into();
        if texts.is_empty() {
            if self.0.remove(&key).is_some() {
                journal.delete(RowSpace::Broker, row);
            }
        } else if texts.len() <= TEXTS_MAX {
            let mut value = vec![VERSION];
            for text in &texts {
                put_bytes(&mut value, text.as_bytes());
            }
            journal.put(RowSpace::Broker, row, value.into());
            self.0.insert(key, texts);
        }
    }

    /// As [`set`](Self::set), without a write if nothing changes.
    pub(super) fn renew(
        &mut self,
        kind: SavedStateKind,
        client_id: &str,
        texts: &[String],
        journal: &mut Journal,
    ) {
        if self.of(kind, client_id) != texts {
            self.set(kind, client_id, texts.iter().map(|text| text.as_str().into()).collect(), journal);
        }
    }

    /// Removes the saved state of a bridge whose session has ended, except its data usage.
    pub(crate) fn remove_all(&mut self, client_id: &str, journal: &mut Journal) {
        let own = KINDS.into_iter().filter(|kind| *kind != SavedStateKind::Usage);
        for kind in own {
            self.set(kind, client_id, Box::default(), journal);
        }
    }

    /// Restores an entry. Ignores other kinds of rows, and rows of a newer version.
    pub(crate) fn restore(&mut self, key: &[u8], value: &[u8]) {
        let named =
            |kind: &SavedStateKind| std::str::from_utf8(key.strip_prefix(prefix(*kind).as_bytes())?).ok();
        let found = KINDS.into_iter().find_map(|kind| Some((kind, named(&kind)?)));
        let Some((kind, name)) = found else { return };
        let Some((&VERSION, mut rest)) = value.split_first() else { return };
        let texts = std::iter::from_fn(|| take_bytes(&mut rest)).take(TEXTS_MAX);
        let texts = texts.filter_map(|text| Some(std::str::from_utf8(text).ok()?.into())).collect();
        self.0.insert((kind, name.into()), texts);
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::Now;
    use tidegate_model::storage::Op;

    use super::*;

    #[test]
    fn a_note_is_written_once_and_restored_from_its_row() {
        let mut notes = SavedBridgeStates::default();
        let mut journal = Journal::new(0, u64::MAX);
        let texts = ["a/#".to_owned(), "b".to_owned()];
        for _ in 0..2 {
            notes.renew(SavedStateKind::Subscriptions, "$bridge/dc", &texts, &mut journal);
        }
        let batch = journal.take_batch(Now::default()).unwrap();
        let [Op::Put { key, value, .. }] = &batch.ops[..] else { panic!("{:?}", batch.ops) };

        let mut restored = SavedBridgeStates::default();
        restored.restore(key, value);
        assert_eq!(
            restored.all(SavedStateKind::Subscriptions).collect::<Vec<_>>(),
            [("$bridge/dc", texts.to_vec())]
        );
        restored.remove_all("$bridge/dc", &mut journal);
        assert!(restored.of(SavedStateKind::Subscriptions, "$bridge/dc").is_empty());
    }
}
