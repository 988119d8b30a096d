//! The ACL applied to operators: a user who has logged in with a password needs the right to publish wherever
//! it puts messages. A key of `tidegate open` and the Unix socket are exempt.

use axum::http::StatusCode;
use axum::response::Result;
use tidegate_access::Rights;
use tidegate_access::explain::in_short;
use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::rejections::text::plain;
use tidegate_model::status::without_queue_prefix;
use tidegate_model::topic::QUEUE_PREFIX;

use super::queues::call;
use crate::http::authorize::{PasswordUser, reject};
use crate::request::queues::{QueueLine, QueueRequest, QueueResponse};
use crate::request::{NoReply, RequestError, Requester};

/// The length at which a name is truncated in an error.
const NAME_BYTES_MAX: usize = 200;

/// What the ACL allows the user. `None`: there is no ACL.
pub(super) async fn rights(broker: &Requester, user: &PasswordUser) -> Result<Option<Rights>> {
    let rules = broker.operators().await?.rules;
    Ok(rules.map(|rules| Rights::new(&rules, Some(&*user.0), "", None)))
}

/// Checks that the user may publish to all `topics`. The error is the HTTP response.
pub(super) async fn check_topics(broker: &Requester, user: &PasswordUser, topics: &[&str]) -> Result<()> {
    let Some(rights) = rights(broker, user).await? else { return Ok(()) };
    let Some(topic) = topics.iter().find(|topic| !rights.write(topic).allowed) else { return Ok(()) };
    let why = in_short(&rights, &rights.write(topic));
    let user = plain(&user.0, NAME_BYTES_MAX);
    let topic = plain(topic, NAME_BYTES_MAX);
    Err(reject(
        StatusCode::FORBIDDEN,
        "not_allowed",
        format!("the user {user} may not publish to {topic}{why}"),
    )
    .into())
}

/// Checks that the user may put messages with these topics into a queue. A named queue needs the right to
/// `$queue/NAME`. A bridge publishes each message under its own topic, so its queue needs all of `topics`.
pub(super) async fn check_queue(
    broker: &Requester,
    user: &PasswordUser,
    queue: &str,
    topics: &[&str],
) -> Result<()> {
    if !queue.starts_with(BRIDGE_PREFIX) {
        let QueueResponse::Queues(queues) = call(broker, QueueRequest::Queues, "").await? else {
            return Err(RequestError::from(NoReply::Timeout).into());
        };
        let exists = queues.iter().any(|one| one.name == queue);
        let label = without_queue_prefix(queue).filter(|_| !exists).unwrap_or(queue);
        check_topics(broker, user, &[format!("{QUEUE_PREFIX}{label}").as_str()]).await?;
        if !may_be_a_bridge(&queues, queue) {
            return Ok(());
        }
    }
    check_topics(broker, user, topics).await
}

/// Whether `name` may refer to a bridge's queue, which the broker also finds without the prefix `$bridge/`.
fn may_be_a_bridge(queues: &[QueueLine], name: &str) -> bool {
    fn bridge(name: &str) -> Option<&str> {
        name.split([':', '/']).next()
    }
    let mut bridges = queues.iter().filter_map(|queue| queue.of_bridge());
    bridges.any(|one| bridge(one) == bridge(name))
}
