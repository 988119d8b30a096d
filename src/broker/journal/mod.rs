//! The journal: the batch that is being built, who waits for it, and what is durable.
//!
//! Nobody else compares batches. Whoever has to know when something is durable keeps a [`Moment`] and asks
//! [`is_durable`](Journal::is_durable). An answer that must not leave earlier is handed over with its moment.
//!
//! The batch may be *held*: publishers' acknowledgements alone wait for it, and the time they may be held is
//! not over. A message that is settled while its batch is held leaves the batch again, queue by queue; the
//! store never hears of it.
//!
//! How long a batch may be held depends on the topics of its messages; what has least time decides for all. A
//! message may also be acknowledged before it is durable, see `early` and `fairness`.
//!
//! Bounds: the store's queue bounds the size of a batch; the connections' receive maxima and windows bound
//! the answers that wait.

mod early;
mod fairness;
mod lines;
mod marks;
mod moment;
mod piggyback;
mod rows;
mod split_points;
mod unwaited;
mod waiting;

use hashbrown::HashMap;
use tidegate_model::message::Message;
use tidegate_model::storage::{Batch, BatchId, Op, QueueId, Seq, Space, Target, Targets};
use tidegate_model::time::{Mono, Now};

pub use marks::Marks;
pub use moment::Moment;
pub use rows::RowPlace;
pub use waiting::{AckPolicy, Waiter};

/// A batch is held only up to this size, in bytes of memory.
const HELD_BYTES_MAX: usize = 1 << 20;

/// Operations for which room is made in the next batch, judging from the last one.
const OPS_KEPT_MAX: usize = 4096;

/// The journal. See the module's text.
#[derive(Debug)]
pub struct Journal {
    /// The identifier that the batch being built will have if anything joins it.
    building: BatchId,
    /// Everything up to here is durable.
    durable: BatchId,
    /// Set while something is done that becomes durable as a whole.
    whole: Option<Moment>,
    /// A message that all queues have settled keeps its place, without targets.
    ops: Vec<Op>,
    memory: usize,
    last_split_point: split_points::SplitPoint,
    part_bytes_min: usize,
    urgent: bool,
    /// Acknowledgements wait that may be held.
    waited_for: bool,
    /// Nothing is held beyond this point.
    deadline: Option<Mono>,
    hold_millis: u32,
    /// Operations that nobody needs any more.
    void: usize,
    /// A message has left the batch since the last [`take_news`](Self::take_news).
    has_news: bool,
    /// Where each message of the batch is, while it may leave again.
    places: HashMap<(QueueId, Seq), u32>,
    /// The last batch before this one that somebody waits for.
    needed: BatchId,
    /// Up to here the store knows that somebody waits.
    urgent_through: BatchId,
    waiters: lines::Lines,
    unwaited: unwaited::Unwaited,
    early: early::Early,
    fairness: fairness::Fairness,
    /// Worth no batch of their own.
    piggyback_rows: Vec<Op>,
    /// The same, and they go in front of any batch.
    preamble: Vec<Op>,
}

impl Journal {
    /// Nothing is written. A batch for which publishers alone wait is held for `hold_millis`.
    #[must_use]
    pub fn new(hold_millis: u32) -> Self {
        Self {
            building: BatchId(1),
            durable: BatchId(0),
            whole: None,
            ops: Vec::new(),
            memory: 0,
            last_split_point: split_points::SplitPoint::default(),
            part_bytes_min: split_points::PART_BYTES_MIN,
            urgent: false,
            waited_for: false,
            deadline: None,
            hold_millis,
            void: 0,
            has_news: false,
            places: HashMap::new(),
            needed: BatchId(0),
            urgent_through: BatchId(0),
            waiters: lines::Lines::default(),
            unwaited: unwaited::Unwaited::default(),
            early: early::Early::default(),
            fairness: fairness::Fairness::default(),
            piggyback_rows: Vec::new(),
            preamble: Vec::new(),
        }
    }

    /// When that is durable which is put into the batch now.
    #[must_use]
    #[inline]
    pub fn moment(&self) -> Moment {
        Moment(self.building)
    }

    /// When everything done so far is durable.
    #[must_use]
    pub fn all(&self) -> Moment {
        Moment(if self.memory > 0 { self.building } else { self.before() })
    }

    /// That moment has come.
    #[must_use]
    #[inline]
    pub fn is_durable(&self, moment: Moment) -> bool {
        moment.0 <= self.durable
    }

    /// Something is being done that becomes durable as a whole, at this moment: nothing that it causes leaves
    /// earlier.
    #[must_use]
    #[inline]
    pub fn whole(&self) -> Option<Moment> {
        self.whole
    }

    /// Begins such a whole; gives the one around it, for [`end_whole`](Self::end_whole).
    pub fn begin_whole(&mut self) -> Option<Moment> {
        self.whole.replace(Moment(self.building))
    }

    /// Ends a whole.
    pub fn end_whole(&mut self, outer: Option<Moment>) {
        self.whole = outer;
    }

    fn before(&self) -> BatchId {
        BatchId(self.building.0 - 1)
    }

    /// Memory that the operations of the batch keep alive, in bytes.
    #[must_use]
    #[inline]
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// Whatever is in the batch must get to the store in this turn.
    pub fn end_hold(&mut self) {
        self.deadline = Some(Mono(0));
    }

    /// When the batch must go, if it is held.
    #[must_use]
    pub fn held_until(&self) -> Option<Mono> {
        let until = self.deadline.into_iter().chain(self.early.write_by()).min();
        until.filter(|_| !self.ops.is_empty() && !self.urgent)
    }

