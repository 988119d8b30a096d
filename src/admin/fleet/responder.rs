//! Responds to remote requests that arrive through a bridge.
//!
//! They are forwarded to this process's admin interface. Only read-only paths are allowed, and payloads are
//! removed from the response. Bound: `RESPONSE_BYTES_MAX`.

use std::path::Path;

use serde_json::{Value, json};
use tidegate_model::bridge::FLEET_RESPONSE_PREFIX;
use tidegate_model::{Message, MessageHead, Properties};

use super::fit::{ResponseKind, fit};
use super::request::{BODY_BYTES_MAX, FleetRequest, write_response};
use crate::client::{self, ClientError};
use crate::request::clients::KNOWN_USERS_ONLY;

/// The level that every response topic has at the central broker.
const RESPONSE_LEVEL: &str = "/answers/";

/// The response, as a message for the bridge that brought the request. `None`: the request is malformed or
/// has no response topic. Blocks until the admin interface on `socket` has responded.
pub fn respond(incoming: &Message, socket: &Path) -> Option<Message> {
    let (topic, request) = read(incoming)?;
    Some(message(&topic, &response_to(socket, &request), incoming))
}

/// The local topic for the response, and the request. The bridge's rule maps that topic below the fleet's
/// topic only, so a requester cannot make this gateway publish elsewhere.
fn read(incoming: &Message) -> Option<(String, FleetRequest)> {
    let request = FleetRequest::read(incoming.payload())?;
    let named = incoming.properties().and_then(|properties| properties.response_topic.as_deref());
    let (_, rest) = named.or(request.response_topic.as_deref())?.rsplit_once(RESPONSE_LEVEL)?;
    let is_name = !rest.is_empty() && !rest.contains(['+', '#', '\0']);
    let topic = is_name.then(|| format!("{FLEET_RESPONSE_PREFIX}{rest}"))?;
    Some((topic, request))
}

fn message(topic: &str, text: &str, incoming: &Message) -> Message {
    let correlation_data = incoming.properties().and_then(|properties| properties.correlation_data.clone());
    let properties = Properties { correlation_data, ..Properties::default() };
    let head = MessageHead {
        published: incoming.published(),
        properties: Some(Box::new(properties)),
        ..MessageHead::default()
    };
    Message::new(topic, text.as_bytes(), head)
}

fn response_to(socket: &Path, request: &FleetRequest) -> String {
    if !request.is_read_only() {
        let error = "remote access is read-only and excludes payloads";
        return write_response(403, &json!({ "error": error }).to_string());
    }
    let (code, body) = match client::get(socket, &as_viewer(&request.path)) {
        Ok(body) if request.route() == "/queues/peek" => (200, without_payloads(&body)),
        Ok(body) => (200, body),
        Err(ClientError::ErrorStatus { code, body }) => (code, body),
        Err(error) => (503, json!({ "error": error.to_string() }).to_string()),
    };
    write_response(code, &fit(ResponseKind::of(request.route()), body, BODY_BYTES_MAX))
}

/// Adds the parameter that hides unknown user names to `path`. The Unix socket would otherwise respond as to
/// an operator.
fn as_viewer(path: &str) -> String {
    if !path.starts_with("/api/v1/clients") && !path.starts_with("/api/v1/refused") {
        return path.to_owned();
    }
    let without_fragment = path.split_once('#').map_or(path, |(before, _)| before);
    let separator = if without_fragment.contains('?') { '&' } else { '?' };
    format!("{without_fragment}{separator}{KNOWN_USERS_ONLY}")
}

/// Removes the payloads; topics, sizes and properties stay.
fn without_payloads(body: &str) -> String {
    let Ok(mut found) = serde_json::from_str::<Value>(body) else { return String::new() };
    let messages = found["messages"][0].as_array_mut().into_iter().flatten();
    for message in messages.filter_map(Value::as_object_mut) {
        message.remove("payload");
        message.insert("text".to_owned(), Value::Null);
    }
    found.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn incoming(payload: &str, response_topic: Option<&str>) -> Message {
        let properties =
            Properties { response_topic: response_topic.map(Into::into), ..Properties::default() };
        let head = MessageHead { properties: Some(Box::new(properties)), ..MessageHead::default() };
        Message::new("$fleet/ask", payload.as_bytes(), head)
    }

    #[test]
    fn an_answer_goes_below_the_answers_of_the_fleet_and_nowhere_else() {
        let topic =
            |payload: &str, named: Option<&str>| read(&incoming(payload, named)).map(|(topic, _)| topic);
        let request = "GET /status\nAnswer-To: site/fleet/answers/old\n\n";
        assert_eq!(topic(request, None).as_deref(), Some("$fleet/answers/old"));
        assert_eq!(topic(request, Some("site/fleet/answers/new")).as_deref(), Some("$fleet/answers/new"));
        for other in ["site/fleet/gw/ask", "valves/open", "site/fleet/answers/", "site/fleet/answers/#"] {
            assert_eq!(topic(request, Some(other)), None, "{other}");
        }
        assert_eq!(topic("GET /status\n\n", None), None);
    }

    #[test]
    fn messages_are_seen_without_what_they_say() {
        let body = r#"{"messages":[[{"topic":"a","payload_bytes":3,"text":"abc","payload":"YWJj"}],7]}"#;
        let seen = without_payloads(body);
        assert!(
            seen.contains("\"payload_bytes\":3") && seen.contains("\"topic\":\"a\"") && seen.contains(",7]"),
            "{seen}"
        );
        assert!(!seen.contains("abc") && !seen.contains("YWJj"), "{seen}");
    }

    #[test]
    fn a_remote_request_about_clients_never_gets_unknown_user_names() {
        assert_eq!(as_viewer("/api/v1/refused#"), "/api/v1/refused?known_users_only=true");
        assert_eq!(as_viewer("/api/v1/clients?find=a"), "/api/v1/clients?find=a&known_users_only=true");
        assert_eq!(as_viewer("/api/v1/log"), "/api/v1/log");
    }
}
