//! How much a link does before the other tasks of its thread get their turn.
//!
//! The limits are about those of one busy local client, so a drain or a flood of commands delays the other
//! clients no more than that one would. They are not lower, because the link must keep up with such a client's
//! QoS 0 messages. The count runs on over waits: a steady site yields once in hundreds of messages.

use super::socket::{READ_BYTES, TransferredBytes, WRITE_BYTES_MAX};
use crate::qos0_quota::SMALL_MESSAGES_MAX;

/// The most events of the local broker that are taken at once: as many QoS 0 messages as may wait for the socket.
pub(super) const EVENTS_MAX: usize = SMALL_MESSAGES_MAX;

/// Counts the work of a turn. The step that reaches a limit is the turn's last, so a turn stays below twice that
/// limit.
#[derive(Debug, Default)]
pub(super) struct TurnLimit {
    events: usize,
    bytes: TransferredBytes,
}

impl TurnLimit {
    pub(super) fn count_events(&mut self, count: usize) {
        self.events += count;
    }

    pub(super) fn count_bytes(&mut self, moved: TransferredBytes) {
        self.bytes.read += moved.read;
        self.bytes.written += moved.written;
    }

    /// Whether the task must yield now. If so, the next turn begins.
    pub(super) fn take_end(&mut self) -> bool {
        let is_over = self.events >= EVENTS_MAX
            || self.bytes.read >= READ_BYTES
            || self.bytes.written >= WRITE_BYTES_MAX;
        if is_over {
            *self = Self::default();
        }
        is_over
    }
}
