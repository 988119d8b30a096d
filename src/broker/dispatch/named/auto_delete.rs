//! Named queues that end with their last consumer: STOMP's `auto-delete`.
//!
//! Only the SUBSCRIBE that makes a queue decides this, so nobody deletes another client's backlog by a
//! header. A row of [`Space::Broker`] marks such a queue, and the next start deletes what a crash has left.
//! Older releases ignore the row and keep the queue.

use std::collections::BTreeSet;

use tidegate_model::api::table::GroupKey;
use tidegate_model::limits::DEAD_LETTERS;
use tidegate_model::storage::{QueueId, Space};
use tidegate_model::topic::QUEUE_PREFIX;

use crate::dispatch::Dispatcher;
use crate::queue::Owner;
use crate::queue::group::Group;

/// Begins the keys of these rows.
const KEY: &[u8] = b"auto-delete/";

/// Queues whose last consumer has gone. One stays here while a session or a prepared transaction holds a
/// message of it.
#[derive(Debug, Default)]
pub(crate) struct Unused(BTreeSet<GroupKey>);

fn key_of(queue: QueueId) -> Box<[u8]> {
    [KEY, &queue.0.to_be_bytes()].concat().into()
}

fn is_auto_delete(group: &Group) -> bool {
    group.as_named().is_some_and(|named| named.auto_delete)
}

impl Dispatcher {
    /// Marks a queue that was just made, unless the configuration names it.
    pub(super) fn mark_auto_delete(&mut self, key: GroupKey) {
        if self.is_configured(key) {
            return;
        }
        let group = &mut self.groups[key];
        if let (Some(id), Some(named)) = (self.queues[group.queue()].id(), group.as_named_mut()) {
            named.auto_delete = true;
            self.journal.put(Space::Broker, key_of(id), Box::default());
        }
    }

    /// The queue is defined, or takes dead letters.
    fn is_configured(&self, key: GroupKey) -> bool {
        let name = self.groups[key].name().strip_prefix(QUEUE_PREFIX);
        let mut defs = self.limits.queue_defs.iter();
        name == Some(DEAD_LETTERS)
            || defs.any(|def| Some(&*def.name) == name || def.dead_letter.as_deref() == name)
    }

    /// The queue is being deleted.
    pub(super) fn forget_auto_delete(&mut self, group: &Group) {
        if let Some(id) = self.queues[group.queue()].id().filter(|_| is_auto_delete(group)) {
            self.journal.delete(Space::Broker, key_of(id));
        }
    }

    /// Takes up a row, if it is one of these.
    pub(crate) fn restore_auto_delete(&mut self, row: &[u8]) {
        let Some(id) = row.strip_prefix(KEY).and_then(|id| id.try_into().ok()) else { return };
        let queue = self.queues.by_id().get(&QueueId(u32::from_be_bytes(id)));
        if let Some(Owner::Group(key)) = queue.map(|queue| self.queues[*queue].owner())
            && !self.is_configured(key)
            && let Some(named) = self.groups[key].as_named_mut()
        {
            named.auto_delete = true;
            self.unused.0.insert(key);
        } else {
            self.journal.delete_leftover(Space::Broker, row.into());
        }
    }

    /// A member has left the group.
    pub(super) fn note_unused(&mut self, key: GroupKey) {
        if is_auto_delete(&self.groups[key]) && self.groups[key].members().is_empty() {
            self.unused.0.insert(key);
        }
    }

    /// Deletes the queues whose last consumer has gone and of which nothing is in flight.
    pub(crate) fn delete_unused_queues(&mut self) {
        for key in std::mem::take(&mut self.unused.0) {
            let is_unused = |group: &&Group| is_auto_delete(group) && group.members().is_empty();
            let Some(group) = self.groups.get(key).filter(is_unused) else { continue };
            if self.queues[group.queue()].unsettled() > 0 {
                self.unused.0.insert(key);
            } else {
                self.delete_group(key);
                self.journal.split_point();
            }
        }
    }
}
