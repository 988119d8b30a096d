//! `GET /api/v1/acl/explain?user=&client=&action=&topic=`: what a client may do, and why, as
//! `tidegate acl explain` says it.
//!
//! Without `action` it is about publishing to the topic and reading it, or about subscribing if the topic is
//! a filter. If the client has a session of that user, the listener and the token of that session count too.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Result;
use axum::routing::get;
use axum::{Extension, Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use tidegate_access::explain::{AclQuery, LoginObstacle, explain, unusable_rules};
use tidegate_access::roles::Role;
use tidegate_access::{AclAction, Rights, RuleSet};
use tidegate_model::BrokerConfig;

use super::no_response;
use super::users::is_acl_changed;
use crate::http::authorize::{PasswordUser, reject};
use crate::request::{Request, Requester};

/// The state of the route: the broker, which has the ACL, and the limits on topics.
#[derive(Clone, Debug)]
pub(crate) struct ExplainRoutes {
    pub broker: Requester,
    pub limits: Arc<BrokerConfig>,
}

/// The routes that viewers may call.
pub(crate) fn router(routes: ExplainRoutes) -> Router {
    Router::new().route("/api/v1/acl/explain", get(explain_access)).with_state(routes)
}

#[derive(Deserialize)]
struct ExplainQuery {
    user: Option<String>,
    client: Option<String>,
    action: Option<String>,
    topic: String,
}

async fn explain_access(
    State(routes): State<ExplainRoutes>,
    Query(query): Query<ExplainQuery>,
    role: Option<Extension<Role>>,
    caller: Option<Extension<PasswordUser>>,
) -> Result<Json<Value>> {
    let is_filter = query.topic.contains(['+', '#']) || query.topic.starts_with("$share/");
    let actions: &[(&str, AclAction)] = match query.action.as_deref() {
        None if is_filter => &[("subscribe", AclAction::Subscribe)],
        None => &[("write", AclAction::Write), ("read", AclAction::Read)],
        Some("subscribe") => &[("subscribe", AclAction::Subscribe)],
        Some("write") => &[("write", AclAction::Write)],
        Some("read") => &[("read", AclAction::Read)],
        Some(_) => {
            let error = "expected the action read, write or subscribe";
            return Err(reject(StatusCode::BAD_REQUEST, "action", error).into());
        }
    };
    let user = query.user.as_deref().filter(|user| !user.is_empty());
    let client = query.client.as_deref().unwrap_or_default();
    let operators = routes.broker.operators().await?;
    let session =
        routes.broker.call(|reply| Request::Identity(client.to_owned(), reply)).await.map_err(no_response)?;
    let session = session.filter(|identity| identity.user.as_deref() == user);

    let token = session.as_ref().and_then(|identity| identity.rules.as_ref());
    let listener = session.as_ref().and_then(|identity| identity.listener.as_deref());
    let has_rules = operators.rules.is_some() || token.is_some();
    let file = operators.rules.clone().unwrap_or_else(|| Arc::new(RuleSet::empty("", !has_rules)));
    let rights = Rights::at_listener(&file, user, client, token, listener);

    let mut decisions: Vec<Value> = Vec::new();
    for (word, action) in actions {
        let acl_query = AclQuery { user, client, action: *action, topic: &query.topic };
        let found = explain(&rights, &acl_query, &routes.limits)
            .map_err(|error| reject(StatusCode::BAD_REQUEST, "topic", format!("invalid topic: {error}")))?;
        decisions.push(
            json!({ "action": word, "allowed": found.allowed, "rule": found.place, "text": found.text }),
        );
    }
    let mut warnings = unusable_rules(&file, user, client, listener);
    if is_acl_changed(&operators).await {
        warnings.push("This holds for the ACL in force. The ACL file differs from it.".to_owned());
    }

    // Check the password file only for a password login, and hide from a viewer which other users exist.
    let is_own = caller.is_some_and(|Extension(PasswordUser(caller))| user == Some(&*caller));
    let needs_password = match &session {
        Some(identity) => identity.method.has_password(),
        None => is_own || !matches!(role, Some(Extension(Role::Viewer))),
    };
    if user.is_some() && session.is_none() && !needs_password {
        warnings.push("Whether this user exists is checked only for operators.".to_owned());
    }
    let obstacle = match user {
        Some(user) if needs_password => LoginObstacle::find(&operators, user),
        _ => None,
    };
    Ok(Json(json!({
        "api": 1,
        "answers": decisions,
        "notes": warnings,
        "has_rules": has_rules,
        "unknown_user": obstacle == Some(LoginObstacle::UnknownUser),
        "login_warning": obstacle.map(LoginObstacle::text),
    })))
}
