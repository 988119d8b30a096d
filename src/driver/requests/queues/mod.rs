//! Requests about named queues, bridge queues and prepared transactions.

mod search;
mod snapshot;

use std::rc::Rc;
use std::sync::Arc;

use tidegate_admin::report::overview::{ConfigLines, PreparedView, QUEUES_SHOWN_MAX};
use tidegate_admin::request::conditions::MessageFilter;
use tidegate_admin::request::queues::{
    ImportedMessage, PeekedMessage, QueueAction, QueueLine, QueueRequest, QueueResponse, QueueSearch,
    TransactionLine,
};
use tidegate_admin::request::{ReplySender, RequestError};
use tidegate_bridge::status::LinkStatus;
use tidegate_broker::Broker;
use tidegate_broker::operate::OperateError;
use tidegate_model::api::{SavedStateKind, TransactOutcome};
use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::bridge::queue_names::BridgeQueueSelector;
use tidegate_model::message::GatewayOrigin;
use tidegate_model::rejections::text::plain;
use tidegate_model::time::DATE_MIN;
use tidegate_model::{Calendar, Message, MessageHead, Now, Properties, Qos, SharedSort, Wall, natural_order};
use tokio::task::spawn_local;

use crate::links::tasks::LinkRegistry;
use crate::reactor::Reactor;

/// Characters of a payload that a peek shows.
const TEXT_CHARS_MAX: usize = 200;

/// The length at which a queue's name is truncated in an error.
const NAME_BYTES_MAX: usize = 200;

/// A move or an import has found its target at a limit.
#[derive(Debug, thiserror::Error)]
#[error("the queue \"{queue}\" is full: go on when it has drained, or raise {limit} and restart the gateway")]
struct FullTarget {
    queue: Box<str>,
    limit: String,
}

/// Handles one request. A query gets its response at once and writes nothing. A change gets it when it is durable.
pub fn handle(
    reactor: &Rc<Reactor>,
    links: &LinkRegistry,
    request: QueueRequest,
    reply: ReplySender<QueueResponse>,
) {
    let now = reactor.now();
    let is_change = request.is_change();
    // Make all bridges retry what they had stopped sending, since an operator moves dead letters back after
    // fixing a central broker.
    if request.is_move() {
        for link in &links.all() {
            link.ask_retry();
        }
    }
    let mut hub = reactor.hub.borrow_mut();
    let broker = hub.broker_mut();
    let result = match request {
        QueueRequest::Search(search) => {
            return drop(spawn_local(search::search(Rc::clone(reactor), *search, reply)));
        }
        QueueRequest::Peek(name, count) => {
            return drop(spawn_local(search::peek(Rc::clone(reactor), name, count, reply)));
        }
        QueueRequest::Queues => Ok(QueueResponse::Queues(queues(broker))),
        QueueRequest::Purge(name, snapshot) => {
            let search = QueueSearch {
                snapshot,
                ..QueueSearch::new(name, MessageFilter::default(), QueueAction::Purge)
            };
            return drop(spawn_local(search::resume(Rc::clone(reactor), search, None, reply)));
        }
        QueueRequest::Move(name, to, operator) => {
            let search = QueueSearch::new(name, MessageFilter::default(), QueueAction::Move(to));
            return drop(spawn_local(search::resume(Rc::clone(reactor), search, operator, reply)));
        }
        QueueRequest::Delete(name) => {
            let deleted =
                broker.delete_bridge_queue(&name, now).unwrap_or_else(|| broker.delete_queue(&name));
            progress(broker, deleted.map(|messages| (messages, 0)))
        }
        QueueRequest::Import(name, messages) => {
            let all: Vec<_> =
                messages.iter().map(|message| imported(message, broker.calendar(), now)).collect();
            let done = broker.import_some(&name, &all, now);
            progress(broker, done.map(|done| (done, all.len() as u64 - done)))
        }
        QueueRequest::Retry(name) => retry(&links.all(), &name),
        QueueRequest::Grant(name, bytes) => grant(broker, &links.all(), name, bytes, now),
        QueueRequest::Transactions => Ok(QueueResponse::Transactions(transactions(broker))),
        QueueRequest::Decide(xid, commit) => decided(broker.decide(&xid, commit, now), xid),
    };
    hub.finish_turn(now);
    reactor.flush.wake();
    if is_change {
        spawn_local(reply_when_durable(Rc::clone(reactor), result, reply));
    } else {
        let _ = reply.send(result);
    }
}

async fn reply_when_durable(
    reactor: Rc<Reactor>,
    result: Result<QueueResponse, RequestError>,
    reply: ReplySender<QueueResponse>,
) {
    let is_durable = reactor.confirm().await;
    let _ = reply.send(if is_durable { result } else { Err(RequestError::NotDurable) });
}

fn progress(
    broker: &Broker,
    result: Result<(u64, u64), OperateError>,
) -> Result<QueueResponse, RequestError> {
    result.map(|(done, left)| QueueResponse::Progress(done, left)).map_err(|error| rejection(broker, error))
}

/// The error for the operator. That of a full target names the limit and its place in the configuration.
fn rejection(broker: &Broker, error: OperateError) -> RequestError {
    let limits = broker.limits();
    if let OperateError::TargetFull { kind, queue } = &error
        && let Some(limit) = ConfigLines::new(limits, None).queue_limit(*kind, queue)
    {
        let queue = plain(&kind.api_name(queue), NAME_BYTES_MAX);
        return RequestError::rejected(FullTarget { queue, limit });
    }
    RequestError::rejected(error)
}

