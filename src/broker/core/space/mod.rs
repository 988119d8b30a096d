//! Disk space. [`DiskSpace`] decides whether a message may join a queue, or who gives way.
//!
//! One rule holds for the store's file, the scratch file and the files for backlogs:
//!
//! 1. Nothing that was promised is dropped before the disk is 95 % full.
//! 2. Then [`leftovers`] give way: they stop growing, and whoever needs room takes their [`oldest`] messages, until
//!    all of them together use half of the disk.
//! 3. After that, publishers are rejected. What was never promised stops at 80 %: `keep_qos0` and `best_effort`.
//!
//! A policy that an operator wrote keeps its meaning: `drop-head`, `drop-tail`, `block` and `disk_part`. Before any
//! of this, expired messages leave, and a stalled client whose session ends with its connection is disconnected if
//! it uses much ([`tracked_queues`]).
//!
//! A consumer that may only be restarting has a [grace](crate::state::session::grace), and leftovers drop a message
//! together with its [`sharers`]. The [`ceiling`] table says how full each message may make its file.
//!
//! [`DiskSpace`] only decides. `publish` applies its decision to a new message, and `full_disk` removes old ones.
//! While there is plenty of room a message meets one comparison, [`DiskSpace::is_tight`].

mod backlogs;
mod ceiling;
mod dead_letters;
mod drop_dead_letters;
mod files;
mod footprints;
mod full_disk;
mod leftovers;
mod oldest;
mod report;
mod sharers;
#[cfg(test)]
mod tests;
mod tracked_queues;

use tidegate_model::limits::{KEEP_QOS0_DISK_PERCENT, WHOLE_DISK};
use tidegate_model::status::QueueKind;
use tidegate_model::storage::{MessageSpace, disk_bytes};
use tidegate_model::{BrokerConfig, Capacity, Mono, QueueKey};

use super::queues::owners::QueueOwnerView;
use crate::state::demand::{DiskClaim, ShortageCause};
use crate::state::journal::Journal;
use crate::state::queue::Queue;
use crate::state::queue::cache::MemoryBudget;
use crate::state::queue::table::Queues;
use crate::state::session::grace::Graces;
use ceiling::{Ceiling, ConsumerClass};
use dead_letters::DeadLetterTallies;
pub(crate) use dead_letters::RejectedBy;
pub(crate) use drop_dead_letters::DeadLetterRoom;
use files::{DiskFiles, FileId, FileUsage};
use footprints::QueueFootprints;
use oldest::PendingDrops;
pub(super) use oldest::{DisplacementTiming, PendingDrop};
pub(super) use tracked_queues::DiskWatchState;
use tracked_queues::TrackedQueues;

/// From this percentage on a disk counts as filling.
pub const FILLING_PERCENT: u8 = 80;
/// From this percentage on, leftovers give way, and the rest of a disk is kept for bridges and for consumers that
/// acknowledge.
pub const SCARCE_PERCENT: u8 = 95;
/// A queue with fewer bytes is nearly empty.
const NEARLY_EMPTY_BYTES: u64 = 256 << 10;
/// From this percentage of a disk on, the broker checks for expired messages and stalled clients every
/// second.
const WATCHED_PERCENT: u8 = 50;
/// While a central broker rejects everything, a message for it may take the rest of the reserve divided by this number.
const TRIAL_DIVISOR: u64 = 2;
/// The same, while another message is in flight.
const FURTHER_TRIAL_DIVISOR: u64 = 1024;

/// How full the broker's disks are, and which queues fill them.
#[derive(Debug, Default)]
pub struct DiskSpace {
    /// Set while the store accepts no new message at all.
    store_is_full: bool,
    files: DiskFiles,
    tracked: TrackedQueues,
    graces: Graces,
    footprints: QueueFootprints,
    pub(super) dead_letters: DeadLetterTallies,
    pending_drops: PendingDrops,
    is_tight: bool,
    next_review: Option<Mono>,
    /// Set if an operator has moved messages since the store last reported more room.
    has_moved: bool,
    /// The lowest `disk_part` of any topic rule: the percentage at which the disk first counts as full for
    /// some topic.
    lowest_part: u8,
    /// The most bytes that may be on their way to the store.
    store_queue_bytes_max: u64,
    cache_bytes_max: usize,
    stalled_sessions_give_way: bool,
    backlog_names: Vec<Box<str>>,
}

/// Why a message finds no disk space, and whether older messages can be dropped for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DiskShortage {
    pub(crate) cause: ShortageCause,
    pub(crate) displacing: DisplacementTiming,
}

