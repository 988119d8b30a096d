//! After an outage (`live_first`): new messages leave first, and the backlog follows beside them. Pure.
//!
//! The local broker has a queue for each. While the central broker is offline everything joins the link's own
//! queue, and so it stays if the backlog is small when the link is up again: that leaves at once. Otherwise
//! what is published from then on joins the other queue, which leaves first.

use tidegate_model::LinkCommand;

use super::outbox::LinkOutbox;
use crate::config::LinkConfig;

/// The amount of unacknowledged messages of normal priority that the link has in memory.
#[derive(Clone, Copy, Debug)]
pub(super) struct BacklogSize {
    pub messages: usize,
    pub bytes: usize,
}

/// Decides when new messages overtake a backlog.
#[derive(Debug, Default)]
pub(super) struct LiveFirst {
    /// Whether new messages currently overtake a backlog.
    is_catching_up: bool,
}

impl LiveFirst {
    /// Tells the local broker that new messages queue behind the backlog. Call it when the link opens its
    /// local session, since an earlier session may have ended while new messages went first.
    pub(super) fn attached(&mut self, config: &LinkConfig, outbox: &mut LinkOutbox) {
        self.is_catching_up = false;
        if config.live_first {
            outbox.push_link(LinkCommand::Lead { live: false });
        }
    }

    /// Lets new messages go first if the bridge has connected with a large backlog.
    pub(super) fn up(&mut self, config: &LinkConfig, backlog: BacklogSize, outbox: &mut LinkOutbox) {
        // Treat half a window as a large backlog, since the link never sees more than one window of it.
        let is_large = 2 * backlog.messages >= config.window.into()
            || 2 * backlog.bytes >= config.inflight_bytes_max as usize;
        if config.live_first && is_large {
            self.is_catching_up = true;
        }
        if self.is_catching_up {
            outbox.push_link(LinkCommand::Lead { live: true });
        }
    }

    /// Makes new messages queue behind the backlog again, because the connection has ended. If some of the
    /// backlog is left, new messages go first again on the next connection.
    pub(super) fn down(&mut self, backlog: BacklogSize, outbox: &mut LinkOutbox) {
        if self.is_catching_up {
            self.is_catching_up = backlog.messages > 0;
            outbox.push_link(LinkCommand::Lead { live: false });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_messages_lead_from_a_large_backlog_on_until_none_of_it_is_left() {
        let config = LinkConfig { live_first: true, window: 10, ..LinkConfig::default() };
        let mut live_first = LiveFirst::default();
        let mut outbox = LinkOutbox::default();
        let leads = [(4, 4), (5, 1), (1, 0), (1, 0)].map(|(at_start, at_end)| {
            live_first.up(&config, BacklogSize { messages: at_start, bytes: 0 }, &mut outbox);
            let leads = live_first.is_catching_up;
            live_first.down(BacklogSize { messages: at_end, bytes: 0 }, &mut outbox);
            leads
        });
        assert_eq!(leads, [false, true, true, false]);
    }
}
