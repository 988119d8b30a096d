//! Publishes a message while the bridge does not subscribe to it, so that its PUBACK tells whether anybody else
//! does. The link decides when: see `link/subscribers/hiding.rs`.
//!
//! Nothing waits for the acks of the requests around such a message. A connection that ends between them
//! leaves the session without those filters, until the next login subscribes to all filters again.
//!
//! A central broker that disconnects at UNSUBSCRIBE would never get a message. So after [`GAP_CLOSES_MAX`] such
//! connections in a row, the next one hides nothing.

use bytes::BytesMut;
use tidegate_model::Mono;
use tidegate_model::api::RetainHandling;

use super::MqttClient;
use super::packets::FAILURE;
use crate::requests::OutMessage;
use crate::upstream::EncodeError;

/// The requests around a message use the packet identifiers from here on, in turn.
pub(super) const HIDING_ID_MIN: u16 = 65_504;
/// Fewer closes may be cuts of the uplink, which must not cost the backlog its wait.
const GAP_CLOSES_MAX: u8 = 3;

/// The requests around probes, over all connections.
#[derive(Debug, Default)]
pub(super) struct SubscriptionGaps {
    last_id: u16,
    awaits_unsuback: bool,
    /// The connections in a row that the central broker has ended instead of acknowledging an UNSUBSCRIBE.
    closes: u8,
}

impl SubscriptionGaps {
    pub(super) fn on_login(&mut self) {
        self.awaits_unsuback = false;
    }

    pub(super) fn on_unsuback(&mut self) {
        self.awaits_unsuback = false;
    }

    pub(super) fn on_closed_by_peer(&mut self) {
        self.closes = if self.awaits_unsuback { self.closes.saturating_add(1) } else { 0 };
    }

    fn next_id(&mut self) -> u16 {
        self.last_id = self.last_id.wrapping_add(1).max(HIDING_ID_MIN);
        self.last_id
    }
}

impl MqttClient {
    /// Appends an UNSUBSCRIBE for each of the bridge's filters that match `message`, then the message, and then a
    /// SUBSCRIBE for each of those filters. After an error, `out` may have a part of that.
    pub(super) fn publish_in_gap(
        &mut self,
        message: &OutMessage,
        out: &mut BytesMut,
    ) -> Result<(), EncodeError> {
        if self.gaps.closes >= GAP_CLOSES_MAX {
            return self.publish(message, out);
        }

        let hidden = self.filters.matching(&message.topic);
        for (name, _) in &hidden {
            let id = self.gaps.next_id();
            self.codec.unsubscribe(id, std::slice::from_ref(name), out)?;
        }

        self.publish(message, out)?;
        self.gaps.awaits_unsuback |= !hidden.is_empty();

        for (name, qos) in hidden {
            let id = self.gaps.next_id();
            let subscription_id = self.repeats.id_of(&name);
            self.codec.subscribe(id, &[(name, qos, RetainHandling::Skip)], subscription_id, out)?;
        }
        Ok(())
    }

    /// Handles the SUBACK that ends a gap. After a rejection all filters are subscribed in the usual way, which
    /// reports a rejected one and retries it.
    pub(super) fn on_gap_suback(&mut self, codes: &[u8], now: Mono) {
        if codes.iter().any(|code| *code >= FAILURE) {
            self.filters.renew(|_| true);
            self.update_filters(now);
        }
    }
}
