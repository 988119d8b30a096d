//! The configuration file as serde sees it: one struct for each section, every field with its default,
//! unknown keys refused.
//!
//! Nothing is checked here beyond types; [`resolve`](crate::resolve) turns it into
//! [`Settings`](crate::Settings). What each key means is written once, in `config/tidegate.toml`; a test
//! holds that file complete and equal to these defaults.

mod access;
mod admin;
mod backlog;
mod bridge;
mod fleet;
mod limits;
mod listener;
mod queue;
mod store;
mod topic;
mod unpack;
mod upstream;

use serde::{Deserialize, Serialize};

pub use access::{RawAccess, RawAlgorithm, RawDefault, RawJwt, RawSessions};
pub use admin::{RawAdmin, RawLog, RawLogFormat};
pub use backlog::RawBacklog;
pub use bridge::{RawBridge, RawIn, RawOut, RawPack, RawRule};
pub use fleet::RawFleet;
pub use limits::RawLimits;
pub use listener::{RawCertificateUser, RawClientCertificate, RawListener};
pub use queue::{RawOverflow, RawQueue, RawQueueDef, RawQueueRule};
pub use store::{RawDurability, RawStore};
pub use topic::{RawSafety, RawTopicRule};
pub use unpack::RawUnpack;
pub use upstream::{RawKey, RawUpstream};

/// A whole configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Raw {
    pub listener: Vec<RawListener>,
    pub store: RawStore,
    pub durability: RawDurability,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topic_rule: Vec<RawTopicRule>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backlog: Vec<RawBacklog>,
    pub limits: RawLimits,
    pub queue: RawQueue,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub queue_rule: Vec<RawQueueRule>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub queue_def: Vec<RawQueueDef>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bridge: Vec<RawBridge>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unpack: Vec<RawUnpack>,
    pub fleet: RawFleet,
    pub access: RawAccess,
    pub jwt: RawJwt,
    pub admin: RawAdmin,
    pub log: RawLog,
}
