//! Gives an id to each message that goes to a bridge which sends ids. Other messages pay nothing for it.
//!
//! The id is a part of the message and is stored with it, so every queue, dead letter and retained copy has
//! the same one. Numbers need no write of their own: after a restart they belong to another run.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidegate_model::api::table::{QueueKey, SessionKey};
use tidegate_model::message::{Message, MessageId};

use super::Dispatcher;
use crate::Broker;
use crate::queue::Owner;
use crate::router::{Route, Sink};

/// The ids of this run.
#[derive(Debug)]
pub(crate) struct Ids {
    last: MessageId,
    /// Copies of retained values that were made for packs.
    resent: u64,
    /// Client identifiers of the sessions of those bridges.
    wanted_by: BTreeSet<Arc<str>>,
}

impl Ids {
    pub(crate) fn new(run: u64) -> Self {
        Self { last: MessageId { run, number: 0 }, resent: 0, wanted_by: BTreeSet::new() }
    }

    #[inline]
    pub(crate) fn are_wanted(&self) -> bool {
        !self.wanted_by.is_empty()
    }

    /// A copy of a retained value for a pack. An unpacker would drop it as a duplicate if it kept the value's
    /// id. Without any id, its own duplicate could replace a newer value.
    pub(super) fn resent_copy(&mut self, value: &Message) -> Message {
        self.resent += 1;
        value.with_id(MessageId { run: self.last.run, number: MessageId::RESENT_ABOVE + self.resent })
    }

    fn identify(&mut self, message: &Message) -> Option<Message> {
        message.id().is_none().then(|| {
            self.last.number += 1;
            message.with_id(self.last)
        })
    }
}

impl Broker {
    /// Sets the random part of this run's ids, before anything is published.
    pub fn set_id_run(&mut self, run: u64) {
        self.dispatcher.ids.last.run = run;
    }

    /// From now on messages for the bridge sessions with these client identifiers get an id.
    pub fn give_ids_for(&mut self, sessions: impl IntoIterator<Item = Arc<str>>) {
        self.dispatcher.ids.wanted_by = sessions.into_iter().collect();
    }
}

impl Dispatcher {
    /// The message with an id, if it lacks one and needs it on one of its routes.
    #[inline(never)]
    pub(super) fn with_id_for_routes(&mut self, message: &Message, routes: &[Route]) -> Option<Message> {
        let wants = |route: &Route| matches!(route.sink, Sink::Session(key) if self.wants_ids(key));
        routes.iter().any(wants).then(|| self.ids.identify(message))?
    }

    /// The message with an id, if it lacks one and needs it in this queue.
    pub(super) fn with_id_for_queue(&mut self, message: &Message, queue: QueueKey) -> Option<Message> {
        let Owner::Session(key) = self.queues[queue].owner() else { return None };
        self.wants_ids(key).then(|| self.ids.identify(message))?
    }

    fn wants_ids(&self, key: SessionKey) -> bool {
        let session = &self.sessions[key];
        session.internal && self.ids.wanted_by.contains(&session.client_id)
    }
}
