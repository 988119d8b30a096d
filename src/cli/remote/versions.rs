//! Tells the user when the gateway has another version than this command.
//!
//! A command supports only a gateway of its own version, and never adapts to another. It does not reject one
//! either: versions can differ for weeks after an upgrade, and backups and alerts must go on meanwhile. That is
//! safe, because a gateway rejects a changing request with input that it does not know.

use std::sync::OnceLock;

use serde::Deserialize;
use tidegate_admin::client::ClientError;
use tidegate_admin::fleet::show::version_numbers;
use tidegate_admin::report::overview::GatewayView;
use tidegate_model::text::{name, version};

use super::via_upstream::AdminClient;

/// The gateway that this process sends its requests to.
static ASKED: OnceLock<AdminClient> = OnceLock::new();

/// The version of a gateway, as its status and its overview name it.
#[derive(Debug, Deserialize)]
pub(crate) struct GatewayVersion {
    version: String,
    commit: Option<String>,
}

/// Names the gateway that [`explain`] asks if the command fails.
pub(crate) fn remember(admin: &AdminClient) {
    ASKED.get_or_init(|| admin.clone());
}

/// The line for a command that has failed with `error` at a gateway of another version.
pub(crate) fn explain(error: &anyhow::Error) -> Option<String> {
    // Do not ask for the version after an I/O error: the gateway would not respond a second time either.
    if matches!(error.downcast_ref(), Some(ClientError::Io(_))) {
        return None;
    }
    let admin = ASKED.get()?;
    GatewayVersion::in_overview(&admin.get("/api/v1/overview?history=0").ok()?)?.difference(admin)
}

impl GatewayVersion {
    pub(crate) fn of(gateway: &GatewayView) -> Self {
        Self { version: gateway.version.clone(), commit: gateway.commit.clone() }
    }

    /// Reads only the version, since the rest of another version's overview may have another form.
    pub(crate) fn in_overview(body: &str) -> Option<Self> {
        let overview: serde_json::Value = serde_json::from_str(body).ok()?;
        Self::deserialize(&overview["gateway"]).ok()
    }

    /// Both versions and the remedy, if the gateway behind `admin` has this one. `None`: it is this command's.
    pub(crate) fn difference(&self, admin: &AdminClient) -> Option<String> {
        let own_number = env!("CARGO_PKG_VERSION");
        let (running, own) = match (self.commit.as_deref(), crate::COMMIT) {
            _ if self.version != own_number => (self.version.clone(), own_number),
            // Compare the commits too, since builds between two releases share a version number.
            (Some(commit), Some(own)) if commit != own => (version(own_number, Some(commit)), crate::VERSION),
            _ => return None,
        };
        let is_newer = version_numbers(&self.version) > version_numbers(own_number);
        let remedy = match admin {
            AdminClient::Local(_) => "Restart the gateway",
            AdminClient::Remote(_) if is_newer => "Upgrade this machine",
            AdminClient::Remote(_) => "Upgrade that site",
        };
        Some(format!("The gateway runs {}, and this command is {own}. {remedy}.", name(&running)))
    }
}
