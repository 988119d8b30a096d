//! A client's PUBLISH: whether it may be published, and what its client learns. `Dispatcher::distribute`
//! finds the receivers, checks for room and enqueues.

use tidegate_model::api::{PublishRequest, ReplayKind, SessionKind};
use tidegate_model::bridge::is_state;
use tidegate_model::{
    ClientCommand, ClientEvent, LinkCommand, Message, Now, PublishOutcome, Qos, SessionKey,
};

use crate::Broker;
use crate::core::publish::AcceptedPublish;
use crate::core::publish::backpressure::{CommandOutcome, WaitPolicy};
use crate::core::publish::rejection::PublishRejection;
use crate::features::unpack::{ReceivedPack, UnacknowledgedPack};
use crate::state::journal::CommitPoint;
use crate::state::topics::is_sys;

impl Broker {
    pub(crate) fn publish(
        &mut self,
        key: SessionKey,
        request: PublishRequest,
        may_wait: WaitPolicy,
        now: Now,
    ) -> CommandOutcome {
        debug_assert!(self.phase == crate::Phase::Running, "I7: only a running broker accepts a message");
        if !self.expected.is_unused() {
            self.expected.on_message(&mut self.dispatcher, key, &request.message, now);
        }

        if self.transactions.must_wait_for_applying(&self.dispatcher, key, may_wait)
            || self.dispatcher.must_wait_for_commit(key, &request.message, may_wait)
        {
            return CommandOutcome::retry(ClientCommand::Publish(request));
        }

        let PublishRequest { tag, message } = request;
        if message.qos() == Qos::ExactlyOnce && self.dispatcher.acknowledge_duplicate(key, tag) {
            return CommandOutcome::Done;
        }

        let topic = message.topic();
        let result = match self.authorize(key, &message, topic) {
            Err(outcome) => Err(outcome.into()),
            Ok(()) if self.bridges.intercepts(&self.dispatcher.view().sessions[key], &message) => {
                Ok(AcceptedPublish::not_stored(PublishOutcome::NoSubscribers))
            }
            Ok(()) if self.dispatcher.limits.is_pack_topic(topic) => {
                return self.publish_pack(key, PublishRequest { tag, message }, may_wait, now);
            }
            Ok(()) => {
                if self.dispatcher.limits.presence.is_some() && message.payload().is_empty() {
                    self.presence.on_deletion(&mut self.dispatcher, topic, now);
                }
                self.dispatcher.exempt_own_state(key, &message);
                self.dispatcher.distribute_in_order(&message, topic, key, now)
            }
        };

        match result {
            Ok(distributed) => {
                self.dispatcher.acknowledge_publish(key, tag, &message, distributed, now);
                CommandOutcome::Done
            }
            Err(rejection) => {
                let request = PublishRequest { tag, message };
                let handled = self.reject_publish(key, request, &rejection, may_wait, now);
                if matches!(handled, CommandOutcome::Rejected(_)) {
                    self.dispatcher.count_in_flight(key, now);
                }
                handled
            }
        }
    }

    /// Whether the client may publish the message now.
    #[inline(always)]
    fn authorize(&self, key: SessionKey, message: &Message, topic: &str) -> Result<(), PublishOutcome> {
        let is_own_state = || {
            is_sys(topic)
                && self.view().sessions.is_own_state_topic(key, topic)
                && is_state(message.payload(), message.properties())
        };
        let may_be_sys = self.view().sessions[key].kind().may_publish_reserved() || is_own_state();
        let is_valid = self.dispatcher.view().topic_is_valid(topic, may_be_sys)
            && !self.dispatcher.view().access.rejects_response_topic(message.properties());

        if !is_valid
            && !self.dispatcher.view().is_gateway_topic(key, topic)
            && !self.is_deletion_by_operator(key, message)
        {
            Err(PublishOutcome::TopicInvalid)
        } else if !self.view().sessions[key].may_publish_to(topic) {
            Err(PublishOutcome::NotAuthorized)
        } else if self.dispatcher.limits.rejects_payload(message.payload()) {
            match self.dispatcher.limits.is_pack_topic(topic) {
                true => Err(PublishOutcome::PackRejected),
                false => Err(PublishOutcome::TooLarge),
            }
        } else if message.qos() != Qos::AtMostOnce
            && (self.bridges.follows_rejected(key, topic)
                || self.view().sessions[key].lacks_room_for_identifier(message))
        {
            Err(PublishOutcome::QuotaExceeded)
        } else {
            Ok(())
        }
    }

    /// Whether an operator deletes an existing retained value. That is allowed even if its topic is no longer
    /// valid.
    #[cold]
    fn is_deletion_by_operator(&self, key: SessionKey, message: &Message) -> bool {
        self.view().sessions[key].kind() == SessionKind::Operator
            && message.retain()
            && message.payload().is_empty()
            && self.view().retained.get(message.topic()).is_some()
    }

