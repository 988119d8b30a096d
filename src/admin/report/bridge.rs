//! The details of one bridge: its rules, its ledger, and for each central broker the settings, outages,
//! certificates and data volume. No secret is among them.
//!
//! Times are milliseconds since 1970.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;
use tidegate_bridge::config::kind::{ProtocolKind, dotted};
use tidegate_bridge::config::rules::{Direction, RuleSet};
use tidegate_bridge::config::{LinkConfig, MqttVersion, Rule};
use tidegate_model::status::{CountsByCause, LinkSnapshot, Status};

use super::overview::{BridgeView, LinkView, OverviewSampler};

/// The response of `GET /api/v1/bridges/NAME`.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct BridgeEnvelope {
    /// Version of the interface: 1.
    pub api: u32,
    /// The time of the response, in milliseconds since 1970.
    pub now: u64,
    /// The bridge.
    pub bridge: BridgeDetails,
}

/// All that is known of one bridge.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct BridgeDetails {
    /// Name, ledger and trend, as in the overview.
    #[serde(flatten)]
    pub summary: BridgeView,
    /// The topic of the last dropped message, by cause.
    pub dropped_topics: BTreeMap<String, String>,
    /// The `out` rules and then the `in` rules, each in the order of the configuration.
    pub rules: Vec<RuleView>,
    /// The filters of the local topics that are never forwarded.
    pub exclude: Vec<String>,
    /// The connection to each central broker; empty for a bridge that was removed.
    pub links: Vec<LinkDetails>,
}

/// A rule of a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RuleView {
    /// `out` or `in`.
    pub direction: &'static str,
    /// The filter at this gateway, with its prefix.
    pub local: String,
    /// The filter at the central broker, with its prefix.
    pub remote: String,
    /// The highest QoS with which messages are forwarded.
    pub qos: u8,
    /// Whether the RETAIN flag is forwarded.
    pub retain: bool,
    /// Whether QoS 0 messages are queued too.
    pub keep_qos0: bool,
    /// `high`, `normal` or `low`.
    pub priority: String,
}

/// The connection to one central broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct LinkDetails {
    /// The connection's state, as in the overview.
    #[serde(flatten)]
    pub state: LinkView,
    /// The connection's configuration.
    #[serde(flatten)]
    pub settings: LinkSettings,
    /// Outages and data volume.
    #[serde(flatten)]
    pub history: LinkHistory,
    /// The certificates in `cert_file` and `ca_file`, as the files are now.
    pub certificates: Vec<CertificateView>,
    /// When the password expires, if it is a token.
    pub token_expires: Option<u64>,
    /// Warnings about the central broker.
    pub remarks: Vec<String>,
    /// All counters of the connection, by name, as in the status.
    pub counters: CountsByCause,
}

/// What the configuration says about the connection to one central broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct LinkSettings {
    /// The primary's address, and then those of the standbys.
    pub addresses: Vec<String>,
    /// `MQTT 5.0`, `MQTT 3.1.1`, `STOMP` or `NATS`.
    pub protocol: &'static str,
    /// Client identifier at the central broker.
    pub client_id: String,
    /// User name at the central broker; `***` if it is the whole credential.
    pub user: Option<String>,
    /// Keep-alive interval in seconds.
    pub keep_alive_s: u16,
    /// For the HTTP handler, which reads the files behind `user` and the certificates. The broker's thread must not.
    #[serde(skip)]
    pub config: Arc<LinkConfig>,
}

/// What has happened to a connection since the start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LinkHistory {
    /// The most recent outages, the latest first.
    pub outages: Vec<Outage>,
    /// The number of outages since the start, listed or not.
    pub outages_total: u64,
    /// Topic and payload bytes sent in a day, extrapolated from `measured_s`; `None`: not known yet.
    pub sent_bytes_per_day: Option<u64>,
    /// Topic and payload bytes received in a day, extrapolated from `measured_s`; `None`: not known yet.
    pub received_bytes_per_day: Option<u64>,
    /// The time over which the bytes per day were measured: the last day, or less after a start.
    pub measured_s: u64,
}

/// A time without a connection to the central broker. After a failover it lasts until the primary responds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Outage {
    /// When the outage began, in milliseconds since 1970.
    pub since: u64,
    /// The length of the outage so far.
    pub duration_ms: u64,
    /// The time from its end until the failback, so far. 0 without a failover.
    pub failback_wait_ms: u64,
    /// Whether the outage still lasts.
    pub ongoing: bool,
    /// The last error during the outage.
    pub error: Option<String>,
}

