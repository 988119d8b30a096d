//! Another list of central brokers, or other rules: what is old leaves before what is new.
//!
//! The old list stays in force until at most [`CHANGE_MESSAGES_MAX`] messages wait in all queues of the
//! bridge. Then, in one turn, the new list comes into force and the tail of each queue is noted; nothing
//! behind a note leaves before everything in front of all notes is settled. So the pause is short, and no
//! message overtakes an older one on its topic, whichever brokers they go to. If the queues stay long for an
//! hour in which messages flow, the list changes all the same: brokers that cannot keep up are why one is
//! added.
//!
//! A link that is away ([`away`](super::offline)) is waited for before the list changes, and not with
//! everything else held up. One that is away for long is not waited for at all: what it holds leaves when it
//! is back, behind newer messages on topics that have moved.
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

use super::row::{Note, Notes};
use crate::Broker;

/// The list changes all the same after messages have flowed for so long, in milliseconds.
const FLOW_MILLIS_MAX: u64 = 3_600_000;
/// Without a message for so long nothing flows, in milliseconds.
const STILL_MILLIS: u64 = 10_000;
/// Changes of rules that may wait for each other. One more joins the last of them, without an order between
/// the two.
const CHANGES_MAX: usize = 16;
/// Time between two looks while something is to change, in milliseconds.
const LOOK_MILLIS: u64 = 1_000;

/// What is known of the flow while something is to change.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Flow {
    /// The last look that a settled message has caused.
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

impl Broker {
    /// The session's link has settled a message: a change that waits for that may go on.
    #[inline]
    pub(crate) fn settled_upstream(&mut self, key: SessionKey, now: Now) {
        let Some(at) = self.sessions[key].share.as_ref().and_then(|share| share.upstreams) else { return };
        if self.is_to_change(at) {
            self.upstreams.running[at].flow.note(now.mono);
            self.look_at_upstreams(at, now);
        }
    }

    fn is_to_change(&self, at: usize) -> bool {
        let sharing = &self.upstreams.running[at];
        !sharing.standing.notes.is_empty()
            || sharing.standing.mark != sharing.wanted.mark
            || sharing.standing.list != sharing.wanted.list
    }

    /// Once a second while something is to change: messages may have left in other ways than to their broker.
    pub(crate) fn look_after_upstreams(&mut self, now: Now) {
        if self.upstreams.look_at.take_if(|at| *at <= now.mono).is_some() {
            for at in 0..self.upstreams.running.len() {
                self.upstreams.running[at].away = self.find_away(&self.upstreams.running[at], now);
                self.look_at_upstreams(at, now);
            }
        }
    }

    /// When that is due.
    pub(crate) fn upstreams_look(&self) -> Option<Mono> {
        self.upstreams.look_at
    }

    pub(super) fn look_at_upstreams(&mut self, at: usize, now: Now) {
        if !self.is_to_change(at) {
            return;
        }
        while self.pass_notes(at, now) {}
        if self.change_rules(at) | self.change_list(at, now) {
            self.put_standing(at);
            self.renew_holds(at);
            while self.pass_notes(at, now) {}
        }
        let sharing = &mut self.upstreams.running[at];
        if sharing.standing.notes.is_empty() {
            let since = sharing.flow.paused_since.take();
            sharing.flow.paused_millis += since.map_or(0, |since| now.mono.millis_since(since));
        } else {
            sharing.flow.paused_since.get_or_insert(now.mono);
        }
        if self.is_to_change(at) {
            self.upstreams.look_at.get_or_insert(now.mono.plus_millis(LOOK_MILLIS));
        }
    }

    /// Lets go what has waited for older messages that are settled by now; `false`: nothing.
    fn pass_notes(&mut self, at: usize, now: Now) -> bool {
        let passed: Vec<(usize, Priority)> = Priority::ALL
            .into_iter()
            .filter_map(|priority| Some((self.first_notes(at, priority)?, priority)))
            .collect();
        let standing = &mut self.upstreams.running[at].standing;
        for (level, priority) in &passed {
            standing.notes[*level].retain(|queue, _| priority_of(queue) != *priority);
        }
        if passed.is_empty() {
            return false;
        }
        standing.notes.retain(|notes| !notes.is_empty());
        self.put_standing(at);
        self.renew_holds(at);
        for key in self.upstreams.running[at].members.clone() {
            self.pump_session(key, now);
        }
        true
    }

