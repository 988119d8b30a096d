//! Reason codes and Reason Strings. The connection leaves a string out if the client does not want it or has
//! no room.

use tidegate_model::CloseReason;
use tidegate_model::api::{LoginRejection, SubscribeOutcome};
use tidegate_mqtt::{Property, ReasonCode};

use super::qos_out;

pub(super) fn text(text: &'static str) -> Property<'static> {
    Property::ReasonString(text)
}

/// The reason code of a PUBREL or PUBCOMP, by whether its packet identifier is `known`.
pub(super) fn found(known: bool) -> ReasonCode {
    if known { ReasonCode::Success } else { ReasonCode::PacketIdentifierNotFound }
}

/// The Reason String for the first rejected filter; `None` if all are granted.
pub(super) fn filter_rejection_text(outcomes: &[SubscribeOutcome]) -> Option<&'static str> {
    outcomes.iter().find_map(|outcome| match outcome {
        SubscribeOutcome::Granted(_) => None,
        SubscribeOutcome::FilterInvalid => Some("the filter is not valid"),
        SubscribeOutcome::QuotaExceeded => Some("the subscription limit is reached"),
        SubscribeOutcome::NotAuthorized => {
            Some("the ACL does not let this client read any topic of this filter")
        }
        SubscribeOutcome::SharedNoLocal => Some("a shared subscription cannot have No Local"),
    })
}

pub(super) fn suback_code(outcome: &SubscribeOutcome) -> ReasonCode {
    match outcome {
        SubscribeOutcome::Granted(qos) => ReasonCode::granted(qos_out(*qos)),
        SubscribeOutcome::FilterInvalid => ReasonCode::TopicFilterInvalid,
        SubscribeOutcome::QuotaExceeded => ReasonCode::QuotaExceeded,
        SubscribeOutcome::NotAuthorized => ReasonCode::NotAuthorized,
        SubscribeOutcome::SharedNoLocal => ReasonCode::TopicFilterInvalid,
    }
}

/// The UNSUBACK code for one filter. `existed` says whether it was subscribed, and is `None` for an invalid
/// filter.
pub(super) fn unsuback_code(existed: &Option<bool>) -> ReasonCode {
    match existed {
        Some(true) => ReasonCode::Success,
        Some(false) => ReasonCode::NoSubscriptionExisted,
        None => ReasonCode::TopicFilterInvalid,
    }
}

/// The reason code and text for a rejected login. They reveal nothing to somebody who guesses credentials.
pub(super) fn rejection(rejection: LoginRejection, v5: bool) -> (ReasonCode, &'static str) {
    match rejection {
        LoginRejection::ClientIdInvalid => {
            (ReasonCode::ClientIdentifierNotValid, "the client identifier is not valid")
        }
        // Use Mosquitto's reason codes for a missing client ID.
        LoginRejection::ClientIdMissing if v5 => {
            (ReasonCode::UnspecifiedError, "a client identifier is required")
        }
        LoginRejection::ClientIdMissing => (ReasonCode::ClientIdentifierNotValid, ""),
        LoginRejection::Version => {
            (ReasonCode::UnsupportedProtocolVersion, "this version of MQTT is not accepted")
        }
        LoginRejection::QuotaExceeded => (ReasonCode::QuotaExceeded, "there is no room for another session"),
        LoginRejection::WillInvalid => {
            (ReasonCode::TopicNameInvalid, "clients cannot publish to the topic of the will")
        }
        LoginRejection::WillTooLarge if v5 => {
            (ReasonCode::PacketTooLarge, "the payload of the will is too large")
        }
        // Use "Not authorized" for MQTT 3: the code nearest to "Packet too large" would make the client try again.
        LoginRejection::WillTooLarge => (ReasonCode::NotAuthorized, ""),
        LoginRejection::NotAuthorized => {
            (ReasonCode::NotAuthorized, "this client may not connect in this way")
        }
        LoginRejection::BadCredentials => {
            (ReasonCode::BadUserNameOrPassword, "the user name, the password or the token is not accepted")
        }
        LoginRejection::BadMethod => {
            (ReasonCode::BadAuthenticationMethod, "the authentication method is not offered")
        }
        LoginRejection::Busy => {
            (ReasonCode::ServerBusy, "too many pending or failed logins: try again later")
        }
    }
}

/// Why the broker ends a connection.
pub(super) fn close(reason: CloseReason) -> (ReasonCode, &'static str) {
    match reason {
        CloseReason::TakenOver => {
            (ReasonCode::SessionTakenOver, "another connection uses this client identifier now")
        }
        CloseReason::ShuttingDown => (ReasonCode::ServerShuttingDown, "the gateway is shutting down"),
        CloseReason::Administrative => {
            (ReasonCode::AdministrativeAction, "an operator has ended the connection")
        }
        CloseReason::ProtocolViolation => (ReasonCode::ProtocolError, "a packet is unexpected in this state"),
        CloseReason::QuotaExceeded => (ReasonCode::QuotaExceeded, "a limit is exceeded"),
        CloseReason::NotAuthorized => (ReasonCode::NotAuthorized, "the login is no longer valid"),
    }
}