impl DiskSpace {
    pub(crate) fn new(limits: &BrokerConfig) -> Self {
        Self {
            dead_letters: DeadLetterTallies::new(limits.drops_unconfirmed_dead_letters),
            lowest_part: limits.topic_rules.iter().map(|rule| rule.disk_part).min().unwrap_or(WHOLE_DISK),
            store_queue_bytes_max: limits.store_queue_bytes_max,
            cache_bytes_max: limits.queue_window_bytes_max as usize,
            stalled_sessions_give_way: limits.stalled_sessions_give_way,
            backlog_names: limits.backlogs.iter().map(|file| file.name.clone()).collect(),
            ..Self::default()
        }
    }

    /// The room for messages in the store's own file. `None`: the store has not reported it yet.
    pub fn room(&self) -> Option<MessageSpace> {
        self.files[FileId::OWN].room()
    }

    /// Whether the store's own file is full: only its reserve is left, if that.
    pub fn is_full(&self) -> bool {
        self.files[FileId::OWN].is_full()
    }

    /// Whether the store accepts no new message at all.
    #[inline]
    pub(crate) fn store_is_full(&self) -> bool {
        self.store_is_full
    }

    /// Whether disk space must be checked for each message, because a file is filling up, or could be full
    /// before the store's next report.
    #[inline]
    pub(crate) fn is_tight(&self) -> bool {
        self.is_tight
    }

    /// Why the disk has no room for a message in the queue `key`. `None`: the message may join the queue.
    pub(crate) fn shortage(
        &self,
        key: QueueKey,
        claim: DiskClaim,
        queues: &Queues,
        owners: QueueOwnerView<'_>,
    ) -> Option<DiskShortage> {
        let cause = self.missing_space(key, claim, &queues[key], owners)?;
        Some(DiskShortage { cause, displacing: self.displacing(key, cause, queues, owners) })
    }

    /// Why the message that `claim` describes gets no disk space in `queue`. `None`: it may join the queue.
    fn missing_space(
        &self,
        key: QueueKey,
        claim: DiskClaim,
        queue: &Queue,
        owners: QueueOwnerView<'_>,
    ) -> Option<ShortageCause> {
        if queue.is_volatile() {
            return None;
        }
        let file = &self.files[self.files.of(queue)];
        let is_unpromised = claim.is_kept || claim.is_best_effort;
        if self.misses_new(key, queue, owners) {
            return Some(if is_unpromised { ShortageCause::Qos0 } else { ShortageCause::Stalled });
        } else if self.store_is_full {
            return Some(ShortageCause::StoreFull);
        } else if file.is_exhausted() {
            return Some(ShortageCause::Exhausted);
        }

        let consumer = self.consumer_class(key, queue, claim.size, owners);
        // Find a best-effort queue's own disk usage, which must not count as borrowed space that it can take back.
        let own_bytes = || if owners.is_best_effort(queue) { self.footprints.of(queue).bytes() } else { 0 };
        if !claim.is_urgent && self.exceeds_trial_size(claim.size, queue, owners) {
            Some(ShortageCause::Full)
        } else if consumer == ConsumerClass::KeepsUp {
            None
        } else if is_unpromised && file.percent_unborrowed(own_bytes()) >= KEEP_QOS0_DISK_PERCENT {
            Some(ShortageCause::Qos0)
        } else if claim.disk_part.is_some_and(|part| file.percent_unborrowed(0) >= part) {
            Some(ShortageCause::Part)
        } else if file.is_below(Ceiling::of(consumer, claim.is_urgent)) {
            None
        } else {
            Some(if file.is_full() { ShortageCause::Full } else { ShortageCause::Unserved })
        }
    }

    /// How the queue's consumer is doing, for a new message of `size` bytes.
    fn consumer_class(
        &self,
        key: QueueKey,
        queue: &Queue,
        size: u32,
        owners: QueueOwnerView<'_>,
    ) -> ConsumerClass {
        let is_served = self.tracked.is_served(key, queue, owners);
        let is_nearly_empty = queue.bytes() < NEARLY_EMPTY_BYTES;
        let is_full = self.files[self.files.of(queue)].is_full();
        if is_served && (is_nearly_empty || !queue.has_waiting()) {
            ConsumerClass::KeepsUp
        } else if is_full && self.tracked.freed_bytes(key, queue) >= u64::from(size) {
            ConsumerClass::Drains
        } else if is_served || is_nearly_empty {
            ConsumerClass::Behind
        } else {
            ConsumerClass::Stalled
        }
    }

