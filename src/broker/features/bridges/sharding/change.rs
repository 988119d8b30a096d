//! A change of the list of central brokers, or of the rules: older messages leave before newer ones.
//!
//! The old list stays in force until at most [`CHANGE_MESSAGES_MAX`] messages wait in all queues of the
//! bridge. Then, in one turn, the new list comes into force and each queue gets a *barrier* at its tail.
//! Nothing behind a barrier leaves before everything in front of all barriers is settled. So the pause is
//! short, and no message overtakes an older one on its topic, whichever brokers they go to. If the queues
//! stay long for an hour in which messages flow, the list changes all the same: a broker is often added
//! because the others cannot keep up.
//!
//! The list does not change while a link is [`offline`](super::offline), so that link holds up no other one.
//! One that is offline for long is not waited for: its messages leave when it is back, behind newer ones on
//! topics that have moved.
//!
//! Rules decide where a topic goes too. New rules apply at once, so their barriers are set at once.
//!
//! Each priority has barriers of its own: a topic has one priority, so an alarm does not wait for readings.

use tidegate_model::bridge::sharding::CHANGE_MESSAGES_MAX;
use tidegate_model::{Mono, Now, Priority, Seq};

use super::row::{QueueBarrier, QueueBarriers};
use super::{ShardedBridge, messages_to_send};
use crate::core::Dispatcher;
use crate::state::queue::Queue;
use crate::state::session::queues::SessionQueues;

/// After messages have flowed for this many milliseconds, the list changes even if the queues are still long.
const FLOW_MILLIS_MAX: u64 = 3_600_000;
/// A gap of this many milliseconds between two acknowledgements does not count as time in which messages
/// flow.
const STILL_MILLIS: u64 = 10_000;
/// The most changes of rules that may wait for each other. A further one merges with the last, and messages
/// are not ordered between those two.
const CHANGES_MAX: usize = 16;

/// How messages flow while a change is pending.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ChangeProgress {
    /// When the last message was settled.
    last: Option<Mono>,
    /// How long messages have flowed.
    millis: u64,
    /// Since when new messages wait for older ones.
    paused_since: Option<Mono>,
    /// The sum of the earlier pauses.
    pub(super) paused_millis: u64,
}

impl ChangeProgress {
    pub(super) fn on_settled(&mut self, now: Mono) {
        let pause = self.last.replace(now).map_or(0, |last| now.millis_since(last));
        if pause < STILL_MILLIS {
            self.millis += pause;
        }
    }

    fn set_paused(&mut self, is_paused: bool, now: Mono) {
        if is_paused {
            self.paused_since.get_or_insert(now);
        } else if let Some(since) = self.paused_since.take() {
            self.paused_millis += now.millis_since(since);
        }
    }
}

impl ShardedBridge {
    pub(super) fn has_pending_change(&self) -> bool {
        !self.state.barriers.is_empty()
            || self.state.mark != self.wanted.mark
            || self.state.list != self.wanted.list
    }

    /// Applies as much of the pending changes as the queues allow now.
    pub(super) fn advance(&mut self, dispatcher: &mut Dispatcher, now: Now) {
        self.release(dispatcher, now);
        let has_new_rules = self.change_rules(dispatcher.session_queues());
        let has_new_list = self.change_list(dispatcher.session_queues(), now);
        if has_new_list {
            let placement = self.placement(dispatcher.view().sessions);
            dispatcher.replace_shards(&self.wanted.bridge, self.index, placement, now);
        }
        if has_new_rules || has_new_list {
            self.state.save(&self.wanted.bridge, &mut dispatcher.journal);
            self.apply_barriers(dispatcher);
            self.release(dispatcher, now);
            // Pump all sessions of the bridge, since a named queue may belong to another central broker now.
            for key in &self.members {
                dispatcher.pump_session(*key, now);
            }
        }
        self.flow.set_paused(!self.state.barriers.is_empty(), now.mono);
    }

    /// Gives each session of the bridge its oldest barrier, if any.
    pub(super) fn apply_barriers(&self, dispatcher: &mut Dispatcher) {
        for key in &self.members {
            let session = &dispatcher.view().sessions[*key];
            let first = self.state.barriers.iter().find_map(|barriers| barriers.get(&**session.client_id()));
            match first {
                Some(barrier) => dispatcher.set_barrier(*key, barrier.queue, barrier.memory),
                None => dispatcher.set_barrier(*key, Seq::MAX, Seq::MAX),
            }
        }
    }

