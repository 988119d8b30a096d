//! `[admin]`, `[fleet]`, `[clock]` and `[log]`

use std::path::PathBuf;

use tidegate_model::text::units::Span;

use super::declare::{HOUR_MILLIS, keys};
use crate::LogFormat;
use crate::choice::Word;

keys! {
    /// `[admin]`
    pub struct RawAdmin {
        pub socket: Option<PathBuf>,
        pub http: String = "off".into(),
        pub cert_file: Option<PathBuf>,
        pub key_file: Option<PathBuf>,
        pub plain_remote: Option<String>,
        pub names: Vec<String>,
        pub operators: Vec<String>,
        pub viewers: Vec<String>,
        pub name: Option<String>,
        pub sys_interval: Span = Span(10_000),
        pub silent_after: Span = Span(2 * HOUR_MILLIS),
    }
}

keys! {
    /// `[fleet]`
    pub struct RawFleet {
        pub bridge: String = "off".into(),
        pub topic: String = "tidegate".into(),
        pub every: Span = Span(900_000),
        pub remote: String = "off".into(),
    }
}

keys! {
    /// `[clock]`
    pub struct RawClock {
        pub trusted: bool,
    }
}

keys! {
    /// `[log]`
    pub struct RawLog {
        pub level: String = "info".into(),
        pub format: Word<LogFormat>,
    }
}
