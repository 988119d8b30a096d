//! A bridge between a scripted upstream and a stand-in for the local broker, over real sockets on the
//! loopback.

mod broker;
mod cases_failover;
mod cases_inbound;
mod cases_list;
mod cases_one_topic;
mod cases_outage;
mod cases_outbound;
mod cases_presence;
mod cases_refused;
mod cases_secrets;
mod cases_tls;
mod cases_tokens;
mod cases_turns;
mod upstream;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tidegate_model::{Timeline, Wall};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::config::address::Address;
use crate::config::{LinkConfig, MqttVersion, Rule};
use crate::io::connect::{Lookup, system_lookup};
use crate::io::task::LinkTask;
use crate::io::{LinkClock, LinkThreads};
use crate::status::{LinkSnapshot, LinkStatus};
use broker::FakeBroker;

/// Longest wait for anything in a test.
const PATIENCE: Duration = Duration::from_secs(10);
/// The versions that a bridge speaks.
const BOTH: [MqttVersion; 2] = [MqttVersion::V4, MqttVersion::V5];

/// Short pauses and one rule that sends `out/...` up as `up/...`. No deadline passes, even on a busy machine.
fn config(protocol: MqttVersion, port: u16) -> LinkConfig {
    LinkConfig {
        name: "cloud".into(),
        addresses: vec![Address { host: "127.0.0.1".into(), port, tls: false }],
        protocol,
        client_id: "gw-cloud".into(),
        gateway_id: "gw".into(),
        window: 20,
        connect_timeout_millis: 60_000,
        ack_timeout_millis: 60_000,
        backoff_min_millis: 5,
        backoff_max_millis: 40,
        rejected_backoff_millis: 40,
        stable_after_millis: 150,
        out: vec![Rule { local_prefix: "out/".into(), remote_prefix: "up/".into(), ..Rule::default() }],
        ..LinkConfig::default()
    }
}

/// For a test that waits until the link gives up on a peer that falls silent after the login.
fn with_short_ack_timeout(config: LinkConfig) -> LinkConfig {
    LinkConfig { ack_timeout_millis: 400, ..config }
}

/// With a rule that brings `down/...` in as `in/...`.
/// The rule keeps no RETAIN, so no packets of a replay come between those that a test expects.
fn with_inbound(config: LinkConfig) -> LinkConfig {
    let rule =
        Rule { local_prefix: "in/".into(), remote_prefix: "down/".into(), retain: false, ..Rule::default() };
    LinkConfig { inbound: vec![rule], ..config }
}

fn clock() -> LinkClock {
    let timeline = Timeline::anchored(Wall(1_700_000_000_000), Wall(0));
    LinkClock { system: None, started: Instant::now(), timeline }
}

/// A running link.
struct Running {
    broker: FakeBroker,
    status: Arc<LinkStatus>,
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Running {
    fn start(config: LinkConfig) -> Self {
        Self::start_with(config, system_lookup())
    }

    fn start_with(config: LinkConfig, lookup: Lookup) -> Self {
        crate::config::rules::check(&config).unwrap();
        let (broker, ports) = FakeBroker::start();
        let status = Arc::new(LinkStatus::new(&config.name));
        let (stop, stopped) = watch::channel(false);
        let link = LinkTask::new(config, status.clone(), clock(), lookup, LinkThreads::current());
        let task = tokio::spawn(link.run(ports, stopped));
        Self { broker, status, stop, task }
    }

    /// Waits for a status that fits.
    async fn until(&self, what: &str, fits: impl Fn(&LinkSnapshot) -> bool) -> LinkSnapshot {
        let started = Instant::now();
        loop {
            let snapshot = self.status.snapshot();
            if fits(&snapshot) {
                return snapshot;
            }
            assert!(started.elapsed() < PATIENCE, "waited in vain for: {what}; {snapshot:?}");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    async fn stop(self) {
        self.stop.send(true).unwrap();
        tokio::time::timeout(PATIENCE, self.task).await.expect("the link stops within its bound").unwrap();
    }
}
