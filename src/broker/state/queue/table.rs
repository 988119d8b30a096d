//! All queues, with their index.

use std::ops::{Index, IndexMut};

use hashbrown::HashMap;
use tidegate_model::api::table::Table;
use tidegate_model::{GroupKey, QueueId, QueueKey};

use super::{Queue, QueueRef};

/// The queues, by key and by their identifier in the store. Identifiers and serial numbers are never reused.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    table: Table<QueueKey, Queue>,
    by_id: HashMap<QueueId, QueueKey>,
    last_id: u32,
    last_serial: u32,
}

impl Queues {
    /// `next` is the first identifier that the store has never seen.
    pub(crate) fn resume_ids(&mut self, next: QueueId) {
        self.last_id = next.0.saturating_sub(1);
    }

    pub(crate) fn new_id(&mut self) -> QueueId {
        self.last_id = self.last_id.checked_add(1).expect("a queue each second lasts 136 years");
        QueueId(self.last_id)
    }

    pub(crate) fn new_serial(&mut self) -> u32 {
        self.last_serial += 1;
        self.last_serial
    }

    pub(crate) fn insert(&mut self, queue: Queue) -> QueueKey {
        if let Some(id) = queue.id() {
            self.by_id.insert(id, self.table.next_key());
        }
        self.table.insert(queue)
    }

    pub(crate) fn remove(&mut self, key: QueueKey) -> Queue {
        let queue = self.table.remove(key);
        if let Some(id) = queue.id() {
            self.forget_id(id);
        }
        queue
    }

    /// Indexes a formerly volatile queue by its new ID.
    pub(crate) fn set_id(&mut self, key: QueueKey, id: QueueId) {
        self.by_id.insert(id, key);
    }

    /// Removes a queue that is no longer stored from the index.
    pub(crate) fn forget_id(&mut self, id: QueueId) {
        self.by_id.remove(&id);
    }

    pub(crate) fn by_id(&self) -> &HashMap<QueueId, QueueKey> {
        &self.by_id
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (QueueKey, &mut Queue)> {
        self.table.iter_mut()
    }

    #[inline]
    pub(crate) fn get(&self, key: QueueKey) -> Option<&Queue> {
        self.table.get(key)
    }

    /// The queue, unless it was removed meanwhile.
    #[inline]
    pub(crate) fn current(&self, queue: QueueRef) -> Option<&Queue> {
        self.table.get(queue.key).filter(|found| found.serial() == queue.serial)
    }

    /// A reference that distinguishes the queue at `key` from later queues with the same key.
    #[inline]
    pub(crate) fn reference(&self, key: QueueKey) -> QueueRef {
        QueueRef { key, serial: self.table[key].serial() }
    }

    /// The queue, unless it was removed meanwhile.
    #[inline]
    pub(crate) fn current_mut(&mut self, queue: QueueRef) -> Option<&mut Queue> {
        self.table.get_mut(queue.key).filter(|found| found.serial() == queue.serial)
    }

    /// The group that owns the queue, unless that was removed meanwhile.
    #[inline]
    pub(crate) fn group_of(&self, queue: QueueRef) -> Option<GroupKey> {
        self.current(queue)?.owner().group()
    }

    /// The group that owns the queue with this identifier in the store.
    pub(crate) fn group_of_id(&self, id: QueueId) -> Option<GroupKey> {
        self.table[*self.by_id.get(&id)?].owner().group()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (QueueKey, &Queue)> {
        self.table.iter()
    }
}

impl Index<QueueKey> for Queues {
    type Output = Queue;

    #[inline]
    fn index(&self, key: QueueKey) -> &Queue {
        &self.table[key]
    }
}

impl IndexMut<QueueKey> for Queues {
    #[inline]
    fn index_mut(&mut self, key: QueueKey) -> &mut Queue {
        &mut self.table[key]
    }
}
