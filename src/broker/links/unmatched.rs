//! Messages that wait for an `out` rule that was removed.
//!
//! They were acknowledged, so they stay in their queue until the rule is back or an operator moves or purges
//! them; nothing is copied or written. The bridge forwards what is behind them. A note of the session lists
//! the removed filters, so that a restart knows too, and only a queue with such a note compares its messages
//! with the rules. They are counted in the background, a page at a time, whether or not the central broker is
//! online.
//!
//! Bounds: `FILTERS_MAX` filters in a note, one timer for each queue that is being counted.
//!
//! A queue of their own would cost a write for each message, fail on a full disk, and lose their order when
//! the rule is back.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_model::api::table::{QueueKey, SessionKey};
use tidegate_model::api::{CloseReason, Note};
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::link::priority::Priority;
use tidegate_model::storage::Seq;
use tidegate_model::time::Now;
use tidegate_model::topic;

use super::LinkSession;
use crate::Broker;
use crate::dispatch::Timer;
use crate::dispatch::placement::bridge_of;
use crate::operate::Condition;
use crate::queue::unmatched::OutFilters;
use crate::queue::{Owner, QueueRef};

/// Removed filters that are noted for a queue.
const FILTERS_MAX: usize = 1024;
/// Pause between two steps of a count, in milliseconds: operators' searches get their turn in it.
const STEP_MILLIS: u64 = 2;
/// Pause while the next messages are in a backlog file that is not in use, in milliseconds.
const FILE_UNAVAILABLE_MILLIS: u64 = 10_000;

/// What waits for the removed rules of one bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unmatched {
    /// The bridge's name in the configuration.
    pub bridge: String,
    /// The local filters of the rules that were removed while messages waited.
    pub filters: BTreeSet<String>,
    /// Messages that no rule matches.
    pub messages: u64,
    /// Not all of the queue has been read yet: there may be more.
    pub is_counting: bool,
}

impl Broker {
    /// The bridges that have, or may have, messages for a removed rule.
    #[must_use]
    pub fn unmatched(&self) -> Vec<Unmatched> {
        let mut bridges: BTreeMap<&str, Unmatched> = BTreeMap::new();
        for (client_id, filters) in self.link_notes(Note::Removed) {
            let Some(&key) =
                self.dispatcher.sessions.by_client().get(client_id).filter(|key| self.has_unmatched(**key))
            else {
                continue;
            };
            let name = bridge_of(link_of(client_id)).trim_start_matches(LINK_PREFIX);
            let found = bridges.entry(name).or_default();
            name.clone_into(&mut found.bridge);
            found.filters.extend(filters);
            for queue in self.dispatcher.sessions[key]
                .queues(&self.dispatcher.groups)
                .map(|queue| &self.dispatcher.queues[queue])
            {
                found.messages += queue.messages_unmatched();
                found.is_counting |= queue.uncounted().is_some();
            }
        }
        bridges.into_values().collect()
    }

    /// Compares the subscriptions of all bridge sessions with the rules of `links`, before they are replaced.
    pub(super) fn note_removed_rules(&mut self, links: &[LinkSession], now: Now) {
        let sessions = self
            .dispatcher
            .sessions
            .by_client()
            .iter()
            .filter(|(client_id, _)| client_id.starts_with(LINK_PREFIX));
        let sessions: BTreeMap<_, _> = sessions.map(|(client_id, key)| (client_id.clone(), *key)).collect();
        for (client_id, key) in sessions {
            let filters = out_filters(links, link_of(&client_id));
            let removed = self.removed_filters(key, filters.as_deref().unwrap_or_default());
            self.renew_link_note(Note::Removed, &client_id, &removed);
            self.set_out_filters(key, filters.filter(|_| !removed.is_empty()), now);
        }
    }

