//! Publishers that wait for room instead of being rejected.
//!
//! A command that finds a queue or the disk full comes back ([`CommandOutcome::NotNow`]), as if it had never come;
//! the hub keeps it, does not read its connection meanwhile, and tries again when room was made. The
//! hub bounds how long and how much is kept that way. A message for a consumer that is behind comes back too
//! ([`flow_control`](super::flow_control)).
//!
//! A command of a few bytes can cause a copy for every session. So work is bounded by its result, not by its
//! input: while the broker [is saturated](Dispatcher::is_saturated) the hub passes it no command, and its own
//! work waits: wills, timers and retained messages. The bounds are exceeded by one command at most.

use tidegate_model::api::PublishRequest;
use tidegate_model::{
    ClientCommand, ClientEvent, ConnId, Message, Mono, Now, Overflow, Qos, QueueKey, SessionKey, topic,
};

use super::flow_control::ReceivingQueues;
use super::rejection::{FullQueue, NoRoomCause, PublishRejection};
use crate::core::Dispatcher;
use crate::core::queues::owners::QueueOwnerView;
use crate::core::space::DisplacementTiming;
use crate::state::demand::ShortageCause;
use crate::state::origin::NotRetained;
use crate::state::queue::flow_control::{ConsumerState, ConsumerWait};
use crate::state::router::{Route, Sink};

/// With more pending effects (events for clients, reads from the store) than this, publishing pauses until
/// the event loop has carried them out.
const EFFECTS_HIGH: usize = 2048;

/// What became of a command.
#[derive(Debug)]
pub enum CommandOutcome {
    /// The command was carried out. If it has an ack, that is on its way.
    Done,
    /// The command was rejected, as this event says. The client gets the event too, perhaps behind acks
    /// that wait for the store.
    Rejected(Box<ClientEvent>),
    /// Nothing was done: the command is to be tried again later, and its client waits.
    NotNow(DeferredCommand),
}

impl CommandOutcome {
    /// The result for a command that has to wait for room.
    #[cold]
    pub(crate) fn retry(command: ClientCommand) -> Self {
        Self::NotNow(DeferredCommand { command: Box::new(command), consumer: None })
    }

    /// The result for a command that is acknowledged with `event`.
    pub(crate) fn acknowledged(event: &ClientEvent, is_rejected: bool) -> Self {
        if is_rejected { Self::Rejected(Box::new(event.clone())) } else { Self::Done }
    }

    /// The command, if it is to be tried again.
    #[cfg(any(test, feature = "simulation"))]
    pub fn not_now(self) -> Option<DeferredCommand> {
        match self {
            Self::NotNow(later) => Some(later),
            Self::Done | Self::Rejected(_) => None,
        }
    }
}

/// A command to be tried again.
#[derive(Debug)]
pub struct DeferredCommand {
    /// The command, unchanged.
    pub command: Box<ClientCommand>,
    /// The consumer that the command waits for. `None`: it waits for room in a queue or on the disk.
    pub consumer: Option<ConsumerWait>,
}

/// Whether a client whose message finds no room may wait instead of being rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitPolicy {
    /// The client never waits, and is told that there is no room.
    No,
    /// The client waits for queues with the overflow policy `block`.
    WhereDefined,
    /// The client waits for any queue: its protocol has no rejection but the end of the connection.
    Always,
}

impl Dispatcher {
    /// Whether so many writes, or acks that depend on them, wait for the disk that the broker must accept
    /// no further command.
    #[inline]
    pub(crate) fn is_saturated(&self) -> bool {
        self.journal.is_full() || self.journal.pending_acks_memory() > self.limits.pending_acks_bytes_max()
    }

    /// Whether so many events and reads are pending that the event loop must carry them out before the next
    /// message is published.
    #[inline]
    pub(crate) fn has_many_effects(&self) -> bool {
        self.effects.len() > EFFECTS_HIGH
    }