    /// When [`take_batch`](Self::take_batch) has to be called next: a held batch must go, or the store has no
    /// more time for an earlier one.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        Mono::earliest([self.held_until(), self.early.lingers_until()])
    }

    /// A message joins its queues; returns the operation's place.
    pub fn enqueue(&mut self, message: Message, targets: Targets) -> usize {
        self.memory += message.memory() + size_of::<Op>() + (targets.len() - 1) * size_of::<Target>();
        self.ops.push(Op::Enqueue { message, targets });
        let place = self.ops.len() - 1;
        if self.hold_millis > 0 {
            self.note_place(place);
        }
        place
    }

    /// The message at this place may leave the batch again.
    pub fn note_place(&mut self, place: usize) {
        if let Some(Op::Enqueue { targets, .. }) = self.ops.get(place)
            && let Ok(place) = u32::try_from(place)
        {
            self.places.extend(targets.iter().map(|target| ((target.queue, target.seq), place)));
        }
    }

    /// Takes a queue's message out of the batch; `false`: it is not there.
    pub fn take_out(&mut self, queue: QueueId, seq: Seq) -> bool {
        if self.places.is_empty() {
            return false;
        }
        let Some(place) = self.places.remove(&(queue, seq)) else { return false };
        let Some(Op::Enqueue { targets, .. }) = self.ops.get_mut(place as usize) else { return false };
        targets.retain(|target| target.queue != queue);
        self.void += usize::from(targets.is_empty());
        self.has_news |= targets.is_empty();
        true
    }

    /// A message has left the batch since the last call, so its publisher may be told.
    pub fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Messages of a queue are done with: `count` from `first` on, of together `bytes`.
    pub fn settle_run(&mut self, queue: QueueId, first: Seq, count: u64, bytes: u64) {
        self.add(Op::Settle { queue, first, count, bytes }, 0);
    }

    /// A queue begins.
    pub fn create_queue(&mut self, queue: QueueId) {
        self.add(Op::CreateQueue { queue }, 0);
    }

    /// A queue begins that nobody needs after this process.
    pub fn create_scratch(&mut self, queue: QueueId) {
        self.add(Op::CreateScratch { queue }, 0);
    }

    /// What waits long in a queue goes to the file for backlogs at this place of the configuration.
    pub fn place(&mut self, queue: QueueId, backlog: u8) {
        self.add(Op::Place { queue, backlog }, 0);
    }

    /// A queue ends, with all that is in it.
    pub fn delete_queue(&mut self, queue: QueueId) {
        self.add(Op::DeleteQueue { queue }, 0);
    }

    /// A row is written.
    pub fn put(&mut self, space: Space, key: Box<[u8]>, value: Box<[u8]>) {
        let memory = key.len() + value.len();
        self.add(Op::Put { space, key, value }, memory);
    }

    /// A row is deleted.
    pub fn delete(&mut self, space: Space, key: Box<[u8]>) {
        let memory = key.len();
        self.add(Op::Delete { space, key }, memory);
    }

    fn add(&mut self, op: Op, memory: usize) {
        self.memory += size_of::<Op>() + memory;
        self.ops.push(op);
    }

    /// The batch that is to be submitted now. `None`: nothing is there, or it is held.
    pub fn take_batch(&mut self, now: Now) -> Option<Batch> {
        if self.early.lingers_until().is_some_and(|until| until <= now.mono) {
            self.need(self.before());
        }
        self.early.renew(&self.ops, now.mono);
        if self.holds_flood(now.mono) {
            return None;
        }
        if self.ops.len() == self.void {
            assert!(!self.urgent && !self.waited_for, "I1: nobody waits for a batch that will never be");
            self.reset();
            return None;
        }
        if self.is_held(now.mono) {
            return None;
        }
        let room = self.ops.len().min(OPS_KEPT_MAX);
        let mut ops = std::mem::replace(&mut self.ops, Vec::with_capacity(room));
        if self.void > 0 {
            ops.retain(|op| !is_void(op));
        }
        let is_owed = self.early.write_by().is_some_and(|by| by <= now.mono);
        let urgent = self.urgent || self.waited_for || is_owed;
        if urgent {
            self.take_piggyback_rows(&mut ops);
        }
        if !self.preamble.is_empty() {
            self.take_preamble(&mut ops);
        }
        let batch = Batch { id: self.building, ops, urgent, wall: now.wall, memory: self.memory };
        self.early.submit(self.building, urgent);
        self.fairness.submit();
        if urgent {
            self.urgent_through = self.building;
        }
        self.building = BatchId(self.building.0 + 1);
        self.reset();
        Some(batch)
    }

    /// Nobody waits, or only those who can, and the time is not over.
    fn is_held(&mut self, now: Mono) -> bool {
        if self.waited_for && !self.urgent {
            self.deadline.get_or_insert(now.plus_millis(self.hold_millis.into()));
        }
        self.memory < HELD_BYTES_MAX && self.held_until().is_some_and(|until| now < until)
    }

    fn reset(&mut self) {
        self.ops.clear();
        self.places.clear();
        (self.memory, self.void) = (0, 0);
        self.last_split_point = split_points::SplitPoint::default();
        (self.urgent, self.waited_for, self.deadline) = (false, false, None);
        self.early.forget_building();
        self.fairness.forget_building();
    }
}

/// Nothing of the operation is left to be written.
fn is_void(op: &Op) -> bool {
    match op {
        Op::Enqueue { targets, .. } => targets.is_empty(),
        // No row has an empty key.
        Op::Put { key, .. } => key.is_empty(),
        _ => false,
    }
}
