//! Keeps the retained values of each central broker equal to those here.
//!
//! The rule: when the backlog has left, the central broker in use retains what this broker retains, for each
//! forwarded topic, deletions included. Nothing here knows *why* a value did not arrive:
//!
//! 1. Each change of a retained value opens a *gap*: the central broker may lack it (`gaps`).
//! 2. The bridge reports each message that it sends with RETAIN, and when the central broker has read it. The
//!    present value closes the gap, any other one opens it (`reports`). In a pack, a message that the
//!    unpacker may drop as a duplicate closes none. What a link brings after its topic has moved to
//!    another one opens it.
//! 3. For a gap that is still open when the older backlog has left, the present value or the deletion joins
//!    the queue (`resend`).
//! 4. A central broker that may lack anything gets a *sweep* of all values: it is new, it has lost the
//!    session or may have, there are too many gaps, or an operator asks for it.
//! 5. No change leaves that a crash could take without a trace (`write_ahead`).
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
mod reports;
mod resend;
mod rows;
mod write_ahead;

use tidegate_model::api::table::SessionKey;
use tidegate_model::link::placement::fnv;
use tidegate_model::link::priority::Priority;
use tidegate_model::message::{Message, MessageId, Properties};
use tidegate_model::storage::QueueId;
use tidegate_model::time::{Mono, Now};

use super::Dispatcher;
use super::publish::{Planned, is_sys};
use crate::Broker;
use crate::router::Sink;
use bridge::Bridge;
use gaps::Change;
use write_ahead::WriteAhead;

/// Memory for the gaps of all bridges, in bytes: about 25,000 topics.
const GAP_BYTES_MAX: usize = 4 << 20;

/// The state of all bridges that forward retained values.
#[derive(Debug, Default)]
pub(crate) struct RetainedSync {
    bridges: Vec<Bridge>,
    /// When [`Dispatcher::sync_retained`] has work.
    deadline: Option<Mono>,
    /// Numbers the messages that bridges report as sent.
    serial: u64,
    write_ahead: WriteAhead,
}

/// A link, by the index of its bridge and its index there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LinkAt {
    bridge: usize,
    link: usize,
}

impl RetainedSync {
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.deadline
    }

    /// No bridge forwards retained values.
    #[inline]
    pub(crate) fn is_unused(&self) -> bool {
        self.bridges.is_empty()
    }

    /// The topics of a bridge are shared by another list of central brokers from now on.
    pub(crate) fn list_changed(&mut self, name: &str, now: Mono) {
        if let Some(bridge) = self.bridges.iter_mut().find(|bridge| *bridge.name == *name) {
            bridge.gaps.expect_strays_everywhere();
            self.wake_at(now);
        }
    }

    fn wake_at(&mut self, at: Mono) {
        self.deadline = Mono::earliest([self.deadline, Some(at)]);
    }

    /// The link that has the queue with this name.
    fn link_of(&self, queue: &str) -> Option<LinkAt> {
        let (client_id, _) = Priority::split(queue)?;
        self.bridges.iter().enumerate().find_map(|(bridge, state)| {
            let link = state.links.iter().position(|link| *link.client_id == *client_id)?;
            Some(LinkAt { bridge, link })
        })
    }

    fn bytes_max(&self) -> usize {
        GAP_BYTES_MAX / self.bridges.len().max(1)
    }
}

impl Broker {
    /// Has the bridge with this name, or each one, send all its retained values again, behind its backlog.
    /// Returns the names of those that keep retained values equal, and so do that.
    pub fn resend_retained(&mut self, name: Option<&str>, now: Now) -> Vec<String> {
        let Dispatcher { retained_sync, journal, .. } = &mut self.dispatcher;
        let mut names = Vec::new();
        for bridge in &mut retained_sync.bridges {
            if name.is_none_or(|name| *bridge.name == *name) && bridge.sweep_everywhere(journal) {
                names.push(bridge.name.to_string());
            }
        }
        retained_sync.wake_at(now.mono);
        names
    }

    /// Deletions of retained values that a central broker may never get because too many were pending, by
    /// bridge.
    pub fn retained_deletions_missed(&self) -> impl Iterator<Item = (&str, u64)> {
        self.dispatcher.retained_sync.bridges.iter().map(|bridge| (&*bridge.name, bridge.deletions_missed))
    }
}

impl Dispatcher {
    /// A message with RETAIN was accepted, and has joined the queues of `plan`.
    #[inline(never)]
    pub(super) fn note_retained(
        &mut self,
        message: &Message,
        publisher: Option<SessionKey>,
        plan: &[Planned],
        now: Now,
    ) {
        // A will may have found no room among the retained values.
        if !self.is_present_value(message) {
            return;
        }
        let topic = message.topic();
        let (is_deletion, is_stored) = (message.payload().is_empty(), self.is_stored_topic(topic));
        let source = publisher.and_then(|key| self.retained_sync.link_of(&self.sessions[key].client_id));
        for at in 0..self.retained_sync.bridges.len() {
            let bridge = &mut self.retained_sync.bridges[at];
            let is_forwarded = bridge.forwards(topic);
            let is_inbound = source.is_some_and(|source| source.bridge == at);
            let is_exempt = is_forwarded && is_inbound && !is_deletion;
            bridge.set_inbound(topic, is_exempt, is_stored, &mut self.journal);
            let (hash, has_own_value) =
                (fnv(topic.as_bytes()), is_forwarded && is_stored && !is_inbound && !is_deletion);
            let is_known =
                if has_own_value { !bridge.known.insert(hash) } else { bridge.known.remove(&hash) };
            if is_inbound && (is_forwarded || is_deletion) {
                bridge.close_everywhere(topic, &mut self.journal);
            } else if is_forwarded && let Some(owner) = self.retained_owner(at, topic) {
                let queue = self.queue_joined(owner, plan);
                self.open_gaps(owner, message, Change { is_deletion, is_stored, queue }, now);
                if is_stored {
                    self.write_ahead(message, is_known, now);
                }
            }
        }
    }

