//! Requests about clients: lists, details, disconnecting, and ending sessions.

use std::collections::BTreeMap;
use std::rc::Rc;

use tidegate_admin::report::refused::Refused;
use tidegate_admin::request::clients::{
    CLIENTS_LISTED_MAX, Client, ClientDetails, ClientEnvelope, ClientListQuery, ClientRequest,
    ClientResponse, SentTo, Sort, Subscription, WillView,
};
use tidegate_admin::request::paging::{Page, Window, page};
use tidegate_admin::request::{Reply, RequestError};
use tidegate_broker::{Broker, SessionStatus};
use tidegate_model::api::Will;
use tidegate_model::refusals::{Cause, Entry};
use tidegate_model::text::counted;
use tidegate_model::{Now, SessionExpiry, Wall};
use tidegate_net::hub::Hub;
use tidegate_net::origin::{Origin, PeerAddress};
use tidegate_settings::Listener;

use crate::reactor::Reactor;

/// Handles one request. The end of a session is confirmed only when it is durable.
pub fn handle(
    reactor: &Rc<Reactor>,
    listeners: &[Listener],
    request: ClientRequest,
    reply: Reply<ClientEnvelope>,
) {
    let now = reactor.now();
    reactor.hub.borrow().slots().sample_rates(now.mono);
    let (mut next, mut total) = (None, None);
    let result = match request {
        ClientRequest::Refused => Ok(ClientResponse::Refused(refused(&reactor.hub.borrow(), |_| true))),
        ClientRequest::Clients(query) => {
            let hub = reactor.hub.borrow();
            clients(&hub, &query, now).map(|page| {
                next = page.names.last().filter(|_| page.has_more).map(|last| (*last).to_owned());
                total = Some(page.total);
                let sessions = page.names.iter().filter_map(|name| hub.broker().session(name));
                ClientResponse::Clients(
                    sessions.map(|session| client(&hub, listeners, &session, now)).collect(),
                )
            })
        }
        ClientRequest::Client(name) => {
            Ok(ClientResponse::Client(Box::new(details(&reactor.hub.borrow(), listeners, &name, now))))
        }
        ClientRequest::Disconnect(name) => {
            disconnect(&mut reactor.hub.borrow_mut(), &name, now).inspect(|_| reactor.flush.wake())
        }
        ClientRequest::End(name, seen) => {
            return drop(tokio::task::spawn_local(end(Rc::clone(reactor), name, seen, reply)));
        }
    };
    let _ = reply.send(result.map(|answer| ClientEnvelope { next, total, ..envelope(reactor, answer, now) }));
}

fn envelope(reactor: &Reactor, answer: ClientResponse, now: Now) -> ClientEnvelope {
    ClientEnvelope { api: 1, now: reactor.calendar().date(now.wall).0, next: None, total: None, answer }
}

/// Those who were rejected, the latest first.
pub fn refused(hub: &Hub, wanted: impl Fn(&Entry) -> bool) -> Vec<Refused> {
    let entries: Vec<_> = hub.refusals().entries().into_iter().filter(|entry| wanted(entry)).collect();
    let connected = connected_as(hub, &entries);
    entries
        .into_iter()
        .map(|entry| Refused {
            cause: entry.cause.code().to_owned(),
            client: entry.client.to_string(),
            user: entry.user.to_string(),
            address: entry.address.map(|address| address.to_string()),
            detail: entry.detail(),
            first: hub.broker().calendar().date(entry.first).0,
            last: hub.broker().calendar().date(entry.last).0,
            count: entry.count,
            text: entry.text(),
            hint: hint(entry, &connected),
        })
        .collect()
}

/// For each user with a wrong password among `entries`: how many clients are connected as that user.
fn connected_as<'a>(hub: &Hub, entries: &[&'a Entry]) -> BTreeMap<&'a str, u64> {
    let wrong = entries.iter().filter(|entry| entry.cause == Cause::WrongPassword);
    let mut counts: BTreeMap<&str, u64> = wrong.map(|entry| (&*entry.user, 0)).collect();
    if !counts.is_empty() {
        for user in hub.broker().sessions().filter_map(|session| session.conn.and(session.user)) {
            if let Some(count) = counts.get_mut(user) {
                *count += 1;
            }
        }
    }
    counts
}

/// A new password is no remedy while other devices use the present one.
fn hint(entry: &Entry, connected: &BTreeMap<&str, u64>) -> String {
    match connected.get(&*entry.user) {
        Some(&count) if count > 0 && entry.cause == Cause::WrongPassword => format!(
            "Correct the password in the device. A new password for this user would disconnect {}.",
            counted(count, "connected device", "connected devices")
        ),
        _ => entry.hint(),
    }
}

/// A page of clients, and their total.
fn clients<'a>(hub: &'a Hub, query: &ClientListQuery, now: Now) -> Result<Page<'a>, RequestError> {
    let rank = |session: &SessionStatus<'_>| {
        let sent = session.conn.and_then(|conn| hub.slots().sent_by(conn));
        match query.sort {
            Sort::Waiting => u64::MAX - session.queued_bytes,
            Sort::Messages => u64::MAX - session.queued,
            // A thousandth of a message is enough to tell two apart.
            Sort::PerS => u64::MAX - (sent.unwrap_or_default().per_s * 1000.0) as u64,
            Sort::Last => sent
                .map_or_else(|| now.wall.millis_since(session.disconnected), |sent| sent.silent_millis(now)),
            Sort::Name => 0,
        }
    };
    let cursor = match query.after.as_deref() {
        Some(after) if query.sort != Sort::Name => {
            Some((rank(&hub.broker().session(after).ok_or(RequestError::CursorGone)?), after))
        }
        after => after.map(|after| (0, after)),
    };
    let limit = query.limit.unwrap_or(CLIENTS_LISTED_MAX).min(CLIENTS_LISTED_MAX);
    let matching = hub.broker().sessions().filter(|session| matches(hub, query, session));
    let keys = matching.map(|session| (rank(&session), session.client_id));
    Ok(page(keys, cursor, Window { offset: query.offset, limit, reverse: query.reverse }))
}

