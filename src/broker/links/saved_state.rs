//! What bridges want to know when they start again, such as what they have asked their central brokers for:
//! an central broker's session outlives this process. Each note is a row of [`Space::Broker`]. Programs that
//! know nothing of such rows leave them as they are.
//!
//! Bounds: [`TEXTS_MAX`] texts in a note, and one note about each thing for each bridge. They go with the
//! bridge's session.

use std::collections::BTreeMap;

use tidegate_model::api::Note;
use tidegate_model::api::table::SessionKey;
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::storage::Space;
use tidegate_model::varint::{put_bytes, take_bytes};

use crate::Broker;
use crate::dispatch::Dispatcher;

/// Texts in a note. A longer one is not kept.
const TEXTS_MAX: usize = 1024;
/// The version of a row's value.
const VERSION: u8 = 1;

/// What a note is about, and the client identifier of the bridge that keeps it.
type NoteKey = (Note, Box<str>);

/// The notes of all bridges.
#[derive(Debug, Default)]
pub(crate) struct LinkNotes(BTreeMap<NoteKey, Box<[Box<str>]>>);

const NOTES: [Note; 6] =
    [Note::Asked, Note::Apart, Note::Known, Note::Removed, Note::Former, Note::Subscribers];

/// Begins the keys of the rows.
fn prefix(note: Note) -> &'static str {
    match note {
        Note::Asked => "upstream/",
        Note::Apart => "apart/",
        Note::Known => "known/",
        Note::Removed => "removed/",
        Note::Former => "former/",
        Note::Subscribers => "subscribers/",
    }
}

impl Broker {
    /// What the bridge with this client identifier has noted, in this run or an earlier one.
    #[must_use]
    pub fn link_note(&self, about: Note, client_id: &str) -> Vec<String> {
        self.links.notes.of(about, client_id).into_iter().map(String::from).collect()
    }

    /// What all bridges have noted about this, by their client identifiers.
    pub fn link_notes(&self, about: Note) -> impl Iterator<Item = (&str, Vec<String>)> {
        let all = self.links.notes.0.iter().filter(move |((of, _), _)| *of == about);
        all.map(|((_, client_id), texts)| (&**client_id, texts.iter().map(ToString::to_string).collect()))
    }

    /// Notes something for a bridge, if that is news. Empty: nothing.
    pub fn renew_link_note(&mut self, about: Note, client_id: &str, texts: &[String]) {
        if self.link_note(about, client_id) == texts {
            return;
        }
        if let Some(key) = self.dispatcher.sessions.of_client(client_id) {
            self.links.notes.set(
                &mut self.dispatcher,
                key,
                about,
                texts.iter().map(|text| text.as_str().into()).collect(),
            );
        }
    }
}

impl LinkNotes {
    /// The note of a bridge; empty if it has none.
    pub(crate) fn of(&self, about: Note, client_id: &str) -> Box<[Box<str>]> {
        self.0.get(&(about, client_id.into())).cloned().unwrap_or_default()
    }

    /// A bridge notes something, in place of what it has noted before.
    pub(crate) fn set(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        about: Note,
        texts: Box<[Box<str>]>,
    ) {
        let session = &dispatcher.sessions[key];
        let is_link = session.kind.is_bridge() || session.client_id.starts_with(LINK_PREFIX);
        if !is_link || texts.len() > TEXTS_MAX {
            return;
        }
        let client_id = session.client_id.clone();
        if texts.is_empty() {
            return self.remove(dispatcher, about, &client_id);
        }
        let mut value = vec![VERSION];
        texts.iter().for_each(|text| put_bytes(&mut value, text.as_bytes()));
        dispatcher.journal.put(Space::Broker, row(about, &client_id), value.into());
        self.0.insert((about, (&*client_id).into()), texts);
    }

    /// The bridge has gone permanently.
    pub(crate) fn remove_all(&mut self, dispatcher: &mut Dispatcher, client_id: &str) {
        NOTES.into_iter().for_each(|about| self.remove(dispatcher, about, client_id));
    }

    fn remove(&mut self, dispatcher: &mut Dispatcher, about: Note, client_id: &str) {
        if self.0.remove(&(about, client_id.into())).is_some() {
            dispatcher.journal.delete(Space::Broker, row(about, client_id));
        }
    }

    /// Restores such a row. What a newer program has written says nothing.
    pub(crate) fn restore(&mut self, key: &[u8], value: &[u8]) {
        let named = |about: &Note| std::str::from_utf8(key.strip_prefix(prefix(*about).as_bytes())?).ok();
        let found = NOTES.into_iter().find_map(|about| Some((about, named(&about)?)));
        let (Some((about, name)), Some((&VERSION, mut rest))) = (found, value.split_first()) else { return };
        let texts = std::iter::from_fn(|| take_bytes(&mut rest)).take(TEXTS_MAX);
        let texts = texts.filter_map(|text| Some(std::str::from_utf8(text).ok()?.into())).collect();
        self.0.insert((about, name.into()), texts);
    }
}

fn row(about: Note, client_id: &str) -> Box<[u8]> {
    format!("{}{client_id}", prefix(about)).into_bytes().into()
}
