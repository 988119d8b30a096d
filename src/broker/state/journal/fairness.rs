//! A flood of `relaxed` messages is slowed while other publishers wait for the disk.
//!
//! Nothing else slows a publisher that is acknowledged early. It would fill the store's queue and the
//! write-ahead log, and each `sync` message would wait behind megabytes. So beside such a publisher, the part
//! of a flood beyond [`FLOOD_BYTES_MIN`] is held like messages of a `group` topic, for [`FLOOD_MILLIS`] at
//! most.

use tidegate_model::limits::{FLOOD_BYTES_MIN, FLOOD_MILLIS, SYNC_PRECEDENCE_MILLIS};
use tidegate_model::{Mono, SessionKey};

/// Detects a flood of `relaxed` messages that would delay a publisher who waits for the disk.
#[derive(Debug, Default)]
pub(super) struct FloodThrottle {
    /// The last session that has waited for the disk, and until when floods of `relaxed` messages from other
    /// sessions are slowed for its sake.
    protected: Option<(SessionKey, Mono)>,
    /// The bytes of `relaxed` messages (acknowledged before they are written) that have come within the
    /// current [`FLOOD_MILLIS`]. From [`FLOOD_BYTES_MIN`] on, further ones are slowed.
    bytes: usize,
    /// When the count of bytes that detects a flood restarts, unless a batch goes to the store sooner.
    until: Mono,
}

impl FloodThrottle {
    /// Restarts the count of bytes that detects a flood, because the counted messages go to the store.
    pub(super) fn submit(&mut self) {
        self.bytes = 0;
    }

    /// Slows floods of `relaxed` messages from other sessions for a while, because `session` has published a
    /// message whose acknowledgement waits for the disk.
    #[inline]
    pub(super) fn protect(&mut self, session: SessionKey, now: Mono) {
        self.protected = Some((session, now.plus_millis(SYNC_PRECEDENCE_MILLIS)));
    }

    /// Counts a `relaxed` message, which is normally acknowledged before it is written. If it is part of a
    /// flood while another publisher waits for the disk, returns until when its write and acknowledgement are
    /// delayed.
    #[inline]
    pub(super) fn throttle(&mut self, session: SessionKey, bytes: usize, now: Mono) -> Option<Mono> {
        let another_waits = self.protected.is_some_and(|(other, until)| other != session && now < until);
        if !another_waits {
            return None;
        }
        if self.bytes == 0 || now >= self.until {
            self.bytes = 0;
            self.until = now.plus_millis(FLOOD_MILLIS);
        }
        let is_flood = self.bytes >= FLOOD_BYTES_MIN;
        self.bytes += bytes;
        is_flood.then_some(self.until)
    }
}
