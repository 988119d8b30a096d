//! Keeps a backlog from a central broker that has lost its subscribers. Pure.
//!
//! A broker that has lost the bridge's session has probably lost those of its consumers too. Until they are
//! back it answers PUBACK 0x10 and discards the message. So if it has answered 0x00 before (`history`), the
//! bridge *waits*: 0x10 is no acknowledgement, and only a few messages are sent (`tries`). The first 0x00
//! ends the wait, and so does `subscriber_wait`. At any other time 0x10 is an acknowledgement: some brokers
//! give it for messages that their rules consume.
//!
//! For each connection a link calls [`login_started`](Subscribers::login_started), then
//! [`login_refused`](Subscribers::login_refused) or [`login_accepted`](Subscribers::login_accepted), then
//! [`up`](Subscribers::up). While [`is_waiting`](Subscribers::is_waiting), it asks
//! [`peek`](Subscribers::peek) in place of the window.

mod history;
#[cfg(test)]
mod tests;
mod tries;

use tidegate_model::api::Note;
use tidegate_model::status::NoSubscribers;
use tidegate_model::{LinkCommand, Mono, Now, Priority};

use super::outbox::Outbox;
use super::window::{Entry, Window};
use crate::orders::Memory;
use history::{History, Known, NoteUpdate};
use tries::Tries;

/// What PUBACK 0x10 means for its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unrouted {
    /// It is settled.
    Acknowledged,
    /// It stays queued.
    Held {
        /// No other one was held in this wait.
        is_first: bool,
    },
}

/// What a link knows about the subscribers of its central brokers.
#[derive(Debug)]
pub(super) struct Subscribers {
    /// 0: the bridge never waits.
    wait_millis: u64,
    history: History,
    /// Identifies the central broker of the last login.
    central: u64,
    /// Before that login nothing suggested that it had lost the session.
    was_intact: bool,
    /// `Some` while this connection waits.
    tries: Option<Box<Tries>>,
    /// Where the next round of tries goes on among the topics, also on another connection.
    rotation: usize,
    /// `history` needs no 0x00 from this connection.
    is_recorded: bool,
    answers: Answers,
}

/// The last answers of one central broker, for the status.
#[derive(Clone, Copy, Debug, Default)]
struct Answers {
    had_subscribers: bool,
    /// The last 0x00.
    routed_at: Option<Mono>,
    /// The last 0x10 that was an acknowledgement, unless a 0x00 has followed.
    unrouted_at: Option<Mono>,
}

impl Subscribers {
    /// `wait_millis` is `subscriber_wait`, or 0 for a protocol without PUBACK 0x10.
    pub(super) fn new(wait_millis: u64) -> Self {
        Self {
            wait_millis,
            history: History::default(),
            central: 0,
            was_intact: false,
            tries: None,
            rotation: 0,
            is_recorded: true,
            answers: Answers::default(),
        }
    }

    /// The link has attached, and the local broker has this note of it. `centrals` identifies the central
    /// brokers of the configuration.
    pub(super) fn recall(&mut self, note: Box<[Box<str>]>, centrals: &[u64], now: Now) {
        self.history.recall(note, self.wait_millis, now);
        self.keep_only(centrals);
    }

    /// Forgets all other central brokers.
    pub(super) fn keep_only(&mut self, centrals: &[u64]) {
        self.history.keep_only(if self.wait_millis == 0 { &[] } else { centrals });
    }

    /// Has the local broker store the note, if it has changed.
    #[inline]
    pub(super) fn store_note(&mut self, outbox: &mut Outbox) {
        let Some(NoteUpdate { texts, is_urgent }) = self.history.take_note() else { return };
        outbox.push_link(LinkCommand::Remember { about: Note::Subscribers, texts });
        if is_urgent {
            outbox.sync();
        }
    }

    /// A login is about to be sent. It may make a new session and lose its answer, and then the next login
    /// resumes that session. Only a backlog is worth a write against a crash at that moment.
    pub(super) fn login_started(&mut self, central: u64, has_backlog: bool) {
        if std::mem::replace(&mut self.central, central) != central {
            self.answers = Answers::default();
        }
        self.was_intact = self.history.of(central) == Some(Known::Subscribed);
        if self.was_intact {
            self.history.set(central, Known::SessionLost);
        }
        if has_backlog {
            self.history.save();
        }
    }

    /// The login has made no session. Nothing is written, so that repeated attempts cost no wear.
    pub(super) fn login_refused(&mut self) {
        if std::mem::take(&mut self.was_intact) {
            self.history.set(self.central, Known::Subscribed);
        }
    }

    pub(super) fn login_accepted(&mut self, memory: Memory) {
        let is_lost = self.history.of(self.central) == Some(Known::SessionLost);
        let was_intact = std::mem::take(&mut self.was_intact);
        if is_lost && (memory == Memory::Unwanted || (memory == Memory::Kept && was_intact)) {
            self.history.set(self.central, Known::Subscribed);
        }
        self.history.save();
    }

