//! What operators do with single messages, below `/api/v1/`: `POST publish`,
//! `GET retained?filter=&after=&limit=` and `DELETE retained?topic=`.
//!
//! Whoever has logged in with a password publishes with the rights of this user. A retained message is
//! deleted as clients do it: with an empty one, which those who subscribe hear of. Bounds: `LIST_DEFAULT`,
//! `LIST_MAX`, `LOOKS_MAX`.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tidegate_access::Rights;
use tidegate_access::explain::in_short;
use tidegate_model::api::PublishOutcome;
use tidegate_model::limits::Limits;
use tidegate_model::refusals::text::plain;
use tidegate_model::topic::{check_name, has_wildcard};
use tokio::sync::oneshot;
use tracing::info;

use super::watch::{WatchRequest, Watches, unavailable};
use crate::http::authorize::{By, User, name, refuse};
use crate::http::operator_logins::OperatorLogins;

/// Retained messages of an answer, if the request does not say.
const LIST_DEFAULT: usize = 100;
/// The most of them.
const LIST_MAX: usize = 1000;
/// Questions to the broker for one answer. Each looks at a bounded number of topics, whether they match or
/// not.
const LOOKS_MAX: usize = 100;
/// Topics that the broker keeps for itself.
const OWN_TOPICS: [&str; 2] = ["$SYS/", "$fleet/"];
/// Bytes of a topic in the log.
const NAME_BYTES_MAX: usize = 200;

/// A retained message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Kept {
    /// Its topic.
    pub topic: String,
    /// When it was published, in milliseconds since 1970.
    pub at: u64,
    /// When it will be forgotten; `None`: when somebody deletes it.
    pub expires: Option<u64>,
    /// Its quality of service.
    pub qos: u8,
    /// Bytes of its payload.
    pub bytes: u64,
    /// The payload's beginning, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The payload's beginning, if it is no text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hex: Option<String>,
}

/// Some retained messages, in the order of their topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeptPart {
    /// Version of the interface.
    pub api: u32,
    /// The messages.
    pub retained: Vec<Kept>,
    /// For the next question: `?after=`. `None`: that was all.
    pub next: Option<String>,
}

/// Which retained messages are to be seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetainedQuery {
    /// Those of these topics.
    pub filter: String,
    /// Behind this topic.
    pub after: Option<String>,
    /// How many at most.
    pub count: usize,
}

/// A message that is to be published.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PublishBody {
    /// Its topic.
    pub topic: String,
    /// What it says.
    pub text: String,
    /// The broker keeps it for those who subscribe later.
    pub retain: bool,
}

/// Where the answer to a look at retained messages goes; the error is a sentence.
pub type KeptReply = oneshot::Sender<Result<KeptPart, String>>;
/// Where it goes what became of a message; `None`: the broker does not say.
pub type PublishReply = oneshot::Sender<Option<PublishOutcome>>;

/// What the routes need.
#[derive(Clone, Debug)]
pub(crate) struct MessageRoutes {
    pub broker: Watches,
    pub operator_logins: OperatorLogins,
    pub limits: Arc<Limits>,
}

/// For operators.
pub(crate) fn router(desk: MessageRoutes) -> Router {
    Router::new()
        .route("/api/v1/publish", post(publish))
        .route("/api/v1/retained", get(retained).delete(forget))
        .with_state(desk)
}

#[derive(Deserialize)]
struct MessageQuery {
    filter: Option<String>,
    after: Option<String>,
    limit: Option<usize>,
}

async fn retained(State(desk): State<MessageRoutes>, Query(wanted): Query<MessageQuery>) -> Response {
    let count = wanted.limit.unwrap_or(LIST_DEFAULT).clamp(1, LIST_MAX);
    let filter = wanted.filter.filter(|filter| !filter.is_empty()).unwrap_or_else(|| "#".to_owned());
    match desk.kept(RetainedQuery { filter, after: wanted.after, count }).await {
        Ok(found) => Json(found).into_response(),
        Err(response) => response,
    }
}

async fn publish(
    State(desk): State<MessageRoutes>,
    by: Option<Extension<By>>,
    user: Option<Extension<User>>,
    Json(draft): Json<PublishBody>,
) -> Response {
    let (topic, bytes) = (plain(&draft.topic, NAME_BYTES_MAX), draft.text.len());
    match desk.carry_out(draft, user).await {
        Ok(outcome) => {
            info!("{} has published a message of {bytes} bytes to {topic}", name(by));
            Json(json!({ "api": 1, "subscribed": outcome == PublishOutcome::Accepted })).into_response()
        }
        Err(response) => response,
    }
}

