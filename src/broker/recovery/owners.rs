//! Gives each recovered queue to the session, shared subscription or named queue whose row names it.

use std::sync::Arc;

use hashbrown::HashMap;
use tidegate_model::storage::{RecoveredQueue, Space};
use tidegate_model::{DeliveryId, Now, QueueId, QueueKey, Seq, SessionKey, SharedSort, Wall, topic};

use super::{RestoreError, stored_filter};
use crate::dates::plan_session_end;
use crate::dispatch::Dispatcher;
use crate::dispatch::named::limits_of_queue;
use crate::journal::Moment;
use crate::queue::group::Group;
use crate::queue::{Owner, Queue, QueueRef};
use crate::session::inflight::{Awaits, Slot};
use crate::session::rows::{BadRow, SessionRow, decode_group, decode_named};
use crate::session::{Session, owner_rows};

/// The recovered queues while the rows are restored.
pub(super) struct QueueOwners {
    /// Those that no row has named yet.
    queues: HashMap<QueueId, RecoveredQueue>,
    /// The other rows of a session name it by its queue.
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
        let queue = self.queue(dispatcher, row.queue, Owner::Session(key), client_id)?;
        let tail = dispatcher.queues[queue].tail();
        let client_id: Arc<str> = client_id.into();
        let mut session = Session::new(client_id, queue, Some(row.queue), &dispatcher.pools);
        session.expiry = row.expiry;
        // If the client was connected when the last run ended, any of its messages may have been sent. The
        // sequence numbers of messages that were never written are used again.
        session.sent_below = if row.connected { tail } else { row.sent_below.min(tail) };
        session.repeated_below = session.sent_below;
        // An idle gateway stores no time, so the end of such a connection is unknown. The expiry interval
        // starts now, so that it does not end early.
        session.disconnected = if row.connected { self.now.wall } else { row.disconnected };
        dispatcher.sessions.insert(session);
        plan_session_end(dispatcher, key, self.now);
        self.sessions.insert(row.queue, key);
        dispatcher.sessions[key].restore_identity(row.owner, row.listener);
        if row.connected {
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
        let filter = stored_filter(Space::Group, name)?;
        let key = dispatcher.groups.next_key();
        let queue = self.queue(dispatcher, id, Owner::Group(key), name)?;
        dispatcher.groups.insert(Group::new(name, &filter.filter, queue), &mut dispatcher.router);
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
        let queue = self.queue(dispatcher, id, Owner::Group(key), topic)?;
        let group = dispatcher.named_group(topic, queue, mark);
        dispatcher.groups.insert(group, &mut dispatcher.router);
        Ok(())
    }

    fn queue(
        &mut self,
        dispatcher: &mut Dispatcher,
        id: QueueId,
        owner: Owner,
        name: &str,
    ) -> Result<QueueKey, RestoreError> {
        let found = self.queues.remove(&id).ok_or(RestoreError::MissingQueue(id.0))?;
        let serial = dispatcher.queues.new_serial();
        dispatcher.stats.restored += found.messages;
        let queue = Queue::recovered(owner, serial, &found, limits_of_queue(&dispatcher.limits, name));
        Ok(dispatcher.add_queue(name, queue))
    }
}

/// Takes a row which says that a session's owner has logged in by password; ignores other rows.
pub(super) fn restore_method(dispatcher: &mut Dispatcher, key: &[u8], value: &[u8]) {
    let Some((client_id, user)) = owner_rows::read_password(key, value) else { return };
    let session = dispatcher.sessions.of_client(client_id);
    if !session.is_some_and(|session| dispatcher.sessions[session].restore_method(&user)) {
        // An older program has ended the session, or has given it to another user.
        dispatcher.journal.delete_leftover(Space::Broker, key.into());
    }
}

/// Restores a QoS 2 delivery to the session `key`.
pub(crate) fn restore_outbound(
    dispatcher: &mut Dispatcher,
    key: SessionKey,
    row: &[u8],
    (id, stage, seq): (DeliveryId, Awaits, Seq),
) {
    let session = &mut dispatcher.sessions[key];
    let queue = &dispatcher.queues[session.queue];
    let waits = queue.spilled_from() <= seq && seq < queue.tail();
    let queue = QueueRef { key: session.queue, serial: queue.serial() };
    let slot = Slot {
        id,
        stage,
        has_row: true,
        size: 0,
        published: Wall(0),
        seq,
        queue,
        stored_at: Moment::PAST,
        held: None,
    };
    if stage == Awaits::Resend && !waits || !session.inflight.restore(slot) {
        dispatcher.journal.delete_leftover(Space::OutboundQos2, row.into());
    } else if stage == Awaits::Resend {
        session.resend.insert(seq, id);
    }
}
