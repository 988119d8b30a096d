//! The TCP socket below a connection's TLS, WebSocket and proxy layers: its bytes on the uplink, its send
//! queue, and its reset.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use socket2::{SockRef, Socket};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};

use super::meter::{ByteMeter, ConnectionTally, LOCAL_MAX};
use super::sock_diag::{SockDiagRequest, SocketReading};
use crate::WireBytes;

/// Reads of a new connection after each of which the kernel is asked. A peer that rejects a handshake or a
/// login often resets the connection, and the kernel tells nothing about it afterwards.
const CHECKED_READS: u8 = 8;

/// The two ends of a TCP connection.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionAddresses {
    pub local: SocketAddr,
    pub peer: SocketAddr,
}

/// A TCP connection whose bytes count in a [`ByteMeter`], unless both its route and the interface over which it
/// was opened are unmetered.
#[derive(Debug)]
pub struct MeteredStream {
    stream: TcpStream,
    connection: Arc<Connection>,
    checked_reads_left: u8,
}

impl MeteredStream {
    /// Connects `socket` to `peer`, over `interface` if that is known. The attempt counts too if it fails, or if the future is dropped.
    ///
    /// # Errors
    /// Those of connect(2).
    pub async fn connect(
        socket: TcpSocket,
        peer: SocketAddr,
        interface: Option<String>,
        meter: &ByteMeter,
    ) -> io::Result<Self> {
        let state = State {
            tally: ConnectionTally::new(peer.is_ipv4()),
            phase: Phase::Connecting,
            is_metered: meter.counts(interface.as_deref()),
            counted: WireBytes::default(),
        };
        let connection = Arc::new(Connection {
            socket: SockRef::from(&socket).try_clone().ok(),
            peer,
            opened_over: interface,
            request: OnceLock::new(),
            meter: meter.clone(),
            state: Mutex::new(state),
            began: Instant::now(),
        });
        let result = socket.connect(peer).await;
        connection.end_handshake(result.as_ref().err());
        Ok(Self { stream: result?, connection, checked_reads_left: CHECKED_READS })
    }

    /// The underlying stream, for setting socket options.
    pub fn tcp(&self) -> &TcpStream {
        &self.stream
    }

    /// A handle that stays usable when other layers own the stream.
    pub fn handle(&self) -> TcpHandle {
        TcpHandle(Some(Arc::clone(&self.connection)))
    }