fn matches(hub: &Hub, query: &ClientListQuery, session: &SessionStatus<'_>) -> bool {
    let from = || address(hub.slots().origin(session.conn?)?);
    query.connected.is_none_or(|connected| connected == session.conn.is_some())
        && query.link.is_none_or(|link| link == session.internal)
        && query.user.as_deref().is_none_or(|user| session.user == Some(user))
        && query.qos.is_none_or(|wanted| published_qos(session).any(|qos| qos == wanted))
        && (query.find.is_empty() || query.means(&[Some(session.client_id), session.user, from().as_deref()]))
}

fn published_qos(session: &SessionStatus<'_>) -> impl Iterator<Item = u8> + use<> {
    let bits = session.published_qos;
    (0..3u8).filter(move |qos| bits & (1 << qos) != 0)
}

fn client(hub: &Hub, listeners: &[Listener], session: &SessionStatus<'_>, now: Now) -> Client {
    let connection = session.conn.and_then(|conn| hub.slots().details(conn));
    let listener = connection.as_ref().and_then(|connection| listeners.get(usize::from(connection.listener)));
    let origin = session.conn.and_then(|conn| hub.slots().origin(conn));
    let sent = session.conn.and_then(|conn| hub.slots().sent_by(conn)).unwrap_or_default();
    Client {
        client: session.client_id.to_owned(),
        connected: session.conn.is_some(),
        address: origin.and_then(address),
        protocol: session
            .conn
            .and_then(|conn| hub.slots().protocol(conn))
            .map(|protocol| protocol.to_string()),
        user: session.user.map(str::to_owned),
        link: session.internal,
        away_since: (session.conn.is_none() && session.disconnected > Wall(0))
            .then_some(hub.broker().calendar().date(session.disconnected).0),
        kept: session.durable,
        kept_s: match session.expiry {
            SessionExpiry::Never => None,
            SessionExpiry::After(seconds) => Some(seconds.into()),
            SessionExpiry::WithConnection => Some(0),
        },
        waiting: session.queued,
        waiting_bytes: session.queued_bytes,
        oldest_ms: session.waiting_since.map(|since| hub.broker().calendar().age_millis(since, now.wall)),
        under_way: session.inflight.into(),
        subscriptions: session.subscriptions as u64,
        per_s: sent.per_s.into(),
        bytes_per_s: sent.bytes_per_s.into(),
        gets_per_s: sent.given_per_s.into(),
        last_ms: session.conn.map(|_| sent.silent_millis(now)),
        listener: listener.map(|listener| listener.url.clone()),
        tls: listener.map(|listener| listener.tls.is_some()),
        keep_alive_ms: connection.as_ref().map(|connection| connection.keep_alive_millis.into()),
        connected_since: connection
            .as_ref()
            .map(|connection| hub.broker().calendar().date(connection.since).0),
        protocol_version: connection.map(|connection| connection.version),
        publish_qos: published_qos(session).collect(),
    }
}

/// Where a connection comes from; `None`: this machine.
pub fn address(origin: &Origin) -> Option<String> {
    match origin.peer {
        PeerAddress::Ip(address) => Some(address.ip().to_canonical().to_string()),
        PeerAddress::Local => None,
    }
}

fn details(hub: &Hub, listeners: &[Listener], name: &str, now: Now) -> ClientDetails {
    let broker = hub.broker();
    let session = broker.session(name);
    let shown = Entry::shown_client(name);
    let refused = refused(hub, |entry| entry.client == shown || (*entry.user == *name && !name.is_empty()));
    let user = session.as_ref().and_then(|session| session.user);
    let user = user.or_else(|| refused.iter().map(|refused| &*refused.user).find(|user| !user.is_empty()));
    let rules = broker.rules_about(name, user);
    let subscriptions = broker
        .subscriptions_of(name)
        .map(|(filter, qos)| Subscription { filter: filter.to_owned(), qos: qos as u8 });
    let topics = broker.observer().topics_of(name).into_iter();
    let topics = topics.map(|sent| SentTo {
        topic: sent.topic.into(),
        count: sent.count.into(),
        last: hub.broker().calendar().date(sent.last).0,
        qos: sent.qos,
    });
    ClientDetails {
        topics: topics.collect(),
        client: session.map(|session| client(hub, listeners, &session, now)),
        subscriptions: subscriptions.collect(),
        allowed_by_default: rules.as_ref().is_none_or(|(_, default)| *default),
        rules: rules.map(|(rules, _)| rules),
        refused,
        will: broker.will_of(name).map(will),
    }
}

fn will(will: &Will) -> WillView {
    WillView {
        topic: will.topic.to_string(),
        qos: will.qos as u8,
        retain: will.retain,
        delay_s: will.delay_secs.into(),
        bytes: will.payload.len() as u64,
    }
}

/// Ends the connection of a client; its session stays.
fn disconnect(hub: &mut Hub, name: &str, now: Now) -> Result<ClientResponse, RequestError> {
    let is_over = hub.broker().connection_of(name).is_some_and(|conn| hub.disconnect(conn, now));
    if is_over {
        Ok(ClientResponse::Disconnected(true))
    } else {
        Err(RequestError::NotConnected(name.to_owned()))
    }
}

async fn end(reactor: Rc<Reactor>, name: String, seen: Option<u64>, reply: Reply<ClientEnvelope>) {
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
    let messages = session.queued;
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
