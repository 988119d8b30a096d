//! All queues and all groups, with their indexes.

use std::ops::{Index, IndexMut};

use hashbrown::HashMap;
use tidegate_model::api::table::{GroupKey, QueueKey, Table};
use tidegate_model::memory::{Charge, Pool, heap_bytes};
use tidegate_model::storage::QueueId;

use super::Queue;
use super::group::Group;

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
        self.by_id.extend(queue.id().map(|id| (id, self.table.next_key())));
        self.table.insert(queue)
    }

    pub(crate) fn remove(&mut self, key: QueueKey) -> Queue {
        let queue = self.table.remove(key);
        if let Some(id) = queue.id() {
            self.forget_id(id);
        }
        queue
    }

    /// A volatile queue gets a copy in the store.
    pub(crate) fn set_id(&mut self, key: QueueKey, id: QueueId) {
        self.by_id.insert(id, key);
    }

    /// A queue has no copy in the store any more.
    pub(crate) fn forget_id(&mut self, id: QueueId) {
        self.by_id.remove(&id);
    }

    pub(crate) fn by_id(&self) -> &HashMap<QueueId, QueueKey> {
        &self.by_id
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (QueueKey, &mut Queue)> {
        self.table.iter_mut()
    }

    #[inline]
    pub(crate) fn get(&self, key: QueueKey) -> Option<&Queue> {
        self.table.get(key)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, key: QueueKey) -> Option<&mut Queue> {
        self.table.get_mut(key)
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

/// Shared subscriptions and named queues, by key and by name, and the in-memory queues of sessions.
#[derive(Debug)]
pub(crate) struct Groups {
    table: Table<GroupKey, Group>,
    by_name: HashMap<Box<str>, GroupKey>,
    named_count: u32,
    /// The memory of those that have a name.
    charge: Charge,
}

/// Memory of a shared subscription or a named queue without members and messages, in the broker and in the
/// store.
pub(crate) fn group_bytes(name: &str) -> usize {
    const GROUP_BYTES: usize = 2480;
    GROUP_BYTES + 3 * heap_bytes(name.len())
}

impl Groups {
    pub(crate) fn new(pool: &Pool) -> Self {
        Self { table: Table::default(), by_name: HashMap::new(), named_count: 0, charge: pool.charge() }
    }

    pub(crate) fn insert(&mut self, group: Group) -> GroupKey {
        self.charge.add(group_bytes(group.name()));
        self.named_count += u32::from(group.is_named());
        self.by_name.insert(group.name().into(), self.table.next_key());
        self.table.insert(group)
    }

    /// For a session's in-memory queue, which nobody may find by name.
    pub(crate) fn insert_unlisted(&mut self, group: Group) -> GroupKey {
        self.table.insert(group)
    }

    pub(crate) fn remove(&mut self, key: GroupKey) -> Group {
        let group = self.table.remove(key);
        self.named_count -= u32::from(group.is_named());
        if self.by_name.remove(group.name()).is_some() {
            self.charge.release(group_bytes(group.name()));
        }
        group
    }

    #[inline]
    pub(crate) fn by_name(&self) -> &HashMap<Box<str>, GroupKey> {
        &self.by_name
    }

    /// The number of named queues.
    pub(crate) fn named_count(&self) -> u32 {
        self.named_count
    }

    #[inline]
    pub(crate) fn get(&self, key: GroupKey) -> Option<&Group> {
        self.table.get(key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (GroupKey, &Group)> {
        self.table.iter()
    }

    /// The key that the next group will get.
    pub(crate) fn next_key(&self) -> GroupKey {
        self.table.next_key()
    }
}

impl Index<GroupKey> for Groups {
    type Output = Group;

    #[inline]
    fn index(&self, key: GroupKey) -> &Group {
        &self.table[key]
    }
}

impl IndexMut<GroupKey> for Groups {
    #[inline]
    fn index_mut(&mut self, key: GroupKey) -> &mut Group {
        &mut self.table[key]
    }
}
