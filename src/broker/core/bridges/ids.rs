//! Gives an ID to each message that goes to a bridge which sends IDs. Other messages pay nothing for it.
//!
//! The ID is a part of the message and is stored with it, so every queue, dead letter and retained copy has
//! the same one. Numbers need no write of their own: after a restart they belong to another run.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidegate_model::Message;
use tidegate_model::message::MessageId;

use crate::state::queue::group::Group;
use crate::state::queue::group::table::Groups;
use crate::state::router::{Route, Sink};
use crate::state::session::Session;
use crate::state::session::table::Sessions;

/// Generates the message IDs of this run of the gateway.
#[derive(Debug)]
pub(crate) struct MessageIdGenerator {
    last: MessageId,
    /// How many retained values were given a new ID in order to be resent in a pack.
    resent: u64,
    /// The client IDs of the sessions of the bridges that send message IDs.
    wanted_by: BTreeSet<Arc<str>>,
}

impl MessageIdGenerator {
    pub(crate) fn new(run: u64) -> Self {
        Self { last: MessageId { run, number: 0 }, resent: 0, wanted_by: BTreeSet::new() }
    }

    /// Sets the random part of the IDs from now on.
    pub(crate) fn set_run(&mut self, run: u64) {
        self.last.run = run;
    }

    /// Sets the client IDs of the bridge sessions whose messages get an ID from now on.
    pub(crate) fn enable_for(&mut self, sessions: impl IntoIterator<Item = Arc<str>>) {
        self.wanted_by = sessions.into_iter().collect();
    }

    #[inline]
    pub(crate) fn are_wanted(&self) -> bool {
        !self.wanted_by.is_empty()
    }

    /// Copies a retained value with a new message ID, for resending in a pack. With the old ID, the unpacker
    /// would drop the copy as a duplicate. With none, a repeated copy could overwrite a newer value.
    pub(crate) fn resent_copy(&mut self, value: &Message) -> Message {
        self.resent += 1;
        value.with_id(MessageId { run: self.last.run, number: MessageId::RESENT_ABOVE + self.resent })
    }

    /// A copy of the message with a new ID, if it has none and a route leads to a bridge that sends IDs.
    #[inline(never)]
    pub(crate) fn for_routes(
        &mut self,
        message: &Message,
        routes: &[Route],
        sessions: &Sessions,
        groups: &Groups,
    ) -> Option<Message> {
        routes.iter().find_map(|route| match route.sink {
            Sink::Session(key) => self.for_session(message, &sessions[key]),
            Sink::Group(key) => self.for_group(message, &groups[key], sessions),
        })
    }

    /// A copy of the message with a new ID, if it has none and a bridge that sends IDs forwards `group`.
    pub(crate) fn for_group(
        &mut self,
        message: &Message,
        group: &Group,
        sessions: &Sessions,
    ) -> Option<Message> {
        group.bridges(sessions).find_map(|key| self.for_session(message, &sessions[key]))
    }

    /// A copy of the message with a new ID, if it has none and `session` belongs to a bridge that sends IDs.
    pub(crate) fn for_session(&mut self, message: &Message, session: &Session) -> Option<Message> {
        let needs_id = session.kind().is_bridge()
            && message.id().is_none()
            && self.wanted_by.contains(session.client_id());
        if !needs_id {
            return None;
        }
        self.last.number += 1;
        Some(message.with_id(self.last))
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::{BrokerConfig, MessageHead};

    use super::*;
    use crate::state::pools::Pools;
    use crate::state::queue::table::Queues;
    use crate::state::queue::{Queue, QueueOwner};

    #[test]
    fn a_message_gets_one_id_and_only_for_a_bridge_that_wants_it() {
        let limits = BrokerConfig::default();
        let queue = Queue::new(QueueOwner::Session(Sessions::default().next_key()), 1, None, limits.queue);
        let mut session =
            Session::new("$bridge/dc".into(), Queues::default().insert(queue), None, &Pools::new(&limits));
        session.assign_to_bridge(None);
        let mut ids = MessageIdGenerator::new(7);
        let message = Message::new("t", b"", MessageHead::default());
        assert!(ids.for_session(&message, &session).is_none());

        ids.enable_for([session.client_id().clone()]);
        let with_id = ids.for_session(&message, &session).unwrap();
        assert_eq!(with_id.id(), Some(MessageId { run: 7, number: 1 }));
        assert!(ids.for_session(&with_id, &session).is_none());
        assert!(ids.resent_copy(&with_id).id().unwrap().is_resent());
    }
}
