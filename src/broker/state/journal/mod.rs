//! The journal: the open batch, the acks that wait for it, and what is durable.
//!
//! Nobody else compares batches. Code that must know when something is durable keeps a [`CommitPoint`] and asks
//! [`is_durable`](Journal::is_durable). An ack that must not leave earlier is handed over with its commit point.
//!
//! Invariant I1: a publisher is acknowledged after its message is durable, or after every queue that would
//! store it has settled it. Only a `relaxed` rule acknowledges sooner.
//!
//! A commit costs a block of flash and a sync, however little it holds. So the open batch is *held* while
//! everything in it can wait, and a message that is settled meanwhile is *cancelled*: the store never hears
//! of it, and takes its sequence numbers as settled. There is one batch and one order for all topics, so what
//! must be written takes everything along that is still there. [`AckDelay`](crate::state::ack_delay::AckDelay) says how
//! long a publisher can wait.
//!
//! | module | question |
//! |---|---|
//! | `batch` | What is in the open batch? |
//! | `holds` | When must the open batch be written? |
//! | `relaxed`, `spilled`, `fairness` | Who is acknowledged before the commit? |
//! | `acks`, `ack_order` | Which ack may leave? |
//! | `hang` | Has the disk stopped responding? |
//!
//! Every commit is made on the store's thread, so a disk that stalls never stops the broker's thread.
//!
//! Bounds: [`BATCH_BYTES_MAX`] and one command for the open batch, the store's queue for submitted ones. The
//! memory of the acks that wait is counted here, and the hub stops reading the clients that cause too
//! many.

mod ack_order;
mod acks;
mod batch;
mod commit_point;
mod fairness;
pub(crate) mod fields;
mod hang;
mod holds;
mod marks;
mod piggyback;
mod relaxed;
mod rows;
mod spilled;
mod split_points;
mod wear;

use hashbrown::HashMap;
use tidegate_model::memory::further_ids_bytes;
use tidegate_model::storage::{Batch, BatchId, EnqueueTarget, EnqueueTargets, Op, RowSpace};
use tidegate_model::{ConnId, DeliveryOptions, Message, Mono, Now, QueueId, Seq};

pub(crate) use acks::{AckPolicy, PENDING_ACK_BYTES, PendingEvent};
pub use batch::OpIndex;
pub use commit_point::CommitPoint;
pub use hang::{DISK_CHECK_INTERVAL, HangChange};
pub use marks::BatchMarks;
pub(crate) use relaxed::write_time;

/// A batch that uses this many bytes of memory goes to the store without delay, before the next command.
pub(crate) const BATCH_BYTES_MAX: usize = 1 << 20;
/// The memory that is charged for each queue of a message beyond the first, in bytes. Most of it is used in
/// the store: an entry in its index, and a second one during a checkpoint.
pub(crate) const COPY_BYTES: usize = 160;

/// Collects the operations for the store in batches, and keeps each ack back until its batch is durable.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// The identifier of the *open* batch: the one that is being collected, and has not gone to the store
    /// yet.
    open: BatchId,
    /// The last batch that is durable. All earlier ones are too.
    durable: BatchId,
    /// While operations are added that must be stored all or none, as for a transaction: the commit point at which
    /// they are durable.
    atomic: Option<CommitPoint>,
    batch: batch::OpenBatch,
    /// The open batch is full at this size: [`BATCH_BYTES_MAX`], or 0 while the store's queue is full.
    batch_bytes_max: usize,
    split_points: split_points::SplitPoints,
    /// Set if the batch that is being collected must be written without delay, because somebody waits for it.
    urgent: bool,
    holds: holds::BatchHolds,
    /// The unwritten messages that need no write if their consumers settle them in time, with their indexes in
    /// the batch.
    cancellable: HashMap<(QueueId, Seq), OpIndex>,
    /// The indexes of the unwritten rows that a newer value replaces within the batch, so that only the latest
    /// is written.
    deferred: HashMap<(RowSpace, Box<[u8]>), OpIndex>,
    /// The last submitted batch that somebody waits for.
    needed: BatchId,
    /// The last batch that the store was told to write at once.
    urgent_through: BatchId,
    pending_acks: ack_order::PendingAcks,
    /// When the acks that wait for the disk use more memory than this, clients that add more are paused.
    pending_acks_bytes_high: u64,
    /// The connection that has last added an ack above `pending_acks_bytes_high`.
    conn_over_ack_limit: Option<ConnId>,
    spilled: spilled::SpilledBytes,
    relaxed: relaxed::RelaxedDeadlines,
    fairness: fairness::FloodThrottle,
    wear: wear::WearByTopic,
    hang: hang::HangWatch,
    /// Rows that cause no commit of their own, and join the next urgent batch.
    piggyback_rows: Vec<Op>,
    /// Operations that cause no commit of their own, and go in front of the next batch of any kind.
    preamble: Vec<Op>,
}

