//! An unpacker has only copies of its gateways' values. In a store that was restored or damaged they may be
//! older than what the central brokers have, and no gateway would notice if they replaced that.
//!
//! Invariant: such an *outdated* copy has no gap, is in no sweep, and leaves a queue without RETAIN. That
//! lasts through restarts, until the gateway sends the topic again.

use tidegate_model::bridge::VIA_PROPERTY;
use tidegate_model::storage::RowSpace;
use tidegate_model::{BrokerConfig, Message, Wall};

use super::{RetainedSync, SyncContext, rows};

/// When an unpacker's store was last restored from a backup or found damaged. `None`: never, or this broker
/// was no unpacker then.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RestoredAt(pub(super) Option<Wall>);

impl RestoredAt {
    /// Whether the message is a retained value or deletion that was unpacked before the store was restored,
    /// so that its gateway may have sent a newer one.
    pub(super) fn is_outdated(self, message: &Message, limits: &BrokerConfig) -> bool {
        self.0.is_some_and(|at| message.published() <= at) && is_copy(message, limits)
    }

    /// Whether the topic's retained value was unpacked before the store was restored, so that its gateway may
    /// have sent a newer one.
    pub(super) fn is_value_outdated(self, topic: &str, cx: &SyncContext<'_>) -> bool {
        self.0.is_some() && cx.values.get(topic).is_some_and(|value| self.is_outdated(value, cx.limits))
    }
}

impl RetainedSync {
    /// Stops an unpacker from resending the retained values that it has from its gateways. Its store has lost
    /// changes, so they could replace newer values at a central broker.
    pub(super) fn distrust_copies(&mut self, cx: &mut SyncContext<'_>) {
        let values = cx.values;
        let limits = cx.limits;
        if limits.unpack.is_empty() && !values.iter_after(None).any(|value| is_copy(value, limits)) {
            return;
        }
        self.set_restored_at(RestoredAt(Some(cx.now.wall)));
        cx.journal.put(RowSpace::Broker, rows::RESTORED.into(), rows::encode_time(cx.now.wall));
        let is_own = |topic: &str| match values.get(topic) {
            Some(value) => !is_copy(value, limits),
            None => !limits.may_come_in_pack(topic),
        };
        for bridge in &mut self.bridges {
            bridge.gaps.retain(cx.journal, |_, topic, _| is_own(topic));
        }
    }

    pub(super) fn set_restored_at(&mut self, at: RestoredAt) {
        self.restored_at = at;
        for bridge in &mut self.bridges {
            bridge.restored_at = at;
        }
    }
}

/// Whether the message is a retained value or deletion that came from a gateway's pack.
///
/// Most of those have a [`Message::source`]. A deletion that this broker has resent, and a value that was
/// unpacked and stored without it, have none. They are known by their topic, and the value also by
/// [`VIA_PROPERTY`].
fn is_copy(message: &Message, limits: &BrokerConfig) -> bool {
    if message.source().is_some() {
        return true;
    }
    let mut user_properties = message.properties().into_iter().flat_map(|properties| &properties.user);
    limits.may_come_in_pack(message.topic())
        && (message.payload().is_empty() || user_properties.any(|(name, _)| &**name == VIA_PROPERTY))
}
