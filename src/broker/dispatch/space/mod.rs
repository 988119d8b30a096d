//! Who gives way when a disk fills. One rule holds for the store's file, the scratch file and the files for
//! backlogs. In this order:
//!
//! 1. Expired messages leave from the head of each queue ([`holders`]).
//! 2. A client whose session ends with its connection, and who holds much and takes nothing, is disconnected
//!    ([`holders`]).
//! 3. With `store.stalled_sessions_give_way`, stalled sessions miss new messages once they hold half of the
//!    disk together, or the most of one that is filling ([`NoSpace::Stalled`]).
//! 4. What a rule of the owner gives up: new messages of `keep_qos0` and of `drop-tail`, and the oldest ones
//!    of `drop-head` ([`oldest`]).
//! 5. The publisher is refused.
//!
//! [`Dispatcher::missing_space`] says whether a queue has room for a message,
//! [`Dispatcher::verdict_without_room`] what follows if it has none. While there is plenty of room a message
//! meets one comparison, [`Disk::is_tight`].

mod files;
mod holders;
mod oldest;

use tidegate_model::api::PublishOutcome;
use tidegate_model::api::table::QueueKey;
use tidegate_model::limits::{KEEP_QOS0_DISK_PERCENT, Limits, Overflow, WHOLE_DISK};
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::link::priority::Priority;
use tidegate_model::message::{Message, Qos};
use tidegate_model::storage::{Capacity, Room, disk_bytes};
use tidegate_model::time::Mono;

use super::Dispatcher;
use super::classes::Treatment;
use super::observe::stats::QueueStatus;
use super::publish::Planned;
use crate::Broker;
use crate::queue::overflow::Verdict;
use crate::queue::{Owner, Queue};
use crate::router::Sink;
use files::{File, FileId, Files};
use holders::Holders;
use oldest::{Displacing, PendingDrops};

/// From here on a disk counts as filling: the session that holds the most of it may have to give way.
pub const FILLING_PERCENT: u8 = 80;
/// From here on the rest of a disk is for queues that are served.
pub const SCARCE_PERCENT: u8 = 95;
/// From here on the broker looks after expired messages and stalled clients every second.
const WATCHED_PERCENT: u8 = 50;
/// A queue with fewer bytes is nearly empty.
const NEARLY_EMPTY_BYTES: u64 = 256 << 10;
/// Eighths of a full file's reserve for messages that take the place of others. What has left is free only
/// after the next checkpoint.
const REPLACING_EIGHTHS: u64 = 6;
/// Eighths of it for messages of high priority. The rest is for queues that are served and nearly empty.
const URGENT_EIGHTHS: u64 = 7;

/// What the broker knows of its disks, and of those who fill them.
#[derive(Debug)]
pub(crate) struct Disk {
    /// The store takes no new message at all.
    store_is_full: bool,
    files: Files,
    holders: Holders,
    pending_drops: PendingDrops,
    /// The lowest `disk_part` of any topic rule.
    lowest_part: u8,
    /// So many bytes may be on their way to the store.
    queue_bytes_max: u64,
    is_tight: bool,
    next_review: Option<Mono>,
    /// An operator's move has had its step since the store last said that it has more room.
    has_moved: bool,
}

/// What a message may ask of the disk.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Claim {
    /// Its [`Message::size`].
    size: u32,
    /// The disk is full for its topic at so many percent.
    disk_part: Option<u8>,
    /// It goes to a bridge with high priority, or it is a will.
    is_urgent: bool,
    /// It was published with QoS 0, and a bridge keeps it.
    is_kept: bool,
}

/// Why a queue has no room for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoSpace {
    /// Its session is stalled and gives way.
    Stalled,
    /// The disk is filling, and the message was published with QoS 0.
    Qos0,
    /// The disk is as full as the message's topic may make it.
    Part,
    /// The disk is nearly full, and nobody takes from the queue.
    Unserved,
    /// The disk is full.
    Full,
    /// Its reserve is used up too.
    Exhausted,
}

