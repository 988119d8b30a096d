//! A client's socket, TCP or Unix, in two halves. Enums instead of trait objects: the plain path stays as
//! direct as a socket's own.

use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use bytes::BufMut;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream, tcp, unix};

#[derive(Debug)]
pub enum ClientSocket {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// The reading half of a client's socket.
#[derive(Debug)]
pub enum ReadHalf {
    Tcp(tcp::OwnedReadHalf),
    Unix(unix::OwnedReadHalf),
}

/// The writing half of a client's socket.
#[derive(Debug)]
pub enum WriteHalf {
    Tcp(tcp::OwnedWriteHalf),
    Unix(unix::OwnedWriteHalf),
}

/// A socket that is registered with no event loop, on its way to another thread.
#[derive(Debug)]
pub enum DetachedSocket {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

impl ClientSocket {
    /// Splits the socket into a half for the reading task and one for the flusher.
    pub fn split(self) -> (ReadHalf, WriteHalf) {
        match self {
            Self::Tcp(stream) => {
                let (read, write) = stream.into_split();
                (ReadHalf::Tcp(read), WriteHalf::Tcp(write))
            }
            Self::Unix(stream) => {
                let (read, write) = stream.into_split();
                (ReadHalf::Unix(read), WriteHalf::Unix(write))
            }
        }
    }

    /// Waits, without reading, until the peer has sent something or has closed the connection.
    ///
    /// # Errors
    /// When the socket is broken.
    pub(crate) async fn wait_for_input(&self) -> io::Result<()> {
        match self {
            // Peek instead of waiting for readiness, since the socket may still count as readable after an
            // earlier read.
            Self::Tcp(stream) => stream.peek(&mut [0]).await.map(drop),
            Self::Unix(stream) => stream.readable().await,
        }
    }

    /// Deregisters the socket from this thread's event loop.
    ///
    /// # Errors
    /// If the deregistration fails.
    pub fn detach(self) -> io::Result<DetachedSocket> {
        Ok(match self {
            Self::Tcp(stream) => DetachedSocket::Tcp(stream.into_std()?),
            Self::Unix(stream) => DetachedSocket::Unix(stream.into_std()?),
        })
    }
}

impl DetachedSocket {
    /// Registers the socket with this thread's event loop.
    ///
    /// # Errors
    /// If the registration fails.
    pub fn attach(self) -> io::Result<ClientSocket> {
        Ok(match self {
            Self::Tcp(stream) => ClientSocket::Tcp(TcpStream::from_std(stream)?),
            Self::Unix(stream) => ClientSocket::Unix(UnixStream::from_std(stream)?),
        })
    }
}

impl AsyncRead for ClientSocket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Unix(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Unix(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Unix(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

impl ReadHalf {
    #[inline]
    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(half) => Pin::new(half).poll_read(cx, buf),
            Self::Unix(half) => Pin::new(half).poll_read(cx, buf),
        }
    }

    /// Appends at most `bytes_max` to `buffer` and returns the count.
    pub(crate) fn poll_read_behind(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut Vec<u8>,
        bytes_max: usize,
    ) -> Poll<io::Result<usize>> {
        let mut rest = buffer.limit(bytes_max);
        match self {
            Self::Tcp(half) => pin!(half.read_buf(&mut rest)).poll(cx),
            Self::Unix(half) => pin!(half.read_buf(&mut rest)).poll(cx),
        }
    }

    /// Has TCP acknowledge what was read, without its usual delay.
    #[inline(never)]
    pub(crate) fn acknowledge(&self) {
        if let Self::Tcp(half) = self {
            // Set TCP_QUICKACK. Ignore an error, which only delays the TCP acknowledgement.
            let _ = SockRef::from(half.as_ref()).set_tcp_quickack(true);
        }
    }

    /// Waits, without reading, until the connection fails, as by a reset. A half-close is no failure, because
    /// the peer may still want its responses.
    pub async fn broken(&self) {
        // Wait for the socket's error state. Ignore the result: a failed wait also means a failed connection.
        let _ = match self {
            Self::Tcp(half) => half.ready(Interest::ERROR).await,
            Self::Unix(half) => half.ready(Interest::ERROR).await,
        };
    }
}

impl WriteHalf {
    /// Writes without blocking, and returns the number of bytes written.
    ///
    /// # Errors
    /// `WouldBlock` if the socket is full.
    #[inline]
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(half) => half.try_write(bytes),
            Self::Unix(half) => half.try_write(bytes),
        }
    }

    /// Writes several buffers without blocking, and returns the number of bytes written.
    ///
    /// # Errors
    /// `WouldBlock` if the socket is full.
    #[inline]
    pub(crate) fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Tcp(half) => half.try_write_vectored(slices),
            Self::Unix(half) => half.try_write_vectored(slices),
        }
    }

    /// Waits until the socket is writable.
    ///
    /// # Errors
    /// When the socket is broken.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        match self {
            Self::Tcp(half) => half.writable().await,
            Self::Unix(half) => half.writable().await,
        }
    }

    /// Ends one direction or both.
    pub fn shutdown(&self, how: Shutdown) {
        // Shut the socket down. Ignore an error, which means that the peer has already disconnected.
        let _ = SockRef::from(self).shutdown(how);
    }
}

impl AsFd for WriteHalf {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Tcp(half) => half.as_ref().as_fd(),
            Self::Unix(half) => half.as_ref().as_fd(),
        }
    }
}
