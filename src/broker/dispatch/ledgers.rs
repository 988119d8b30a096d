//! The ledger of each bridge: the sum of what its queues have counted, those that no longer exist included.
//!
//! Bounds: the queues of the configured bridges, and `REMOVED_MAX` bridges that were removed with drops.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_model::api::table::{QueueKey, SessionKey};
use tidegate_model::api::{Account, ConnId};
use tidegate_model::link::ledger::{BridgeLedger, DropCause, Inflow, Ledger, Outflow};
use tidegate_model::link::priority::Priority;
use tidegate_model::link::{ANSWERS, LINK_PREFIX, is_answer};
use tidegate_model::message::{Message, Qos};
use tidegate_model::time::Now;

use super::Dispatcher;
use super::acks::AckOutcome;
use super::placement::bridge_of;
use crate::Broker;
use crate::queue::overflow::Verdict;
use crate::queue::{Owner, Queue};

/// Bridges without a queue whose ledger is kept, because it shows drops.
const REMOVED_MAX: usize = 16;

/// The queues of each bridge, by its name.
#[derive(Debug, Default)]
pub(crate) struct Ledgers(BTreeMap<Box<str>, Queues>);

#[derive(Debug, Default)]
struct Queues {
    open: Vec<QueueKey>,
    /// The sum of those that were removed.
    closed: Ledger,
}

impl Ledgers {
    /// The new queue of the session `client_id` keeps a ledger, if the session belongs to a bridge.
    pub(crate) fn open(&mut self, client_id: &str, key: QueueKey, queue: &mut Queue) {
        let link = Priority::split(client_id).map(|(link, _)| bridge_of(link));
        let Some(bridge) = link.and_then(|link| link.strip_prefix(LINK_PREFIX)) else { return };
        queue.open_ledger();
        self.0.entry(bridge.into()).or_default().open.push(key);
    }

    /// A queue is removed. Only an operator removes one with stored messages.
    pub(crate) fn close(&mut self, key: QueueKey, queue: &mut Queue) {
        let rest = if queue.is_volatile() { Outflow::Dropped(DropCause::NoRule) } else { Outflow::Purged };
        let Some(ledger) = queue.close_ledger(rest) else { return };
        let has_room = self.0.values().filter(|queues| queues.open.is_empty()).count() < REMOVED_MAX;
        self.0.retain(|_, queues| {
            let Some(at) = queues.open.iter().position(|open| *open == key) else { return true };
            queues.open.remove(at);
            queues.closed.add(&ledger);
            !queues.open.is_empty() || (has_room && queues.closed.dropped() > 0)
        });
    }
}

impl Broker {
    /// The ledgers of all bridges by name, removed ones for which messages wait included.
    pub fn ledgers(&self) -> impl Iterator<Item = BridgeLedger> + '_ {
        self.dispatcher.ledgers.0.iter().map(|(bridge, queues)| {
            let (bridge, ledger) = (bridge.clone(), queues.closed.clone());
            let mut sum = BridgeLedger { bridge, ledger, ..BridgeLedger::default() };
            for queue in queues.open.iter().map(|key| &self.dispatcher.queues[*key]) {
                let Some((ledger, waiting)) = queue.ledger() else { continue };
                sum.ledger.add(ledger);
                sum.waiting += waiting;
                sum.in_memory += if queue.is_lasting() { waiting - queue.messages() } else { waiting };
                sum.set_aside += queue.messages_aside();
                let since = self.dispatcher.queue_status(queue).waiting_since;
                sum.waiting_since = sum.waiting_since.into_iter().chain(since).min();
            }
            sum
        })
    }

    /// The local filters of a bridge's `out` rules.
    #[must_use]
    pub fn filters_of_bridge(&self, bridge: &str) -> Vec<String> {
        let queues = self.dispatcher.ledgers.0.get(bridge).into_iter().flat_map(|queues| &queues.open);
        let sessions = queues.filter_map(|key| match self.dispatcher.queues[*key].owner() {
            Owner::Session(session) => Some(&self.dispatcher.sessions[session]),
            Owner::Group(_) => None,
        });
        let filters = sessions.flat_map(|session| session.subscriptions.keys());
        let filters: BTreeSet<&str> =
            filters.map(|filter| &**filter).filter(|one| !one.starts_with(ANSWERS)).collect();
        filters.into_iter().map(str::to_owned).collect()
    }

    /// A QoS 0 message for the bridge on `conn` found no room on the way there.
    pub fn count_undelivered(&mut self, conn: ConnId, message: &Message) {
        if let Some(&key) = self.dispatcher.sessions.by_conn().get(&conn).filter(|_| !is_answer(message)) {
            self.dispatcher.unqueued_left(key, Outflow::Dropped(DropCause::Qos0Congested), 1, message);
        }
    }
}

impl Dispatcher {
    /// A message that matched is dropped instead of joining the queue.
    #[inline(never)]
    pub(super) fn drop_new(&mut self, queue: QueueKey, cause: DropCause, message: &Message) {
        self.queues[queue].count_dropped_new(cause, message);
        self.stats.dropped_new += 1;
    }

    /// Why the queue has no room for the message.
    #[inline(never)]
    pub(super) fn cause_of_no_room(&self, queue: QueueKey, message: &Message) -> DropCause {
        match (self.queues[queue].verdict(message.size()), message.qos()) {
            (Verdict::Accept, Qos::AtMostOnce) => DropCause::Qos0DiskFull,
            (Verdict::Accept, _) => DropCause::DiskFull,
            _ => DropCause::QueueFull,
        }
    }

    /// A bridge reports what became of messages that the central broker did not acknowledge.
    #[inline(never)]
    pub(crate) fn account(&mut self, key: SessionKey, account: &Account, now: Now) -> AckOutcome {
        let Account { delivery, outflow, messages, last } = account;
        self.stats.expired_in_bridge += if *outflow == Outflow::Expired { u64::from(*messages) } else { 0 };
        match delivery {
            Some(id) => {
                self.queues[self.sessions[key].queue].note_topic(*outflow, last);
                self.settle_as(key, *id, *outflow, now)
            }
            None => {
                self.unqueued_left(key, *outflow, (*messages).into(), last);
                AckOutcome::Other
            }
        }
    }

    /// A QoS 0 message is about to go to a bridge without being queued. `true`: the bridge is not ready, and
    /// the message is dropped.
    #[inline(never)]
    pub(super) fn count_unqueued(&mut self, key: SessionKey, inflow: Inflow, message: &Message) -> bool {
        let session = &self.sessions[key];
        if is_answer(message) || self.queues[session.queue].ledger().is_none() {
            return false;
        }
        self.queues[session.queue].unqueued_entered(inflow);
        let is_dropped = session.ready().is_none();
        if is_dropped {
            let cause = if session.congested { DropCause::Qos0Congested } else { DropCause::Qos0Offline };
            self.unqueued_left(key, Outflow::Dropped(cause), 1, message);
        }
        is_dropped
    }

    pub(super) fn unqueued_left(&mut self, key: SessionKey, outflow: Outflow, messages: u64, last: &Message) {
        let queue = &mut self.queues[self.sessions[key].queue];
        queue.unqueued_left(outflow, messages);
        queue.note_topic(outflow, last);
    }

    /// The session's connection has ended: unqueued messages that it has not reported on are lost.
    pub(crate) fn drop_unreported(&mut self, key: SessionKey) {
        let queue = &mut self.queues[self.sessions[key].queue];
        queue.unqueued_left(Outflow::Dropped(DropCause::Qos0Offline), u64::MAX);
    }
}
