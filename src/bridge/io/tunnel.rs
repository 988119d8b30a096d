//! The way from an open TCP connection to one that leads to the upstream: a proxy, TLS and a WebSocket, each
//! where it is wanted. Each step has `connect_timeout`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::connect::{Resolver, connect_to};
use super::nats_tls;
use super::secrets::password;
use super::socket::{Wire, unread};
use super::tls::handshake;
use super::websocket::WebSocket;
use crate::config::address::Address;
use crate::config::kind::Kind;
use crate::config::proxy::{Proxy, ProxyLogin};
use crate::config::{LinkConfig, Secret};
use crate::proxy::{Handshake, NoTunnel};

/// A part of the way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The TCP connection.
    Tcp,
    /// Has the proxy open a way to the upstream.
    Proxy,
    /// The TLS session with the upstream.
    Tls,
    /// The WebSocket.
    WebSocket,
}

/// Where a connection goes, and how far it is.
pub struct Tunnel {
    pub config: Arc<LinkConfig>,
    /// Of the upstream's address.
    pub index: usize,
    /// For a proxy that looks no names up.
    pub resolver: Arc<Mutex<Resolver>>,
    /// Whom the TCP connection is to: the upstream or the proxy.
    pub peer: SocketAddr,
    /// Other addresses of the same name, which were not tried.
    pub rest: Vec<SocketAddr>,
    /// The last step that is done.
    pub done: Step,
}

impl Tunnel {
    fn address(&self) -> &Address {
        &self.config.addresses[self.index]
    }

    /// What has to be done next; `None`: the connection is ready for the upstream's protocol.
    pub fn next(&self) -> Option<Step> {
        let steps = [
            (Step::Proxy, self.config.proxy.is_some()),
            (Step::Tls, self.address().tls),
            (Step::WebSocket, self.config.websocket(self.index).is_some()),
        ];
        let done = steps.iter().position(|(step, _)| *step == self.done).map_or(0, |at| at + 1);
        steps[done..].iter().find(|(_, is_wanted)| *is_wanted).map(|(step, _)| *step)
    }

    /// Does it.
    ///
    /// # Errors
    /// A sentence that names the step and the remedy.
    pub async fn take(&mut self, step: Step, stream: Box<dyn Wire>) -> Result<Box<dyn Wire>, String> {
        let patience = Duration::from_millis(self.config.connect_timeout_millis);
        let done = timeout(patience, self.step(step, stream)).await;
        let stream = done.map_err(|_| self.late(step, patience))??;
        self.done = step;
        Ok(stream)
    }

    async fn step(&self, step: Step, stream: Box<dyn Wire>) -> Result<Box<dyn Wire>, String> {
        let address = self.address();
        Ok(match (step, &self.config.proxy) {
            (Step::Proxy, Some(proxy)) => self.tunnel(proxy, stream).await?,
            (Step::WebSocket, _) => Box::new(
                WebSocket::open(stream, address, self.config.websocket(self.index).unwrap_or("/")).await?,
            ),
            _ if self.config.kind == Kind::Nats => {
                nats_tls::handshake(stream, &address.host, self.config.tls.as_ref()).await?
            }
            _ => Box::new(handshake(stream, &address.host, self.config.tls.as_ref()).await?),
        })
    }

    fn late(&self, step: Step, patience: Duration) -> String {
        let (Address { host, port, .. }, millis) = (self.address(), patience.as_millis());
        match (step, &self.config.proxy) {
            (Step::Proxy, Some(proxy)) => format!(
                "the proxy {proxy} opened no way to {host}:{port} within {millis} ms: check `url`, and whether the proxy may connect \
                 there"
            ),
            (Step::WebSocket, _) => format!("WebSocket: {host} did not answer within {millis} ms"),
            _ => format!("TLS: {host} did not answer within {millis} ms"),
        }
    }

    /// Has the proxy open a way to the upstream. The proxy looks the name up, if it can.
    async fn tunnel(&self, proxy: &Proxy, stream: Box<dyn Wire>) -> Result<Box<dyn Wire>, String> {
        let Address { host, port, .. } = self.address();
        let kind = self.config.kind;
        match ask(proxy, stream, host, *port, kind).await {
            Ok(stream) => return Ok(stream),
            Err(NoTunnel::Refused(why)) => return Err(why),
            Err(NoTunnel::NameNotTaken) => {}
        }
        let patience = Duration::from_millis(self.config.connect_timeout_millis);
        let found = self.resolver.lock().await.resolve(host, *port, patience).await;
        let found = found.map_err(|why| format!("the proxy {proxy} looks no names up, and {why}"))?;
        let ip = found.first().map(|address| address.ip().to_string()).unwrap_or_default();
        let stream = Box::new(connect_to(self.peer, &self.config).await?);
        ask(proxy, stream, &ip, *port, kind).await.map_err(|failed| match failed {
            NoTunnel::Refused(why) => why,
            NoTunnel::NameNotTaken => format!("the proxy {proxy} takes no address of {host}"),
        })
    }
}

async fn ask(
    proxy: &Proxy,
    mut stream: Box<dyn Wire>,
    host: &str,
    port: u16,
    kind: Kind,
) -> Result<Box<dyn Wire>, NoTunnel> {
    let broken =
        |e: std::io::Error| NoTunnel::Refused(format!("the connection to the proxy {proxy} broke: {e}"));
    let login = login(proxy).map_err(NoTunnel::Refused)?;
    let mut handshake = Handshake::new(proxy.kind, login, host, port).map_err(NoTunnel::Refused)?;
    if kind == Kind::Nats {
        handshake.expect_greeting();
    }
    let mut piece = [0; 1024];
    loop {
        stream.write_all(&handshake.take_output()).await.map_err(broken)?;
        let n = stream.read(&mut piece).await.map_err(broken)?;
        if n == 0 {
            return Err(NoTunnel::Refused(format!(
                "the proxy {proxy} closed the connection instead of answering: check the port in `proxy`, and whether the proxy \
                 takes connections from this gateway"
            )));
        }
        if handshake.receive(&piece[..n])? {
            return Ok(unread(handshake.take_greeting(), stream));
        }
    }
}

/// The password file is read anew for each connection.
fn login(proxy: &Proxy) -> Result<Option<ProxyLogin>, String> {
    let Some(username) = proxy.username.clone() else { return Ok(None) };
    let password = password("proxy_password_file", proxy.password.as_ref(), proxy.password_file.as_deref())?;
    Ok(Some(ProxyLogin { username, password: Secret(password) }))
}
