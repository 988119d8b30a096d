//! How full each file is: what the store has counted, and what is on its way there.
//!
//! Bound: one entry for each file and each batch that is not durable yet.

use std::collections::VecDeque;
use std::ops::{Index, IndexMut};

use tidegate_model::Capacity;
use tidegate_model::limits::BACKLOGS_MAX;
use tidegate_model::storage::MessageSpace;

use super::ceiling::Ceiling;
use super::leftovers::BorrowedSpace;
use crate::state::journal::{CommitPoint, Journal};
use crate::state::queue::Queue;

/// The journal stops delaying a batch once the messages that are counted here take this many bytes. They
/// count as used space until their batch is durable, even if they are never written.
const HELD_BYTES_MAX: u64 = 64 << 10;

/// A file counts as less full only when its reserve divided by this number has become free. So it does not
/// accept and reject messages by turns.
const SLACK_DIVISOR: u64 = 8;

/// For so many checks of the disk, a checkpoint is expected to free the space of dropped leftovers.
const FREEING_CHECKS_MAX: u8 = 5;

/// Identifies a file whose space is counted: the store's own file (together with the scratch file), or the
/// file of a `[[backlog]]` table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileId(u8);

/// How full the store's own file and each file for backlogs is.
#[derive(Debug, Default)]
pub(super) struct DiskFiles {
    files: [FileUsage; BACKLOGS_MAX + 1],
    /// The bytes that are on their way to each file, by the commit point at which the store will have counted them.
    in_flight: VecDeque<(CommitPoint, FileId, u64)>,
}

/// How full one file is.
#[derive(Debug, Default)]
pub(super) struct FileUsage {
    /// The room that the store has last reported. `None`: the file is not in use.
    counted: Option<MessageSpace>,
    capacity: Capacity,
    in_flight_bytes: u64,
    /// The recent peak of the bytes in use, including those on their way to the file.
    used_bytes: u64,
    awaited: AwaitedSpace,
    /// The bytes in use when leftovers were last dropped for waiting publishers, and the checks since then.
    last_drop: Option<(u64, u8)>,
    /// The most room that the file has had in this run.
    peak_total: u64,
    /// What leftovers used beyond their half at the last check or drop.
    pub(super) borrowed: Option<BorrowedSpace>,
    /// The space that leftovers have freed in advance, and that no new message has taken yet.
    pub(super) freed_ahead_bytes: u64,
}

/// For how much room publishers wait until old messages are dropped from a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AwaitedSpace {
    #[default]
    Nothing,
    /// For any part of the reserve, which is enough if their consumers keep up.
    Reserve,
    /// The same since the last check, so no checkpoint was about to free that.
    ReserveStill,
    /// For the room in which new messages replace old ones.
    Backlog,
}

impl FileId {
    pub(super) const OWN: Self = Self(0);

    /// The file of the `[[backlog]]` table with this index, or else the store's own.
    pub(super) fn of(backlog: Option<u8>) -> Self {
        backlog.filter(|at| usize::from(*at) < BACKLOGS_MAX).map_or(Self::OWN, |at| Self(at + 1))
    }

    pub(super) fn backlog(self) -> Option<u8> {
        self.0.checked_sub(1)
    }

    /// The file's bit in a bit set of files.
    pub(super) fn bit(self) -> u16 {
        1 << self.0
    }
}

impl DiskFiles {
    /// The files that are in use.
    pub(super) fn all(&self) -> impl Iterator<Item = (FileId, &FileUsage)> {
        (0..).map(FileId).zip(&self.files).filter(|(_, file)| file.is_in_use())
    }

    /// The file that the queue's messages go to.
    pub(super) fn of(&self, queue: &Queue) -> FileId {
        let named = if queue.is_persistent() { FileId::of(queue.backlog()) } else { FileId::OWN };
        if self[named].is_in_use() { named } else { FileId::OWN }
    }

    /// Counts `bytes` of new messages as used space of the file `id`, until the store has written and counted
    /// them.
    pub(super) fn send(&mut self, id: FileId, bytes: u64, journal: &mut Journal) {
        let point = journal.commit_point();
        let same_batch = self.in_flight.iter_mut().rev().take_while(|(at, ..)| at.is_same(point));
        match same_batch.into_iter().find(|(_, file, _)| *file == id) {
            Some((.., sum)) => *sum += bytes,
            None => self.in_flight.push_back((point, id, bytes)),
        }
        self[id].in_flight_bytes += bytes;
        let open = self.in_flight.iter().rev().take_while(|(at, ..)| at.is_same(point));
        if open.map(|(.., sum)| sum).sum::<u64>() >= HELD_BYTES_MAX {
            journal.end_hold();
        }
        self[id].update_used_bytes();
    }

    /// Removes the oldest record of bytes that were sent to the store, if they are on disk by now. Returns
    /// their file and their number.
    pub(super) fn take_arrived(&mut self, journal: &Journal) -> Option<(FileId, u64)> {
        let (at, ..) = self.in_flight.front()?;
        if !journal.is_durable(*at) {
            return None;
        }
        self.in_flight.pop_front().map(|(_, id, bytes)| (id, bytes))
    }
}

