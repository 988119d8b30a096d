//! The last packs of gateways that have stopped packing. Their receipts say that no retained value of earlier
//! packs will be published to the central broker any more.
//!
//! Nothing of this is stored: a gateway repeats its last pack until it has the receipt.
//!
//! Bound: one pack for each pack topic, and [`STREAMS_MAX`] in all.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidegate_model::limits::unpack::STREAMS_MAX;
use tidegate_model::pack::{self, PackSequence, Receipt, ReceiptOutcome};
use tidegate_model::{ClientEvent, Mono, Now, SessionKey};

use super::receipts::message_of;
use crate::core::{Dispatcher, Timer};
use crate::state::retained::UnpackerHandover;

/// Time between two checks of whether a gateway that has stopped packing can get its final receipt.
const CHECK_MILLIS: u64 = 500;

/// The empty packs with which gateways have announced that they stop packing, by pack topic. Each gets its
/// receipt once the unpacker has sent out that gateway's retained values.
#[derive(Debug, Default)]
pub(super) struct LastPacks {
    waiting: BTreeMap<Box<str>, Waiting>,
    /// Whether [`Timer::LastPacks`] is set.
    has_timer: bool,
}

#[derive(Debug)]
struct Waiting {
    sequence: PackSequence,
    /// The client ID of the bridge that has received the pack.
    bridge: Arc<str>,
    handover: UnpackerHandover,
}

impl LastPacks {
    /// Records a gateway's announcement that it stops packing, which `bridge` has received, in order to
    /// send its receipt later. A repeated announcement replaces the earlier one.
    pub(super) fn add(
        &mut self,
        dispatcher: &mut Dispatcher,
        topic: &str,
        sequence: PackSequence,
        bridge: SessionKey,
        now: Mono,
    ) {
        let bridge = dispatcher.sessions[bridge].client_id().clone();
        let before = self.waiting.remove(topic).filter(|before| before.bridge == bridge);
        if self.waiting.len() < STREAMS_MAX {
            let handover = before.map(|before| before.handover).unwrap_or_default();
            self.waiting.insert(topic.into(), Waiting { sequence, bridge, handover });
            self.set_timer(dispatcher, now);
        }
    }

    /// Forgets a gateway's pending announcement that it stops packing. Call it when an ordinary pack
    /// arrives on its pack `topic`, which shows that it packs again.
    pub(super) fn remove(&mut self, topic: &str) {
        self.waiting.remove(topic);
    }

    /// Sends the final receipt to each gateway that has stopped packing, once all its retained values have
    /// left this unpacker. The others are checked again at the next [`Timer::LastPacks`].
    pub(super) fn send_receipts(&mut self, dispatcher: &mut Dispatcher, now: Now) {
        self.waiting.retain(|topic, Waiting { sequence, bridge, handover }| {
            let Some(key) = dispatcher.sessions.of_client(bridge) else { return false };
            let Some(parent) = pack::parent(topic) else { return false };
            if !dispatcher.with_retained(now, |retained, cx| retained.hand_over(handover, key, parent, cx)) {
                return true;
            }
            let receipt =
                message_of(topic, &Receipt::new(*sequence, ReceiptOutcome::Taken(Vec::new())), now.wall);
            if !dispatcher.send_ack(key, dispatcher.journal.all(), ClientEvent::PackReceipt(receipt)) {
                dispatcher.journal.make_urgent();
            }
            false
        });
        self.has_timer = false;
        self.set_timer(dispatcher, now.mono);
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn has_timer(&self) -> bool {
        self.has_timer
    }

    fn set_timer(&mut self, dispatcher: &mut Dispatcher, now: Mono) {
        if !self.waiting.is_empty() && !self.has_timer {
            self.has_timer = true;
            dispatcher.timers.set(now.plus_millis(CHECK_MILLIS), Timer::LastPacks);
        }
    }
}