/// A certificate in a file of a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CertificateView {
    /// The configuration key: `cert_file` or `ca_file`.
    pub key: &'static str,
    /// The path of the file.
    pub file: String,
    /// The distinguished name of the certificate's subject.
    pub subject: String,
    /// When the certificate becomes valid, in milliseconds since 1970.
    pub from: u64,
    /// When the certificate expires, in milliseconds since 1970.
    pub until: u64,
}

/// What is shown of the configuration of a running bridge.
#[derive(Clone, Debug, Default)]
pub struct LinkSetup {
    /// As in [`LinkSnapshot::name`].
    pub name: String,
    settings: LinkSettings,
    rules: Vec<RuleView>,
    exclude: Vec<String>,
}

impl BridgeEnvelope {
    /// Builds the details of the bridge `name` from a status that `watch` has sampled. `None`: there is no
    /// such bridge.
    pub fn new(name: &str, status: &Status, setups: &[LinkSetup], sampler: &OverviewSampler) -> Option<Self> {
        let bridge = status.bridges.iter().find(|bridge| bridge.name == name)?;
        let links = || status.links.iter().filter(|link| link.bridge() == name);
        let setup = |link: &LinkSnapshot| setups.iter().find(|setup| setup.name == link.name);
        let details = |link: &LinkSnapshot| LinkDetails {
            state: sampler.link_view(link, status),
            settings: setup(link).map(|setup| setup.settings.clone()).unwrap_or_default(),
            history: sampler.uplinks.history(link, status),
            certificates: Vec::new(),
            token_expires: link.token_expires,
            remarks: link.remarks.clone(),
            counters: link.counters.by_name(),
        };
        let bridge = BridgeDetails {
            summary: BridgeView::new(bridge, status, sampler),
            dropped_topics: bridge.dropped_topics.clone(),
            // Take the rules from any one link: all links of a bridge have the same.
            rules: links().find_map(setup).map(|setup| setup.rules.clone()).unwrap_or_default(),
            exclude: links().find_map(setup).map(|setup| setup.exclude.clone()).unwrap_or_default(),
            links: links().map(details).collect(),
        };
        Some(Self { api: 1, now: status.started_wall + status.uptime_ms, bridge })
    }
}

impl From<&LinkConfig> for LinkSetup {
    fn from(config: &LinkConfig) -> Self {
        let settings = LinkSettings {
            addresses: (0..config.addresses.len()).filter_map(|index| config.url(index)).collect(),
            protocol: match (config.kind, config.protocol) {
                (ProtocolKind::Mqtt, MqttVersion::V5) => "MQTT 5.0",
                (ProtocolKind::Mqtt, MqttVersion::V4) => "MQTT 3.1.1",
                (ProtocolKind::Stomp, _) => "STOMP",
                (ProtocolKind::Nats, _) => "NATS",
            },
            client_id: config.client_id.clone(),
            user: None,
            keep_alive_s: config.keep_alive_secs,
            config: Arc::new(config.clone()),
        };
        let mut rules = RuleView::all(Direction::Out, &config.out);
        for rule in rules.iter_mut().filter(|rule| config.hold_low && rule.priority == "low") {
            rule.keep_qos0 = true;
        }
        rules.extend(RuleView::all(Direction::In, &config.inbound));
        Self { name: config.name.clone(), settings, rules, exclude: config.exclude.clone() }
    }
}

impl RuleView {
    /// What becomes of the topics of each rule. A wider rule can decide that in its place.
    fn all(direction: Direction, rules: &[Rule]) -> Vec<Self> {
        let set = RuleSet::new(direction, rules);
        let priorities = set.priority_rules();
        let view = |(filter, _): (&str, &Rule)| {
            let (mapped, deciding) = set.map_filter(filter)?;
            let (direction, local, remote) = match direction {
                Direction::Out => ("out", filter.to_owned(), mapped),
                Direction::In => ("in", mapped, filter.to_owned()),
            };
            Some(Self {
                direction,
                local,
                remote: if deciding.is_dotted { dotted_filter(&remote) } else { remote },
                qos: (deciding.qos as u8).min(1),
                retain: deciding.keeps_retain(),
                keep_qos0: deciding.keep_qos0,
                priority: priorities.priority_of_filter(filter)?.word().to_owned(),
            })
        };
        set.subscriptions().filter_map(view).collect()
    }
}

/// A filter as a central broker with dotted names sees it, with the wildcards of MQTT.
fn dotted_filter(filter: &str) -> String {
    let level = |level: &str| if matches!(level, "+" | "#") { level.to_owned() } else { dotted(level) };
    filter.split('/').map(level).collect::<Vec<_>>().join(".")
}
