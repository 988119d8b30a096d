//! One topic of the presence: the truth about its client, its timer, and its row in the store.
//!
//! Timers expire on a *beat*, of which there are two in each `within`, so that the changes of many clients share a
//! commit. A timer is set for the next but one beat, which leaves a client half of `within` to come back.
//!
//! ```text
//! presence/ topic -> 1 if a queue has missed the state, else 0
//! ```
//!
//! The row marks a retained state as this gateway's, so that it is deleted even if the table goes during a stop.

use std::sync::Arc;

use tidegate_model::presence::ClientState;
use tidegate_model::storage::RowSpace;
use tidegate_model::{Calendar, Message, Mono, Now, Wall};

use crate::core::ports::Port;
use crate::core::publish::states::{MissedQueue, StatePort, state_message};
use crate::core::{CoreView, Timer};

/// A smaller step of the clock is not worth a message for each client.
const DATE_ERROR_MILLIS_MAX: u64 = 5_000;
const ROW_PREFIX: &str = "presence/";

#[derive(Debug, Default)]
pub(super) struct Entry {
    topic: Arc<str>,
    /// Without `since`, which is the date of `changed_at`.
    truth: ClientState,
    changed_at: Wall,
    pub(super) connections: u32,
    /// The memory of the retained state, or 0.
    pub(super) retained_bytes: u64,
    /// Whether the last review has found no room for the state.
    pub(super) lacks_room: bool,
    /// The queues that had no room for the latest state. `None`: nothing is published, and there is no row.
    missed: Option<Box<[MissedQueue]>>,
    /// Whether the state has a wrong date, or an earlier run has left it online or missed by a queue.
    is_stale: bool,
    pub(super) timer: Option<Mono>,
}

impl Entry {
    pub(super) fn new(topic: Arc<str>) -> Self {
        Self { topic, ..Self::default() }
    }

    /// The entry of a stored row. `None`: the row belongs to another part.
    pub(super) fn restored(core: &impl Port, key: &[u8], value: &[u8]) -> Option<Self> {
        let topic = std::str::from_utf8(key.strip_prefix(ROW_PREFIX.as_bytes())?).ok()?;
        let mut entry = Self::new(topic.into());
        entry.truth = ClientState { since: None, ..entry.retained_state(core).unwrap_or_default() };
        entry.changed_at = core.view().retained.get(topic).map_or(Wall(0), Message::published);
        entry.is_stale = entry.truth.online || value == [1];
        entry.missed = Some(Box::default());
        Some(entry)
    }

    pub(super) fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    pub(super) fn changed_at(&self) -> Wall {
        self.changed_at
    }

    pub(super) fn is_published(&self) -> bool {
        self.missed.is_some()
    }

    /// Whether the present rule gives the client this topic.
    pub(super) fn is_configured(&self, view: CoreView<'_>) -> bool {
        let topic = view.limits.presence.as_ref().and_then(|rule| rule.topic_of(&self.truth));
        topic.as_deref() == Some(&self.topic)
    }

    pub(super) fn set_online(&mut self, core: &mut impl Port, truth: ClientState, now: Now) {
        if self.truth != truth {
            self.truth = truth;
            self.changed_at = now.wall;
            self.set_timer(core, now.mono);
        }
    }

    pub(super) fn set_offline(&mut self, reason: &str, now: Now) {
        if std::mem::take(&mut self.truth.online) {
            self.changed_at = now.wall;
            self.truth.reason = Some(reason.to_owned());
        }
    }

    pub(super) fn on_new_calendar(&mut self, core: &mut impl Port, new: &Calendar, now: Now) {
        let date = |calendar: &Calendar| self.since(calendar, now).unwrap_or(0);
        if date(core.view().calendar).abs_diff(date(new)) > DATE_ERROR_MILLIS_MAX {
            self.is_stale = true;
            self.set_timer(core, now.mono);
        }
    }

