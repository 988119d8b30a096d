//! How full each file is: what the store has counted, and what is on its way there.
//!
//! Bound: one entry for each file and each batch that is not durable yet.

use std::collections::VecDeque;
use std::ops::{Index, IndexMut};

use tidegate_model::Capacity;
use tidegate_model::limits::BACKLOGS_MAX;
use tidegate_model::storage::Room;

use crate::journal::{Journal, Moment};
use crate::queue::Queue;

/// Messages count until their batch is durable, even if they are cancelled. So while space is short, a batch
/// is held for so many bytes at most.
const HELD_BYTES_MAX: u64 = 64 << 10;

/// A file counts as less full only when this part of its reserve has become free. So it does not take and
/// refuse messages by turns.
const SLACK_PART: u64 = 8;

/// The store's own file, which counts the scratch file too, or a file for backlogs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileId(u8);

/// All files.
#[derive(Debug, Default)]
pub(super) struct Files {
    files: [File; BACKLOGS_MAX + 1],
    /// What has joined queues, by the moments at which the store will have counted it.
    on_way: VecDeque<(Moment, FileId, u64)>,
}

/// How full one file is.
#[derive(Debug, Default)]
pub(super) struct File {
    /// As the store has said; `None`: the file is not in use.
    counted: Option<Room>,
    capacity: Capacity,
    on_way_bytes: u64,
    /// The most that was in use lately, with what was on its way.
    used_bytes: u64,
    /// A publisher waits for older messages to make room.
    is_awaited: bool,
}

impl FileId {
    pub(super) const OWN: Self = Self(0);

    /// The file for backlogs at this place of the configuration, or else the store's own.
    pub(super) fn of(backlog: Option<u8>) -> Self {
        backlog.filter(|at| usize::from(*at) < BACKLOGS_MAX).map_or(Self::OWN, |at| Self(at + 1))
    }

    pub(super) fn backlog(self) -> Option<u8> {
        self.0.checked_sub(1)
    }

    /// For sets of files.
    pub(super) fn bit(self) -> u16 {
        1 << self.0
    }
}

impl Files {
    /// Those in use.
    pub(super) fn all(&self) -> impl Iterator<Item = (FileId, &File)> {
        (0..).map(FileId).zip(&self.files).filter(|(_, file)| file.is_in_use())
    }

    /// The file that the queue's messages go to.
    pub(super) fn of(&self, queue: &Queue) -> FileId {
        let named = FileId::of(queue.backlog().filter(|_| queue.is_lasting()));
        if self[named].is_in_use() { named } else { FileId::OWN }
    }

    /// So many bytes for a file have joined the open batch.
    pub(super) fn send(&mut self, id: FileId, bytes: u64, journal: &mut Journal) {
        let moment = journal.moment();
        let same_batch = self.on_way.iter_mut().rev().take_while(|(at, ..)| at.is_same(moment));
        match same_batch.into_iter().find(|(_, file, _)| *file == id) {
            Some((.., sum)) => *sum += bytes,
            None => self.on_way.push_back((moment, id, bytes)),
        }
        self[id].on_way_bytes += bytes;
        let open = self.on_way.iter().rev().take_while(|(at, ..)| at.is_same(moment));
        if open.map(|(.., sum)| sum).sum::<u64>() >= HELD_BYTES_MAX {
            journal.end_hold();
        }
        self[id].follow();
    }

    /// Something that was sent has not arrived.
    pub(super) fn has_on_way(&self) -> bool {
        !self.on_way.is_empty()
    }

    /// The next of what was sent, if it has become durable.
    pub(super) fn take_arrived(&mut self, journal: &Journal) -> Option<(FileId, u64)> {
        self.on_way.front().filter(|(at, ..)| journal.is_durable(*at))?;
        self.on_way.pop_front().map(|(_, id, bytes)| (id, bytes))
    }
}

impl Index<FileId> for Files {
    type Output = File;

    fn index(&self, id: FileId) -> &File {
        &self.files[usize::from(id.0)]
    }
}

impl IndexMut<FileId> for Files {
    fn index_mut(&mut self, id: FileId) -> &mut File {
        &mut self.files[usize::from(id.0)]
    }
}

impl File {
    fn is_in_use(&self) -> bool {
        self.counted.is_some() || self.capacity == Capacity::Full
    }

    /// With what is on its way.
    pub(super) fn room(&self) -> Option<Room> {
        self.counted.map(|room| Room { used: self.used_bytes, ..room })
    }

    pub(super) fn percent(&self) -> u8 {
        if self.capacity == Capacity::Full { 100 } else { self.room().map_or(0, |room| room.percent()) }
    }

    /// Bytes until it is full.
    pub(super) fn left_bytes(&self) -> u64 {
        self.room().map_or(0, |room| room.total.saturating_sub(room.used))
    }

    /// Bytes until its reserve is used up too.
    pub(super) fn spare_bytes(&self) -> u64 {
        match (self.capacity, self.room()) {
            (Capacity::Full, _) => 0,
            (Capacity::Free, None) => u64::MAX,
            (Capacity::Free, Some(room)) => (room.total + room.reserve).saturating_sub(room.used),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        !self.is_within(0)
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.spare_bytes() == 0
    }

    /// Less than so many eighths of its reserve are in use.
    pub(super) fn is_within(&self, eighths: u64) -> bool {
        self.capacity == Capacity::Free
            && self.room().is_none_or(|room| room.used < room.total + room.reserve / 8 * eighths)
    }

    pub(super) fn set_room(&mut self, room: Option<Room>) {
        self.counted = room;
        self.follow();
    }

    pub(super) fn set_capacity(&mut self, capacity: Capacity) {
        self.capacity = capacity;
    }

    /// The store has counted so much of what was on its way.
    pub(super) fn arrive(&mut self, bytes: u64) {
        self.on_way_bytes -= bytes;
        self.follow();
    }

    /// Notes whether a publisher waits; returns whether one did.
    pub(super) fn set_awaited(&mut self, is_awaited: bool) -> bool {
        std::mem::replace(&mut self.is_awaited, is_awaited)
    }

    fn follow(&mut self) {
        let Room { used, reserve, .. } = self.counted.unwrap_or_default();
        let now = used + self.on_way_bytes;
        if now > self.used_bytes || now + reserve / SLACK_PART < self.used_bytes {
            self.used_bytes = now;
        }
    }
}
