//! PROXY protocol headers, TLS handshakes and WebSocket upgrades, on their own thread.
//!
//! A handshake costs more than a thousand messages, and a hostile peer can stall it. So the broker thread
//! gets a connection only when the protocol's first byte may arrive. The thread runs only if a listener needs
//! it.
//!
//! Bounds: a handshake must finish within the login timeout. At most `handshakes_max` are in flight; beyond
//! that [`displace`] chooses one to end. Each holds a socket, a TLS state and what its peer has sent, which
//! [`carrier`] bounds. The limits on connections apply after the handshake, so a stalled one takes no client's
//! place.

mod carrier;
mod displace;
mod fault;
mod handshake;
mod hello;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tidegate_model::rejections::RejectionCause;
use tidegate_model::{BrokerConfig, Protocol};
use tidegate_net::origin::{ConnectionOrigin, PeerAddress};
use tidegate_settings::Listener;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tracing::{debug, error};

use super::{Acceptor, BoundSocket};
use crate::reactor::admission::{ConnectionGate, count};
use crate::transport::TransportLayers;
use crate::transport::stream::{ClientSocket, DetachedSocket};
use crate::transport::tls::ListenerCertificates;
use displace::HandshakeProgress;
use fault::HandshakeError;

/// Connections that wait for the broker's thread; more wait in their handshakes.
pub(crate) const ADMITTED_MAX: usize = 64;

/// One listener whose connections need a handshake.
#[derive(Debug)]
pub struct HandshakeListener {
    /// Index in the configuration.
    pub index: u16,
    pub listener: Listener,
    pub bound: BoundSocket,
    /// The listener's certificates; `None` if it has no TLS.
    pub certificates: Option<Arc<ListenerCertificates>>,
}

/// A connection that is ready for its protocol.
#[derive(Debug)]
pub struct AdmittedConnection {
    pub socket: DetachedSocket,
    /// The connection's TLS and WebSocket state; `None` if it has neither.
    pub layers: Option<Box<TransportLayers>>,
    /// The bytes, already decrypted, that arrived together with the handshake.
    pub early: Vec<u8>,
    pub protocol: Protocol,
    pub origin: ConnectionOrigin,
}

/// What the handshake thread sends to the broker thread.
#[derive(Debug)]
pub enum HandshakeOutcome {
    Admitted(AdmittedConnection),
    Rejected(ConnectionRejection),
}

/// A connection that was rejected before it reached the hub.
#[derive(Debug)]
pub struct ConnectionRejection {
    pub cause: RejectionCause,
    /// The `{detail}` of the cause's message.
    pub detail: String,
    /// The peer's address.
    pub from: PeerAddress,
}

/// What all handshakes share.
struct Handshakes {
    gate: Arc<ConnectionGate>,
    arrivals: mpsc::Sender<HandshakeOutcome>,
    timeout: Duration,
    handshakes_max: usize,
    frame_bytes_max: u64,
    accept_rate_max: Option<u32>,
    /// The handshakes in progress, oldest first, and those that have finished since the last connection.
    in_flight: RefCell<VecDeque<InFlight>>,
}

/// A handshake in progress.
struct InFlight {
    task: AbortHandle,
    from: PeerAddress,
    since: Instant,
    /// Whether the peer has sent anything. The task sets it.
    has_sent: Rc<Cell<bool>>,
}

/// Starts the thread; it ends with `stop`.
///
/// # Errors
/// If the thread cannot be spawned.
pub fn start(
    listeners: Vec<HandshakeListener>,
    limits: &BrokerConfig,
    gate: Arc<ConnectionGate>,
    arrivals: mpsc::Sender<HandshakeOutcome>,
    mut stop: watch::Receiver<bool>,
) -> io::Result<()> {
    let limits = limits.clone();
    std::thread::Builder::new().name("door".into()).spawn(move || {
        let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
        let runtime = match runtime {
            Ok(runtime) => runtime,
            Err(error) => return error!(%error, "listeners with TLS, WebSocket or PROXY protocol cannot run"),
        };
        let shared = Rc::new(Handshakes {
            gate,
            arrivals,
            timeout: Duration::from_millis(limits.login_millis_max.into()),
            handshakes_max: limits.handshakes_max as usize,
            frame_bytes_max: handshake::frame_bytes_max(&limits),
            accept_rate_max: limits.accept_rate_max,
            in_flight: RefCell::default(),
        });
        runtime.block_on(async move {
            for listener in listeners {
                tokio::task::spawn_local(accept(Rc::clone(&shared), listener));
            }
            let _ = stop.wait_for(|stopped| *stopped).await;
        });
    })?;
    Ok(())
}

