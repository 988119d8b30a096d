//! The ACL applied to operators: a user who has logged in with a password needs the right to publish wherever
//! it puts messages. A key of `tidegate open` and the Unix socket are exempt.

use axum::http::StatusCode;
use axum::response::Result;
use tidegate_access::Rights;
use tidegate_access::explain::in_short;
use tidegate_model::rejections::text::plain;
use tidegate_model::status::{QueueKind, QueueName};

use crate::http::authorize::{PasswordUser, reject};
use crate::request::Requester;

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
    queue: &QueueName,
    topics: &[&str],
) -> Result<()> {
    match QueueName::split(queue) {
        (QueueKind::Bridge, _) => check_topics(broker, user, topics).await,
        (_, label) => check_topics(broker, user, &[&QueueName::named(label)]).await,
    }
}
