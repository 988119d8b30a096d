//! The broker's lines in the verbose log: each change of a session or a subscription, and each rejected
//! message, at `debug`.

use tidegate_model::SessionExpiry;
use tidegate_model::api::{ConsumeOutcome, PublishOutcome, SubscribeOutcome};
use tidegate_model::rejections::text::plain;
use tidegate_model::text::span;
use tracing::debug;

use crate::state::session::Session;

const SESSIONS: &str = "tidegate_broker::sessions";
/// A longer client ID or filter is cut off.
const TEXT_BYTES_MAX: usize = 200;

/// Logs `what` has happened to a session that goes on. `queued`: the messages in its queue.
pub(crate) fn session_changed(session: &Session, what: &str, queued: u64) {
    debug!(
        target: SESSIONS,
        client = &*client(session),
        expires = expiry(session).as_str(),
        subscriptions = session.subscriptions().len(),
        queued,
        "a session {what}"
    );
}

pub(crate) fn session_expired(session: &Session) {
    debug!(target: SESSIONS, client = &*client(session), "a session has expired");
}

/// `discarded`: the messages in its queue.
pub(crate) fn session_ended(session: &Session, discarded: u64) {
    debug!(target: SESSIONS, client = &*client(session), discarded, "a session ends");
}

pub(crate) fn subscribed(session: &Session, filter: &str, outcome: SubscribeOutcome) {
    let what = match outcome {
        SubscribeOutcome::Granted(qos) => return subscription(session, filter, Some(qos as u8), "begins"),
        SubscribeOutcome::FilterInvalid => "is rejected: its filter is invalid",
        SubscribeOutcome::QuotaExceeded => "is rejected: a limit is reached",
        SubscribeOutcome::NotAuthorized => "is rejected: the ACL forbids it",
        SubscribeOutcome::SharedNoLocal => "is rejected: it is shared and has No Local",
    };
    subscription(session, filter, None, what);
}

/// As [`subscribed`], for a consumer of a named queue.
pub(crate) fn consuming(session: &Session, queue: &str, outcome: ConsumeOutcome) {
    match outcome {
        ConsumeOutcome::Started => subscription(session, queue, None, "begins"),
        ConsumeOutcome::AlreadyThere => subscription(session, queue, None, "is rejected: its ID is in use"),
        ConsumeOutcome::ActiveMqName(_) => {
            subscription(session, queue, None, "is rejected: its name is one for ActiveMQ")
        }
        ConsumeOutcome::NameInvalid => subscribed(session, queue, SubscribeOutcome::FilterInvalid),
        ConsumeOutcome::QuotaExceeded => subscribed(session, queue, SubscribeOutcome::QuotaExceeded),
        ConsumeOutcome::NotAuthorized => subscribed(session, queue, SubscribeOutcome::NotAuthorized),
    }
}

pub(crate) fn unsubscribed(session: &Session, filter: &str) {
    subscription(session, filter, None, "ends");
}

/// MQTT 3.1.1 acknowledges such a message like any other, so the packets alone would hide this.
pub(crate) fn message_rejected(session: &Session, topic: &str, outcome: PublishOutcome) {
    let why = match outcome {
        PublishOutcome::NotAuthorized => "the ACL forbids it",
        PublishOutcome::QuotaExceeded => "a queue, the disk or a limit is full",
        PublishOutcome::TooLarge | PublishOutcome::PackRejected => "its payload is not accepted",
        _ => "its topic is invalid or reserved",
    };
    debug!(
        target: SESSIONS,
        client = &*client(session),
        topic = &*plain(topic, TEXT_BYTES_MAX),
        "a message is rejected: {why}"
    );
}

fn subscription(session: &Session, filter: &str, qos: Option<u8>, what: &str) {
    debug!(
        target: SESSIONS,
        client = &*client(session),
        filter = &*plain(filter, TEXT_BYTES_MAX),
        qos,
        "a subscription {what}"
    );
}

fn client(session: &Session) -> Box<str> {
    plain(session.client_id(), TEXT_BYTES_MAX)
}

fn expiry(session: &Session) -> String {
    match session.expiry() {
        SessionExpiry::WithConnection => "with its connection".to_owned(),
        SessionExpiry::After(seconds) => format!("after {} offline", span(seconds.into())),
        SessionExpiry::Never => "never".to_owned(),
    }
}
