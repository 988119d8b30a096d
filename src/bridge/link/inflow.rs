//! The local side: the attachment to the broker, its events, and the way down from the upstream's PUBLISH to
//! the local commit and back to its acknowledgement.

use tidegate_model::api::{
    ClientCommand, ClientEvent, ConnectRequest, LinkCommand, Note, PublishOutcome, PublishRequest, ReplyTag,
    SessionExpiry, SessionKind, SubscribeOutcome, Will,
};
use tidegate_model::link::priority::Priority;
use tidegate_model::message::{Message, MessageHead, Qos};
use tidegate_model::time::Now;

use super::subscribe_first::SubscribeFirst;
use super::subscribers::NoteUpdate;
use super::{Detached, Link, Notice};
use crate::config::rules::{Path, path};
use crate::orders::{InMessage, Receipt};
use crate::status::LinkState;

/// Names the subscriptions of an attachment.
const FIRST: ReplyTag = ReplyTag(0);

impl Link {
    /// Ports to the local broker are open: asks for the link's sessions.
    pub fn handle_attached(&mut self) {
        for priority in self.config.priorities() {
            let connect = ConnectRequest {
                client_id: priority.queue_of(&self.config.session_id()).into(),
                clean_start: false,
                expiry: SessionExpiry::Never,
                receive_max: self.config.window,
                will: (priority == Priority::Normal).then(|| self.will()),
                kind: SessionKind::Bridge,
            };
            self.locals.push_back((priority, ClientCommand::Connect(Box::new(connect))));
        }
    }

    fn will(&self) -> Will {
        Will {
            topic: self.config.state_topic().into(),
            payload: b"0"[..].into(),
            qos: Qos::AtMostOnce,
            retain: true,
            properties: None,
            expiry_secs: None,
            delay_secs: 0,
        }
    }

    /// The port is gone. What the link held is the broker's again, and comes anew with the next attachment.
    pub fn handle_detached(&mut self, now: Now) {
        self.notes = 0;
        self.subscribe_first = SubscribeFirst::default();
        self.close_connection(now);
        self.window.detached();
        self.packer.iter_mut().for_each(|packer| packer.clear());
        if !self.rejections.detached() {
            self.forget_limits();
        }
        self.inbound.clear();
        self.locals.clear();
        self.state = LinkState::Idle;
        self.phase_deadline = None;
    }

    /// An event of the local broker for one of the link's sessions.
    ///
    /// # Errors
    /// The attachment is over.
    pub fn handle_event(&mut self, priority: Priority, event: ClientEvent, now: Now) -> Result<(), Detached> {
        self.excuse_upstream(now);
        match event {
            ClientEvent::Connected(connected) => {
                if priority == Priority::Normal {
                    self.subscribers.recall(connected.subscribers_note, &self.config.broker_ids(), now);
                }
                self.on_attached(priority, now);
            }
            ClientEvent::Deliver(delivery) if self.packer.is_some() => {
                self.on_delivery_to_pack(priority, delivery, now)
            }
            ClientEvent::Deliver(delivery) => self.on_delivery(priority, delivery),
            ClientEvent::Published { tag, outcome, .. } => self.on_published(tag, outcome, now),
            ClientEvent::Subscribed { outcomes, .. } => self.on_subscribed(priority, &outcomes),
            ClientEvent::Wanted { .. } => self.on_wanted(now),
            ClientEvent::WantedChanged { answer, at } => self.subscribe_first.announced(answer, at),
            ClientEvent::Synced { .. } => self.notes = self.notes.saturating_sub(1),
            ClientEvent::Refused(refusal) => return Err(Detached::Refused(refusal)),
            ClientEvent::Close(reason) => return Err(Detached::Closed(reason)),
            // A link neither sends QoS 2 nor unsubscribes.
            ClientEvent::Released { .. }
            | ClientEvent::Unsubscribed { .. }
            | ClientEvent::Consuming { .. }
            | ClientEvent::Cancelled { .. }
            | ClientEvent::BrowseEnd { .. }
            | ClientEvent::Transacted { .. }
            | ClientEvent::DeliverRelease { .. } => {}
        }
        Ok(())
    }

    fn on_attached(&mut self, priority: Priority, now: Now) {
        self.subscribe(priority);
        if priority == Priority::Normal {
            self.forget_catching_up();
            self.publish_state(false, now);
            if !self.watch() {
                self.start_attempt(now);
            }
        }
    }

    /// Asks what sessions here want of the rules with `on_demand`. `false`: there are none.
    fn watch(&mut self) -> bool {
        let rules = self.config.inbound.iter().filter(|rule| rule.on_demand);
        let filters: Box<[Box<str>]> =
            rules.map(|rule| format!("{}{}", rule.local_prefix, rule.filter).into()).collect();
        let is_needed = !filters.is_empty();
        if is_needed {
            self.locals.push_back((Priority::Normal, ClientCommand::Link(LinkCommand::Watch { filters })));
        }
        is_needed
    }

    /// The upstream's protocol knows what to ask for. The next answer comes when there is news.
    fn on_wanted(&mut self, now: Now) {
        self.subscribe_first.answered();
        self.watch();
        if self.state == LinkState::Idle {
            self.start_attempt(now);
        }
    }

    /// Messages wait until a SUBSCRIBE has left.
    #[must_use]
    pub fn awaits_subscribe(&self) -> bool {
        self.subscribe_first.is_waiting()
    }

    /// Every filter that the protocol knows of was written to the connection.
    pub fn handle_subscribed(&mut self) {
        self.subscribe_first.subscribed();
    }