#[derive(Deserialize)]
struct Named {
    topic: String,
}

async fn forget(
    State(desk): State<MessageRoutes>,
    Query(Named { topic }): Query<Named>,
    by: Option<Extension<By>>,
    user: Option<Extension<User>>,
) -> Response {
    let shown = plain(&topic, NAME_BYTES_MAX);
    let is_there = match has_wildcard(&topic) {
        true => Ok(false),
        false => {
            let glance = RetainedQuery { filter: topic.clone(), after: None, count: 1 };
            desk.kept(glance).await.map(|found| !found.retained.is_empty())
        }
    };
    match is_there {
        Ok(true) => {}
        Ok(false) => {
            let error = format!("nothing is retained for the topic \"{shown}\"");
            return refuse(StatusCode::NOT_FOUND, "not_retained", &error);
        }
        Err(response) => return response,
    }
    match desk.carry_out(PublishBody { topic, retain: true, ..PublishBody::default() }, user).await {
        Ok(_) => {
            info!("{} has deleted the retained message of {shown}", name(by));
            Json(json!({ "api": 1 })).into_response()
        }
        Err(response) => response,
    }
}

impl MessageRoutes {
    /// Looks until there is enough, everything was seen, or too much.
    async fn kept(&self, mut glance: RetainedQuery) -> Result<KeptPart, Response> {
        let mut all = KeptPart { api: 1, ..KeptPart::default() };
        for _ in 0..LOOKS_MAX {
            let question = glance.clone();
            let answer = self.broker.ask(|reply| WatchRequest::Retained(question, reply)).await;
            let part = answer.ok_or_else(unavailable)?;
            let part = part.map_err(|error| refuse(StatusCode::BAD_REQUEST, "filter", &error))?;
            glance.count -= part.retained.len().min(glance.count);
            all.retained.extend(part.retained);
            all.next = part.next;
            if all.next.is_none() || glance.count == 0 {
                break;
            }
            glance.after.clone_from(&all.next);
        }
        Ok(all)
    }

    /// Publishes, if the user may; the error is the answer.
    async fn carry_out(
        &self,
        draft: PublishBody,
        user: Option<Extension<User>>,
    ) -> Result<PublishOutcome, Response> {
        let topic = plain(&draft.topic, NAME_BYTES_MAX);
        if let Err(error) = check_name(&draft.topic, &self.limits) {
            return Err(refuse(StatusCode::BAD_REQUEST, "topic", &format!("the topic \"{topic}\" {error}")));
        }
        if OWN_TOPICS.iter().any(|own| draft.topic.starts_with(own)) {
            let error = format!("only the gateway itself publishes to {topic}");
            return Err(refuse(StatusCode::FORBIDDEN, "not_allowed", &error));
        }
        if draft.topic.len() + draft.text.len() > self.limits.packet_bytes_max as usize {
            let error = "the message is larger than limits.packet_max allows";
            return Err(refuse(StatusCode::PAYLOAD_TOO_LARGE, "too_large", error));
        }
        if let Some(Extension(User(user))) = user {
            self.check(&user, &draft.topic).await?;
        }
        match self.broker.ask(|reply| WatchRequest::Publish(draft, reply)).await.flatten() {
            Some(outcome @ (PublishOutcome::Accepted | PublishOutcome::NoSubscribers)) => Ok(outcome),
            Some(PublishOutcome::QuotaExceeded) => {
                let error = "a queue that wants the message is full, or the disk is: see what waits";
                Err(refuse(StatusCode::CONFLICT, "full", error))
            }
            Some(PublishOutcome::TopicInvalid | PublishOutcome::NotAuthorized) => {
                let error = format!("nobody may publish to {topic}");
                Err(refuse(StatusCode::FORBIDDEN, "not_allowed", &error))
            }
            None => Err(unavailable()),
        }
    }

    /// The rules let the user publish there.
    async fn check(&self, user: &str, topic: &str) -> Result<(), Response> {
        let Some(rules) = self.operator_logins.operators().await.rules else { return Ok(()) };
        let rights = Rights::new(&rules, Some(user), "", None);
        let decision = rights.write(topic);
        if decision.allowed {
            return Ok(());
        }
        let (user, topic) = (plain(user, NAME_BYTES_MAX), plain(topic, NAME_BYTES_MAX));
        let error = format!("{user} may not publish to {topic}{}", in_short(&rights, &decision));
        Err(refuse(StatusCode::FORBIDDEN, "not_allowed", &error))
    }
}