    /// A retained value has expired. A central broker that never got it may hold an older one, which does
    /// not.
    pub(super) fn note_retained_expiry(&mut self, topic: &str) {
        for bridge in &mut self.retained_sync.bridges {
            bridge.set_inbound(topic, false, false, &mut self.journal);
            bridge.known.remove(&fnv(topic.as_bytes()));
            bridge.gaps.turn_into_deletion(topic, &mut self.journal);
        }
    }

    /// Whether a message from the session's queue keeps its RETAIN flag. An outdated one does only while all
    /// newer ones on its topic are behind it in the same queue.
    #[inline(never)]
    pub(super) fn keeps_retain(&self, key: SessionKey, message: &Message) -> bool {
        let session = &self.sessions[key];
        let Some(at) = self.retained_sync.link_of(&session.client_id) else { return true };
        let (bridge, topic) = (&self.retained_sync.bridges[at.bridge], message.topic());
        if self.is_present_value(message) || !bridge.syncs(topic) {
            return true;
        }
        // An unpacker cannot tell its duplicate after a restart, but drops those of the newer values behind
        // it.
        if message.id().is_none() && bridge.links[at.link].pack_within_millis.is_some() {
            return false;
        }
        let gap = bridge.gaps.get(bridge.links[at.link].target().central, topic);
        gap.is_some_and(|gap| gap.queue().is_some() && gap.queue() == session.number)
    }

    /// The central broker refuses a message of the session permanently. Sending it again would only make
    /// another dead letter. A message whose rule is gone was never offered to it, and its gap waits for the
    /// rule's return.
    pub(crate) fn note_retained_refusal(&mut self, key: SessionKey, message: &Message) {
        let Some(at) = self.retained_sync.link_of(&self.sessions[key].client_id) else { return };
        let present = self.retained.values().get(message.topic()).map_or(&[][..], Message::payload);
        let bridge = &mut self.retained_sync.bridges[at.bridge];
        if message.retain() && message.payload() == present && bridge.forwards(message.topic()) {
            let central = bridge.links[at.link].target().central;
            bridge.close(central, message.topic(), &mut self.journal);
        }
    }

    /// A broker that takes `message` retains on its topic what this one does.
    fn is_present_value(&self, message: &Message) -> bool {
        let Some(value) = self.retained.values().get(message.topic()) else {
            return message.payload().is_empty();
        };
        let has_properties = || {
            value.properties() == message.properties()
                || message.id().is_some_and(MessageId::is_resent)
                    && properties_without_id(value) == properties_without_id(message)
        };
        value.address() == message.address()
            || ((value.expires(), value.payload()) == (message.expires(), message.payload())
                && has_properties())
    }

    fn is_stored_topic(&mut self, topic: &str) -> bool {
        !is_sys(topic) && !self.treatment_of(topic).in_memory
    }

    /// The link of a bridge that forwards this topic now.
    fn retained_owner(&self, bridge: usize, topic: &str) -> Option<LinkAt> {
        let state = &self.retained_sync.bridges[bridge];
        let link = match self.owner_of_topic(&state.name, topic) {
            Some(client_id) => state.links.iter().position(|link| *link.client_id == *client_id),
            None => state.links.iter().position(|link| !link.is_over),
        };
        Some(LinkAt { bridge, link: link? })
    }

    /// The queue of the link that a message has joined.
    fn queue_joined(&self, at: LinkAt, plan: &[Planned]) -> Option<QueueId> {
        let mut sessions = plan.iter().filter(|planned| planned.joined()).filter_map(|planned| {
            let key = match planned.sink {
                Sink::Session(key) => key,
                Sink::Group(group) => self.groups[group].members().first()?.session,
            };
            Some(&self.sessions[key])
        });
        sessions.find(|session| self.retained_sync.link_of(&session.client_id) == Some(at))?.number
    }

    /// The value of a topic has changed for all central brokers that get it from `owner`.
    fn open_gaps(&mut self, owner: LinkAt, message: &Message, change: Change, now: Now) {
        let (topic, has_room) = (message.topic(), self.has_room_for_gap(owner.bridge, now));
        let bridge = &mut self.retained_sync.bridges[owner.bridge];
        let link = &bridge.links[owner.link];
        let in_use = link.target().central;
        for central in bridge.centrals_to_tell(owner.link, change.is_deletion) {
            let change = Change { queue: change.queue.filter(|_| central == in_use), ..change };
            bridge.open(central, topic, change, has_room, &mut self.journal);
            bridge.gaps.get_mut(central, topic).into_iter().for_each(|gap| gap.note_queued(message));
        }
        self.schedule_resend(owner, in_use, topic, now);
    }

    /// Whether a bridge may open another gap. Beyond the bound the next tick makes room.
    fn has_room_for_gap(&mut self, bridge: usize, now: Now) -> bool {
        let (bytes, bytes_max) =
            (self.retained_sync.bridges[bridge].gaps.bytes(), self.retained_sync.bytes_max());
        if bytes > bytes_max {
            self.retained_sync.wake_at(now.mono);
        }
        // A transaction must fit into one record of the store.
        let fills_record =
            self.journal.whole().is_some() && self.journal.memory() as u64 > self.limits.ring_bytes / 2;
        bytes <= bytes_max + bytes_max / 4 && !fills_record
    }
}

fn properties_without_id(message: &Message) -> Properties {
    Properties { id: None, ..message.properties().cloned().unwrap_or_default() }
}