impl Disk {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            store_is_full: false,
            files: Files::default(),
            holders: Holders::default(),
            pending_drops: PendingDrops::default(),
            lowest_part: limits.topic_rules.iter().map(|rule| rule.disk_part).min().unwrap_or(WHOLE_DISK),
            queue_bytes_max: limits.store_queue_bytes_max,
            is_tight: false,
            next_review: None,
            has_moved: false,
        }
    }

    /// The store takes no new message at all.
    #[inline]
    pub(crate) fn store_is_full(&self) -> bool {
        self.store_is_full
    }

    /// Only the reserve of the store's own file is left, if that.
    pub(crate) fn own_file_is_full(&self) -> bool {
        self.store_is_full || self.files[FileId::OWN].is_full()
    }

    /// Some message may lack room, or will before the store can say so.
    #[inline]
    pub(crate) fn is_tight(&self) -> bool {
        self.is_tight
    }

    /// When the disks are to be looked after.
    #[inline]
    pub(crate) fn next_review(&self) -> Option<Mono> {
        self.next_review
    }

    /// Whether the periodic review is due. If so, the caller does it now.
    #[inline]
    pub(crate) fn take_due_review(&mut self, now: Mono) -> bool {
        let is_due = self.next_review.take_if(|at| *at <= now).is_some();
        self.has_moved &= !is_due;
        is_due
    }

    /// An operator has moved a message.
    pub(crate) fn note_move(&mut self) {
        self.has_moved = true;
    }

    fn is_watched(&self, file: &File) -> bool {
        file.percent() >= WATCHED_PERCENT.min(self.lowest_part - self.lowest_part / 4)
    }

    fn review(&mut self) {
        // A page is at least half full, and as much again may come before the store's next word.
        let is_near = |file: &File| file.left_bytes() / 4 < self.queue_bytes_max;
        let is_tight = self.files.all().any(|(_, file)| self.is_watched(file) || is_near(file));
        self.is_tight = is_tight || self.files.has_on_way();
    }
}

impl Claim {
    /// Of a message of no special kind.
    pub(crate) fn of(message: &Message, treatment: Treatment) -> Self {
        Self { size: message.size(), disk_part: treatment.disk_part, ..Self::default() }
    }
}

impl Broker {
    /// What the store's own file has for messages; `None`: the store has not said yet.
    #[must_use]
    pub fn room(&self) -> Option<Room> {
        self.dispatcher.disk.files[FileId::OWN].room()
    }

    /// The store's own file is full: only its reserve is left, if that.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.dispatcher.disk.files[FileId::OWN].is_full()
    }

    /// The same for the file of the backlog of this name.
    #[must_use]
    pub fn backlog_is_full(&self, name: &str) -> bool {
        let mut places = (0u8..).zip(&self.dispatcher.limits.backlogs);
        places.any(|(at, file)| {
            *file.name == *name && self.dispatcher.disk.files[FileId::of(Some(at))].is_full()
        })
    }

    /// Stalled sessions that fill a disk. With `store.stalled_sessions_give_way` they miss new messages.
    pub fn stalled_sessions(&self) -> impl Iterator<Item = QueueStatus<'_>> {
        let stalled = self.dispatcher.disk.holders.keys().filter(|key| self.dispatcher.is_to_give_way(*key));
        stalled.map(|key| self.dispatcher.queue_status(&self.dispatcher.queues[key]))
    }
}

impl Dispatcher {
    /// Applies the rule to the copies of a message that are planned.
    ///
    /// # Errors
    /// Its publisher is to keep it.
    #[inline(never)]
    pub(super) fn plan_space(
        &self,
        plan: &mut [Planned],
        message: &Message,
        treatment: Treatment,
        can_refuse: bool,
    ) -> Result<(), PublishOutcome> {
        let whole = self.journal.whole();
        let is_urgent = !can_refuse || plan.iter().any(|planned| self.is_high_priority(planned.queue));
        let mut is_missed = false;
        for planned in plan.iter_mut().filter(|planned| planned.queued) {
            let claim = Claim { is_urgent, is_kept: planned.is_kept, ..Claim::of(message, treatment) };
            let Some(lack) = self.missing_space(planned.queue, claim) else { continue };
            // At its own bound a queue does not grow.
            if planned.verdict == Verdict::DropNew
                || planned.verdict == Verdict::DropOldest && lack.allows_trade()
            {
                continue;
            }
            is_missed |= lack == NoSpace::Stalled;
            let queue = &self.queues[planned.queue];
            let has_begun = |whole| queue.has_joined_since(self.moving_since.unwrap_or(whole));
            planned.verdict = match self.verdict_without_room(planned.queue, lack) {
                // Nothing of a commit is refused any more, and a queue gets all of it or nothing.
                Verdict::Refuse if whole.is_some() => Verdict::Accept,
                Verdict::DropNew if whole.is_some_and(has_begun) => Verdict::Accept,
                Verdict::Refuse if planned.is_kept || !can_refuse && lack == NoSpace::Part => {
                    Verdict::DropNew
                }
                Verdict::Refuse => return Err(PublishOutcome::QuotaExceeded),
                verdict => verdict,
            };
        }
        let is_promised = can_refuse && whole.is_none() && message.qos() != Qos::AtMostOnce;
        if is_missed && is_promised && !message.retain() && !plan.iter().any(|planned| self.takes(planned)) {
            return Err(PublishOutcome::QuotaExceeded);
        }
        Ok(())
    }

