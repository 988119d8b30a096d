//! When a bridge stops packing, an unpacker beside its central broker hands the retained values back to it.
//!
//! Until then an old value may come out of the unpacker, and replace a newer one that was sent singly.
//!
//! 1. The gateway's link sends a *last* pack, until it has a receipt. The gateway records its deletions
//!    meanwhile, as gaps of the unpacker.
//! 2. The unpacker sends that receipt when it has sent all that it has of these topics, and will resend none
//!    ([`UnpackerHandover`]).
//! 3. The gateway sends all values and those deletions again.

use tidegate_model::SessionKey;
use tidegate_model::bridge::placement::fnv;

use super::bridge::{BridgeSync, LinkSync};
use super::gaps::{CentralId, RetainedChange};
use super::resend::QueueTail;
use super::{RetainedSync, SyncContext};

/// An unpacker's progress in sending out its remaining retained values of a gateway that has stopped packing.
/// Afterwards only the gateway sends these topics.
#[derive(Debug, Default)]
pub(crate) struct UnpackerHandover {
    /// Where the link's queues ended when the unpacker stopped resending the gateway's retained values.
    /// `None`: the central broker has not confirmed all of them yet.
    tails: Option<Vec<QueueTail>>,
}

// The methods that run on the unpacker.
impl RetainedSync {
    /// Makes an unpacker stop resending the retained values below `parent`, whose gateway has stopped
    /// packing, once the central broker has confirmed them. Returns whether that is done, and the link of the
    /// session `key` has no copy of them queued. Call it until it returns `true`.
    pub(crate) fn hand_over(
        &mut self,
        handover: &mut UnpackerHandover,
        key: SessionKey,
        parent: &str,
        cx: &mut SyncContext<'_>,
    ) -> bool {
        let Some(at) = self.link_of(cx.queues.session(key)) else { return true };
        let bridge = &mut self.bridges[at.bridge];
        if handover.tails.is_none() {
            if bridge.gaps.below(bridge.central(at.link), parent).any(|topic| bridge.syncs(topic)) {
                return false;
            }
            let values = cx.values.iter_after(parent.strip_suffix('/'));
            let topics = values.map(|value| value.topic()).take_while(|topic| topic.starts_with(parent));
            for topic in topics {
                if bridge.syncs(topic) {
                    // Mark the value as received from the central broker, so that it is never resent.
                    bridge.set_inbound(topic, true, cx);
                    cx.journal.split_point();
                }
            }
            // Record the ends of the link's queues, since a copy of a confirmed value may still be queued.
            handover.tails = Some(QueueTail::all_of(&bridge.links[at.link].client_id, cx.queues));
        }
        handover.tails.iter().flatten().all(|tail| tail.is_reached(cx.queues))
    }
}

// The methods that run on the gateway.
impl RetainedSync {
    /// Whether a link of the bridge `name` has stopped packing, and still waits for its unpacker to confirm
    /// that it will publish no more old retained values.
    pub(crate) fn awaits_unpacker(&self, name: &str) -> bool {
        let mut named = self.bridges.iter().filter(|bridge| *bridge.name == *name);
        named.any(|bridge| bridge.links.iter().any(|link| bridge.gaps.has_central(link.unpacker())))
    }
}

impl LinkSync {
    /// The ID under which the link's unpacker is tracked like a central broker, to record deletions of
    /// retained values. It is in use from when the link stops packing until the unpacker confirms that it has
    /// finished.
    pub(super) fn unpacker(&self) -> CentralId {
        fnv(self.client_id.as_bytes())
    }
}

impl BridgeSync {
    /// Starts to record deletions of retained values for a link that has stopped packing. Its unpacker may
    /// still publish older values, so the deletions are sent again when it has finished.
    pub(super) fn await_unpacker(&mut self, link: usize, cx: &mut SyncContext<'_>) {
        let unpacker = self.links[link].unpacker();
        let primary = self.links[link].primary.central;
        if !self.gaps.has_central(unpacker) {
            self.gaps.add_central(unpacker, true);
            self.copy_deletions(primary, unpacker, cx.journal);
        }
    }

    /// Records an expired retained value as a deletion for each link that has stopped packing, and whose
    /// unpacker has not finished. The unpacker may still publish an older value that does not expire.
    pub(super) fn record_expiry_for_unpackers(&mut self, topic: &str, cx: &mut SyncContext<'_>) {
        for link in 0..self.links.len() {
            let unpacker = self.links[link].unpacker();
            if self.gaps.has_central(unpacker) && self.syncs(topic) {
                let change =
                    RetainedChange { is_deletion: true, is_stored: cx.is_stored(topic), queue: None };
                let has_room = self.has_room_for_gap(cx);
                self.open(unpacker, topic, change, has_room, cx.journal);
            }
        }
    }

    /// After the link has stopped packing, resends all retained values and deletions that its unpacker may
    /// have overwritten with older ones, and stops waiting for that unpacker. Does nothing if the link does
    /// not wait for one.
    pub(super) fn resend_after_unpacker(&mut self, link: usize, cx: &mut SyncContext<'_>) {
        let unpacker = self.links[link].unpacker();
        if !self.gaps.has_central(unpacker) {
            return;
        }
        let deleted: Vec<String> = self.gaps.below(unpacker, "").map(str::to_owned).collect();
        let mut reopen = |topic: &str, cx: &mut SyncContext<'_>| {
            if self.owner(topic, cx) == Some(link) {
                self.reopen_overtaken(link, topic, cx);
            }
        };
        // Reopen the deletions first: if the memory for gaps runs out, all values are resent instead, but
        // deletions would be missed.
        for topic in &deleted {
            reopen(topic, cx);
            cx.journal.split_point();
        }
        cx.for_each_topic(reopen);
        self.gaps.remove_central(unpacker, cx.journal);
        self.save(cx.journal);
    }
}
