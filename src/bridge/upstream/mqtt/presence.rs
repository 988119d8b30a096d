//! Tells the upstream about this gateway, before messages flow and whenever there is news. See
//! [`presence`](crate::presence).
//!
//! The first words of a connection have identifiers of their own and want answers. Later ones are sent as QoS
//! 0, so that they take no place from messages in flight.

use std::num::NonZeroU16;

use bytes::{Bytes, BytesMut};
use tidegate_model::message::{Message, MessageHead};
use tidegate_model::time::Mono;

use super::packets::{FAILURE, reason_text};
use super::{Session, Stage};
use crate::orders::{Cause, OutMessage, Outcome};
use crate::presence::{About, GONE, PresenceUpdate};

/// Packet identifiers, above those of messages and of SUBSCRIBE.
const IDS: [(u16, About); 2] = [(65_501, About::Online), (65_502, About::Health)];

/// What an answer with this packet identifier is about; `None`: a message or a subscription.
pub fn about(id: u16) -> Option<About> {
    IDS.iter().find(|(known, _)| *known == id).map(|(_, about)| *about)
}

impl Session {
    /// There is a newer report of the gateway's health.
    pub fn report(&mut self, report: Bytes) {
        self.presence_reporter.report(report);
        if self.stage == Stage::Open {
            self.tell_news();
        }
    }

    /// The upstream hears of the gateway first.
    pub(super) fn introduce(&mut self, now: Mono) {
        self.stage = Stage::Introducing;
        if self.login_mode.presence {
            let news = self.presence_reporter.begin(!self.is_qos0, now);
            for news in news {
                let id = IDS.iter().find(|(_, about)| *about == news.about).map(|(id, _)| *id);
                self.tell(&news, id.and_then(NonZeroU16::new).filter(|_| !self.is_qos0));
            }
        }
        self.flow();
    }

    /// Messages may flow, unless an answer is waited for.
    pub(super) fn flow(&mut self) {
        if self.stage == Stage::Introducing && self.presence_reporter.waits_until().is_none() {
            self.stage = Stage::Open;
            self.outcomes.push_back(Outcome::Ready);
            self.tell_news();
        }
    }

    fn tell_news(&mut self) {
        if self.login_mode.presence {
            for news in self.presence_reporter.news() {
                self.tell(&news, None);
            }
        }
    }

    fn tell(&mut self, news: &PresenceUpdate, id: Option<NonZeroU16>) {
        let message = last_value(&news.topic, &news.payload);
        // An upstream whose packets are that small is told nothing.
        let _too_large = self.codec.publish(&message, id, self.packet_bytes_max, &mut self.output);
    }

    /// The link ends on purpose, so the upstream does not publish the will.
    pub(super) fn tell_end(&self, out: &mut BytesMut) {
        if let Some(topic) =
            self.presence_reporter.online().filter(|_| self.login_mode.presence && self.is_logged_in())
        {
            let _too_large = self.codec.publish(&last_value(topic, GONE), None, self.packet_bytes_max, out);
        }
    }

    pub(super) fn on_introduced(&mut self, about: About, reason: u8) {
        self.login_fallback.stood_presence(self.address);
        if let Some(topic) = self.presence_reporter.answered(about, reason < FAILURE) {
            let text = format!(
                "the upstream refuses what this gateway says about itself on {topic}: {}",
                reason_text(reason)
            );
            self.outcomes.push_back(Outcome::Remark(text));
        }
        self.flow();
    }

    /// The upstream ended the connection in place of an answer.
    pub(super) fn on_closed_at_presence(&mut self, why: &str, now: Mono) {
        self.login_fallback.closed_at_presence(self.address, now);
        let topic = self.presence_reporter.online().unwrap_or_default();
        let why = format!("{why}, instead of taking what this gateway says about itself on {topic}");
        self.end(Cause::OtherLogin, why);
    }

    /// The upstream is not told about the gateway, although it should be.
    pub(super) fn is_quiet(&self) -> bool {
        self.login_fallback.wanted(self.address).presence && !self.login_mode.presence
    }

    pub(super) fn remark_on_presence(&mut self) {
        if let Some(topics) = self.config.presence.as_ref().filter(|_| self.is_quiet()) {
            let text = format!(
                "the upstream does not let this gateway write to {}: nobody there is told whether the gateway is up",
                topics.online
            );
            self.outcomes.push_back(Outcome::Remark(text));
        }
    }
}

fn last_value(topic: &str, payload: &[u8]) -> OutMessage {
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