    fn count_written(&self, bytes: usize) -> usize {
        self.connection.change(|state| state.tally.handle_written(bytes));
        bytes
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionReset) {
            self.connection.change(|state| state.tally.handle_reset());
        }
        result?;
        self.connection.change(|state| state.tally.handle_read(buffer.filled().len() - before));
        if self.checked_reads_left > 0 {
            self.checked_reads_left -= 1;
            self.connection.read_kernel();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MeteredStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes).map_ok(|bytes| self.count_written(bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices).map_ok(|bytes| self.count_written(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Read the kernel's TCP counters before the shutdown, since they are gone once both sides have closed.
        self.connection.read_kernel();
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Refers to the socket of a [`MeteredStream`]. The connection stays open until both are dropped.
#[derive(Debug, Default)]
pub struct TcpHandle(Option<Arc<Connection>>);

impl TcpHandle {
    /// Bytes that were written and that the peer has not acknowledged. `None`: the kernel does not tell.
    /// The same reading corrects the meter.
    pub fn unacked_bytes(&self) -> Option<usize> {
        Some(self.reading()?.unacked_bytes)
    }

    /// The whole reading behind [`unacked_bytes`](Self::unacked_bytes).
    pub fn reading(&self) -> Option<SocketReading> {
        self.0.as_ref()?.read_kernel()
    }

    /// The addresses of the connection, while it is open.
    pub fn ends(&self) -> Option<ConnectionAddresses> {
        let socket = self.0.as_ref()?.socket.as_ref()?;
        Some(ConnectionAddresses {
            local: socket.local_addr().ok()?.as_socket()?,
            peer: socket.peer_addr().ok()?.as_socket()?,
        })
    }

    /// The interface over which the connection was opened, if it is known.
    pub fn opened_over(&self) -> Option<String> {
        self.0.as_ref()?.opened_over.clone()
    }

    /// Prices all further bytes, which leave by this interface. Without a route, none can cross another interface.
    pub fn set_route(&self, interface: Option<&str>) {
        let Some(connection) = &self.0 else { return };
        // Read the kernel's counters first, so that the bytes so far are priced by the old interface.
        connection.read_kernel();
        let Connection { meter, opened_over, .. } = &**connection;
        let is_metered =
            meter.counts(opened_over.as_deref()) || (interface.is_some() && meter.counts(interface));
        connection.change(|state| state.is_metered = is_metered);
    }

    /// Sets how long sent bytes may stay unacknowledged before the kernel drops the connection.
    pub fn set_user_timeout(&self, timeout: Duration) {
        #[cfg(target_os = "linux")]
        if let Some(socket) = self.0.as_ref().and_then(|connection| connection.socket.as_ref()) {
            // Set TCP_USER_TIMEOUT, and ignore errors: it fails only for a connection that has ended.
            drop(socket.set_tcp_user_timeout(Some(timeout)));
        }
    }

    /// Discards what the peer has not acknowledged, and sends RST. After an ordinary close the kernel would
    /// go on sending it, in front of the next login.
    pub fn abort(&self) {
        let Some(connection) = &self.0 else { return };
        let Some(socket) = &connection.socket else { return };
        if self.unacked_bytes() == Some(0) {
            return;
        }

        // Reset the connection at once by a disconnect, which works on Linux. SO_LINGER resets it only at the
        // last close, which can be late: a starting `password_command` has a copy of each descriptor until its
        // exec.
        let is_reset = rustix::net::connect_unspec(socket).is_ok();
        if is_reset || socket.set_linger(Some(Duration::ZERO)).is_ok() {
            connection.change(|state| {
                state.tally.handle_aborted();
                state.phase = Phase::Counted;
            });
        }
    }
}

#[derive(Debug)]
struct Connection {
    /// A second descriptor, so that the last reading comes before the close. `None`: none was free, and the
    /// count is an estimate.
    socket: Option<Socket>,
    peer: SocketAddr,
    opened_over: Option<String>,
    /// Made at the first reading, when the socket has its own address.
    request: OnceLock<Option<SockDiagRequest>>,
    meter: ByteMeter,
    state: Mutex<State>,
    began: Instant,
}

#[derive(Debug)]
struct State {
    tally: ConnectionTally,
    phase: Phase,
    is_metered: bool,
    /// The part of the tally that is in the meter.
    counted: WireBytes,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Connecting,
    Open,
    /// The tally is final.
    Counted,
}

impl Connection {
    fn end_handshake(&self, error: Option<&io::Error>) {
        let elapsed = self.began.elapsed();
        self.change(|state| {
            state.phase = if error.is_none() { Phase::Open } else { Phase::Counted };
            match error.map(io::Error::kind) {
                None => state.tally.handle_connected(elapsed),
                // Count no bytes for an immediate local error such as a missing route, since no SYN has left.
                Some(kind) if kind != io::ErrorKind::ConnectionRefused && elapsed < LOCAL_MAX => {}
                Some(_) => state.tally.handle_rejected(elapsed),
            }
        });
    }

    fn ask_kernel(&self) -> Option<SocketReading> {
        self.request.get_or_init(|| SockDiagRequest::new(self.socket.as_ref()?, self.peer)).as_ref()?.read()
    }

    /// Takes a reading from the kernel, and corrects the tally with it.
    fn read_kernel(&self) -> Option<SocketReading> {
        let reading = self.ask_kernel()?;
        if let Some(counters) = &reading.counters {
            self.change(|state| state.tally.handle_reading(counters));
        }
        Some(reading)
    }

    /// Runs `change` on the state, and applies the tally's difference to the meter if the interface is metered.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let before = state.tally.total();
        let result = change(&mut state);
        if state.is_metered {
            // Apply the tally's change to the metered count. Saturate, since a reading can also lower unmetered
            // bytes.
            let after = state.tally.total();
            let counted = WireBytes {
                sent: (state.counted.sent + after.sent).saturating_sub(before.sent),
                received: (state.counted.received + after.received).saturating_sub(before.received),
            };
            self.meter.replace(std::mem::replace(&mut state.counted, counted), counted);
        }
        result
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        match self.change(|state| state.phase) {
            Phase::Connecting => {
                let counters = self.ask_kernel().and_then(|reading| reading.counters);
                self.change(|state| state.tally.handle_no_response(self.began.elapsed(), counters.as_ref()));
            }
            Phase::Open => _ = self.read_kernel(),
            Phase::Counted => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use tidegate_model::testing::say_skipped;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    async fn pair(meter: &ByteMeter) -> (MeteredStream, TcpStream) {
        pair_over(None, meter).await
    }

    async fn pair_over(interface: Option<&str>, meter: &ByteMeter) -> (MeteredStream, TcpStream) {
        crate::io::sock_diag::detect();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        let peer = listener.local_addr().unwrap();
        let near = MeteredStream::connect(socket, peer, interface.map(str::to_owned), meter).await.unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    /// A connection whose peer has not read, with full buffers.
    async fn stalled() -> (MeteredStream, TcpStream, usize) {
        let (near, far) = pair(&ByteMeter::default()).await;
        near.tcp().writable().await.unwrap();
        let written = std::iter::from_fn(|| near.tcp().try_write(&[0; 1 << 16]).ok()).sum();
        (near, far, written)
    }

    /// 200 requests of 10 bytes, each with an answer of 30.
    async fn converse(near: &mut MeteredStream, far: &mut TcpStream) {
        for _ in 0..200 {
            near.write_all(&[0; 10]).await.unwrap();
            far.read_exact(&mut [0; 10]).await.unwrap();
            far.write_all(&[0; 30]).await.unwrap();
            near.read_exact(&mut [0; 30]).await.unwrap();
        }
    }

    /// Emulators and minimal kernels lack sock_diag. Where `ss` can use it, the test fails instead.
    #[track_caller]
    fn skip_without_sock_diag() {
        let ss = std::process::Command::new("ss").arg("-tin").output();
        let is_usable = ss.is_ok_and(|ss| ss.status.success() && ss.stderr.is_empty());
        let has_sock_diag = cfg!(target_arch = "x86_64") && is_usable;
        assert!(!has_sock_diag, "the kernel answers `ss`, but not us");
        say_skipped("it needs the kernel's sock_diag");
    }

    #[tokio::test]
    async fn the_send_queue_holds_what_the_peer_has_not_taken() {
        let (near, mut far, written) = stalled().await;
        let handle = near.handle();
        let Some(unacked) = handle.unacked_bytes() else { return skip_without_sock_diag() };
        assert!((1..=written).contains(&unacked), "{unacked} of {written}");
        far.read_exact(&mut vec![0; written]).await.unwrap();
        assert!(handle.unacked_bytes().unwrap() < unacked);
    }

    #[tokio::test]
    async fn an_aborted_connection_sends_nothing_more() {
        let (near, mut far, written) = stalled().await;
        let _held_by_a_starting_command = SockRef::from(near.tcp()).try_clone().unwrap();
        near.handle().abort();
        drop(near);
        let mut read = Vec::new();
        let end = tokio::time::timeout(Duration::from_secs(10), far.read_to_end(&mut read)).await.unwrap();
        assert_eq!(end.unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert!(read.len() < written);
    }

    /// `ss` reads the counters of the peer's socket, with its own knowledge of their layout.
    #[tokio::test]
    async fn the_count_is_what_the_peer_has_seen_with_the_headers_of_each_segment() {
        let meter = ByteMeter::default();
        let (mut near, mut far) = pair(&meter).await;
        converse(&mut near, &mut far).await;
        if near.handle().unacked_bytes().is_none() {
            return skip_without_sock_diag();
        }
        let from = far.local_addr().unwrap();
        let to = far.peer_addr().unwrap();
        let ends = ["-tino", "src", &from.to_string(), "dst", &to.to_string()];
        let Ok(ss) = std::process::Command::new("ss").args(ends).output() else {
            return say_skipped("ss is missing");
        };
        let words = String::from_utf8(ss.stdout).unwrap();
        let header = if words.split_whitespace().any(|word| word == "ts") { 52 } else { 40 };
        let sum = meter.sum();
        for (counted, payload, key) in [(sum.sent, 2000, "segs_in:"), (sum.received, 6000, "segs_out:")] {
            let segments = words.split_whitespace().find_map(|word| word.strip_prefix(key)).unwrap();
            let seen = payload + segments.parse::<u64>().unwrap() * header;
            assert!((seen..seen * 105 / 100).contains(&counted), "{counted} for {seen}: {words}");
        }
    }

    #[tokio::test]
    async fn a_connection_that_is_reset_before_a_reading_counts_all_the_same() {
        let meter = ByteMeter::default();
        let (mut near, mut far) = pair(&meter).await;
        converse(&mut near, &mut far).await;
        SockRef::from(&far).set_linger(Some(Duration::ZERO)).unwrap();
        drop(far);
        assert!(near.read(&mut [0]).await.is_err());
        drop(near);
        let sum = meter.sum();
        assert!(sum.sent > 200 * (10 + 40) && sum.received > 200 * (30 + 40), "{sum:?}");
    }

    #[tokio::test]
    async fn bytes_are_free_only_on_a_free_route_of_a_connection_that_was_opened_free() {
        let meter = ByteMeter::new(&["wlan0".to_owned()]);
        let (wifi, sim) = (Some("wlan0"), Some("wwan0"));
        for opened_over in [wifi, sim, None] {
            let (mut near, mut far) = pair_over(opened_over, &meter).await;
            for route in [wifi, sim, wifi, None] {
                near.handle().set_route(route);
                let before = meter.sum().sent;
                converse(&mut near, &mut far).await;
                let sent = meter.sum().sent - before;
                let is_right = if opened_over == wifi && route != sim { sent == 0 } else { sent > 200 * 50 };
                assert!(is_right, "{sent} bytes by {route:?}, opened over {opened_over:?}");
            }
        }
    }

    #[tokio::test]
    async fn a_refused_attempt_counts_its_syn_and_the_answer() {
        let meter = ByteMeter::default();
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        assert!(MeteredStream::connect(socket, closed.local_addr().unwrap(), None, &meter).await.is_err());
        assert!(meter.sum().sent >= 60 && meter.sum().received >= 40, "{:?}", meter.sum());
    }
}
