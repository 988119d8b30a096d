//! Pauses a bridge while an operator purges or moves its messages.
//!
//! A bridge has taken the first messages of its queue, even while its central broker is offline. To get them
//! back, its connection is closed and its session is paused. The pause ends with the job, or by itself when
//! the operator does not continue. Showing messages needs no pause: they are read from the store.

use std::collections::BTreeSet;

use tidegate_model::{Mono, Now, SessionKey};

use crate::core::Dispatcher;
use crate::state::session::Session;

/// How long a session is paused after the last step of an operator's work, in milliseconds.
const PAUSE_MILLIS: u64 = 5_000;

/// The sessions of bridges on whose queues an operator works, and until when they are paused at most.
#[derive(Debug, Default)]
pub(super) struct Pauses(BTreeSet<(Mono, SessionKey)>);

impl Pauses {
    #[inline]
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.0.first().map(|(until, _)| *until)
    }

    /// Keeps a bridge from getting messages while an operator works on its queue. `true`: the pause is new,
    /// and the connection is to be closed, so that the bridge returns its deliveries.
    pub(super) fn pause(&mut self, session: &mut Session, key: SessionKey, now: Now) -> bool {
        let until = now.mono.plus_millis(PAUSE_MILLIS);
        let before = session.pause(until);
        if let Some(before) = before {
            self.0.remove(&(before, key));
        }
        self.0.insert((until, key));
        before.is_none()
    }

    /// Ends the pause of a bridge, and resumes its deliveries.
    pub(super) fn resume(&mut self, dispatcher: &mut Dispatcher, key: SessionKey, now: Now) {
        let until = dispatcher.sessions.get_mut(key).and_then(|session| session.resume());
        if let Some(until) = until {
            self.0.remove(&(until, key));
            dispatcher.pump_session(key, now);
        }
    }

    /// Ends the pauses whose operator has not continued in time.
    pub(super) fn resume_overdue(&mut self, dispatcher: &mut Dispatcher, now: Now) {
        while let Some(&(until, key)) = self.0.first().filter(|(until, _)| *until <= now.mono) {
            self.0.remove(&(until, key));
            self.resume(dispatcher, key, now);
        }
    }
}
