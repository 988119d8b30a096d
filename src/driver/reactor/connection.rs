//! One client's socket: reads it until the connection ends.

use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tidegate_model::ConnId;
use tidegate_net::hub::{Hub, ReadOutcome};
use tokio::io::ReadBuf;
use tokio::time::{Instant, timeout_at};

use super::flush::flush_now;
use super::{ConnectionWriter, Reactor, SharedLayers};
use crate::transport::DecodedInput;
use crate::transport::stream::ReadHalf;

/// How long a publisher waits for the peers that it writes to. After that a peer that still lags loses QoS 0
/// messages instead of delaying publishers.
const CONGESTION_WAIT: Duration = Duration::from_millis(20);
/// The most bytes of a large packet to read at once. Whole megabytes would keep other connections waiting,
/// and push their data out of the processor's cache.
const LARGE_READ_BYTES: usize = 256 << 10;
/// How long an ending connection may take before its socket is closed regardless.
const LINGER: Duration = Duration::from_secs(5);

/// The state that a socket brings from its handshakes.
#[derive(Debug)]
pub struct HandshakeRemainder {
    /// The TLS and WebSocket state; `None` if the connection has neither.
    pub layers: Option<SharedLayers>,
    /// The bytes that were already read from the socket.
    pub early: Vec<u8>,
}

enum Read {
    /// The number of bytes that were handled, and what the reader does next.
    Bytes(usize, ReadOutcome),
    /// Nothing was read, because the store is too far behind.
    Paused,
    /// End of file, or an error.
    Over,
}

/// Reads a connection until it ends, waits for its last bytes to be written, and removes it. The futures that
/// an idle connection does not need are boxed, because this task is most of its memory.
pub async fn serve(reactor: Rc<Reactor>, id: ConnId, mut read: ReadHalf, layers: Option<SharedLayers>) {
    // Count the bytes read since this task last yielded to other connections.
    let mut turn_bytes = 0;
    loop {
        match poll_fn(|cx| poll_turn(&reactor, id, &mut read, layers.as_ref(), cx)).await {
            Read::Bytes(_, ReadOutcome::End) => break Box::pin(linger(&reactor, id, &mut read)).await,
            Read::Bytes(_, ReadOutcome::Congested) => {
                turn_bytes = 0;
                Box::pin(wait_for_drain(&reactor)).await;
            }
            Read::Bytes(_, ReadOutcome::Blocked) => {
                if Box::pin(wait_until_unblocked(&reactor, id, &read)).await == Waited::Broken {
                    break;
                }
                if reactor.hub.borrow().is_ending(id) {
                    break Box::pin(linger(&reactor, id, &mut read)).await;
                }
            }
            Read::Bytes(bytes, ReadOutcome::Continue) => {
                turn_bytes += bytes;
                if turn_bytes >= reactor.hub.borrow().turn_bytes_max(id) {
                    // Yield to other connections and to the flusher, since this one has read its share and may
                    // have more input.
                    turn_bytes = 0;
                    tokio::task::yield_now().await;
                }
            }
            Read::Paused => Box::pin(reactor.room.notified()).await,
            Read::Over => {
                let now = reactor.now();
                reactor.hub.borrow_mut().lost(id, now);
                reactor.flush.wake();
                break Box::pin(wait_until_finished(&reactor, id, Instant::now() + LINGER)).await;
            }
        }
    }

    reactor.remove(id);
}

fn poll_turn(
    reactor: &Reactor,
    id: ConnId,
    read: &mut ReadHalf,
    layers: Option<&SharedLayers>,
    cx: &mut Context<'_>,
) -> Poll<Read> {
    // Check the store's queue before each read, since it may have filled while this connection was idle.
    if reactor.store_queue_is_full() {
        return Poll::Ready(Read::Paused);
    }

    let mut hub = reactor.hub.borrow_mut();
    if layers.is_none()
        && let Some((buffer, missing)) = hub.lend_buffer(id)
    {
        return poll_in_place(reactor, &mut hub, id, read, buffer, missing, cx);
    }
    if layers.is_some_and(|layers| layers.borrow().is_over()) {
        let turn = receive_end(reactor, &mut hub, id);
        reactor.flush.wake();
        return Poll::Ready(Read::Bytes(0, turn));
    }
    if hub.queue_for_reading(id, || reactor.now()) {
        return Poll::Ready(Read::Bytes(0, ReadOutcome::Blocked));
    }

    let mut scratch = reactor.scratch.borrow_mut();
    let room = hub.read_bytes_max(id);
    let mut buffer = ReadBuf::new(&mut scratch[..room]);
    let polled = read.poll_read(cx, &mut buffer);
    if polled.is_pending() {
        hub.was_read(id);
    }
    if ready!(polled).is_err() || buffer.filled().is_empty() {
        return Poll::Ready(Read::Over);
    }

    let turn = match layers {
        None => receive(reactor, &mut hub, id, buffer.filled()),
        Some(layers) => receive_through(reactor, &mut hub, id, layers, buffer.filled_mut()),
    };
    if hub.take_tcp_ack(id) {
        read.acknowledge();
    }
    reactor.flush.wake();
    Poll::Ready(Read::Bytes(buffer.filled().len(), turn))
}

