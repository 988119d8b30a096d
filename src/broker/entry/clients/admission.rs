//! Whether a client may connect, and what it is granted. Nothing here changes a session.

use tidegate_access::Identity;
use tidegate_model::api::{LoginRejection, Will};
use tidegate_model::bridge::{is_own_state, is_state};
use tidegate_model::{BrokerConfig, ConnectRequest, Random, SessionExpiry};

use crate::core::CoreView;
use crate::features::wills::{Wills, will_bytes};
use crate::state::session::access::identity_bytes;
use crate::state::session::table::Sessions;

/// Assigns identifiers to clients that bring none.
#[derive(Debug)]
pub(crate) struct ClientIdGenerator {
    random: Random,
}

impl ClientIdGenerator {
    pub(crate) fn new(seed: u64) -> Self {
        Self { random: Random(seed) }
    }

    /// An identifier that no session has.
    pub(super) fn assign(&mut self, sessions: &Sessions) -> Box<str> {
        loop {
            let id = format!("auto-{:016x}", self.random.number());
            if sessions.of_client(&id).is_none() {
                return id.into();
            }
        }
    }
}

/// The session expiry that a client gets: what it asks for, within the limit.
pub(crate) fn granted_expiry(asked: SessionExpiry, limits: &BrokerConfig) -> SessionExpiry {
    match (asked, limits.session_expiry_max_secs) {
        (SessionExpiry::After(0) | SessionExpiry::WithConnection, _) | (_, Some(0)) => {
            SessionExpiry::WithConnection
        }
        (SessionExpiry::Never, Some(max)) => SessionExpiry::After(max),
        (SessionExpiry::After(seconds), Some(max)) => SessionExpiry::After(seconds.min(max)),
        (granted, None) => granted,
    }
}

/// Checks the request against the limits, then the login against the ACL, then the memory for both.
pub(super) fn check(
    view: CoreView<'_>,
    wills: &Wills,
    request: &ConnectRequest,
    identity: &Identity,
    client_id: &str,
) -> Result<(), LoginRejection> {
    check_request(view, request, client_id)?;
    view.access.check_login(request, identity, client_id, view.sessions)?;
    check_memory(view, wills, request, identity, client_id)
}

fn check_request(
    view: CoreView<'_>,
    request: &ConnectRequest,
    client_id: &str,
) -> Result<(), LoginRejection> {
    if request.kind.has_client_limits() {
        check_names(view, request, client_id)?;
    }

    let CoreView { sessions, limits, .. } = view;
    let lacks_disk = view.disk.store_is_full() && sessions.would_store_another(request);
    if lacks_disk || !sessions.has_room_for(request, limits) {
        return Err(LoginRejection::QuotaExceeded);
    }
    Ok(())
}

/// Checks a client's ID and will. Those of the gateway's own sessions follow from the configuration.
fn check_names(view: CoreView<'_>, request: &ConnectRequest, client_id: &str) -> Result<(), LoginRejection> {
    if client_id.len() > usize::from(view.limits.client_id_bytes_max) {
        return Err(LoginRejection::ClientIdInvalid);
    }
    if let Some(will) = &request.will
        && !will_is_valid(view, will, client_id)
    {
        return Err(LoginRejection::WillInvalid);
    }
    if request.will.as_ref().is_some_and(|will| view.limits.rejects_payload(&will.payload)) {
        return Err(LoginRejection::WillTooLarge);
    }
    Ok(())
}

/// Checks that the client's names, rights and will fit into memory, in place of those of its earlier
/// connection.
fn check_memory(
    view: CoreView<'_>,
    wills: &Wills,
    request: &ConnectRequest,
    identity: &Identity,
    client_id: &str,
) -> Result<(), LoginRejection> {
    let will = request.will.as_ref().map_or(0, |will| will_bytes(client_id, will, Some(identity)));
    // Skip computing the rights while the pool is under half full: that is slow, and they take little memory.
    let pool = &view.pools.clients;
    if !request.kind.has_client_limits()
        || pool.has_room_above(will + identity_bytes(client_id, Some(identity), None), 2)
    {
        return Ok(());
    }
    let rights = view.access.rights_of(identity, client_id);
    let new = will + identity_bytes(client_id, Some(identity), rights.as_ref());
    let session = view.session_of(client_id);
    let old = wills.memory_of(client_id) + session.map_or(0, |session| session.identity_memory());
    if pool.has_room(new.saturating_sub(old)) { Ok(()) } else { Err(LoginRejection::QuotaExceeded) }
}

fn will_is_valid(view: CoreView<'_>, will: &Will, client_id: &str) -> bool {
    let is_own = is_own_state(client_id, &will.topic) && is_state(&will.payload, will.properties.as_deref());
    view.topic_is_valid(&will.topic, is_own)
        && !view.access.rejects_response_topic(will.properties.as_deref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_expires_as_its_client_asks_within_the_limit() {
        use SessionExpiry::{After, Never, WithConnection};
        for (asked, max, granted) in [
            (Never, None, Never),
            (Never, Some(60), After(60)),
            (After(90), Some(60), After(60)),
            (After(30), Some(60), After(30)),
            (After(0), None, WithConnection),
            (Never, Some(0), WithConnection),
        ] {
            let limits = BrokerConfig { session_expiry_max_secs: max, ..BrokerConfig::default() };
            assert_eq!(granted_expiry(asked, &limits), granted, "{asked:?} within {max:?}");
        }
    }
}
