//! Which central brokers have had subscribers, and the note that keeps this across restarts.
//!
//! The note has one text for each such broker: its identifier in hexadecimal, and then `subscribed`, `lost`,
//! or `waiting` and the start of the wait. It is written only when it differs from the stored one, never for
//! each message or try. Bound: one entry for each address of the link.

use std::collections::BTreeMap;

use tidegate_model::{Mono, Now, Wall};

/// The state of a central broker that has answered PUBACK 0x00.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Known {
    Subscribed,
    /// It has lost the session, or may have. The wait begins when messages may flow.
    SessionLost,
    /// `has_held`: it has answered 0x10 in this wait.
    Waiting {
        since: Wall,
        until: Mono,
        has_held: bool,
    },
}

/// A new note for the local broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::link) struct NoteUpdate {
    pub texts: Box<[Box<str>]>,
    /// It tells of a lost session, which no later login would show: it must be durable at once.
    pub is_urgent: bool,
}

#[derive(Debug, Default)]
pub(super) struct History {
    known: BTreeMap<u64, Known>,
    /// The note as the local broker has it. `None`: the link has not attached yet.
    stored: Option<Box<[Box<str>]>>,
    is_due: bool,
}

impl History {
    /// Only the first attachment learns from the note. A later one may find it outdated.
    pub(super) fn recall(&mut self, note: Box<[Box<str>]>, wait_millis: u64, now: Now) {
        if self.stored.is_none() {
            self.known = note.iter().filter_map(|text| parse(text, wait_millis, now)).collect();
        }
        self.stored = Some(note);
    }

    pub(super) fn keep_only(&mut self, centrals: &[u64]) {
        self.known.retain(|central, _| centrals.contains(central));
        self.save();
    }

    pub(super) fn of(&self, central: u64) -> Option<Known> {
        self.known.get(&central).copied()
    }

    pub(super) fn set(&mut self, central: u64, known: Known) {
        self.known.insert(central, known);
    }

    pub(super) fn forget(&mut self, central: u64) {
        self.known.remove(&central);
    }

    /// The note is to follow the changes so far.
    pub(super) fn save(&mut self) {
        self.is_due = true;
    }

    #[inline]
    pub(super) fn take_note(&mut self) -> Option<NoteUpdate> {
        if std::mem::take(&mut self.is_due) { self.renew_note() } else { None }
    }

    #[cold]
    fn renew_note(&mut self) -> Option<NoteUpdate> {
        let texts: Box<[_]> = self.known.iter().map(|(central, known)| text(*central, *known)).collect();
        let stored = self.stored.as_mut().filter(|stored| **stored != texts)?;
        let is_urgent = texts.iter().any(|text| text.ends_with(LOST) && !stored.contains(text));
        stored.clone_from(&texts);
        Some(NoteUpdate { texts, is_urgent })
    }
}

const SUBSCRIBED: &str = "subscribed";
const LOST: &str = "lost";
const WAITING: &str = "waiting ";

fn text(central: u64, known: Known) -> Box<str> {
    match known {
        Known::Subscribed => format!("{central:x} {SUBSCRIBED}"),
        // Most waits end at their first answer, and their start is not worth a write.
        Known::SessionLost | Known::Waiting { has_held: false, .. } => format!("{central:x} {LOST}"),
        Known::Waiting { since, .. } => format!("{central:x} {WAITING}{}", since.0),
    }
    .into()
}

fn parse(text: &str, wait_millis: u64, now: Now) -> Option<(u64, Known)> {
    let (central, state) = text.split_once(' ')?;
    let known = match state {
        SUBSCRIBED => Known::Subscribed,
        LOST => Known::SessionLost,
        _ => {
            let since = Wall(state.strip_prefix(WAITING)?.parse().ok()?);
            let until = now.mono.plus_millis(wait_millis.saturating_sub(now.wall.millis_since(since)));
            Known::Waiting { since, until, has_held: true }
        }
    };
    Some((u64::from_str_radix(central, 16).ok()?, known))
}
