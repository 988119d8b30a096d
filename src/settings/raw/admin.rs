//! `[admin]` and `[log]`

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tidegate_model::text::units::Span;

/// `[admin]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawAdmin {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub socket: Option<PathBuf>,
    pub http: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cert_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plain_remote: Option<String>,
    pub names: Vec<String>,
    pub operators: Vec<String>,
    pub viewers: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub sys_interval: Span,
    pub silent_after: Span,
}

/// Shape of the log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RawLogFormat {
    #[default]
    Auto,
    Human,
    Json,
    Journald,
}

/// `[log]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawLog {
    pub level: String,
    pub format: RawLogFormat,
}

impl Default for RawAdmin {
    fn default() -> Self {
        Self {
            socket: None,
            http: "off".into(),
            cert_file: None,
            key_file: None,
            plain_remote: None,
            names: Vec::new(),
            operators: Vec::new(),
            viewers: Vec::new(),
            name: None,
            sys_interval: Span(10_000),
            silent_after: Span(7_200_000),
        }
    }
}

impl Default for RawLog {
    fn default() -> Self {
        Self { level: "info".into(), format: RawLogFormat::Auto }
    }
}
