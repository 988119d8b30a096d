//! Replaces a connection that works: to log in with a newer token before the old one expires, or to make the
//! central broker resend messages that found no room here.
//!
//! No new message is sent until all in flight are acknowledged. So a renewal resends nothing, counts as no
//! failure, and is held against no message.

use tidegate_model::time::Now;

use super::Link;
use crate::orders::Order;
use crate::status::{LinkStage, LinkState};

impl Link {
    /// An attempt is at one of the steps before it connects: credentials or lookup.
    pub fn handle_preparing(&mut self, stage: LinkStage) {
        if self.state == LinkState::Resolving {
            self.stage = Some(stage);
        }
    }

    /// The driver has a newer token for the next login.
    pub fn begin_renewal(&mut self) {
        self.connection.is_renewing = self.state == LinkState::Up;
    }

    pub(super) fn next_before_renewal(&mut self, now: Now) -> Option<Order> {
        // Waiting QoS 0 messages would be dropped with the connection.
        if let Some(message) = self.next_qos0(now) {
            return Some(Order::Send(message));
        }
        if self.window.in_flight() > 0 || self.connection.retained.awaits_probe() {
            return None;
        }
        // The connection has lasted as long as it could, even if that is less than `stable_after`.
        self.backoff.settle();
        self.close_connection(now);
        self.start_attempt(now);
        self.is_leaving = true;
        Some(Order::Goodbye)
    }
}
