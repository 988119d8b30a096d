//! Publishers that wait for room instead of being refused.
//!
//! A command that finds a queue or the disk full comes back ([`Handled::NotNow`]), as if it had never come;
//! the hub keeps it, does not read its connection meanwhile, and tries again when [`Broker::room_made`] has
//! changed. How long and how much is kept that way is the hub's to bound: whoever calls [`Broker::handle`]
//! takes the refusal.
//!
//! A command of a few bytes can cause a copy for every session. So work is bounded by its result, not by its
//! input: while the broker [is saturated](Broker::is_saturated) the hub passes it no command, and its own
//! work waits: wills, timers and retained messages. The bounds are exceeded by one command at most.

use tidegate_model::api::table::QueueKey;
use tidegate_model::api::{ClientCommand, ClientEvent, ConnId};
use tidegate_model::limits::Overflow;
use tidegate_model::message::{Message, Qos};
use tidegate_model::topic;

use super::Dispatcher;
use super::classes::Treatment;
use super::publish::verdict_on_full_disk;
use super::space::{Claim, Displacing};
use crate::Broker;
use crate::queue::flow_control::Wait;
use crate::queue::overflow::Verdict;
use crate::router::{Route, Sink};

/// More effects than this are taken before the next message is published.
const EFFECTS_HIGH: usize = 2048;

/// What became of a command.
#[derive(Debug)]
pub enum Handled {
    /// It was carried out. If it has an answer, that is on its way.
    Done,
    /// It was refused, as this event says. The client gets the event too, perhaps behind answers that wait
    /// for the store.
    Refused(Box<ClientEvent>),
    /// Nothing was done: its client is to wait.
    NotNow(NotNow),
}

impl Handled {
    /// The command waits for room.
    #[cold]
    pub(crate) fn retry(command: ClientCommand) -> Self {
        Self::NotNow(NotNow { command: Box::new(command), consumer: None })
    }

    /// For a command that is answered with `event`.
    pub(crate) fn answered(event: &ClientEvent, is_refused: bool) -> Self {
        if is_refused { Self::Refused(Box::new(event.clone())) } else { Self::Done }
    }

    /// The command, if it is to be tried again.
    #[must_use]
    pub fn not_now(self) -> Option<NotNow> {
        match self {
            Self::NotNow(later) => Some(later),
            Self::Done | Self::Refused(_) => None,
        }
    }
}

/// A command to be tried again.
#[derive(Debug)]
pub struct NotNow {
    /// It.
    pub command: Box<ClientCommand>,
    /// The consumer that it waits for; `None`: it waits for room.
    pub consumer: Option<Wait>,
}

/// What the client in hand waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MayWait {
    /// Nothing: it is told that there is no room.
    No,
    /// Queues that are defined so.
    WhereDefined,
    /// Everything: its protocol has no refusal but the end of the connection.
    Always,
}

impl Broker {
    /// Changes whenever a queue or the disk gets room. Compare it with the last value to know when to try
    /// again.
    #[must_use]
    pub fn room_made(&self) -> u64 {
        self.dispatcher.budget.room_made()
    }

    /// So many bytes of submitted batches wait for the store's writer.
    #[inline]
    pub fn set_store_backlog(&mut self, bytes: u64) {
        self.dispatcher.journal.set_store_queue_full(bytes > self.dispatcher.limits.store_queue_bytes_max);
    }

    /// The open batch, the store's queue or the answers that wait for it are at their bound. No command is to
    /// follow until a submission or a commit has changed that.
    #[must_use]
    #[inline]
    pub fn is_saturated(&self) -> bool {
        self.dispatcher.is_saturated()
    }

    /// The effects are to be [taken](Self::take_effects) before the next command. Otherwise a turn would hold
    /// its messages times their subscribers.
    #[must_use]
    #[inline]
    pub fn has_many_effects(&self) -> bool {
        self.dispatcher.has_many_effects()
    }

    /// Memory of the answers that wait for the store, in bytes.
    #[must_use]
    #[inline]
    pub fn answers_memory(&self) -> u64 {
        self.dispatcher.journal.answers_memory()
    }

