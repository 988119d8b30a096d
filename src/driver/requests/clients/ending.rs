//! An operator disconnects a client, or ends its session.

use std::rc::Rc;

use tidegate_admin::request::clients::{ClientEnvelope, ClientResponse};
use tidegate_admin::request::{ReplySender, RequestError};
use tidegate_broker::Broker;
use tidegate_model::Now;
use tidegate_net::hub::Hub;

use super::envelope;
use crate::reactor::Reactor;

/// Ends the connection of a client; its session stays.
pub(super) fn disconnect(hub: &mut Hub, name: &str, now: Now) -> Result<ClientResponse, RequestError> {
    let is_over = hub.broker().connection_of(name).is_some_and(|conn| hub.disconnect(conn, now));
    if is_over {
        Ok(ClientResponse::Disconnected(true))
    } else {
        Err(RequestError::NotConnected(name.to_owned()))
    }
}

pub(super) async fn end(
    reactor: Rc<Reactor>,
    name: String,
    seen: Option<u64>,
    reply: ReplySender<ClientEnvelope>,
) {
    let now = reactor.now();
    let mut ended = {
        let mut hub = reactor.hub.borrow_mut();
        let ended = end_session(hub.broker_mut(), &name, seen, now);
        hub.finish_turn(now);
        ended
    };
    if ended.is_ok() && !reactor.confirm().await {
        ended = Err(RequestError::NotDurable);
    }
    let _ = reply.send(ended.map(|messages| envelope(&reactor, ClientResponse::Ended(messages), now)));
}

/// Ends the session of an offline client; returns how many messages are deleted with it.
fn end_session(broker: &mut Broker, name: &str, seen: Option<u64>, now: Now) -> Result<u64, RequestError> {
    let unknown = || RequestError::NoSession(name.to_owned());
    let session = broker.session(name).ok_or_else(unknown)?;
    let messages = broker.session_backlog(name).ok_or_else(unknown)?.ends_with_session;
    if session.internal {
        return Err(RequestError::BridgeSession);
    }
    if session.conn.is_some() {
        return Err(RequestError::StillConnected);
    }
    if seen.is_some_and(|seen| messages > seen) {
        return Err(RequestError::BacklogGrew(messages));
    }
    if broker.delete_session(name, now) { Ok(messages) } else { Err(unknown()) }
}
