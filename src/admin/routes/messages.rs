//! Single messages, below `/api/v1/`: `POST publish`, `GET retained?filter=&after=&limit=`,
//! `DELETE retained?topic=`, `GET` and `DELETE retained/matching?filter=`, and
//! `POST retained/resend?bridge=`.
//!
//! A user who has logged in with a password publishes under its ACL. A retained message is deleted by
//! publishing an empty one, which subscribers receive. Bounds: `LIST_DEFAULT`, `LIST_MAX`, `PAGES_MAX`,
//! `DELETE_MAX`.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Result;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use tidegate_model::bridge::{FLEET_PREFIX, state_of, state_topic};
use tidegate_model::rejections::text::plain;
use tidegate_model::text::counted;
use tidegate_model::topic::{check_name, has_wildcard};
use tidegate_model::{BrokerConfig, PublishOutcome};
use tracing::info;

use super::{acl, no_response};
use crate::Status;
use crate::http::actor::{AUDIT, Actor};
use crate::http::authorize::{PasswordUser, reject};
use crate::request::messages::{
    MessageRequest, PublishBody, RetainedCount, RetainedDeleted, RetainedPage, RetainedQuery, RetainedResend,
};
use crate::request::{NoReply, Request, Requester};

/// The default of `limit`.
const LIST_DEFAULT: usize = 100;
/// The largest `limit`.
const LIST_MAX: usize = 1000;
/// Requests to the broker for one response. Each scans a bounded number of topics, matching or not.
const PAGES_MAX: usize = 100;
/// Retained messages that one request deletes.
const DELETE_MAX: usize = 200;
/// The prefixes of topics to which only the gateway itself publishes.
const OWN_TOPICS: [&str; 2] = ["$SYS/", FLEET_PREFIX];
/// The length at which a topic is truncated in the log.
const NAME_BYTES_MAX: usize = 200;

/// The state that the handlers of this module share.
#[derive(Clone, Debug)]
pub(crate) struct MessageRoutes {
    pub broker: Requester,
    pub limits: Arc<BrokerConfig>,
}

/// The routes that operators may call.
pub(crate) fn router(routes: MessageRoutes) -> Router {
    Router::new()
        .route("/api/v1/publish", post(publish))
        .route("/api/v1/retained", get(retained).delete(delete_retained))
        .route("/api/v1/retained/matching", get(count_matching).delete(delete_matching))
        .route("/api/v1/retained/resend", post(resend_retained))
        .with_state(routes)
}

#[derive(Deserialize)]
struct MessageQuery {
    filter: Option<String>,
    after: Option<String>,
    limit: Option<usize>,
}

async fn retained(
    State(routes): State<MessageRoutes>,
    Query(query): Query<MessageQuery>,
) -> Result<Json<RetainedPage>> {
    let count = query.limit.unwrap_or(LIST_DEFAULT).clamp(1, LIST_MAX);
    let filter = query.filter.filter(|filter| !filter.is_empty()).unwrap_or_else(|| "#".to_owned());
    routes.list_retained(RetainedQuery { filter, after: query.after, count }).await.map(Json)
}

async fn publish(
    State(routes): State<MessageRoutes>,
    Actor(by): Actor,
    user: Option<Extension<PasswordUser>>,
    Json(body): Json<PublishBody>,
) -> Result<Json<Value>> {
    let topic = plain(&body.topic, NAME_BYTES_MAX);
    let bytes = body.text.len();
    let outcome = routes.publish(vec![body], user).await?;
    info!(target: AUDIT, "{by} has published a message of {bytes} bytes to {topic}");
    Ok(Json(json!({ "api": 1, "subscribed": outcome == PublishOutcome::Accepted })))
}

#[derive(Deserialize)]
struct TopicQuery {
    topic: String,
}

