//! Decides whether a message, the uplink or a rate limit has ended a connection.

use tidegate_model::Mono;

use super::state::{MessageFailure, SuspicionEvent};
use super::{PublishKind, RejectionTracker, SOON_MILLIS};
use crate::link::window::Window;
use crate::requests::{DisconnectCause, MessageTag};

/// How a connection has ended.
#[derive(Clone, Copy, Debug)]
pub struct DisconnectEvidence<'a> {
    pub cause: DisconnectCause,
    pub why: &'a str,
    /// Whether the central broker has responded to a ping that was sent after all messages in flight.
    pub is_alive: bool,
    /// The message, if any, of which the uplink still had much to transmit when the connection ended.
    pub crossing: Option<MessageTag>,
    /// The usual time from sending a message to its acknowledgement.
    pub ack_micros: u64,
}

impl DisconnectEvidence<'_> {
    /// Whether a message can have caused the disconnect. If the broker responded to nothing at all, not even a
    /// ping, the uplink is taken to be the cause.
    fn may_be_due_to_message(&self) -> bool {
        self.cause.is_close() || self.ignores_messages() || self.cause == DisconnectCause::Unacknowledged
    }

    /// Whether the broker responded to a ping, but acknowledged none of the messages before it within `ack_timeout`. So the
    /// uplink works, and the broker has dropped them silently.
    fn ignores_messages(&self) -> bool {
        self.cause == DisconnectCause::Silent && self.is_alive
    }

    /// The reason that operators see for a message that is blamed for this disconnect.
    fn reason_for_message(&self) -> String {
        if self.cause.is_close() {
            format!(
                "the central broker closes the connection whenever it receives this message: {}",
                self.why
            )
        } else {
            "the central broker never acknowledges this message, but works otherwise".to_owned()
        }
    }
}

impl RejectionTracker {
    /// Whether the broker has closed the connection right after rejecting a message for good, as some do.
    /// Then no other message is to blame, and the rejection counts towards blocking that message's topic.
    pub(crate) fn closed_after_rejection(&mut self, now: Mono) -> bool {
        let Some((message, kind, at)) = self.connection.rejected.take() else { return false };
        if now.millis_since(at) > SOON_MILLIS {
            return false;
        }
        // Count a strike against the topic only if the broker has accepted some message, and so does not reject all.
        if self.has_accepted {
            self.topics.strike(&message, kind, false, now);
        }
        true
    }

    /// Records a failure for each message in flight that is likely to have ended the connection, and has mere
    /// suspects resent in smaller groups. Returns whether a message has now failed so often that the bridge
    /// continues without it.
    pub(crate) fn disconnected(&mut self, end: DisconnectEvidence, window: &mut Window, now: Mono) -> bool {
        let tags = window.tags(|entry| entry.is_in_flight() && !entry.is_pack());
        // Check for a retried message in flight: it has failed before, so it is likelier at fault than a QoS 0 one.
        let is_retry = tags.iter().any(|tag| window.sent(*tag).is_some_and(|entry| entry.state().is_retry()));
        let follows_qos0 = end.cause.is_close() && !is_retry && self.strike_qos0(now);
        if tags.is_empty() || !end.may_be_due_to_message() {
            return false;
        }

        let is_uplink_suspected = self.suspects_uplink(window);
        self.is_unexplained = true;
        self.accepted_in_a_row = 0;
        self.failed_at = now;

        let why = end.reason_for_message();
        let failure = MessageFailure {
            is_explicit: self.names_message(end.cause, window),
            is_silent: !end.cause.is_close(),
            ..self.failure(&why, end.ack_micros, now)
        };
        let is_only_suspect =
            window.in_flight() == 1 && !follows_qos0 && !self.suspects_rate_limit(end.cause);
        for tag in tags {
            // Do not blame a message that a slow uplink was still transmitting, unless the broker names it: the
            // broker can reject it by the size in its header.
            let has_arrived = end.crossing != Some(tag) || failure.is_explicit;
            let is_blamed = is_only_suspect || end.ignores_messages() || self.is_passed_over(tag, window);
            if has_arrived && is_blamed {
                self.fail(window, tag, failure);
            } else if !is_uplink_suspected {
                self.apply(window, tag, SuspicionEvent::Interrupted);
            }
        }
        // Return whether the disconnect is explained: `fail` clears this flag when it suspends or gives up a message.
        !self.is_unexplained
    }

    /// Whether the uplink has probably caused this disconnect: the previous one was no message's fault, and
    /// this connection got acks. On an uplink that is cut all the time, searching for a bad message after
    /// each cut would only slow the backlog.
    fn suspects_uplink(&self, window: &Window) -> bool {
        self.is_unexplained && window.isolating() == 0 && self.connection.newest_acked > 0
    }

    /// Whether the broker has blamed its disconnect on a message, as an MQTT 5 DISCONNECT can, while only one
    /// message is in flight. A broker that blames every message is not believed.
    fn names_message(&self, cause: DisconnectCause, window: &Window) -> bool {
        cause == DisconnectCause::MessageRejected && window.in_flight() == 1 && !self.accepts_nothing()
    }

    /// Whether a rate limit, as cloud services have, explains the disconnect, so that no message is blamed. A
    /// message that was already sent alone as a suspect does not get this excuse.
    fn suspects_rate_limit(&self, cause: DisconnectCause) -> bool {
        matches!(cause, DisconnectCause::QuotaExceeded | DisconnectCause::Unacknowledged)
            && !self.connection.is_alone
    }

    /// Whether the broker has acknowledged or rejected a later message but not this one, as a broker does that
    /// silently drops what it does not accept.
    fn is_passed_over(&self, tag: MessageTag, window: &Window) -> bool {
        window.sent(tag).is_some_and(|entry| entry.sequence() < self.connection.newest_acked)
    }

    /// Counts a disconnect towards blocking the topics of the QoS 0 messages sent just before it, and returns
    /// whether there were any. Such messages are never resent, so they cannot be tested one by one.
    fn strike_qos0(&mut self, now: Mono) -> bool {
        let recent = &mut self.connection.qos0;
        recent.retain(|(_, at)| now.millis_since(*at) <= SOON_MILLIS);
        for (message, _) in recent.iter() {
            self.topics.strike(message, PublishKind::Qos0, false, now);
        }
        !recent.is_empty()
    }
}
