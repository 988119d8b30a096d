//! `[[bridge]]` and its rules

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tidegate_bridge::config::pack::PackConfig;
use tidegate_bridge::config::{LinkConfig, Rule};
use tidegate_model::text::units::{Bound, Count, Size, Span};

use super::upstream::{RawKey, RawUpstream};

/// `[[bridge]]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawBridge {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub urls: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_username: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_password: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_password_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interface: Option<String>,
    pub protocol: Count,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub virtual_host: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub password_command: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub azure_key_file: Option<PathBuf>,
    pub keep_alive: Span,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<Count>,
    pub inflight_bytes_max: Size,
    pub rate_max: Bound<Count>,
    pub bytes_per_second_max: Bound<Size>,
    pub inbound_window: Count,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub packet_max: Option<Size>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cert_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alpn: Option<String>,
    pub connect_timeout: Span,
    pub ack_timeout: Span,
    pub subscriber_wait: Span,
    pub backoff_min: Span,
    pub backoff_max: Span,
    pub stable_after: Span,
    pub down_after: Span,
    pub back_after: Span,
    pub spread: bool,
    pub session_expiry: Span,
    pub mark_path: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_topic: Option<String>,
    pub state_at: String,
    pub live_first: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pack: Option<RawPack>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub upstream: Vec<RawUpstream>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub out: Vec<RawOut>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub r#in: Vec<RawIn>,
}

/// `pack` of `[[bridge]]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawPack {
    pub topic: String,
    pub within: Span,
    pub bytes_max: Size,
}

/// `[[bridge.out]]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawOut {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    pub local_prefix: String,
    pub remote_prefix: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote_topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_property: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_property: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id_property: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_field: Option<String>,
    pub qos: Count,
    pub keep_qos0: bool,
    pub retain: bool,
    pub priority: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<RawKey>,
    pub masters: Count,
}

/// `[[bridge.in]]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawIn {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    pub local_prefix: String,
    pub remote_prefix: String,
    pub qos: Count,
    pub retain: bool,
    pub on_demand: bool,
}

/// What rules of both directions have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawRule {
    pub filter: Option<String>,
    pub local_prefix: String,
    pub remote_prefix: String,
    pub qos: Count,
    pub retain: bool,
}

impl Default for RawBridge {
    fn default() -> Self {
        let link = LinkConfig::default();
        Self {
            name: String::new(),
            url: None,
            urls: Vec::new(),
            proxy: None,
            proxy_username: None,
            proxy_password: None,
            proxy_password_file: None,
            local_address: None,
            interface: None,
            protocol: Count(5),
            virtual_host: None,
            client_id: None,
            gateway_id: None,
            username: None,
            password: None,
            password_file: None,
            password_command: Vec::new(),
            azure_key_file: None,
            keep_alive: Span(u64::from(link.keep_alive_secs) * 1000),
            window: None,
            inflight_bytes_max: Size(link.inflight_bytes_max.into()),
            rate_max: Bound(None),
            bytes_per_second_max: Bound(None),
            inbound_window: Count(link.inbound_window.into()),
            packet_max: None,
            ca_file: None,
            cert_file: None,
            key_file: None,
            server_name: None,
            alpn: None,
            connect_timeout: Span(link.connect_timeout_millis),
            ack_timeout: Span(link.ack_timeout_millis),
            subscriber_wait: Span(link.subscriber_wait_millis),
            backoff_min: Span(link.backoff_min_millis),
            backoff_max: Span(link.backoff_max_millis),
            stable_after: Span(link.stable_after_millis),
            down_after: Span(link.down_after_millis),
            back_after: Span(link.back_after_millis),
            spread: false,
            session_expiry: Span(u64::from(link.session_expiry_secs) * 1000),
            mark_path: link.mark_path,
            state_topic: None,
            state_at: "here".into(),
            live_first: link.live_first,
            pack: None,
            upstream: Vec::new(),
            out: Vec::new(),
            r#in: Vec::new(),
        }
    }
}

impl Default for RawPack {
    fn default() -> Self {
        let PackConfig { topic, within_millis, bytes_max } = PackConfig::default();
        Self { topic, within: Span(within_millis), bytes_max: Size(bytes_max.into()) }
    }
}

impl RawOut {
    /// What rules of both directions have.
    pub fn rule(&self) -> RawRule {
        RawRule {
            filter: self.filter.clone(),
            local_prefix: self.local_prefix.clone(),
            remote_prefix: self.remote_prefix.clone(),
            qos: self.qos,
            retain: self.retain,
        }
    }
}

impl Default for RawOut {
    fn default() -> Self {
        let RawRule { filter, local_prefix, remote_prefix, qos, retain } = RawRule::default();
        Self {
            filter,
            local_prefix,
            remote_prefix,
            remote_topic: None,
            topic_property: None,
            time_property: None,
            id_property: None,
            time_field: None,
            qos,
            keep_qos0: false,
            retain,
            priority: "normal".to_owned(),
            key: None,
            masters: Count(1),
        }
    }
}

impl RawIn {
    /// What rules of both directions have.
    pub fn rule(&self) -> RawRule {
        let Self { filter, local_prefix, remote_prefix, qos, retain, on_demand: _ } = self.clone();
        RawRule { filter, local_prefix, remote_prefix, qos, retain }
    }
}

impl Default for RawIn {
    fn default() -> Self {
        let RawRule { filter, local_prefix, remote_prefix, qos, retain } = RawRule::default();
        Self { filter, local_prefix, remote_prefix, qos, retain, on_demand: false }
    }
}

impl Default for RawRule {
    fn default() -> Self {
        let rule = Rule::default();
        Self {
            filter: None,
            local_prefix: rule.local_prefix,
            remote_prefix: rule.remote_prefix,
            qos: Count(rule.qos as u64),
            retain: rule.retain,
        }
    }
}
