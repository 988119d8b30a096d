//! `[access]` and `[jwt]`

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tidegate_model::text::units::{Count, Size};

/// What holds where no rule does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RawDefault {
    #[default]
    Deny,
    Allow,
}

/// Whose a session is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RawSessions {
    #[default]
    OfUser,
    OfAnyone,
}

/// `[access]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawAccess {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acl_file: Option<PathBuf>,
    pub default: RawDefault,
    pub sessions: RawSessions,
    pub failures_per_minute: Count,
    pub hash_memory_max: Size,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_information: Option<String>,
}

/// How tokens are signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RawAlgorithm {
    Hs256,
    Rs256,
    Es256,
}

impl RawAlgorithm {
    /// As tokens write it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Hs256 => "HS256",
            Self::Rs256 => "RS256",
            Self::Es256 => "ES256",
        }
    }
}

/// `[jwt]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawJwt {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub algorithm: Option<RawAlgorithm>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audience: Option<String>,
    pub user_claim: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acl_claim: Option<String>,
}

impl Default for RawAccess {
    fn default() -> Self {
        Self {
            password_file: None,
            acl_file: None,
            default: RawDefault::Deny,
            sessions: RawSessions::OfUser,
            failures_per_minute: Count(20),
            hash_memory_max: Size(48 << 20),
            response_information: None,
        }
    }
}

impl Default for RawJwt {
    fn default() -> Self {
        Self {
            algorithm: None,
            key_file: None,
            issuer: None,
            audience: None,
            user_claim: "sub".into(),
            acl_claim: None,
        }
    }
}