    /// Delivers what has waited behind barriers that are passed by now.
    fn release(&mut self, dispatcher: &mut Dispatcher, now: Now) {
        while self.remove_passed(dispatcher.session_queues()) {
            self.state.save(&self.wanted.bridge, &mut dispatcher.journal);
            self.apply_barriers(dispatcher);
            for key in &self.members {
                dispatcher.pump_session(*key, now);
            }
        }
    }

    /// Removes the oldest barriers of each priority if all messages before them are settled. Returns whether
    /// any were removed.
    fn remove_passed(&mut self, tables: SessionQueues<'_>) -> bool {
        // A barrier is passed when nothing is in flight or waits before it. Postponed messages do not count.
        let has_left = |queue: &Queue, seq: Seq| queue.unsettled() == 0 && !queue.waits_before(seq);
        let is_passed = |queue: &str, barrier: &QueueBarrier| {
            // Count the barrier of a deleted queue as passed.
            let Some(key) = tables.sessions.of_client(queue) else { return true };
            let is_drained = has_left(tables.own(key), barrier.queue)
                && tables.in_memory(key).is_none_or(|queue| has_left(queue, barrier.memory));
            is_drained || self.offline.failed_over.contains(&key)
        };
        let mut has_removed = false;
        for priority in Priority::ALL {
            let is_own = |queue: &str| priority_of(queue) == priority;
            if let Some(oldest) =
                self.state.barriers.iter_mut().find(|all| all.keys().any(|queue| is_own(queue)))
                && oldest.iter().all(|(queue, barrier)| !is_own(queue) || is_passed(queue, barrier))
            {
                oldest.retain(|queue, _| !is_own(queue));
                has_removed = true;
            }
        }
        self.state.barriers.retain(|barriers| !barriers.is_empty());
        has_removed
    }

    /// Sets barriers if the `out` rules have changed. Returns whether they have.
    fn change_rules(&mut self, tables: SessionQueues<'_>) -> bool {
        let has_changed = std::mem::replace(&mut self.state.mark, self.wanted.mark) != self.wanted.mark;
        // Set barriers only with several central brokers: with one, no topic has moved.
        if has_changed && self.state.list.len() > 1 {
            self.set_barriers(tables);
        }
        has_changed
    }

    /// Switches to the configured list of central brokers if the queues allow it. Returns whether it has
    /// switched.
    fn change_list(&mut self, tables: SessionQueues<'_>, now: Now) -> bool {
        if self.state.list == self.wanted.list || !self.state.barriers.is_empty() || self.offline.has_some {
            return false;
        }
        let in_use = self.members.iter().filter(|key| !self.offline.failed_over.contains(key));
        // Wait for short queues, which keep the pause at the barriers short, but not for ever: a central broker
        // is often added because the others cannot keep up.
        if messages_to_send(in_use, tables) > CHANGE_MESSAGES_MAX && self.flow.millis < FLOW_MILLIS_MAX {
            return false;
        }
        self.set_barriers(tables);
        self.state.list.clone_from(&self.wanted.list);
        self.state.since = now.wall;
        self.flow.millis = 0;
        true
    }

    /// Sets a barrier at the tail of each queue whose priority has a backlog.
    fn set_barriers(&mut self, tables: SessionQueues<'_>) {
        let priority = |key| priority_of(tables.session(key).client_id());
        let members = self.members.iter().copied();
        let with_backlog: Vec<_> =
            members.clone().filter(|key| tables.has_backlog(*key)).map(priority).collect();
        let at_tail = |key| {
            let queue = tables.own(key).tail();
            let memory = tables.in_memory(key).map_or(1, Queue::tail);
            (Box::from(&**tables.session(key).client_id()), QueueBarrier { queue, memory })
        };
        let barriers: QueueBarriers =
            members.filter(|key| with_backlog.contains(&priority(*key))).map(at_tail).collect();
        if !barriers.is_empty() {
            self.state.barriers.truncate(CHANGES_MAX - 1);
            self.state.barriers.push(barriers);
        }
    }
}

fn priority_of(queue: &str) -> Priority {
    Priority::split(queue).map(|(_, priority)| priority).unwrap_or_default()
}
