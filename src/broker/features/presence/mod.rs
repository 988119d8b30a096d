//! Presence: a retained *state* for each client, which says whether it is connected.
//!
//! A login, the end of a connection, a start and a reload only set the topic's timer, at most `within` ahead. The timer
//! compares the retained state with the truth, and publishes the truth if they differ. A state is deleted once it has
//! been offline for `keep`, or is no longer configured.
//!
//! So nothing can be out of order, and a short visit costs nothing. A state that waits for room is missing, never wrong.
//!
//! Bounds: the connections, and [`OFFLINE_MAX`]. The states take at most a quarter of each limit on retained messages.

mod entry;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidegate_model::presence::{ClientState, OFFLINE_MAX};
use tidegate_model::{Calendar, ConnId, Now, SessionKey, Wall, topic};

use crate::core::CoreView;
use crate::core::ports::Port;
use crate::core::publish::states::StatePort;
use crate::state::retained::RetainedMessages;
use entry::Entry;

/// The `reason` of a client that was connected when the gateway last ran.
const RESTART: &str = "restart";

/// The clients that have a state, or are about to get one, by topic.
#[derive(Debug, Default)]
pub(crate) struct Presence {
    topics: BTreeMap<Arc<str>, Entry>,
    by_conn: BTreeMap<ConnId, Arc<str>>,
    /// The topics without a connection, and since when, the oldest first.
    offline: BTreeSet<(Wall, Arc<str>)>,
    retained_count: u64,
    retained_bytes: u64,
}

impl Presence {
    /// Restores a row, if it is one of this part. The retained messages must be restored already.
    pub(crate) fn restore(&mut self, core: &impl Port, key: &[u8], value: &[u8]) {
        if let Some(entry) = Entry::restored(core, key, value) {
            let topic = entry.topic().clone();
            self.topics.insert(topic.clone(), entry);
            self.measure(core, &topic);
        }
    }

    /// Counts the connections anew, and has each topic reviewed, after a start or a reload.
    pub(crate) fn on_new_rule(&mut self, core: &mut impl StatePort, now: Now) {
        if core.view().limits.presence.is_none() && self.topics.is_empty() {
            return;
        }
        self.by_conn.clear();
        for entry in self.topics.values_mut() {
            entry.connections = 0;
        }
        for (conn, key) in core.view().sessions.by_conn().clone() {
            self.on_login(core, conn, key, now);
        }

        for topic in Vec::from_iter(self.topics.keys().cloned()) {
            // Delete a state at once that is no longer configured: the same reload may remove its `out` rule.
            if self.topics[&topic].is_configured(core.view()) {
                self.on_change(core, &topic, RESTART, now);
            } else {
                self.delete(core, &topic, now);
            }
            core.journal().split_point();
        }
    }

    /// Has the states published again whose date differs by the `new` calendar.
    pub(crate) fn on_new_calendar(&mut self, core: &mut impl Port, new: &Calendar, now: Now) {
        for entry in self.topics.values_mut() {
            entry.on_new_calendar(core, new, now);
        }
    }

    /// Records the login of the session `key`.
    pub(crate) fn on_login(&mut self, core: &mut impl Port, conn: ConnId, key: SessionKey, now: Now) {
        let Some((topic, truth)) = state_of(core.view(), key) else { return };
        let entry = self.topics.entry(topic.clone()).or_insert_with(|| Entry::new(topic.clone()));
        entry.connections += 1;

        self.offline.remove(&(entry.changed_at(), topic.clone()));
        entry.set_online(core, truth, now);
        self.by_conn.insert(conn, topic);
    }

    /// Records the end of a connection. Only the first call counts.
    pub(crate) fn on_disconnect(&mut self, core: &mut impl StatePort, conn: ConnId, reason: &str, now: Now) {
        if let Some(topic) = self.by_conn.remove(&conn)
            && let Some(entry) = self.topics.get_mut(&topic)
        {
            entry.connections -= 1;
            self.on_change(core, &topic, reason, now);
        }
    }

    /// Records that an operator deletes a retained message. A state returns if its client is online.
    pub(crate) fn on_deletion(&mut self, core: &mut impl Port, topic: &str, now: Now) {
        if let Some(entry) = self.topics.get_mut(topic) {
            entry.set_timer(core, now.mono);
        }
    }

