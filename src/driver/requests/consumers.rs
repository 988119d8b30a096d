//! Who takes from which queue. A STOMP client has a session of its own, and one more for each durable subscription
//! that it has open. Operators see all of them as one client.

use std::collections::BTreeMap;

use tidegate_admin::report::overview::{QueueConsumerView, QueueKind};
use tidegate_admin::request::clients::{OpenTransaction, SubscribedQueue, Subscription};
use tidegate_broker::SessionStatus;
use tidegate_model::status::QueueFigures;
use tidegate_model::{ConnId, SharedSort, natural_order};
use tidegate_net::hub::Hub;

/// The sessions of the durable subscriptions that a connection has open.
pub(super) fn durable_sessions(hub: &Hub, conn: Option<ConnId>) -> impl Iterator<Item = SessionStatus<'_>> {
    let branches = conn.into_iter().flat_map(|conn| hub.slots().branches(conn));
    branches.filter_map(|branch| hub.broker().session(&hub.broker().client_id(branch)?))
}

/// The `client-id` header of a connected STOMP client.
pub(super) fn stomp_client_id(hub: &Hub, conn: Option<ConnId>) -> Option<&str> {
    hub.slots().stomp_client_id(conn?)
}

/// All subscriptions of a client.
pub(super) fn subscriptions(hub: &Hub, client: &str) -> Vec<Subscription> {
    let broker = hub.broker();
    let mut all = broker.subscriptions_of(client);
    for durable in durable_sessions(hub, broker.connection_of(client)) {
        all.extend(broker.subscriptions_of(durable.client_id));
    }

    let shown = all.into_iter().map(|one| Subscription {
        filter: one.filter.to_owned(),
        qos: one.qos as u8,
        queue: one.source.map(|queue| SubscribedQueue {
            name: queue.kind.api_name(queue.name),
            kind: queue.kind,
            in_flight: queue.in_flight,
        }),
    });
    shown.collect()
}

/// The open transactions of a client.
pub(super) fn transactions(hub: &Hub, client: &str) -> Vec<OpenTransaction> {
    let open = hub.broker().open_transactions_of(client);
    open.map(|one| OpenTransaction { publishes: one.publishes, settles: one.settles }).collect()
}

/// The clients that take from a queue, first those with the most of its messages in flight.
pub(super) fn holders(hub: &Hub, queue: &QueueFigures<'_>) -> Vec<QueueConsumerView> {
    let broker = hub.broker();
    match queue.kind {
        QueueKind::Bridge => Vec::new(),
        QueueKind::Session => Vec::from_iter(durable_subscriber(hub, queue)),
        QueueKind::Named | QueueKind::DeadLetters | QueueKind::Shared => {
            // List the subscribers, and also clients that have unsubscribed with messages still in flight.
            let mut in_flight: BTreeMap<&str, u64> =
                broker.members_of(queue.name).map(|client| (client, 0)).collect();
            in_flight.extend(broker.in_flight_by_client(queue.name));

            let mut all: Vec<_> =
                in_flight.into_iter().map(|(client, count)| consumer(hub, client, count)).collect();
            all.shared_sort_by(|one, other| {
                other.in_flight.cmp(&one.in_flight).then_with(|| natural_order(&one.client, &other.client))
            });
            all
        }
    }
}

/// The client that has this queue open as its durable subscription.
fn durable_subscriber(hub: &Hub, queue: &QueueFigures<'_>) -> Option<QueueConsumerView> {
    let branch = hub.broker().connection_of(queue.name)?;
    let carrier = hub.slots().carrier(branch);
    if carrier == branch {
        return None;
    }
    Some(consumer(hub, &hub.broker().client_id(carrier)?, queue.in_flight.into()))
}

fn consumer(hub: &Hub, client: &str, in_flight: u64) -> QueueConsumerView {
    let conn = hub.broker().connection_of(client);
    QueueConsumerView {
        client: client.to_owned(),
        stomp_client_id: stomp_client_id(hub, conn).map(str::to_owned),
        connected: conn.is_some(),
        in_flight,
    }
}
