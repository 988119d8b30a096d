//! Configuration: from files, environment and flags to checked values.
//!
//! Layers, the later one wins: built-in defaults, the file, `conf.d/*.toml` beside it in the order of their
//! names, environment variables `TIDEGATE__SECTION__KEY`, `--set section.key=value`, and the flags
//! `--data-dir` and `--listen`. An element of a list is added, or changes the one of the same name. Then
//! placeholders in identifiers, topics and files become names of this gateway. A key that does not exist, or
//! that this build cannot honour, is an error with its place; nothing is ignored.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access;
pub mod certificates;
mod choice;
mod keys;
mod layers;
mod listener;
pub mod load;
mod machine;
mod place;
pub mod placeholders;
mod positions;
mod raw;
mod resolve;
mod show;
mod sources;
mod target;
#[cfg(test)]
mod tests;
mod tree;
mod typed;
mod url;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tidegate_bridge::config::LinkConfig;
use tidegate_model::limits::Limits;
use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};

pub use access::{ACCESS_FILE_BYTES_MAX, AccessSettings, JwtSettings};
pub use keys::nearest;
pub use listener::{
    CertificateUser, ClientCertificate, Endpoint, Listener, ListenerTls, Transport, excludes,
};
pub use load::{Environment, Loaded, Overrides, load};
pub use place::{KeySource, SettingsError};
pub use show::{memory_parts, memory_sum, memory_table};
pub use sources::effective_toml;

/// The admin interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminSettings {
    /// Unix socket for the command line tools.
    pub socket: PathBuf,
    /// Where the web UI is served; `None`: nowhere.
    pub http: Option<SocketAddr>,
    /// What that address shows; `None`: it is served without TLS.
    pub tls: Option<ListenerTls>,
    /// Passwords may cross the network in plain text.
    pub plain_remote: bool,
    /// Names of this gateway that browsers may ask for.
    pub names: Vec<Box<str>>,
    /// How people call this gateway; empty: by its name among gateways.
    pub name: String,
    /// Time between publications below `$SYS/`; `None`: there are none.
    pub sys_interval: Option<Duration>,
    /// How long a device that sends regularly may be silent before somebody is told; `None`: for ever.
    pub silent_after: Option<Duration>,
    /// With these arguments the program writes a support bundle to its standard output. Whoever reads the
    /// command line knows them; empty: nobody does.
    pub support: Vec<OsString>,
}

impl AdminSettings {
    /// Where the web UI is served; `None`: nowhere.
    #[must_use]
    pub fn url(&self) -> Option<String> {
        self.http.map(|address| tidegate_model::text::url_of(address, self.tls.is_some()))
    }
}

/// Shape of the log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// `Journald` when standard error is connected to the journal, else `Human`.
    #[default]
    Auto,
    /// For eyes; coloured on a terminal.
    Human,
    /// One JSON object a line.
    Json,
    /// Priority prefix, no time: the journal adds it.
    Journald,
}

/// How log targets begin where people read and write them: `tidegate::store`.
pub const TARGET_PREFIX: &str = "tidegate::";
/// How they begin in the program, where each part is a crate: `tidegate_store`.
pub const CRATE_PREFIX: &str = "tidegate_";
/// Parts that directives may name by themselves, and their paths below [`CRATE_PREFIX`].
const NESTED_PARTS: [(&str, &str); 3] =
    [("fleet", "admin::fleet"), ("import", "cli::import"), ("logging", "driver::logging")];

/// What a level may be.
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// What is logged, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSettings {
    /// Directives of tracing's `Targets`, such as `info` or `info,tidegate::bridge=debug`.
    pub level: String,
    /// Shape of the lines.
    pub format: LogFormat,
}

impl LogSettings {
    /// What directives let through; blanks around them and empty ones mean nothing.
    ///
    /// # Errors
    /// When one is no level, and no target with a level.
    pub fn directives(text: &str) -> Result<Targets, String> {
        let directives: Vec<&str> = text.split(',').map(str::trim).filter(|one| !one.is_empty()).collect();
        if directives.is_empty() {
            return Err(format!("it is empty; write one of {}", LEVELS.join(", ")));
        }
        for word in directives.iter().filter(|one| !one.contains('=')) {
            // The parser takes any other word for a part of the program, of which everything is to be shown.
            let is_part = word.starts_with("tidegate") || word.contains("::");
            if !is_part && word.parse::<LevelFilter>().is_err() {
                let near = match word.to_ascii_lowercase().as_str() {
                    "verbose" | "all" | "finest" => Some("debug"),
                    "warning" | "notice" => Some("warn"),
                    "fatal" | "critical" | "quiet" => Some("error"),
                    word => nearest(word, LEVELS),
                };
                let hint = near.map(|near| format!("; is \"{near}\" meant?")).unwrap_or_default();
                return Err(format!("\"{word}\" is none of {}{hint}", LEVELS.join(", ")));
            }
        }
        let all: Vec<String> = directives.into_iter().map(in_crates).collect();
        all.join(",").parse().map_err(|error: ParseError| error.to_string())
    }
}

/// A directive with its target as the program has it.
fn in_crates(directive: &str) -> String {
    let Some(path) = directive.strip_prefix(TARGET_PREFIX) else { return directive.to_owned() };
    let (part, rest) = path.split_at(path.find([':', '=']).unwrap_or(path.len()));
    let nested = NESTED_PARTS.iter().find(|(name, _)| *name == part);
    format!("{CRATE_PREFIX}{}{rest}", nested.map_or(part, |(_, path)| path))
}

/// A checked configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// At least one.
    pub listeners: Vec<Listener>,
    /// Folder of everything that is written. May not exist yet.
    pub data_dir: PathBuf,
    /// The store's file, inside `data_dir`.
    pub store_path: PathBuf,
    /// Every bound.
    pub limits: Limits,
    /// Links to upstream brokers.
    pub bridges: Vec<LinkConfig>,
    /// Who may do what.
    pub access: AccessSettings,
    /// The admin interface.
    pub admin: AdminSettings,
    /// Logs.
    pub log: LogSettings,
}

impl Default for Settings {
    /// The built-in defaults of a process whose environment says nothing about folders.
    fn default() -> Self {
        let nothing = Environment::default();
        load(None, &nothing, &Overrides::default()).expect("the built-in defaults are valid").settings
    }
}
