//! A request that changes something is rejected if it has any input that its route does not use.
//!
//! Ignored input would count as absent, and an absent condition selects everything. So a route takes no query
//! parameter and no body unless [`INPUTS`] lists them. Requests that only read are not checked.
//! Bound: [`BODY_BYTES_MAX`].

use std::collections::BTreeMap;

use axum::body::{Body, to_bytes};
use axum::extract::{Query, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{Response, Result};
use serde::de::IgnoredAny;
use tidegate_model::rejections::text::plain;

use super::authorize::reject;

/// The largest JSON body, which is also the limit of the handlers.
const BODY_BYTES_MAX: usize = 2 << 20;
/// The length at which a name or a path is truncated in an error.
const NAME_BYTES_MAX: usize = 200;
/// The names under which people try to select messages.
const CONDITIONS: [&str; 6] = ["filter", "topic", "where", "since", "until", "count"];

type Names = &'static [&'static str];

/// The routes that change something and take input. A `*` stands for one segment of the path.
const INPUTS: [(&str, RouteInput); 18] = [
    ("POST /api/v1/login", RouteInput::fields(&["key", "user", "password"])),
    ("DELETE /api/v1/clients/*", RouteInput::parameters(&["seen"])),
    ("POST /api/v1/queues/*/move", RouteInput::fields(&["to", "seen"]).selects_with("/queues/matching/move")),
    (
        "POST /api/v1/queues/*/purge",
        RouteInput::fields(&["name", "seen", "snapshot"]).selects_with("/queues/matching/purge"),
    ),
    ("POST /api/v1/queues/*/import", RouteInput { has_lines: true, ..RouteInput::NONE }),
    ("POST /api/v1/bridges/*/grant", RouteInput::parameters(&["bytes"])),
    ("DELETE /api/v1/retained", RouteInput::parameters(&["topic"])),
    ("DELETE /api/v1/retained/matching", RouteInput::parameters(&["filter", "after"])),
    ("POST /api/v1/retained/resend", RouteInput::parameters(&["bridge"])),
    ("POST /api/v1/publish", RouteInput::fields(&["topic", "text", "retain"])),
    ("PUT /api/v1/users/*", RouteInput::fields(&["password"])),
    (
        "POST /queues/matching/purge",
        RouteInput::parameters(&[
            "queue", "filter", "where", "since", "until", "from", "end", "count", "snapshot",
        ]),
    ),
    (
        "POST /queues/matching/move",
        RouteInput::parameters(&["queue", "to", "filter", "where", "since", "until", "from", "end", "count"]),
    ),
    ("POST /queues/delete", RouteInput::parameters(&["queue"]).selects_with("/queues/matching/purge")),
    ("POST /queues/retry", RouteInput::parameters(&["queue"])),
    ("POST /transactions/commit", RouteInput::parameters(&["xid"])),
    ("POST /transactions/rollback", RouteInput::parameters(&["xid"])),
    ("POST /store/backup", RouteInput::parameters(&["to", "folder"])),
];

/// The input that a route uses.
#[derive(Clone, Copy, Debug)]
struct RouteInput {
    /// The parameters of the query.
    parameters: Names,
    /// The fields of a JSON body.
    fields: Names,
    /// Whether the body is JSON lines, which the handler checks.
    has_lines: bool,
    /// The route that does the same to only some messages.
    selective_route: Option<&'static str>,
}

/// What is wrong with the input of a request.
#[derive(Debug, thiserror::Error)]
enum InputError {
    #[error("does not take the parameter \"{}\"", plain(.0, NAME_BYTES_MAX))]
    Parameter(String),
    #[error("does not take the field \"{}\"", plain(.0, NAME_BYTES_MAX))]
    Field(String),
    #[error("does not take this body, which is no JSON object")]
    Body,
}

