//! The *saved state* of bridges: what they need when they start again, such as what they have asked their central
//! brokers for, whose sessions outlive this process. Each entry is a row of [`Space::Broker`]. Programs that know
//! nothing of such rows leave them as they are.
//!
//! Bounds: [`TEXTS_MAX`] texts in an entry, and one entry of each kind for each bridge. They go with the bridge's
//! session, but for [`Note::Usage`]: the carrier does not forget either.

use std::collections::BTreeMap;

use tidegate_model::api::Note;
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::storage::Space;
use tidegate_model::varint::{put_bytes, take_bytes};

use crate::journal::Journal;
use crate::placement::bridge_of;
use crate::session::Session;

/// The most texts in an entry. A longer entry is ignored.
const TEXTS_MAX: usize = 1024;
/// The version of a row's value.
const VERSION: u8 = 1;

/// The kind of an entry, and the client identifier of the bridge that keeps it.
type NoteKey = (Note, Box<str>);

/// The saved state of all bridges.
#[derive(Debug, Default)]
pub struct LinkNotes(BTreeMap<NoteKey, Box<[Box<str>]>>);

const NOTES: [Note; 11] = [
    Note::Subscriptions,
    Note::SeparateSessions,
    Note::SessionIdentity,
    Note::RemovedOutFilters,
    Note::FormerSubscriptions,
    Note::Pings,
    Note::Subscribers,
    Note::Usage,
    Note::Packs,
    Note::Logins,
    Note::Exclusions,
];

/// The prefix of the row keys for this kind of entry.
fn prefix(note: Note) -> &'static str {
    match note {
        Note::Subscriptions => "upstream/",
        Note::SeparateSessions => "apart/",
        Note::SessionIdentity => "known/",
        Note::RemovedOutFilters => "removed/",
        Note::FormerSubscriptions => "former/",
        Note::Pings => "pings/",
        Note::Subscribers => "subscribers/",
        Note::Usage => "usage/",
        Note::Packs => "packs/",
        Note::Logins => "logins/",
        Note::Exclusions => "exclusions/",
    }
}

/// The client identifier under which a link's entry is kept.
fn owner(about: Note, client_id: &str) -> &str {
    if about == Note::Usage { bridge_of(client_id) } else { client_id }
}

impl LinkNotes {
    /// What the bridge with this client identifier has saved, in this run or an earlier one.
    pub fn of(&self, about: Note, client_id: &str) -> Vec<String> {
        self.texts(about, client_id).iter().map(ToString::to_string).collect()
    }

    /// Each bridge's client ID with its entry of the kind `about`.
    pub fn all(&self, about: Note) -> impl Iterator<Item = (&str, Vec<String>)> {
        self.0.keys().filter(move |(of, _)| *of == about).map(move |(_, id)| (&**id, self.of(about, id)))
    }

    pub(crate) fn texts(&self, about: Note, client_id: &str) -> &[Box<str>] {
        self.0.get(&(about, owner(about, client_id).into())).map_or(&[], |texts| texts)
    }

    /// Replaces an entry of `session`, if it belongs to a bridge.
    pub(crate) fn remember(
        &mut self,
        session: &Session,
        about: Note,
        texts: Box<[Box<str>]>,
        journal: &mut Journal,
    ) {
        if session.kind().is_bridge() || session.client_id().starts_with(LINK_PREFIX) {
            self.set(about, session.client_id(), texts, journal);
        }
    }

    /// Replaces an entry. Without texts it is removed.
    fn set(&mut self, about: Note, client_id: &str, texts: Box<[Box<str>]>, journal: &mut Journal) {
        let client_id = owner(about, client_id);
        let key = (about, client_id.into());
        let row = format!("{}{client_id}", prefix(about)).into_bytes().into();
        if texts.is_empty() {
            if self.0.remove(&key).is_some() {
                journal.delete(Space::Broker, row);
            }
        } else if texts.len() <= TEXTS_MAX {
            let mut value = vec![VERSION];
            for text in &texts {
                put_bytes(&mut value, text.as_bytes());
            }
            journal.put(Space::Broker, row, value.into());
            self.0.insert(key, texts);
        }
    }

    /// As [`set`](Self::set), without a write if nothing changes.
    pub(super) fn renew(&mut self, about: Note, client_id: &str, texts: &[String], journal: &mut Journal) {
        if self.of(about, client_id) != texts {
            self.set(about, client_id, texts.iter().map(|text| text.as_str().into()).collect(), journal);
        }
    }

    /// Removes the saved state of a bridge whose session has ended, except its data usage.
    pub(crate) fn remove_all(&mut self, client_id: &str, journal: &mut Journal) {
        let own = NOTES.into_iter().filter(|about| *about != Note::Usage);
        for about in own {
            self.set(about, client_id, Box::default(), journal);
        }
    }

    /// Restores an entry. Ignores other kinds of rows, and rows of a newer version.
    pub(crate) fn restore(&mut self, key: &[u8], value: &[u8]) {
        let named = |about: &Note| std::str::from_utf8(key.strip_prefix(prefix(*about).as_bytes())?).ok();
        let found = NOTES.into_iter().find_map(|about| Some((about, named(&about)?)));
        let Some((about, name)) = found else { return };
        let Some((&VERSION, mut rest)) = value.split_first() else { return };
        let texts = std::iter::from_fn(|| take_bytes(&mut rest)).take(TEXTS_MAX);
        let texts = texts.filter_map(|text| Some(std::str::from_utf8(text).ok()?.into())).collect();
        self.0.insert((about, name.into()), texts);
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::Now;
    use tidegate_model::storage::Op;

    use super::*;

    #[test]
    fn a_note_is_written_once_and_restored_from_its_row() {
        let mut notes = LinkNotes::default();
        let mut journal = Journal::new(0, u64::MAX);
        let texts = ["a/#".to_owned(), "b".to_owned()];
        for _ in 0..2 {
            notes.renew(Note::Subscriptions, "$bridge/dc", &texts, &mut journal);
        }
        let batch = journal.take_batch(Now::default()).unwrap();
        let [Op::Put { key, value, .. }] = &batch.ops[..] else { panic!("{:?}", batch.ops) };

        let mut restored = LinkNotes::default();
        restored.restore(key, value);
        assert_eq!(restored.all(Note::Subscriptions).collect::<Vec<_>>(), [("$bridge/dc", texts.to_vec())]);
        restored.remove_all("$bridge/dc", &mut journal);
        assert!(restored.of(Note::Subscriptions, "$bridge/dc").is_empty());
    }
}
