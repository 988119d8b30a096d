//! Watches the queues that hold much: removes what has expired there, and finds the clients that take
//! nothing.
//!
//! Bounds: an entry for each queue that is not nearly empty. All queues are looked at when a disk's
//! percentage changes, and once a second while a disk is half full.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tidegate_model::api::SessionExpiry;
use tidegate_model::api::table::{QueueKey, SessionKey};
use tidegate_model::storage::{Room, disk_bytes};
use tidegate_model::time::{Mono, Now};

use super::files::FileId;
use super::{FILLING_PERCENT, NEARLY_EMPTY_BYTES, SCARCE_PERCENT};
use crate::dispatch::Dispatcher;
use crate::queue::expiry::Pass;
use crate::queue::{Load, Owner, Queue};

/// Time between two checks at a disk that is watched.
const CHECK_MILLIS: u64 = 1_000;
/// A consumer that acknowledges nothing for so long is stalled.
const STALL_MILLIS: u64 = 30_000;
/// It is sooner, if a quarter of the room has joined its queue meanwhile.
const FLOODED_STALL_MILLIS: u64 = 3_000;
/// A consumer takes next to nothing if its queue grows by so many times what it acknowledges.
const TRICKLE_TIMES: u64 = 10;
/// A queue holds much from this part of the room on.
const MUCH_PART: u64 = 20;
/// Percent of the room for all stalled sessions together. From here on, those that hold much give way.
const STALLED_PERCENT: u64 = 50;
/// From here on all of them do. The difference is for devices that only sleep beside a forgotten session.
const STALLED_PERCENT_MAX: u64 = 60;
/// A session gives way until the disk is so many percent below the mark at which it began.
const SLACK_PERCENT: u8 = 3;
/// The largest queues, whose first messages stay in memory for a check of their expiry.
const SWEPT_MAX: usize = 16;

/// The queues that are not nearly empty, as of the last check.
#[derive(Debug, Default)]
pub(super) struct Holders {
    all: BTreeMap<QueueKey, Holder>,
    /// The largest ones on disks that are watched.
    swept: Vec<QueueKey>,
    /// Some disk is watched.
    is_watching: bool,
}

#[derive(Clone, Copy, Debug)]
struct Holder {
    serial: u32,
    /// When it became a holder.
    first: Progress,
    /// When its consumer was last seen to acknowledge something, or to be offline.
    last: Progress,
    is_stalled: bool,
    /// It is a stalled session's, and fills the disk.
    is_to_give_way: bool,
    /// While its file is full: what its consumer acknowledges beyond so many bytes is room for new messages
    /// of this queue.
    freed_from: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Progress {
    at: Mono,
    bytes: u64,
    settled_bytes: u64,
    /// Its consumer is connected, and its next messages are not in a file that is unavailable.
    can_take: bool,
}

impl Holders {
    pub(super) fn keys(&self) -> impl Iterator<Item = QueueKey> {
        self.all.keys().copied()
    }

    /// Its consumer is connected and acknowledges nothing.
    pub(super) fn is_stalled(&self, key: QueueKey, queue: &Queue) -> bool {
        self.get(key, queue).is_some_and(|holder| holder.is_stalled && holder.has_not_moved(queue))
    }

    /// Bytes that the queue's consumer has freed since the file is full, and that no new message has taken.
    pub(super) fn freed_bytes(&self, key: QueueKey, queue: &Queue) -> u64 {
        let from = self.get(key, queue).and_then(|holder| holder.freed_from);
        from.map_or(0, |from| queue.settled_bytes().saturating_sub(from))
    }

    /// A message has joined the queue.
    pub(super) fn use_freed(&mut self, key: QueueKey, queue: &Queue, size: u32) {
        if let Some(from) = self.all.get_mut(&key).and_then(|holder| holder.freed_from.as_mut()) {
            *from = (*from + u64::from(size)).min(queue.settled_bytes());
        }
    }

    fn get(&self, key: QueueKey, queue: &Queue) -> Option<&Holder> {
        self.all.get(&key).filter(|holder| holder.serial == queue.serial())
    }
}

impl Holder {
    fn new(serial: u32, now: Progress) -> Self {
        Self { serial, first: now, last: now, is_stalled: false, is_to_give_way: false, freed_from: None }
    }

    fn has_not_moved(&self, queue: &Queue) -> bool {
        self.last.settled_bytes == queue.settled_bytes()
    }

