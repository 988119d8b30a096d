//! Two lines of answers that wait: one for the store, and one for held acknowledgements, so that these hold
//! up nobody else.
//!
//! Whoever has a held acknowledgement gets its later answers behind it, in the same line. What it was to get
//! before may still stand in the plain line: the acknowledgement comes after that. Bound: that of the
//! answers.

use std::collections::VecDeque;

use hashbrown::HashMap;
use tidegate_model::api::table::SessionKey;

use super::Waiter;

/// The lines.
#[derive(Debug, Default)]
pub(super) struct Lines {
    plain: VecDeque<Waiter>,
    held: VecDeque<Waiter>,
    /// Answers of each session in the held line.
    holders: HashMap<SessionKey, u32>,
    /// Answers that have ever joined the plain line.
    joined: u64,
}

/// One of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Line {
    Plain,
    Held,
}

impl Lines {
    /// The session stands in the held line.
    pub(super) fn is_held(&self, session: SessionKey) -> bool {
        !self.held.is_empty() && self.holders.contains_key(&session)
    }

    /// Puts an answer behind all others of its session. `is_held`: it is a held acknowledgement. `is_first`:
    /// nothing else waits for the session.
    #[inline]
    pub(super) fn push(&mut self, mut waiter: Waiter, is_held: bool, is_first: bool) {
        let stands_there = self.is_held(waiter.session);
        if !is_held && !stands_there {
            self.joined += 1;
            return self.plain.push_back(waiter);
        }
        if !is_first && !stands_there {
            waiter.behind = self.joined;
        }
        self.push_held(waiter);
    }

    #[inline(never)]
    fn push_held(&mut self, waiter: Waiter) {
        *self.holders.entry(waiter.session).or_default() += 1;
        self.held.push_back(waiter);
    }

    /// The first one of the line, unless it comes after something in the other one.
    pub(super) fn front(&self, line: Line) -> Option<&Waiter> {
        if line == Line::Plain {
            return self.plain.front();
        }
        let left = self.joined - self.plain.len() as u64;
        self.held.front().filter(|waiter| waiter.behind <= left)
    }

    #[inline]
    pub(super) fn pop(&mut self, line: Line) -> Option<Waiter> {
        if line == Line::Plain {
            return self.plain.pop_front();
        }
        let waiter = self.held.pop_front()?;
        if let Some(count) = self.holders.get_mut(&waiter.session) {
            *count -= 1;
            if *count == 0 {
                self.holders.remove(&waiter.session);
            }
        }
        Some(waiter)
    }

    pub(super) fn len(&self) -> usize {
        self.plain.len() + self.held.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Waiter> {
        self.plain.iter().chain(&self.held)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Waiter> {
        self.plain.iter_mut().chain(&mut self.held)
    }
}