    /// Serves the expired timer. `has_room`: the truth fits the states' share. Returns `false` if the entry is to go.
    pub(super) fn review(&mut self, core: &mut impl StatePort, has_room: bool, now: Now) -> bool {
        self.timer = None;
        let view = core.view();
        let is_retained = view.retained.get(&self.topic).is_some();
        let keep_millis = view.limits.presence.as_ref().map_or(0, |rule| rule.keep_millis);
        let left_millis = keep_millis.saturating_sub(view.calendar.age_millis(self.changed_at, now.wall));
        if !self.truth.online && (left_millis == 0 || !is_retained) {
            return false;
        }

        self.lacks_room = !has_room || !(is_retained || self.admit_first_state(core, now));
        if self.lacks_room {
            self.withdraw(core, now);
            self.set_timer(core, now.mono);
        } else if !self.publish(core, now) {
            self.set_timer(core, now.mono);
        } else if !self.truth.online {
            self.set_timer(core, now.mono.plus_millis(left_millis));
        }
        true
    }

    /// Whether a first state can be retained. One that is only delivered could never be corrected at a central broker.
    fn admit_first_state(&self, core: &mut impl StatePort, now: Now) -> bool {
        let state = self.message(core, now);
        core.view().retained.lack_for(&state).is_none() && core.admit_retained_state(&state)
    }

    /// Publishes the truth if it is news, or else serves the missed queues. Returns whether nothing is left to do.
    fn publish(&mut self, core: &mut impl StatePort, now: Now) -> bool {
        let ClientState { online, user, .. } = &self.truth;
        let holds = |state: ClientState| state.online == *online && (!online || state.user == *user);
        let is_current = !self.is_stale && self.retained_state(core).is_some_and(holds);

        let missed = match (core.view().retained.get(&self.topic).cloned(), &self.missed) {
            (Some(_), Some(missed)) if is_current && missed.is_empty() => return true,
            (Some(state), Some(missed)) if is_current => core.retry_state(&state, missed, now),
            _ => {
                core.journal().make_urgent();
                core.publish_state(&self.message(core, now), now)
            }
        };

        if std::mem::take(&mut self.is_stale) || self.missed.as_ref() != Some(&missed) {
            core.journal().put(RowSpace::Broker, self.row_key(), [u8::from(!missed.is_empty())].into());
        }
        self.missed.insert(missed).is_empty()
    }

    /// Deletes the retained state and the row, if there are any.
    pub(super) fn withdraw(&mut self, core: &mut impl StatePort, now: Now) {
        if self.missed.take().is_some() {
            core.publish_state(&state_message(&self.topic, b"", now.wall), now);
            core.journal().delete(RowSpace::Broker, self.row_key());
        }
    }

    /// The truth as a retained message.
    pub(super) fn message(&self, core: &impl Port, now: Now) -> Message {
        let state = ClientState { since: self.since(core.view().calendar, now), ..self.truth.clone() };
        state_message(&self.topic, &state.encode(), now.wall)
    }

    /// Lets the timer expire at the next but one beat after `time`, unless it does so earlier.
    pub(super) fn set_timer(&mut self, core: &mut impl Port, time: Mono) {
        let beat_millis = core.view().limits.presence.as_ref().map_or(1, |rule| rule.within_millis / 2);
        let at = Mono(0).plus_millis((time.as_millis() / beat_millis + 2) * beat_millis);
        if self.timer.is_none_or(|later| at < later) {
            self.cancel_timer(core);
            core.timers().set(at, Timer::Presence(self.topic.clone()));
            self.timer = Some(at);
        }
    }

    pub(super) fn cancel_timer(&mut self, core: &mut impl Port) {
        if let Some(at) = self.timer.take() {
            core.timers().cancel(at, Timer::Presence(self.topic.clone()));
        }
    }

    fn since(&self, calendar: &Calendar, now: Now) -> Option<u64> {
        calendar.true_date(self.changed_at, now.wall).map(|date| date.0)
    }

    fn retained_state(&self, core: &impl Port) -> Option<ClientState> {
        ClientState::decode(core.view().retained.get(&self.topic)?.payload())
    }

    fn row_key(&self) -> Box<[u8]> {
        [ROW_PREFIX, &self.topic].concat().as_bytes().into()
    }
}