    /// The oldest notes of queues with this priority, if nothing in front of them is unsettled.
    fn first_notes(&self, at: usize, priority: Priority) -> Option<usize> {
        let sharing = &self.upstreams.running[at];
        let notes = &sharing.standing.notes;
        let is_of_priority = |notes: &Notes| notes.keys().any(|queue| priority_of(queue) == priority);
        let level = notes.iter().position(is_of_priority)?;
        let of_priority = notes[level].iter().filter(|(queue, _)| priority_of(queue) == priority);
        let is_passed = |(queue, note): (&str, &Note)| {
            // A queue that is gone holds nobody up.
            let Some(key) = self.clients.get(queue) else { return true };
            let memory = self.memory_queue(*key);
            let has_left = self.has_left(self.sessions[*key].queue, note.queue)
                && memory.is_none_or(|queue| self.has_left(queue, note.memory));
            has_left || sharing.away.given_up.contains(key)
        };
        of_priority.map(|(queue, note)| (&**queue, note)).all(is_passed).then_some(level)
    }

    /// Everything in front of `note` has left the queue. What its broker refuses and no queue of dead letters
    /// takes does not count.
    fn has_left(&self, queue: QueueKey, note: Seq) -> bool {
        self.queues[queue].unsettled() == 0 && !self.waits_before(queue, note)
    }

    /// A message in front of `note` is still to be handed out.
    pub(crate) fn waits_before(&self, queue: QueueKey, note: Seq) -> bool {
        let queue = &self.queues[queue];
        let first = if queue.is_volatile() { queue.next_matched() } else { queue.front() };
        let first_waiting = first.map_or(queue.spilled_from(), |entry| entry.seq);
        queue.messages() > queue.messages_aside() && first_waiting < note.min(queue.tail())
    }

    /// Other rules are in force: `true` when notes had to be made.
    fn change_rules(&mut self, at: usize) -> bool {
        let sharing = &mut self.upstreams.running[at];
        if std::mem::replace(&mut sharing.standing.mark, sharing.wanted.mark) == sharing.wanted.mark {
            return false;
        }
        // With one broker no topic has moved.
        if sharing.standing.list.len() > 1 {
            self.note_tails(at);
        }
        true
    }

    /// Puts the list of the configuration into force, if it is time; `false`: it is not.
    fn change_list(&mut self, at: usize, now: Now) -> bool {
        let sharing = &self.upstreams.running[at];
        if sharing.standing.list == sharing.wanted.list || !sharing.standing.notes.is_empty() {
            return false;
        }
        let in_use = sharing.members.iter().filter(|key| !sharing.away.given_up.contains(key));
        let messages: u64 = in_use.map(|key| self.waiting_for(*key)).sum();
        let is_long = messages > CHANGE_MESSAGES_MAX && sharing.flow.millis < FLOW_MILLIS_MAX;
        if is_long || sharing.away.has_some {
            return false;
        }
        self.note_tails(at);
        let sharing = &mut self.upstreams.running[at];
        sharing.standing.list.clone_from(&sharing.wanted.list);
        sharing.standing.since = now.wall;
        sharing.flow.millis = 0;
        self.retained_sync.list_changed(&sharing.wanted.bridge, now.mono);
        self.enter_owners(at);
        true
    }

    /// What joins from here on is new, in each queue whose priority has something that is old.
    fn note_tails(&mut self, at: usize) {
        let members = &self.upstreams.running[at].members;
        let mut notes = Notes::new();
        for priority in Priority::ALL {
            let of_priority =
                members.iter().filter(|key| priority_of(&self.sessions[**key].client_id) == priority);
            if !of_priority.clone().any(|key| self.has_backlog(*key)) {
                continue;
            }
            notes.extend(of_priority.map(|key| {
                let session = &self.sessions[*key];
                let memory = self.memory_queue(*key).map_or(1, |queue| self.queues[queue].tail());
                (Box::from(&*session.client_id), Note { queue: self.queues[session.queue].tail(), memory })
            }));
        }
        let all = &mut self.upstreams.running[at].standing.notes;
        if notes.is_empty() {
            return;
        }
        if all.len() >= CHANGES_MAX {
            all.pop();
        }
        all.push(notes);
    }

    /// Tells the sessions of a bridge from where on their messages wait.
    pub(super) fn renew_holds(&mut self, at: usize) {
        let sharing = &self.upstreams.running[at];
        for key in &sharing.members {
            let session = &mut self.sessions[*key];
            let note = sharing.standing.notes.iter().find_map(|notes| notes.get(&*session.client_id));
            if let Some(share) = &mut session.share {
                (share.held_from, share.memory_held_from) =
                    note.map_or((Seq::MAX, Seq::MAX), |note| (note.queue, note.memory));
            }
        }
    }
}

fn priority_of(queue: &str) -> Priority {
    Priority::split(queue).map(|(_, priority)| priority).unwrap_or_default()
}
