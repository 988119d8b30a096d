//! `[store]` and `[durability]`

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tidegate_model::limits::Limits;
use tidegate_model::text::units::{Bound, Size, Span, SpanOrAuto};

/// `[store]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawStore {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_dir: Option<PathBuf>,
    pub file: String,
    pub ring: Size,
    pub cache: Size,
    pub disk_max: Bound<Size>,
    pub disk_reserve: Size,
    pub stalled_sessions_give_way: bool,
    pub linger: Span,
}

/// `[durability]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawDurability {
    pub hold: SpanOrAuto,
}

impl Default for RawStore {
    fn default() -> Self {
        let limits = Limits::default();
        Self {
            data_dir: None,
            file: "tidegate.db".into(),
            ring: Size(limits.ring_bytes),
            cache: Size(limits.store_cache_bytes),
            disk_max: Bound(limits.disk_bytes_max.map(Size)),
            disk_reserve: Size(limits.disk_reserve_bytes),
            stalled_sessions_give_way: limits.stalled_sessions_give_way,
            linger: Span(limits.store_linger_millis.into()),
        }
    }
}

impl Default for RawDurability {
    fn default() -> Self {
        Self { hold: SpanOrAuto(None) }
    }
}
