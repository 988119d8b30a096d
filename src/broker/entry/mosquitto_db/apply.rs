//! What one record of the file becomes in the broker.
//!
//! Mosquitto has acknowledged these messages, so the bounds of a queue drop none of them. A QoS 2 handshake
//! continues with its packet identifier. A bridge resends all that was not completed.

use tidegate_model::api::SubscribeOutcome;
use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::rejections::RejectionCause;
use tidegate_model::topic::Filter;
use tidegate_model::{DeliveryOptions, Message, MessageHead, Now, Qos, SessionExpiry, SessionKey, Wall};

use super::TakeoverPlan;
use super::chunk::{DeliveryStage, MosquittoDelivery, MosquittoSession, MosquittoSubscription};
use super::reader::{Record, ReferencedMessage};
use super::report::{ImportedKind, LeftOutReason};
use crate::core::CoreView;
use crate::core::observe::notices::RejectionReason;
use crate::entry::clients::admission::granted_expiry;
use crate::entry::recovery::import::Import;
use crate::state::session::in_flight::AwaitedAck;
use crate::state::session::rows::{SessionOwner, SessionRow};
use crate::state::topics::is_sys;

/// How a record is counted. `Ok(None)` is not counted at all, such as an expired message.
type RecordOutcome = Result<Option<ImportedKind>, RecordOmission>;

/// Why a record is not taken over.
pub(super) struct RecordOmission {
    pub reason: LeftOutReason,
    /// With [`LeftOutReason::Limit`]: the key to raise, or what is invalid.
    pub detail: Option<String>,
}

impl RecordOmission {
    fn limit(detail: impl Into<String>) -> Self {
        Self { reason: LeftOutReason::Limit, detail: Some(detail.into()) }
    }
}

impl From<LeftOutReason> for RecordOmission {
    fn from(reason: LeftOutReason) -> Self {
        Self { reason, detail: None }
    }
}

pub(super) fn record(
    import: &mut Import<'_>,
    plan: &TakeoverPlan,
    record: Record,
    now: Now,
) -> RecordOutcome {
    let is_of_bridge = |client: &str| plan.best_fit(client).is_some();
    match record {
        Record::Internal => Ok(None),
        Record::Session(found) if is_of_bridge(&found.client) => Ok(None),
        Record::Session(found) => session(import, &found, plan, now),
        Record::Subscription(found) => subscription(import, &found),
        Record::Retained(message) => retained(import, message, now),
        Record::Delivery(found, message) => {
            match plan.bridges.iter().find(|bridge| *bridge.client == *found.client) {
                Some(bridge) => {
                    of_bridge(import, &format!("{BRIDGE_PREFIX}{}", bridge.name), &found, message, now)
                }
                None => of_client(import, &found, message, now),
            }
        }
    }
}

fn session(
    import: &mut Import<'_>,
    found: &MosquittoSession,
    plan: &TakeoverPlan,
    now: Now,
) -> RecordOutcome {
    let view = import.view();
    let asked =
        if found.interval == u32::MAX { SessionExpiry::Never } else { SessionExpiry::After(found.interval) };
    let expiry = granted_expiry(asked, view.limits);
    let ends = found.ends.map(|date| view.calendar.deadline_at(date));
    // Derive the time of the disconnect, which our row stores, from the session's end, which Mosquitto stores.
    let disconnected = match (expiry, ends) {
        (SessionExpiry::WithConnection, _) => return Ok(None),
        (SessionExpiry::After(_), Some(ends)) if ends <= now.wall => return Ok(None),
        (SessionExpiry::After(seconds), Some(ends)) => {
            Wall(ends.0.saturating_sub(u64::from(seconds) * 1000)).min(now.wall)
        }
        _ => now.wall,
    };
    if found.client.len() > usize::from(view.limits.client_id_bytes_max) {
        return Err(RecordOmission::limit("a client ID is longer than limits.client_id_max allows"));
    }
    if found.client.starts_with(BRIDGE_PREFIX) || view.sessions.of_client(&found.client).is_some() {
        return Err(RecordOmission::limit("a client ID is reserved for bridges, or is in the file twice"));
    }
    if view.sessions.len() >= view.limits.sessions_max as usize {
        return Err(RecordOmission::limit("there are more sessions than limits.sessions_max allows"));
    }
    let listener = plan.listeners.iter().find(|listener| listener.port == Some(found.port));
    // Keep the owner only if the listener has users. Otherwise the client would be locked out of its session.
    let has_users =
        listener.map_or_else(|| plan.listeners.iter().all(|any| any.has_users), |own| own.has_users);
    let owner = match found.user.as_deref() {
        Some(user) if has_users => Some(SessionOwner { user: user.into(), by_token: false }),
        _ => None,
    };
    import.add_session(&found.client, |queue| SessionRow {
        queue,
        expiry,
        connected: false,
        disconnected,
        sent_below: 0,
        owner,
        listener: listener.and_then(|listener| listener.name.clone()),
    });
    Ok(Some(ImportedKind::Session))
}

