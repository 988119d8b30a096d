//! A store in memory: small, strict and faithful to the contract. It keeps two states, one with everything
//! that was submitted (pages are served from it) and one with what is durable (a restart finds it).
#![allow(missing_docs, reason = "for tests")]

use std::collections::{BTreeMap, VecDeque};

use super::{
    Batch, BatchId, CommitReceipt, FROM_BACKUP_KEY, Op, Page, PageEntry, PageRequest, QueueId,
    RecoveredQueue, RecoveredState, RowSpace, Seq,
};
use crate::message::{DeliveryOptions, Message};
use crate::time::Wall;

#[derive(Clone, Default)]
pub struct StoredQueue {
    pub tail: Seq,
    pub entries: BTreeMap<Seq, (Message, DeliveryOptions)>,
    /// Whether the queue ends with the process.
    scratch: bool,
}

type RowKey = (RowSpace, Box<[u8]>);

#[derive(Clone, Default)]
pub struct StoreContents {
    pub queues: BTreeMap<QueueId, StoredQueue>,
    pub rows: BTreeMap<RowKey, Box<[u8]>>,
    next_queue: u32,
    newest: Wall,
}

impl StoreContents {
    fn apply(&mut self, op: &Op) {
        match op {
            Op::Enqueue { message, targets } => {
                assert!(!targets.is_empty(), "an enqueue has a target");
                for target in targets {
                    let queue = self.queues.get_mut(&target.queue).expect("the queue exists");
                    // Allow gaps in the sequence numbers: a message that is settled during its ack delay is never
                    // stored.
                    assert!(target.seq >= queue.tail, "sequence numbers ascend");
                    queue.tail = target.seq + 1;
                    queue.entries.insert(target.seq, (message.clone(), target.options.clone()));
                }
            }
            Op::Settle { queue, first, count, bytes } | Op::SettleUnread { queue, first, count, bytes } => {
                let queue = self.queues.get_mut(queue).expect("the queue exists");
                let mut sum = 0;
                for seq in *first..first + count {
                    let (message, _) = queue.entries.remove(&seq).expect("a message is settled once");
                    sum += u64::from(message.size());
                }
                assert_eq!(sum, *bytes, "settled bytes are those that were enqueued");
            }
            Op::CreateQueue { queue } | Op::CreateScratch { queue } => {
                assert!(queue.0 >= self.next_queue.max(1), "queue numbers are never reused");
                self.next_queue = queue.0 + 1;
                let scratch = matches!(op, Op::CreateScratch { .. });
                self.queues.insert(*queue, StoredQueue { tail: 1, entries: BTreeMap::new(), scratch });
            }
            Op::DeleteQueue { queue } => {
                self.queues.remove(queue).expect("a queue is deleted once");
            }
            Op::Place { .. } | Op::SplitPoint => {}
            Op::Put { space, key, value } => {
                self.rows.insert((*space, key.clone()), value.clone());
            }
            Op::Delete { space, key } => {
                self.rows.remove(&(*space, key.clone()));
            }
        }
    }

    pub fn rows_of(&self, space: RowSpace) -> usize {
        self.rows.keys().filter(|(other, _)| *other == space).count()
    }
}

#[derive(Default)]
pub struct FakeStore {
    pub applied: StoreContents,
    pub durable: StoreContents,
    waiting: VecDeque<Batch>,
    last: BatchId,
    pub urgent: u64,
}

impl FakeStore {
    pub fn submit(&mut self, batch: Batch) {
        assert_eq!(batch.id.0, self.last.0 + 1, "batches are numbered in order");
        assert!(!batch.ops.is_empty());
        self.last = batch.id;
        if batch.urgent {
            self.urgent += 1;
        }
        for op in &batch.ops {
            self.applied.apply(op);
        }
        self.applied.newest = batch.wall;
        self.waiting.push_back(batch);
    }

    pub fn uncommitted(&self) -> usize {
        self.waiting.len()
    }

    pub fn last_is_urgent(&self) -> Option<bool> {
        self.waiting.back().map(|batch| batch.urgent)
    }

    pub fn last_ops(&self) -> Vec<Op> {
        self.waiting.back().map(|batch| batch.ops.clone()).unwrap_or_default()
    }

    /// Makes the oldest `count` batches durable.
    pub fn commit(&mut self, count: usize) -> Option<CommitReceipt> {
        let mut through = None;
        for _ in 0..count.min(self.waiting.len()) {
            let batch = self.waiting.pop_front()?;
            for op in &batch.ops {
                self.durable.apply(op);
            }
            self.durable.newest = batch.wall;
            through = Some(CommitReceipt::through_batch(batch.id));
        }
        through
    }

    pub fn page(&self, request: PageRequest) -> Page {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut next = request.from + 1;
        if let Some(queue) = self.applied.queues.get(&request.queue) {
            next = queue.tail.max(request.from);
            // Apply the skip condition to each single message, to catch a caller that relies on skipped ones.
            let wanted = |message: &Message| {
                request.skip_condition.as_ref().is_none_or(|p| p.may_match_message(message))
            };
            for (seq, (message, options)) in queue.entries.range(request.from..) {
                if !wanted(message) {
                    continue;
                }
                if bytes >= request.bytes_max || entries.len() >= request.messages_max as usize {
                    next = *seq;
                    break;
                }
                bytes += message.size();
                entries.push(PageEntry { seq: *seq, options: options.clone(), message: message.clone() });
            }
        }
        let queue = request.queue;
        let from = request.from;
        let is_browse = request.is_browse;
        Page { queue, from, is_browse, entries, next, is_unavailable: false }
    }

    /// The next [`restart`](Self::restart) finds an earlier copy of `durable`.
    pub fn restore(&mut self, backup: StoreContents) {
        self.durable = backup;
        self.durable.rows.insert((RowSpace::Broker, FROM_BACKUP_KEY.into()), Box::default());
    }

    /// Simulates a power cut, which loses all that is not durable. Returns what a new process recovers.
    pub fn restart(&mut self) -> RecoveredState {
        self.waiting.clear();
        self.last = BatchId(0);
        self.durable.queues.retain(|_, queue| !queue.scratch);
        self.applied = self.durable.clone();
        let queues = self.durable.queues.iter().map(|(id, queue)| RecoveredQueue {
            queue: *id,
            head: queue.entries.keys().next().copied().unwrap_or(queue.tail),
            tail: queue.tail,
            messages: queue.entries.len() as u64,
            bytes: queue.entries.values().map(|(message, _)| u64::from(message.size())).sum(),
        });
        let mut recovered = RecoveredState {
            queues: queues.collect(),
            next_queue: QueueId(self.durable.next_queue.max(1)),
            newest_wall: self.durable.newest,
            is_from_backup: self.durable.rows.contains_key(&(RowSpace::Broker, FROM_BACKUP_KEY.into())),
            ..RecoveredState::default()
        };
        for ((space, key), value) in &self.durable.rows {
            recovered.push_row(*space, key, value);
        }
        recovered
    }
}
