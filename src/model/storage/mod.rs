//! The contract between broker and store.
//!
//! The store knows **queues** of messages with sequence numbers, and **rows**: small keyed values in a few
//! spaces (sessions, subscriptions, retained messages, wills, QoS 2 state). What must survive together is in
//! one [`Batch`]. A batch is durable as a whole or not at all, and batches become durable in order. In a very
//! large batch, new queues and all that precedes an [`Op::SplitPoint`] may be durable earlier.

#[cfg(any(test, feature = "simulation"))]
pub mod fake;
pub mod footprint;
pub mod indexed_headers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use smallvec::SmallVec;

use crate::memory::{PAGE_ENTRY_BYTES, ids_bytes};
use crate::message::skip_condition::SegmentSkipCondition;
use crate::message::{DeliveryOptions, Message};
use crate::time::Wall;

/// A queue's number. Numbers are never reused, across restarts too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueId(pub u32);

/// A message's sequence number in its queue, from 1. Numbers are never reused.
pub type Seq = u64;

/// A batch's number, counting from 1 in each run of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchId(pub u64);

/// The kinds of rows. The discriminant is the first byte of the stored key: never renumber.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum RowSpace {
    /// Client identifier -> session.
    Session = 1,
    /// Session number and filter -> subscription options.
    Subscription = 2,
    /// Topic -> retained message.
    Retained = 3,
    /// Client identifier -> will.
    Will = 4,
    /// Session number and packet identifier -> a QoS 2 message received and not yet released.
    InboundQos2 = 5,
    /// Session number and packet identifier -> a QoS 2 message sent and not yet completed.
    OutboundQos2 = 6,
    /// Group name and filter -> shared subscription's queue.
    Group = 7,
    /// Name -> anything that belongs to the broker as a whole.
    Broker = 8,
    /// Topic of a named queue -> its queue, and how far it was handed out.
    NamedQueue = 9,
    /// Number and part -> what a prepared transaction will do.
    Prepared = 10,
    /// Number -> the name of a transaction and what was decided.
    Decided = 11,
    /// Queue -> nothing: a committed transaction's messages, on their way from there to their targets.
    Moving = 12,
}

impl RowSpace {
    /// The space for a stored discriminant.
    pub fn from_u8(byte: u8) -> Option<Self> {
        use RowSpace::*;
        [
            Session,
            Subscription,
            Retained,
            Will,
            InboundQos2,
            OutboundQos2,
            Group,
            Broker,
            NamedQueue,
            Prepared,
            Decided,
            Moving,
        ]
        .into_iter()
        .find(|space| *space as u8 == byte)
    }
}

/// One queue that gets a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EnqueueTarget {
    /// The queue that gets the message.
    pub queue: QueueId,
    /// The message's sequence number, higher than the queue's last one. Skipped numbers belong to messages
    /// that were settled before they reached the store; they count as settled.
    pub seq: Seq,
    /// How the message is to be delivered from this queue.
    pub options: DeliveryOptions,
}

/// The queues that get one message; nearly always one.
pub type EnqueueTargets = SmallVec<[EnqueueTarget; 1]>;

/// One change. Every operation is idempotent: applied again after a restart it changes nothing.
#[derive(Clone, Debug)]
pub enum Op {
    /// Appends a message to each target queue. Its body is stored once in the write-ahead log.
    Enqueue {
        /// The message to append.
        message: Message,
        /// The queues that get the message, at least one.
        targets: EnqueueTargets,
    },
    /// `count` messages from `first` on are done with (acknowledged, expired, dropped or purged) and will
    /// never be loaded again. A run holds only messages that were enqueued and not yet settled, or that a
    /// settled run already covers whole.
    Settle {
        /// The queue that holds the messages.
        queue: QueueId,
        /// The first message of the run.
        first: Seq,
        /// Length of the run, at least 1.
        count: u64,
        /// Sum of the messages' [`Message::size`].
        bytes: u64,
    },
    /// As [`Op::Settle`], and written as that, for messages that the broker has not read. Their `bytes` follow
    /// from the queue's sum, which is a little off if another release has settled some of its messages.
    SettleUnread {
        /// The queue that holds the messages.
        queue: QueueId,
        /// The first message of the run.
        first: Seq,
        /// Length of the run, at least 1.
        count: u64,
        /// The queue's bytes without those of its other messages.
        bytes: u64,
    },
    /// A new, empty queue. Its identifier is larger than any before it.
    CreateQueue {
        /// The new queue's identifier.
        queue: QueueId,
    },
    /// A new, empty queue that ends with this process: nothing of it is durable, and no restart knows of it.
    /// Its identifier is larger than any before it.
    CreateScratch {
        /// The new queue's identifier.
        queue: QueueId,
    },
    /// Assigns the queue to a backlog file until the process ends. This is never written.
    Place {
        /// The queue to assign.
        queue: QueueId,
        /// The file's index in the configuration.
        backlog: u8,
    },
    /// Marks that the operations before this one may become durable without the rest of the batch. The store
    /// splits a batch here only if it does not fit into one record. The mark itself is never written.
    SplitPoint,
    /// Deletes a queue with all its messages.
    DeleteQueue {
        /// The queue to delete.
        queue: QueueId,
    },
    /// Inserts or replaces a row.
    Put {
        /// Kind of row.
        space: RowSpace,
        /// The row's key, at most 65,535 bytes.
        key: Box<[u8]>,
        /// The row's new value.
        value: Box<[u8]>,
    },
    /// Deletes a row.
    Delete {
        /// Kind of row.
        space: RowSpace,
        /// The row's key.
        key: Box<[u8]>,
    },
}