    /// Whether a message of `size` bytes is too large to find out if a central broker accepts again, after its
    /// rejections have filled the disk. A forbidden camera would otherwise use up the reserve, so that no reading
    /// could pass and make the dead letters give way.
    fn exceeds_trial_size(&self, size: u32, queue: &Queue, owners: QueueOwnerView<'_>) -> bool {
        let file = &self.files[self.files.of(queue)];
        let is_on_trial = self.dead_letters.has_unconfirmed()
            && !file.is_below(Ceiling::Replacing)
            && file.reclaimable().is_none()
            && owners.is_bridge(queue);
        let divisor = if queue.unsettled() == 0 { TRIAL_DIVISOR } else { FURTHER_TRIAL_DIVISOR };
        is_on_trial && disk_bytes(size) > file.spare_bytes() / divisor
    }

    /// Tells people why a queue has no room. `whose` names the queue, `filter` the rule for the topic.
    pub(crate) fn explain(
        &self,
        key: QueueKey,
        queue: &Queue,
        cause: ShortageCause,
        owners: QueueOwnerView<'_>,
        whose: &str,
        filter: &str,
    ) -> String {
        let id = self.files.of(queue);
        let backlog = if self.store_is_full { None } else { id.backlog() };
        let backlog = backlog.and_then(|at| self.backlog_names.get(usize::from(at)));
        let disk = backlog.map_or("the disk".into(), |name| format!("the file of the backlog \"{name}\""));
        let state = match (self.tracked.is_served(key, queue, owners), owners.is_connected(queue)) {
            (true, _) => "",
            (false, true) => ", which acknowledges nothing",
            (false, false) if owners.kind(queue) == QueueKind::Named => ", which has no connected consumer",
            (false, false) => ", which is offline",
        };
        let percent = self.files[id].percent();
        match cause {
            ShortageCause::Stalled => {
                format!("only {whose} subscribes to it{state} and has filled its part of {disk}")
            }
            ShortageCause::Part | ShortageCause::Qos0 => {
                format!("{disk} is {percent} % full, and the rule for \"{filter}\" leaves the rest to others")
            }
            ShortageCause::Unserved => {
                format!("{disk} is nearly full, and it would have to be kept for {whose}{state}")
            }
            ShortageCause::Full | ShortageCause::Exhausted | ShortageCause::StoreFull => {
                format!("{disk} is full, and it would have to be kept for {whose}{state}")
            }
        }
    }

    /// Whether the file that holds `queue` has room for a message that is moved there from another queue.
    pub(crate) fn has_room_for_transfer(&self, queue: &Queue) -> bool {
        queue.is_volatile() || (!self.store_is_full && !self.files[self.files.of(queue)].is_exhausted())
    }

    /// Whether an operator may move messages between these queues. A move within one file needs no more room
    /// than it frees, however full the file is.
    pub(crate) fn has_room_to_move(
        &self,
        from: QueueKey,
        to: QueueKey,
        queues: &Queues,
        owners: QueueOwnerView<'_>,
    ) -> bool {
        self.files.of(&queues[from]) == self.files.of(&queues[to])
            || self.missing_space(to, DiskClaim::default(), &queues[to], owners).is_none()
    }

    /// Whether an operator's command that moves messages between queues may move more now. Their old copies
    /// take disk space until the store's next checkpoint, so the command pauses between batches while any
    /// file has reached [`Ceiling::Replacing`].
    pub(crate) fn may_move(&self) -> bool {
        !self.has_moved || self.files.all().all(|(_, file)| file.is_below(Ceiling::Replacing))
    }

    /// Records that an operator has moved a message between queues. On a full disk,
    /// [`may_move`](Self::may_move) can then pause further moves until space is freed or the periodic check
    /// runs.
    pub(crate) fn record_move(&mut self) {
        self.has_moved = true;
    }

    /// Counts the disk space of a published message of `size` bytes that has joined the queues `keys`.
    #[inline(never)]
    pub(crate) fn record_joined(
        &mut self,
        keys: impl Iterator<Item = QueueKey>,
        size: u32,
        queues: &Queues,
        journal: &mut Journal,
    ) {
        let mut counted = 0u16;
        for key in keys {
            let queue = &queues[key];
            self.tracked.use_freed(key, queue, size);
            // Count the message once for each file, since the queues in one file share it.
            let file = self.files.of(queue).bit();
            if !queue.is_volatile() && counted & file == 0 {
                counted |= file;
                self.count_in_flight_bytes(queue, size, journal);
            }
        }
    }