/// Reads up to `missing` bytes of a large packet directly into the packet's own `buffer`.
fn poll_in_place(
    reactor: &Reactor,
    hub: &mut Hub,
    id: ConnId,
    read: &mut ReadHalf,
    mut buffer: Vec<u8>,
    missing: usize,
    cx: &mut Context<'_>,
) -> Poll<Read> {
    let result = read.poll_read_behind(cx, &mut buffer, missing.min(LARGE_READ_BYTES));
    let Poll::Ready(Ok(bytes @ 1..)) = result else {
        hub.return_buffer(id, buffer);
        return result.map(|_| Read::Over);
    };

    let now = reactor.now();
    let turn = hub.received_in_place(id, buffer, bytes, now);
    reactor.submit_if_large(hub, now);
    if hub.take_tcp_ack(id) {
        read.acknowledge();
    }
    reactor.flush.wake();
    Poll::Ready(Read::Bytes(bytes, turn))
}

#[inline]
fn receive(reactor: &Reactor, hub: &mut Hub, id: ConnId, bytes: &[u8]) -> ReadOutcome {
    let now = reactor.now();
    let turn = hub.received(id, bytes, now);
    reactor.submit_if_large(hub, now);
    turn
}

fn receive_through(
    reactor: &Reactor,
    hub: &mut Hub,
    id: ConnId,
    layers: &SharedLayers,
    wire: &mut [u8],
) -> ReadOutcome {
    let mut plain = reactor.plain.borrow_mut();
    let mut layers = layers.borrow_mut();
    let decoded = layers.decode(wire, &mut plain);
    let turn = receive_decoded(reactor, hub, id, &decoded);
    if layers.has_output() {
        hub.touch(id);
    }
    turn
}

/// Passes the bytes that arrived together with the handshake to the hub.
pub(crate) fn receive_early(reactor: &Reactor, id: ConnId, layers: &SharedLayers, mut early: Vec<u8>) {
    let mut hub = reactor.hub.borrow_mut();
    let mut layers = layers.borrow_mut();
    receive_decoded(reactor, &mut hub, id, &layers.unframe(&mut early));
    if layers.has_output() {
        hub.touch(id);
    }
}

fn receive_decoded(reactor: &Reactor, hub: &mut Hub, id: ConnId, decoded: &DecodedInput<'_>) -> ReadOutcome {
    let mut turn = ReadOutcome::Continue;
    if !decoded.bytes.is_empty() {
        turn = receive(reactor, hub, id, decoded.bytes);
    }
    if decoded.over {
        turn = receive_end(reactor, hub, id);
    }
    turn
}

/// Handles the end of input. What the peer sent before is still processed, even if that must wait.
fn receive_end(reactor: &Reactor, hub: &mut Hub, id: ConnId) -> ReadOutcome {
    if hub.is_blocked(id) {
        return ReadOutcome::Blocked;
    }
    hub.lost(id, reactor.now());
    ReadOutcome::End
}

async fn wait_for_drain(reactor: &Rc<Reactor>) {
    // Flush at once: most sockets accept all output, so no timer is needed, and the bytes are still in the
    // processor's cache.
    flush_now(reactor);
    tokio::task::yield_now().await;
    let until = Instant::now() + CONGESTION_WAIT;
    while reactor.hub.borrow().is_congested() {
        if timeout_at(until, reactor.drained.notified()).await.is_err() {
            reactor.hub.borrow_mut().stop_waiting();
        }
    }
}

/// How waiting without reading has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Waited {
    /// The reader may go on.
    Unblocked,
    /// The connection is broken.
    Broken,
}

async fn wait_until_unblocked(reactor: &Reactor, id: ConnId, read: &ReadHalf) -> Waited {
    let Some(peer) = reactor.peer(id) else { return Waited::Unblocked };
    let ConnectionWriter::Socket { resume, .. } = &*peer else { return Waited::Unblocked };
    let mut is_broken = false;
    while reactor.hub.borrow().is_blocked(id) {
        // Give up on a broken connection only if it is held. One that waits for a reply gets it soon, and the
        // packets that it sent before it broke must still be handled.
        if is_broken && reactor.hub.borrow().slots().is_blocked_or_paused(id) {
            return Waited::Broken;
        }
        tokio::select! {
            biased;
            () = resume.notified() => {}
            () = read.broken(), if !is_broken => is_broken = true,
        }
    }
    Waited::Unblocked
}

/// Lets the last bytes out, then reads and discards until the peer has closed too: closing a socket with
/// unread input would reset it and could destroy what the peer has not read yet.
async fn linger(reactor: &Reactor, id: ConnId, read: &mut ReadHalf) {
    let until = Instant::now() + LINGER;
    wait_until_finished(reactor, id, until).await;
    let discard = poll_fn(|cx| {
        loop {
            let mut scratch = reactor.scratch.borrow_mut();
            let mut buffer = ReadBuf::new(&mut scratch);
            if ready!(read.poll_read(cx, &mut buffer)).is_err() || buffer.filled().is_empty() {
                return Poll::Ready(());
            }
        }
    });
    let _ = timeout_at(until, discard).await;
}

async fn wait_until_finished(reactor: &Reactor, id: ConnId, until: Instant) {
    while !(reactor.hub.borrow().is_finished(id) && reactor.layers_are_empty(id)) {
        if timeout_at(until, reactor.drained.notified()).await.is_err() {
            return;
        }
    }
}
