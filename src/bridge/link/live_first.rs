//! After an outage (`live_first`): what is new leaves first, and what has waited follows beside it.
//!
//! The local broker has a queue for each. While the upstream is offline everything joins the link's own
//! queue, and so it stays if little waits when the upstream is back: that leaves at once. Otherwise what is
//! published from then on joins the other queue, which leaves first.

use tidegate_model::api::{ClientCommand, LinkCommand};
use tidegate_model::link::priority::Priority;

use super::Link;

/// More than this part of what the link may hold is much.
const MUCH: u64 = 2;

impl Link {
    /// The upstream is there.
    pub(super) fn begin_catching_up(&mut self) {
        if !self.config.live_first {
            return;
        }
        let (mut messages, mut bytes) =
            self.packer.as_ref().map_or((0, 0), |packer| packer.waiting(Priority::Normal));
        for entry in self.window.of_priority(Priority::Normal) {
            messages += 1;
            bytes += u64::from(entry.message().size());
        }
        // The local broker hands out as much as the link may hold, so that the rest need not be known.
        self.is_catching_up |= messages * MUCH >= u64::from(self.config.window)
            || bytes * MUCH >= u64::from(self.config.inflight_bytes_max);
        if self.is_catching_up {
            self.lead(true);
        }
    }

    /// The upstream is offline. If something is left of what has waited, it stays behind what has overtaken
    /// it.
    pub(super) fn end_catching_up(&mut self) {
        if self.is_catching_up {
            self.is_catching_up = self.window.of_priority(Priority::Normal).next().is_some()
                || self.packer.as_ref().is_some_and(|packer| packer.waiting(Priority::Normal).0 > 0);
            self.lead(false);
        }
    }

    /// The link has its sessions: an earlier attachment may have ended without a word.
    pub(super) fn forget_catching_up(&mut self) {
        self.is_catching_up = false;
        if self.config.live_first {
            self.lead(false);
        }
    }

    fn lead(&mut self, live: bool) {
        self.locals.push_back((Priority::Normal, ClientCommand::Link(LinkCommand::Lead { live })));
    }
}
