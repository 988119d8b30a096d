//! Keeps the retained values of each central broker equal to those here.
//!
//! The rule: when the backlog has left, the central broker in use retains what this broker retains, for each
//! forwarded topic, deletions included. Nothing here knows *why* a value did not arrive:
//!
//! 1. Each change of a retained value opens a *gap*: the central broker may lack it (`gaps`).
//! 2. The bridge reports each message that it sends with RETAIN, and when the central broker has taken it. The
//!    present value closes the gap, any other one opens it (`reports`). In a pack, a message that the
//!    unpacker may drop as a duplicate closes none. What a link brings after its topic has moved to
//!    another one opens it.
//! 3. For a gap that is still open when the older backlog has left, the present value or the deletion joins
//!    the queue (`resend`).
//! 4. A central broker that may lack anything gets a *sweep* of all values: it is new, it has lost the
//!    session or may have, there are too many gaps, or an operator asks for it. Lost sessions that
//!    repeat cause a sweep less and less often (`sweep_pause`).
//! 5. No change leaves that a crash could take without a trace (`write_ahead`).
//! 6. After `pack` is turned off, all is resent once the unpacker has sent what it had (`unpacker`).
//! 7. An unpacker that was restored resends none of its gateways' values (`restored`).
//! 8. The values that a central broker sends after a SUBSCRIBE replace none that it may lack (`replay`).
//!
//! [`RetainedSync`] is told of changes and of the links' reports, and asked for the values to resend. It
//! writes its rows to the journal and changes nothing else.
//!
//! Values are compared, not traced. So no path on which a message can be dropped or overtaken needs to know
//! about retained values.
//!
//! Gaps are rows of the store, written in the batch of the change (`rows`). Values that came from the
//! bridge's own central broker are exempt. Bounds: `GAP_BYTES_MAX` for all bridges, a quarter more until
//! the next tick; a hash for each forwarded value, and one topic name for each retained value that came in on
//! a topic that also goes out.

mod bridge;
mod gaps;
mod prepare;
mod replay;
mod reports;
mod resend;
mod restored;
mod rows;
mod rule_change;
mod sweep_pause;
#[cfg(test)]
mod tests;
mod unpacker;
mod write_ahead;

use tidegate_model::bridge::placement::fnv;
use tidegate_model::message::MessageId;
use tidegate_model::{
    AckHold, BrokerConfig, Calendar, Durability, Message, Mono, Now, Priority, Properties, Qos, SessionKey,
    Wall, topic,
};

use super::table::RetainedTable;
use crate::state::journal::Journal;
use crate::state::placement::ShardPlacements;
use crate::state::session::Session;
use crate::state::session::queues::SessionQueues;
use crate::state::topics::is_sys;
use bridge::BridgeSync;
use gaps::RetainedChange;
pub(super) use replay::expire_alike;
pub(super) use resend::ResendSlice;
use restored::RestoredAt;
pub(crate) use unpacker::UnpackerHandover;
pub(crate) use write_ahead::Qos0Deferral;
use write_ahead::WriteAheadGate;

/// The most memory in which all bridges together track the topics whose retained value may differ at a
/// central broker: about 25,000 topics.
const GAP_BYTES_MAX: usize = 4 << 20;

/// The state of all bridges that forward retained values.
#[derive(Debug, Default)]
pub(crate) struct RetainedSync {
    bridges: Vec<BridgeSync>,
    /// When work is due that belongs to no single bridge: an operator's request to resend, or the removal of
    /// the row that makes a restart resend all retained values.
    deadline: Option<Mono>,
    write_ahead: WriteAheadGate,
    restored_at: RestoredAt,
}

/// What the retained sync reads during one call, and the journal for its rows.
pub(crate) struct SyncContext<'a> {
    pub(super) values: &'a RetainedTable,
    pub(super) placements: &'a ShardPlacements,
    pub(super) queues: SessionQueues<'a>,
    pub(super) limits: &'a BrokerConfig,
    pub(super) calendar: &'a Calendar,
    pub(super) journal: &'a mut Journal,
    pub(super) has_free_commit: bool,
    pub(super) now: Now,
}

/// A link, by the index of its bridge and its index there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LinkIndex {
    bridge: usize,
    link: usize,
}

