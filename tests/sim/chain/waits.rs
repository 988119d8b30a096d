//! When a bridge may take PUBACK 0x10 for an acknowledgement: forwarding-details.md, "The wait for a
//! subscriber". The head of `src/bridge/link/subscribers/mod.rs` has the two signs that begin a wait. All topics
//! of the chain have a subscriber, so each reconnect has the second sign.
//!
//! The model sees what a scripted broker has sent, not what has reached the bridge. In doubt it allows the
//! shorter wait.

use std::collections::VecDeque;

use crate::kit::SECOND;
use crate::kit::mqtt::Publish;
use crate::kit::net::Host;

/// A wait on the second sign alone.
const SHORT_WAIT: u64 = 30 * SECOND;
/// A bridge has stored the first sign so long after it has seen it.
const STORING: u64 = SECOND;
/// A waiting bridge sends one try at a time. After so many 0x00 in a row it has seen one.
const ROUTED_MIN: usize = 6;
/// The answers to so many tries may be on their way when a wait ends.
const TRIES_IN_FLIGHT: usize = 2;

/// Of one client ID. Its spans are connected time.
#[derive(Default)]
pub struct Wait {
    subscriber_wait: u64,
    /// Since a consumer first lost its subscription.
    total: u64,
    /// Since it lost it, while the bridge may not have seen it return.
    waited: Option<u64>,
    /// Where the bridge has last published.
    broker: Option<Host>,
    /// The broker whose CONNACK has the first sign, until a message shows that the bridge has read it.
    announcer: Option<Host>,
    first_sign_at: Option<u64>,
    /// A discard turns the second sign off.
    has_discarded: bool,
    /// The longest that a backup may have stored as `waited`.
    longest: u64,
    /// A bridge that packs without receipts keeps the full wait. With receipts it discards nothing.
    has_sent_plain: bool,
    routed: usize,
    tries: VecDeque<Publish>,
}

impl Wait {
    pub fn new(subscriber_wait: u64) -> Self {
        Self { subscriber_wait, ..Self::default() }
    }

    pub fn on_unsubscribed(&mut self) {
        self.waited.get_or_insert(0);
        self.routed = 0;
    }

    /// The bridge was connected for so long, after a consumer first lost its subscription.
    pub fn on_connected(&mut self, micros: u64) {
        self.total += micros;
        if let Some(waited) = &mut self.waited {
            *waited += micros;
            self.longest = self.longest.max(*waited);
        }
    }

    pub fn on_login(&mut self, broker: Host, has_session: bool) {
        self.announcer = (!has_session || self.broker != Some(broker)).then_some(broker);
    }

    pub fn on_publish(&mut self, broker: Host, now: u64) {
        self.broker = Some(broker);
        if self.announcer.take() == Some(broker) {
            self.first_sign_at.get_or_insert(now);
        }
    }

    /// The broker has answered 0x00.
    pub fn on_routed(&mut self) {
        self.first_sign_at = None;
        self.routed += 1;
        if self.routed >= ROUTED_MIN {
            self.waited = None;
            self.tries.clear();
        }
    }

    /// The broker has answered 0x10.
    pub fn on_unrouted(&mut self, publish: &Publish) {
        self.on_unsubscribed();
        self.has_sent_plain |= !publish.topic.ends_with("/pack");
        if self.tries.len() == TRIES_IN_FLIGHT {
            self.tries.pop_front();
        }
        self.tries.push_back(publish.clone());
    }

    /// The bridge's process has ended.
    pub fn on_end(&mut self, is_restored: bool, now: u64) {
        self.announcer = None;
        self.first_sign_at.take_if(|at| is_restored || now < *at + STORING);
        if is_restored && self.longest > 0 {
            self.waited = Some(self.longest);
            self.routed = 0;
        }
    }

    /// The next message with 0x10 that the bridge may have settled.
    pub fn poll_discard(&mut self) -> Option<Publish> {
        let is_short = self.first_sign_at.is_none() && self.has_sent_plain;
        let is_short_over = self.has_discarded || self.waited >= Some(SHORT_WAIT);
        let is_over = self.total >= self.subscriber_wait || is_short && is_short_over;
        let discard = if is_over { self.tries.pop_front() } else { None };
        self.has_discarded |= discard.is_some();
        discard
    }
}
