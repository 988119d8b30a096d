//! `[queue]`, `[[queue_rule]]` and `[[queue_def]]`

use serde::{Deserialize, Serialize};
use tidegate_model::text::units::{Bound, Count, Size};

/// What to do with a message that finds its queue full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RawOverflow {
    #[default]
    Reject,
    DropHead,
    DropTail,
    Block,
}

/// `[queue]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawQueue {
    pub messages_max: Bound<Count>,
    pub bytes_max: Bound<Size>,
    pub overflow: RawOverflow,
}

/// `[[queue_rule]]`; what is absent is taken from `[queue]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawQueueRule {
    pub client: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_max: Option<Bound<Count>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_max: Option<Bound<Size>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overflow: Option<RawOverflow>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backlog: Option<String>,
}

/// `[[queue_def]]`; bounds that are absent are taken from `[queue]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawQueueDef {
    pub name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bind: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_max: Option<Bound<Count>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_max: Option<Bound<Size>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overflow: Option<RawOverflow>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backlog: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redeliveries_max: Option<Bound<Count>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<String>,
    pub dead_letter_expired: bool,
}

impl Default for RawQueue {
    fn default() -> Self {
        Self { messages_max: Bound(None), bytes_max: Bound(None), overflow: RawOverflow::Reject }
    }
}
