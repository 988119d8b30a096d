//! The output buffer of one connection.
//!
//! Small output is copied into one buffer, so a turn's replies leave in one write. Large payloads are shared,
//! with their offsets in that buffer, and leave in the same vectored write. An idle outbox owns no memory:
//! buffers come from a [`BufferPool`] and go back after the flush.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::Bytes;

/// Payloads from this size on are sent without a copy. Below it, a copy is cheaper than one more segment.
pub(crate) const SHARED_BYTES_MIN: usize = 4096;
/// Segments of one vectored write.
pub(crate) const WRITE_SEGMENTS_MAX: usize = 64;
/// Buffers that the pool keeps.
const POOL_BUFFERS_MAX: usize = 64;
/// Larger buffers are freed instead of being kept.
const POOL_BUFFER_BYTES_MAX: usize = 64 << 10;
const BUFFER_BYTES_MIN: usize = 4 << 10;
/// Written bytes that may stay at the front of the open buffer of a peer that always lags a little.
const WRITTEN_BYTES_KEPT_MAX: usize = 32 << 10;

/// Empty buffers for outboxes.
#[derive(Debug, Default)]
pub struct BufferPool {
    free: Vec<Vec<u8>>,
}

impl BufferPool {
    fn take(&mut self) -> Vec<u8> {
        self.free.pop().unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES_MIN))
    }

    fn give(&mut self, mut buffer: Vec<u8>) {
        if self.free.len() < POOL_BUFFERS_MAX && buffer.capacity() <= POOL_BUFFER_BYTES_MAX {
            buffer.clear();
            self.free.push(buffer);
        }
    }
}

/// The bytes that wait to be written to one peer.
#[derive(Debug, Default)]
pub struct Outbox {
    /// The output that was copied, in order.
    copied: Vec<u8>,
    /// The payloads that are sent without a copy, each with the offset in `copied` at which it belongs.
    shared: VecDeque<(usize, Bytes)>,
    /// Bytes in `shared`.
    shared_bytes: usize,
    /// Bytes at the front of `copied` that are written already.
    written: usize,
    /// Bytes at the front of the first one of `shared` that are written already.
    shared_written: usize,
}

impl Outbox {
    /// The number of unwritten bytes.
    #[inline]
    pub fn len(&self) -> usize {
        self.copied.len() - self.written + self.shared_bytes - self.shared_written
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The buffer to append to.
    #[inline]
    pub fn writer(&mut self, pool: &mut BufferPool) -> &mut Vec<u8> {
        if self.copied.capacity() == 0 {
            self.copied = pool.take();
        }
        &mut self.copied
    }

    /// Appends `bytes` without a copy.
    pub(crate) fn push_shared(&mut self, bytes: Bytes) {
        if !bytes.is_empty() {
            self.shared_bytes += bytes.len();
            self.shared.push_back((self.copied.len(), bytes));
        }
    }

    /// What is to be written next, at most [`WRITE_SEGMENTS_MAX`] runs of bytes.
    pub fn slices(&self) -> Vec<IoSlice<'_>> {
        let mut slices = Vec::with_capacity((self.shared.len() * 2 + 1).min(WRITE_SEGMENTS_MAX));
        let mut at = self.written;
        let mut skip = self.shared_written;
        for (place, bytes) in &self.shared {
            if slices.len() + 2 > WRITE_SEGMENTS_MAX {
                return slices;
            }
            if *place > at {
                slices.push(IoSlice::new(&self.copied[at..*place]));
            }
            slices.push(IoSlice::new(&bytes[skip..]));
            at = *place;
            skip = 0;
        }
        if at < self.copied.len() && slices.len() < WRITE_SEGMENTS_MAX {
            slices.push(IoSlice::new(&self.copied[at..]));
        }
        slices
    }

    /// The runs of copied output among the `bytes` that were just appended: all but the shared payloads.
    pub(crate) fn copied_among_last(&self, mut bytes: usize) -> Vec<&[u8]> {
        let mut runs = Vec::new();
        let mut end = self.copied.len();
        for (place, payload) in self.shared.iter().rev() {
            let behind = &self.copied[*place..end];
            if bytes <= behind.len() {
                break;
            }
            runs.push(behind);
            bytes -= behind.len() + payload.len();
            end = *place;
        }
        runs.push(&self.copied[end - bytes..end]);
        runs.reverse();
        runs
    }

    /// The only run of bytes, when there is just one: the common case, for a plain write.
    #[inline]
    pub fn single(&self) -> Option<&[u8]> {
        self.shared.is_empty().then(|| &self.copied[self.written..])
    }

