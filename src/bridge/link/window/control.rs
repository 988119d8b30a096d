//! Applies the [adaptive window](super::adaptive) to the link, and notices when the central broker's Receive
//! Maximum is the narrower bound.
//!
//! The local broker hands out only about as many messages as the window needs. What the bridge holds is out
//! of reach of the queue's bounds and expiry, so it holds no more than `window` on an uplink that needs no
//! more.

use tidegate_model::api::{ClientCommand, LinkCommand};
use tidegate_model::link::priority::Priority;
use tidegate_model::message::Message;
use tidegate_model::time::Mono;

use super::{Entry, QUARANTINED_MAX};
use crate::link::Link;

/// Receive Maximum is reported after it has held messages back for so long without a break, in milliseconds.
const RECEIVE_MAXIMUM_MILLIS: u64 = 3_000;
/// The Receive Maximum that fills common uplinks.
const RECEIVE_MAXIMUM_ADVISED: u16 = 1_000;

impl Link {
    /// Whether the adaptive window, if there is one, lets this message join those in flight.
    #[inline]
    pub(in crate::link) fn window_allows(
        &mut self,
        message: &Message,
        priority: Priority,
        now: Mono,
    ) -> bool {
        let (flight, is_urgent) = (self.window.flight(), priority == Priority::High);
        self.adaptive.as_mut().is_none_or(|window| window.allows(flight, message.size(), is_urgent, now))
    }

    /// The same for a pack of about `bytes`. Packs are large, so from the third one on they must fit whole.
    pub(in crate::link) fn window_allows_pack(
        &mut self,
        bytes: usize,
        priority: Priority,
        now: Mono,
    ) -> bool {
        let (mut flight, is_urgent) = (self.window.flight(), priority == Priority::High);
        flight.bytes += if flight.messages < 2 || is_urgent { 0 } else { bytes as u64 };
        self.adaptive.as_mut().is_none_or(|window| window.allows(flight, bytes as u32, is_urgent, now))
    }

    /// `entry` was acknowledged.
    #[inline]
    pub(in crate::link) fn adapt_window(&mut self, entry: &Entry, now: Mono) {
        let Some(window) = &mut self.adaptive else { return };
        let before = window.messages();
        window.acknowledged(entry.flight, entry.message.size(), now.0.saturating_sub(entry.sent_at.0), now);
        if window.messages() != before {
            self.resize_local_window();
        }
    }

    /// The connection has ended.
    pub(in crate::link) fn restart_window(&mut self) {
        if let Some(window) = &mut self.adaptive {
            window.restart();
            self.resize_local_window();
        }
    }

    /// Tells the local broker how many messages to hand out: the window, and those that are quarantined.
    pub(in crate::link) fn resize_local_window(&mut self) {
        let most = self.config.window_max();
        let needed = self.adaptive.as_ref().map_or(most, |window| window.messages().min(most.into()) as u16);
        // Powers of two keep the commands few.
        let messages = if needed > self.config.window { needed.next_power_of_two() } else { needed };
        let messages = self.packer.as_ref().map_or(messages, |packer| messages.max(packer.prefetch()));
        let messages = match self.window.quarantined() {
            0 => messages,
            count => messages.saturating_add(count.next_power_of_two().min(QUARANTINED_MAX.into()) as u16),
        };
        if std::mem::replace(&mut self.local_window, messages) != messages {
            for priority in self.config.priorities() {
                self.locals.push_back((priority, ClientCommand::Link(LinkCommand::Window { messages })));
            }
        }
    }

    /// The window has nothing that may be sent now.
    pub(in crate::link) fn watch_receive_maximum(&mut self, now: Mono) {
        let Some(most) = self.connection.receive_max.filter(|_| !self.connection.is_held_back) else {
            return;
        };
        let (flight, since) = (self.window.flight(), &mut self.connection.held_back_since);
        let is_narrower = most < self.config.window_max().min(RECEIVE_MAXIMUM_ADVISED)
            && self.adaptive.as_ref().is_none_or(|window| window.has_room(flight));
        if !is_narrower || self.window.unsettled() == self.window.in_flight() {
            *since = None;
        } else if flight.messages >= most.into()
            && now.millis_since(*since.get_or_insert(now)) >= RECEIVE_MAXIMUM_MILLIS
        {
            self.connection.is_held_back = true;
            self.on_remark(format!(
                "the central broker's Receive Maximum of {most} limits how fast a backlog leaves: raise it there \
                 (Mosquitto: max_inflight_messages {RECEIVE_MAXIMUM_ADVISED})"
            ));
        }
    }
}