impl RetainedSync {
    /// When [`start_round`](Self::start_round) must next be called to look for retained values to resend.
    #[inline]
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.bridges.iter().fold(self.deadline, |first, bridge| Mono::earliest([first, bridge.deadline]))
    }

    /// Whether no bridge forwards retained values.
    #[inline]
    pub(super) fn is_unused(&self) -> bool {
        self.bridges.is_empty()
    }

    /// Whether the session belongs to a bridge that forwards the topic with RETAIN.
    pub(super) fn forwards(&self, session: &Session, topic: &str) -> bool {
        self.link_of(session).is_some_and(|at| self.bridges[at.bridge].forwards(topic))
    }

    /// The number of deletions of retained values that a central broker of this bridge may never get, because
    /// too many were pending.
    pub(super) fn deletions_missed(&self, name: &str) -> u64 {
        self.bridges.iter().find(|bridge| *bridge.name == *name).map_or(0, |bridge| bridge.deletions_missed)
    }

    /// The milliseconds until the bridge `name` resends all retained values, if such a resend is waiting for
    /// its time.
    pub(super) fn resend_millis(&self, name: &str, now: Wall) -> Option<u64> {
        let bridge = self.bridges.iter().find(|bridge| *bridge.name == *name)?;
        bridge.links.iter().filter_map(|link| link.resend_millis(now)).min()
    }

    /// Has the bridge `name`, or every bridge, resend all its retained values, even if it still waits for an
    /// unpacker to finish. Returns the names of the bridges that forward retained values.
    pub(super) fn sweep(&mut self, name: Option<&str>, cx: &mut SyncContext<'_>) -> Vec<String> {
        self.wake_at(cx.now.mono);
        let named = self.bridges.iter_mut().filter(|bridge| name.is_none_or(|name| *bridge.name == *name));
        let sweep = |bridge: &mut BridgeSync| {
            for link in 0..bridge.links.len() {
                bridge.resend_after_unpacker(link, cx);
            }
            bridge.sweep_everywhere(cx.journal).then(|| bridge.name.to_string())
        };
        named.filter_map(sweep).collect()
    }

    /// Records that the bridge `name` shards its topics over another list of central brokers from now on.
    pub(super) fn on_new_list(&mut self, name: &str, now: Mono) {
        if let Some(bridge) = self.bridges.iter_mut().find(|bridge| *bridge.name == *name) {
            bridge.gaps.expect_strays_everywhere();
            bridge.wake_at(now);
        }
    }

    /// Records that the central brokers lack the value of a newly accepted message with RETAIN, so that it is
    /// resent unless they confirm it. A message that has found no room lacks RETAIN in its head. `joined` are the
    /// sessions whose queues the message has joined.
    pub(super) fn on_change<'a>(
        &mut self,
        message: &Message,
        publisher: Option<&Session>,
        joined: impl Iterator<Item = &'a Session> + Clone,
        cx: &mut SyncContext<'_>,
    ) {
        let topic = message.topic();
        let is_deletion = message.payload().is_empty();
        let is_stored = cx.is_stored(topic);
        let is_kept = !is_deletion && message.retain();
        let source = publisher.and_then(|session| self.link_of(session));
        for at in 0..self.bridges.len() {
            let bridge = &mut self.bridges[at];
            let is_forwarded = bridge.forwards(topic);
            let is_inbound = source.is_some_and(|source| source.bridge == at);
            // Mark an inbound value even if its topic is excluded, so that it is not sent back when the exclusion
            // ends.
            bridge.set_inbound(topic, is_inbound && is_kept && bridge.has_rule(topic), cx);
            let has_own_value = is_forwarded && is_stored && !is_inbound && is_kept;
            let hash = fnv(topic.as_bytes());
            // Whether the topic had a stored, locally published value before this change.
            let is_known =
                if has_own_value { !bridge.known.insert(hash) } else { bridge.known.remove(&hash) };
            if is_inbound && (is_forwarded || is_deletion) {
                // Close the topic's gaps: the change came from this bridge's central broker, which needs no copy
                // of it.
                bridge.close_everywhere(topic, cx.journal);
            } else if is_forwarded && let Some(owner) = bridge.owner(topic, cx) {
                let of_owner = joined.clone().find(|session| bridge.link_of(session) == Some(owner));
                let queue = of_owner.and_then(|session| session.number());
                bridge.open_changed(owner, message, RetainedChange { is_deletion, is_stored, queue }, cx);
                if is_stored {
                    // Delay the change until a restart would resend it, so that a crash cannot lose it unnoticed.
                    // For a known topic, one marker in the store covers many changes, and saves a disk write for
                    // each.
                    self.write_ahead(is_known && !cx.is_committed_at_once(message), cx);
                }
            }
        }
    }

    /// Has the deletion of an expired retained value sent to the central brokers that have not confirmed the
    /// value. They may retain an older one, which does not expire.
    pub(super) fn on_expiry(&mut self, topic: &str, cx: &mut SyncContext<'_>) {
        for bridge in &mut self.bridges {
            bridge.record_expiry_for_unpackers(topic, cx);
            bridge.set_inbound(topic, false, cx);
            bridge.known.remove(&fnv(topic.as_bytes()));
            bridge.gaps.turn_into_deletion(topic, cx.journal);
        }
    }

    /// Stops resending a retained value that the central broker has rejected for good, since that would only
    /// make another dead letter. A value whose `out` rule is gone was never offered, and stays pending until
    /// the rule returns.
    pub(super) fn on_rejection(&mut self, key: SessionKey, message: &Message, cx: &mut SyncContext<'_>) {
        let Some(at) = self.link_of(cx.queues.session(key)) else { return };
        let present = cx.values.get(message.topic()).map_or(&[][..], Message::payload);
        let bridge = &mut self.bridges[at.bridge];
        if message.retain() && message.payload() == present && bridge.forwards(message.topic()) {
            bridge.close(bridge.central(at.link), message.topic(), cx.journal);
        }
    }

    /// Has the present value or its deletion follow a message that was published with RETAIN, and that an operator
    /// has moved into the session's queue. The message itself leaves without the flag, since it may be outdated.
    pub(super) fn on_move(&mut self, key: SessionKey, message: &Message, cx: &mut SyncContext<'_>) {
        let Some(at) = self.link_of(cx.queues.session(key)) else { return };
        // Resend only a deletion or an existing value: one that found no room here must not be deleted there.
        if message.payload().is_empty() || cx.values.get(message.topic()).is_some() {
            let bridge = &mut self.bridges[at.bridge];
            bridge.reopen(bridge.central(at.link), message.topic(), cx);
        }
    }

    /// Whether a message from the session's queue keeps its RETAIN flag. An outdated one does only while all
    /// newer ones on its topic are behind it in the same queue.
    #[inline(never)]
    pub(super) fn keeps_retain(
        &self,
        session: &Session,
        message: &Message,
        values: &RetainedTable,
        limits: &BrokerConfig,
    ) -> bool {
        let Some(at) = self.link_of(session) else { return true };
        if self.restored_at.is_outdated(message, limits) {
            return false;
        }
        let bridge = &self.bridges[at.bridge];
        let topic = message.topic();
        if is_present_value(values, message) || !bridge.has_rule(topic) || bridge.inbound.contains(topic) {
            return true;
        }
        // Clear RETAIN on an outdated value without an ID in a pack. After a restart the unpacker would take its
        // duplicate, but drop those of the newer values behind it.
        if message.id().is_none() && bridge.links[at.link].packs() {
            return false;
        }
        let gap = bridge.gaps.get(bridge.central(at.link), topic);
        gap.is_some_and(|gap| gap.queue().is_some() && gap.queue() == session.number())
    }

    fn wake_at(&mut self, at: Mono) {
        self.deadline = Mono::earliest([self.deadline, Some(at)]);
    }

    /// The link that the session belongs to.
    fn link_of(&self, session: &Session) -> Option<LinkIndex> {
        Priority::split(session.client_id())?;
        let mut bridges = self.bridges.iter().enumerate();
        bridges.find_map(|(at, bridge)| Some(LinkIndex { bridge: at, link: bridge.link_of(session)? }))
    }

    /// The index of a bridge, which is added if it is unknown.
    fn bridge_named(&mut self, name: &str) -> usize {
        self.bridges.iter().position(|bridge| *bridge.name == *name).unwrap_or_else(|| {
            self.bridges.push(BridgeSync::new(name, self.restored_at));
            self.divide_gap_memory();
            self.bridges.len() - 1
        })
    }

    fn divide_gap_memory(&mut self) {
        let share = GAP_BYTES_MAX / self.bridges.len().max(1);
        for bridge in &mut self.bridges {
            bridge.gap_bytes_max = share;
        }
    }
}

