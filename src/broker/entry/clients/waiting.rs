//! What the hub asks to make clients wait: for room, for the store, or for consumers that are behind.

use tidegate_model::{ClientCommand, ConnId, LinkCommand, Message, Mono, Now, QueueKey};

use crate::Broker;
use crate::state::journal::CommitPoint;
use crate::state::queue::flow_control::ConsumerWait;
use crate::state::queue::overflow::OverflowOutcome;

impl Broker {
    /// A counter that changes whenever a queue or the disk gains room, which is when to retry waiting
    /// commands.
    pub fn room_made(&self) -> u64 {
        self.view().budget.room_made()
    }

    /// Reports how many bytes of submitted batches wait for the store's writer.
    #[inline]
    pub fn set_store_backlog(&mut self, bytes: u64) {
        self.dispatcher.journal.set_store_queue_full(bytes > self.dispatcher.limits.store_queue_bytes_max);
    }

    /// Whether the open batch, the store's queue, the waiting acks or the delivery reports have reached their
    /// limit. The caller must then pass no command until a submission or a commit has changed that.
    #[inline]
    pub fn is_saturated(&self) -> bool {
        self.dispatcher.is_saturated() || self.view().reports.is_behind()
    }

    /// Whether the effects must be [taken](Self::take_effects) before the next command. Otherwise one turn
    /// would buffer a delivery for each of its messages and each subscriber.
    #[inline]
    pub fn has_many_effects(&self) -> bool {
        self.dispatcher.has_many_effects()
    }

    /// Memory of the acks that wait for the store, in bytes.
    #[inline]
    pub fn pending_acks_memory(&self) -> u64 {
        self.dispatcher.journal.pending_acks_memory()
    }

    /// Whether the acks that wait for the store use more than
    /// [`pending_acks_bytes_high`](tidegate_model::BrokerConfig::pending_acks_bytes_high).
    pub fn has_many_pending_acks(&self) -> bool {
        self.dispatcher.journal.has_many_pending_acks()
    }

    /// Returns and clears the connection that last added a waiting ack above `pending_acks_bytes_high`.
    #[inline]
    pub fn take_conn_over_ack_limit(&mut self) -> Option<ConnId> {
        self.dispatcher.journal.take_conn_over_ack_limit()
    }

    /// Requests an immediate commit of all operations so far. Pass the result to
    /// [`is_written`](Self::is_written).
    pub fn write_at_once(&mut self) -> CommitPoint {
        self.dispatcher.journal.write_at_once()
    }

    /// Whether all operations before [`write_at_once`](Self::write_at_once) are durable or no longer need a
    /// write.
    pub fn is_written(&mut self, asked: CommitPoint) -> bool {
        self.dispatcher.journal.is_written(asked)
    }

    /// Whether the command would add messages to what the store has to write.
    pub fn feeds_store(&mut self, command: &ClientCommand) -> bool {
        match command {
            ClientCommand::Publish(request) | ClientCommand::Link(LinkCommand::Replay { request, .. }) => {
                self.dispatcher.would_store(&request.message)
            }
            ClientCommand::Commit { .. } => true,
            _ => false,
        }
    }

    /// The queues that a message on `topic` would join. An invalid topic has none.
    pub fn queues_of_topic(&mut self, topic: &str) -> Vec<QueueKey> {
        self.dispatcher.queues_of_topic(topic)
    }

    /// The queues whose own limits leave no room for the message.
    pub fn queues_without_room(&mut self, message: &Message) -> Vec<QueueKey> {
        let mut queues = self.dispatcher.queues_of_topic(message.topic());
        queues.retain(|key| self.view().queues[*key].verdict(message.size()) == OverflowOutcome::Reject);
        queues
    }

    /// Whether flow control still makes the publisher on `conn` wait for its consumer.
    pub fn keeps_waiting(&mut self, conn: ConnId, wait: &ConsumerWait, now: Now) -> bool {
        self.dispatcher.keeps_waiting(conn, wait, now)
    }

    /// Exempts the client from flow control for `micros` microseconds.
    pub fn let_through(&mut self, conn: ConnId, micros: u64, now: Now) {
        self.dispatcher.exempt_from_waiting(conn, micros, now);
    }

    /// Checks the progress of the consumers that publishers wait for, if that is due.
    pub fn check_flow_control(&mut self, now: Now) {
        self.dispatcher.check_flow_control(now);
    }

    /// When [`check_flow_control`](Self::check_flow_control) has to be called next.
    pub fn next_flow_control_check(&self) -> Option<Mono> {
        self.dispatcher.view().flow.next_check()
    }

    /// A counter that changes whenever a publisher's wait for a consumer may be over or must be confirmed.
    pub fn flow_control_changes(&self) -> u64 {
        self.dispatcher.view().flow.changes()
    }

    /// Whether deliveries are in flight to the client.
    pub fn owes_acknowledgements(&self, conn: ConnId) -> bool {
        let sessions = self.view().sessions;
        sessions.of_conn(conn).is_some_and(|key| sessions[key].in_flight().count() > 0)
    }
}
