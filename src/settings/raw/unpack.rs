//! `[[unpack]]`

use serde::{Deserialize, Serialize};

/// `[[unpack]]`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawUnpack {
    pub filter: String,
}
