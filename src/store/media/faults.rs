//! Faults of the simulated medium: power cuts and write-back errors.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// How a power cut treats what was not synced.
#[derive(Clone, Copy, Debug)]
pub struct PowerCutStyle {
    /// Blocks of this many bytes are written whole or not at all.
    pub grain: u64,
    /// Whether a page that was being written may contain random bytes afterwards.
    pub garbage: bool,
}

/// Operations until the power fails, on all media that share it.
#[derive(Clone)]
pub(crate) struct PowerSupply(Arc<AtomicU64>);

/// The number of operations that stands for a power supply that never fails.
const FOR_EVER: u64 = u64::MAX;

impl Default for PowerSupply {
    fn default() -> Self {
        Self(Arc::new(AtomicU64::new(FOR_EVER)))
    }
}

impl PowerSupply {
    /// Schedules a power cut after this many operations.
    pub(crate) fn set(&self, operations: u64) {
        self.0.store(operations, Ordering::Release);
    }

    pub(crate) fn is_off(&self) -> bool {
        self.0.load(Ordering::Acquire) == 0
    }

    /// Cancels the scheduled power cut.
    #[cfg(feature = "simulation")]
    pub(crate) fn keep(&self) {
        self.set(FOR_EVER);
    }

    /// Counts one operation. The operation at which the power fails still counts as begun.
    ///
    /// # Errors
    /// If the power is off.
    pub(crate) fn burn(&self) -> io::Result<()> {
        let less = |left: u64| Some(if left == FOR_EVER { left } else { left.saturating_sub(1) });
        let before = self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, less);
        if before.is_ok_and(|before| before > 1) { Ok(()) } else { Err(power_is_off()) }
    }
}

/// The write-back errors of the simulated kernel.
#[derive(Clone, Copy, Default)]
pub(crate) struct WriteBackErrors {
    pub count: u64,
    /// Whether the last error was a full disk.
    pub is_full: bool,
    /// The number of errors reported so far to the WAL's file handle, and to the database's.
    pub reported: [u64; 2],
    /// Fault injection: whether the WAL and the database share one file handle.
    pub is_one_handle: bool,
}

impl WriteBackErrors {
    /// Reports an error that this handle has not seen yet.
    pub(crate) fn report(&mut self, handle: usize) -> io::Result<()> {
        let handle = if self.is_one_handle { 0 } else { handle };
        if std::mem::replace(&mut self.reported[handle], self.count) == self.count {
            return Ok(());
        }
        Err(if self.is_full {
            io::ErrorKind::StorageFull.into()
        } else {
            io::Error::other("the medium failed")
        })
    }
}

/// The error of every operation after a power cut.
pub(crate) fn power_is_off() -> io::Error {
    io::Error::other("the power is off")
}

/// Decrements the countdown to an injected error, and returns whether the error is due now.
pub(crate) fn comes_due(count: &mut Option<u64>) -> bool {
    let Some(left) = count else { return false };
    *left = left.saturating_sub(1);
    let due = *left == 0;
    if due {
        *count = None;
    }
    due
}
