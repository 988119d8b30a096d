//! The TCP socket below a connection's TLS, WebSocket and proxy layers: its send queue, and its reset.
//!
//! The length of the send queue comes from sock_diag(7), as `ss` reads it. The ioctl for it would need
//! `unsafe`, and `/proc/net/tcp` lists every connection of the machine for each reading.

use std::time::Duration;

use socket2::{SockRef, Socket};
use tokio::net::TcpStream;

/// A second descriptor of a TCP socket. The connection stays open until both are dropped.
#[derive(Debug, Default)]
pub struct TcpHandle(Option<Socket>);

impl TcpHandle {
    /// Without a free descriptor the handle knows nothing and does nothing.
    pub fn of(stream: &TcpStream) -> Self {
        Self(SockRef::from(stream).try_clone().ok())
    }

    /// Bytes that were written and that the peer has not acknowledged. `None`: the kernel does not tell.
    pub fn unacked_bytes(&self) -> Option<usize> {
        send_queue(self.0.as_ref()?)
    }

    /// Makes the close discard what the peer has not acknowledged, and send RST. After an ordinary close the
    /// kernel would go on sending it, in front of the next login.
    pub fn abort(&self) {
        if let Some(socket) = self.0.as_ref().filter(|_| self.unacked_bytes() != Some(0)) {
            // This fails only for a connection that is gone already.
            drop(socket.set_linger(Some(Duration::ZERO)));
        }
    }
}

#[cfg(not(target_os = "linux"))]
fn send_queue(_: &Socket) -> Option<usize> {
    None
}

#[cfg(target_os = "linux")]
use sock_diag::send_queue;

/// The layouts are those of `linux/netlink.h` and `linux/inet_diag.h`.
#[cfg(target_os = "linux")]
mod sock_diag {
    use std::io::Read;
    use std::net::{IpAddr, SocketAddr};

    use bytes::BufMut;
    use socket2::{Domain, Protocol, Socket, Type};

    const AF_INET: u8 = 2;
    const AF_INET6: u8 = 10;
    const AF_NETLINK: i32 = 16;
    const IPPROTO_TCP: u8 = 6;
    const NETLINK_SOCK_DIAG: i32 = 4;
    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    const NLM_F_REQUEST: u16 = 1;
    /// `nlmsghdr` and `inet_diag_req_v2`.
    const REQUEST_BYTES: u32 = 16 + 56;
    /// Offset of `nlmsg_type` in the reply.
    const TYPE_AT: usize = 4;
    /// Offset of `idiag_wqueue` in the reply.
    const WQUEUE_AT: usize = 16 + 60;

    pub(crate) fn send_queue(tcp: &Socket) -> Option<usize> {
        let (local, peer) = (tcp.local_addr().ok()?.as_socket()?, tcp.peer_addr().ok()?.as_socket()?);
        let interface = if peer.is_ipv4() { tcp.device_index_v4() } else { tcp.device_index_v6() };
        let interface = interface.ok().flatten().map_or(0, u32::from);
        let (domain, protocol) = (Domain::from(AF_NETLINK), Protocol::from(NETLINK_SOCK_DIAG));
        let mut netlink = Socket::new(domain, Type::DGRAM.nonblocking(), Some(protocol)).ok()?;
        // The kernel queues its reply before this call returns.
        netlink.send(&request(local, peer, interface)).ok()?;
        let mut reply = [0; 256];
        let length = netlink.read(&mut reply).ok()?;
        let reply = &reply[..length];
        let kind = u16::from_ne_bytes(*reply.get(TYPE_AT..)?.first_chunk()?);
        let bytes = u32::from_ne_bytes(*reply.get(WQUEUE_AT..)?.first_chunk()?);
        (kind == SOCK_DIAG_BY_FAMILY).then_some(bytes as usize)
    }

    /// Asks for the one socket with these ends.
    fn request(local: SocketAddr, peer: SocketAddr, interface: u32) -> Vec<u8> {
        let mut out = Vec::with_capacity(REQUEST_BYTES as usize);
        out.put_u32_ne(REQUEST_BYTES);
        out.put_u16_ne(SOCK_DIAG_BY_FAMILY);
        out.put_u16_ne(NLM_F_REQUEST);
        // Sequence number and port of the sender.
        out.put_bytes(0, 8);
        out.put_slice(&[if peer.is_ipv4() { AF_INET } else { AF_INET6 }, IPPROTO_TCP, 0, 0]);
        // In any state.
        out.put_u32_ne(u32::MAX);
        out.put_u16(local.port());
        out.put_u16(peer.port());
        for end in [local, peer] {
            match end.ip() {
                IpAddr::V4(ip) => {
                    out.put_slice(&ip.octets());
                    out.put_bytes(0, 12);
                }
                IpAddr::V6(ip) => out.put_slice(&ip.octets()),
            }
        }
        out.put_u32_ne(interface);
        // INET_DIAG_NOCOOKIE.
        out.put_bytes(0xff, 8);
        out
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;

    /// A connection whose peer has not read, with full buffers.
    async fn stalled() -> (TcpStream, TcpStream, usize) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (far, _) = listener.accept().await.unwrap();
        near.writable().await.unwrap();
        let written = std::iter::from_fn(|| near.try_write(&[0; 1 << 16]).ok()).sum();
        (near, far, written)
    }

    /// Emulators and minimal kernels lack sock_diag.
    fn has_sock_diag() -> bool {
        let ss = std::process::Command::new("ss").arg("-tin").output();
        cfg!(target_arch = "x86_64") && ss.is_ok_and(|ss| ss.status.success() && ss.stderr.is_empty())
    }

    #[tokio::test]
    async fn the_send_queue_holds_what_the_peer_has_not_taken() {
        let (near, mut far, written) = stalled().await;
        let handle = TcpHandle::of(&near);
        let Some(unacked) = handle.unacked_bytes() else { return assert!(!has_sock_diag()) };
        assert!((1..=written).contains(&unacked), "{unacked} of {written}");
        far.read_exact(&mut vec![0; written]).await.unwrap();
        assert!(handle.unacked_bytes().unwrap() < unacked);
    }

    #[tokio::test]
    async fn an_aborted_connection_sends_nothing_more() {
        let (near, mut far, written) = stalled().await;
        TcpHandle::of(&near).abort();
        drop(near);
        let mut read = Vec::new();
        let end = far.read_to_end(&mut read).await;
        assert_eq!(end.unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert!(read.len() < written);
    }
}