    /// Removes `n` bytes from the front, after they were written to the socket.
    ///
    /// # Panics
    /// When fewer than `n` bytes were waiting.
    pub fn advance(&mut self, mut n: usize, pool: &mut BufferPool) {
        assert!(n <= self.len(), "more was written than was waiting");
        while let Some((place, bytes)) = self.shared.front() {
            let before = n.min(place - self.written);
            self.written += before;
            n -= before;
            if n < bytes.len() - self.shared_written {
                self.shared_written += n;
                return self.forget_written();
            }
            n -= bytes.len() - self.shared_written;
            self.shared_bytes -= bytes.len();
            self.shared_written = 0;
            self.shared.pop_front();
        }
        self.written += n;
        if self.written == self.copied.len() {
            self.release(pool);
        } else {
            self.forget_written();
        }
    }

    /// Drops written bytes from the front of the buffer, so that it does not grow for ever for a peer that
    /// always lags a little.
    fn forget_written(&mut self) {
        if self.written > WRITTEN_BYTES_KEPT_MAX && self.written >= self.copied.len() / 2 {
            self.copied.drain(..self.written);
            for (place, _) in &mut self.shared {
                *place -= self.written;
            }
            self.written = 0;
        }
    }

    /// Gives back a buffer that was asked for and not used.
    pub(crate) fn release_unused(&mut self, pool: &mut BufferPool) {
        if self.is_empty() {
            self.release(pool);
        }
    }

    /// Discards all output, and returns the buffer to the pool.
    pub fn clear(&mut self, pool: &mut BufferPool) {
        self.shared = VecDeque::new();
        self.shared_bytes = 0;
        self.shared_written = 0;
        self.release(pool);
    }

    fn release(&mut self, pool: &mut BufferPool) {
        self.written = 0;
        pool.give(std::mem::take(&mut self.copied));
        self.shared = VecDeque::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(outbox: &mut Outbox, pool: &mut BufferPool, step: usize) -> Vec<u8> {
        let mut got = vec![];
        while !outbox.is_empty() {
            let all: Vec<u8> = outbox.slices().iter().flat_map(|s| s.to_vec()).collect();
            let take = step.min(all.len());
            got.extend_from_slice(&all[..take]);
            outbox.advance(take, pool);
        }
        got
    }

    #[test]
    fn bytes_leave_in_order_whatever_the_writes_take() {
        for step in [1, 3, 7, 1000] {
            let mut outbox = Outbox::default();
            let mut pool = BufferPool::default();
            let mut want = vec![];
            for i in 0..20u8 {
                outbox.writer(&mut pool).extend_from_slice(&[i; 5]);
                want.extend_from_slice(&[i; 5]);
                if i % 3 == 0 {
                    outbox.push_shared(Bytes::from(vec![100 + i; 9]));
                    want.extend_from_slice(&[100 + i; 9]);
                }
            }
            assert_eq!(outbox.len(), want.len());
            assert_eq!(drain(&mut outbox, &mut pool, step), want);
        }
    }

    #[test]
    fn a_write_has_no_more_runs_than_the_system_takes_and_loses_none() {
        let mut outbox = Outbox::default();
        let mut pool = BufferPool::default();
        let mut want = vec![];
        for i in 0..200u8 {
            outbox.writer(&mut pool).extend_from_slice(&[i; 700]);
            outbox.push_shared(Bytes::from(vec![i ^ 255; 9]));
            want.extend([i; 700].into_iter().chain([i ^ 255; 9]));
        }
        outbox.writer(&mut pool).push(7);
        want.push(7);
        assert_eq!(outbox.slices().len(), WRITE_SEGMENTS_MAX);
        // Pieces that end anywhere, so that the front of the copied bytes is forgotten between shared ones.
        assert!(drain(&mut outbox, &mut pool, 1001) == want);
        assert_eq!((outbox.copied.capacity(), outbox.shared.capacity()), (0, 0));
    }

    #[test]
    fn a_drained_outbox_owns_no_buffer() {
        let mut outbox = Outbox::default();
        let mut pool = BufferPool::default();
        outbox.writer(&mut pool).push(1);
        outbox.advance(1, &mut pool);
        assert_eq!((outbox.copied.capacity(), pool.free.len()), (0, 1));
    }

    #[test]
    fn a_peer_that_always_lags_a_little_costs_no_more_than_its_lag() {
        let mut outbox = Outbox::default();
        let mut pool = BufferPool::default();
        outbox.writer(&mut pool).extend_from_slice(&[7; 10_000]);
        for _ in 0..1000 {
            outbox.writer(&mut pool).extend_from_slice(&[7; 10_000]);
            outbox.advance(10_000, &mut pool);
            assert_eq!(outbox.len(), 10_000);
        }
        assert!(outbox.copied.capacity() <= 128 << 10, "{} bytes", outbox.copied.capacity());
    }
}