fn decided(outcome: TransactOutcome, xid: String) -> Result<QueueResponse, RequestError> {
    match outcome {
        TransactOutcome::Done => Ok(QueueResponse::Done),
        TransactOutcome::Unknown => Err(RequestError::NoTransaction(xid)),
        TransactOutcome::DecidedOtherwise => Err(RequestError::DecidedOtherwise(xid)),
        outcome => Err(RequestError::StaysPrepared(xid, outcome)),
    }
}

/// Makes the named link retry its central broker now. The name of a bridge selects all its links.
fn retry(links: &[Arc<LinkStatus>], name: &str) -> Result<QueueResponse, RequestError> {
    let name = BridgeQueueSelector::parse(name).map_or(name, |bridge| bridge.link);
    let is_named = |link: &&Arc<LinkStatus>| {
        let link = link.snapshot().name;
        link.strip_prefix(name).is_some_and(|broker| broker.is_empty() || broker.starts_with('/'))
    };
    let named: Vec<_> = links.iter().filter(is_named).collect();
    if named.is_empty() {
        return Err(RequestError::NoBridge(name.to_owned()));
    }
    for link in named {
        link.ask_retry();
    }
    Ok(QueueResponse::Done)
}

/// Stores the grant itself, so that it is durable before the response, and wakes the bridge's links.
fn grant(
    broker: &mut Broker,
    links: &[Arc<LinkStatus>],
    name: String,
    bytes: u64,
    now: Now,
) -> Result<QueueResponse, RequestError> {
    let own: Vec<_> = links.iter().filter(|link| link.snapshot().bridge() == name).collect();
    let Some(first) = own.first() else { return Err(RequestError::NoBridge(name)) };
    let (usage, saved_usage) = first.account().grant(bytes, now.wall).ok_or(RequestError::NoBudget(name))?;
    broker.update_saved_state(
        SavedStateKind::Usage,
        &format!("{BRIDGE_PREFIX}{}", first.snapshot().name),
        &[saved_usage.into()],
    );
    for link in own {
        link.ask_retry();
    }
    Ok(QueueResponse::Granted(usage))
}

fn queues(broker: &Broker) -> Vec<QueueLine> {
    let mut lines: Vec<QueueLine> = broker
        .queues()
        .filter(|queue| !queue.kind.is_of_subscribers())
        .map(|queue| QueueLine::from(&queue))
        .collect();
    lines.shared_sort_by(|a, b| natural_order(&a.name, &b.name));
    lines
}

/// The prepared transactions for the overview.
pub(super) fn prepared(broker: &Broker) -> PreparedView {
    let mut oldest = transactions(broker);
    let total = oldest.len() as u64;
    oldest.shared_sort_by_key(|line| line.since);
    oldest.truncate(QUEUES_SHOWN_MAX);
    PreparedView { total, oldest }
}

fn transactions(broker: &Broker) -> Vec<TransactionLine> {
    let lines = broker.prepared_transactions().map(|prepared| TransactionLine {
        xid: prepared.xid.into(),
        since: broker.calendar().date(prepared.since).0,
        publishes: prepared.publishes as u64,
        settles: prepared.settles as u64,
    });
    lines.collect()
}

fn imported(message: &ImportedMessage, calendar: &Calendar, now: Now) -> Message {
    let user = message.properties.iter().map(|(name, value)| (name.as_str().into(), value.as_str().into()));
    let date = message.published.filter(|_| !message.time_unknown).map(Wall);
    // Keep the original date in the message's source: the timeline cannot express an unknown time, or a date when
    // the gateway was off.
    let source = GatewayOrigin { time: date.filter(|date| *date >= DATE_MIN), ..GatewayOrigin::default() };
    let has_own_time = date.is_some() || message.time_unknown;
    let source = has_own_time.then(|| Box::new(source));

    let properties = Properties { user: user.collect(), source, ..Properties::default() };
    let head = MessageHead {
        qos: Qos::AtLeastOnce,
        published: date.map_or(now.wall, |date| calendar.instant(date)),
        properties: Some(Box::new(properties)),
        ..MessageHead::default()
    };
    Message::new(&message.topic, &message.payload, head)
}

fn peeked(message: &Message, calendar: &Calendar, now: Wall) -> PeekedMessage {
    let received = message.received(calendar, now);
    let properties = message.properties().map_or(&[][..], |properties| &properties.user);
    let text = std::str::from_utf8(message.payload()).ok();
    PeekedMessage {
        topic: message.topic().to_owned(),
        published: received.unwrap_or_else(|| calendar.date(message.published())).0,
        time_unknown: received.is_none(),
        properties: properties.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        payload_bytes: message.payload().len() as u64,
        text: text.map(|text| text.chars().take(TEXT_CHARS_MAX).collect()),
        ..PeekedMessage::default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_bridge_that_is_named_alone_tries_all_its_central_brokers() {
        let links = ["dc/a", "dc/b"].map(|name| Arc::new(LinkStatus::new(name)));
        retry(&links, "$bridge/dc").unwrap();
        for link in &links {
            tokio::time::timeout(Duration::from_secs(5), link.retry_asked()).await.expect("it is asked");
        }
        assert!(retry(&links, "d").is_err() && retry(&links, "dc/c").is_err());
    }
}
