//! `[[listener]]`

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tidegate_model::text::units::{Bound, Count};

/// Whether a client shows a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RawClientCertificate {
    None,
    Optional,
    Required,
}

/// What of a client's certificate becomes its user name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RawCertificateUser {
    Cn,
    Subject,
    San,
}

/// `[[listener]]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawListener {
    pub url: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_anonymous: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_anonymous_remote: Option<String>,
    pub connections_max: Bound<Count>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    pub proxy_protocol: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cert_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_ca_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_crl_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_cert: Option<RawClientCertificate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_from_cert: Option<RawCertificateUser>,
    pub trailing_lf: bool,
}

impl Default for RawListener {
    fn default() -> Self {
        Self {
            url: String::new(),
            allow_anonymous: None,
            allow_anonymous_remote: None,
            connections_max: Bound(None),
            mode: None,
            proxy_protocol: false,
            cert_file: None,
            key_file: None,
            client_ca_file: None,
            client_crl_file: None,
            client_cert: None,
            user_from_cert: None,
            trailing_lf: false,
        }
    }
}
