//! Connections become clients of the hub: plain ones as they are accepted here, others after their handshake.

use std::rc::Rc;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use tidegate_model::api::protocol::Protocol;
use tidegate_model::refusals::{Cause, Who};
use tidegate_net::origin::{Origin, PeerAddress};
use tidegate_settings::{Listener, Transport};
use tokio::sync::{Notify, mpsc};
use tracing::debug;

use super::handshakes::{AdminListener, Admitted, Arrival, RejectedHandshakes};
use super::{Bound, Listening};
use crate::listen;
use crate::reactor::admission::Gate;
use crate::reactor::connection::{self, Incoming};
use crate::reactor::{PeerIo, Reactor, SharedLayers};
use crate::transport::stream::Stream;
use crate::transport::tls::{Certificates, ListenerCertificates};

/// All listeners, bound.
#[derive(Debug, Default)]
pub struct Listeners {
    /// Those that need no handshake.
    pub plain: Vec<PlainListener>,
    /// Those that do.
    pub doors: Vec<AdminListener>,
    /// What they show to clients.
    pub certificates: Certificates,
}

/// A listener whose connections are handed to the hub as they come.
#[derive(Debug)]
pub struct PlainListener {
    bound: Bound,
    protocol: Protocol,
    /// Of every connection, but for its peer.
    origin: Origin,
}

/// Binds every configured address and reads every certificate.
///
/// # Errors
/// Names the address that cannot be bound, or the file that cannot be used, and why.
pub fn bind(settings: &[Listener]) -> anyhow::Result<Listeners> {
    let mut listeners = Listeners::default();
    for (index, listener) in settings.iter().enumerate() {
        let index = u16::try_from(index).context("more listeners than can be counted")?;
        let certificates = ListenerCertificates::load(listener).map_err(|what| anyhow!(what))?;
        certificates.iter().for_each(|certificates| listeners.certificates.add(certificates));
        let Some(bound) = listen::bind(listener)? else { continue };
        let plain =
            matches!(listener.transport, Transport::Tcp | Transport::Unix) && !listener.proxy_protocol;
        match listener.protocol {
            Some(protocol) if plain => {
                let origin = Origin {
                    peer: PeerAddress::Local,
                    listener: index,
                    secure: listener.transport == Transport::Unix,
                    trailing_lf: listener.trailing_lf,
                    user: None,
                };
                listeners.plain.push(PlainListener { bound, protocol, origin });
            }
            _ => {
                listeners.doors.push(AdminListener { index, listener: listener.clone(), bound, certificates })
            }
        }
    }
    if listeners.plain.is_empty() && listeners.doors.is_empty() {
        anyhow::bail!(
            "this machine has no IPv6, and all listeners are for it: write an IPv4 address, 0.0.0.0 for all of them"
        );
    }
    Ok(listeners)
}

/// Accepts for ever.
pub async fn run(reactor: Rc<Reactor>, listener: PlainListener, rate_max: Option<u32>, gate: Arc<Gate>) {
    let PlainListener { bound, protocol, origin } = listener;
    let mut listening = match Listening::new(bound, rate_max, Arc::clone(&gate)) {
        Ok(listening) => listening,
        Err(error) => return tracing::error!(%error, "a listener cannot run"),
    };
    loop {
        let (stream, peer) = listening.next().await;
        let address = match peer {
            PeerAddress::Ip(address) => Some(address.ip()),
            PeerAddress::Local => None,
        };
        match gate.enter(origin.listener, address) {
            Ok(pass) => {
                let incoming = Incoming { layers: None, early: Vec::new(), pass };
                admit(&reactor, stream, protocol, Origin { peer, ..origin.clone() }, incoming);
            }
            Err(full) => {
                turn_away(
                    &reactor,
                    &RejectedHandshakes { cause: Cause::Full, detail: full.to_string(), from: peer },
                );
            }
        }
    }
}

/// Takes over connections after their handshake, and notes who was rejected there, for ever.
pub async fn receive(reactor: Rc<Reactor>, mut arrivals: mpsc::Receiver<Arrival>) {
    while let Some(arrival) = arrivals.recv().await {
        let Admitted { socket, layers, early, protocol, origin, pass } = match arrival {
            Arrival::Admitted(admitted) => admitted,
            Arrival::TurnedAway(away) => {
                turn_away(&reactor, &away);
                continue;
            }
        };
        let layers = layers.map(|layers| SharedLayers::new((*layers).into()));
        match socket.attach() {
            Ok(stream) => admit(&reactor, stream, protocol, origin, Incoming { layers, early, pass }),
            Err(error) => debug!(%error, "a connection could not be taken over"),
        }
    }
}

fn turn_away(reactor: &Reactor, away: &RejectedHandshakes) {
    let address = match away.from {
        PeerAddress::Ip(address) => Some(address.ip()),
        PeerAddress::Local => None,
    };
    let who = Who { address, ..Who::default() };
    reactor.hub.borrow_mut().note_refusal(away.cause, who, &away.detail, reactor.now());
}

fn admit(reactor: &Rc<Reactor>, stream: Stream, protocol: Protocol, origin: Origin, incoming: Incoming) {
    let now = reactor.now();
    let Some(id) = reactor.hub.borrow_mut().open(protocol, origin, now) else {
        return;
    };
    reactor.watch_deadlines(&reactor.hub.borrow());
    let (read, half) = stream.split();
    let Incoming { layers, early, pass } = incoming;
    let io = PeerIo::Socket {
        half,
        layers: layers.clone(),
        blocked: false.into(),
        resume: Notify::new(),
        _pass: pass,
    };
    reactor.add_peer(id, io);
    if !early.is_empty()
        && let Some(layers) = &layers
    {
        connection::receive_early(reactor, id, layers, early);
        reactor.flush.wake();
    }
    tokio::task::spawn_local(connection::serve(Rc::clone(reactor), id, read, layers));
}
