//! Another list of central brokers, or other rules: what is old leaves before what is new.
//!
//! The old list stays in force until at most [`CHANGE_MESSAGES_MAX`] messages wait in all queues of the
//! bridge. Then, in one turn, the new list comes into force and the tail of each queue is noted; nothing
//! behind a note leaves before everything in front of all notes is settled. So the pause is short, and no
//! message overtakes an older one on its topic, whichever brokers they go to. If the queues stay long for an
//! hour in which messages flow, the list changes all the same: brokers that cannot keep up are why one is
//! added.
//!
//! A link that is offline ([`offline`](super::offline)) is waited for before the list changes, and not with
//! everything else held up. One that is offline for long is not waited for at all: what it holds leaves when
//! it is back, behind newer messages on topics that have moved.
//!
//! Rules decide where a topic goes too. When they have changed, there is nothing to wait with, and the notes
//! are made at once.
//!
//! Each priority has notes of its own: a topic has one, so an alarm does not wait for readings.

use tidegate_model::api::table::{QueueKey, SessionKey};
use tidegate_model::link::priority::Priority;
use tidegate_model::link::sharding::CHANGE_MESSAGES_MAX;
use tidegate_model::storage::Seq;
use tidegate_model::time::{Mono, Now};

use super::offline::find_offline;
use super::row::{Note, Notes};
use super::{Sharding, memory_queue, waiting_for};
use crate::dispatch::Dispatcher;
use crate::dispatch::placement::Placement;

/// The list changes all the same after messages have flowed for so long, in milliseconds.
const FLOW_MILLIS_MAX: u64 = 3_600_000;
/// Without a message for so long nothing flows, in milliseconds.
const STILL_MILLIS: u64 = 10_000;
/// Changes of rules that may wait for each other. One more joins the last of them, without an order between
/// the two.
const CHANGES_MAX: usize = 16;
/// Time between two checks while something is to change, in milliseconds.
const CHECK_MILLIS: u64 = 1_000;

/// What is known of the flow while something is to change.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Flow {
    /// The last check that a settled message has caused.
    last: Option<Mono>,
    /// Messages have flowed for so long.
    millis: u64,
    /// Since when new messages wait for older ones.
    paused_since: Option<Mono>,
    /// For so long they have done so before.
    pub(super) paused_millis: u64,
}

impl Flow {
    /// A message was settled.
    fn note(&mut self, now: Mono) {
        let pause = self.last.replace(now).map_or(0, |last| now.millis_since(last));
        self.millis += if pause < STILL_MILLIS { pause } else { 0 };
    }
}

impl Sharding {
    /// The session's link has settled a message: a change that waits for that may continue.
    #[inline(always)]
    pub(crate) fn note_settled(&mut self, dispatcher: &mut Dispatcher, key: SessionKey, now: Now) {
        if !self.running.is_empty() {
            self.note_progress(dispatcher, key, now);
        }
    }

    #[inline(never)]
    fn note_progress(&mut self, dispatcher: &mut Dispatcher, key: SessionKey, now: Now) {
        let Some(at) = dispatcher.sessions[key].share.as_ref().and_then(|share| share.upstreams) else {
            return;
        };
        if self.is_to_change(at) {
            self.running[at].flow.note(now.mono);
            self.running[at].offline.note_progress(dispatcher, key);
            self.advance(dispatcher, at, now);
        }
    }

    fn is_to_change(&self, at: usize) -> bool {
        let sharded = &self.running[at];
        !sharded.state.notes.is_empty()
            || sharded.state.mark != sharded.wanted.mark
            || sharded.state.list != sharded.wanted.list
    }

    /// Once a second while something is to change: messages may have left in other ways than to their broker.
    pub(crate) fn tick(&mut self, dispatcher: &mut Dispatcher, now: Now) {
        if self.check_at.take_if(|at| *at <= now.mono).is_some() {
            for at in 0..self.running.len() {
                self.running[at].offline = find_offline(dispatcher, &self.running[at], now);
                self.advance(dispatcher, at, now);
            }
        }
    }

