//! A central broker on a real socket, whose every packet a test reads and writes itself.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::PATIENCE;
use crate::config::MqttVersion;
pub use crate::tests::codec::Packet;
use crate::tests::codec::{self, Publish};

pub trait Wire: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Wire for T {}

/// A PUBLISH from the bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    pub topic: String,
    pub id: u16,
    pub dup: bool,
    pub retain: bool,
    pub properties: Vec<u8>,
    pub payload: Vec<u8>,
}

pub struct Upstream {
    pub listener: TcpListener,
    pub protocol: MqttVersion,
}

impl Upstream {
    pub async fn start(protocol: MqttVersion) -> Self {
        Self { listener: TcpListener::bind("127.0.0.1:0").await.unwrap(), protocol }
    }

    pub fn port(&self) -> u16 {
        self.listener.local_addr().unwrap().port()
    }

    /// The next TCP connection.
    pub async fn accept(&self) -> Peer {
        let (stream, _) =
            timeout(PATIENCE, self.listener.accept()).await.expect("the link connects").unwrap();
        stream.set_nodelay(true).unwrap();
        Peer::new(stream, self.protocol)
    }

    /// The next connection, with CONNECT read and accepted.
    pub async fn login(&self) -> Peer {
        self.login_with(&[], false).await
    }

    /// The same with properties (MQTT 5.0) and a resumed session.
    pub async fn login_with(&self, properties: &[u8], session_present: bool) -> Peer {
        let mut peer = self.accept().await;
        assert_eq!(peer.expect(1).await.kind, 1);
        peer.connack(0, properties, session_present).await;
        peer
    }

    /// The same, with SUBSCRIBE answered.
    pub async fn login_subscribed(&self, session_present: bool) -> Peer {
        let mut peer = self.login_with(&[], session_present).await;
        peer.answer_subscribe(&[1]).await;
        peer
    }

    /// Serves one connection after the other until `event`, and returns the messages. On a busy machine, a
    /// link with short deadlines may give up any of them.
    pub async fn serve_until(&self, event: impl Future) -> Vec<Published> {
        let mut all = Vec::new();
        let serving = async {
            loop {
                let mut peer = self.accept().await;
                if let Some(connect) = peer.read().await {
                    assert_eq!(connect.kind, 1, "{connect:?}");
                    peer.connack(0, &[], false).await;
                }
                while let Some(published) = peer.serve_next().await {
                    all.push(published);
                }
            }
        };
        tokio::select! {
            _ = event => all,
            never = serving => never,
        }
    }
}

pub struct Peer {
    pub stream: Box<dyn Wire>,
    version: u8,
}

impl Peer {
    pub fn new(stream: impl Wire + 'static, protocol: MqttVersion) -> Self {
        Self { stream: Box::new(stream), version: if protocol == MqttVersion::V5 { 5 } else { 4 } }
    }

    /// The next packet; `None` when the bridge has closed the connection.
    pub async fn read(&mut self) -> Option<Packet> {
        timeout(PATIENCE, self.read_packet()).await.expect("the link sends something or closes")
    }

    async fn read_packet(&mut self) -> Option<Packet> {
        let first = self.stream.read_u8().await.ok()?;
        let mut length = 0usize;
        let mut shift = 0;
        loop {
            let byte = self.stream.read_u8().await.ok()?;
            length |= usize::from(byte & 0x7f) << shift;
            shift += 7;
            if byte < 0x80 {
                break;
            }
        }
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body).await.ok()?;
        Some(Packet { kind: first >> 4, flags: first & 15, body })
    }

    /// A packet within `patience`, if one comes.
    pub async fn read_within(&mut self, patience: Duration) -> Option<Packet> {
        timeout(patience, self.read_packet()).await.ok().flatten()
    }

    /// The next packet, which must be of this type.
    pub async fn expect(&mut self, kind: u8) -> Packet {
        let packet = self.read().await.expect("the connection lives");
        assert_eq!(packet.kind, kind, "{packet:?}");
        packet
    }

    /// The next PUBLISH. A bridge pings when PUBACKs are late, as on a busy machine. That ping gets no answer,
    /// which would tell the bridge that the messages before it were dropped.
    pub async fn publish(&mut self) -> Published {
        loop {
            let packet = self.read().await.expect("the connection lives");
            if packet.kind != 12 {
                assert_eq!(packet.kind, 3, "{packet:?}");
                return self.parse(&packet);
            }
        }
    }

    pub async fn publishes(&mut self, count: usize) -> Vec<Published> {
        let mut all = Vec::new();
        for _ in 0..count {
            all.push(self.publish().await);
        }
        all
    }

    pub fn parse(&self, packet: &Packet) -> Published {
        let (Publish { topic, payload, retain, properties, .. }, id) = packet.publish(self.version);
        Published { topic, id, dup: packet.flags & 8 != 0, retain, properties, payload }
    }

    /// Writes bytes; a bridge that is gone is no error.
    pub async fn write(&mut self, bytes: &[u8]) -> bool {
        self.stream.write_all(bytes).await.is_ok() && self.stream.flush().await.is_ok()
    }

    pub async fn connack(&mut self, code: u8, properties: &[u8], session_present: bool) {
        let properties = codec::properties(properties, self.version);
        self.write(&codec::packet(codec::CONNACK, 0, &[&[session_present.into(), code], &properties])).await;
    }

    pub async fn answer_subscribe(&mut self, codes: &[u8]) -> Packet {
        let subscribe = self.expect(8).await;
        let properties = codec::properties(&[], self.version);
        self.write(&codec::packet(codec::SUBACK, 0, &[&subscribe.body[..2], &properties, codes])).await;
        subscribe
    }

    pub async fn packet(&mut self, first: u8, body: &[u8]) -> bool {
        self.write(&codec::packet(first >> 4, first & 15, &[body])).await
    }

    pub async fn puback(&mut self, id: u16) -> bool {
        self.packet(0x40, &id.to_be_bytes()).await
    }

    pub async fn puback_reason(&mut self, id: u16, reason: u8) {
        let [high, low] = id.to_be_bytes();
        self.packet(0x40, &[high, low, reason]).await;
    }

    /// Sends a PUBLISH with properties (MQTT 5.0).
    pub async fn send(&mut self, flags: u8, topic: &str, id: u16, properties: &[u8], payload: &[u8]) {
        let message = Publish::new(topic, payload, flags >> 1 & 3);
        let message = Publish { retain: flags & 1 != 0, properties: properties.to_vec(), ..message };
        self.write(&message.encode(id, flags & 8 != 0, self.version)).await;
    }

    /// Acknowledges every PUBLISH and answers pings until `count` messages came; returns them.
    pub async fn serve(&mut self, count: usize) -> Vec<Published> {
        let mut all = Vec::new();
        while all.len() < count {
            all.push(self.serve_next().await.expect("the connection lives"));
        }
        all
    }

    /// The same for one message; `None` when the bridge has closed the connection.
    async fn serve_next(&mut self) -> Option<Published> {
        loop {
            let packet = self.read().await?;
            match packet.kind {
                3 => {
                    let published = self.parse(&packet);
                    self.puback(published.id).await;
                    return Some(published);
                }
                12 => drop(self.write(&[0xd0, 0]).await),
                other => panic!("unexpected packet {other}"),
            }
        }
    }

    /// Ends the connection with a reset.
    pub fn reset(stream: &TcpStream) {
        socket2::SockRef::from(stream).set_linger(Some(Duration::ZERO)).unwrap();
    }
}
