//! Which headers selectors ask named queues for. The store makes filters for these, so that a page holds
//! little else than what is wanted.

use tidegate_model::api::table::GroupKey;
use tidegate_model::message::probe::Probe;
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::storage::{QueueId, Space};

use crate::dispatch::Dispatcher;
use crate::queue::Owner;

impl Dispatcher {
    /// A named queue is made: from its first message on the store notes what selectors may ask it for.
    pub(crate) fn begin_indexing(&mut self, queue: QueueId) {
        self.journal.put(Space::Broker, IndexedHeaders::key(queue), IndexedHeaders::default().encode());
    }

    /// Somebody looks for messages of a named queue: from now on its segments say where such messages may be.
    pub(crate) fn index_headers(&mut self, key: GroupKey, probe: &Probe) {
        let group = &mut self.groups[key];
        let queue = group.queue();
        if let Some(named) = group.as_named_mut()
            && named.asked.note(probe.names())
            && let Some(id) = self.queues[queue].id()
        {
            self.journal.put(Space::Broker, IndexedHeaders::key(id), named.asked.encode());
        }
    }

    /// Restores what the store knows of a queue's selectors.
    pub(crate) fn restore_indexed_headers(&mut self, queue: QueueId, value: &[u8]) {
        let owner = self.queues.by_id().get(&queue).map(|key| self.queues[*key].owner());
        let named = match owner {
            Some(Owner::Group(group)) => self.groups[group].as_named_mut(),
            _ => None,
        };
        match named {
            Some(named) => named.asked = IndexedHeaders::decode(value),
            // An older program has ended the queue.
            None => self.journal.delete(Space::Broker, IndexedHeaders::key(queue)),
        }
    }
}
