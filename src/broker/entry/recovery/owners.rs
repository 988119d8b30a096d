//! Gives each recovered queue to the session, shared subscription or named queue whose row names it.

use hashbrown::HashMap;
use tidegate_model::storage::{RecoveredQueue, RowSpace};
use tidegate_model::{Now, QueueId, QueueKey, SessionKey, SharedSort, topic};

use super::{RestoreError, stored_filter};
use crate::core::Dispatcher;
use crate::state::queue::group::Group;
use crate::state::queue::{Queue, QueueOwner};
use crate::state::session::rows::{BadRow, SessionRow, decode_group, decode_named};

/// The recovered queues while the rows are restored.
pub(super) struct QueueOwners {
    /// The queues that no row has claimed yet.
    queues: HashMap<QueueId, RecoveredQueue>,
    /// The restored sessions by queue ID, which is how their other rows refer to them.
    sessions: HashMap<QueueId, SessionKey>,
    now: Now,
}

impl QueueOwners {
    pub(super) fn new(queues: Vec<RecoveredQueue>, now: Now) -> Self {
        let queues = queues.into_iter().map(|queue| (queue.queue, queue)).collect();
        Self { queues, sessions: HashMap::new(), now }
    }

    /// Takes a queue for an owner that restores it itself.
    pub(super) fn take(&mut self, id: QueueId) -> Option<RecoveredQueue> {
        self.queues.remove(&id)
    }

    pub(super) fn session_of(&self, id: QueueId) -> Option<SessionKey> {
        self.sessions.get(&id).copied()
    }

    /// The queues that no row has named, in order.
    pub(super) fn into_orphans(self) -> Vec<RecoveredQueue> {
        let mut orphans: Vec<RecoveredQueue> = self.queues.into_values().collect();
        orphans.shared_sort_by_key(|orphan| orphan.queue);
        orphans
    }

    pub(super) fn session(
        &mut self,
        dispatcher: &mut Dispatcher,
        client_id: &str,
        value: &[u8],
    ) -> Result<(), RestoreError> {
        let row = SessionRow::decode(value)?;
        let key = dispatcher.sessions.next_key();
        let queue = self.queue(dispatcher, row.queue, QueueOwner::Session(key), client_id)?;
        let was_connected = row.connected;
        self.sessions.insert(row.queue, key);
        dispatcher.restore_session(client_id, row, queue, self.now);
        if was_connected {
            dispatcher.sessions[key].store_row(&mut dispatcher.journal);
            dispatcher.journal.split_point();
        }
        Ok(())
    }

    pub(super) fn group(
        &mut self,
        dispatcher: &mut Dispatcher,
        name: &str,
        value: &[u8],
    ) -> Result<(), RestoreError> {
        let id = decode_group(value)?;
        let filter = stored_filter(RowSpace::Group, name)?;
        let key = dispatcher.groups.next_key();
        let queue = self.queue(dispatcher, id, QueueOwner::Group(key), name)?;
        dispatcher.restore_group(Group::new(name, &filter.filter, queue));
        Ok(())
    }

    pub(super) fn named_queue(
        &mut self,
        dispatcher: &mut Dispatcher,
        topic: &str,
        value: &[u8],
    ) -> Result<(), RestoreError> {
        let (id, mark) = decode_named(value)?;
        if !topic::is_queue(topic) {
            return Err(BadRow("named queue's topic").into());
        }
        let key = dispatcher.groups.next_key();
        let queue = self.queue(dispatcher, id, QueueOwner::Group(key), topic)?;
        let group = dispatcher.named_group(topic, queue, mark);
        dispatcher.restore_group(group);
        Ok(())
    }

    fn queue(
        &mut self,
        dispatcher: &mut Dispatcher,
        id: QueueId,
        owner: QueueOwner,
        name: &str,
    ) -> Result<QueueKey, RestoreError> {
        let found = self.queues.remove(&id).ok_or(RestoreError::MissingQueue(id.0))?;
        let serial = dispatcher.queues.new_serial();
        dispatcher.stats.restored += found.messages;
        let mut queue = Queue::recovered(owner, serial, &found, dispatcher.limits_of(owner, name));
        queue.wait_at_least_since(self.now.wall);
        Ok(dispatcher.add_queue(name, queue))
    }
}
