//! A WebSocket as a stream of bytes, on top of any other connection.
//!
//! Bounds: one frame of [`FRAME_BYTES_MAX`] that waits for the connection below, [`PONG_BYTES_MAX`] of
//! pongs, and what came with the central broker's response to the handshake.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use ring::rand::{SystemRandom, generate};
use tidegate_model::websocket::{CLOSE_NORMAL, Framing};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tungstenite::handshake::client::generate_key;

use super::socket::ByteStream;
use super::websocket_handshake::{WebSocketError, parse_response, request};
use crate::config::address::Address;

/// The largest payload of one frame to the central broker.
const FRAME_BYTES_MAX: usize = 64 << 10;
/// The most bytes of pongs that may wait to be written. Further pings get no pong.
const PONG_BYTES_MAX: usize = 4 << 10;

/// The client's side of a WebSocket.
pub struct WebSocket {
    below: Box<dyn ByteStream>,
    framing: Framing,
    /// Frames that arrived together with the handshake's response, and are not decoded yet.
    early: Vec<u8>,
    /// The close code, once the central broker has closed the WebSocket.
    end: Option<u16>,
    /// Encoded frames to write, of which the first `written` bytes are done.
    out: Vec<u8>,
    written: usize,
}

impl WebSocket {
    /// Asks the central broker at the other end of `below` for a WebSocket.
    ///
    /// # Errors
    /// The handshake has failed.
    pub async fn open(
        mut below: Box<dyn ByteStream>,
        address: &Address,
        path: &str,
    ) -> Result<Self, WebSocketError> {
        let key = generate_key();
        below.write_all(request(address, path, &key).as_bytes()).await?;
        below.flush().await?;
        let mut early = Vec::new();
        loop {
            let mut piece = [0; 1024];
            let n = below.read(&mut piece).await?;
            if n == 0 {
                return Err(WebSocketError::Closed);
            }
            early.extend_from_slice(&piece[..n]);
            if let Some(length) = parse_response(&early, &key)? {
                early.drain(..length);
                break;
            }
        }
        let seed = generate::<[u8; 8]>(&SystemRandom::new()).map_err(|_| WebSocketError::NoRandom)?;
        let framing = Framing::of_client(u64::from_ne_bytes(seed.expose()));
        Ok(Self { below, framing, early, end: None, out: Vec::new(), written: 0 })
    }

    /// Writes the pending frames. Ready when all are written.
    fn poll_out(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.out.len() {
            let n = ready!(Pin::new(&mut self.below).poll_write(cx, &self.out[self.written..]))?;
            if n == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.written += n;
        }
        self.out.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    /// Fills `buf` from `early` if that has bytes, or else with one read from the connection.
    fn poll_frames(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.early.is_empty() {
            return Pin::new(&mut self.below).poll_read(cx, buf);
        }
        let n = self.early.len().min(buf.remaining());
        buf.put_slice(&self.early[..n]);
        self.early.drain(..n);
        Poll::Ready(Ok(()))
    }

    fn send_pongs(&mut self, pongs: &[u8], cx: &mut Context<'_>) -> io::Result<()> {
        if self.out.len() - self.written + pongs.len() <= FRAME_BYTES_MAX + PONG_BYTES_MAX {
            self.out.extend_from_slice(pongs);
        }
        match self.poll_out(cx) {
            Poll::Ready(done) => done,
            Poll::Pending => Ok(()),
        }
    }
}

impl AsyncRead for WebSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        while buf.filled().len() == before {
            match self.end {
                None => {}
                Some(CLOSE_NORMAL) => break,
                Some(code) => {
                    let what = format!("the WebSocket was closed with code {code}");
                    return Poll::Ready(Err(io::Error::other(what)));
                }
            }
            ready!(self.poll_frames(cx, buf))?;
            if buf.filled().len() == before {
                break;
            }
            let mut pongs = Vec::new();
            let taken = self.framing.take(&mut buf.filled_mut()[before..], &mut pongs);
            buf.set_filled(before + taken.payload);
            self.end = taken.end;
            if !pongs.is_empty() {
                self.send_pongs(&pongs, cx)?;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for WebSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_out(cx))?;
        let n = buf.len().min(FRAME_BYTES_MAX);
        let Self { framing, out, .. } = &mut *self;
        framing.message(&buf[..n], out);
        // Report the bytes as written even if part of the frame is pending, since the caller flushes after every
        // write.
        match self.poll_out(cx) {
            Poll::Ready(Err(e)) => Poll::Ready(Err(e)),
            _ => Poll::Ready(Ok(n)),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_out(cx))?;
        Pin::new(&mut self.below).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.below).poll_shutdown(cx)
    }
}
