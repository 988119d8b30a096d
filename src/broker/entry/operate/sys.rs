//! Topics of the broker's own below `$SYS/`: who wants them, and how they are sent.
//!
//! Nothing of them is kept: whoever subscribes is sent the values of that moment with the RETAIN flag, and
//! from then on those of each interval. A driver computes them when [`Broker::sys_is_asked`] or, at an
//! interval, [`Broker::sys_is_wanted`] says so, and hands them to [`Broker::publish_sys`]. Bound:
//! [`ASKS_MAX`] subscriptions that wait for their first values.

use std::sync::Arc;

use tidegate_model::{ConnId, DeliveryOptions, Message, MessageHead, Now, Qos, SessionKey, topic};

use crate::Broker;
use crate::core::Dispatcher;
use crate::state::topics::{is_sys, without_share};

/// Subscriptions that wait for their first values; more get them with the next interval.
const ASKS_MAX: usize = 256;

/// A new subscription that waits for the current `$SYS/` values.
#[derive(Debug)]
struct SysRequest {
    session: SessionKey,
    conn: ConnId,
    filter: Box<str>,
    ids: Option<Arc<[u32]>>,
}

/// Who wants the broker's own topics.
#[derive(Debug, Default)]
pub(crate) struct SysTopics {
    on: bool,
    /// Subscriptions whose filters begin with `$SYS`.
    subscriptions: usize,
    asks: Vec<SysRequest>,
}

impl SysTopics {
    pub(crate) fn add_subscription(&mut self, filter: &str) {
        if is_sys_filter(filter) {
            self.subscriptions += 1;
        }
    }

    pub(crate) fn remove_subscription(&mut self, filter: &str) {
        if is_sys_filter(filter) {
            self.subscriptions -= 1;
        }
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn subscriptions(&self) -> usize {
        self.subscriptions
    }
}

impl Broker {
    /// Sends `values`, topics and their payloads: to the new subscriptions that wait, or, at an interval, to
    /// everybody. `false`: it has stopped at [many effects](Self::has_many_effects). Take them, and call it
    /// again with the rest of `values`.
    pub fn publish_sys<'a>(
        &mut self,
        values: impl Iterator<Item = (&'a str, &'a str)>,
        to_everybody: bool,
        now: Now,
    ) -> bool {
        self.operate.sys.publish_sys(&mut self.dispatcher, values, to_everybody, now)
    }

    /// Makes new subscriptions to `$SYS/` wait for values, which the driver must then supply.
    pub fn enable_sys(&mut self) {
        self.operate.sys.on = true;
    }

    /// Whether somebody has subscribed to topics below `$SYS/`.
    pub fn sys_is_wanted(&self) -> bool {
        self.operate.sys.subscriptions > 0
    }

    /// Whether a new subscription has got its SUBACK and waits for its first `$SYS/` values.
    #[inline]
    pub fn sys_is_asked(&self) -> bool {
        !self.operate.sys.asks.is_empty()
            && self.operate.sys.asks.iter().any(|ask| request_is_due(&self.dispatcher, ask))
    }
}

impl SysTopics {
    pub(crate) fn request_values(
        &mut self,
        dispatcher: &Dispatcher,
        key: SessionKey,
        filter: &str,
        ids: Option<Arc<[u32]>>,
    ) {
        let Some(conn) = dispatcher.sessions[key].conn() else { return };
        if !self.on || !is_sys_filter(filter) {
            return;
        }
        self.asks.retain(|ask| ask.session != key || *ask.filter != *filter);
        if self.asks.len() < ASKS_MAX {
            self.asks.push(SysRequest { session: key, conn, filter: filter.into(), ids });
        }
    }

    fn publish_sys<'a>(
        &mut self,
        dispatcher: &mut Dispatcher,
        values: impl Iterator<Item = (&'a str, &'a str)>,
        to_everybody: bool,
        now: Now,
    ) -> bool {
        let due: Vec<&SysRequest> = self.asks.iter().filter(|ask| request_is_due(dispatcher, ask)).collect();
        for (topic, payload) in values {
            // Skip a topic with forbidden characters: some topics contain a client ID, which may have any.
            if dispatcher.view().access.rejects_characters_of(topic) {
                continue;
            }
            let head = MessageHead { retain: true, published: now.wall, ..MessageHead::default() };
            let message = Message::new(topic, payload.as_bytes(), head);
            for ask in &due {
                send_requested_value(dispatcher, ask, &message);
            }
            if to_everybody {
                dispatcher.send_sys(&message, now);
            }
            if dispatcher.has_many_effects() {
                return false;
            }
        }
        self.asks.retain(|ask| !request_is_due(dispatcher, ask));
        true
    }
}

fn request_is_due(dispatcher: &Dispatcher, ask: &SysRequest) -> bool {
    let Some(session) = dispatcher.sessions.get(ask.session) else { return true };
    // Wait until the session has no pending ack, so that the values do not overtake its SUBACK.
    session.conn() != Some(ask.conn) || !session.has_waiting_acks()
}

fn send_requested_value(dispatcher: &mut Dispatcher, ask: &SysRequest, message: &Message) {
    let Some(session) = dispatcher.sessions.get(ask.session) else { return };
    let is_subscribed =
        session.conn() == Some(ask.conn) && session.subscriptions().contains_key(&*ask.filter);
    let is_wanted = topic::matches(&ask.filter, message.topic())
        && !dispatcher.view().router.excludes(ask.session, message.topic());
    if is_subscribed && is_wanted && session.may_receive(message) {
        let options =
            DeliveryOptions { qos: Qos::AtMostOnce, retain: true, subscription_ids: ask.ids.clone() };
        dispatcher.deliver_unqueued(ask.session, message, options);
    }
}

/// Whether the filter, shared or not, selects topics below `$SYS`.
pub(crate) fn is_sys_filter(text: &str) -> bool {
    let filter = without_share(text);
    filter == "$SYS" || is_sys(filter)
}

#[cfg(test)]
mod tests {
    use super::is_sys_filter;

    #[test]
    fn filters_of_the_brokers_own_topics_are_told_from_others() {
        for yes in ["$SYS", "$SYS/#", "$SYS/broker/+", "$share/g/$SYS/#"] {
            assert!(is_sys_filter(yes), "{yes}");
        }
        for no in ["#", "+/broker", "$SYSTEM/x", "a/$SYS/b", "$share/g/a", "$share/$SYS/a"] {
            assert!(!is_sys_filter(no), "{no}");
        }
    }
}