    /// Why the queue has no room on the disk for a message; `None`: it has.
    pub(crate) fn missing_space(&self, key: QueueKey, claim: Claim) -> Option<NoSpace> {
        let queue = &self.queues[key];
        if queue.is_volatile() {
            return None;
        }
        if self.limits.stalled_sessions_give_way && self.is_to_give_way(key) {
            return Some(NoSpace::Stalled);
        }
        let file = &self.disk.files[self.file_of(queue)];
        if self.disk.store_is_full() || file.is_exhausted() {
            return Some(NoSpace::Exhausted);
        }
        let (is_served, is_nearly_empty) = (self.is_served(key), queue.bytes() < NEARLY_EMPTY_BYTES);
        let percent = file.percent();
        if is_served && (is_nearly_empty || !queue.has_waiting()) {
            None
        } else if claim.is_kept && percent >= KEEP_QOS0_DISK_PERCENT {
            Some(NoSpace::Qos0)
        } else if claim.disk_part.is_some_and(|part| percent >= part) {
            Some(NoSpace::Part)
        } else if file.is_full() {
            let has_freed = self.disk.holders.freed_bytes(key, queue) >= u64::from(claim.size);
            let fits = claim.is_urgent && file.is_within(URGENT_EIGHTHS)
                || has_freed && file.is_within(REPLACING_EIGHTHS);
            (!fits).then_some(NoSpace::Full)
        } else {
            let fits = percent < SCARCE_PERCENT || is_served || is_nearly_empty || claim.is_urgent;
            (!fits).then_some(NoSpace::Unserved)
        }
    }

    /// What becomes of a message that lacks room in a queue.
    pub(super) fn verdict_without_room(&self, key: QueueKey, lack: NoSpace) -> Verdict {
        let queue = &self.queues[key];
        match lack {
            NoSpace::Stalled | NoSpace::Qos0 => Verdict::DropNew,
            // Nothing is promised to it beyond its connection, and it must not stop the others.
            NoSpace::Exhausted if self.disk.store_is_full() && queue.is_scratch() => Verdict::DropNew,
            NoSpace::Exhausted if self.disk.store_is_full() => Verdict::Refuse,
            _ if queue.overflow() == Overflow::DropTail => Verdict::DropNew,
            _ => match (self.displacing(key, lack), lack) {
                (Displacing::Now, NoSpace::Part) => Verdict::ReplaceCapped,
                (Displacing::Now, _) => Verdict::Replace,
                (Displacing::Never, NoSpace::Part) if queue.overflow() == Overflow::DropHead => {
                    Verdict::DropNew
                }
                (Displacing::Soon | Displacing::Never, _) => Verdict::Refuse,
            },
        }
    }

    /// The planned copies of a message have joined their queues.
    #[inline(never)]
    pub(super) fn count_joined(&mut self, plan: &[Planned], message: &Message) {
        let mut counted = 0u16;
        for planned in plan.iter().filter(|planned| planned.joined()) {
            let queue = &self.queues[planned.queue];
            let id = self.file_of(queue);
            self.disk.holders.use_freed(planned.queue, queue, message.size());
            // Queues share a message in each file.
            if !queue.is_volatile() && counted & id.bit() == 0 {
                counted |= id.bit();
                self.count_on_way(planned.queue, message);
            }
        }
    }

    /// The message takes room in the queue's file, and the store does not know yet.
    pub(super) fn count_on_way(&mut self, key: QueueKey, message: &Message) {
        let id = self.file_of(&self.queues[key]);
        let was_full = self.disk.files[id].is_full();
        self.disk.files.send(id, disk_bytes(message.size()), &mut self.journal);
        if self.disk.files[id].is_full() && !was_full {
            self.disk.next_review = Some(Mono(0));
        }
    }

    /// The queue's file takes a message that leaves another queue for it.
    pub(super) fn takes_transfer(&self, key: QueueKey) -> bool {
        let queue = &self.queues[key];
        queue.is_volatile()
            || !self.disk.store_is_full() && !self.disk.files[self.file_of(queue)].is_exhausted()
    }

    /// An operator's move within one file takes no more room than it frees, however full that is.
    pub(crate) fn has_room_to_move(&self, from: QueueKey, to: QueueKey) -> bool {
        self.file_of(&self.queues[from]) == self.file_of(&self.queues[to])
            || self.missing_space(to, Claim::default()).is_none()
    }

    /// An operator's move may take its next step. It frees what it takes, but only with the next checkpoint,
    /// and on a full disk it waits for that.
    pub(crate) fn may_move(&self) -> bool {
        let is_short = self.disk.files.all().any(|(_, file)| !file.is_within(REPLACING_EIGHTHS));
        !is_short || !self.disk.has_moved
    }

