//! Opens connections to upstreams: name lookup, TCP, and what else is on the way.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use super::connect::{Lookup, Resolver, connect};
use super::socket::Wire;
use super::tunnel::{Step, Tunnel};
use crate::config::LinkConfig;

/// What a part of an attempt has come to.
pub enum DialStep {
    /// The upstream or the proxy has these addresses.
    Resolved(usize, Vec<SocketAddr>),
    /// A step of the way is done.
    Reached(Box<Tunnel>, Box<dyn Wire>),
    /// The attempt is over.
    Failed(String),
}

/// A part of an attempt that goes on.
pub type Dialing = Pin<Box<dyn Future<Output = DialStep> + Send>>;

/// Opens connections, one at a time.
#[derive(Clone)]
pub struct Dialer {
    config: Arc<LinkConfig>,
    resolver: Arc<Mutex<Resolver>>,
}

impl Dialer {
    /// For the addresses of this link.
    pub fn new(config: Arc<LinkConfig>, lookup: Lookup) -> Self {
        Self { config, resolver: Arc::new(Mutex::new(Resolver::new(lookup))) }
    }

    /// The link has other addresses. What goes on goes on.
    pub fn relist(&mut self, config: Arc<LinkConfig>) {
        self.config = config;
    }

    /// Looks up whom to connect to: the proxy, or the upstream.
    pub fn resolve(&self, index: usize) -> Dialing {
        let Self { config, resolver } = self.clone();
        Box::pin(async move {
            let address = &config.addresses[index];
            let (host, port) = config
                .proxy
                .as_ref()
                .map_or((&address.host, address.port), |proxy| (&proxy.host, proxy.port));
            let patience = Duration::from_millis(config.connect_timeout_millis);
            match resolver.lock().await.resolve(host, port, patience).await {
                Ok(found) => DialStep::Resolved(index, found),
                Err(why) => DialStep::Failed(at_proxy(&config, why)),
            }
        })
    }

    /// Opens the TCP connection.
    pub fn connect(&self, index: usize, found: Vec<SocketAddr>) -> Dialing {
        let Self { config, resolver } = self.clone();
        Box::pin(async move {
            match connect(found, &config).await {
                Ok((stream, peer, rest)) => {
                    let way = Tunnel { config, index, resolver, peer, rest, done: Step::Tcp };
                    DialStep::Reached(Box::new(way), Box::new(stream))
                }
                Err(why) => DialStep::Failed(at_proxy(&config, why)),
            }
        })
    }

    /// The whole way, until the upstream's protocol can log in.
    pub async fn reach(&self, index: usize) -> Result<Box<dyn Wire>, String> {
        let mut dialing = self.resolve(index);
        loop {
            dialing = match dialing.await {
                DialStep::Resolved(index, found) => self.connect(index, found),
                DialStep::Reached(way, stream) => match way.next() {
                    Some(step) => advance(way, step, stream),
                    None => return Ok(stream),
                },
                DialStep::Failed(why) => return Err(why),
            };
        }
    }
}

/// Takes the next step. If it fails, the next address of the same name is tried.
pub fn advance(mut way: Box<Tunnel>, step: Step, stream: Box<dyn Wire>) -> Dialing {
    Box::pin(async move {
        match way.take(step, stream).await {
            Ok(stream) => DialStep::Reached(way, stream),
            Err(why) if way.rest.is_empty() => DialStep::Failed(why),
            Err(_) => DialStep::Resolved(way.index, way.rest),
        }
    })
}

/// Says whom an attempt has not reached, if it is the proxy.
fn at_proxy(config: &LinkConfig, why: String) -> String {
    match &config.proxy {
        Some(proxy) => format!("the proxy {proxy} is not reached: {why}: check `proxy`"),
        None => why,
    }
}