impl Journal {
    /// An empty journal. `linger_millis` is `store.linger`.
    pub(crate) fn new(linger_millis: u32, pending_acks_bytes_high: u64) -> Self {
        Self {
            open: BatchId(1),
            batch_bytes_max: BATCH_BYTES_MAX,
            holds: holds::BatchHolds::new(linger_millis),
            pending_acks_bytes_high,
            ..Self::default()
        }
    }

    /// The commit point at which an operation that is added now will be durable.
    #[inline]
    pub(crate) fn commit_point(&self) -> CommitPoint {
        CommitPoint(self.open)
    }

    /// The commit point at which all operations so far are durable.
    pub(crate) fn all(&self) -> CommitPoint {
        CommitPoint(if self.batch.memory() > 0 { self.open } else { self.submitted() })
    }

    /// Whether the store has committed all operations up to `point`.
    #[inline]
    pub(crate) fn is_durable(&self, point: CommitPoint) -> bool {
        point.0 <= self.durable
    }

    /// The commit point at which the atomic step in progress is durable, if there is one. No ack or delivery
    /// that the step causes leaves earlier.
    #[inline]
    pub(crate) fn atomic_step(&self) -> Option<CommitPoint> {
        self.atomic
    }

    /// Begins an atomic step: operations that are stored all or none. Returns the enclosing step, if any, to
    /// pass to [`end_atomic`](Self::end_atomic).
    pub(crate) fn begin_atomic(&mut self) -> Option<CommitPoint> {
        self.atomic.replace(CommitPoint(self.open))
    }

    /// Ends a group of operations that are stored all or none. `outer` is the result of
    /// [`begin_atomic`](Self::begin_atomic).
    pub(crate) fn end_atomic(&mut self, outer: Option<CommitPoint>) {
        self.atomic = outer;
    }

    /// The last batch that was submitted to the store.
    fn submitted(&self) -> BatchId {
        BatchId(self.open.0 - 1)
    }

    /// Memory of the operations that have not gone to the store yet, in bytes. It falls when a message is
    /// settled before it is written.
    #[inline]
    pub(crate) fn memory(&self) -> usize {
        self.batch.memory()
    }