async fn delete_retained(
    State(routes): State<MessageRoutes>,
    Query(TopicQuery { topic }): Query<TopicQuery>,
    Actor(by): Actor,
    user: Option<Extension<PasswordUser>>,
) -> Result<Json<Value>> {
    let shown = plain(&topic, NAME_BYTES_MAX);
    let query = RetainedQuery { filter: topic.clone(), after: None, count: 1 };
    if has_wildcard(&topic) || routes.list_retained(query).await?.retained.is_empty() {
        let error = format!("there is no retained message on the topic \"{shown}\"");
        return Err(reject(StatusCode::NOT_FOUND, "not_retained", error).into());
    }
    routes.publish(vec![deletion(topic)], user).await?;
    info!(target: AUDIT, "{by} has deleted the retained message of {shown}");
    Ok(Json(json!({ "api": 1 })))
}

#[derive(Deserialize)]
struct MatchingQuery {
    filter: String,
    after: Option<String>,
}

async fn count_matching(
    State(routes): State<MessageRoutes>,
    Query(MatchingQuery { filter, mut after }): Query<MatchingQuery>,
) -> Result<Json<RetainedCount>> {
    let mut count = 0;
    loop {
        let page =
            routes.list_retained(RetainedQuery { filter: filter.clone(), after, count: LIST_MAX }).await?;
        count += page.retained.len() as u64;
        after = page.next;
        if after.is_none() {
            return Ok(Json(RetainedCount { api: 1, count }));
        }
    }
}

async fn delete_matching(
    State(routes): State<MessageRoutes>,
    Query(MatchingQuery { filter, after }): Query<MatchingQuery>,
    Actor(by): Actor,
    user: Option<Extension<PasswordUser>>,
) -> Result<Json<RetainedDeleted>> {
    let shown = plain(&filter, NAME_BYTES_MAX);
    let page = routes.list_retained(RetainedQuery { filter, after, count: DELETE_MAX }).await?;
    let rights = match &user {
        Some(Extension(user)) => acl::rights(&routes.broker, user).await?,
        None => None,
    };

    let mut deletions = Vec::new();
    let mut denied = 0;
    for body in page.retained.into_iter().map(|message| deletion(message.topic)) {
        let is_forbidden = rights.as_ref().is_some_and(|rights| !rights.write(&body.topic).allowed);
        if is_forbidden && !routes.is_client_state(&body.topic).await {
            denied += 1;
        } else {
            deletions.push(body);
        }
    }

    let deleted = deletions.len() as u64;
    if deleted > 0 {
        routes.publish(deletions, user).await?;
        info!(
            target: AUDIT, "{} has deleted {} of {shown}",
            by,
            counted(deleted, "retained message", "retained messages")
        );
    }
    Ok(Json(RetainedDeleted { api: 1, deleted, denied, next: page.next }))
}

/// The message that deletes the retained message of a topic.
fn deletion(topic: String) -> PublishBody {
    PublishBody { topic, retain: true, ..PublishBody::default() }
}

#[derive(Deserialize)]
struct ResendQuery {
    bridge: Option<String>,
}

async fn resend_retained(
    State(routes): State<MessageRoutes>,
    Query(ResendQuery { bridge }): Query<ResendQuery>,
    Actor(by): Actor,
) -> Result<Json<RetainedResend>> {
    let request = |reply| Request::Message(MessageRequest::ResendRetained(bridge.clone(), reply));
    let bridges = routes.broker.call(request).await.map_err(no_response)?;
    if bridges.is_empty() {
        let named = bridge.map(|name| format!(" \"{}\"", plain(&name, NAME_BYTES_MAX))).unwrap_or_default();
        let error = format!(
            "there is no bridge{named} that resends retained messages: that takes an MQTT bridge with an `out` \
             rule without `remote_topic` and `retain = false`"
        );
        return Err(reject(StatusCode::NOT_FOUND, "unknown_bridge", error).into());
    }
    info!(target: AUDIT, "{by} has asked to resend the retained messages of {}", bridges.join(", "));
    Ok(Json(RetainedResend { api: 1, bridges }))
}