    /// Counts a message of `size` bytes against the queue's file until the store has counted it.
    pub(crate) fn count_in_flight_bytes(&mut self, queue: &Queue, size: u32, journal: &mut Journal) {
        let id = self.files.of(queue);
        let was_full = self.files[id].is_full();
        self.files.send(id, disk_bytes(size), journal);
        if self.files[id].is_full() && !was_full {
            self.next_review = Some(Mono(0));
        }
    }

    /// Whether the store has room for a row that the gateway adds itself: a device's first retained state, or the copies
    /// of a reported command. If so, its `bytes` count as used.
    pub(crate) fn admit_new_row(&mut self, bytes: u64, is_urgent: bool, journal: &mut Journal) -> bool {
        let ceiling = if is_urgent { Ceiling::Urgent } else { Ceiling::FirstStates };
        let has_room = self.files[FileId::OWN].is_below(ceiling);
        if has_room && self.is_tight {
            self.files.send(FileId::OWN, bytes, journal);
        }
        has_room
    }

    /// Sets a file's total and used space as the store reports them. Returns whether the percentage in use
    /// has changed, so that the caller must check the queues again.
    pub(crate) fn set_room(
        &mut self,
        backlog: Option<u8>,
        room: Option<MessageSpace>,
        budget: &mut MemoryBudget,
    ) -> bool {
        self.change_file(FileId::of(backlog), budget, |file| file.set_room(room))
    }

    /// Records the store's report of whether a file can take messages; one that cannot counts as 100 % used.
    /// `backlog` is the index of a `[[backlog]]` file, or `None` for the store's own. Returns whether the
    /// percentage in use has changed, so that the caller must check the queues again.
    pub(crate) fn set_capacity(
        &mut self,
        backlog: Option<u8>,
        capacity: Capacity,
        budget: &mut MemoryBudget,
    ) -> bool {
        if backlog.is_none() {
            self.store_is_full = capacity == Capacity::Full;
        }
        self.change_file(FileId::of(backlog), budget, |file| file.set_capacity(capacity))
    }

    /// Stops estimating the disk space of batches that are now durable, since the store counts them. Returns
    /// `true` as soon as a file's percentage in use changes: the caller then checks the queues, and calls
    /// this again.
    pub(crate) fn count_durable(&mut self, journal: &Journal, budget: &mut MemoryBudget) -> bool {
        while let Some((id, bytes)) = self.files.take_arrived(journal) {
            if self.change_file(id, budget, |file| file.arrive(bytes)) {
                return true;
            }
        }
        false
    }

    /// Applies `change` to a file's state, lets waiting publishers try again if space has become free, and
    /// updates whether each message needs a check for space. Returns whether the percentage in use has
    /// changed.
    fn change_file(
        &mut self,
        id: FileId,
        budget: &mut MemoryBudget,
        change: impl FnOnce(&mut FileUsage),
    ) -> bool {
        let file = &mut self.files[id];
        let percent = file.percent();
        let spare = file.spare_bytes();
        change(file);
        if file.spare_bytes() > spare {
            self.has_moved = false;
            budget.make_room();
        }
        // Count a file as nearly full with a safety factor of 4: the store's pages may be only half full, and its
        // queue may fill a second time before its next report.
        let is_near = |file: &FileUsage| file.left_bytes() / 4 < self.store_queue_bytes_max;
        self.is_tight = self.files.all().any(|(_, file)| self.is_watched(file) || is_near(file));
        self.files[id].percent() != percent
    }

    fn is_watched(&self, file: &FileUsage) -> bool {
        // Start watching at three quarters of the lowest `disk_part`, if that is sooner: its topics are rejected
        // early.
        file.percent() >= WATCHED_PERCENT.min(self.lowest_part - self.lowest_part / 4)
    }

    /// When the queues of a filling disk are next checked for expired messages and stalled consumers.
    #[inline]
    pub(crate) fn next_review(&self) -> Option<Mono> {
        self.next_review
    }

    /// Whether the periodic check for expired messages and stalled consumers is due. If so, its timer is
    /// cleared, and the caller must run the check now.
    #[inline]
    pub(crate) fn take_due_review(&mut self, now: Mono) -> bool {
        let is_due = self.next_review.take_if(|at| *at <= now).is_some();
        if is_due {
            self.has_moved = false;
        }
        is_due
    }
}