fn subscription(import: &mut Import<'_>, found: &MosquittoSubscription) -> RecordOutcome {
    let Some(key) = client_session(import.view(), &found.client) else { return Ok(None) };
    let Some(rejected) = import.subscribe(key, found.id, &found.filter) else {
        return Ok(Some(ImportedKind::Subscription));
    };
    let filter = &found.filter.filter;
    Err(RecordOmission::limit(match Filter::parse(filter, import.view().limits) {
        Err(error) => format!("a filter {error}"),
        Ok(_) if rejected == SubscribeOutcome::QuotaExceeded => {
            format!("a client cannot subscribe: {}", import.view().why_no_subscription(key, filter))
        }
        Ok(_) => "a filter is invalid or reserved".to_owned(),
    }))
}

fn retained(import: &mut Import<'_>, message: ReferencedMessage, now: Now) -> RecordOutcome {
    let Some(message) = current(import.view(), message, now)? else { return Ok(None) };
    import.retain(&message).map_err(|why| omission(import.view(), why))?;
    Ok(Some(ImportedKind::Retained))
}

fn of_bridge(
    import: &mut Import<'_>,
    name: &str,
    found: &MosquittoDelivery,
    message: ReferencedMessage,
    now: Now,
) -> RecordOutcome {
    let Some(message) = current(import.view(), message, now)? else { return Ok(None) };
    if found.stage == DeliveryStage::Unreleased {
        return publish(import, import.view().sessions.of_client(name), &message);
    }
    if !import.queue_for_bridge(name, &message, found.retain) {
        return Err(LeftOutReason::NoRule.into());
    }
    Ok(Some(ImportedKind::Backlog))
}

fn of_client(
    import: &mut Import<'_>,
    found: &MosquittoDelivery,
    message: ReferencedMessage,
    now: Now,
) -> RecordOutcome {
    let key = client_session(import.view(), &found.client).ok_or(LeftOutReason::NoSession)?;
    let seq = import.view().session_queues().own(key).tail();
    let has_handshake = found.qos == Qos::ExactlyOnce;
    if found.stage == DeliveryStage::Received {
        if has_handshake {
            import.continue_handshake(key, found.packet_id, AwaitedAck::Completed, seq);
        }
        return Ok(None);
    }
    if found.stage == DeliveryStage::Unreleased && !import.await_release(key, found.packet_id) {
        return Err(LeftOutReason::NoSession.into());
    }

    let Some(message) = current(import.view(), message, now)? else { return Ok(None) };
    if found.stage == DeliveryStage::Unreleased {
        return publish(import, Some(key), &message);
    } else if found.qos == Qos::AtMostOnce {
        return Err(LeftOutReason::Qos0.into());
    }

    let subscription_ids = found.subscription_id.map(|id| [id].into());
    let options = DeliveryOptions { qos: found.qos, retain: found.retain, subscription_ids };
    let was_sent = found.stage == DeliveryStage::Sent;
    import.queue(key, &message, options, was_sent);
    if was_sent && has_handshake {
        import.continue_handshake(key, found.packet_id, AwaitedAck::Resend, seq);
    }
    Ok(Some(ImportedKind::Queued))
}

fn publish(import: &mut Import<'_>, publisher: Option<SessionKey>, message: &Message) -> RecordOutcome {
    import.publish(publisher, message).map_err(|why| omission(import.view(), why))?;
    Ok(Some(ImportedKind::Queued))
}

fn omission(view: CoreView<'_>, why: RejectionReason) -> RecordOmission {
    match why.cause {
        RejectionCause::RetainedFull => no_room_to_retain(view),
        RejectionCause::RetainedTooLarge => {
            RecordOmission::limit("a retained value is too large for the store's store.ring")
        }
        _ => RecordOmission::limit(why.detail),
    }
}

fn no_room_to_retain(view: CoreView<'_>) -> RecordOmission {
    if view.retained.usage().messages < view.limits.retained_messages_max as usize {
        RecordOmission::limit("retained values take more memory than limits.retained_memory_max allows")
    } else {
        RecordOmission::limit("there are more retained values than limits.retained_messages_max allows")
    }
}

fn client_session(view: CoreView<'_>, client: &str) -> Option<SessionKey> {
    if client.starts_with(BRIDGE_PREFIX) { None } else { view.sessions.of_client(client) }
}

/// The message as if it were published now, since the file does not say when it was. `None`: it has expired,
/// or is one of Mosquitto's own below `$SYS/`.
fn current(
    view: CoreView<'_>,
    message: ReferencedMessage,
    now: Now,
) -> Result<Option<Message>, RecordOmission> {
    let message = message?;
    let expires = message.expires().map(|date| view.calendar.deadline_at(date));
    if is_sys(message.topic()) || expires.is_some_and(|at| at <= now.wall) {
        return Ok(None);
    } else if !view.topic_is_valid(message.topic(), false) {
        return Err(RecordOmission::limit(view.why_no_topic(message.topic(), None)));
    }
    let qos = message.qos();
    let retain = message.retain();
    let properties = message.properties().cloned().map(Box::new);
    Ok(Some(message.with_head(MessageHead { qos, retain, published: now.wall, expires, properties })))
}