/// Operations that become durable together.
#[derive(Debug)]
pub struct Batch {
    /// The batch's number: one more than that of the previous batch.
    pub id: BatchId,
    /// The operations, in the order in which they apply.
    pub ops: Vec<Op>,
    /// Whether to write and sync at once, because somebody waits for the commit. Other batches, such as
    /// consumers' acknowledgements, wait for the next urgent one or the store's linger time.
    pub urgent: bool,
    /// The newest reading of the stable timeline; recovered as [`RecoveredState::newest_wall`].
    pub wall: Wall,
    /// Memory that the operations keep alive, in bytes: the unit of the bound on what may wait for the store.
    pub memory: usize,
}

/// Proof that batches are durable. Only the store makes one, after the sync of the group that holds them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommitReceipt {
    through: BatchId,
}

impl CommitReceipt {
    /// Declares all batches up to `through` durable. Only for the store's writer after a successful sync, and
    /// for tests without a store.
    #[inline]
    pub fn through_batch(through: BatchId) -> Self {
        Self { through }
    }

    /// Every batch up to and including this one is durable.
    #[inline]
    pub fn through(self) -> BatchId {
        self.through
    }
}

/// Asks for the next messages of a queue whose backlog is not in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageRequest {
    /// The queue to read.
    pub queue: QueueId,
    /// The first sequence number wanted.
    pub from: Seq,
    /// Stop after the message that reaches this many bytes (sum of [`Message::size`]); at least one message
    /// comes if any is there. A page ends sooner if its messages take more memory than this and
    /// [`PAGE_ENTRY_BYTES`] for each of `messages_max`.
    pub bytes_max: u32,
    /// The most messages in the page.
    pub messages_max: u32,
    /// A filter: the store may leave out messages that cannot match it.
    pub skip_condition: Option<Arc<SegmentSkipCondition>>,
    /// Whether the request is for browsing, not for delivery.
    pub is_browse: bool,
}

impl PageRequest {
    /// The memory that is reserved for the page, in bytes. Only its last message may exceed it.
    #[inline]
    pub fn memory(&self) -> u64 {
        u64::from(self.bytes_max) + u64::from(self.messages_max) * PAGE_ENTRY_BYTES as u64
    }
}

/// One message of a [`Page`].
#[derive(Clone, Debug)]
pub struct PageEntry {
    /// The message's sequence number in the queue.
    pub seq: Seq,
    /// How the message is to be delivered.
    pub options: DeliveryOptions,
    /// The message.
    pub message: Message,
}

impl PageEntry {
    /// The memory of the entry and its message, in bytes.
    #[inline]
    pub fn memory(&self) -> u64 {
        (size_of::<Self>() + self.message.memory() + ids_bytes(&self.options)) as u64
    }
}

/// The response to a [`PageRequest`]. It reflects every batch submitted before the request.
#[derive(Clone, Debug)]
pub struct Page {
    /// The queue that was read.
    pub queue: QueueId,
    /// The `from` of the request.
    pub from: Seq,
    /// Whether the request was for browsing.
    pub is_browse: bool,
    /// Unsettled messages in ascending order. With a skip condition, the list may be empty although more messages
    /// follow.
    pub entries: Vec<PageEntry>,
    /// Everything unsettled in `from..next` that is of interest is in `entries`. Ask from here on for more.
    /// Equals the queue's tail (its last sequence number plus one, when the request was served) if nothing is
    /// left.
    pub next: Seq,
    /// Whether the next messages are in an unavailable backlog file; ask again after [`StoreEvent::BacklogAvailable`]. A
    /// page for browsing holds the other messages.
    pub is_unavailable: bool,
}

impl Page {
    /// The memory of the page's entries, in bytes.
    pub fn memory(&self) -> u64 {
        self.entries.iter().map(PageEntry::memory).sum()
    }
}

/// Whether the store has room for more messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Capacity {
    /// The store accepts new messages.
    #[default]
    Free,
    /// Even the [`MessageSpace::reserve`] is used up: submit no new message; settling, deleting and loading go on.
    Full,
}

/// The space of one file for messages, in bytes on the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageSpace {
    /// Bytes in use, including committed messages that are still in the write-ahead log.
    pub used: u64,
    /// The file is full when this much is in use.
    pub total: u64,
    /// Bytes beyond `total` that still fit into a full file.
    pub reserve: u64,
}

