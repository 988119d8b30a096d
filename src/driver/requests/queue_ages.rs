//! Reads the oldest message of each named queue after a start, so that an alert on its age goes on.

use std::rc::Rc;
use std::time::Duration;

use tidegate_broker::Broker;
use tidegate_model::QueueId;
use tidegate_model::status::QueueKind;

use crate::reactor::Reactor;

/// The time between two reads, which leaves an SD card to the consumers that reconnect meanwhile.
const READ_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) async fn read(reactor: Rc<Reactor>) {
    let queues = named_with_messages(reactor.hub.borrow().broker());
    for queue in queues {
        let now = reactor.now();
        reactor.hub.borrow_mut().broker_mut().read_age(queue);
        reactor.hub.borrow_mut().finish_turn(now);
        reactor.flush.wake();
        tokio::time::sleep(READ_INTERVAL).await;
    }
}

fn named_with_messages(broker: &Broker) -> Vec<QueueId> {
    let named = broker.queues().filter(|queue| queue.kind == QueueKind::Named && queue.messages > 0);
    named.filter_map(|queue| queue.id).collect()
}
