//! Carries out what operators ask of named queues, of those of links, and of prepared transactions.

mod search;

use std::rc::Rc;
use std::sync::Arc;

use tidegate_admin::routes::queues::{
    Imported, Peeked, QueueCalls, QueueLine, QueueRequest, QueueResponse, Reply, TransactionLine,
};
use tidegate_bridge::status::LinkStatus;
use tidegate_broker::Broker;
use tidegate_model::api::TransactOutcome;
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::link::queue_names::BridgeQueues;
use tidegate_model::message::{Message, MessageHead, Properties, Qos};
use tidegate_model::time::{Calendar, Now, Wall};
use tidegate_model::topic::QUEUE_PREFIX;

use crate::links::tasks::Links;
use crate::reactor::Reactor;

/// Characters of a payload that a peek shows.
const TEXT_CHARS_MAX: usize = 200;

/// Answers for ever. A question is answered at once and writes nothing; an order is answered when what it did
/// is durable, and nobody waits behind it.
pub async fn serve(reactor: Rc<Reactor>, links: Links, mut requests: QueueCalls) {
    while let Some((question, answer)) = requests.recv().await {
        if let QueueRequest::Search(asked) = question {
            tokio::task::spawn_local(search::search(Rc::clone(&reactor), *asked, answer));
            continue;
        }
        if let QueueRequest::Peek(name, count) = question {
            tokio::task::spawn_local(search::peek(Rc::clone(&reactor), name, count, answer));
            continue;
        }
        let now = reactor.now();
        let result = {
            let mut hub = reactor.hub.borrow_mut();
            let result = carry_out(hub.broker_mut(), &links.all(), &question, now);
            hub.finish_turn(now);
            result
        };
        reactor.flush.wake();
        if question.is_order() {
            tokio::task::spawn_local(answer_when_durable(Rc::clone(&reactor), result, answer));
        } else {
            // The asker may have given up.
            let _ = answer.send(result);
        }
    }
}

async fn answer_when_durable(reactor: Rc<Reactor>, result: Result<QueueResponse, String>, answer: Reply) {
    let is_durable = reactor.confirm().await;
    let _ = answer.send(if is_durable { result } else { Err("the store has not confirmed it yet".into()) });
}

fn carry_out(
    broker: &mut Broker,
    links: &[Arc<LinkStatus>],
    question: &QueueRequest,
    now: Now,
) -> Result<QueueResponse, String> {
    match question {
        QueueRequest::Queues => Ok(QueueResponse::Queues(queues(broker))),
        QueueRequest::Peek(..) | QueueRequest::Search(_) => Err("a search is answered elsewhere".to_owned()),
        QueueRequest::Purge(name) => {
            let progress = broker.purge_some(name, now).map_err(|error| error.to_string())?;
            Ok(QueueResponse::Progress(progress.done, progress.left))
        }
        QueueRequest::Delete(name) => {
            let of_link = broker.delete_link_queue(name, now);
            let deleted = of_link.unwrap_or_else(|| broker.delete_queue(name));
            let messages = deleted.map_err(|error| error.to_string())?;
            Ok(QueueResponse::Progress(messages, 0))
        }
        QueueRequest::Move(name, to) => {
            // Dead letters go back because somebody has mended an upstream: its link is to try again what it
            // did not send any more.
            links.iter().for_each(|link| link.ask_retry());
            let progress = broker.move_some(name, to.as_deref(), now).map_err(|error| error.to_string())?;
            Ok(QueueResponse::Progress(progress.done, progress.left))
        }
        QueueRequest::Import(name, messages) => {
            let all: Vec<Message> =
                messages.iter().map(|message| imported(message, broker.calendar(), now)).collect();
            let done = broker.import_some(name, &all, now).map_err(|error| error.to_string())?;
            Ok(QueueResponse::Progress(done, all.len() as u64 - done))
        }
        QueueRequest::Retry(name) => retry(links, name),
        QueueRequest::Transactions => Ok(QueueResponse::Transactions(transactions(broker))),
        QueueRequest::Decide(xid, commit) => match broker.decide(xid, *commit, now) {
            TransactOutcome::Done => Ok(QueueResponse::Done),
            TransactOutcome::Unknown => Err(format!("no transaction \"{xid}\" is prepared, or was lately")),
            TransactOutcome::DecidedOtherwise => {
                Err(format!("the opposite was decided for \"{xid}\" before"))
            }
            outcome => Err(format!("\"{xid}\" stays prepared: {outcome:?}")),
        },
    }
}

/// Has a link try its upstream now, or all links of a bridge with several central brokers.
fn retry(links: &[Arc<LinkStatus>], name: &str) -> Result<QueueResponse, String> {
    let name = BridgeQueues::parse(name).map_or(name, |bridge| bridge.link);
    let is_meant = |link: &&Arc<LinkStatus>| {
        let link = link.snapshot().name;
        link.strip_prefix(name).is_some_and(|broker| broker.is_empty() || broker.starts_with('/'))
    };
    let meant: Vec<_> = links.iter().filter(is_meant).collect();
    if meant.is_empty() {
        return Err(format!("there is no bridge \"{name}\""));
    }
    meant.into_iter().for_each(|link| link.ask_retry());
    Ok(QueueResponse::Done)
}

fn queues(broker: &Broker) -> Vec<QueueLine> {
    let mut lines: Vec<QueueLine> = broker
        .queues()
        .filter_map(|queue| {
            let (name, consumers) = match queue.name.strip_prefix(QUEUE_PREFIX) {
                Some(name) => (name, broker.consumers_of(queue.name)? as u64),
                None if queue.name.starts_with(LINK_PREFIX) => (queue.name, u64::from(queue.connected)),
                None => return None,
            };
            Some(QueueLine {
                name: name.to_owned(),
                messages: queue.messages,
                bytes: queue.bytes,
                under_way: u64::from(queue.inflight),
                consumers,
                enqueued: queue.counters.enqueued,
                taken: queue.counters.delivered,
                rejected: queue.counters.refused,
                expired: queue.counters.expired,
                moved: queue.counters.moved,
                purged: queue.counters.purged,
            })
        })
        .collect();
    lines.sort_by(|a, b| a.name.cmp(&b.name));
    lines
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

fn imported(message: &Imported, calendar: &Calendar, now: Now) -> Message {
    let user = message.properties.iter().map(|(name, value)| (name.as_str().into(), value.as_str().into()));
    let properties = Properties { user: user.collect(), ..Properties::default() };
    let head = MessageHead {
        qos: Qos::AtLeastOnce,
        published: message.published.map_or(now.wall, |date| calendar.instant(Wall(date))),
        properties: Some(Box::new(properties)),
        ..MessageHead::default()
    };
    Message::new(&message.topic, &message.payload, head)
}

fn peeked(message: &Message, calendar: &Calendar) -> Peeked {
    let properties = message.properties().map_or(&[][..], |properties| &properties.user);
    let text = std::str::from_utf8(message.payload()).ok();
    Peeked {
        topic: message.topic().to_owned(),
        published: calendar.date(message.published()).0,
        properties: properties.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        payload_bytes: message.payload().len() as u64,
        text: text.map(|text| text.chars().take(TEXT_CHARS_MAX).collect()),
        ..Peeked::default()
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
