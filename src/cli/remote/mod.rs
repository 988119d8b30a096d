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
pub(crate) mod via_upstream;
pub(crate) mod watch;
pub(crate) mod why;

use anyhow::Context;
use serde::de::DeserializeOwned;

/// Parses a JSON response of the admin interface.
pub(crate) fn decode<T: DeserializeOwned>(body: &str) -> anyhow::Result<T> {
    serde_json::from_str(body).context("the gateway's response is not compatible with this version")
}
