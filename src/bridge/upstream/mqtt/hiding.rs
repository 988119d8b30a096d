//! Publishes a message while the bridge does not subscribe to it, so that its PUBACK tells whether anybody else
//! does. The link decides when: see `link/subscribers/hiding.rs`.
//!
//! Nothing waits for the acks of the requests around such a message. A connection that ends between them
//! leaves the session without those filters, until the next login subscribes to all filters again.
//!
//! A central broker may execute the two requests in the other order, as NanoMQ does. So if the UNSUBACK arrives behind
//! the SUBACK, the SUBSCRIBE is sent again.
//!
//! A central broker that disconnects at UNSUBSCRIBE would never get a message. So after [`GAP_CLOSES_MAX`] such
//! connections in a row, the next one hides nothing.

use std::collections::BTreeMap;

use bytes::BytesMut;
use tidegate_model::Mono;
use tidegate_model::api::RetainHandling;

use super::MqttClient;
use super::packets::FAILURE;
use crate::requests::OutMessage;
use crate::upstream::EncodeError;

/// The requests around a message use the packet identifiers from here on, in turn: an even one for an
/// UNSUBSCRIBE, and the next for the SUBSCRIBE of the same filter.
pub(super) const HIDING_ID_MIN: u16 = 65_504;
/// Fewer closes may be cuts of the uplink, which must not cost the backlog its wait.
const GAP_CLOSES_MAX: u8 = 3;

/// The requests around probes, over all connections.
#[derive(Debug, Default)]
pub(super) struct SubscriptionGaps {
    last_id: u16,
    /// The gaps that await their UNSUBACK, by its packet identifier.
    open: BTreeMap<u16, Gap>,
    /// The connections in a row that the central broker has ended instead of acknowledging an UNSUBSCRIBE.
    closes: u8,
}

/// The UNSUBSCRIBE and the SUBSCRIBE of one filter.
#[derive(Debug)]
struct Gap {
    /// The encoded SUBSCRIBE.
    subscribe: BytesMut,
    has_suback: bool,
}

impl SubscriptionGaps {
    pub(super) fn on_login(&mut self) {
        self.open.clear();
    }

    pub(super) fn on_closed_by_peer(&mut self) {
        self.closes = if self.open.is_empty() { 0 } else { self.closes.saturating_add(1) };
    }

    fn next_id(&mut self) -> u16 {
        self.last_id = self.last_id.wrapping_add(2).max(HIDING_ID_MIN);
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

        let mut hidden = Vec::new();
        for (filter, qos) in self.filters.matching(&message.topic) {
            let id = self.gaps.next_id();
            self.codec.unsubscribe(id, std::slice::from_ref(&filter), out)?;

            let mut subscribe = BytesMut::new();
            let subscription_id = self.repeats.id_of(&filter);
            let filters = [(filter, qos, RetainHandling::Skip)];
            self.codec.subscribe(id + 1, &filters, subscription_id, &mut subscribe)?;
            hidden.push((id, Gap { subscribe, has_suback: false }));
        }

        self.publish(message, out)?;

        for (id, gap) in hidden {
            out.extend_from_slice(&gap.subscribe);
            self.gaps.open.insert(id, gap);
        }
        Ok(())
    }

    /// Handles the UNSUBACK of a gap. Behind the SUBACK, it means that the session may lack the filter.
    pub(super) fn on_gap_unsuback(&mut self, id: u16) {
        if let Some(gap) = self.gaps.open.remove(&id).filter(|gap| gap.has_suback) {
            self.output.extend_from_slice(&gap.subscribe);
        }
    }

    /// Handles the SUBACK that ends a gap. After a rejection all filters are subscribed in the usual way, which
    /// reports a rejected one and retries it.
    pub(super) fn on_gap_suback(&mut self, id: u16, codes: &[u8], now: Mono) {
        if let Some(gap) = self.gaps.open.get_mut(&(id - 1)) {
            gap.has_suback = true;
        }
        if codes.iter().any(|code| *code >= FAILURE) {
            self.filters.renew(|_| true);
            self.update_filters(now);
        }
    }
}
