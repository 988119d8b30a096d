//! One client's socket: reads it until the connection ends.

use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tidegate_model::api::ConnId;
use tidegate_net::hub::{Hub, Turn};
use tokio::io::ReadBuf;
use tokio::time::{Instant, timeout_at};

use super::admission::Pass;
use super::flush::flush_now;
use super::{PeerIo, SharedLayers, Shell};
use crate::transport::Decoded;
use crate::transport::stream::ReadHalf;

/// How long a publisher waits for the peers that it writes to. After that a peer that still lags loses QoS 0 messages
/// instead of holding publishers up.
const CONGESTION_WAIT: Duration = Duration::from_millis(20);
/// One read of a large packet: whole megabytes at once would keep others waiting, and their pages out of the processor's cache.
const LARGE_READ_BYTES: usize = 256 << 10;
/// How long a connection that ended may take until its socket is closed the hard way.
const LINGER: Duration = Duration::from_secs(5);

/// What comes with a socket.
#[derive(Debug)]
pub struct Incoming {
    /// What is between it and the protocol; `None`: nothing.
    pub layers: Option<SharedLayers>,
    /// Bytes that were read from it already.
    pub early: Vec<u8>,
    /// The places that it holds.
    pub pass: Option<Box<Pass>>,
}

enum Read {
    /// So many bytes were handled.
    Bytes(usize, Turn),
    /// End of file, or an error.
    Over,
}

/// Reads until the end, then lets the last bytes out and forgets the connection. What an idle connection does not need is boxed:
/// its task is most of what it costs.
pub async fn serve(shell: Rc<Shell>, id: ConnId, mut read: ReadHalf, layers: Option<SharedLayers>) {
    // Bytes since others had their turn.
    let mut taken = 0;
    loop {
        while shell.store_is_behind() {
            Box::pin(shell.room.notified()).await;
        }
        match poll_fn(|cx| poll_turn(&shell, id, &mut read, layers.as_ref(), cx)).await {
            Read::Bytes(_, Turn::End) => break Box::pin(linger(&shell, id, &mut read)).await,
            Read::Bytes(_, Turn::Congested) => {
                taken = 0;
                Box::pin(wait_for_drain(&shell)).await;
            }
            Read::Bytes(_, Turn::Blocked) => {
                if Box::pin(wait_for_answer(&shell, id, &read)).await == Waited::Broken {
                    break;
                }
                if shell.hub.borrow().is_ending(id) {
                    break Box::pin(linger(&shell, id, &mut read)).await;
                }
            }
            Read::Bytes(bytes, Turn::Continue) => {
                taken += bytes;
                if taken >= shell.hub.borrow().turn_bytes_max(id) {
                    // The kernel may have more: let the others have their turn, and the flusher.
                    taken = 0;
                    tokio::task::yield_now().await;
                }
            }
            Read::Over => {
                let now = shell.now();
                shell.hub.borrow_mut().lost(id, now);
                shell.flush.ring();
                break Box::pin(wait_until_finished(&shell, id, Instant::now() + LINGER)).await;
            }
        }
    }
    shell.remove(id);
}

fn poll_turn(
    shell: &Shell,
    id: ConnId,
    read: &mut ReadHalf,
    layers: Option<&SharedLayers>,
    cx: &mut Context<'_>,
) -> Poll<Read> {
    let mut hub = shell.hub.borrow_mut();
    if layers.is_none()
        && let Some((buffer, missing)) = hub.lend_buffer(id)
    {
        return poll_in_place(shell, &mut hub, id, (read, buffer, missing), cx);
    }
    if layers.is_some_and(|layers| layers.borrow().is_over()) {
        let turn = hear_end(shell, &mut hub, id);
        shell.flush.ring();
        return Poll::Ready(Read::Bytes(0, turn));
    }
    if hub.queues_up(id, || shell.now()) {
        return Poll::Ready(Read::Bytes(0, Turn::Blocked));
    }
    let mut scratch = shell.scratch.borrow_mut();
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
        None => hear(shell, &mut hub, id, buffer.filled()),
        Some(layers) => hear_through(shell, &mut hub, id, layers, buffer.filled_mut()),
    };
    shell.flush.ring();
    Poll::Ready(Read::Bytes(buffer.filled().len(), turn))
}

