//! The deadlines of sessions, wills, transactions and queues, in one order.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidegate_model::{Mono, QueueKey, Seq, SessionKey};

use crate::state::queue::expiry::ExpiryPass;
use crate::state::queue::table::Queues;
use crate::state::queue::{Queue, QueueRef};
use crate::state::session::Session;

/// Identifies an expected device until the rules change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DeviceId {
    pub(crate) name: Arc<str>,
    /// The device's place among those of its name.
    pub(crate) position: u32,
}

/// What a deadline is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The offline session expires.
    SessionEnd(SessionKey),
    /// The client's will is published.
    Will(Arc<str>),
    /// The prepared transaction of this name times out.
    Prepared(Box<str>),
    /// Expired messages are removed from the front of the queue.
    Expiry(QueueRef),
    /// The `redelivery_delay` of this message is over.
    DelayEnd(QueueKey, Seq),
    /// The delays of the jobs that wait in this queue itself are over.
    PauseEnd(QueueKey),
    /// The queue's deliveries go on. This timer need not be cancelled, since it harms no later queue with that key.
    Resume(QueueKey),
    /// The session's full window opens, if its client has stayed silent. This timer need not be cancelled either.
    Window(SessionKey),
    /// The next part of a bridge's queue is read, to count the messages that no `out` rule matches any more.
    CountUnmatched(QueueRef),
    /// Large messages whose pieces have stopped coming are dropped.
    Pieces,
    /// The unpacker checks whether it can confirm the final pack of each gateway that has stopped packing.
    LastPacks,
    /// The expected device may be overdue, or its state topic needs an update.
    Device(DeviceId),
    /// The used times of the expected devices that have not published in this run are stored.
    UsedTimes,
    /// The retained state on this topic is compared with whether its client is online.
    Presence(Arc<str>),
}

/// All pending timers, the earliest first. The code that sets a timer remembers its time, to cancel it.
#[derive(Debug, Default)]
pub(crate) struct Timers(BTreeSet<(Mono, Timer)>);

impl Timers {
    pub(crate) fn set(&mut self, at: Mono, timer: Timer) {
        self.0.insert((at, timer));
    }

    pub(crate) fn cancel(&mut self, at: Mono, timer: Timer) {
        self.0.remove(&(at, timer));
    }

    /// Cancels a timer whose time is not known, by a search through all.
    pub(crate) fn cancel_all(&mut self, timer: &Timer) {
        self.0.retain(|(_, other)| other != timer);
    }

    #[inline]
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.0.first().map(|(at, _)| *at)
    }

    /// Takes the timer with the earliest [deadline](Self::deadline).
    pub(crate) fn pop(&mut self) -> Option<Timer> {
        self.0.pop_first().map(|(_, timer)| timer)
    }

    /// Changes when an offline session ends. `None`: never, or it has a connection.
    pub(crate) fn set_session_end(&mut self, key: SessionKey, session: &mut Session, at: Option<Mono>) {
        if let Some(before) = session.reschedule_end(at) {
            self.cancel(before, Timer::SessionEnd(key));
        }
        if let Some(at) = at {
            self.set(at, Timer::SessionEnd(key));
        }
    }

    /// Sets the state of the queue's search for expired messages, and sets or cancels the timer that starts
    /// the search.
    pub(super) fn set_pass(&mut self, key: QueueKey, queue: &mut Queue, pass: ExpiryPass) {
        let timer = Timer::Expiry(QueueRef { key, serial: queue.serial() });
        if let ExpiryPass::Due(at) = std::mem::replace(&mut queue.pass, pass) {
            self.cancel(at, timer.clone());
        }
        if let ExpiryPass::Due(at) = pass {
            self.set(at, timer);
        }
    }

    /// Reschedules all planned passes over expired messages to the time `at`.
    pub(crate) fn move_passes(&mut self, queues: &mut Queues, at: Mono) {
        for (key, queue) in queues.iter_mut().filter(|(_, queue)| matches!(queue.pass, ExpiryPass::Due(_))) {
            self.set_pass(key, queue, ExpiryPass::Due(at));
        }
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn all(&self) -> &BTreeSet<(Mono, Timer)> {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::BrokerConfig;
    use tidegate_model::api::table::Key;

    use super::*;
    use crate::state::queue::QueueOwner;

    #[test]
    fn a_queue_has_one_timer_while_a_pass_is_planned_and_none_otherwise() {
        let mut timers = Timers::default();
        let mut queues = Queues::default();
        let queue = |serial| {
            Queue::new(QueueOwner::Session(SessionKey::at(0)), serial, None, BrokerConfig::default().queue)
        };
        let [key, _] = [1, 2].map(|serial| queues.insert(queue(serial)));
        timers.set(Mono(7), Timer::Pieces);
        timers.set_pass(key, &mut queues[key], ExpiryPass::Due(Mono(9)));
        timers.move_passes(&mut queues, Mono(3));
        assert_eq!((timers.deadline(), timers.all().len()), (Some(Mono(3)), 2));
        timers.set_pass(key, &mut queues[key], ExpiryPass::Reading);
        assert_eq!([timers.pop(), timers.pop()], [Some(Timer::Pieces), None]);
    }
}
