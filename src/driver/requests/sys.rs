//! Publishes the status below `$SYS/`: periodically while there are subscribers, and at once for a new
//! subscription.

use std::rc::Rc;
use std::time::Duration;

use tidegate_admin::report::sys_topics::SysTopics;
use tokio::time::{Instant, MissedTickBehavior};

use super::status::StatusReporter;
use crate::reactor::Reactor;

/// Publishes to all subscribers at most every `interval`.
pub async fn run(reactor: Rc<Reactor>, reporter: Rc<StatusReporter>, interval: Duration) {
    reactor.hub.borrow_mut().broker_mut().enable_sys();
    let mut topics = SysTopics::default();
    // Delay the first tick by one interval, since new `$SYS` subscriptions get their values at once anyway.
    let mut ticks = tokio::time::interval_at(Instant::now() + interval, interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let to_everybody = tokio::select! {
            _ = ticks.tick() => true,
            () = reactor.sys_asked.notified() => false,
        };
        publish(&reactor, &reporter, &mut topics, to_everybody);
    }
}

fn publish(reactor: &Reactor, reporter: &StatusReporter, topics: &mut SysTopics, to_everybody: bool) {
    let now = reactor.now();
    let mut hub = reactor.hub.borrow_mut();
    let broker = hub.broker();
    let is_due = (to_everybody && broker.sys_is_wanted()) || broker.sys_is_asked();
    if !is_due {
        return;
    }
    let status = reactor
        .with_store(|store| reporter.status(&hub, Some(store.counters()), now))
        .unwrap_or_else(|| reporter.status(&hub, None, now));
    let values = topics.make(&status);
    hub.publish_sys(values.iter().map(|(topic, value)| (&**topic, &**value)), to_everybody, now);
    drop(hub);
    reactor.flush.wake();
}
