//! Commands that query or change a running gateway.
//!
//! They use only the admin interface: its Unix socket, or for read-only requests the central broker
//! (`via_upstream`). `store` alone falls back to the store's file when no gateway runs. Text that comes from
//! peers is escaped before it reaches the terminal.

pub(crate) mod clients;
pub(crate) mod fleet;
pub(crate) mod grant;
pub(crate) mod local;
pub(crate) mod log;
pub(crate) mod open;
pub(crate) mod publish;
pub(crate) mod queue;
pub(crate) mod reload;
pub(crate) mod retained;
pub(crate) mod session;
pub(crate) mod status;
pub(crate) mod store;
mod store_choice;
pub(crate) mod versions;
pub(crate) mod via_upstream;
pub(crate) mod watch;
pub(crate) mod why;

use anyhow::Context;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tidegate_admin::client::{self, ClientError};
use tidegate_admin::fleet::fit::omitted;
use tidegate_model::rejections::text::grouped;
use tidegate_model::status::LinkSnapshot;
use tidegate_model::text::name;
use tidegate_settings::Settings;

/// Parses a JSON response of the admin interface.
pub(crate) fn decode<T: DeserializeOwned>(body: &str) -> anyhow::Result<T> {
    serde_json::from_str(body).context("the gateway's response is not compatible with this version")
}

/// The links of the gateway that runs with `settings`; empty if none runs. The rest of its status is not read,
/// because `check` and `bridge test` also run beside a gateway of another version.
pub(crate) fn running_links(settings: &Settings) -> anyhow::Result<Vec<LinkSnapshot>> {
    #[derive(Deserialize)]
    struct Links {
        links: Vec<LinkSnapshot>,
    }

    match client::get(&settings.admin.socket, "/status") {
        Err(ClientError::NotRunning(_)) => Ok(Vec::new()),
        response => Ok(decode::<Links>(&response?)?.links),
    }
}

/// A line on what a remote gateway has cut from its response `body`. Empty if that is whole.
pub(crate) fn omissions(body: &str) -> String {
    let mut parts = Vec::new();
    for (path, count) in omitted(body) {
        let list = match path.rsplit('.').next().unwrap_or_default() {
            // Do not mention a cut `history` list, which no command displays.
            "history" => continue,
            "refused" => "rejections",
            "links" => "connections of bridges",
            list => list,
        };
        parts.push(format!("{} of the {}", grouped(count), name(list).replace('_', " ")));
    }
    if parts.is_empty() {
        return String::new();
    }
    format!("Not listed, since a remote answer has at most 64 KiB: {}.\n", parts.join(", "))
}
