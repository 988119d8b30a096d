//! Messages from the client: identifiers in use, quota, aliases.

use super::alias::InboundAliases;
use super::event::{DuplicateAck, Event, InboundPublish, ReceiveOutcome, TopicRef, Violation};
use super::{Connection, Extras};
use crate::codec::{FixedHeader, decode_publish};
use crate::id_table::IdTable;
use crate::packet::Publish;
use crate::property::{Properties, PropertyId};
use crate::types::{PacketId, Qos, TopicAlias, Version};

/// QoS 1; PUBACK not written.
const PENDING_1: u8 = 0;
/// QoS 2; PUBREC not written.
const PENDING_2: u8 = 1;
/// QoS 2; PUBREC written, PUBREL not received.
const AWAIT_RELEASE: u8 = 2;
/// QoS 2; PUBREL received, PUBCOMP not written.
const RELEASED: u8 = 3;
/// The low bits of a state, which hold one of the values above.
const STAGE: u8 = 0x03;
/// The message counts against the client's quota.
const COUNTED: u8 = 0x04;
/// Beside the QoS 2 message there is one of QoS 1 with the same identifier; PUBACK not written. It counts for
/// itself.
const BESIDE: u8 = 0x08;

/// The limits on identifiers in use.
#[derive(Clone, Copy)]
struct Window {
    version: Version,
    in_flight_max: u16,
    unreleased_max: u16,
}

/// Identifiers of inbound messages without a final acknowledgement.
#[derive(Debug)]
pub(super) struct InboundIds {
    table: IdTable,
    in_flight: u16,
}

/// What to do with an incoming PUBLISH, judged by its packet identifier and the quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PublishAdmission {
    /// New: publish it and record the identifier.
    New,
    /// New as well, though its identifier belongs to a QoS 2 message that was not released.
    Beside,
    /// Known: acknowledge it. If it does not count against the quota yet, it does from now on.
    Duplicate(DuplicateAck),
    /// The PUBLISH stays unread until an earlier message frees its identifier or a place in the quota.
    Wait,
}

impl InboundIds {
    pub(super) const fn new() -> InboundIds {
        InboundIds { table: IdTable::new(), in_flight: 0 }
    }

    #[inline]
    pub(super) const fn in_flight(&self) -> u16 {
        self.in_flight
    }

    pub(super) fn release_memory(&mut self) {
        self.table.release_memory();
    }

    /// Records a message of an earlier connection whose PUBREC was sent. It does not count against the quota,
    /// which starts anew with the connection (MQTT 5.0, 4.9).
    pub(super) fn seed(&mut self, id: PacketId) {
        self.table.set(id, AWAIT_RELEASE);
    }

    #[inline]
    fn judge(
        &self,
        window: Window,
        id: PacketId,
        qos: Qos,
        dup: bool,
    ) -> Result<PublishAdmission, Violation> {
        let Some(state) = self.table.get(id) else {
            return self.judge_new(window);
        };
        if qos == Qos::AtLeastOnce && state & STAGE == AWAIT_RELEASE {
            return self.judge_beside(window, id, state, dup);
        }
        match (qos, state & STAGE) {
            (Qos::AtLeastOnce, PENDING_1) if dup => Ok(PublishAdmission::Duplicate(DuplicateAck::Pending)),
            (Qos::ExactlyOnce, PENDING_2) => Ok(PublishAdmission::Duplicate(DuplicateAck::Pending)),
            (Qos::ExactlyOnce, AWAIT_RELEASE) => Ok(PublishAdmission::Duplicate(DuplicateAck::Pubrec)),
            // Delay a PUBLISH that reuses an identifier before MQTT 5.0, instead of rejecting it: small clients
            // use one identifier for all messages.
            (Qos::AtLeastOnce, PENDING_1) | (_, RELEASED) if !window.version.is_v5() => {
                Ok(PublishAdmission::Wait)
            }
            _ => Err(Violation::PacketIdInUse(id)),
        }
    }

    /// A device that has lost its session state counts identifiers from 1 again, and will never release its
    /// earlier QoS 2 message. Rejecting the new message would lock it out for as long as its session is kept.
    #[cold]
    fn judge_beside(
        &self,
        window: Window,
        id: PacketId,
        state: u8,
        dup: bool,
    ) -> Result<PublishAdmission, Violation> {
        let full = self.in_flight >= window.in_flight_max;
        match window.version.is_v5() {
            _ if state & BESIDE != 0 && dup => Ok(PublishAdmission::Duplicate(DuplicateAck::Pending)),
            true if state & BESIDE != 0 => Err(Violation::PacketIdInUse(id)),
            true if full => self.judge_excess(),
            false if full || state & BESIDE != 0 => Ok(PublishAdmission::Wait),
            _ => Ok(PublishAdmission::Beside),
        }
    }

