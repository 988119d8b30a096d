//! Bounds of the admin interface's connections: how many, how many bytes a request may have, how long an
//! exchange may take.
//!
//! The HTTP library has no limits of its own here that are small enough for a gateway, so they sit on the
//! byte stream: what a peer sends between two responses is a request and must be short; from one response to the
//! next no more than a fixed time may pass. Trickled headers, idle connections and peers that do not read end
//! that way too.
//!
//! When all permits of a TCP listener are taken, a new connection evicts an idle one, so that silent peers
//! cannot keep operators or a health check out.

use std::cmp::Reverse;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use axum::serve::Listener;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep};

/// Connections of one listener; more wait until one ends or is evicted.
pub const CONNECTIONS_MAX: usize = 32;

/// The largest request, head and body together, in bytes.
pub(crate) const REQUEST_BYTES_MAX: usize = 16 << 10;

/// The longest time from accepting a connection to the first write, and between two writes, in milliseconds.
pub(crate) const EXCHANGE_MILLIS_MAX: u64 = 30_000;

/// How long a connection that has sent nothing is safe from eviction.
const SILENT_GRACE: Duration = Duration::from_millis(200);

/// How long any other connection is safe after it was accepted or written to.
const IDLE_GRACE: Duration = Duration::from_secs(2);

/// A listener that admits [`CONNECTIONS_MAX`] connections at a time.
#[derive(Debug)]
pub(crate) struct CappedListener<L: Listener> {
    listener: L,
    /// Gives the host of a peer. `None`: no connection is evicted.
    host_of: Option<fn(&L::Addr) -> IpAddr>,
    /// The connections that may be evicted, with their hosts.
    open: Vec<(IpAddr, Weak<Mutex<ConnectionActivity>>)>,
    permits: Arc<Semaphore>,
    exchange_timeout: Duration,
    request_bytes_max: usize,
}

impl<L: Listener> CappedListener<L> {
    /// Admits connections of `listener`.
    pub(crate) fn new(listener: L) -> Self {
        Self::with(listener, CONNECTIONS_MAX, Duration::from_millis(EXCHANGE_MILLIS_MAX))
    }

    fn with(listener: L, connections_max: usize, exchange_timeout: Duration) -> Self {
        let permits = Arc::new(Semaphore::new(connections_max));
        Self {
            listener,
            host_of: None,
            open: Vec::new(),
            permits,
            exchange_timeout,
            request_bytes_max: REQUEST_BYTES_MAX,
        }
    }

    /// Sets the size of the largest request, in bytes.
    pub(crate) fn for_requests_of(self, request_bytes_max: usize) -> Self {
        Self { request_bytes_max, ..self }
    }

    /// Evicts idle connections for new ones.
    pub(crate) fn evicting(self, host_of: fn(&L::Addr) -> IpAddr) -> Self {
        Self { host_of: Some(host_of), ..self }
    }

    async fn permit(&mut self) -> OwnedSemaphorePermit {
        loop {
            self.open.retain(|(_, activity)| activity.strong_count() > 0);
            let next = if self.permits.available_permits() == 0 { self.evict() } else { None };
            let freed = Arc::clone(&self.permits).acquire_owned();
            let until = next.unwrap_or_else(|| Instant::now() + IDLE_GRACE);
            if let Ok(permit) = tokio::time::timeout_at(until, freed).await {
                return permit.expect("the semaphore is never closed");
            }
        }
    }

    /// Evicts a connection of the host with the most connections: a silent one, or else the one idle longest.
    /// If that connection is still in its grace period, returns the end of the period instead.
    fn evict(&mut self) -> Option<Instant> {
        let count = |host: IpAddr| self.open.iter().filter(|(other, _)| *other == host).count();
        let open = self.open.iter().enumerate();
        let open = open.filter_map(|(at, (host, activity))| Some((at, *host, activity.upgrade()?)));
        let (at, _, activity) = open.min_by_key(|(_, host, activity)| {
            let activity = lock(activity);
            (Reverse(count(*host)), !activity.is_silent, activity.since)
        })?;
        let mut activity = lock(&activity);
        let safe_until = activity.since + if activity.is_silent { SILENT_GRACE } else { IDLE_GRACE };
        if safe_until > Instant::now() {
            return Some(safe_until);
        }
        activity.is_evicted = true;
        activity.waker.wake_by_ref();
        self.open.swap_remove(at);
        None
    }
}

/// What a listener knows of one of its connections.
#[derive(Debug)]
struct ConnectionActivity {
    /// When the connection was accepted, or last written to.
    since: Instant,
    /// Whether the peer has not yet sent a byte of a request.
    is_silent: bool,
    is_evicted: bool,
    /// Wakes the connection's task.
    waker: Waker,
}

fn lock(activity: &Mutex<ConnectionActivity>) -> MutexGuard<'_, ConnectionActivity> {
    // Ignore a poisoned lock: each field is valid on its own.
    activity.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<L: Listener> Listener for CappedListener<L> {
    type Io = GuardedStream<L::Io>;
    type Addr = L::Addr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        let (io, address) = self.listener.accept().await;
        let permit = self.permit().await;
        let guarded = GuardedStream::new(io, self.exchange_timeout, self.request_bytes_max, permit);
        if let Some(host_of) = self.host_of {
            self.open.push((host_of(&address), Arc::downgrade(&guarded.activity)));
        }
        (guarded, address)
    }

    fn local_addr(&self) -> io::Result<Self::Addr> {
        self.listener.local_addr()
    }
}

