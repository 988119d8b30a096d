//! A flood of `relaxed` messages gives way to publishers that wait for the disk.
//!
//! Nothing slows a publisher that is acknowledged early. It fills the ring and the store's queue, it takes
//! the whole processor, and a `sync` message waits behind all that. So while another session publishes `sync`
//! messages, the acknowledgements of a flood are held: until the next commit, which begins after
//! [`FLOOD_MILLIS`] at the latest. What consumers have settled by then is still not written.

use tidegate_model::api::table::SessionKey;
use tidegate_model::limits::{FLOOD_BYTES_MIN, FLOOD_MILLIS, SYNC_PRECEDENCE_MILLIS};
use tidegate_model::time::Mono;

use super::{AckPolicy, HELD_BYTES_MAX, Journal};

/// Who has the right of way, and how much has come beside it.
#[derive(Debug, Default)]
pub(super) struct Fairness {
    /// The last session that has waited for a `sync` message, and when its right of way ends.
    careful: Option<(SessionKey, Mono)>,
    /// Memory of the `relaxed` messages since the last batch or the last count.
    bytes: usize,
    /// Then they are counted anew.
    until: Mono,
    /// Acknowledgements of a flood wait for the batch being built.
    holds: bool,
    /// The last flood counts as over then.
    over_at: Mono,
}

impl Fairness {
    /// The batch being built goes to the store.
    pub(super) fn submit(&mut self) {
        self.bytes = 0;
    }

    /// The batch being built begins anew.
    pub(super) fn forget_building(&mut self) {
        self.holds = false;
    }

    /// Counts a `relaxed` message; says until when it has to give way.
    fn count(&mut self, session: SessionKey, bytes: usize, now: Mono) -> Option<Mono> {
        let (_, right_ends) = self.careful.filter(|(other, ends)| *other != session && now < *ends)?;
        if self.bytes == 0 || now >= self.until {
            (self.bytes, self.until) = (0, now.plus_millis(FLOOD_MILLIS));
        }
        if self.bytes < FLOOD_BYTES_MIN {
            self.bytes += bytes;
            return None;
        }
        (self.holds, self.over_at) = (true, right_ends);
        Some(self.until)
    }
}

impl Journal {
    /// A session has published a message that is to be written, and that takes `bytes` of memory. Its class
    /// asks for `wish`. `Some`: it is part of a flood, and its acknowledgement is to be held until then.
    #[inline]
    pub fn gives_way(
        &mut self,
        wish: AckPolicy,
        session: SessionKey,
        bytes: usize,
        now: Mono,
    ) -> Option<Mono> {
        match wish {
            AckPolicy::No => self.fairness.careful = Some((session, now.plus_millis(SYNC_PRECEDENCE_MILLIS))),
            AckPolicy::Early(..) => return self.fairness.count(session, bytes, now),
            AckPolicy::Until(_) => {}
        }
        None
    }

    /// A flood has had to give way lately.
    #[must_use]
    pub fn is_flooded(&self, now: Mono) -> bool {
        now < self.fairness.over_at
    }

    /// The session to which a flood gives way.
    #[must_use]
    #[inline]
    pub fn right_of_way(&self, now: Mono) -> Option<SessionKey> {
        self.fairness.careful.filter(|_| self.is_flooded(now)).map(|(session, _)| session)
    }

    /// The batch being built holds a flood back, even if nothing of it is left to be written.
    pub(super) fn holds_flood(&self, now: Mono) -> bool {
        self.fairness.holds
            && self.memory < HELD_BYTES_MAX
            && self.held_until().is_some_and(|until| now < until)
    }
}