impl MessageSpace {
    /// Whether anything fits.
    #[inline]
    pub fn capacity(&self) -> Capacity {
        if self.used < self.total + self.reserve { Capacity::Free } else { Capacity::Full }
    }

    /// The percentage of `total` that is in use; at most 100.
    pub fn percent(&self) -> u8 {
        let percent = (u128::from(self.used) * 100).checked_div(self.total.into());
        percent.map_or(100, |percent| percent.min(100) as u8)
    }
}

/// What a message of this [`Message::size`] takes of a [`MessageSpace`] if it does not compress: its part of a page,
/// or its pages.
#[inline]
pub fn disk_bytes(size: u32) -> u64 {
    const PAGE: u32 = 64 << 10;
    // The largest values that fit into a page and into half a page; see the store's `cold::segment`.
    const VALUE: u32 = 65_000;
    const HALF_VALUE: u32 = 32_600;
    match size {
        0..=2048 => size.into(),
        2049..=HALF_VALUE => (PAGE / 2 / (HALF_VALUE / size)).into(),
        _ => u64::from(size / VALUE) * u64::from(PAGE) + u64::from((size % VALUE + 168).next_power_of_two()),
    }
}

/// What the store tells the broker.
#[derive(Debug)]
pub enum StoreEvent {
    /// Batches became durable.
    Committed(CommitReceipt),
    /// Messages that were asked for.
    Page(Page),
    /// Capacity changed.
    Capacity(Capacity),
    /// The capacity of the backlog file with this configuration index has changed. An unavailable file is not
    /// full, because its queues continue in the main file.
    Backlog(u8, Capacity),
    /// The room of a backlog file, or with `None` of the main file, has changed. An unavailable file has
    /// none. This event precedes the [`CommitReceipt`] for the messages that it counts.
    Room(Option<u8>, Option<MessageSpace>),
    /// The disk space of each queue that is not nearly empty, measured anew. It comes only while a file is half full.
    Footprints(Vec<footprint::QueueFootprint>),
    /// A backlog file is available again.
    BacklogAvailable,
    /// A write or a sync failed. Nothing is acknowledged any more, and the process stops with this message.
    Failed(String),
}

/// A queue as recovery found it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveredQueue {
    /// The queue.
    pub queue: QueueId,
    /// Everything below is settled: the first sequence number that may be unsettled.
    pub head: Seq,
    /// The next message's sequence number.
    pub tail: Seq,
    /// Unsettled messages.
    pub messages: u64,
    /// Total size of the unsettled messages in bytes.
    pub bytes: u64,
}

/// One recovered row.
pub type Row = (RowSpace, Box<[u8]>, Box<[u8]>);

/// What the store knows after it was opened.
#[derive(Debug, Default)]
pub struct RecoveredState {
    /// All queues, in ascending order.
    pub queues: Vec<RecoveredQueue>,
    /// All rows but those in `unreleased`, ordered by space and key.
    pub rows: Vec<Row>,
    /// Keys of rows of [`RowSpace::InboundQos2`], whose values say nothing. As a [`Row`] each would take twice
    /// the memory that the broker needs for it.
    pub unreleased: Vec<[u8; 6]>,
    /// The lowest identifier that no queue ever had.
    pub next_queue: QueueId,
    /// The newest [`Batch::wall`] that became durable.
    pub newest_wall: Wall,
    /// The path to which a damaged file was renamed at this start.
    pub renamed_file: Option<std::path::PathBuf>,
    /// Set if damage has lost rows or records, and no broker has repaired the rest yet.
    pub salvage: Option<SalvageInfo>,
    /// Whether the store comes from a backup, and no broker has dealt with that yet.
    pub is_from_backup: bool,
}

impl RecoveredState {
    /// Adds a row behind the others, in its smallest form.
    pub fn push_row(&mut self, space: RowSpace, key: &[u8], value: &[u8]) {
        match key.try_into() {
            Ok(key) if space == RowSpace::InboundQos2 => self.unreleased.push(key),
            _ => self.rows.push((space, key.into(), value.into())),
        }
    }
}

/// The row of [`RowSpace::Broker`] that keeps a [`SalvageInfo`]. The broker deletes it when it has dealt with it.
pub const SALVAGE_KEY: &[u8] = b"store/salvage";

/// The row of [`RowSpace::Broker`] behind [`RecoveredState::is_from_backup`]. The broker deletes it when it has dealt
/// with it.
pub const FROM_BACKUP_KEY: &[u8] = b"store/from-backup";

/// What the store knows of the operations that were lost to damage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SalvageInfo {
    /// A queue from this one on may be missing because its creation is lost. An older one was deleted.
    pub first_new: QueueId,
    /// Runs of messages that are settled or lost, above their queues' heads: queue and first number -> end.
    pub gone: BTreeMap<(QueueId, Seq), Seq>,
    /// Queues that got messages behind the last damaged record. Others may lack their newest ones.
    pub continued: BTreeSet<QueueId>,
    /// Numbers of the transactions that were prepared behind a damaged record.
    pub prepared_later: BTreeSet<u32>,
}