/// Reads a part of a large packet to where it is to lie.
fn poll_in_place(
    shell: &Shell,
    hub: &mut Hub,
    id: ConnId,
    (read, mut buffer, missing): (&mut ReadHalf, Vec<u8>, usize),
    cx: &mut Context<'_>,
) -> Poll<Read> {
    let result = read.poll_read_behind(cx, &mut buffer, missing.min(LARGE_READ_BYTES));
    let Poll::Ready(Ok(bytes @ 1..)) = result else {
        hub.return_buffer(id, buffer);
        return result.map(|_| Read::Over);
    };
    let now = shell.now();
    let turn = hub.received_in_place(id, buffer, bytes, now);
    shell.submit_if_large(hub, now);
    shell.flush.ring();
    Poll::Ready(Read::Bytes(bytes, turn))
}

#[inline]
fn hear(shell: &Shell, hub: &mut Hub, id: ConnId, bytes: &[u8]) -> Turn {
    let now = shell.now();
    let turn = hub.received(id, bytes, now);
    shell.submit_if_large(hub, now);
    turn
}

fn hear_through(shell: &Shell, hub: &mut Hub, id: ConnId, layers: &SharedLayers, wire: &mut [u8]) -> Turn {
    let mut plain = shell.plain.borrow_mut();
    let mut layers = layers.borrow_mut();
    let decoded = layers.decode(wire, &mut plain);
    let turn = hear_decoded(shell, hub, id, &decoded);
    if layers.has_output() {
        hub.touch(id);
    }
    turn
}

/// Bytes that came with the handshake.
pub fn hear_early(shell: &Shell, id: ConnId, layers: &SharedLayers, mut early: Vec<u8>) {
    let mut hub = shell.hub.borrow_mut();
    let mut layers = layers.borrow_mut();
    hear_decoded(shell, &mut hub, id, &layers.unframe(&mut early));
    if layers.has_output() {
        hub.touch(id);
    }
}

fn hear_decoded(shell: &Shell, hub: &mut Hub, id: ConnId, decoded: &Decoded<'_>) -> Turn {
    let mut turn = Turn::Continue;
    if !decoded.bytes.is_empty() {
        turn = hear(shell, hub, id, decoded.bytes);
    }
    if decoded.over {
        turn = hear_end(shell, hub, id);
    }
    turn
}

/// The peer says nothing more. What it has said before is to count, though it may have to wait for an answer or for room.
fn hear_end(shell: &Shell, hub: &mut Hub, id: ConnId) -> Turn {
    if hub.is_blocked(id) {
        return Turn::Blocked;
    }
    hub.lost(id, shell.now());
    Turn::End
}

async fn wait_for_drain(shell: &Rc<Shell>) {
    // Most sockets take it all. Now the bytes are still in the processor's cache, and no timer is needed.
    flush_now(shell);
    tokio::task::yield_now().await;
    let until = Instant::now() + CONGESTION_WAIT;
    while shell.hub.borrow().is_congested() {
        if timeout_at(until, shell.drained.notified()).await.is_err() {
            shell.hub.borrow_mut().give_up_waiting();
        }
    }
}

/// How waiting without reading has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Waited {
    /// The reader may go on.
    Answered,
    /// Nobody is there any more who could be answered.
    Broken,
}

async fn wait_for_answer(shell: &Shell, id: ConnId, read: &ReadHalf) -> Waited {
    let Some(peer) = shell.peer(id) else { return Waited::Answered };
    let PeerIo::Socket { resume, .. } = &*peer else { return Waited::Answered };
    let mut is_broken = false;
    while shell.hub.borrow().is_blocked(id) {
        // What waits for an answer has it soon, and what came behind it before the end is to count.
        if is_broken && shell.hub.borrow().is_held(id) {
            return Waited::Broken;
        }
        tokio::select! {
            biased;
            () = resume.notified() => {}
            () = read.broken(), if !is_broken => is_broken = true,
        }
    }
    Waited::Answered
}

/// Lets the last bytes out, then reads and discards until the peer has closed too: closing a socket with unread input would
/// reset it and could destroy what the peer has not read yet.
async fn linger(shell: &Shell, id: ConnId, read: &mut ReadHalf) {
    let until = Instant::now() + LINGER;
    wait_until_finished(shell, id, until).await;
    let discard = poll_fn(|cx| {
        loop {
            let mut scratch = shell.scratch.borrow_mut();
            let mut buffer = ReadBuf::new(&mut scratch);
            if ready!(read.poll_read(cx, &mut buffer)).is_err() || buffer.filled().is_empty() {
                return Poll::Ready(());
            }
        }
    });
    let _ = timeout_at(until, discard).await;
}

async fn wait_until_finished(shell: &Shell, id: ConnId, until: Instant) {
    while !(shell.hub.borrow().is_finished(id) && shell.layers_are_empty(id)) {
        if timeout_at(until, shell.drained.notified()).await.is_err() {
            return;
        }
    }
}