    fn follow(&mut self, now: Progress, room: Option<Room>, is_full: bool) {
        if !now.can_take || !self.last.can_take || now.settled_bytes != self.last.settled_bytes {
            self.last = now;
        }
        let has_waited = |millis| now.at >= self.last.at.plus_millis(millis);
        let is_flooded = room.is_some_and(|room| now.bytes.saturating_sub(self.last.bytes) > room.total / 4);
        self.is_stalled = has_waited(STALL_MILLIS)
            || is_flooded && (now.settled_bytes == 0 || has_waited(FLOODED_STALL_MILLIS));
        self.freed_from = is_full.then(|| self.freed_from.unwrap_or(now.settled_bytes));
    }

    fn is_nearly_stalled(&self, queue: &Queue) -> bool {
        let taken = queue.settled_bytes() - self.first.settled_bytes;
        taken.saturating_mul(TRICKLE_TIMES) < queue.bytes().saturating_sub(self.first.bytes)
    }
}

impl Dispatcher {
    /// Some disk is so full that expired messages are worth a check each second.
    pub(crate) fn is_short_of_disk(&self) -> bool {
        self.disk.holders.is_watching
    }

    /// The queue's first messages are looked at each second, whoever consumes it.
    pub(crate) fn is_swept(&self, key: QueueKey) -> bool {
        self.disk.holders.swept.contains(&key)
    }

    /// The queue is a session's that fills its disk, and is still offline or has acknowledged nothing since.
    pub(super) fn is_to_give_way(&self, key: QueueKey) -> bool {
        let Some(queue) = self.queues.get(key) else { return false };
        let holder = self.disk.holders.get(key, queue).filter(|holder| holder.is_to_give_way);
        holder.is_some_and(|holder| {
            holder.has_not_moved(queue) && (holder.is_stalled || !self.is_connected(key))
        })
    }

    /// Steps 1 and 3 of the rule. Returns the queues to ask [`stalled_clients`](Self::stalled_clients) about,
    /// the largest first.
    #[inline(never)]
    pub(crate) fn review_holders(&mut self, now: Now) -> Vec<QueueKey> {
        let largest = self.find_holders(now);
        let watched = self.disk.files.all().filter(|(_, file)| self.disk.is_watched(file));
        let watched: Vec<FileId> = watched.map(|(id, _)| id).collect();
        let swept = largest.iter().filter(|(_, file)| watched.contains(file)).take(SWEPT_MAX);
        self.disk.holders.swept = swept.map(|(key, _)| *key).collect();
        let was_watching = std::mem::replace(&mut self.disk.holders.is_watching, !watched.is_empty());
        if watched.is_empty() {
            self.disk.holders.all.values_mut().for_each(|holder| holder.is_to_give_way = false);
            self.disk.pending_drops.clear();
            self.disk.next_review = None;
            return Vec::new();
        }
        self.disk.next_review.get_or_insert(now.mono.plus_millis(CHECK_MILLIS));
        if !was_watching {
            self.hasten_passes(now);
        }
        self.disk.holders.swept.clone().into_iter().for_each(|key| self.begin_pass_now(key, now));
        for id in self.disk.files.all().map(|(id, _)| id).collect::<Vec<_>>() {
            let there = largest.iter().filter(|(_, file)| *file == id).map(|(key, _)| *key);
            self.find_stalled(id, &there.collect::<Vec<_>>());
        }
        largest.into_iter().map(|(key, _)| key).collect()
    }

    /// Brings the list up to date. Returns the holders with their files, the largest first.
    fn find_holders(&mut self, now: Now) -> Vec<(QueueKey, FileId)> {
        let before = std::mem::take(&mut self.disk.holders.all);
        let holds = |queue: &Queue| !queue.is_volatile() && queue.bytes() >= NEARLY_EMPTY_BYTES;
        let mut found = Vec::new();
        for (key, queue) in self.queues.iter().filter(|(_, queue)| holds(queue)) {
            let (bytes, settled_bytes) = (queue.bytes(), queue.settled_bytes());
            let progress = Progress {
                at: now.mono,
                bytes,
                settled_bytes,
                can_take: self.is_connected(key) && queue.load() != Load::Unavailable,
            };
            let known = before.get(&key).copied().filter(|holder| holder.serial == queue.serial());
            let mut holder = known.unwrap_or_else(|| Holder::new(queue.serial(), progress));
            let id = self.file_of(queue);
            holder.follow(progress, self.disk.files[id].room(), self.disk.files[id].is_full());
            self.disk.holders.all.insert(key, holder);
            found.push((key, id));
        }
        // Among equals a session holds the most.
        found.sort_by_key(|(key, _)| (Reverse(self.queues[*key].bytes()), !self.is_of_sessions(*key)));
        found
    }

