//! What becomes of the retained values that a central broker sends in response to a SUBSCRIBE: the *copies* of a
//! *replay*.
//!
//! Invariant: a copy never replaces a local value or deletion that the central broker may still lack.
//!
//! A copy can be older than a value that the broker confirms while the copy is on its way. So the gaps of
//! topics that can come in stay open until the replay ends.

use tidegate_model::api::ReplayKind;
use tidegate_model::bridge::VIA_PROPERTY;
use tidegate_model::{Calendar, Message, Properties, SessionKey, Wall, topic};

use super::bridge::{BridgeSync, LinkSync};
use super::{RetainedSync, SyncContext};
use crate::state::origin::MessageOrigin;

/// Two copies of one value expire within this time of each other: MQTT rounds to seconds, and does not count
/// the time in transit.
const EXPIRY_TOLERANCE_MILLIS: u64 = 3_000;

impl RetainedSync {
    /// What to publish for a message of a replay that the link with the session `key` has received. `None`: it
    /// is skipped.
    pub(crate) fn admit_replayed(
        &mut self,
        key: SessionKey,
        message: &Message,
        kind: ReplayKind,
        cx: &SyncContext<'_>,
    ) -> Option<Message> {
        let topic = message.topic();
        let local = cx.values.get(topic);
        // Skip a late copy that replaces nothing, or each replay would report it again. One whose deadline the link
        // could not judge has lost its RETAIN.
        let replaces = local.is_some() && message.retain();
        if !replaces && kind != ReplayKind::InDoubt && MessageOrigin::Bridge(key).is_late(message) {
            return None;
        }
        let link = self.link_of(cx.queues.session(key));
        let Some(at) = link.filter(|at| self.bridges[at.bridge].syncs(topic)) else {
            let is_known =
                kind == ReplayKind::Copy && local.is_some_and(|local| is_same(local, message, cx.calendar));
            return (!is_known && kind != ReplayKind::CopyOfOwn).then(|| message.clone());
        };
        let bridge = &mut self.bridges[at.bridge];
        let owner = bridge.owner(topic, cx).unwrap_or(at.link);
        let has_gap = bridge.has_gap(owner, topic);
        let may_lack = has_gap || (local.is_some() && bridge.links[owner].may_lack_without_gap(topic));
        if kind == ReplayKind::InDoubt {
            // Publish a message that may be live, but without RETAIN if it could replace a newer local value.
            return Some(if may_lack { message.without_retain() } else { message.clone() });
        }
        // Compare without properties: a value that was published here may have got some on its way.
        let is_equal = local.is_some_and(|local| {
            local.payload() == message.payload() && end_alike(local, message, cx.calendar)
        });
        if is_equal && !has_gap {
            bridge.links[at.link].record_equal_copy(topic);
        }
        let is_known = match kind {
            ReplayKind::Copy | ReplayKind::SecondCopy => is_equal,
            // Skip a copy of this gateway's own value if there is a local one, which is at least as new.
            ReplayKind::CopyOfOwn => local.is_some(),
            ReplayKind::CopyOrNews | ReplayKind::InDoubt => false,
        };
        (!may_lack && !is_known).then(|| message.clone())
    }
}

impl BridgeSync {
    /// Copies arrive before the link reports which of its central brokers it uses, so both count.
    fn has_gap(&self, link: usize, topic: &str) -> bool {
        self.links[link].targets().any(|target| self.gaps.get(target.central, topic).is_some())
    }
}

impl LinkSync {
    /// Whether a copy of the topic may still arrive.
    pub(super) fn expects_copy(&self, name: &str) -> bool {
        self.replay.iter().flat_map(|replay| &replay.filters).any(|filter| topic::matches(filter, name))
    }

    /// Leaves a value out of the primary's sweep if the primary has it. Subscribers there would get it again.
    fn record_equal_copy(&mut self, topic: &str) {
        if self.replay.as_ref().is_some_and(|replay| replay.is_from_primary)
            && let Some(sweep) = &mut self.primary.sweep
        {
            sweep.confirm(topic);
        }
    }

    /// Whether the topic's local value may never have reached the central broker, although it has no gap.
    fn may_lack_without_gap(&self, topic: &str) -> bool {
        self.replay.as_ref().is_some_and(|replay| replay.are_packs_unconfirmed)
            || self.targets().filter_map(|target| target.sweep.as_ref()).any(|sweep| sweep.owes(topic))
    }
}

/// Path marks are not compared: they change when a gateway on the way is renamed or upgraded.
fn is_same(local: &Message, copy: &Message, calendar: &Calendar) -> bool {
    let properties = |of: &Message| {
        let mut properties = of.properties().map(Properties::of_publisher).unwrap_or_default();
        properties.user.retain(|(name, _)| &**name != VIA_PROPERTY);
        properties
    };
    local.payload() == copy.payload()
        && end_alike(local, copy, calendar)
        && properties(local) == properties(copy)
}

/// Compares the dates too, since the timeline may have missed a power cut after the local value came.
fn end_alike(local: &Message, copy: &Message, calendar: &Calendar) -> bool {
    expire_alike(local.expires(), copy.expires())
        || expire_alike(local.expiry_date(calendar), copy.expiry_date(calendar))
}

/// Whether two messages with these expiry times can be copies of one value.
pub(crate) fn expire_alike(local: Option<Wall>, copy: Option<Wall>) -> bool {
    match (local, copy) {
        (Some(local), Some(copy)) => local.0.abs_diff(copy.0) <= EXPIRY_TOLERANCE_MILLIS,
        (local, copy) => local == copy,
    }
}
