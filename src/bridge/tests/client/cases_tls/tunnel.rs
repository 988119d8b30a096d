//! Ways out of a plant: proxies, ALPN, WebSocket, and the address that a connection comes from.

use futures_util::{SinkExt, StreamExt};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::server::{Request, Response};

use super::proxy::FakeProxy;
use super::{Ca, tls_config};
use crate::config::kind::ProtocolKind;
use crate::config::proxy::{Proxy, ProxyKind};
use crate::config::{Secret, TlsConfig};
use crate::status::LinkState;
use crate::tests::client::upstream::{Peer, Upstream};
use crate::tests::client::*;

const KINDS: [ProxyKind; 2] = [ProxyKind::Http, ProxyKind::Socks5];

/// A name that nobody here can look up.
fn behind(proxy: Proxy, port: u16) -> LinkConfig {
    let mut config = config(MqttVersion::V5, port);
    config.addresses[0].host = "cloud.example".into();
    config.connect_timeout_millis = 2_000;
    LinkConfig { proxy: Some(proxy), ..config }
}

/// It tries again only when it is asked to, so that the status keeps what the first attempt has found.
fn patient(config: LinkConfig) -> LinkConfig {
    LinkConfig { backoff_min_millis: 600_000, backoff_max_millis: 600_000, ..config }
}

fn no_lookup() -> Lookup {
    Arc::new(|host, _| Err(std::io::Error::other(format!("{host} must not be looked up"))))
}

#[tokio::test]
async fn messages_go_through_a_proxy_that_looks_the_name_up() {
    for kind in KINDS {
        let upstream = Upstream::start(MqttVersion::V5).await;
        let proxy = FakeProxy::with_password(kind, "s3cret").await;
        let own = Proxy { password: Some(Secret("s3cret".into())), ..proxy.config() };
        let link = Running::start_with(behind(own, upstream.port()), no_lookup());
        link.broker.enqueue_numbers(0..200);
        let mut peer = upstream.login().await;
        assert_eq!(peer.serve(200).await.len(), 200);
        link.broker.until_settled(200).await;
        assert_eq!(*proxy.asked.lock().unwrap(), [format!("cloud.example:{}", upstream.port())]);
        link.stop().await;
    }
}

#[tokio::test]
async fn a_server_that_speaks_first_may_do_so_in_one_piece_with_the_proxys_answer() {
    let greeting = b"INFO {\"server_id\":\"S\",\"client_id\":7,\"headers\":true}\r\nPONG\r\n";
    let opened = [&b"HTTP/1.1 200 OK\r\n\r\n"[..], &[5, 0, 5, 0, 0, 1, 127, 0, 0, 1, 0, 80][..]];
    for (kind, opened) in KINDS.into_iter().zip(opened) {
        let proxy = FakeProxy::that_says(kind, [opened, &greeting[..]].concat()).await;
        let out = vec![Rule { is_dotted: true, ..Rule::default() }];
        let config = LinkConfig { kind: ProtocolKind::Nats, out, ..behind(proxy.config(), 4222) };
        let link = Running::start_with(patient(config), no_lookup());
        link.until("up", |s| s.state == LinkState::Up).await;
        link.stop().await;
    }
}

#[tokio::test]
async fn a_refused_login_is_named_and_a_new_password_in_the_file_is_taken_without_a_restart() {
    for kind in KINDS {
        let upstream = Upstream::start(MqttVersion::V5).await;
        let proxy = FakeProxy::with_password(kind, "new").await;
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("password");
        std::fs::write(&file, "old\n").unwrap();
        let own = Proxy { password_file: Some(file.clone()), ..proxy.config() };
        let link = Running::start_with(patient(behind(own, upstream.port())), no_lookup());
        let failed = link.until("a refused login", |s| s.last_error.is_some()).await;
        let error = failed.last_error.unwrap();
        assert!(error.starts_with("the proxy rejects the login"), "{error}");
        std::fs::write(&file, "new\n").unwrap();
        link.status.ask_retry();
        let _peer = upstream.login().await;
        link.until("up", |s| s.state == LinkState::Up).await;
        link.stop().await;
    }
}

