//! A full disk that rejects writes even to blocks that the file has already, as one with copy-on-write does.

use std::io;

/// Counts the writes of a file, and knows which of them are rejected.
#[derive(Clone, Default)]
pub(super) struct WriteRejections {
    writes: u64,
    /// The number of the first write that is rejected.
    first_rejected: Option<u64>,
}

impl WriteRejections {
    /// Counts a write, and fails if it is rejected.
    pub(super) fn count_write(&mut self) -> io::Result<()> {
        self.writes += 1;
        if self.has_begun() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn has_begun(&self) -> bool {
        self.first_rejected.is_some_and(|first| self.writes >= first)
    }
}

#[cfg(test)]
impl super::SimMedia {
    /// Rejects the `n`th write from now on, and all that follow.
    pub(crate) fn reject_writes_from(&self, n: u64) {
        let rejections = &mut self.state().rejections;
        rejections.first_rejected = Some(rejections.writes + n);
    }

    pub(crate) fn accept_writes(&self) {
        self.state().rejections.first_rejected = None;
    }

    /// Whether writes are being rejected.
    pub(crate) fn is_rejecting(&self) -> bool {
        self.state().rejections.has_begun()
    }

    /// The number of writes so far, with the rejected ones.
    pub(crate) fn writes(&self) -> u64 {
        self.state().rejections.writes
    }
}
