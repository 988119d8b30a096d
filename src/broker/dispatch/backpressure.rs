//! Publishers that wait for room instead of being refused.
//!
//! A command that finds a queue or the disk full comes back ([`Handled::NotNow`]), as if it had never come;
//! the hub keeps it, does not read its connection meanwhile, and tries again when [`Broker::room_made`] has
//! changed. How long and how much is kept that way is the hub's to bound: whoever calls [`Broker::handle`]
//! takes the refusal.

use tidegate_model::api::table::QueueKey;
use tidegate_model::api::{ClientCommand, ClientEvent, ConnId};
use tidegate_model::limits::Overflow;
use tidegate_model::message::Message;
use tidegate_model::time::Now;
use tidegate_model::topic;

use super::classes::Treatment;
use super::space::Claim;
use crate::Broker;
use crate::queue::flow_control::Wait;
use crate::queue::overflow::Verdict;
use crate::router::Sink;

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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum MayWait {
    /// Nothing: it is told that there is no room.
    #[default]
    No,
    /// Queues that are defined so.
    WhereDefined,
    /// Everything: its protocol has no refusal but the end of the connection.
    Always,
}

impl Broker {
    /// As [`handle`](Self::handle), but a message or a commit that finds no room may come back, to be tried
    /// again. `patient`: the client waits for any queue and for the disk; otherwise only for queues whose
    /// overflow policy is to block.
    #[inline(always)]
    pub fn handle_or_wait(
        &mut self,
        conn: ConnId,
        command: ClientCommand,
        patient: bool,
        now: Now,
    ) -> Handled {
        if let Some(wait) = self.waits_for_consumers(conn, &command, now) {
            return Handled::NotNow(NotNow { command: Box::new(command), consumer: Some(wait) });
        }
        self.may_wait = if patient { MayWait::Always } else { MayWait::WhereDefined };
        let handled = self.handle(conn, command, now);
        self.may_wait = MayWait::No;
        handled
    }

    /// What became of the command in hand.
    pub(crate) fn outcome(&mut self) -> Handled {
        if let Some(command) = self.given_back.take() {
            return Handled::NotNow(NotNow { command, consumer: None });
        }
        self.refusal.take().map_or(Handled::Done, Handled::Refused)
    }

    pub(crate) fn note_refusal(&mut self, event: &ClientEvent) {
        self.refusal = Some(Box::new(event.clone()));
    }

    /// Changes whenever a queue or the disk gets room. Compare it with the last value to know when to try
    /// again.
    #[must_use]
    pub fn room_made(&self) -> u64 {
        self.budget.room_made()
    }

    /// The message was refused for want of room, and its client rather waits: every full queue that it would
    /// join is waited for.
    pub(crate) fn waits_for_room(&mut self, message: &Message) -> bool {
        if self.may_wait == MayWait::No {
            return false;
        }
        let patient = self.may_wait == MayWait::Always;
        let topic = message.topic();
        if topic::is_queue(topic) && !self.group_keys.contains_key(topic) {
            // A queue that cannot be made: more of them than allowed never become fewer by waiting.
            return self.full && (patient || self.queue_def(topic).limits.overflow == Overflow::Block);
        }
        let mut waits = false;
        let (routes, decides) = self.router.route_and_rule(topic);
        let treatment = self.treatment(decides);
        for route in routes.iter() {
            let key = self.queue_of_sink(route.sink, treatment);
            let lack = self.lack(key, Claim::of(message, treatment));
            let lack = lack.filter(|lack| self.verdict_without_room(key, *lack) == Verdict::Refuse);
            if lack.is_some_and(|lack| self.awaits_displacing(key, lack)) {
                waits = true;
                continue;
            }
            let queue = &self.queues[key];
            let is_full = lack.is_some() || queue.verdict(message.size()) == Verdict::Refuse;
            if is_full && !patient && queue.overflow() != Overflow::Block {
                return false;
            }
            waits |= is_full;
        }
        waits
    }

    fn queue_of_sink(&self, sink: Sink, treatment: Treatment) -> QueueKey {
        match sink {
            Sink::Session(key) => self.queue_of_session(key, treatment).1,
            Sink::Group(key) => self.groups[key].queue(),
        }
    }
}