/// A byte stream with the bounds of one connection.
#[derive(Debug)]
pub(crate) struct GuardedStream<S> {
    pub(super) io: S,
    exchange_timeout: Duration,
    deadline: Pin<Box<Sleep>>,
    request_bytes: usize,
    request_bytes_max: usize,
    activity: Arc<Mutex<ConnectionActivity>>,
    _permit: OwnedSemaphorePermit,
}

impl<S> GuardedStream<S> {
    fn new(
        io: S,
        exchange_timeout: Duration,
        request_bytes_max: usize,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        let deadline = Box::pin(tokio::time::sleep(exchange_timeout));
        let waker = Waker::noop().clone();
        let activity =
            ConnectionActivity { since: Instant::now(), is_silent: true, is_evicted: false, waker };
        let activity = Arc::new(Mutex::new(activity));
        Self {
            io,
            exchange_timeout,
            deadline,
            request_bytes: 0,
            request_bytes_max,
            activity,
            _permit: permit,
        }
    }

    fn check_deadline(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let mut activity = lock(&self.activity);
        if activity.is_evicted {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "a new connection needs its permit"));
        }
        activity.waker.clone_from(context.waker());
        match self.deadline.as_mut().poll(context) {
            Poll::Ready(()) => Err(io::Error::new(io::ErrorKind::TimedOut, "the request timed out")),
            Poll::Pending => Ok(()),
        }
    }

    fn on_written(&mut self, written: usize) {
        if written > 0 {
            self.request_bytes = 0;
            lock(&self.activity).since = Instant::now();
            self.deadline.as_mut().reset(Instant::now() + self.exchange_timeout);
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for GuardedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_deadline(context)?;
        let before = buffer.filled().len();
        std::task::ready!(Pin::new(&mut self.io).poll_read(context, buffer))?;
        self.request_bytes += buffer.filled().len() - before;
        if self.request_bytes > 0 {
            lock(&self.activity).is_silent = false;
        }
        if self.request_bytes > self.request_bytes_max {
            // Undo the read in the buffer: `AsyncRead` must not fill it when it returns an error.
            buffer.set_filled(before);
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, "the request is too large")));
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for GuardedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_deadline(context)?;
        let written = std::task::ready!(Pin::new(&mut self.io).poll_write(context, bytes))?;
        self.on_written(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_deadline(context)?;
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_deadline(context)?;
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    fn run(test: impl Future<Output = ()>) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { tokio::time::timeout(Duration::from_secs(20), test).await.unwrap() });
    }

    async fn capped(
        connections_max: usize,
        exchange_ms: u64,
    ) -> (CappedListener<TcpListener>, std::net::SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (CappedListener::with(listener, connections_max, Duration::from_millis(exchange_ms)), address)
    }

    #[test]
    fn a_connection_above_the_cap_is_admitted_when_another_one_ends() {
        run(async {
            let (mut listener, address) = capped(1, 20_000).await;
            let _first = TcpStream::connect(address).await.unwrap();
            let _second = TcpStream::connect(address).await.unwrap();
            let (served, _) = listener.accept().await;
            let second = tokio::spawn(async move {
                listener.accept().await;
            });
            tokio::task::yield_now().await;
            assert!(!second.is_finished());
            drop(served);
            second.await.unwrap();
        });
    }

    #[test]
    fn a_request_that_does_not_end_is_cut_off() {
        run(async {
            let (mut listener, address) = capped(1, 20_000).await;
            let mut peer = TcpStream::connect(address).await.unwrap();
            let (mut served, _) = listener.accept().await;
            let writer = tokio::spawn(async move {
                let _refused = peer.write_all(&vec![b'x'; REQUEST_BYTES_MAX + 1]).await;
                peer
            });
            let error = served.read_to_end(&mut Vec::new()).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            writer.await.unwrap();
        });
    }

    #[test]
    fn a_peer_that_says_nothing_is_cut_off() {
        run(async {
            let (mut listener, address) = capped(1, 50).await;
            let _peer = TcpStream::connect(address).await.unwrap();
            let (mut served, _) = listener.accept().await;
            let error = served.read_u8().await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        });
    }

    #[test]
    fn a_new_connection_evicts_a_silent_one_and_not_an_older_one_that_has_sent_a_request() {
        run(async {
            let (listener, address) = capped(2, 60_000).await;
            let mut listener = listener.evicting(std::net::SocketAddr::ip);
            let mut asking = TcpStream::connect(address).await.unwrap();
            let (mut served, _) = listener.accept().await;
            asking.write_u8(1).await.unwrap();
            served.read_u8().await.unwrap();
            let _silent = TcpStream::connect(address).await.unwrap();
            let (mut silent, _) = listener.accept().await;
            let evicted = tokio::spawn(async move { silent.read_u8().await.unwrap_err().kind() });
            let _new = TcpStream::connect(address).await.unwrap();
            listener.accept().await;
            assert_eq!(evicted.await.unwrap(), io::ErrorKind::TimedOut);
            served.write_u8(2).await.unwrap();
        });
    }
}