#[tokio::test]
async fn tls_goes_from_end_to_end_through_a_proxy() {
    for kind in KINDS {
        let ca = Ca::new();
        let upstream = Upstream::start(MqttVersion::V5).await;
        let acceptor = ca.acceptor("cloud.example", false);
        let proxy = FakeProxy::with_password(kind, "").await;
        let mut config = tls_config(MqttVersion::V5, upstream.port(), ca.trust());
        config.addresses[0].host = "cloud.example".into();
        config.proxy = Some(proxy.config());
        let link = Running::start_with(config, no_lookup());
        let (stream, _) = upstream.listener.accept().await.unwrap();
        let mut peer = Peer::new(acceptor.accept(stream).await.unwrap(), MqttVersion::V5);
        peer.expect(1).await;
        peer.connack(0, &[], false).await;
        link.until("up", |s| s.state == LinkState::Up).await;
        link.stop().await;
    }
}

#[tokio::test]
async fn a_socks5_proxy_that_takes_no_names_gets_the_address() {
    let upstream = Upstream::start(MqttVersion::V5).await;
    let proxy = FakeProxy::with_password(ProxyKind::Socks5, "").await;
    let mut config = behind(proxy.config(), upstream.port());
    config.addresses[0].host = "far.example".into();
    let lookup: Lookup = Arc::new(|_, port| Ok(vec![([127, 0, 0, 1], port).into()]));
    let link = Running::start_with(config, lookup);
    let _peer = upstream.login().await;
    let asked = proxy.asked.lock().unwrap().clone();
    let port = upstream.port();
    assert_eq!(asked, [format!("far.example:{port}"), format!("127.0.0.1:{port}")]);
    link.stop().await;
}

#[tokio::test]
async fn a_proxy_that_hangs_or_talks_without_end_costs_one_attempt_and_is_named() {
    let megabytes = [b"HTTP/1.1 200 OK\r\nX: ".to_vec(), vec![b'x'; 8 << 20]].concat();
    for (kind, answer, part) in [
        (ProxyKind::Http, Vec::new(), "did not connect to cloud.example:9 within 300 ms"),
        (ProxyKind::Socks5, Vec::new(), "did not connect to cloud.example:9 within 300 ms"),
        (ProxyKind::Http, megabytes, "is too long"),
        (ProxyKind::Http, b"\x05\x00 rubbish".to_vec(), "write socks5://"),
        (ProxyKind::Socks5, vec![0xee; 1 << 20], "does not speak SOCKS5"),
    ] {
        let proxy = FakeProxy::that_says(kind, answer).await;
        let config = LinkConfig { connect_timeout_millis: 300, ..behind(proxy.config(), 9) };
        let link = Running::start_with(config, no_lookup());
        let failed = link.until("two failures", |s| s.counters.failures >= 2).await;
        let error = failed.last_error.unwrap();
        assert!(error.contains(part), "{error}");
        link.stop().await;
    }
}

#[tokio::test]
async fn a_proxy_that_is_not_there_is_named() {
    let port = Upstream::start(MqttVersion::V5).await.port();
    let proxy = Proxy::parse(&format!("http://127.0.0.1:{port}")).unwrap();
    let link = Running::start(behind(proxy, 9));
    let error = link.until("an error", |s| s.last_error.is_some()).await.last_error.unwrap();
    assert!(error.starts_with(&format!("the proxy http://127.0.0.1:{port} is unreachable")), "{error}");
    link.stop().await;
}

#[tokio::test]
async fn the_protocol_that_alpn_names_is_asked_for_and_a_refusal_is_explained() {
    let ca = Ca::new();
    for (offered, part) in [("x-amzn-mqtt-ca", None), ("mqtt", Some("the protocol that `alpn` names"))] {
        let upstream = Upstream::start(MqttVersion::V5).await;
        let acceptor = ca.acceptor("127.0.0.1", false);
        let mut server = (**acceptor.config()).clone();
        server.alpn_protocols = vec![b"x-amzn-mqtt-ca".to_vec()];
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(server));
        let tls = TlsConfig { alpn: Some(offered.into()), ..ca.trust() };
        let link = Running::start(tls_config(MqttVersion::V5, upstream.port(), tls));
        let (stream, _) = upstream.listener.accept().await.unwrap();
        match (acceptor.accept(stream).await, part) {
            (Ok(stream), None) => {
                assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"x-amzn-mqtt-ca"[..]));
                Peer::new(stream, MqttVersion::V5).expect(1).await;
            }
            (Err(_), Some(part)) => {
                let error = link.until("an error", |s| s.last_error.is_some()).await.last_error.unwrap();
                assert!(error.contains(part), "{error}");
            }
            (other, _) => panic!("{other:?}"),
        }
        link.stop().await;
    }
}

