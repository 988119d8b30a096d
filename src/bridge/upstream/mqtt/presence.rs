//! Publishes the gateway's [`presence`](crate::presence): before messages flow, and after each change.
//!
//! The first messages of a connection use QoS 1 with reserved packet identifiers. Later ones use QoS 0, so
//! that they do not count against Receive Maximum.

use std::num::NonZeroU16;

use bytes::BytesMut;
use tidegate_model::{Message, MessageHead, Mono};

use super::packets::{FAILURE, reason_text};
use super::{Session, Stage};
use crate::orders::{Cause, OutMessage, Outcome};
use crate::presence::{About, OFFLINE, PresenceUpdate};

/// Packet identifiers, above those of messages and of SUBSCRIBE.
const IDS: [(u16, About); 2] = [(65_501, About::Online), (65_502, About::Health)];

/// What an answer with this packet identifier is about; `None`: a message or a subscription.
pub fn about(id: u16) -> Option<About> {
    IDS.iter().find(|(known, _)| *known == id).map(|(_, about)| *about)
}

impl Session {
    /// Publishes the presence before any other message.
    pub(super) fn announce(&mut self, now: Mono) {
        self.stage = Stage::Announcing;
        if self.login_mode.presence {
            let updates = self.presence_reporter.begin(!self.is_qos0, now);
            for update in updates {
                let id = IDS.iter().find(|(_, about)| *about == update.about).map(|(id, _)| *id);
                self.publish_presence(&update, id.and_then(NonZeroU16::new).filter(|_| !self.is_qos0));
            }
        }
        self.end_announcing();
    }

    /// Messages may flow, unless an answer is waited for.
    pub(super) fn end_announcing(&mut self) {
        if self.stage == Stage::Announcing && self.presence_reporter.waits_until().is_none() {
            self.stage = Stage::Open;
            self.outcomes.push_back(Outcome::Ready);
            self.publish_presence_updates();
        }
    }

    pub(super) fn publish_presence_updates(&mut self) {
        if self.login_mode.presence {
            for update in self.presence_reporter.updates() {
                self.publish_presence(&update, None);
            }
        }
    }

    fn publish_presence(&mut self, update: &PresenceUpdate, id: Option<NonZeroU16>) {
        let message = retained_message(&update.topic, &update.payload);
        // A central broker whose packets are that small is told nothing.
        let _too_large = self.codec.publish(&message, id, self.packet_bytes_max, &mut self.output);
    }

    /// The bridge ends on purpose, so the central broker does not publish the will.
    pub(super) fn publish_offline(&self, out: &mut BytesMut) {
        if let Some(topic) =
            self.presence_reporter.online().filter(|_| self.login_mode.presence && self.is_logged_in())
        {
            let _too_large =
                self.codec.publish(&retained_message(topic, OFFLINE), None, self.packet_bytes_max, out);
        }
    }

    pub(super) fn on_presence_ack(&mut self, about: About, reason: u8) {
        self.login_fallback.presence_acknowledged(self.address);
        if let Some(topic) = self.presence_reporter.answered(about, reason < FAILURE) {
            let text = format!(
                "the central broker rejects the bridge's state message on {topic}: {}",
                reason_text(reason)
            );
            self.outcomes.push_back(Outcome::Remark(text));
        }
        self.end_announcing();
    }

    /// The central broker ended the connection in place of an answer.
    pub(super) fn on_closed_at_presence(&mut self, why: &str, now: Mono) {
        self.login_fallback.closed_at_presence(self.address, now);
        let topic = self.presence_reporter.online().unwrap_or_default();
        let why = format!("{why}, instead of acknowledging the bridge's state message on {topic}");
        self.end(Cause::OtherLogin, why);
    }

    /// The central broker is not told about the gateway, although it should be.
    pub(super) fn lacks_presence(&self) -> bool {
        self.login_fallback.wanted(self.address).presence && !self.login_mode.presence
    }

    pub(super) fn remark_on_presence(&mut self) {
        if let Some(topics) = self.config.presence.as_ref().filter(|_| self.lacks_presence()) {
            let text = format!(
                "the central broker does not let this gateway publish to {}: subscribers there cannot see whether it is online",
                topics.online
            );
            self.outcomes.push_back(Outcome::Remark(text));
        }
    }
}

fn retained_message(topic: &str, payload: &[u8]) -> OutMessage {
    OutMessage {
        tag: None,
        stamps: Default::default(),
        duplicate: false,
        retain: true,
        topic: topic.to_owned(),
        message: Message::new(topic, payload, MessageHead::default()),
        expiry_secs: None,
    }
}
