//! What the driver asks of the broker about bridges.

use std::sync::Arc;

use tidegate_model::api::ConnId;
use tidegate_model::link::is_answer;
use tidegate_model::link::ledger::{BridgeLedger, DropCause, Outflow};
use tidegate_model::link::retained::RetainedBridge;
use tidegate_model::message::Message;
use tidegate_model::time::Now;

use crate::Broker;

impl Broker {
    /// Sets the random part of this run's message IDs, before anything is published.
    pub fn set_id_run(&mut self, run: u64) {
        self.dispatcher.ids_mut().set_run(run);
    }

    /// From now on messages for the bridge sessions with these client identifiers get an ID.
    pub fn give_ids_for(&mut self, sessions: impl IntoIterator<Item = Arc<str>>) {
        self.dispatcher.ids_mut().give_for(sessions);
    }

    /// Puts the configuration into force. To be called behind [`prepare_upstreams`](Self::prepare_upstreams).
    pub fn prepare_retained(&mut self, wanted: Vec<RetainedBridge>, now: Now) {
        self.dispatcher.with_retained_sync(now, |sync, cx| sync.configure(wanted, cx));
    }

    /// Has the bridge with this name, or each one, send all its retained values again, behind its backlog.
    /// Returns the names of those that forward retained values.
    pub fn resend_retained(&mut self, name: Option<&str>, now: Now) -> Vec<String> {
        self.dispatcher.with_retained_sync(now, |sync, cx| sync.sweep(name, cx))
    }

    /// Deletions of retained values that a central broker may never get because too many were pending, by
    /// bridge.
    pub fn retained_deletions_missed(&self) -> impl Iterator<Item = (&str, u64)> {
        self.dispatcher.retained_sync().deletions_missed()
    }

    /// The ledgers of all bridges by name, removed ones for which messages wait included.
    pub fn ledgers(&self) -> impl Iterator<Item = BridgeLedger> + '_ {
        self.dispatcher.ledgers().sums(&self.dispatcher.queues, |queue| self.dispatcher.oldest_of(queue))
    }

    /// The local filters of a bridge's `out` rules.
    pub fn filters_of_bridge(&self, bridge: &str) -> Vec<String> {
        self.dispatcher.ledgers().filters(bridge, self.dispatcher.session_queues())
    }

    /// A QoS 0 message for the bridge on `conn` found no room on the way there.
    pub fn count_undelivered(&mut self, conn: ConnId, message: &Message) {
        if let Some(key) = self.dispatcher.sessions.of_conn(conn).filter(|_| !is_answer(message)) {
            let queue = &mut self.dispatcher.queues[self.dispatcher.sessions[key].queue];
            queue.unqueued_left_with(Outflow::Dropped(DropCause::Qos0Congested), 1, message);
        }
    }
}
