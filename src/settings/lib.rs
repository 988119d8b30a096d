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
mod load;
mod log;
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

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tidegate_bridge::config::LinkConfig;
use tidegate_model::limits::Limits;

pub use access::{ACCESS_FILE_BYTES_MAX, AccessSettings, JwtSettings};
pub use keys::nearest;
pub use listener::{
    CertificateUser, ClientCertificate, Endpoint, Listener, ListenerTls, Transport, excludes,
};
pub use load::{Environment, Loaded, Overrides, load};
pub use log::{CRATE_PREFIX, DirectiveError, LogFormat, LogSettings, TARGET_PREFIX};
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