impl Index<FileId> for DiskFiles {
    type Output = FileUsage;

    fn index(&self, id: FileId) -> &FileUsage {
        &self.files[usize::from(id.0)]
    }
}

impl IndexMut<FileId> for DiskFiles {
    fn index_mut(&mut self, id: FileId) -> &mut FileUsage {
        &mut self.files[usize::from(id.0)]
    }
}

impl FileUsage {
    fn is_in_use(&self) -> bool {
        self.counted.is_some() || self.capacity == Capacity::Full
    }

    /// The file's total and used space. Messages that are still to be written count as used.
    pub(super) fn room(&self) -> Option<MessageSpace> {
        self.counted.map(|room| MessageSpace { used: self.used_bytes, ..room })
    }

    pub(super) fn percent(&self) -> u8 {
        if self.capacity == Capacity::Full { 100 } else { self.room().map_or(0, |room| room.percent()) }
    }

    /// The bytes that are left until the file is full, without its reserve.
    pub(super) fn left_bytes(&self) -> u64 {
        self.room().map_or(0, |room| room.total.saturating_sub(room.used))
    }

    /// The bytes that are left until the file's reserve is used up too.
    pub(super) fn spare_bytes(&self) -> u64 {
        match (self.capacity, self.room()) {
            (Capacity::Full, _) => 0,
            (Capacity::Free, None) => u64::MAX,
            (Capacity::Free, Some(room)) => (room.total + room.reserve).saturating_sub(room.used),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        !self.is_below(Ceiling::Full)
    }

    /// What others may take back from leftovers. Another program may take each block that becomes free, so drops
    /// that admit no message stop at half of the most room that the file has had.
    pub(super) fn reclaimable(&self) -> Option<BorrowedSpace> {
        let may_drop = self.is_below(Ceiling::Replacing) || self.used_bytes > self.peak_total / 2;
        if may_drop { self.borrowed } else { None }
    }

    /// The percentage in use, if what leftovers have borrowed counts as free, apart from `except_bytes`.
    pub(super) fn percent_unborrowed(&self, except_bytes: u64) -> u8 {
        let free_bytes = self.borrowed.map_or(0, |borrowed| borrowed.bytes).saturating_sub(except_bytes);
        match self.room() {
            Some(room) if free_bytes > 0 => {
                MessageSpace { used: room.used.saturating_sub(free_bytes), ..room }.percent()
            }
            _ => self.percent(),
        }
    }

    pub(super) fn is_exhausted(&self) -> bool {
        !self.is_below(Ceiling::Exhausted)
    }

    pub(super) fn is_below(&self, ceiling: Ceiling) -> bool {
        self.capacity == Capacity::Free && self.room().is_none_or(|room| room.used < ceiling.bytes(room))
    }

    pub(super) fn set_room(&mut self, room: Option<MessageSpace>) {
        self.counted = room;
        self.peak_total = self.peak_total.max(room.map_or(0, |room| room.total));
        self.update_used_bytes();
    }

    pub(super) fn set_capacity(&mut self, capacity: Capacity) {
        self.capacity = capacity;
    }

    /// Stops counting `bytes` as still to be written, because the store's own count includes them now.
    pub(super) fn arrive(&mut self, bytes: u64) {
        self.in_flight_bytes -= bytes;
        self.update_used_bytes();
    }

    /// Records that a publisher waits for space in this file.
    pub(super) fn await_room(&mut self, awaited: AwaitedSpace) {
        self.awaited = self.awaited.max(awaited);
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.awaited != AwaitedSpace::Nothing
    }

    /// Whether more leftovers may be dropped for waiting publishers at this check. A slow card would otherwise lose
    /// some at each check, until its checkpoint has freed the first ones.
    pub(super) fn take_turn_to_drop(&mut self) -> bool {
        if let Some((_, checks)) = &mut self.last_drop
            && *checks < FREEING_CHECKS_MAX
        {
            *checks += 1;
            return false;
        }
        self.last_drop = Some((self.used_bytes, 0));
        true
    }

    /// Returns what publishers wait for, and forgets it.
    pub(super) fn take_awaited(&mut self) -> AwaitedSpace {
        std::mem::take(&mut self.awaited)
    }

    /// Updates `used_bytes`. It follows every rise but ignores a small fall, so that a file at its limit does
    /// not accept and reject messages by turns.
    fn update_used_bytes(&mut self) {
        let MessageSpace { used, reserve, .. } = self.counted.unwrap_or_default();
        let now = used + self.in_flight_bytes;
        if now > self.used_bytes || now + reserve / SLACK_DIVISOR < self.used_bytes {
            self.used_bytes = now;
        }
        self.last_drop.take_if(|(used_bytes, _)| self.used_bytes < *used_bytes);
    }
}
