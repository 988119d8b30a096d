//! Keeps the order of a gateway's queue when one of its packs is not done.
//!
//! A gateway has several packs in flight. If one is rejected, those behind it must not come out first, even
//! if they find room. Nothing of this is stored: after a restart a gateway resends from its oldest pack.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use tidegate_model::limits::unpack::{BARRIER_MILLIS, INTERRUPTED_PACKS_MAX};
use tidegate_model::pack::{Pack, UnpackedMessage};
use tidegate_model::{ConnId, Message, Mono};

use super::ReceivedPack;
use crate::core::Dispatcher;

/// Identifies the packs that must stay in order: those of one connection with the same hash of pack topic and
/// queue name.
type Stream = (ConnId, u64);

/// Identifies a client's pack by its queue and first message, so that it is recognized when it is sent again.
#[derive(Clone, Copy, Debug)]
pub(super) struct PackPosition {
    stream: Stream,
    /// A hash of the pack's first message. A gateway resends that message first, even if it groups its
    /// messages into other packs.
    first: u64,
    /// The offset of a piece in its message, in bytes. 0 for any other pack.
    offset: u32,
}

/// For each queue of a connected gateway, the rejected pack that must be resent first, and until when later packs
/// are rejected to keep the order.
#[derive(Debug, Default)]
pub(super) struct PackBarriers(BTreeMap<Stream, (PackPosition, Mono)>);

/// How many entries of each interrupted pack are done, by the pack's digest. Messages without an ID would
/// otherwise be published at each attempt.
#[derive(Debug, Default)]
pub(super) struct PackCursors(BTreeMap<u64, usize>);

impl PackPosition {
    /// The position of a pack that has arrived. `None` for an empty pack, for one that nobody resends, and
    /// for one from a bridge: the broker keeps the order of all its rejected messages.
    pub(super) fn of(dispatcher: &Dispatcher, arrival: &ReceivedPack<'_>, pack: &Pack) -> Option<Self> {
        let conn = dispatcher.sessions[arrival.acknowledged_client(dispatcher)?].conn()?;
        let stream = (conn, digest((arrival.message.topic(), &pack.head.queue)));
        let offset = pack.piece.map_or(0, |piece| piece.offset);
        Some(Self { stream, first: digest_of_entry(pack.entries.first()?), offset })
    }
}

impl PackBarriers {
    /// Has the later packs of the same queue rejected until the rejected pack at `position` comes again, for a
    /// limited time.
    pub(super) fn raise(&mut self, position: PackPosition, now: Mono) {
        if self.0.len() >= INTERRUPTED_PACKS_MAX {
            // Evict the barrier of the oldest connection, which is most likely closed.
            self.0.pop_first();
        }
        self.0.insert(position.stream, (position, now.plus_millis(BARRIER_MILLIS)));
    }

    /// Whether the pack would overtake a rejected one. The barrier ends when the rejected pack is resent, or its
    /// time is over.
    pub(super) fn stops(&mut self, position: Option<&PackPosition>, pack: &Pack, now: Mono) -> bool {
        let Some(position) = position else { return false };
        let Some((rejected, until)) = self.0.get(&position.stream) else { return false };
        let is_resent = position.offset <= rejected.offset
            && pack.entries.iter().any(|entry| digest_of_entry(entry) == rejected.first);
        let stops = !is_resent && now < *until;
        if !stops {
            self.0.remove(&position.stream);
        }
        stops
    }
}

impl PackCursors {
    /// How many entries of the pack were handled before an earlier attempt to unpack it was interrupted.
    pub(super) fn of(&self, pack: &Message) -> usize {
        if self.0.is_empty() { 0 } else { self.0.get(&digest_of_pack(pack)).copied().unwrap_or(0) }
    }

    pub(super) fn set(&mut self, pack: &Message, entries: usize) {
        if self.0.len() >= INTERRUPTED_PACKS_MAX {
            self.0.pop_first();
        }
        self.0.insert(digest_of_pack(pack), entries);
    }

    pub(super) fn remove(&mut self, pack: &Message) {
        if !self.0.is_empty() {
            self.0.remove(&digest_of_pack(pack));
        }
    }
}

fn digest_of_entry(entry: &UnpackedMessage) -> u64 {
    entry.id.map_or_else(|| digest((&entry.topic, &entry.payload)), digest)
}

fn digest_of_pack(pack: &Message) -> u64 {
    digest((pack.topic(), pack.payload()))
}

pub(super) fn digest(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use tidegate_model::MessageHead;

    use super::*;

    #[test]
    fn the_barrier_of_the_oldest_connection_gives_way_at_the_bound() {
        let mut barriers = PackBarriers::default();
        for conn in 0..=INTERRUPTED_PACKS_MAX as u64 {
            barriers.raise(PackPosition { stream: (ConnId(conn), 0), first: 0, offset: 0 }, Mono(0));
        }
        assert_eq!(barriers.0.len(), INTERRUPTED_PACKS_MAX);
        assert_eq!(barriers.0.keys().next(), Some(&(ConnId(1), 0)));
    }

    #[test]
    fn cursors_are_bounded_and_the_newest_is_kept() {
        let mut cursors = PackCursors::default();
        for n in 0..INTERRUPTED_PACKS_MAX + 10 {
            let pack = Message::new("pack", &n.to_le_bytes(), MessageHead::default());
            cursors.set(&pack, 3);
            assert_eq!(cursors.of(&pack), 3);
        }
        assert_eq!(cursors.0.len(), INTERRUPTED_PACKS_MAX);
    }
}
