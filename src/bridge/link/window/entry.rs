//! One delivery in the window.

use tidegate_model::bridge::mark::DeliveryMark;
use tidegate_model::presence::PRESENCE_PREFIX;
use tidegate_model::{Delivery, DeliveryId, Message, MessageHead, Mono, Priority};

use super::adaptive::InFlightAmount;
use crate::link::age_limit;
use crate::link::rejections::{PublishKind, SuspicionState};

/// A message or pack in the window: waiting to be sent, or for the central broker's acknowledgement.
#[derive(Clone, Debug)]
pub struct Entry {
    pub(super) delivery: DeliveryId,
    pub(super) priority: Priority,
    pub(super) message: Message,
    pub(super) retain: bool,
    pub(super) is_pack: bool,
    pub(super) is_resent_value: bool,
    pub(super) is_exempt_from_age_max: bool,
    /// Whether the central broker may have received the message before.
    pub(super) duplicate: bool,
    pub(super) is_in_flight: bool,
    pub(super) sent_at: Mono,
    pub(super) sequence: u64,
    pub(super) first_sequence: u64,
    /// The messages and bytes in flight when this entry was most recently sent, itself included.
    pub(super) flight: InFlightAmount,
    pub(super) stream_end: u64,
    pub(super) state: SuspicionState,
}

impl Entry {
    /// A delivery that this window has not sent yet.
    #[inline]
    pub fn new(
        priority: Priority,
        delivery: DeliveryId,
        message: Message,
        retain: bool,
        duplicate: bool,
    ) -> Self {
        Self {
            delivery,
            priority,
            message,
            retain,
            duplicate,
            is_pack: false,
            is_resent_value: false,
            is_exempt_from_age_max: false,
            is_in_flight: false,
            sent_at: Mono::default(),
            sequence: 0,
            first_sequence: 0,
            flight: InFlightAmount::default(),
            stream_end: 0,
            state: SuspicionState::Normal,
        }
    }

    /// The entry for `delivery`, which the local broker has queued under `id`.
    #[inline]
    pub(crate) fn from_delivery(priority: Priority, id: DeliveryId, delivery: Delivery) -> Self {
        let is_exempt_from_age_max = age_limit::is_exempt(&delivery);
        let is_resent_value =
            DeliveryMark::of(delivery.subscription_ids.as_deref()) == Some(DeliveryMark::ResentValue);
        Self {
            is_resent_value,
            is_exempt_from_age_max,
            ..Self::new(priority, id, delivery.message, delivery.retain, delivery.duplicate)
        }
    }

    /// An empty entry that reserves a pack's place in the sending order. The pack is built when its turn
    /// comes.
    pub fn placeholder(priority: Priority, topic: &str) -> Self {
        let unused = DeliveryId::new(1);
        let message = Message::new(topic, b"", MessageHead::default());
        Self { is_pack: true, ..Self::new(priority, unused.expect("it is not 0"), message, false, false) }
    }

    /// The ID by which the link acknowledges the message to the local broker. Meaningless for a pack.
    pub fn delivery(&self) -> DeliveryId {
        self.delivery
    }

    /// The priority of the queue that the delivery comes from.
    pub fn priority(&self) -> Priority {
        self.priority
    }

    /// The message to forward, with its local topic. For a pack's entry, the pack itself.
    pub fn message(&self) -> &Message {
        &self.message
    }

    /// The RETAIN flag of the delivery.
    pub fn retain(&self) -> bool {
        self.retain
    }

    /// Whether the entry is a copy of a retained value that the central broker may lack, and no publication.
    pub(crate) fn is_resent_value(&self) -> bool {
        self.is_resent_value
    }

    /// Whether the entry is a client's presence state. Those have subscribers of their own, such as a dashboard.
    pub(crate) fn is_presence_state(&self) -> bool {
        self.message.retain() && self.message.topic_bytes().starts_with(PRESENCE_PREFIX.as_bytes())
    }

    /// Whether the entry need not wait for a subscriber, since the central broker retains all that matters of it.
    pub(crate) fn needs_no_subscriber(&self) -> bool {
        self.is_resent_value || self.is_presence_state()
    }

    /// Whether the entry is a job or the copy of a retained message, which is sent whatever its age.
    pub(crate) fn is_exempt_from_age_max(&self) -> bool {
        self.is_exempt_from_age_max
    }

    /// Whether the entry is a pack, or the placeholder of one.
    pub(crate) fn is_pack(&self) -> bool {
        self.is_pack
    }

    /// Whether the entry was sent on this connection and is not acknowledged yet.
    pub(crate) fn is_in_flight(&self) -> bool {
        self.is_in_flight
    }

    /// When the entry was last sent.
    pub fn sent_at(&self) -> Mono {
        self.sent_at
    }

    /// The number of the entry's last send among all sends of this window, from 1. 0: it was never sent.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The number of the entry's first send among all sends of this window, from 1. 0: it was never sent.
    pub(crate) fn first_sequence(&self) -> u64 {
        self.first_sequence
    }

    /// The offset in the connection's byte stream at which the entry's packet ends.
    pub(crate) fn stream_end(&self) -> u64 {
        self.stream_end
    }

    pub(in crate::link) fn state(&self) -> &SuspicionState {
        &self.state
    }

    pub(in crate::link) fn kind(&self) -> PublishKind {
        PublishKind::Acknowledged { retain: self.retain }
    }
}
