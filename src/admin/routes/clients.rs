//! Clients: `GET /api/v1/refused`, `GET /api/v1/clients`, `GET /api/v1/clients/NAME`,
//! `POST /api/v1/clients/NAME/disconnect` and `DELETE /api/v1/clients/NAME?seen=N`, which ends the session of
//! an offline client.
//!
//! Every response has `api`, which is 1, and `now` in milliseconds since 1970. Bound: `CLIENTS_LISTED_MAX`.

use axum::extract::{Path, Query, State};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use serde::Deserialize;
use tidegate_access::roles::Role;
use tidegate_model::rejections::text::plain;
use tidegate_model::text::messages;
use tracing::info;

use crate::http::actor::{AUDIT, Actor};
use crate::request::clients::{
    ClientEnvelope, ClientListQuery, ClientRequest, ClientResponse, VisibleUserNames,
};
use crate::request::{Request, RequestError, Requester};

/// The length at which a name is truncated in the log.
const NAME_BYTES_MAX: usize = 64;

#[derive(Deserialize)]
struct ClientQuery {
    seen: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NamesQuery {
    known_users_only: bool,
}

impl NamesQuery {
    /// Which user names the caller may see. A request on the Unix socket has no `role`, and is an operator's.
    fn user_names(&self, role: Option<Extension<Role>>) -> VisibleUserNames {
        let is_viewer = matches!(role, Some(Extension(Role::Viewer)));
        if self.known_users_only || is_viewer { VisibleUserNames::Known } else { VisibleUserNames::All }
    }
}

pub(crate) fn router(broker: Requester) -> Router {
    Router::new()
        .route("/api/v1/refused", get(rejections))
        .route("/api/v1/clients", get(clients))
        .route("/api/v1/clients/{name}", get(client).delete(end))
        .route("/api/v1/clients/{name}/disconnect", post(disconnect))
        .with_state(broker)
}

type Source = State<Requester>;
type ClientResult = Result<Json<ClientEnvelope>, RequestError>;

async fn rejections(
    State(broker): Source,
    names: Query<NamesQuery>,
    role: Option<Extension<Role>>,
) -> ClientResult {
    call(&broker, ClientRequest::Rejections(names.user_names(role))).await
}

async fn clients(
    State(broker): Source,
    Query(list): Query<ClientListQuery>,
    names: Query<NamesQuery>,
    role: Option<Extension<Role>>,
) -> ClientResult {
    call(&broker, ClientRequest::Clients(list, names.user_names(role))).await
}

async fn client(
    State(broker): Source,
    Path(name): Path<String>,
    names: Query<NamesQuery>,
    role: Option<Extension<Role>>,
) -> ClientResult {
    call(&broker, ClientRequest::Client(name, names.user_names(role))).await
}

async fn disconnect(State(broker): Source, Path(name): Path<String>, Actor(by): Actor) -> ClientResult {
    change(&broker, ClientRequest::Disconnect(name), by).await
}

async fn end(
    State(broker): Source,
    Path(name): Path<String>,
    Query(ClientQuery { seen }): Query<ClientQuery>,
    Actor(by): Actor,
) -> ClientResult {
    change(&broker, ClientRequest::End(name, seen), by).await
}

/// Sends a request that changes something, and logs who did it.
async fn change(broker: &Requester, request: ClientRequest, by: String) -> ClientResult {
    let envelope = call(broker, request.clone()).await?;
    let shown = |name: &str| plain(name, NAME_BYTES_MAX);
    match (&request, &envelope.answer) {
        (ClientRequest::Disconnect(name), _) => info!(target: AUDIT, "{by} has disconnected {}", shown(name)),
        (ClientRequest::End(name, _), ClientResponse::Ended(count)) => {
            info!(target: AUDIT, "{by} has deleted the session of {} and {}", shown(name), messages(*count));
        }
        _ => {}
    }
    Ok(envelope)
}

async fn call(broker: &Requester, request: ClientRequest) -> ClientResult {
    broker.call(|reply| Request::Client(request, reply)).await?.map(Json)
}
