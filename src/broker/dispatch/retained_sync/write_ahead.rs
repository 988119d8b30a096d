//! A central broker must not keep a change of a retained value that a crash takes from this one.
//!
//! So a message with RETAIN leaves for a bridge only when a restart would find its topic doubtful:
//!
//! - A restart may know nothing of a topic, so its first change in a run waits for the commit. So does one
//!   after a deletion, and one that is committed at once anyway.
//! - Other changes must not cost a commit each. The first one stores a marker and waits for that, and the
//!   following ones leave at once. A start that finds the marker sends all values again. A clean stop removes
//!   it, and so do [`QUIET_MILLIS`] without such a change.
//!
//! A store that was restored or damaged lacks changes too, so its start stores the marker itself.
//!
//! Bound: [`DEFERRED_BYTES_MAX`] of QoS 0 messages that wait with such a change.

use tidegate_model::api::table::SessionKey;
use tidegate_model::api::{ClientEvent, Delivery};
use tidegate_model::limits::{Durability, Hold};
use tidegate_model::link::is_answer;
use tidegate_model::link::ledger::{DropCause, Outflow};
use tidegate_model::message::{DeliveryOptions, Message, Qos};
use tidegate_model::storage::Space;
use tidegate_model::time::{Mono, Now};

use super::{RetainedSync, rows};
use crate::dispatch::Dispatcher;
use crate::journal::{Journal, Moment};

/// The marker is removed after so long without a change that needs it.
const QUIET_MILLIS: u64 = 600_000;
/// QoS 0 messages that wait for a commit. More are dropped, and counted as for a congested bridge.
const DEFERRED_BYTES_MAX: usize = 1 << 20;

/// See the module's text.
#[derive(Debug)]
pub(super) struct WriteAhead {
    /// Messages with RETAIN leave for bridges from this moment on.
    leaves_at: Moment,
    /// The store has the marker, until then.
    marked_until: Option<Mono>,
    /// The last run has left the marker.
    pub(super) was_interrupted: bool,
    /// Memory of the QoS 0 messages that wait, and when the last of them leaves.
    deferred: (usize, Moment),
}

impl Default for WriteAhead {
    fn default() -> Self {
        Self {
            leaves_at: Moment::PAST,
            marked_until: None,
            was_interrupted: false,
            deferred: (0, Moment::PAST),
        }
    }
}

impl RetainedSync {
    /// The store lacks changes that any central broker may have got. To be called when all rows are restored.
    pub(crate) fn note_lost_history(&mut self, journal: &mut Journal) {
        if self.is_unused() {
            return;
        }
        self.bridges.iter_mut().for_each(|bridge| bridge.gaps.expect_strays_everywhere());
        self.write_ahead.was_interrupted = true;
        journal.put(Space::Broker, rows::MARKER.into(), [rows::VERSION].into());
    }
}

impl Dispatcher {
    /// A retained value that a bridge forwards has changed, and the change is in the batch being built.
    /// `is_known`: a restart would find an earlier value of the topic.
    pub(super) fn write_ahead(&mut self, message: &Message, is_known: bool, now: Now) {
        let (_, decides) = self.router.route_and_rule(message.topic());
        let is_sync = match (self.rule(decides), self.limits.hold) {
            (Some(rule), _) => rule.durability == Durability::Sync,
            (None, Hold::Auto) => self.journal.has_free_commit(now.mono),
            (None, Hold::Millis(millis)) => millis == 0,
        };
        let is_awaited = is_sync && message.qos() != Qos::AtMostOnce;
        if is_known && !is_awaited {
            let until = now.mono.plus_millis(QUIET_MILLIS);
            if self.retained_sync.write_ahead.marked_until.replace(until).is_some() {
                return;
            }
            self.journal.put(Space::Broker, rows::MARKER.into(), [rows::VERSION].into());
            self.retained_sync.wake_at(until);
        }
        self.retained_sync.write_ahead.leaves_at = self.journal.all();
    }

    /// When a message with RETAIN may leave for the session.
    #[inline(never)]
    pub(in crate::dispatch) fn retained_leaves_at(&self, key: SessionKey) -> Moment {
        if self.sessions[key].internal { self.retained_sync.write_ahead.leaves_at } else { Moment::PAST }
    }

    /// Takes over a QoS 0 message for a bridge if it has to wait for a commit, or behind a delivery that
    /// does. `false`: it is delivered as usual.
    #[inline]
    pub(in crate::dispatch) fn defer_unqueued(
        &mut self,
        key: SessionKey,
        message: &Message,
        options: &DeliveryOptions,
    ) -> bool {
        let waits = self.sessions[key].held > 0
            || options.retain && !self.journal.is_durable(self.retained_sync.write_ahead.leaves_at);
        waits && self.defer(key, message, options)
    }

    #[inline(never)]
    fn defer(&mut self, key: SessionKey, message: &Message, options: &DeliveryOptions) -> bool {
        let is_synced = self.retained_sync.link_of(&self.sessions[key].client_id).is_some();
        // A transaction's messages wait for their commit anyway.
        if !is_synced || is_answer(message) || self.journal.whole().is_some() {
            return false;
        }
        let state = &mut self.retained_sync.write_ahead;
        let (bytes, until) = state.deferred;
        let bytes = if self.journal.is_durable(until) { 0 } else { bytes };
        if bytes > DEFERRED_BYTES_MAX {
            self.stats.dropped_congested += 1;
            self.unqueued_left(key, Outflow::Dropped(DropCause::Qos0Congested), 1, message);
            return true;
        }
        state.deferred = (bytes + message.memory(), self.journal.all());
        let after = state.leaves_at.and(self.qos0_order.sending.unwrap_or(Moment::PAST));
        self.stats.delivered[0] += 1;
        self.stats.delivered_bytes += u64::from(message.size());
        let delivery = Delivery {
            id: None,
            message: message.clone(),
            qos: Qos::AtMostOnce,
            retain: options.retain,
            duplicate: false,
            subscription_ids: options.subscription_ids.clone(),
            consumer: None,
            redeliveries: 0,
        };
        self.send_ordered(key, after, ClientEvent::Deliver(delivery));
        true
    }

    /// Removes the marker if its time is over.
    pub(super) fn expire_marker(&mut self, now: Now) {
        match self.retained_sync.write_ahead.marked_until {
            Some(until) if until > now.mono => self.retained_sync.wake_at(until),
            _ => self.remove_retained_marker(),
        }
    }

    /// All changes so far are written before this is.
    pub(crate) fn remove_retained_marker(&mut self) {
        if self.retained_sync.write_ahead.marked_until.take().is_some() {
            self.journal.delete(Space::Broker, rows::MARKER.into());
        }
    }

    /// After a start that has found the marker: any value may differ at the central brokers that get it.
    pub(super) fn resend_after_crash(&mut self, now: Now) {
        if !std::mem::take(&mut self.retained_sync.write_ahead.was_interrupted) {
            return;
        }
        for at in 0..self.retained_sync.bridges.len() {
            // Gaps and not a sweep: a value that expires meanwhile needs its deletion.
            self.for_each_retained_topic(|dispatcher, topic| {
                if let Some(owner) = dispatcher.retained_owner(at, topic) {
                    dispatcher.reopen_overtaken(owner, topic, now);
                }
            });
        }
        if self.retained_sync.write_ahead.marked_until.is_none() {
            self.journal.delete(Space::Broker, rows::MARKER.into());
        }
    }
}
