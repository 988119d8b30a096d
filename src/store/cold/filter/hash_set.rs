//! An Elias-Fano coded set of truncated hashes, in ten bits for each. Of hashes that are not in the set, one
//! in 256 seems to be. A Bloom filter would need 11.5 bits for that.
//!
//! A set of n hashes has n groups. A hash belongs to the group that its upper half chooses, and has a *mark*
//! of up to 8 bits, by which it is told from others there.
//!
//! ```text
//! set    hashes varint | bits, the lowest one of each byte first
//! bits   for each group: a 1 for each of its hashes, then a 0 | the marks, in the order of the groups
//! ```

use tidegate_model::varint::{put_varint, take_varint};

/// The most bits of a mark.
pub(crate) const MARK_BITS_MAX: u32 = 8;

/// Bits that a hash takes beside its mark: its 1, and a 0.
const GROUP_BITS: usize = 2;

/// The size in bytes of a set of `hashes` hashes, without its leading count.
pub(crate) fn bytes_for(hashes: usize, mark_bits: u32) -> usize {
    (hashes * (GROUP_BITS + mark_bits as usize)).div_ceil(8)
}

/// The group and the mark of `hash`. This function is part of the stored format and must never change.
fn place(hash: u64, groups: usize, mark_bits: u32) -> (usize, u8) {
    let place = (hash >> 32).wrapping_mul((groups as u64) << mark_bits) >> 32;
    ((place >> mark_bits) as usize, (place & ((1 << mark_bits) - 1)) as u8)
}

/// Appends the set of these hashes, which come in any order.
pub(crate) fn put_marks(out: &mut Vec<u8>, hashes: &[u64], mark_bits: u32) {
    put_varint(out, hashes.len() as u64);
    let start = out.len();
    out.resize(start + bytes_for(hashes.len(), mark_bits), 0);
    let bits = &mut out[start..];
    let places = || hashes.iter().map(|hash| place(*hash, hashes.len(), mark_bits));
    // Sort by group with a counting sort, which is faster: `next` becomes the position of each group's next hash.
    let mut next = vec![0; hashes.len()];
    for (group, _) in places() {
        next[group] += 1;
    }
    let mut before = 0;
    for count in &mut next {
        before += std::mem::replace(count, before);
    }
    for (group, mark) in places() {
        let at = next[group];
        next[group] += 1;
        put_bits(bits, group + at, 1);
        put_bits(bits, GROUP_BITS * hashes.len() + at * mark_bits as usize, mark);
    }
}

fn put_bits(bits: &mut [u8], at: usize, value: u8) {
    let [low, high] = (u16::from(value) << (at % 8)).to_le_bytes();
    bits[at / 8] |= low;
    if let Some(next) = bits.get_mut(at / 8 + 1) {
        *next |= high;
    }
}

/// A parsed set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TruncatedHashSet<'a> {
    hashes: usize,
    mark_bits: u32,
    bits: &'a [u8],
}

impl<'a> TruncatedHashSet<'a> {
    /// Parses a set from the front of `input` and advances it; `None` if the set is malformed.
    pub(crate) fn take(input: &mut &'a [u8], mark_bits: u32) -> Option<Self> {
        let hashes = usize::try_from(take_varint(input)?).ok()?;
        // Reject a count that the input cannot contain: each hash takes more than one bit.
        let fits = (1..=MARK_BITS_MAX).contains(&mark_bits) && hashes / 8 <= input.len();
        if !fits {
            return None;
        }
        let (bits, rest) = input.split_at_checked(bytes_for(hashes, mark_bits))?;
        *input = rest;
        Some(Self { hashes, mark_bits, bits })
    }

    /// Whether the hash may be in the set.
    pub(crate) fn may_have(&self, hash: u64) -> bool {
        let (group, mark) = place(hash, self.hashes, self.mark_bits);
        // Find the start of the hash's group: it lies behind one zero bit for each earlier group.
        let mut at = 0;
        let mut zeros = group;
        for byte in self.bits {
            let more = byte.count_zeros() as usize;
            if more >= zeros {
                break;
            }
            at += 8;
            zeros -= more;
        }
        while zeros > 0 {
            if self.bits_at(at, 1) == 0 {
                zeros -= 1;
            }
            at += 1;
        }
        let marks = GROUP_BITS * self.hashes;
        let mark_at =
            |at: usize| self.bits_at(marks + (at - group) * self.mark_bits as usize, self.mark_bits);
        (at..marks).take_while(|at| self.bits_at(*at, 1) == 1).any(|at| mark_at(at) == mark)
    }

    fn bits_at(&self, at: usize, count: u32) -> u8 {
        let byte = |at: usize| self.bits.get(at).copied().unwrap_or(0);
        let pair = u16::from_le_bytes([byte(at / 8), byte(at / 8 + 1)]);
        (pair >> (at % 8)) as u8 & (0xff >> (8 - count))
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::Random;

    use super::*;

    fn set(random: &mut Random, count: usize) -> Vec<u64> {
        (0..count).map(|_| random.number()).collect()
    }

    #[test]
    fn each_hash_of_a_set_is_found_and_few_others() {
        let mut random = Random(7);
        for mark_bits in 1..=MARK_BITS_MAX {
            let mut wrong = 0;
            for count in 0..300 {
                let hashes = set(&mut random, count);
                let mut raw = vec![];
                put_marks(&mut raw, &hashes, mark_bits);
                raw.push(9);
                let mut rest = &*raw;
                let marks = TruncatedHashSet::take(&mut rest, mark_bits).unwrap();
                assert_eq!(rest, [9]);
                assert!(hashes.iter().all(|hash| marks.may_have(*hash)), "{count} hashes, {mark_bits} bits");
                wrong += (0..100).filter(|_| marks.may_have(random.number())).count();
            }
            let expected = 30_000 >> mark_bits;
            assert!(wrong < expected + expected / 4 + 20, "{wrong} of 30,000 with {mark_bits} bits");
        }
    }

    #[test]
    fn a_damaged_set_is_none_or_answers_something() {
        let mut random = Random(8);
        let mut raw = vec![];
        put_marks(&mut raw, &set(&mut random, 200), 8);
        for cut in 0..raw.len() {
            assert!(TruncatedHashSet::take(&mut &raw[..cut], 8).is_none());
        }
        assert!(TruncatedHashSet::take(&mut &raw[..], 9).is_none());
        let mut endless = vec![];
        put_varint(&mut endless, u64::MAX);
        assert!(TruncatedHashSet::take(&mut &endless[..], 8).is_none());
        for _ in 0..1000 {
            let at = 2 + random.below(raw.len() as u64 - 2) as usize;
            raw[at] ^= 1 << random.below(8);
            let marks = TruncatedHashSet::take(&mut &raw[..], 8).unwrap();
            // Any answer is fine.
            let _ = marks.may_have(random.number());
        }
    }

    #[test]
    fn a_set_has_the_bytes_that_stores_have() {
        let mut raw = vec![];
        put_marks(&mut raw, &[0x0123_4567_89ab_cdef, 0x7fff_0000_0000_0000, 0xfedc_ba98_7654_3210], 5);
        assert_eq!(raw, FROZEN);
    }

    /// Never to be changed.
    const FROZEN: [u8; 4] = [3, 21, 120, 31];
}
