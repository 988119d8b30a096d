//! `[[topic_rule]]`

use serde::{Deserialize, Serialize};
use tidegate_model::text::units::{Count, Span};

/// When a message counts as safe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RawSafety {
    #[default]
    Sync,
    Group,
    Relaxed,
    Memory,
}

/// `[[topic_rule]]`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawTopicRule {
    pub filter: String,
    pub durability: RawSafety,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub within: Option<Span>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_part: Option<Count>,
}