    /// Older versions know no quota; their clients are slowed down instead.
    #[inline]
    fn judge_new(&self, window: Window) -> Result<PublishAdmission, Violation> {
        let full = self.in_flight >= window.in_flight_max;
        match window.version.is_v5() {
            true if full => self.judge_excess(),
            false if full => Ok(PublishAdmission::Wait),
            false if self.table.len() >= usize::from(window.unreleased_max) => Err(Violation::ReceiveMaximum),
            _ => Ok(PublishAdmission::New),
        }
    }

    /// Some clients, such as MQTT.js, ignore Receive Maximum. They wait if a PUBACK will make room. A quota
    /// that is full of QoS 2 messages needs a PUBREL, which would never be read.
    #[cold]
    fn judge_excess(&self) -> Result<PublishAdmission, Violation> {
        let owes_puback = self.table.states().any(|state| state & STAGE == PENDING_1 || state & BESIDE != 0);
        if owes_puback { Ok(PublishAdmission::Wait) } else { Err(Violation::ReceiveMaximum) }
    }

    #[inline]
    fn insert(&mut self, id: PacketId, qos: Qos) {
        debug_assert!(self.table.get(id).is_none(), "a new message has an unused identifier");
        let stage = if qos == Qos::ExactlyOnce { PENDING_2 } else { PENDING_1 };
        self.table.set(id, stage | COUNTED);
        self.in_flight += 1;
    }

    fn insert_beside(&mut self, id: PacketId) {
        if let Some(state) = self.table.get(id) {
            debug_assert!(
                state & (STAGE | BESIDE) == AWAIT_RELEASE,
                "one QoS 1 message at most shares the identifier of an unreleased one"
            );
            self.table.set(id, state | BESIDE);
            self.in_flight += 1;
        }
    }

