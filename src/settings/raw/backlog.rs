//! `[[backlog]]`

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tidegate_model::text::units::{Bound, Size};

/// `[[backlog]]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawBacklog {
    pub name: String,
    pub file: PathBuf,
    pub disk_max: Bound<Size>,
}

impl Default for RawBacklog {
    fn default() -> Self {
        Self { name: String::new(), file: PathBuf::new(), disk_max: Bound(None) }
    }
}