    /// Unpacks a message that its client may publish, and acknowledges it. Only the unpacker publishes receipts.
    #[inline(never)]
    fn publish_pack(
        &mut self,
        key: SessionKey,
        request: PublishRequest,
        may_wait: WaitPolicy,
        now: Now,
    ) -> CommandOutcome {
        let PublishRequest { tag, message } = &request;
        let own_name = self.bridges.gateway();
        let arrival =
            ReceivedPack { message, publisher: Some(key), own_name, may_wait, is_retry: false, now };
        match self.unpack.receive(&mut self.dispatcher, &arrival) {
            Ok(()) => {
                self.dispatcher.acknowledge_publish(key, *tag, message, AcceptedPublish::written(), now);
                CommandOutcome::Done
            }
            Err(UnacknowledgedPack::Waits) => CommandOutcome::retry(ClientCommand::Publish(request)),
            Err(UnacknowledgedPack::Rejected(outcome)) => {
                let after = self.dispatcher.journal.all();
                self.acknowledge_rejected(key, &request, outcome, after)
            }
        }
    }

    /// Without room, a message of any QoS waits if its protocol cannot reject (MQTT 3), its queue has the
    /// policy `block`, or room is being made. Otherwise the client is told, unless the message has QoS 0.
    #[cold]
    fn reject_publish(
        &mut self,
        key: SessionKey,
        request: PublishRequest,
        rejection: &PublishRejection,
        may_wait: WaitPolicy,
        now: Now,
    ) -> CommandOutcome {
        let waits = self.dispatcher.waits_for_room(rejection, may_wait);
        self.dispatcher.record_no_room(rejection, waits, now.mono);
        if waits {
            return CommandOutcome::retry(ClientCommand::Publish(request));
        }

        let outcome = rejection.outcome();
        crate::core::observe::verbose::message_rejected(
            &self.view().sessions[key],
            request.message.topic(),
            outcome,
        );
        self.dispatcher.record_rejected_publish(key, &request.message, rejection);
        let PublishRequest { tag, message } = &request;
        if outcome == PublishOutcome::TopicInvalid && self.dispatcher.keep_invalid(key, message, now) {
            self.dispatcher.acknowledge_publish(key, *tag, message, AcceptedPublish::written(), now);
            return CommandOutcome::Done;
        }
        self.acknowledge_rejected(key, &request, outcome, CommitPoint::PAST)
    }

    /// Counts a rejected message. Its client is told at the commit point `after`, unless it has QoS 0.
    #[cold]
    fn acknowledge_rejected(
        &mut self,
        key: SessionKey,
        PublishRequest { tag, message }: &PublishRequest,
        outcome: PublishOutcome,
        after: CommitPoint,
    ) -> CommandOutcome {
        self.dispatcher.count_published(message, Some(outcome));
        let qos = message.qos();
        if qos == Qos::AtMostOnce {
            return CommandOutcome::Done;
        }

        if outcome == PublishOutcome::QuotaExceeded && self.view().sessions[key].kind().is_bridge() {
            self.bridges.record_rejected(key, message.topic());
        }

        let event = ClientEvent::Published { tag: *tag, qos, outcome };
        self.dispatcher.send_ack(key, after, event.clone());
        CommandOutcome::Rejected(Box::new(event))
    }

    /// Publishes a retained value that a bridge has got in response to a SUBSCRIBE, if `retained/sync/replay` admits it.
    pub(crate) fn publish_replayed(
        &mut self,
        key: SessionKey,
        request: PublishRequest,
        kind: ReplayKind,
        may_wait: WaitPolicy,
        now: Now,
    ) -> CommandOutcome {
        let tag = request.tag;
        let qos = request.message.qos();
        // Skip the comparison with the local value if an earlier message on the topic was rejected: this one is too.
        let admitted =
            if qos != Qos::AtMostOnce && self.bridges.follows_rejected(key, request.message.topic()) {
                Some(request.message.clone())
            } else {
                self.dispatcher.admit_copy(key, &request.message, kind, now)
            };
        let Some(message) = admitted else {
            if qos != Qos::AtMostOnce {
                let event = ClientEvent::Published { tag, qos, outcome: PublishOutcome::Accepted };
                self.dispatcher.send_ack(key, CommitPoint::PAST, event);
            }
            return CommandOutcome::Done;
        };
        match self.publish(key, PublishRequest { tag, message }, may_wait, now) {
            // Retry as a replay, not as a publish, since the local retained value may change during the wait.
            CommandOutcome::NotNow(_) => {
                CommandOutcome::retry(ClientCommand::Link(LinkCommand::Replay { request, kind }))
            }
            handled => handled,
        }
    }
}