    /// Lets the repetition of a seeded message count: the client counts what it sends (MQTT 5.0, 4.9).
    fn count(&mut self, id: PacketId, max: u16) -> Result<(), Violation> {
        match self.table.get(id) {
            Some(state) if state & COUNTED == 0 => {
                if self.in_flight >= max {
                    return Err(Violation::ReceiveMaximum);
                }
                self.table.set(id, state | COUNTED);
                self.in_flight += 1;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// PUBREL was received. `Some(known)`, or `None` if its time has not come: PUBREC was not sent.
    pub(super) fn release(&mut self, id: PacketId) -> Option<bool> {
        match self.table.get(id) {
            Some(state) if matches!(state & STAGE, AWAIT_RELEASE | RELEASED) => {
                self.table.set(id, state & (COUNTED | BESIDE) | RELEASED);
                Some(true)
            }
            Some(_) => None,
            None => Some(false),
        }
    }

    /// PUBACK is about to be written; whether the identifier awaits it.
    #[inline]
    pub(super) fn acknowledge(&mut self, id: PacketId) -> bool {
        match self.table.get(id) {
            Some(state) if state & STAGE == PENDING_1 => self.finish(id),
            Some(state) if state & BESIDE != 0 => {
                self.table.set(id, state & !BESIDE);
                self.in_flight -= 1;
                true
            }
            _ => false,
        }
    }

    /// PUBREC is about to be written; whether the identifier awaits it. With an error the exchange is over.
    pub(super) fn take(&mut self, version: Version, id: PacketId, error: bool) -> bool {
        match self.table.get(id) {
            Some(state) if matches!(state & STAGE, PENDING_2 | AWAIT_RELEASE) => {
                if error {
                    return self.finish(id);
                }
                // Free the quota at PUBREC before MQTT 5.0: a blocked client is not read, so it could not free it
                // by PUBREL.
                let counted = state & COUNTED;
                let keeps_count = version.is_v5();
                if counted != 0 && !keeps_count {
                    self.in_flight -= 1;
                }
                let kept = state & BESIDE | if keeps_count { counted } else { 0 };
                self.table.set(id, kept | AWAIT_RELEASE);
                true
            }
            _ => false,
        }
    }

    /// PUBCOMP is about to be written; whether the identifier awaits it.
    pub(super) fn complete(&mut self, id: PacketId) -> bool {
        self.table.get(id).is_some_and(|state| state & STAGE == RELEASED) && self.finish(id)
    }

    #[inline]
    fn finish(&mut self, id: PacketId) -> bool {
        let Some(state) = self.table.remove(id) else {
            return false;
        };
        if state & COUNTED != 0 {
            self.in_flight -= 1;
        }
        if state & BESIDE != 0 {
            self.table.set(id, PENDING_1 | COUNTED);
        }
        true
    }
}

impl Connection {
    /// Records the QoS 2 messages of a resumed session whose PUBREC was sent and whose PUBREL is missing, so
    /// that their repetition is recognised `[MQTT-4.3.3-10]`. The caller bounds their number; each takes up
    /// to 16 bytes.
    pub fn seed_inbound(&mut self, ids: impl IntoIterator<Item = PacketId>) {
        for id in ids {
            self.inbound.seed(id);
        }
    }

    /// Handles a PUBLISH. Nothing changes unless the message is taken.
    #[inline]
    pub(super) fn receive_publish<'a>(
        &mut self,
        frame: &FixedHeader,
        body: &'a [u8],
        now: u64,
    ) -> Result<ReceiveOutcome<'a>, Violation> {
        let publish = decode_publish(self.version, frame.first_byte, body, &self.limits.decode)?;
        let Publish { dup, qos, retain, topic, packet_id, properties, payload } = publish;
        if properties.contains(PropertyId::SubscriptionIdentifier) {
            return Err(Violation::SubscriptionIdentifier);
        }
        let admission = match packet_id {
            None => PublishAdmission::New,
            Some(id) => self.inbound.judge(self.window(), id, qos, dup)?,
        };
        if admission == PublishAdmission::Wait {
            self.blocked = true;
            return Ok(ReceiveOutcome::Blocked);
        }
        let topic = match properties.is_empty() {
            true => TopicRef::Name(topic),
            false => self.apply_alias(topic, &properties)?,
        };
        let consumed = frame.total_len();
        self.record_packet(now);
        match (admission, packet_id) {
            (PublishAdmission::Duplicate(ack), Some(packet_id)) => {
                self.count_repetition(packet_id)?;
                return Ok(ReceiveOutcome::Event { consumed, event: Event::Duplicate { packet_id, ack } });
            }
            (PublishAdmission::Beside, Some(packet_id)) => self.inbound.insert_beside(packet_id),
            (_, Some(packet_id)) => self.inbound.insert(packet_id, qos),
            (_, None) => {}
        }
        let event =
            Event::Publish(InboundPublish { dup, qos, retain, topic, packet_id, properties, payload });
        Ok(ReceiveOutcome::Event { consumed, event })
    }

    #[inline]
    fn window(&self) -> Window {
        let in_flight_max = self.limits.in_flight_publishes_max.max(1);
        Window {
            version: self.version,
            in_flight_max,
            unreleased_max: self.limits.unreleased_publishes_max.max(in_flight_max),
        }
    }

    fn count_repetition(&mut self, packet_id: PacketId) -> Result<(), Violation> {
        let Window { version, in_flight_max, .. } = self.window();
        if version.is_v5() { self.inbound.count(packet_id, in_flight_max) } else { Ok(()) }
    }

    /// Stores a topic under its alias, or finds the topic of an alias.
    fn apply_alias<'a>(
        &mut self,
        topic: &'a str,
        properties: &Properties<'_>,
    ) -> Result<TopicRef<'a>, Violation> {
        let Some(alias) = properties.topic_alias() else {
            return Ok(TopicRef::Name(topic));
        };
        if alias.get() > self.limits.inbound_aliases_max {
            return Err(Violation::TopicAlias(alias.get()));
        }
        if topic.is_empty() {
            return self.known_alias(alias);
        }
        let bytes_max = self.limits.inbound_alias_bytes_max;
        let aliases: &mut InboundAliases = &mut self.extras().inbound_aliases;
        aliases.set(alias, topic, bytes_max)?;
        Ok(TopicRef::Name(topic))
    }

    fn known_alias<'a>(&self, alias: TopicAlias) -> Result<TopicRef<'a>, Violation> {
        let extras: Option<&Extras> = self.extras.as_deref();
        match extras.and_then(|extras| extras.inbound_aliases.topic(alias)) {
            Some(_) => Ok(TopicRef::Alias(alias)),
            None => Err(Violation::UnknownTopicAlias(alias.get())),
        }
    }
}