impl MessageRoutes {
    /// Reads pages until the count is reached, all topics are scanned, or [`PAGES_MAX`].
    async fn list_retained(&self, mut query: RetainedQuery) -> Result<RetainedPage> {
        debug_assert!(query.count > 0, "a list has room for at least one message");
        let mut all = RetainedPage { api: 1, ..RetainedPage::default() };
        for _ in 0..PAGES_MAX {
            let page = query.clone();
            let outcome =
                self.broker.call(|reply| Request::Message(MessageRequest::Retained(page, reply))).await;
            let part = outcome.map_err(no_response)?;
            let part = part.map_err(|error| reject(StatusCode::BAD_REQUEST, "filter", error))?;
            query.count -= part.retained.len().min(query.count);
            all.retained.extend(part.retained);
            all.next = part.next;
            if all.next.is_none() || query.count == 0 {
                break;
            }
            query.after.clone_from(&all.next);
        }
        Ok(all)
    }

    /// Publishes all messages, or none if the user may not publish one of them.
    async fn publish(
        &self,
        bodies: Vec<PublishBody>,
        user: Option<Extension<PasswordUser>>,
    ) -> Result<PublishOutcome> {
        let mut topics = Vec::new();
        for body in &bodies {
            if self.check(body).await? {
                topics.push(body.topic.as_str());
            }
        }
        if let Some(Extension(user)) = user {
            acl::check_topics(&self.broker, &user, &topics).await?;
        }
        let topic = match &bodies[..] {
            [body] => plain(&body.topic, NAME_BYTES_MAX),
            _ => "one of these topics".into(),
        };
        let outcome =
            self.broker.call(|reply| Request::Message(MessageRequest::Publish(bodies, reply))).await;
        match outcome.ok().flatten() {
            Some(outcome @ (PublishOutcome::Accepted | PublishOutcome::NoSubscribers)) => Ok(outcome),
            Some(PublishOutcome::QuotaExceeded) => {
                let error = "a subscriber's queue or the disk is full: check the queues";
                Err(reject(StatusCode::CONFLICT, "full", error).into())
            }
            Some(
                PublishOutcome::TopicInvalid | PublishOutcome::NotAuthorized | PublishOutcome::PackRejected,
            ) => {
                let error = format!("publishing to {topic} is not allowed");
                Err(reject(StatusCode::FORBIDDEN, "not_allowed", error).into())
            }
            Some(PublishOutcome::TooLarge) => {
                let error = "the message is larger than limits.payload_max allows";
                Err(reject(StatusCode::PAYLOAD_TOO_LARGE, "too_large", error).into())
            }
            None => Err(no_response(NoReply::Timeout).into()),
        }
    }

    /// Checks a message, and returns whether the ACL applies to it.
    async fn check(&self, body: &PublishBody) -> Result<bool> {
        let topic = plain(&body.topic, NAME_BYTES_MAX);
        if let Err(error) = check_name(&body.topic, &self.limits) {
            return Err(
                reject(StatusCode::BAD_REQUEST, "topic", format!("the topic \"{topic}\" {error}")).into()
            );
        }
        // Let an operator delete the retained connection state of a client that is gone for good: no ACL rule can
        // allow that, and nothing else removes the state.
        let deletes_state = body.retain && body.text.is_empty() && self.is_client_state(&body.topic).await;
        if !deletes_state && OWN_TOPICS.iter().any(|own| body.topic.starts_with(own)) {
            let error = format!("only the gateway itself publishes to {topic}");
            return Err(reject(StatusCode::FORBIDDEN, "not_allowed", error).into());
        }
        if body.topic.len() + body.text.len() > self.limits.packet_bytes_max as usize {
            let error = "the message is larger than limits.packet_max allows";
            return Err(reject(StatusCode::PAYLOAD_TOO_LARGE, "too_large", error).into());
        }
        Ok(!deletes_state)
    }

    /// Whether the topic holds the state of a client's connection, not that of a bridge of this gateway.
    async fn is_client_state(&self, topic: &str) -> bool {
        if state_of(topic).is_none() {
            return false;
        }
        let is_bridge = |status: &Status| status.links.iter().any(|link| state_topic(&link.name) == topic);
        self.broker.status().await.is_ok_and(|status| !is_bridge(&status))
    }
}
