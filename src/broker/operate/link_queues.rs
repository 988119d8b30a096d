//! The part of an operator's work that only the queues of links need.
//!
//! A link holds the first messages of its queue, whether its upstream is there or not. So a look goes past
//! the link to the store, and disturbs nobody; and whoever empties or moves the queue has the link give back
//! what it holds first: its session rests, which ends by itself when the work is done or nobody goes on with
//! it.

use tidegate_model::api::CloseReason;
use tidegate_model::api::table::{QueueKey, SessionKey};
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::link::priority::Priority;
use tidegate_model::message::Message;
use tidegate_model::storage::Seq;
use tidegate_model::time::Now;
use tidegate_model::topic;

use super::OperateError;
use crate::Broker;
use crate::links::sharding::bridge_of;
use crate::queue::Owner;

/// How long a session rests after the last step of an operator's work, in milliseconds.
const REST_MILLIS: u64 = 5_000;

impl Broker {
    /// The session of the link whose queue is called `name`.
    pub(crate) fn link_session(&self, name: &str) -> Option<SessionKey> {
        if name.starts_with(LINK_PREFIX) { self.clients.get(name).copied() } else { None }
    }

    /// Has a link give back what it holds of its queue, and keeps it from getting more while an operator
    /// works on it.
    pub(crate) fn rest(&mut self, key: SessionKey, now: Now) {
        let until = now.mono.plus_millis(REST_MILLIS);
        let before = self.sessions[key].rests_until.replace(until);
        self.rests.insert((until, key));
        match before {
            Some(before) if before == until => {}
            Some(before) => {
                self.rests.remove(&(before, key));
            }
            None => {
                self.close(key, CloseReason::Administrative, now);
            }
        }
    }

    /// The work is done.
    pub(crate) fn end_rest(&mut self, key: SessionKey, now: Now) {
        let until = self.sessions.get_mut(key).and_then(|session| session.rests_until.take());
        if let Some(until) = until {
            self.rests.remove(&(until, key));
            self.pump_session(key, now);
        }
    }

    /// Whoever worked on a queue has not gone on: its link does.
    pub(crate) fn end_forgotten_rests(&mut self, now: Now) {
        while let Some(&(until, key)) = self.rests.first().filter(|(until, _)| *until <= now.mono) {
            self.rests.remove(&(until, key));
            self.end_rest(key, now);
        }
    }

    /// A message has left its queue without its consumer: nothing of it is to be repeated.
    pub(crate) fn forget_delivery(&mut self, queue: QueueKey, seq: Seq) {
        if let Owner::Session(key) = self.queues[queue].owner() {
            let session = &mut self.sessions[key];
            if let Some(id) = session.resend.remove(&seq) {
                session.inflight.remove(id);
            }
        }
        self.forget_returns(queue, seq);
    }

    /// The queue that the message joins of the link whose queue is called `name`, if the link carries it. A
    /// rule's priority may have changed since the message left that queue.
    pub(crate) fn link_target(&self, name: &str, message: &Message) -> Result<QueueKey, OperateError> {
        let link = Priority::split(name).map_or(name, |(link, _)| link);
        let bridge = bridge_of(link);
        // Since the message left, the bridge may have got more central brokers, or other ones.
        let sharing = self.sharded_sessions(bridge);
        let of_link = |link: &str| Priority::ALL.map(|priority| self.link_session(&priority.queue_of(link)));
        let own = if self.link_session(link).is_some() { of_link(link) } else { of_link(bridge) };
        let mut sessions = own.into_iter().flatten().chain(sharing.iter().copied()).peekable();
        sessions.peek().ok_or(OperateError::NoSuchLink)?;
        let takes = |key: &SessionKey| {
            let mut filters = self.sessions[*key].subscriptions.keys();
            filters.any(|filter| topic::matches(filter, message.topic())) && self.may_deliver(*key, message)
        };
        let key = sessions.find(takes).ok_or(OperateError::NotCovered)?;
        Ok(self.sessions[key].queue)
    }

    /// Ends the sessions of a bridge that is not configured any more, with everything in their queues;
    /// returns how many messages that were. `None`: the name stands for no queue of a bridge.
    ///
    /// # Errors
    /// The bridge is configured.
    pub fn delete_link_queue(&mut self, name: &str, now: Now) -> Option<Result<u64, OperateError>> {
        let selection = self.select_queues(name).ok().filter(|selection| !selection.sessions.is_empty())?;
        if selection.only_unmatched || selection.sessions.iter().any(|key| self.sessions[*key].internal) {
            return Some(Err(OperateError::OfLink));
        }
        let messages = self.messages_in(name);
        selection.sessions.into_iter().for_each(|key| self.end_session(key, now));
        Some(messages)
    }
}