async fn accept(shared: Rc<Handshakes>, listener: HandshakeListener) {
    let HandshakeListener { index, listener, bound, certificates } = listener;
    let handshaker = Rc::new(handshake::Handshaker { index, listener, certificates });
    let mut listening = match Acceptor::new(bound, shared.accept_rate_max, Arc::clone(&shared.gate)).await {
        Ok(listening) => listening,
        Err(error) => return error!(%error, url = handshaker.listener.url, "the listener cannot run"),
    };
    loop {
        let (stream, from) = listening.next().await;
        while shared.is_full() {
            // Yield, so that running handshakes read their input, and the one that was aborted last closes its
            // socket.
            tokio::task::yield_now().await;
            shared.make_room();
        }
        let has_sent = Rc::new(Cell::new(false));
        let work = handshake(Rc::clone(&shared), Rc::clone(&handshaker), stream, from, Rc::clone(&has_sent));
        let task = tokio::task::spawn_local(work).abort_handle();
        shared.in_flight.borrow_mut().push_back(InFlight { task, from, since: Instant::now(), has_sent });
    }
}

impl Handshakes {
    /// Sends a rejection to the broker thread, which records it. While that thread is behind, only the
    /// counters show the rejection.
    fn reject(&self, cause: RejectionCause, detail: String, from: PeerAddress) {
        let _ =
            self.arrivals.try_send(HandshakeOutcome::Rejected(ConnectionRejection { cause, detail, from }));
    }

    fn is_full(&self) -> bool {
        let mut in_flight = self.in_flight.borrow_mut();
        // Drop the handles of finished handshake tasks, which would keep those tasks' memory.
        in_flight.retain(|handshake| !handshake.task.is_finished());
        in_flight.len() >= self.handshakes_max.min(self.gate.room_for_handshakes())
    }

    fn make_room(&self) {
        if !self.is_full() {
            return;
        }
        let mut in_flight = self.in_flight.borrow_mut();
        let now = Instant::now();
        let judge = |it: &InFlight| (HandshakeProgress::of(it.has_sent.get(), now - it.since), it.from.ip());
        let displaced = displace::choose(&in_flight.iter().map(judge).collect::<Vec<_>>());
        if let Some(InFlight { task, from, .. }) = displaced.and_then(|at| in_flight.remove(at)) {
            count(&self.gate.rejections.handshake_displaced);
            task.abort();
            let time = "the time until a new connection needed its place (limits.handshakes_max)";
            self.reject(RejectionCause::NoLogin, time.to_owned(), from);
        }
    }
}

async fn handshake(
    shared: Rc<Handshakes>,
    handshaker: Rc<handshake::Handshaker>,
    stream: ClientSocket,
    mut from: PeerAddress,
    has_sent: Rc<Cell<bool>>,
) {
    let rejections = &shared.gate.rejections;
    let url = &handshaker.listener.url;
    let outcome =
        timeout(shared.timeout, handshaker.admit(stream, &mut from, &has_sent, shared.frame_bytes_max)).await;
    match outcome {
        // Hand the connection to the broker thread. The send fails only when the process is stopping.
        Ok(Ok(admitted)) => drop(shared.arrivals.send(HandshakeOutcome::Admitted(admitted)).await),
        Ok(Err(fault)) => {
            count(&rejections.handshake_failed);
            match fault {
                HandshakeError::Diagnosed(cause, detail) => shared.reject(cause, detail, from),
                HandshakeError::Tls(error) => shared.reject(RejectionCause::Tls, error.to_string(), from),
                HandshakeError::Disconnected(reason) => debug!(%from, url, reason, "handshake failed"),
            }
        }
        Err(_) => {
            count(&rejections.handshake_late);
            let seconds = shared.timeout.as_secs();
            let time = format!("{seconds} s (limits.login_timeout), not even the TLS or WebSocket handshake");
            shared.reject(RejectionCause::NoLogin, time, from);
        }
    }
}
