//! With `on_demand`, a SUBSCRIBE leaves before the messages that were published after the subscription here:
//! the response to a request must find the subscription at the central broker.
//!
//! The local broker announces a change at once, on the port of each queue, and sends the new filters later.
//! Older messages are not blocked, so a backlog keeps flowing. Bound: [`CHANGES_MAX`] changes.

use std::collections::VecDeque;

use tidegate_model::{Message, Wall};

use super::send_permission::SendPermission;

/// The most pending subscription changes that are tracked. A further change is merged into the last one.
const CHANGES_MAX: usize = 8;

/// Blocks outgoing messages until the bridge has forwarded the local subscriptions made before them, so
/// that the reply to a request finds its subscription at the central broker.
#[derive(Debug, Default)]
pub(super) struct PendingSubscriptions {
    /// For each change of local subscriptions that is not forwarded yet, oldest first: the serial number of
    /// the local broker's filter list that will contain it, and the time of the change.
    changes: VecDeque<(u64, Wall)>,
    /// How many lists of `on_demand` filters the local broker has sent since the link opened its sessions.
    lists_received: u64,
}

impl PendingSubscriptions {
    /// Blocks the messages published from `at` on, when a local subscription changed. They wait for the
    /// SUBSCRIBE that follows the local broker's filter list with the serial number `list_number`.
    pub(super) fn announced(&mut self, list_number: u64, at: Wall) {
        let is_full = self.changes.len() >= CHANGES_MAX;
        match self.changes.back_mut() {
            Some((last, _)) if is_full || *last >= list_number => *last = list_number.max(*last),
            _ => self.changes.push_back((list_number, at)),
        }
    }

    pub(super) fn on_filter_list(&mut self) {
        self.lists_received += 1;
    }

    /// Lets the messages leave that waited for a SUBSCRIBE, now that all filters which the local broker has
    /// listed so far are sent to the central broker.
    pub(super) fn subscribed(&mut self) {
        self.changes.retain(|(list_number, _)| *list_number > self.lists_received);
    }

    /// Blocks `message` if it was published after a local subscription that the bridge has not yet
    /// forwarded to the central broker.
    #[inline]
    pub(super) fn send_permission(&self, message: &Message) -> SendPermission {
        SendPermission::now_if(!self.barrier().covers(message))
    }

    #[inline]
    pub(super) fn barrier(&self) -> SubscribeBarrier {
        SubscribeBarrier(self.changes.front().map(|(_, at)| *at))
    }
}

/// The time of the oldest local subscription that is not yet forwarded to the central broker, if any.
/// Messages published from then on wait for the bridge's SUBSCRIBE.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SubscribeBarrier(Option<Wall>);

impl SubscribeBarrier {
    #[inline]
    pub(super) fn is_on(self) -> bool {
        self.0.is_some()
    }

    #[inline]
    pub(super) fn covers(self, message: &Message) -> bool {
        self.0.is_some_and(|at| message.published() >= at)
    }
}
