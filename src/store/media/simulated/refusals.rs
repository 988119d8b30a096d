//! A full disk that rejects writes even to blocks that the file has already, as one with copy-on-write does.

use std::io;

/// Counts the writes of a file, and knows which of them are rejected.
#[derive(Clone, Default)]
pub(super) struct Refusals {
    writes: u64,
    /// The number of the first write that is rejected.
    first_refused: Option<u64>,
}

impl Refusals {
    /// Counts a write, and fails if it is rejected.
    pub(super) fn count_write(&mut self) -> io::Result<()> {
        self.writes += 1;
        if self.has_begun() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn has_begun(&self) -> bool {
        self.first_refused.is_some_and(|first| self.writes >= first)
    }
}

#[cfg(test)]
impl super::SimMedia {
    /// Rejects the `n`th write from now on, and all that follow.
    pub(crate) fn refuse_writes_from(&self, n: u64) {
        let refusals = &mut self.state().refusals;
        refusals.first_refused = Some(refusals.writes + n);
    }

    pub(crate) fn accept_writes(&self) {
        self.state().refusals.first_refused = None;
    }

    /// Whether writes are being rejected.
    pub(crate) fn is_refusing(&self) -> bool {
        self.state().refusals.has_begun()
    }

    /// The number of writes so far, with the rejected ones.
    pub(crate) fn writes(&self) -> u64 {
        self.state().refusals.writes
    }
}