    /// Whether the broker's own work, such as wills and timers, must be left for a later round of the event
    /// loop.
    pub(crate) fn must_defer(&self) -> bool {
        self.is_saturated() || self.has_many_effects()
    }

    /// Whether the publisher of a rejected message waits for room instead. It does if it may wait for each queue
    /// that has rejected the message.
    pub(crate) fn waits_for_room(&mut self, rejection: &PublishRejection, may_wait: WaitPolicy) -> bool {
        if may_wait == WaitPolicy::No {
            return false;
        }

        let waits_under = |overflow| may_wait == WaitPolicy::Always || overflow == Overflow::Block;
        match rejection {
            // Wait for a new queue only if the disk is full: the limit on the number of queues does not go away.
            PublishRejection::NoQueue(overflow) => self.disk.store_is_full() && waits_under(*overflow),
            // Wait for room among the retained messages only while a large commit reserves some: else it may
            // never come.
            PublishRejection::Retained(NotRetained::Limit) => {
                may_wait == WaitPolicy::Always && self.retained.has_reserved_room()
            }
            PublishRejection::Retained(_) | PublishRejection::Other(_) => false,
            PublishRejection::Queues(full) => {
                for FullQueue { key, obstacle, .. } in full {
                    let queue = &self.queues[*key];
                    match obstacle {
                        NoRoomCause::Disk(shortage) if shortage.cause == ShortageCause::Stalled => {
                            return false;
                        }
                        // Wait under any policy if older messages are being dropped: the next checkpoint frees
                        // their space.
                        NoRoomCause::Disk(shortage) if shortage.displacing == DisplacementTiming::Soon => {
                            self.disk.record_waiting(queue)
                        }
                        _ if waits_under(queue.overflow()) => {}
                        NoRoomCause::Limit | NoRoomCause::Oversize | NoRoomCause::Disk(_) => return false,
                    }
                }
                true
            }
        }
    }

    /// Lets the commands that wait for room be tried again.
    pub(crate) fn wake_publishers(&mut self) {
        self.budget.make_room();
    }

    /// The queues that a message on `topic` would join. An invalid topic has none.
    pub(crate) fn queues_of_topic(&mut self, topic: &str) -> Vec<QueueKey> {
        if !self.view().topic_is_valid(topic, false) {
            return Vec::new();
        }
        let (routes, rule_index) = self.router.route_and_rule(topic);
        let storage = self.classes.storage(rule_index);
        routes.iter().map(|route| self.owners().queue_of(route.sink, storage).1).collect()
    }

    /// Whether the message would be retained in the store, or join a queue that has a copy there.
    pub(crate) fn would_store(&mut self, message: &Message) -> bool {
        let topic = message.topic();
        let has_qos = message.qos() != Qos::AtMostOnce;
        let (routes, rule_index) = self.router.route_and_rule(topic);
        let storage = self.classes.storage(rule_index);
        let is_stored = |route: &Route| {
            let joins = match route.sink {
                Sink::Session(key) => {
                    !storage.in_memory
                        && route.grant.qos != Qos::AtMostOnce
                        && (has_qos || self.sessions[key].keeps_qos0(topic))
                }
                Sink::Group(key) => has_qos || self.groups[key].is_named(),
            };
            joins && !self.queues[self.owners().queue_of(route.sink, storage).1].is_volatile()
        };
        (message.retain() && !storage.in_memory) || routes.iter().any(is_stored)
    }

    /// If `command` publishes to a queue whose consumer has fallen behind, returns the wait for that
    /// consumer. `None`: the command may run now.
    #[inline(always)]
    pub(crate) fn waits_for_consumers(
        &mut self,
        conn: ConnId,
        command: &ClientCommand,
        now: Now,
    ) -> Option<ConsumerWait> {
        let ClientCommand::Publish(PublishRequest { message, .. }) = command else { return None };
        if self.flow.is_clear_for(message, &self.budget) {
            return None;
        }
        let is_queued = message.qos() != Qos::AtMostOnce || topic::is_queue(message.topic());
        if !is_queued {
            return None;
        }
        let publisher = self.sessions.of_conn(conn)?;
        self.find_awaited(publisher, message, now.mono)
    }

