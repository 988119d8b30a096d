//! Hears what gateways say at a broker: an ordinary link that only brings messages in, with this process in
//! the place of the local broker. So it logs in, falls back, and comes back as the links of gateways do.
//!
//! Bound: `HEARD_MAX` values that wait to be taken; then the broker is not read.

use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use tidegate_bridge::config::{LinkConfig, Rule};
use tidegate_bridge::io::port::PortPeer;
use tidegate_bridge::io::{LinkClock, run_link};
use tidegate_bridge::status::LinkStatus;
use tidegate_model::api::{ClientCommand, ClientEvent, Connected};
use tidegate_model::message::{Message, Qos};
use tidegate_model::time::{Timeline, Wall};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

/// Values that may wait to be taken.
const HEARD_MAX: usize = 256;

/// A connection to the broker, over all interruptions.
#[derive(Debug)]
pub struct Subscriber {
    /// How the connection is.
    pub status: Arc<LinkStatus>,
    heard: mpsc::Receiver<Message>,
    stop: watch::Sender<bool>,
    link: JoinHandle<()>,
}

/// Seconds since 1970.
#[must_use]
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Listens to the gateways below `topic`, for which `config` has the broker and the login. Needs a runtime of
/// tokio.
#[must_use]
pub fn listen(config: LinkConfig, topic: &str) -> Subscriber {
    let rule = |about: &str| Rule {
        filter: format!("+/{about}"),
        remote_prefix: format!("{topic}/"),
        qos: Qos::AtMostOnce,
        ..Rule::default()
    };
    let config = LinkConfig { out: Vec::new(), inbound: vec![rule("online"), rule("health")], ..config };
    let status = Arc::new(LinkStatus::new(&config.name));
    let clock = LinkClock {
        system: None,
        started: Instant::now(),
        timeline: Timeline::anchored(Wall(now().saturating_mul(1000)), Wall(0)),
    };
    let (ports, attaching) = mpsc::channel(1);
    let (tell, heard) = mpsc::channel(HEARD_MAX);
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(take_in(attaching, tell));
    let link = tokio::spawn(run_link(config, ports, Arc::clone(&status), clock, stopped));
    Subscriber { status, heard, stop, link }
}

impl Subscriber {
    /// The next value: the topic begins with the gateway's name. May be dropped at any point.
    pub async fn hear(&mut self) -> Option<Message> {
        self.heard.recv().await
    }

    /// Says goodbye to the broker.
    pub async fn close(self) {
        drop(self.heard);
        let _link_is_gone = self.stop.send(true);
        let _stopped = self.link.await;
    }
}

/// In the place of the local broker: opens the link's session and takes what it publishes.
async fn take_in(mut attaching: mpsc::Receiver<PortPeer>, tell: mpsc::Sender<Message>) {
    while let Some(mut peer) = attaching.recv().await {
        while let Some(command) = peer.commands.recv().await {
            match command {
                ClientCommand::Connect(_) => {
                    let connected = Connected { session_present: true, ..Connected::default() };
                    // A link that is gone needs no answer.
                    let _gone = peer.events.send(ClientEvent::Connected(Box::new(connected))).await;
                }
                // Below `$SYS/` the link speaks of itself.
                ClientCommand::Publish(request) if !request.message.topic().starts_with('$') => {
                    let _nobody_listens = tell.send(request.message).await;
                }
                // The link subscribes only when its filters are stored.
                ClientCommand::Sync { tag } => {
                    let _gone = peer.events.send(ClientEvent::Synced { tag }).await;
                }
                ClientCommand::Disconnect { .. } => break,
                _ => {}
            }
        }
    }
}
