//! The part of an operator's work that only the queues of bridges need.
//!
//! A bridge holds the first messages of its queue, whether its central broker is there or not. So a peek goes
//! past the bridge to the store, and disturbs nobody; and whoever empties or moves the queue has the bridge
//! give back what it holds first: its session is paused, which ends by itself when the work is done or nobody
//! continues with it.

use std::collections::BTreeSet;

use tidegate_model::api::table::{QueueKey, SessionKey};
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::link::priority::Priority;
use tidegate_model::message::Message;
use tidegate_model::time::{Mono, Now};

use super::OperateError;
use crate::Broker;
use crate::dispatch::Dispatcher;
use crate::dispatch::placement::bridge_of;

/// How long a session is paused after the last step of an operator's work, in milliseconds.
const PAUSE_MILLIS: u64 = 5_000;

/// The sessions of bridges on whose queues an operator works, and until when they are paused at most.
#[derive(Debug, Default)]
pub(crate) struct Pauses(BTreeSet<(Mono, SessionKey)>);

impl Pauses {
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.0.first().map(|(until, _)| *until)
    }
}

impl Broker {
    /// The queue that the message joins of the bridge whose queue is called `name`, if the bridge carries it.
    /// A rule's priority may have changed since the message left that queue.
    pub(super) fn link_target(&self, name: &str, message: &Message) -> Result<QueueKey, OperateError> {
        let link = Priority::split(name).map_or(name, |(link, _)| link);
        let bridge = bridge_of(link);
        // Since the message left, the bridge may have got more central brokers, or other ones.
        let sharing = self.links.sharding.sharded_sessions(bridge);
        let all = &self.dispatcher.sessions;
        let own = all.all_of_link(if all.of_link(link).is_some() { link } else { bridge });
        let own = own.filter(|key| all[*key].client_id.starts_with(LINK_PREFIX));
        let mut sessions = own.chain(sharing.iter().copied()).peekable();
        sessions.peek().ok_or(OperateError::NoSuchLink)?;
        let takes = |key: &SessionKey| {
            all[*key].subscribes_to(message.topic()) && self.dispatcher.may_deliver(*key, message)
        };
        let key = sessions.find(takes).ok_or(OperateError::NotCovered)?;
        Ok(self.dispatcher.sessions[key].queue)
    }

    /// Ends the sessions of a bridge that is not configured any more, with everything in their queues;
    /// returns how many messages that were. `None`: the name stands for no queue of a bridge.
    ///
    /// # Errors
    /// The bridge is configured.
    pub fn delete_link_queue(&mut self, name: &str, now: Now) -> Option<Result<u64, OperateError>> {
        let selection = self.select_queues(name).ok().filter(|selection| !selection.sessions.is_empty())?;
        if selection.only_unmatched
            || selection.sessions.iter().any(|key| self.dispatcher.sessions[*key].kind.is_bridge())
        {
            return Some(Err(OperateError::OfLink));
        }
        let messages = self.messages_in(name);
        selection.sessions.into_iter().for_each(|key| self.end_session(key, now));
        Some(messages)
    }
}

impl Pauses {
    /// Keeps a bridge from getting messages while an operator works on its queue. `true`: the pause is new,
    /// and the connection is to be closed, so that the bridge returns what it holds.
    pub(super) fn pause(&mut self, dispatcher: &mut Dispatcher, key: SessionKey, now: Now) -> bool {
        let until = now.mono.plus_millis(PAUSE_MILLIS);
        let before = dispatcher.sessions[key].paused_until.replace(until);
        if let Some(before) = before {
            self.0.remove(&(before, key));
        }
        self.0.insert((until, key));
        before.is_none()
    }

    /// The work is done.
    pub(super) fn resume(&mut self, dispatcher: &mut Dispatcher, key: SessionKey, now: Now) {
        let until = dispatcher.sessions.get_mut(key).and_then(|session| session.paused_until.take());
        if let Some(until) = until {
            self.0.remove(&(until, key));
            dispatcher.pump_session(key, now);
        }
    }

    /// Whoever worked on a queue has not gone on: its bridge does.
    pub(crate) fn resume_overdue(&mut self, dispatcher: &mut Dispatcher, now: Now) {
        while let Some(&(until, key)) = self.0.first().filter(|(until, _)| *until <= now.mono) {
            self.0.remove(&(until, key));
            self.resume(dispatcher, key, now);
        }
    }
}