    /// That memory is above [`answers_bytes_high`](tidegate_model::limits::Limits::answers_bytes_high).
    #[must_use]
    pub fn has_many_answers(&self) -> bool {
        self.dispatcher.journal.has_many_answers()
    }

    /// The connection that has last added an answer above that mark. Said once.
    #[inline]
    pub fn take_over_mark(&mut self) -> Option<ConnId> {
        self.dispatcher.journal.take_over_mark()
    }

    /// The command would add messages to what the store has to write.
    pub fn feeds_store(&mut self, command: &ClientCommand) -> bool {
        match command {
            ClientCommand::Publish(request) => self.dispatcher.would_store(&request.message),
            ClientCommand::Commit { .. } => true,
            _ => false,
        }
    }
}

impl Dispatcher {
    /// See [`Broker::is_saturated`].
    #[inline]
    pub(crate) fn is_saturated(&self) -> bool {
        self.journal.is_full() || self.journal.answers_memory() > self.limits.answers_bytes_max()
    }

    /// See [`Broker::has_many_effects`].
    #[inline]
    pub(crate) fn has_many_effects(&self) -> bool {
        self.effects.len() > EFFECTS_HIGH
    }

    /// The broker's own work is left for a later turn.
    pub(crate) fn must_defer(&self) -> bool {
        self.is_saturated() || self.has_many_effects()
    }

    /// The message was refused for lack of room, and its client rather waits: every full queue that it would
    /// join is waited for.
    pub(crate) fn waits_for_room(&mut self, message: &Message, may_wait: MayWait) -> bool {
        if may_wait == MayWait::No {
            return false;
        }
        let patient = may_wait == MayWait::Always;
        let topic = message.topic();
        if topic::is_queue(topic) && !self.groups.by_name().contains_key(topic) {
            // A queue that cannot be made: more of them than allowed never become fewer by waiting.
            return self.disk.store_is_full()
                && (patient || self.queue_def(topic).limits.overflow == Overflow::Block);
        }
        let mut waits = false;
        let (routes, decides) = self.router.route_and_rule(topic);
        let treatment = self.treatment(decides);
        for route in routes.iter() {
            let key = self.queue_of_sink(route.sink, treatment);
            let queue = &self.queues[key];
            let lack = self.disk_shortage(key, Claim::new(message.size(), treatment.disk_part));
            let lack = lack.filter(|lack| verdict_on_full_disk(queue, *lack) == Verdict::Refuse);
            if lack.is_some_and(|lack| lack.displacing == Displacing::Soon) {
                self.disk.note_waiting(queue);
                waits = true;
                continue;
            }
            let is_full = lack.is_some() || queue.verdict(message.size()) == Verdict::Refuse;
            if is_full && !patient && queue.overflow() != Overflow::Block {
                return false;
            }
            waits |= is_full;
        }
        waits
    }

    /// The message would be retained in the store, or join a queue that has a copy there.
    fn would_store(&mut self, message: &Message) -> bool {
        let (topic, has_qos) = (message.topic(), message.qos() != Qos::AtMostOnce);
        let (routes, decides) = self.router.route_and_rule(topic);
        let treatment = self.treatment(decides);
        let is_stored = |route: &Route| {
            let joins = match route.sink {
                Sink::Session(key) => {
                    !treatment.in_memory
                        && route.grant.qos != Qos::AtMostOnce
                        && (has_qos || self.sessions[key].keeps_qos0(topic))
                }
                Sink::Group(key) => has_qos || self.groups[key].is_named(),
            };
            joins && !self.queues[self.queue_of_sink(route.sink, treatment)].is_volatile()
        };
        message.retain() && !treatment.in_memory || routes.iter().any(is_stored)
    }

    fn queue_of_sink(&self, sink: Sink, treatment: Treatment) -> QueueKey {
        match sink {
            Sink::Session(key) => self.queue_of_session(key, treatment).1,
            Sink::Group(key) => self.groups[key].queue(),
        }
    }
}