    /// The upstream is to be asked for these filters, or may have them already.
    pub fn remember(&mut self, filters: Box<[Box<str>]>) {
        self.locals.push_back((
            Priority::Normal,
            ClientCommand::Link(LinkCommand::Remember { about: Note::Asked, texts: filters }),
        ));
        self.await_durable();
    }

    /// Has the local broker store what is new about subscribers.
    #[inline]
    pub(super) fn remember_subscribers(&mut self) {
        let Some(NoteUpdate { texts, is_urgent }) = self.subscribers.take_note() else { return };
        self.locals.push_back((
            Priority::Normal,
            ClientCommand::Link(LinkCommand::Remember { about: Note::Subscribers, texts }),
        ));
        if is_urgent {
            self.await_durable();
        }
    }

    /// The protocol's output waits until what the local broker was told so far is durable.
    pub(super) fn await_durable(&mut self) {
        self.notes += 1;
        self.locals.push_back((Priority::Normal, ClientCommand::Sync { tag: FIRST }));
    }

    /// What was to be [remembered](Self::remember) is not durable yet. The upstream must not be asked before:
    /// after a kill nobody would know.
    #[must_use]
    pub fn is_noting(&self) -> bool {
        self.notes > 0
    }

    fn subscribe(&mut self, priority: Priority) {
        let (tag, filters) = (FIRST, self.config.local_subscriptions(priority));
        if !filters.is_empty() && !self.config.leftover.contains(&priority) {
            self.locals
                .push_back((priority, ClientCommand::Subscribe { tag, subscription_id: None, filters }));
        }
    }

    fn on_subscribed(&mut self, priority: Priority, outcomes: &[SubscribeOutcome]) {
        let asked = self.config.local_subscriptions(priority);
        for (asked, outcome) in asked.into_iter().zip(outcomes) {
            if !matches!(outcome, SubscribeOutcome::Granted(_)) {
                self.notice(Notice::LocalFilterRefused { filter: asked.filter.into() });
            }
        }
    }

    pub(super) fn on_message(&mut self, message: InMessage, now: Now) {
        self.counters.received += 1;
        self.counters.received_bytes += (message.topic.len() + message.payload.len()) as u64;
        let mapped = self.in_rules.map(&message.topic).map(|(topic, rule)| (topic, rule.retain));
        let Some((topic, keep_retain)) = mapped.filter(|(topic, _)| may_enter(topic)) else {
            self.counters.inbound_refused += 1;
            self.receipts.extend(message.receipt);
            return self.notice(Notice::NotLetIn { topic: message.topic });
        };
        if path(&message.properties, self.config.via_id()) == Path::Loop {
            self.counters.loops_dropped += 1;
            self.receipts.extend(message.receipt);
            return self.notice(Notice::Loop { topic: message.topic });
        }
        let receipt = message.receipt;
        let message = local_message(&topic, keep_retain, message, now);
        match receipt {
            None => self.publish_local(ReplyTag(0), message),
            Some(receipt) => {
                if let Some(tag) = self.inbound.accept(receipt, &message) {
                    self.publish_local(tag, message);
                } else if self.inbound.has_lost() {
                    let why = "they found no room here, and it keeps no session from which to resend them";
                    self.on_remark(format!("messages from the central broker are lost: {why}"));
                }
            }
        }
    }

    /// A message that cannot be taken in is accepted and forgotten: otherwise it would come again on each
    /// connection.
    pub(super) fn on_unfit(&mut self, receipt: Option<Receipt>, topic: &str, why: &str) {
        self.counters.received += 1;
        self.counters.inbound_refused += 1;
        self.receipts.extend(receipt);
        self.on_remark(format!("a message from the central broker on {topic:?} is dropped: {why}"));
    }

    fn on_published(&mut self, tag: ReplyTag, outcome: PublishOutcome, now: Now) {
        if let Some(receipt) = self.inbound.answered(tag, outcome, now.mono) {
            match outcome {
                PublishOutcome::TopicInvalid | PublishOutcome::NotAuthorized => {
                    self.counters.inbound_refused += 1;
                }
                _ => self.counters.received_committed += 1,
            }
            self.receipts.push_back(receipt);
        }
    }

    pub(super) fn publish_local(&mut self, tag: ReplyTag, message: Message) {
        self.locals.push_back((Priority::Normal, ClientCommand::Publish(PublishRequest { tag, message })));
    }

    /// Tells local clients, retained, whether the link is up.
    pub(super) fn publish_state(&mut self, up: bool, now: Now) {
        let payload: &[u8] = if up { b"1" } else { b"0" };
        let topics = [Some(self.config.state_topic()), self.config.own_state_topic.clone()];
        for topic in topics.into_iter().flatten() {
            let head = MessageHead { retain: true, published: now.wall, ..MessageHead::default() };
            self.publish_local(ReplyTag(0), Message::new(&topic, payload, head));
        }
    }
}

/// A topic name that the upstream may write to here: the broker's own tree is not among them.
fn may_enter(topic: &str) -> bool {
    !(topic.contains(['+', '#', '\0']) || topic.starts_with("$SYS/") || topic == "$SYS")
}

fn local_message(topic: &str, keep_retain: bool, publish: InMessage, now: Now) -> Message {
    let head = MessageHead {
        qos: publish.qos.min(Qos::AtLeastOnce),
        retain: publish.retain && keep_retain,
        published: now.wall,
        expires: publish.expiry_secs.map(|secs| now.wall.plus_secs(u64::from(secs))),
        properties: Some(Box::new(publish.properties)),
    };
    Message::new(topic, &publish.payload, head)
}