    /// Whether the open batch must be submitted, or the store must catch up, before more operations are
    /// added.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.batch.memory() >= self.batch_bytes_max
    }

    /// Sets whether the submitted batches use all the memory of the store's queue.
    #[inline]
    pub(crate) fn set_store_queue_full(&mut self, is_full: bool) {
        self.batch_bytes_max = if is_full { 0 } else { BATCH_BYTES_MAX };
    }

    /// The index of the next operation. It has changed if anything has joined the batch.
    pub(crate) fn next_op_index(&self) -> OpIndex {
        self.batch.end()
    }

    /// Builds a target for the next [`enqueue`](Self::enqueue), and charges its subscription identifiers to
    /// the batch. They may be far larger than the message, and the size of a record is judged by the batch's
    /// memory.
    #[inline(always)]
    pub(crate) fn target(&mut self, queue: QueueId, seq: Seq, options: &DeliveryOptions) -> EnqueueTarget {
        let subscription_ids = options.subscription_ids.as_ref().map(|ids| {
            self.batch.count(further_ids_bytes(ids));
            ids.clone()
        });
        EnqueueTarget { queue, seq, options: DeliveryOptions { subscription_ids, ..*options } }
    }

    /// Stores a message for the queues in `targets`. Returns its index in the open batch.
    #[inline]
    pub(crate) fn enqueue(&mut self, message: Message, targets: EnqueueTargets) -> OpIndex {
        let memory = message.memory() + (targets.len() - 1) * COPY_BYTES;
        self.add(Op::Enqueue { message, targets }, memory)
    }

    /// Lets the write of the message at `op_index` be skipped if all its queues settle it before the batch is
    /// submitted.
    pub(crate) fn make_cancellable(&mut self, op_index: OpIndex) {
        if let Some(Op::Enqueue { targets, .. }) = self.batch.op(op_index) {
            self.cancellable.extend(targets.iter().map(|target| ((target.queue, target.seq), op_index)));
        }
    }

    /// Creates a queue in the store.
    pub(crate) fn create_queue(&mut self, queue: QueueId) {
        self.add(Op::CreateQueue { queue }, 0);
    }

    /// Creates a queue in the store that does not survive a restart.
    pub(crate) fn create_scratch(&mut self, queue: QueueId) {
        self.add(Op::CreateScratch { queue }, 0);
    }

    /// Assigns the queue's backlog to a file. `backlog` is the index of its `[[backlog]]` table.
    pub(crate) fn place(&mut self, queue: QueueId, backlog: u8) {
        self.add(Op::Place { queue, backlog }, 0);
    }

    /// Deletes a queue from the store, with all its messages.
    pub(crate) fn delete_queue(&mut self, queue: QueueId) {
        self.add(Op::DeleteQueue { queue }, 0);
    }

    /// Adds an operation without a deadline of its own to the open batch.
    #[inline]
    fn add(&mut self, op: Op, memory: usize) -> OpIndex {
        self.holds.count_unheld();
        self.batch.push(op, memory)
    }

    /// Has the batch that is being collected go to the store in this round of the event loop.
    pub(crate) fn end_hold(&mut self) {
        self.holds.end();
    }

    /// When the batch that is being collected must go to the store. `None`: its write is not being delayed.
    #[inline]
    pub(crate) fn held_until(&self) -> Option<Mono> {
        if self.urgent { None } else { self.holds.until() }
    }

    /// When [`take_batch`](Self::take_batch) or [`next_ack`](Self::next_ack) has work next.
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Mono> {
        Mono::earliest([self.held_until(), self.pending_acks.next_trial_end()])
    }

    /// Takes the batch that is to go to the store now. `None`: it is empty, or its write is still being
    /// delayed.
    pub(crate) fn take_batch(&mut self, now: Now) -> Option<Batch> {
        if !self.batch.has_work() {
            assert!(!self.urgent, "I1: nobody waits for a batch that will never be submitted");
            self.reset();
            return None;
        }

        self.holds.refresh(&self.batch, now.mono);
        let is_held =
            self.batch.memory() < BATCH_BYTES_MAX && self.held_until().is_some_and(|until| now.mono < until);
        if is_held {
            self.batch.compact();
            return None;
        }

        Some(self.close_batch(now))
    }

    /// Turns the collected operations into a batch for the store, and begins the next batch.
    fn close_batch(&mut self, now: Now) -> Batch {
        // Mark a batch with deadlines as urgent, since the store knows no deadlines.
        let urgent = self.urgent || self.holds.has_deadlines();
        debug_assert!(self.atomic.is_none(), "an atomic step ends in the batch in which it began");
        if urgent {
            self.urgent_through = self.open;
            // Add the rows that are worth no write of their own, since the store writes now anyway.
            self.add_piggyback_rows();
        }

        if self.batch.has_cancelled() {
            self.free_cancelled_acks();
        }
        let durable_by = self.holds.durable_by(&self.batch);
        if durable_by.is_some() {
            self.holds.hold_settlements(write_time(self.relaxed.within_millis, now.mono));
        }
        self.relaxed.submit(self.open, durable_by);
        self.fairness.submit();

        let memory = self.batch.memory();
        let mut ops = self.batch.take();
        if !self.preamble.is_empty() {
            self.take_preamble(&mut ops);
        }
        let batch = Batch { id: self.open, ops, urgent, wall: now.wall, memory };
        self.wear.sample(&batch, now.mono);

        self.open = BatchId(self.open.0 + 1);
        self.reset();
        batch
    }

    fn reset(&mut self) {
        self.urgent = false;
        self.batch.clear();
        self.holds.clear();
        self.cancellable.clear();
        self.deferred.clear();
        self.pending_acks.forget_op_indexes();
        self.split_points.restart(&self.batch);
    }
}