    /// Why a message is refused for the sake of this queue's disk, for people; `whose` names the queue.
    pub(super) fn explain_lack(&self, key: QueueKey, lack: NoSpace, whose: &str, filter: &str) -> String {
        let backlog = self.file_of(&self.queues[key]).backlog().filter(|_| !self.disk.store_is_full());
        let backlog = backlog.and_then(|at| self.limits.backlogs.get(usize::from(at)));
        let disk =
            backlog.map_or("the disk".into(), |file| format!("the file of the backlog \"{}\"", file.name));
        let state = match (self.is_served(key), self.is_connected(key)) {
            (true, _) => "",
            (false, true) => ", which acknowledges nothing",
            (false, false) => ", which is offline",
        };
        let percent = self.disk.files[self.file_of(&self.queues[key])].percent();
        match lack {
            NoSpace::Stalled => {
                format!("only {whose} subscribes to it{state} and has filled its part of {disk}")
            }
            NoSpace::Part | NoSpace::Qos0 => {
                format!("{disk} is {percent} % full, and the rule for \"{filter}\" leaves the rest to others")
            }
            NoSpace::Unserved => {
                format!("{disk} is nearly full, and it would have to be kept for {whose}{state}")
            }
            NoSpace::Full | NoSpace::Exhausted => {
                format!("{disk} is full, and it would have to be kept for {whose}{state}")
            }
        }
    }

    /// The file that the queue's messages go to.
    fn file_of(&self, queue: &Queue) -> FileId {
        let named = FileId::of(queue.backlog().filter(|_| queue.is_lasting()));
        if self.disk.files[named].is_in_use() { named } else { FileId::OWN }
    }

    /// Somebody takes from the queue. A bridge counts while its central broker is offline too: to keep its
    /// messages is what the gateway is for.
    fn is_served(&self, key: QueueKey) -> bool {
        self.is_of_bridge(key)
            || self.is_connected(key) && !self.disk.holders.is_stalled(key, &self.queues[key])
    }

    /// The queue has a consumer.
    pub(super) fn is_connected(&self, key: QueueKey) -> bool {
        match self.queues[key].owner() {
            Owner::Session(session) => self.sessions[session].conn.is_some(),
            Owner::Group(group) => self.group_is_connected(group),
        }
    }

    /// The queue is one of a bridge's.
    pub(super) fn is_of_bridge(&self, key: QueueKey) -> bool {
        self.client_of(key).is_some_and(|name| name.starts_with(LINK_PREFIX))
    }

    fn is_high_priority(&self, key: QueueKey) -> bool {
        self.client_of(key).and_then(Priority::split).is_some_and(|(_, priority)| priority == Priority::High)
    }

    fn client_of(&self, key: QueueKey) -> Option<&str> {
        match self.queues[key].owner() {
            Owner::Session(session) => Some(&self.sessions[session].client_id),
            Owner::Group(_) => None,
        }
    }

    /// This copy of a message gets to somebody.
    fn takes(&self, planned: &Planned) -> bool {
        match planned.sink {
            _ if planned.queued => planned.verdict != Verdict::DropNew,
            Sink::Session(session) => self.sessions[session].conn.is_some(),
            Sink::Group(group) => self.group_is_connected(group),
        }
    }

    /// The store says how much room a file has. `true`: its percentage has changed, and the disks are to be
    /// [reviewed](Self::review_holders).
    pub(crate) fn set_room(&mut self, backlog: Option<u8>, room: Option<Room>) -> bool {
        self.change_file(FileId::of(backlog), |file| file.set_room(room))
    }

    /// The store says whether a file takes anything at all. Returns the same as [`set_room`](Self::set_room).
    pub(crate) fn set_capacity(&mut self, backlog: Option<u8>, capacity: Capacity) -> bool {
        if backlog.is_none() {
            self.disk.store_is_full = capacity == Capacity::Full;
        }
        self.change_file(FileId::of(backlog), |file| file.set_capacity(capacity))
    }

    /// Counts the next batch that has become durable. `None`: there is none. Otherwise as
    /// [`set_room`](Self::set_room).
    pub(crate) fn count_next_durable(&mut self) -> Option<bool> {
        let (id, bytes) = self.disk.files.take_arrived(&self.journal)?;
        Some(self.change_file(id, |file| file.arrive(bytes)))
    }

    fn change_file(&mut self, id: FileId, change: impl FnOnce(&mut File)) -> bool {
        let file = &mut self.disk.files[id];
        let (percent, left) = (file.percent(), file.spare_bytes());
        change(file);
        let (is_news, has_more) = (file.percent() != percent, file.spare_bytes() > left);
        if has_more {
            self.disk.has_moved = false;
            self.budget.make_room();
        }
        self.disk.review();
        is_news
    }
}

impl NoSpace {
    /// A new message may take the place of an older one of its queue.
    fn allows_trade(self) -> bool {
        matches!(self, Self::Part | Self::Unserved | Self::Full)
    }
}
