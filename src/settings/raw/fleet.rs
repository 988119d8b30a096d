//! `[fleet]`

use serde::{Deserialize, Serialize};
use tidegate_model::text::units::Span;

/// `[fleet]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawFleet {
    pub bridge: String,
    pub topic: String,
    pub every: Span,
    pub remote: String,
}

impl Default for RawFleet {
    fn default() -> Self {
        Self { bridge: "off".into(), topic: "tidegate".into(), every: Span(900_000), remote: "off".into() }
    }
}
