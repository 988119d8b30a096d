//! The extents of one scratch queue.
//!
//! A queue's messages form one byte stream, cut into extents anywhere in the scratch file. An extent is freed
//! when all messages that begin in it or before it are settled. Bound: 16 bytes of memory for each
//! [`EXTENT_BYTES`] in use.

use std::collections::VecDeque;

use tidegate_model::Seq;

/// The allocation unit of the scratch file.
pub(crate) const EXTENT_BYTES: u64 = 256 << 10;

/// The value of `Extent::begins` for an extent within a large message, in which no message begins.
const NONE: u32 = u32::MAX;

/// One allocation unit of the scratch file, owned by a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Extent {
    /// The extent's index in the file.
    place: u32,
    /// The offset in the extent of the first message that begins there, or [`NONE`].
    begins: u32,
    /// A lower bound on the sequence numbers of the messages that begin in this extent or a later one.
    first: Seq,
}

/// A queue's extents, in order.
#[derive(Clone, Debug, Default)]
pub struct Extents {
    extents: VecDeque<Extent>,
    /// The stream offset of the first extent.
    start: u64,
    /// The stream offset at which the next message is appended.
    end: u64,
    /// The read cursor: the sequence number and stream offset of the next unread message.
    cursor: (Seq, u64),
}

impl Extents {
    /// The stream offset at which the next message is appended.
    pub fn end(&self) -> u64 {
        self.end
    }

    fn extents_end(&self) -> u64 {
        self.start + self.extents.len() as u64 * EXTENT_BYTES
    }

    /// Reserves `len` bytes at the end for the message `seq`; `place` allocates an extent.
    pub fn append(&mut self, seq: Seq, len: u64, mut place: impl FnMut() -> u32) {
        let begins = (self.end % EXTENT_BYTES) as u32;
        if self.end == self.extents_end() {
            self.extents.push_back(Extent { place: place(), begins, first: seq });
        } else if let Some(last) = self.extents.back_mut().filter(|last| last.begins == NONE) {
            last.begins = begins;
            last.first = seq;
        }
        self.end += len;
        while self.extents_end() < self.end {
            self.extents.push_back(Extent { place: place(), begins: NONE, first: seq + 1 });
        }
    }

    /// An empty list that continues this one in the same extent. Appends to it take effect with
    /// [`join`](Self::join).
    pub(crate) fn continued(&self) -> Self {
        let last = if self.end < self.extents_end() { self.extents.back() } else { None };
        let start = self.extents_end() - if last.is_some() { EXTENT_BYTES } else { 0 };
        Self { extents: last.copied().into_iter().collect(), start, end: self.end, cursor: (0, 0) }
    }

    /// Adopts the appends to `more`, which [`continued`](Self::continued) has made from this list.
    pub fn join(&mut self, more: Self) {
        debug_assert!(
            more.start <= self.extents_end() && self.end <= more.end,
            "the appended extents continue this list without a gap"
        );
        if more.start < self.extents_end() {
            self.extents.pop_back();
        }
        self.extents.extend(more.extents);
        self.end = more.end;
    }

    /// The file offset of the stream offset `at`, and the bytes that follow it in its extent.
    pub fn place(&self, at: u64) -> Option<(u64, u64)> {
        let index = usize::try_from(at.checked_sub(self.start)? / EXTENT_BYTES).ok()?;
        let within = at % EXTENT_BYTES;
        let extent = self.extents.get(index)?;
        Some((u64::from(extent.place) * EXTENT_BYTES + within, EXTENT_BYTES - within))
    }

    /// The file offsets and lengths of up to `len` written bytes, from the stream offset `at` on.
    pub fn parts(&self, at: u64, len: u64) -> Vec<(u64, u64)> {
        let end = self.end.min(at.saturating_add(len));
        let mut at = at;
        let mut parts = Vec::new();
        while at < end
            && let Some((offset, room)) = self.place(at)
        {
            let now = room.min(end - at);
            parts.push((offset, now));
            at += now;
        }
        parts
    }

