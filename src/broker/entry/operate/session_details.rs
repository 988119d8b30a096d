//! What a session takes from, and what it has not finished: its subscriptions with their messages in flight, and
//! its open transactions.

use std::collections::BTreeMap;

use tidegate_model::status::{FullWindow, QueueKind};
use tidegate_model::{GroupKey, Qos, QueueKey};

use crate::Broker;
use crate::state::session::Session;
use crate::state::session::transaction::{PendingAction, Transaction};

/// A subscription, or a STOMP consumer of a named queue.
#[derive(Clone, Copy, Debug)]
pub struct SubscriptionStatus<'a> {
    /// The topic filter. That of a consumer is `$queue/NAME`.
    pub filter: &'a str,
    /// The highest QoS that the subscription gets.
    pub qos: Qos,
    /// The queue of a named queue, a shared subscription or a durable subscription. `None`: the client's own.
    pub source: Option<SourceQueue<'a>>,
}

/// The queue that a subscription takes from.
#[derive(Clone, Copy, Debug)]
pub struct SourceQueue<'a> {
    /// Whose queue it is.
    pub kind: QueueKind,
    /// The broker's name for the queue.
    pub name: &'a str,
    /// The messages of the queue that are in flight to this session.
    pub in_flight: u64,
}

/// What the commit of an open transaction would do.
#[derive(Clone, Copy, Debug)]
pub struct OpenTransactionStatus {
    /// The messages that it would publish.
    pub publishes: u64,
    /// The deliveries that it would settle.
    pub settles: u64,
}

impl Broker {
    /// What the session of a client subscribes to, and the named queues that it consumes.
    pub fn subscriptions_of(&self, client_id: &str) -> Vec<SubscriptionStatus<'_>> {
        let Some(session) = self.view().session_of(client_id) else { return Vec::new() };
        let view = self.view();
        let mut in_flight_by_group = BTreeMap::<GroupKey, u64>::new();
        for group in session.in_flight().iter().filter_map(|slot| view.queues.group_of(slot.queue)) {
            *in_flight_by_group.entry(group).or_default() += 1;
        }

        let source = |queue: QueueKey, in_flight: u64| {
            let queue = &view.queues[queue];
            SourceQueue { kind: view.owners().kind(queue), name: view.owners().name(queue), in_flight }
        };
        let of_group = |key: GroupKey| {
            source(view.groups[key].queue(), in_flight_by_group.get(&key).copied().unwrap_or(0))
        };
        let durable = session
            .is_durable_subscription()
            .then(|| source(session.queue(), session.in_flight().count().into()));

        let subscriptions = session.subscriptions().iter().map(|(filter, subscription)| SubscriptionStatus {
            filter,
            qos: subscription.options.qos,
            source: view.groups.by_name().get(&**filter).copied().map(&of_group).or(durable),
        });
        let consumers = session.consumed_groups().map(|key| SubscriptionStatus {
            filter: view.groups[key].name(),
            qos: Qos::ExactlyOnce,
            source: Some(of_group(key)),
        });
        subscriptions.chain(consumers).collect()
    }

    /// The open transactions of a client, the oldest first.
    pub fn open_transactions_of(&self, client_id: &str) -> impl Iterator<Item = OpenTransactionStatus> {
        let open = self.view().session_of(client_id).and_then(Session::transactions);
        open.into_iter().flat_map(|open| open.values()).map(transaction_status)
    }

    /// The clients that take from the named queue or shared subscription `name`, once for each of their consumers.
    pub fn members_of(&self, name: &str) -> impl Iterator<Item = &str> {
        let view = self.view();
        let members = view
            .group_named(name)
            .into_iter()
            .flat_map(|group| group.members())
            .filter(|member| !member.browses());
        let sessions = members.map(move |member| &view.sessions[member.session]);
        sessions.filter(|session| session.kind().is_client()).map(|session| &**session.client_id())
    }

    /// The clients with messages of the named queue or shared subscription `name` in flight, each with their number.
    pub fn in_flight_by_client(&self, name: &str) -> impl Iterator<Item = (&str, u64)> {
        let view = self.view();
        let queue = view.group_named(name).map(|group| view.queues.reference(group.queue()));

        let clients = view.sessions.iter().filter(|(_, session)| session.kind().is_client());
        clients.filter_map(move |(_, session)| {
            let in_flight = session.in_flight().iter().filter(|slot| Some(slot.queue) == queue).count();
            (in_flight > 0).then(|| (&**session.client_id(), in_flight as u64))
        })
    }

    /// The subscribers whose window is full. One that has only jobs of named queues is left out, since a job may
    /// take long.
    pub fn full_windows(&self) -> impl Iterator<Item = FullWindow<'_>> {
        self.view().sessions.iter().filter_map(|(_, session)| self.full_window(session))
    }

    fn full_window<'a>(&self, session: &'a Session) -> Option<FullWindow<'a>> {
        let view = self.view();
        let conn = session.conn()?;
        let in_flight = session.in_flight();
        if in_flight.count() == 0 {
            return None;
        }

        let next_sizes = session.queues(view.groups).filter_map(|key| view.queues[key].front());
        let next_size = next_sizes.map(|entry| entry.message.size()).max().unwrap_or(1);
        if session.has_room_in_window(next_size, view.limits.inflight_bytes_max) {
            return None;
        }
        if in_flight.iter().all(|slot| view.groups.named_queue_of(slot, view.queues).is_some()) {
            return None;
        }

        let parts =
            in_flight.iter().map(|slot| slot.seq << 20 | u64::from(slot.id.get()) << 4 | slot.stage as u64);
        let checksum = parts.fold(0, u64::wrapping_add);
        Some(FullWindow { conn, client_id: session.client_id(), in_flight: in_flight.count(), checksum })
    }
}

fn transaction_status(transaction: &Transaction) -> OpenTransactionStatus {
    let in_memory =
        transaction.actions.iter().filter(|action| matches!(action, PendingAction::Publish(_))).count();
    let spilled = transaction.staged.as_ref().map_or(0, |spill| spill.messages);
    OpenTransactionStatus {
        publishes: (in_memory + spilled) as u64,
        settles: (transaction.actions.len() - in_memory) as u64,
    }
}