    /// When that is due.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.check_at
    }

    pub(super) fn advance(&mut self, dispatcher: &mut Dispatcher, at: usize, now: Now) {
        if !self.is_to_change(at) {
            return;
        }
        while self.pass_notes(dispatcher, at, now) {}
        if self.change_rules(dispatcher, at) | self.change_list(dispatcher, at, now) {
            self.save_state(dispatcher, at);
            self.renew_holds(dispatcher, at);
            while self.pass_notes(dispatcher, at, now) {}
        }
        let sharded = &mut self.running[at];
        if sharded.state.notes.is_empty() {
            let since = sharded.flow.paused_since.take();
            sharded.flow.paused_millis += since.map_or(0, |since| now.mono.millis_since(since));
        } else {
            sharded.flow.paused_since.get_or_insert(now.mono);
        }
        if self.is_to_change(at) {
            self.check_at.get_or_insert(now.mono.plus_millis(CHECK_MILLIS));
        }
    }

    /// Lets go what has waited for older messages that are settled by now; `false`: nothing.
    fn pass_notes(&mut self, dispatcher: &mut Dispatcher, at: usize, now: Now) -> bool {
        let passed: Vec<(usize, Priority)> = Priority::ALL
            .into_iter()
            .filter_map(|priority| Some((self.first_notes(dispatcher, at, priority)?, priority)))
            .collect();
        let state = &mut self.running[at].state;
        for (level, priority) in &passed {
            state.notes[*level].retain(|queue, _| priority_of(queue) != *priority);
        }
        if passed.is_empty() {
            return false;
        }
        state.notes.retain(|notes| !notes.is_empty());
        self.save_state(dispatcher, at);
        self.renew_holds(dispatcher, at);
        for key in self.running[at].members.clone() {
            dispatcher.pump_session(key, now);
        }
        true
    }

    /// The oldest notes of queues with this priority, if nothing in front of them is unsettled.
    fn first_notes(&self, dispatcher: &Dispatcher, at: usize, priority: Priority) -> Option<usize> {
        let sharded = &self.running[at];
        let notes = &sharded.state.notes;
        let is_of_priority = |notes: &Notes| notes.keys().any(|queue| priority_of(queue) == priority);
        let level = notes.iter().position(is_of_priority)?;
        let of_priority = notes[level].iter().filter(|(queue, _)| priority_of(queue) == priority);
        let is_passed = |(queue, note): (&str, &Note)| {
            // A queue that is gone holds nobody up.
            let Some(key) = dispatcher.sessions.by_client().get(queue) else { return true };
            let memory = memory_queue(dispatcher, *key);
            let has_left = has_left(dispatcher, dispatcher.sessions[*key].queue, note.queue)
                && memory.is_none_or(|queue| has_left(dispatcher, queue, note.memory));
            has_left || sharded.offline.failed_over.contains(key)
        };
        of_priority.map(|(queue, note)| (&**queue, note)).all(is_passed).then_some(level)
    }

    /// Other rules are in force: `true` when notes had to be made.
    fn change_rules(&mut self, dispatcher: &mut Dispatcher, at: usize) -> bool {
        let sharded = &mut self.running[at];
        if std::mem::replace(&mut sharded.state.mark, sharded.wanted.mark) == sharded.wanted.mark {
            return false;
        }
        // With one broker no topic has moved.
        if sharded.state.list.len() > 1 {
            self.note_tails(dispatcher, at);
        }
        true
    }

    /// Puts the list of the configuration into force, if it is time; `false`: it is not.
    fn change_list(&mut self, dispatcher: &mut Dispatcher, at: usize, now: Now) -> bool {
        let sharded = &self.running[at];
        if sharded.state.list == sharded.wanted.list || !sharded.state.notes.is_empty() {
            return false;
        }
        let in_use = sharded.members.iter().filter(|key| !sharded.offline.failed_over.contains(key));
        let messages: u64 = in_use.map(|key| waiting_for(dispatcher, *key)).sum();
        let is_long = messages > CHANGE_MESSAGES_MAX && sharded.flow.millis < FLOW_MILLIS_MAX;
        if is_long || sharded.offline.has_some {
            return false;
        }
        self.note_tails(dispatcher, at);
        let sharded = &mut self.running[at];
        sharded.state.list.clone_from(&sharded.wanted.list);
        sharded.state.since = now.wall;
        sharded.flow.millis = 0;
        dispatcher.with_retained_sync(now, |sync, _| sync.note_new_list(&sharded.wanted.bridge, now.mono));
        let placement = Placement::new(&sharded.wanted, &sharded.state.list, &dispatcher.sessions);
        dispatcher.placements_mut().replace(at, placement);
        true
    }

    /// What joins from here on is new, in each queue whose priority has something that is old.
    fn note_tails(&mut self, dispatcher: &mut Dispatcher, at: usize) {
        let members = &self.running[at].members;
        let mut notes = Notes::new();
        for priority in Priority::ALL {
            let of_priority =
                members.iter().filter(|key| priority_of(&dispatcher.sessions[**key].client_id) == priority);
            if !of_priority.clone().any(|key| dispatcher.has_backlog(*key)) {
                continue;
            }
            notes.extend(of_priority.map(|key| {
                let session = &dispatcher.sessions[*key];
                let memory =
                    memory_queue(dispatcher, *key).map_or(1, |queue| dispatcher.queues[queue].tail());
                (
                    Box::from(&*session.client_id),
                    Note { queue: dispatcher.queues[session.queue].tail(), memory },
                )
            }));
        }
        let all = &mut self.running[at].state.notes;
        if notes.is_empty() {
            return;
        }
        if all.len() >= CHANGES_MAX {
            all.pop();
        }
        all.push(notes);
    }

    /// Tells the sessions of a bridge from where on their messages wait.
    pub(super) fn renew_holds(&mut self, dispatcher: &mut Dispatcher, at: usize) {
        let sharded = &self.running[at];
        for key in &sharded.members {
            let session = &mut dispatcher.sessions[*key];
            let note = sharded.state.notes.iter().find_map(|notes| notes.get(&*session.client_id));
            if let Some(share) = &mut session.share {
                (share.held_from, share.memory_held_from) =
                    note.map_or((Seq::MAX, Seq::MAX), |note| (note.queue, note.memory));
            }
        }
    }
}

/// Everything in front of `note` has left the queue. What its broker refuses and no queue of dead letters
/// takes does not count.
fn has_left(dispatcher: &Dispatcher, queue: QueueKey, note: Seq) -> bool {
    dispatcher.queues[queue].unsettled() == 0 && !dispatcher.queues[queue].waits_before(note)
}

fn priority_of(queue: &str) -> Priority {
    Priority::split(queue).map(|(_, priority)| priority).unwrap_or_default()
}