    /// A stream offset at or before the message `seq`, and not before its extent.
    pub fn find(&self, seq: Seq) -> u64 {
        let after = self.extents.partition_point(|extent| extent.first <= seq);
        let begins = |at: usize| {
            let extent = self.extents.get(at).filter(|extent| extent.begins != NONE)?;
            Some(self.start + at as u64 * EXTENT_BYTES + u64::from(extent.begins))
        };
        // Start at the first extent in which a message begins: those within a large message have none.
        let found = (after.saturating_sub(1)..self.extents.len()).find_map(begins).unwrap_or(self.end);
        let (read_to, at) = self.cursor;
        if read_to <= seq && at > found { at } else { found }
    }

    /// Sets the read cursor: the message `seq`, or the next one, begins at the stream offset `at`.
    pub fn set_cursor(&mut self, seq: Seq, at: u64) {
        self.cursor = (seq, at);
    }

    /// Frees the extents that hold only messages below `floor`, or all extents if `all` are settled.
    pub(crate) fn forget_below(&mut self, floor: Seq, all: bool, freed: &mut Vec<u32>) {
        while self.extents.get(1).is_some_and(|next| next.first <= floor) || (all && !self.extents.is_empty())
        {
            freed.extend(self.extents.pop_front().map(|extent| extent.place));
            self.start += EXTENT_BYTES;
        }
        if self.extents.is_empty() {
            self.end = self.start;
        }
    }

    /// The indexes in the scratch file of all extents of the queue.
    pub fn places(&self) -> impl Iterator<Item = u32> {
        self.extents.iter().map(|extent| extent.place)
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::Random;

    use super::*;

    /// Where the messages `from..to` begin, and how long they are.
    type Written = Vec<(Seq, u64, u64)>;

    fn size(random: &mut Random) -> u64 {
        match random.below(20) {
            0 => 1 + random.below(4 * EXTENT_BYTES),
            1 => EXTENT_BYTES,
            _ => 17 + random.below(20_000),
        }
    }

    /// Every unsettled message is found, and its bytes are in extents of its queue.
    fn check(extents: &Extents, written: &Written, floor: Seq) {
        for (seq, begins, len) in written.iter().filter(|(seq, ..)| *seq >= floor) {
            let found = extents.find(*seq);
            let begins_there = written.iter().any(|(_, begins, _)| *begins == found);
            assert!(begins_there && found <= *begins, "{seq} begins at {begins}, reading at {found}");
            let sum: u64 = extents.parts(*begins, *len).iter().map(|(_, len)| len).sum();
            assert_eq!(sum, *len, "message {seq}");
        }
    }

    #[test]
    fn each_message_is_found_until_it_is_settled_and_each_extent_is_given_back_once() {
        for seed in 0..200 {
            let mut random = Random(seed);
            let mut extents = Extents::default();
            let mut written = Written::new();
            let mut in_use = Vec::new();
            let mut freed = Vec::new();
            let mut seq = 1;
            let mut floor = 1;
            let mut places = 0..;
            for _ in 0..100 {
                let mut more = extents.continued();
                for _ in 0..random.below(8) {
                    seq += random.below(3);
                    let len = size(&mut random);
                    written.push((seq, more.end(), len));
                    more.append(seq, len, || {
                        in_use.extend(places.next());
                        in_use[in_use.len() - 1]
                    });
                    seq += 1;
                }
                if random.one_in(5) {
                    // The disk was full: it is written again later.
                    seq = written
                        .iter()
                        .rfind(|(_, at, _)| *at < extents.end())
                        .map_or(floor, |(seq, ..)| seq + 1);
                    written.retain(|(_, at, _)| *at < extents.end());
                    in_use = extents.places().collect();
                } else {
                    extents.join(more);
                }
                if random.one_in(3) {
                    floor += random.below(seq + 1 - floor);
                    if random.one_in(4) {
                        floor = seq;
                    }
                    extents.forget_below(floor, floor == seq, &mut freed);
                    let before = in_use.len();
                    in_use.retain(|place| !freed.contains(place));
                    assert_eq!(before - in_use.len(), freed.len());
                    freed.clear();
                }
                let unread = written.partition_point(|(seq, ..)| *seq < floor) + random.below(5) as usize;
                if let Some((seq, at, _)) = written.get(unread) {
                    extents.set_cursor(*seq, *at);
                }
                assert_eq!(extents.places().collect::<Vec<_>>(), in_use);
                check(&extents, &written, floor);
            }
            extents.forget_below(seq, true, &mut freed);
            assert_eq!((freed, extents.places().count()), (in_use, 0));
        }
    }
}