    /// The filters under which messages may have joined the session's queues, and that none of `filters`
    /// covers.
    fn removed_filters(&self, key: SessionKey, filters: &[Box<str>]) -> Vec<String> {
        let session = &self.dispatcher.sessions[key];
        let mut removed: BTreeSet<String> = session.subscriptions.keys().map(ToString::to_string).collect();
        let is_known_clear =
            self.dispatcher.queues[session.queue].out_filters().is_some() && !self.has_unmatched(key);
        if !is_known_clear {
            removed.extend(self.link_note(Note::Removed, &session.client_id));
        }
        let matters = |old: &String| {
            self.dispatcher.has_backlog(key) && !filters.iter().any(|new| topic::covers(new, old))
        };
        removed.into_iter().filter(matters).take(FILTERS_MAX).collect()
    }

    fn set_out_filters(&mut self, key: SessionKey, filters: Option<OutFilters>, now: Now) {
        let own = self.dispatcher.sessions[key].queue;
        if self.dispatcher.queues[own].out_filters() == filters.as_ref() {
            return;
        }
        if filters.is_some() || self.has_unmatched(key) {
            // What is in flight or set aside waits again, and meets the new rules.
            self.close(key, CloseReason::Administrative, now);
        }
        for queue in self.dispatcher.sessions[key].queues(&self.dispatcher.groups).collect::<Vec<_>>() {
            self.dispatcher.queues[queue].set_out_filters(filters.clone());
        }
        let timer = Timer::CountUnmatched(self.dispatcher.queues.reference(own));
        self.dispatcher.timers.cancel_all(&timer);
        if filters.is_some() {
            self.dispatcher.timers.set(now.mono, timer);
        }
    }

    fn has_unmatched(&self, key: SessionKey) -> bool {
        self.dispatcher.sessions[key]
            .queues(&self.dispatcher.groups)
            .any(|queue| self.dispatcher.queues[queue].unmatched_range().is_some())
    }

    /// One step of counting the unmatched messages of a stored queue.
    pub(crate) fn count_unmatched(&mut self, counted: QueueRef, now: Now) {
        let Some(queue) = self.dispatcher.queues.current(counted) else {
            return;
        };
        let Some(range) = queue.uncounted() else { return self.end_count(counted.key) };
        let pause = match self.operate.reader.stored_part(
            &mut self.dispatcher,
            counted.key,
            range,
            &Condition::default(),
            now,
        ) {
            Some(part) if part.is_unavailable => FILE_UNAVAILABLE_MILLIS,
            Some(part) => {
                let queue = &mut self.dispatcher.queues[counted.key];
                let messages = part.entries.iter().filter(|entry| queue.is_unmatched(entry)).count();
                queue.count_unmatched(messages as u64, part.next);
                STEP_MILLIS
            }
            None => STEP_MILLIS,
        };
        self.dispatcher.timers.set(now.mono.plus_millis(pause), Timer::CountUnmatched(counted));
    }

    /// If nothing waits for the removed rules, the next start need not count again.
    fn end_count(&mut self, queue: QueueKey) {
        self.dispatcher.queues[queue].count_unmatched(0, Seq::MAX);
        if let Owner::Session(key) = self.dispatcher.queues[queue].owner()
            && !self.has_unmatched(key)
        {
            self.links.notes.set(&mut self.dispatcher, key, Note::Removed, Box::default());
            self.dispatcher.sessions[key]
                .queues(&self.dispatcher.groups)
                .for_each(|queue| self.dispatcher.queues[queue].set_out_filters(None));
        }
    }
}

fn link_of(client_id: &str) -> &str {
    Priority::split(client_id).map_or(client_id, |(link, _)| link)
}

/// The filters of all queues of a bridge. `None`: the bridge is not configured.
fn out_filters(sessions: &[LinkSession], link: &str) -> Option<OutFilters> {
    let mut own = sessions.iter().filter(|session| link_of(&session.client_id) == link).peekable();
    own.peek()?;
    let filters: BTreeSet<_> = own.flat_map(|session| &session.filters).map(|asked| &asked.filter).collect();
    Some(filters.into_iter().cloned().collect())
}