/// A bridge whose upstream is reached over a WebSocket at this path.
fn over_websocket(port: u16, path: &str) -> LinkConfig {
    let websockets = vec![Some(path.to_owned())];
    LinkConfig { websockets, connect_timeout_millis: 2_000, ..config(MqttVersion::V5, port) }
}

/// Carries the frames of another implementation's server to and from a plain connection.
async fn unframed(stream: tokio::net::TcpStream) -> tokio::io::DuplexStream {
    let check = |request: &Request, mut response: Response| {
        assert_eq!(request.uri().to_string(), "/mqtt?x=1");
        let protocol = request.headers()["Sec-WebSocket-Protocol"].clone();
        assert_eq!(protocol, "mqtt");
        response.headers_mut().insert("Sec-WebSocket-Protocol", protocol);
        Ok(response)
    };
    let socket = tokio_tungstenite::accept_hdr_async(stream, check).await.unwrap();
    let (mut out, mut back) = socket.split();
    let (near, far) = tokio::io::duplex(1 << 20);
    let (mut read, mut write) = tokio::io::split(far);
    tokio::spawn(async move {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let mut buffer = vec![0; 1000];
        loop {
            tokio::select! {
                message = back.next() => match message {
                    Some(Ok(Message::Binary(bytes))) => write.write_all(&bytes).await.unwrap(),
                    Some(Ok(Message::Pong(_))) => {}
                    _ => return,
                },
                read = read.read(&mut buffer) => {
                    let Ok(n @ 1..) = read else { return };
                    // Pings between frames that have nothing to do with packets.
                    out.feed(Message::Ping(b"there?"[..].into())).await.unwrap();
                    for piece in buffer[..n].chunks(3) {
                        out.feed(Message::Binary(piece.to_vec().into())).await.unwrap();
                    }
                    out.flush().await.unwrap();
                }
            }
        }
    });
    near
}

#[tokio::test]
async fn messages_flow_over_a_websocket() {
    let upstream = Upstream::start(MqttVersion::V5).await;
    let link = Running::start(over_websocket(upstream.port(), "/mqtt?x=1"));
    link.broker.enqueue_numbers(0..2000);
    let (stream, _) = upstream.listener.accept().await.unwrap();
    let mut peer = Peer::new(unframed(stream).await, MqttVersion::V5);
    peer.expect(1).await;
    peer.connack(0, &[], false).await;
    assert_eq!(peer.serve(2000).await.len(), 2000);
    link.broker.until_settled(2000).await;
    assert_eq!(link.status.snapshot().counters.resent, 0);
    link.stop().await;
}

#[tokio::test]
async fn an_upstream_that_speaks_no_websocket_is_explained() {
    let upstream = Upstream::start(MqttVersion::V5).await;
    let link = Running::start(patient(over_websocket(upstream.port(), "/mqtt")));
    let mut peer = upstream.accept().await;
    tokio::io::AsyncWriteExt::write_all(&mut peer.stream, b"HTTP/1.1 404 Not Found\r\n\r\n").await.unwrap();
    let failed = link.until("an error", |s| s.last_error.is_some()).await;
    let error = failed.last_error.unwrap();
    assert!(error.contains("nothing at this path"), "{error}");
    assert_eq!(failed.address, format!("ws://127.0.0.1:{}/mqtt", upstream.port()));
    link.stop().await;
}

#[tokio::test]
async fn a_connection_comes_from_the_chosen_address_and_a_wrong_one_is_named() {
    let upstream = Upstream::start(MqttVersion::V5).await;
    let from = |ip: &str| LinkConfig {
        local_address: Some(ip.parse().unwrap()),
        ..config(MqttVersion::V5, upstream.port())
    };
    let link = Running::start(from("127.0.0.77"));
    let (_stream, peer) = upstream.listener.accept().await.unwrap();
    assert_eq!(peer.ip().to_string(), "127.0.0.77");
    link.stop().await;
    for (ip, part) in [("192.0.2.1", "is not an address of this machine"), ("::1", "one is IPv4")] {
        let link = Running::start(from(ip));
        let error = link.until("an error", |s| s.last_error.is_some()).await.last_error.unwrap();
        assert!(error.contains(part), "{error}");
        link.stop().await;
    }
    let config = config(MqttVersion::V5, upstream.port());
    let link = Running::start(LinkConfig { interface: Some("none-such".into()), ..config });
    let error = link.until("an error", |s| s.last_error.is_some()).await.last_error.unwrap();
    assert!(error.starts_with("interface none-such"), "{error}");
    link.stop().await;
}
