//! Bridges and their connections in the overview.

use serde::{Deserialize, Serialize};
use tidegate_model::status::{
    BridgeStatus, DataUsage, LedgerCounts, LinkSnapshot, PackStatus, Status, UpstreamsStatus,
};

use super::{Overview, OverviewSampler};
use crate::report::usage;

/// A bridge in the overview.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BridgeView {
    /// The bridge's name in the configuration.
    pub name: String,
    /// What became of the bridge's messages since the gateway started.
    pub ledger: LedgerCounts,
    /// Queued messages that wait for an unmetered uplink, because of `budget.hold_low`.
    pub held: u64,
    /// Age of the oldest message that is to be sent, not counting those in `held`.
    pub oldest_ms: Option<u64>,
    /// Growth of the backlog in messages a second; negative if it shrinks. `None`: offline, or not known yet.
    pub backlog_per_s: Option<f64>,
    /// Seconds until the backlog has drained at the current rate. `None`: it is not shrinking.
    pub drain_s: Option<u64>,
    /// The bridge's data usage as a carrier counts it. `None`: the bridge is no longer configured.
    pub usage: Option<DataUsage>,
    /// Whether the bridge has a `pack` key.
    pub sends_packs: bool,
    /// Messages in the named queues that the bridge forwards. The ledger counts them only as they leave.
    pub jobs: u64,
    /// How several central brokers share the bridge's topics. `None`: it has one.
    pub sharding: Option<UpstreamsStatus>,
    /// Time until the bridge resends all retained messages. `None`: no such resend is waiting.
    pub retained_resend_ms: Option<u64>,
}

impl BridgeView {
    pub(crate) fn new(bridge: &BridgeStatus, status: &Status, sampler: &OverviewSampler) -> Self {
        let change = sampler.trends.of(bridge).and_then(|trend| trend.change());
        Self {
            name: bridge.name.clone(),
            ledger: bridge.ledger.clone(),
            held: bridge.held,
            oldest_ms: bridge.oldest_ms,
            backlog_per_s: change.map(|change| change.per_s()),
            drain_s: if bridge.backlog() > 0 { change.and_then(|change| change.drain_s()) } else { None },
            usage: usage::of_bridge(status, &bridge.name),
            sends_packs: status.links_of(&bridge.name).any(|link| link.progress.pack.is_some()),
            jobs: bridge.waiting_jobs(),
            sharding: status.upstreams.iter().find(|sharding| sharding.bridge == bridge.name).cloned(),
            retained_resend_ms: bridge.retained_resend_ms,
        }
    }

    /// The messages that are queued for the bridge, in its own queues and in the named queues that it forwards.
    pub fn queued(&self) -> u64 {
        self.ledger.waiting + self.jobs
    }
}

/// A bridge's connection to one central broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkView {
    /// The bridge's name. With several central brokers it is `<bridge>/<broker>`.
    pub name: String,
    /// The address in use or tried last.
    pub url: String,
    /// The network interface by which the connection's packets leave. `None`: offline, or not known.
    pub interface: Option<String>,
    /// Whether `budget.unmetered` names both `interface` and the one over which the connection was opened.
    pub unmetered: bool,
    /// `connected`, or `away` while offline.
    pub state: String,
    /// When the connection or the outage began, in milliseconds since 1970.
    pub since: u64,
    /// From a failover until the failback: since when its own central broker has failed, in milliseconds since
    /// 1970.
    pub primary_failed_since: Option<u64>,
    /// While the bridge waits for the failback: since when that broker has responded again.
    pub primary_back_since: Option<u64>,
    /// The step at which connecting fails: `credentials`, `lookup`, `connect`, `tls`, `login` or `subscribe`.
    pub stage: Option<String>,
    /// Why the bridge is offline.
    pub error: Option<String>,
    /// Time until the next connection attempt.
    pub next_try_ms: Option<u64>,
    /// Messages that wait for this central broker.
    pub waiting: u64,
    /// Estimated seconds for the backlog to drain, once the bridge is connected.
    pub drain_s: Option<u64>,
    /// Counters of the connection, and warnings about it.
    pub activity: LinkActivity,
}

impl LinkView {
    /// Whether the bridge has no connection to this central broker.
    pub fn is_offline(&self) -> bool {
        self.state == "away"
    }

    /// The state for people: `connected`, `on a standby` or `offline`.
    pub fn state_word(&self) -> &'static str {
        match self.primary_failed_since {
            _ if self.is_offline() => "offline",
            Some(_) => "on a standby",
            None => "connected",
        }
    }
}

/// What a connection to a central broker has done since it was configured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkActivity {
    /// Messages that were sent on the open connection and are not acknowledged yet; 0 while offline.
    pub in_flight: u64,
    /// Messages that were sent more than once.
    pub resent: u64,
    /// Messages that came from the central broker.
    pub received: u64,
    /// Those of them that came after their deadline, or while the date was unknown.
    pub late: Option<u64>,
    /// Those of them whose deadline could not be read.
    pub deadlines_unreadable: Option<u64>,
    /// Connections after the first one.
    pub reconnects: u64,
    /// Length of the outage that the open connection has ended; `None`: offline, or there was none.
    pub ended_outage_ms: Option<u64>,
    /// Warnings about the central broker; sentences for a person.
    pub remarks: Vec<String>,
    /// What the bridge has packed. `None`: it has no `pack`.
    pub pack: Option<PackStatus>,
}

impl LinkActivity {
    /// `last_outage_ms` is the length of the link's latest outage, if it has had one.
    pub(super) fn new(link: &LinkSnapshot, last_outage_ms: Option<u64>) -> Self {
        let is_up = link.connected_since.is_some();
        let rejected = link
            .refused_filters
            .iter()
            .map(|filter| format!("the central broker rejects the subscription {filter}"));
        Self {
            in_flight: if is_up { link.in_flight } else { 0 },
            resent: link.resent,
            received: link.received,
            late: Some(link.counters.late),
            deadlines_unreadable: Some(link.counters.deadlines_unreadable),
            reconnects: link.reconnects,
            ended_outage_ms: if is_up { last_outage_ms } else { None },
            remarks: rejected.chain(link.remarks.iter().cloned()).collect(),
            pack: link.progress.pack.clone(),
        }
    }
}

impl Overview {
    /// The connections of a bridge; none if it was removed.
    pub fn links_of<'a>(&'a self, bridge: &'a BridgeView) -> impl Iterator<Item = &'a LinkView> + Clone {
        self.links.iter().filter(|link| link.name.split('/').next() == Some(bridge.name.as_str()))
    }
}