    /// A login beside the connection in use has found no session at this central broker.
    pub(super) fn session_lost(&mut self, central: u64) {
        if self.history.of(central) == Some(Known::Subscribed) {
            self.history.set(central, Known::SessionLost);
            self.history.save();
        }
    }

    /// Messages may flow.
    pub(super) fn up(&mut self, now: Now) {
        if self.history.of(self.central) == Some(Known::SessionLost) {
            let until = now.mono.plus_millis(self.wait_millis);
            self.history.set(self.central, Known::Waiting { since: now.wall, until, has_held: false });
        }
        let known = self.history.of(self.central);
        self.answers.had_subscribers |= known.is_some();
        self.is_recorded = self.wait_millis == 0 || known == Some(Known::Subscribed);
        self.tries = match known {
            Some(Known::Waiting { until, .. }) => Some(Box::new(Tries::new(until, self.wait_millis))),
            _ => None,
        };
        self.expire(now.mono);
    }

    /// The connection has ended. A wait runs on.
    pub(super) fn down(&mut self) {
        self.tries = None;
    }

    #[inline]
    pub(super) fn is_waiting(&self) -> bool {
        self.tries.is_some()
    }

    /// This connection waits, and has had its first 0x10.
    pub(super) fn is_holding(&self) -> bool {
        self.tries.as_ref().is_some_and(|tries| tries.has_begun())
    }

    /// A new message waits to be sent on this topic.
    #[inline]
    pub(super) fn delivered(&mut self, priority: Priority, topic: impl FnOnce() -> Box<str>) {
        if let Some(tries) = self.tries.as_mut().filter(|_| priority == Priority::High) {
            tries.add_alarm(topic());
        }
    }

    /// As [`Window::peek`]. `progress_at`: when the messages in flight last got further.
    ///
    /// # Errors
    /// Nothing is sent before this time, unless an answer or a message comes.
    #[inline(never)]
    pub(super) fn peek<'a>(
        &mut self,
        window: &'a mut Window,
        progress_at: Mono,
        now: Mono,
    ) -> Result<Option<&'a Entry>, Mono> {
        self.expire(now);
        match &mut self.tries {
            Some(tries) => tries.peek(window, &mut self.rotation, progress_at, now),
            None => Ok(window.peek()),
        }
    }

    /// What [`peek`](Self::peek) showed is in flight.
    #[inline]
    pub(super) fn sent(&mut self) {
        self.tries.iter_mut().for_each(|tries| tries.advance());
    }

    /// What [`peek`](Self::peek) showed while [holding](Self::is_holding) is left out of this round.
    pub(super) fn skip(&mut self) {
        self.tries.iter_mut().for_each(|tries| tries.advance());
    }

    /// An operator wants the next tries now.
    pub(super) fn retry(&mut self, now: Mono) {
        self.tries.iter_mut().for_each(|tries| tries.hurry(now));
    }

    /// PUBACK 0x00.
    #[inline]
    pub(super) fn routed(&mut self, now: Mono) {
        (self.answers.routed_at, self.answers.unrouted_at) = (Some(now), None);
        if !self.is_recorded {
            self.record_subscribers();
        }
    }

    #[cold]
    fn record_subscribers(&mut self) {
        (self.tries, self.is_recorded, self.answers.had_subscribers) = (None, true, true);
        self.history.set(self.central, Known::Subscribed);
        self.history.save();
    }

    /// PUBACK 0x10.
    pub(super) fn unrouted(&mut self, now: Mono) -> Unrouted {
        self.expire(now);
        let (Some(tries), Some(Known::Waiting { since, until, has_held })) =
            (&mut self.tries, self.history.of(self.central))
        else {
            self.answers.unrouted_at = Some(now);
            return Unrouted::Acknowledged;
        };
        tries.begin(now);
        if !has_held {
            self.history.set(self.central, Known::Waiting { since, until, has_held: true });
            self.history.save();
        }
        Unrouted::Held { is_first: !has_held }
    }

    fn expire(&mut self, now: Mono) {
        if self.tries.take_if(|tries| tries.until() <= now).is_some() {
            self.history.forget(self.central);
            self.history.save();
        }
    }

    /// When the wait ends, while messages are held on this connection.
    pub(super) fn holds_until(&self) -> Option<Mono> {
        let has_held =
            || matches!(self.history.of(self.central), Some(Known::Waiting { has_held: true, .. }));
        self.tries.as_ref().filter(|_| has_held()).map(|tries| tries.until())
    }

    /// `Some`: the last acknowledgement was 0x10.
    pub(super) fn no_subscribers(&self, now: Mono) -> Option<NoSubscribers> {
        let Answers { had_subscribers, routed_at, unrouted_at } = self.answers;
        let age = |at| now.millis_since(at);
        Some(NoSubscribers { age_ms: age(unrouted_at?), routed_ms: routed_at.map(age), had_subscribers })
    }
}