impl SyncContext<'_> {
    /// The durability that a topic rule sets for the topic, if one matches.
    fn durability(&self, topic: &str) -> Option<Durability> {
        let rule = self.limits.topic_rules.iter().find(|rule| topic::matches(&rule.filter, topic))?;
        (rule.durability != Durability::Hold).then_some(rule.durability)
    }

    /// Whether the topic's retained value survives a restart.
    fn is_stored(&self, topic: &str) -> bool {
        !is_sys(topic) && !matches!(self.durability(topic), Some(Durability::Memory(_)))
    }

    /// Whether the message's publisher waits for a commit that starts now, without a hold.
    fn is_committed_at_once(&self, message: &Message) -> bool {
        message.qos() != Qos::AtMostOnce
            && match (self.durability(message.topic()), self.limits.hold) {
                (Some(durability), _) => durability == Durability::Sync,
                (None, AckHold::Auto) => self.has_free_commit,
                (None, AckHold::Millis(millis)) => millis == 0,
            }
    }

    /// Visits the topic of each retained value. The store may split its write after each visit, so `visit`
    /// may add rows for any number of topics.
    fn for_each_topic(&mut self, mut visit: impl FnMut(&str, &mut Self)) {
        for value in self.values.iter_after(None) {
            visit(value.topic(), self);
            self.journal.split_point();
        }
    }
}

/// Whether `message` equals the current retained value of its topic in `values`. If the topic has no value, a
/// deletion counts as equal. So does a message that has found no room: it lacks RETAIN in its head, or `values` was
/// incomplete at its time.
fn is_present_value(values: &RetainedTable, message: &Message) -> bool {
    let Some(value) = values.get(message.topic()) else {
        return message.payload().is_empty() || !message.retain() || values.may_lack(message);
    };
    let without_id = |of: &Message| of.properties().map(Properties::of_publisher).unwrap_or_default();
    let has_same_properties = || {
        value.properties() == message.properties()
            || (message.id().is_some_and(MessageId::is_resent) && without_id(value) == without_id(message))
    };
    if value.address() == message.address() {
        return true;
    }
    value.expires() == message.expires() && value.payload() == message.payload() && has_same_properties()
}