    /// Finds the sessions that are to give way in one file. `there`: its holders, the largest first.
    fn find_stalled(&mut self, id: FileId, there: &[QueueKey]) {
        let (room, percent) = (self.disk.files[id].room().unwrap_or_default(), self.disk.files[id].percent());
        let bytes_of = |key: &QueueKey| self.queues.get(*key).map_or(0, Queue::bytes);
        let much = (there.first().map_or(0, bytes_of) / 8 * 7).min(room.total / MUCH_PART);
        let together = self.percent_of_stalled(there, room);
        // Only those that give way hold more.
        let mut holds_most = true;
        for &key in there {
            let Some((queue, holder)) = self.queues.get(key).zip(self.disk.holders.all.get(&key)) else {
                continue;
            };
            let is_stalled = self.is_stalled_session(key);
            let is_short = together >= STALLED_PERCENT || percent >= FILLING_PERCENT && holds_most;
            let fills = holds_half(queue, room)
                || is_short && queue.bytes() >= much
                || together >= STALLED_PERCENT_MAX;
            let gives_way = match holder.is_to_give_way {
                true => is_stalled && (fills || percent >= FILLING_PERCENT - SLACK_PERCENT),
                // What has expired goes first.
                false => is_stalled && fills && queue.pass != Pass::Reading,
            };
            holds_most &= gives_way;
            self.disk.holders.all.entry(key).and_modify(|holder| holder.is_to_give_way = gives_way);
        }
    }

    /// How much of a file's room the stalled sessions among its holders take together. Queues share messages,
    /// so where they add up to more than is in use, each counts in proportion.
    fn percent_of_stalled(&self, there: &[QueueKey], room: Room) -> u64 {
        let (mut stalled, mut all) = (0, 0);
        for &key in there {
            let bytes = u128::from(self.queues.get(key).map_or(0, bytes_on_disk));
            all += bytes;
            stalled += if self.is_stalled_session(key) { bytes } else { 0 };
        }
        let taken = stalled * all.min(room.used.into()) / all.max(1);
        (taken * 100).checked_div(room.total.into()).unwrap_or(0) as u64
    }

    /// The holder is a persistent session that is offline or acknowledges nothing.
    fn is_stalled_session(&self, key: QueueKey) -> bool {
        self.queues.get(key).zip(self.disk.holders.all.get(&key)).is_some_and(|(queue, holder)| {
            queue.is_lasting() && self.is_of_sessions(key) && (holder.is_stalled || !self.is_connected(key))
        })
    }

    /// Step 2 of the rule: the clients of this queue that are to be disconnected, and why. They have nothing
    /// but a connection to lose, hold much, and take nothing.
    pub(crate) fn stalled_clients(&self, key: QueueKey) -> Option<(Vec<SessionKey>, String)> {
        let queue = self.queues.get(key)?;
        let holder = self.disk.holders.get(key, queue)?;
        let id = self.file_of(queue);
        let (room, percent) = (self.disk.files[id].room().unwrap_or_default(), self.disk.files[id].percent());
        let is_short = holds_half(queue, room) || percent >= FILLING_PERCENT.min(self.disk.lowest_part);
        let trickles = percent >= SCARCE_PERCENT
            && queue.bytes() >= room.total / MUCH_PART
            && holder.is_nearly_stalled(queue);
        if !(holder.is_stalled && is_short || trickles) || queue.pass == Pass::Reading {
            return None;
        }
        let detail = format!("{} messages wait for it, and the disk is {percent} % full", queue.messages());
        Some((self.transient_consumers(key), detail))
    }

    /// The sessions with whose connections the queue ends.
    fn transient_consumers(&self, key: QueueKey) -> Vec<SessionKey> {
        let ends = |session: SessionKey| self.sessions[session].expiry == SessionExpiry::WithConnection;
        match self.queues[key].owner() {
            Owner::Session(session) if ends(session) && !self.is_of_bridge(key) => vec![session],
            Owner::Group(group) if self.queues[key].is_scratch() => {
                self.groups[group].members().iter().map(|member| member.session).collect()
            }
            _ => Vec::new(),
        }
    }

    /// The queue is a client's, or a shared subscription's: neither a bridge's nor a named one.
    fn is_of_sessions(&self, key: QueueKey) -> bool {
        match self.queues[key].owner() {
            Owner::Session(_) => !self.is_of_bridge(key),
            Owner::Group(group) => !self.groups[group].is_named(),
        }
    }
}

/// The pages of the queue's messages, judging from their average size.
fn bytes_on_disk(queue: &Queue) -> u64 {
    let size = queue.bytes().div_ceil(queue.messages().max(1));
    queue.messages() * disk_bytes(u32::try_from(size).unwrap_or(u32::MAX))
}

/// Compressed messages take less of the disk than their size.
fn holds_half(queue: &Queue, room: Room) -> bool {
    room.total > 0 && queue.bytes().min(room.used) >= room.total / 2
}
