//! Bytes in and out of an open connection to a central broker.
//!
//! Bounds: one packet and [`READ_BYTES`] in the read buffer.

use std::future::poll_fn;
use std::io::{self, Cursor};
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, join, split};
use tokio::time::timeout;

use super::sock_diag::Reading;
use super::tcp::TcpHandle;
use super::tls::{describe_late, is_rejection};

/// Bytes that one read takes.
pub const READ_BYTES: usize = 16 << 10;
/// Time for a graceful close.
const CLOSE_MAX: Duration = Duration::from_secs(1);

/// The byte stream of a connection, with any layers of proxy, TLS and WebSocket.
pub trait Wire: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Wire for T {}

/// Puts `bytes` back in front of `stream`, so that they are read again.
pub fn unread(bytes: Vec<u8>, stream: Box<dyn Wire>) -> Box<dyn Wire> {
    if bytes.is_empty() {
        return stream;
    }
    let (read, write) = split(stream);
    Box::new(join(AsyncReadExt::chain(Cursor::new(bytes), read), write))
}

/// What happened on a socket.
#[derive(Debug)]
pub enum Turn {
    /// Bytes were appended to the input.
    Read,
    /// Bytes of the output were written.
    Written,
    /// The connection is over, for this reason.
    Lost(String),
}

/// An open connection with its buffers.
pub struct Socket {
    stream: Box<dyn Wire>,
    tcp: TcpHandle,
    /// Bytes received and not yet decoded.
    pub input: BytesMut,
    /// Bytes to be written.
    pub output: BytesMut,
    /// Bytes that were written since the last complete flush. TLS may still hold them.
    unflushed: usize,
    is_rejected: bool,
    is_closed_by_peer: bool,
}

impl Socket {
    /// A socket without access to the TCP layer, and so without readings from the kernel.
    pub fn new(stream: Box<dyn Wire>) -> Self {
        Self::over(TcpHandle::default(), stream)
    }

    /// A socket whose `stream` runs over the TCP socket `tcp`.
    pub fn over(tcp: TcpHandle, stream: Box<dyn Wire>) -> Self {
        Self {
            stream,
            tcp,
            input: BytesMut::new(),
            output: BytesMut::new(),
            unflushed: 0,
            is_rejected: false,
            is_closed_by_peer: false,
        }
    }

    /// Bytes of the output that the peer's TCP has not acknowledged. `None`: the kernel does not tell.
    /// The same reading corrects the meter.
    pub fn unacked_bytes(&self) -> Option<usize> {
        Some(self.reading()?.unacked_bytes)
    }

    /// The kernel's reading, with the bytes that are still in our buffers added to `unacked_bytes`.
    pub fn reading(&self) -> Option<Reading> {
        let reading = self.tcp.reading()?;
        Some(Reading { unacked_bytes: reading.unacked_bytes + self.unflushed + self.output.len(), ..reading })
    }

    /// See [`TcpHandle::set_user_timeout`].
    pub fn set_user_timeout(&self, timeout: Duration) {
        self.tcp.set_user_timeout(timeout);
    }

    /// Whether the connection has ended with a TLS alert that rejects this client.
    pub fn is_rejected(&self) -> bool {
        self.is_rejected
    }

    /// Whether the peer has closed the connection cleanly, and not by a reset or a timeout.
    pub fn is_closed_by_peer(&self) -> bool {
        self.is_closed_by_peer
    }

    /// Aborts the connection: what has not arrived is not sent any more.
    pub fn abort(self) {
        self.tcp.abort();
    }

    /// Writes pending output, and reads once if `want_read`. Completes when either makes progress.
    /// Cancel-safe.
    pub async fn turn(&mut self, want_read: bool) -> Turn {
        let Self { stream, input, output, unflushed, .. } = self;
        let turn = poll_fn(|cx| poll_turn(&mut **stream, input, output, unflushed, want_read, cx)).await;
        self.end_turn(turn)
    }

    /// As [`turn`](Self::turn), but a write does not complete it.
    pub async fn read(&mut self) -> Turn {
        let Self { stream, input, output, unflushed, .. } = self;
        let turn = poll_fn(|cx| match poll_turn(&mut **stream, input, output, unflushed, true, cx) {
            // The read is pending, and so is the write of any output that is left.
            Poll::Ready(Ok(Turn::Written)) => Poll::Pending,
            other => other,
        })
        .await;
        self.end_turn(turn)
    }

    fn end_turn(&mut self, turn: io::Result<Turn>) -> Turn {
        self.is_closed_by_peer = match &turn {
            Ok(turn) => matches!(turn, Turn::Lost(_)),
            // A FIN without the close_notify of TLS.
            Err(error) => error.kind() == io::ErrorKind::UnexpectedEof,
        };
        turn.unwrap_or_else(|error| {
            self.is_rejected = is_rejection(&error);
            Turn::Lost(format!("the connection broke: {}", describe_late(&error)))
        })
    }

    /// Writes all output. `false`: the connection has ended before.
    pub async fn flush(&mut self) -> bool {
        while !self.output.is_empty() || self.unflushed > 0 {
            if let Turn::Lost(_) = self.turn(false).await {
                return false;
            }
        }
        true
    }

    /// Writes all output and waits until the peer has closed the connection, for at most [`CLOSE_MAX`]. A
    /// peer may drop what it has not read when we close first.
    pub async fn close(mut self) {
        let close = async {
            if self.flush().await && self.stream.shutdown().await.is_ok() {
                while self.stream.read(&mut [0; 1024]).await.is_ok_and(|bytes| bytes > 0) {}
            }
        };
        _ = timeout(CLOSE_MAX, close).await;
    }
}

fn poll_turn(
    stream: &mut dyn Wire,
    input: &mut BytesMut,
    output: &mut BytesMut,
    unflushed: &mut usize,
    want_read: bool,
    cx: &mut Context<'_>,
) -> Poll<io::Result<Turn>> {
    let wrote = poll_write(stream, output, unflushed, cx);
    // A peer that closes the connection may have answered just before, and said why: that comes before the
    // failed write.
    if want_read {
        input.reserve(READ_BYTES);
        let mut space = (&mut *input).limit(READ_BYTES);
        if let Poll::Ready(read) = pin!(stream.read_buf(&mut space)).poll(cx) {
            let closed = || Turn::Lost("the central broker closed the connection".to_owned());
            return Poll::Ready(read.map(|n| if n == 0 { closed() } else { Turn::Read }));
        }
    }
    if wrote? { Poll::Ready(Ok(Turn::Written)) } else { Poll::Pending }
}

/// Writes as much as the socket takes. A TLS session holds bytes of its own, which a flush hands on.
/// It gets no more before that, so that few bytes are hidden from the send queue.
fn poll_write(
    stream: &mut dyn Wire,
    output: &mut BytesMut,
    unflushed: &mut usize,
    cx: &mut Context<'_>,
) -> io::Result<bool> {
    let mut wrote = false;
    loop {
        if *unflushed > 0 {
            let Poll::Ready(done) = pin!(stream.flush()).poll(cx) else { return Ok(wrote) };
            done?;
            *unflushed = 0;
            wrote = true;
        }
        if output.is_empty() {
            return Ok(wrote);
        }
        match pin!(stream.write(output)).poll(cx) {
            Poll::Ready(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
            Poll::Ready(Ok(n)) => {
                *unflushed = n;
                wrote = true;
            }
            Poll::Ready(Err(e)) => return Err(e),
            Poll::Pending => return Ok(wrote),
        }
        output.advance(*unflushed);
    }
}