    /// Finds a queue of the message whose consumer has fallen behind, and makes `publisher` wait for that
    /// consumer. `None`: the message may be published now.
    #[inline(never)]
    fn find_awaited(&mut self, publisher: SessionKey, message: &Message, now: Mono) -> Option<ConsumerWait> {
        if self.flow.is_exempt(publisher, now) {
            return None;
        }
        let (routes, rule_index) = self.router.route_and_rule(message.topic());
        let storage = self.classes.storage(rule_index);
        let owners = self.owners();
        // Exclude the publisher's own queues: while paused, it could never send the acknowledgements that end the
        // wait.
        let may_wait_for = |route: &&Route| match route.sink {
            Sink::Session(key) => key != publisher && route.grant.qos != Qos::AtMostOnce,
            Sink::Group(key) => !self.groups[key].has_member(publisher),
        };
        let mut receivers = ReceivingQueues::default();
        // Rotate the first route by the clock, since only one other receiver is watched at a time.
        let first = usize::try_from(now.0).unwrap_or(0) % routes.len().max(1);
        for route in routes[first..].iter().chain(&routes[..first]).filter(may_wait_for) {
            let (_, key) = owners.queue_of(route.sink, storage);
            let would_spill = || self.is_short_of_memory(key, message);
            if self.flow.is_behind(&self.queues[key], message.size(), owners, would_spill) {
                receivers.behind.get_or_insert(key);
            } else if self.queues[key].flow.state != ConsumerState::Lags {
                receivers.other.get_or_insert(key);
            }
        }
        debug_assert!(
            receivers.behind.is_none_or(|key| {
                let queue = &self.queues[key];
                key != self.sessions[publisher].queue()
                    && queue.flow.state != ConsumerState::Lags
                    && owners.has_client(queue)
            }),
            "I9: no publisher waits for itself, a bridge, or a consumer that is offline or lags"
        );
        self.flow.wait_for(publisher, receivers, &mut self.queues, now)
    }

    /// Whether the publisher on this connection has to go on waiting for a consumer.
    pub(crate) fn keeps_waiting(&mut self, conn: ConnId, wait: &ConsumerWait, now: Now) -> bool {
        let Some(key) = self.sessions.of_conn(conn) else { return false };
        let owes = wait.owes || self.sessions[key].in_flight().count() > 0;
        self.flow.keeps_waiting(key, ConsumerWait { owes, ..*wait }, &mut self.queues, now.mono)
    }

    /// Exempts the client on `conn` from waiting for any consumer for `micros` microseconds.
    pub(crate) fn exempt_from_waiting(&mut self, conn: ConnId, micros: u64, now: Now) {
        if let Some(key) = self.sessions.of_conn(conn) {
            self.flow.exempt(key, micros, now.mono);
        }
    }

    /// Runs the periodic check, if due, that releases publishers whose slow consumer has caught up, stalled
    /// or left.
    pub(crate) fn check_flow_control(&mut self, now: Now) {
        self.flow.check(
            &mut self.queues,
            &self.budget,
            QueueOwnerView::new(&self.sessions, &self.groups),
            now.mono,
        );
    }

    /// Updates the consumer's grace, and pauses or resumes the queue's publishers as needed, after the consumer has
    /// connected, or has acknowledged or received a message.
    #[inline]
    pub(in crate::core) fn on_consumer_progress(&mut self, key: QueueKey, now: Now) {
        self.update_grace(key, now.mono);
        let owners = QueueOwnerView::new(&self.sessions, &self.groups);
        self.flow.on_progress(key, &mut self.queues[key], &self.budget, owners, now.mono);
    }
}
