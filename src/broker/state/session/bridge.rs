//! The transitions that only the session of a bridge has.

use std::sync::Arc;

use tidegate_model::api::SessionKind;
use tidegate_model::bridge::topic_flag::TopicFlagRules;
use tidegate_model::{DeliveryId, Seq, SessionKey};

use super::Session;
use super::in_flight::DeliverySlot;
use super::share::BridgeShare;
use crate::state::queue::table::Queues;
use crate::state::topics::is_sys;

impl Session {
    /// Gives the session to a configured bridge, which queues QoS 0 messages on the topics of `keep_qos0`.
    pub(crate) fn assign_to_bridge(&mut self, keep_qos0: Option<TopicFlagRules>) {
        self.kind = SessionKind::Bridge;
        self.keep_qos0 = keep_qos0.map(Arc::new);
    }

    /// Turns the session of a bridge that is no longer configured into that of an offline client.
    pub(crate) fn abandon(&mut self) {
        self.kind = SessionKind::Client;
        self.share = None;
        self.needs_unmetered = false;
    }

    /// The part of a bridge's messages that this session gets. `None` if it gets all of them.
    #[inline]
    pub(crate) fn share(&self) -> Option<&BridgeShare> {
        self.share.as_deref()
    }

    /// Applies the configured share. Whether the live queue leads stays as it is, so that the same queue gets
    /// the new messages after a reload.
    pub(crate) fn configure_share(&mut self, share: Option<BridgeShare>) {
        let leads = self.share.as_ref().is_some_and(|share| share.leads);
        self.share = share.map(|share| Box::new(BridgeShare { leads, ..share }));
    }

    /// Makes the session a member of the sharded bridge with the index `bridge`.
    pub(crate) fn join_sharded_bridge(&mut self, bridge: usize, main_session: SessionKey) {
        self.kind = SessionKind::Bridge;
        let share = self.share.get_or_insert_with(|| Box::new(BridgeShare::of(main_session)));
        share.upstreams = Some(bridge);
    }

    /// Stops deliveries at these sequence numbers of the stored queue and of the memory queue.
    pub(crate) fn stop_at_barrier(&mut self, stored: Seq, memory: Seq) {
        if let Some(share) = &mut self.share {
            share.blocked_from = stored;
            share.memory_blocked_from = memory;
        }
    }

    /// The sequence number from which messages wait for older ones in the queues of other shards.
    #[inline]
    pub(crate) fn blocked_from(&self) -> Seq {
        self.share.as_ref().map_or(Seq::MAX, |share| share.blocked_from)
    }

    /// Whether any rule of the bridge has `keep_qos0`.
    #[inline]
    pub(crate) fn keeps_any_qos0(&self) -> bool {
        self.keep_qos0.is_some()
    }

    /// Whether QoS 0 messages on `topic` join the session's queue.
    #[inline]
    pub(crate) fn keeps_qos0(&self, topic: &str) -> bool {
        self.keep_qos0.as_ref().is_some_and(|rules| !is_sys(topic) && rules.is_set_for(topic))
    }

    /// Whether the bridge can send the session's messages to its central broker, and so gets messages of named queues.
    #[inline]
    pub(crate) fn takes_jobs(&self) -> bool {
        self.takes_jobs
    }

    /// Whether the session's messages wait for an unmetered uplink. That is on purpose, so they are not late.
    #[inline]
    pub(crate) fn awaits_unmetered(&self) -> bool {
        self.needs_unmetered && !self.takes_jobs
    }

    pub(crate) fn set_takes_jobs(&mut self, takes_jobs: bool) {
        self.takes_jobs = takes_jobs;
    }

    /// Chooses whether new messages join the bridge's live queue.
    pub(crate) fn lead(&mut self, is_live: bool) {
        if let Some(share) = &mut self.share {
            share.leads = is_live;
        }
    }

    /// Removes a delivery from the window to make room for later ones, and leaves its message in the queue.
    /// Returns `false` if the delivery is not from a durable queue.
    pub(crate) fn postpone(&mut self, id: DeliveryId, queues: &mut Queues) -> bool {
        let queue = &mut queues[self.queue];
        let is_own = |slot: &DeliverySlot| slot.redelivery_copy.is_none() && slot.queue.key == self.queue;
        if !queue.is_persistent() || !self.in_flight.get(id).is_some_and(is_own) {
            return false;
        }
        let Some(slot) = self.in_flight.remove(id) else { return false };
        queue.postpone(slot.seq);
        true
    }
}
