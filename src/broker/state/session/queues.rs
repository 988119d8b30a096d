//! Finds the queues of a session: its own, and the one for what it has in memory alone.

use tidegate_model::SessionKey;

use crate::state::queue::Queue;
use crate::state::queue::group::table::Groups;
use crate::state::queue::table::Queues;
use crate::state::session::Session;
use crate::state::session::table::Sessions;

/// A read-only view of the sessions with their queues.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionQueues<'a> {
    pub(crate) sessions: &'a Sessions,
    pub(crate) groups: &'a Groups,
    pub(crate) queues: &'a Queues,
}

impl<'a> SessionQueues<'a> {
    pub(crate) fn session(self, key: SessionKey) -> &'a Session {
        &self.sessions[key]
    }

    pub(crate) fn own(self, key: SessionKey) -> &'a Queue {
        &self.queues[self.sessions[key].queue()]
    }

    pub(crate) fn in_memory(self, key: SessionKey) -> Option<&'a Queue> {
        self.sessions[key].memory_group().map(|group| &self.queues[self.groups[group].queue()])
    }

    pub(crate) fn of(self, key: SessionKey) -> impl Iterator<Item = &'a Queue> {
        std::iter::once(self.own(key)).chain(self.in_memory(key))
    }

    /// Whether a queue of the session has a message that waits or is in flight.
    pub(crate) fn has_backlog(self, key: SessionKey) -> bool {
        self.of(key).any(|queue| queue.messages() > 0)
    }
}