    /// Follows a change of the topic's connections. If there is none left, the `reason` says why.
    fn on_change(&mut self, core: &mut impl StatePort, topic: &Arc<str>, reason: &str, now: Now) {
        let Some(entry) = self.topics.get_mut(topic) else { return };
        entry.set_timer(core, now.mono);
        if entry.connections > 0 {
            return;
        }

        if entry.is_published() {
            entry.set_offline(reason, now);
            self.offline.insert((entry.changed_at(), topic.clone()));
        } else {
            self.delete(core, topic, now);
        }
    }

    /// Brings the retained state of the topic whose timer has expired in line with the truth.
    pub(crate) fn review(&mut self, core: &mut impl StatePort, topic: &Arc<str>, now: Now) {
        self.measure(core, topic);
        let has_room = self.make_room(core, topic, now);
        let Some(entry) = self.topics.get_mut(topic) else { return };
        if entry.review(core, has_room, now) {
            self.measure(core, topic);
        } else {
            self.delete(core, topic, now);
        }
    }

    /// The number of clients that are online, and have no state for lack of room.
    pub(crate) fn waiting(&self) -> u64 {
        self.topics.values().filter(|entry| entry.lacks_room).count() as u64
    }

    /// Compares the entries with the connections and the totals. Returns the number of timers.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn check(&self, view: CoreView<'_>) -> usize {
        let connections: usize = self.topics.values().map(|entry| entry.connections as usize).sum();
        assert_eq!(connections, self.by_conn.len(), "I4: each connection counts for one state");
        assert!(
            self.by_conn.keys().all(|conn| view.sessions.by_conn().contains_key(conn)),
            "I4: only open ones do"
        );
        assert_eq!(self.retained_bytes, self.topics.values().map(|entry| entry.retained_bytes).sum::<u64>());
        self.topics.values().filter(|entry| entry.timer.is_some()).count()
    }

    /// Deletes the oldest offline states until the topic's truth fits the states' share. Returns whether it does.
    fn make_room(&mut self, core: &mut impl StatePort, topic: &str, now: Now) -> bool {
        let (count_max, bytes_max) = core.view().limits.presence_share();
        while let Some(entry) = self.topics.get(topic) {
            let count = self.retained_count + u64::from(entry.retained_bytes == 0);
            let bytes = self.retained_bytes - entry.retained_bytes
                + RetainedMessages::cost(&entry.message(core, now));
            let fits = count <= count_max && bytes <= bytes_max;

            match self.offline.first() {
                Some((_, oldest)) if !fits || self.offline.len() > OFFLINE_MAX => {
                    self.delete(core, &oldest.clone(), now)
                }
                _ => return fits,
            }
            core.journal().split_point();
        }
        false
    }

    /// Updates what the topic's retained state adds to the totals.
    fn measure(&mut self, core: &impl Port, topic: &str) {
        let Some(entry) = self.topics.get_mut(topic) else { return };
        let bytes = core.view().retained.get(topic).map_or(0, RetainedMessages::cost);
        let before = std::mem::replace(&mut entry.retained_bytes, bytes);
        self.retained_count = self.retained_count + u64::from(bytes > 0) - u64::from(before > 0);
        self.retained_bytes = self.retained_bytes + bytes - before;
    }

    fn delete(&mut self, core: &mut impl StatePort, topic: &Arc<str>, now: Now) {
        let Some(mut entry) = self.topics.remove(topic) else { return };
        debug_assert!(entry.connections == 0, "I4: no topic is forgotten while a connection counts for it");
        self.offline.remove(&(entry.changed_at(), topic.clone()));
        self.retained_count -= u64::from(entry.retained_bytes > 0);
        self.retained_bytes -= entry.retained_bytes;

        entry.cancel_timer(core);
        entry.withdraw(core, now);
    }
}

/// The topic and the state of a connected session, if the rule selects it.
fn state_of(view: CoreView<'_>, key: SessionKey) -> Option<(Arc<str>, ClientState)> {
    let rule = view.limits.presence.as_ref()?;
    let session = &view.sessions[key];
    if !session.kind().is_client() || session.is_durable_subscription() {
        return None;
    }

    let has_id = rule.topic.contains("%c") && !session.has_assigned_id();
    let client = has_id.then(|| session.client_id().to_string());
    // Publish a name that nothing has checked only if the topic asks for it.
    let user = if rule.topic.contains("%u") { session.user() } else { view.access.known_user(session) };
    let state =
        ClientState { online: true, client, user: user.map(ToString::to_string), ..ClientState::default() };

    let topic = rule.topic_of(&state).filter(|topic| topic::check_name(topic, view.limits).is_ok())?;
    Some((topic.into(), state))
}
