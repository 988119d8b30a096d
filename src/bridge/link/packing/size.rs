//! How large packs are made. Pure.
//!
//! A central broker may have a limit on size that it does not announce. So a pack that it rejects is
//! halved. The rejection may have had another cause, so the limit is doubled after a while, and later each time
//! that this fails.

/// Packs are not halved below this size, in bytes.
const BYTES_MIN: usize = 512;
/// Any central broker is expected to take packs of this size, until it rejects one. In bytes.
const BYTES_SAFE: usize = 1 << 10;
/// How many packs must be acknowledged before a lowered limit on their size is doubled: initially, and at
/// most after doublings have failed.
const ACKS_TO_GROW: (u32, u32) = (16, 4_096);
/// The compression ratio in sixteenths: what is assumed before the first pack, and the most.
const RATIO: (usize, usize) = (64, 512);

/// Learns how large a pack the central broker accepts, and how well messages compress.
#[derive(Debug)]
pub(super) struct PackSizer {
    configured: usize,
    /// A size limit below `configured`, set because the central broker has not accepted a larger pack.
    limit: Option<usize>,
    /// The largest pack that was acknowledged on this connection.
    proven: usize,
    /// How many packs of at least a quarter of the size limit were acknowledged since that limit last
    /// changed.
    acknowledged: u32,
    acks_to_grow: u32,
    /// Whether the latest change of the size limit was a doubling, not a halving.
    is_raised: bool,
    /// The expected compression ratio, in sixteenths.
    ratio: usize,
}

impl PackSizer {
    /// No pack is larger than `configured` bytes.
    pub(super) fn new(configured: usize) -> Self {
        Self {
            configured: configured.max(BYTES_MIN),
            limit: None,
            proven: 0,
            acknowledged: 0,
            acks_to_grow: ACKS_TO_GROW.0,
            is_raised: false,
            ratio: RATIO.0,
        }
    }

    /// Forgets the largest acknowledged pack size when a new connection begins. At another central broker
    /// (`is_elsewhere`), also forgets the learned size limit and compression ratio.
    pub(super) fn connected(&mut self, is_elsewhere: bool) {
        if is_elsewhere {
            *self = Self::new(self.configured);
        }
        self.proven = 0;
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.limit.unwrap_or(self.configured)
    }

    /// Whether the central broker has rejected a pack, possibly for its size.
    pub(super) fn is_limited(&self) -> bool {
        self.limit.is_some()
    }

    /// Whether the central broker is known to accept packs of this size.
    pub(super) fn is_proven(&self, bytes: usize) -> bool {
        bytes <= self.proven || (bytes <= BYTES_SAFE && !self.is_limited())
    }

    /// How many uncompressed bytes of messages are expected to compress into a pack of about `target` bytes,
    /// safely below the size limit.
    pub(super) fn budget(&self, target: usize) -> usize {
        target.min(self.bytes_max() / 8 * 7) * self.ratio / 16
    }

    /// Learns the compression ratio from `plain` bytes of messages that became a pack of `packed` bytes. A
    /// pack that is not full compresses worse, so it never lowers the ratio.
    pub(super) fn compressed(&mut self, plain: usize, packed: usize, is_full: bool) {
        let ratio = (plain.saturating_mul(16) / packed.max(1)).clamp(8, RATIO.1);
        self.ratio = if is_full { ratio } else { ratio.max(self.ratio) };
    }

    /// Records that the central broker has accepted a pack of `bytes`. Enough large packs double a lowered
    /// size limit.
    pub(super) fn acknowledged(&mut self, bytes: usize) {
        self.proven = self.proven.max(bytes);
        let Some(limit) = self.limit.filter(|limit| bytes >= limit / 4) else { return };
        self.acknowledged += 1;
        if self.acknowledged >= self.acks_to_grow {
            self.limit = Some(2 * limit).filter(|limit| *limit < self.configured);
            self.acknowledged = 0;
            self.is_raised = true;
        }
    }

    /// Limits packs to half the size of a rejected pack of `bytes`. Returns `false` if that pack was too
    /// small to halve.
    pub(super) fn halve(&mut self, bytes: usize) -> bool {
        if bytes <= BYTES_MIN {
            return false;
        }
        // Wait four times as long before the next doubling if the last one failed: each try may cost a connection.
        if std::mem::take(&mut self.is_raised) {
            self.acks_to_grow = (4 * self.acks_to_grow).min(ACKS_TO_GROW.1);
        }
        self.limit = Some((bytes / 2).clamp(BYTES_MIN, self.bytes_max()));
        self.acknowledged = 0;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends full packs to a broker that takes `most` bytes. Returns how many it refuses.
    fn refusals(size: &mut PackSizer, most: usize, packs: u32) -> usize {
        let is_refused = |_: &u32| {
            let bytes = size.bytes_max();
            if bytes <= most {
                size.acknowledged(bytes);
            }
            bytes > most && size.halve(bytes)
        };
        (0..packs).filter(is_refused).count()
    }

    #[test]
    fn a_limit_is_found_by_halving_and_tried_again_ever_more_seldom() {
        let mut size = PackSizer::new(32_000);
        assert_eq!((refusals(&mut size, 5_000, 10), size.bytes_max()), (3, 4_000));
        assert_eq!(refusals(&mut size, 5_000, 10_000), 6);
    }

    #[test]
    fn a_limit_that_was_a_mistake_is_forgotten_soon() {
        let mut size = PackSizer::new(32_000);
        assert_eq!((refusals(&mut size, 0, 100), size.bytes_max()), (6, BYTES_MIN));
        refusals(&mut size, usize::MAX, 6 * ACKS_TO_GROW.0);
        assert!(!size.is_limited());
    }
}
