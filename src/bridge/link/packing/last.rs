//! After `pack` is turned off, all messages leave plain, and the packer stays only to send an empty last pack
//! until that has its receipt. Then the unpacker has no retained value left that could replace a newer one.
//!
//! It is sent, recalled and retried like any pack with receipts.

use tidegate_model::{Mono, Priority};

use super::Packer;
use super::stream::TIMEOUT_MILLIS_MAX;
use crate::config::LinkConfig;
use crate::config::pack::PackConfig;
use crate::link::window::Window;
use crate::requests::MessageTag;

/// The state of the empty pack that tells the unpacker that packing was turned off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastPackState {
    Due,
    /// The empty pack that ends packing must wait: the link is connected to a standby broker, and the
    /// unpacker is at the primary.
    Elsewhere,
    Confirmed,
}

impl Packer {
    /// A packer that only sends one empty pack, which tells the unpacker that packing was turned off. `None`:
    /// the link owes no such pack.
    pub(super) fn for_last_pack(link: &LinkConfig, seed: u64) -> Option<Box<Self>> {
        let config = PackConfig { topic: link.ended_pack.clone()?, ..PackConfig::default() };
        let mut packer = Self::with_config(link, config, seed);
        packer.last = Some(LastPackState::Due);
        // Raise the longest retry pause: the pack topic may be forbidden by now, and each try may cost the
        // connection.
        packer.backoff_millis.1 = TIMEOUT_MILLIS_MAX;
        Some(packer)
    }

    /// Starts fetching messages for packs once the link is connected. If packing was turned off, schedules
    /// instead the empty pack that tells the unpacker so, but only at the primary broker.
    pub(in crate::link) fn up(&mut self, is_at_primary: bool) {
        if let Some(last) = self.last.as_mut().filter(|last| **last != LastPackState::Confirmed) {
            *last = if is_at_primary { LastPackState::Due } else { LastPackState::Elsewhere };
        }
        self.grow_prefetch();
    }

    /// Whether the message in flight with this tag is the empty pack that ends packing.
    pub(in crate::link) fn is_last(&self, tag: MessageTag, window: &Window) -> bool {
        self.last.is_some() && window.is_pack(tag)
    }

    /// When the empty pack may leave that tells the unpacker that packing was turned off. `None`: this
    /// priority has no such pack to send now.
    pub(super) fn last_due(&self, priority: Priority) -> Option<Mono> {
        let queue = &self.queues[priority as usize];
        let is_due = self.last == Some(LastPackState::Due) && priority == Priority::Normal;
        (is_due && queue.sent().len() == 0).then_some(queue.paused_until)
    }
}