/// Rejects a changing request with input that its route would ignore.
pub(crate) async fn reject_unused(request: Request, next: Next) -> Result<Response> {
    if request.method().is_safe() {
        return Ok(next.run(request).await);
    }
    let (mut head, body) = request.into_parts();
    let input = RouteInput::of(head.method.as_str(), head.uri.path());

    let Query(parameters) = Query::<Vec<(String, String)>>::try_from_uri(&head.uri)?;
    if let Some((name, _)) = parameters.into_iter().find(|(name, _)| !input.parameters.contains(&&**name)) {
        return Err(input.rejection(&head, &InputError::Parameter(name)).into());
    }
    if input.has_lines {
        return Ok(next.run(Request::from_parts(head, body)).await);
    }

    let body = to_bytes(body, BODY_BYTES_MAX).await.map_err(|error| {
        reject(StatusCode::PAYLOAD_TOO_LARGE, "too_large", format!("the body cannot be read: {error}"))
    })?;
    // Treat an empty or `null` body as `{}`: some client libraries encode a missing body as `null`.
    let body = if matches!(body.trim_ascii(), b"" | b"null") { "{}".into() } else { body };
    input.check_fields(&body).map_err(|error| input.rejection(&head, &error))?;

    // Set the content type to JSON: `curl -d` declares a form, and a handler would skip such a body.
    head.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(next.run(Request::from_parts(head, Body::from(body))).await)
}

impl RouteInput {
    const NONE: Self = Self { parameters: &[], fields: &[], has_lines: false, selective_route: None };

    const fn parameters(parameters: Names) -> Self {
        Self { parameters, ..Self::NONE }
    }

    const fn fields(fields: Names) -> Self {
        Self { fields, ..Self::NONE }
    }

    const fn selects_with(self, route: &'static str) -> Self {
        Self { selective_route: Some(route), ..self }
    }

    fn of(method: &str, path: &str) -> Self {
        let request = format!("{method} {path}");
        let is_requested = |route: &str| {
            let mut segments = route.split('/').zip(request.split('/'));
            route.split('/').count() == request.split('/').count()
                && segments.all(|(known, given)| known == "*" || known == given)
        };
        INPUTS.iter().find(|(route, _)| is_requested(route)).map_or(Self::NONE, |(_, input)| *input)
    }

    fn check_fields(&self, body: &[u8]) -> Result<(), InputError> {
        let fields: BTreeMap<String, IgnoredAny> =
            serde_json::from_slice(body).map_err(|_| InputError::Body)?;
        match fields.into_keys().find(|name| !self.fields.contains(&&**name)) {
            Some(name) => Err(InputError::Field(name)),
            None => Ok(()),
        }
    }

    fn rejection(&self, head: &Parts, error: &InputError) -> Response {
        let path = plain(head.uri.path(), NAME_BYTES_MAX);
        let text = format!("{} {path} {error}, so nothing was changed: {}", head.method, self.remedy(error));
        reject(StatusCode::BAD_REQUEST, "unknown_input", text)
    }

    /// What to write instead.
    fn remedy(&self, error: &InputError) -> String {
        let name = match error {
            InputError::Parameter(name) | InputError::Field(name) => name.as_str(),
            InputError::Body => "",
        };
        if self.parameters.contains(&name) {
            return format!("send {name} in the query");
        }
        if self.fields.contains(&name) {
            return format!("send {name} as a field of the JSON body");
        }
        if let Some(route) = self.selective_route.filter(|_| CONDITIONS.contains(&name)) {
            return format!(
                "to select messages, use POST {route} on the socket, with filter, where, since, until or count"
            );
        }
        if name == "topic" && self.parameters.contains(&"filter") {
            return "select topics with the parameter filter".to_owned();
        }

        match (self.parameters, self.fields) {
            ([], []) if self.has_lines => "it takes only JSON lines in the body".to_owned(),
            ([], []) => "it takes no input".to_owned(),
            ([], fields) => format!("it takes only a JSON object with {}", fields.join(", ")),
            (parameters, _) => format!("it takes only a query with {}", parameters.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_that_is_not_listed_takes_no_input() {
        for (method, path) in [
            ("POST", "/api/v1/later"),
            ("PUT", "/queues/matching/purge"),
            ("POST", "/queues/matching/purge/x"),
        ] {
            let input = RouteInput::of(method, path);
            assert!(input.parameters.is_empty() && !input.has_lines, "{method} {path}");
            assert!(input.check_fields(b"{}").is_ok() && input.check_fields(b"{\"queue\":1}").is_err());
        }
    }

    #[test]
    fn only_an_object_is_a_body() {
        let input = RouteInput::of("PUT", "/api/v1/users/pump");
        for body in ["password=new", "[\"new\"]", "\"new\"", "0", "{} {\"password\":\"new\"}"] {
            assert!(matches!(input.check_fields(body.as_bytes()), Err(InputError::Body)), "{body}");
        }
    }
}
