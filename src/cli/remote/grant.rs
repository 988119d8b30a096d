//! `tidegate bridge grant`: adds to the data budget of a bridge for this period.

use std::process::ExitCode;

use anyhow::anyhow;
use clap::Args;
use tidegate_admin::client;
use tidegate_admin::request::queues::GrantResponse;
use tidegate_model::text::units::Volume;
use tidegate_model::text::url::encode_segment;
use tidegate_model::text::{name, span, volume};

use super::decode;
use super::local::LocalArgs;
use crate::say;

/// The arguments of `tidegate bridge grant`.
#[derive(Clone, Debug, Args)]
pub struct GrantArgs {
    /// Name of the bridge.
    bridge: String,
    /// Data volume to add, such as 5MB.
    amount: Volume,
    #[command(flatten)]
    local: LocalArgs,
}

/// `tidegate bridge grant`.
pub fn grant(args: &GrantArgs) -> anyhow::Result<ExitCode> {
    let path = format!("/api/v1/bridges/{}/grant?bytes={}", encode_segment(&args.bridge), args.amount);
    let body = client::post(&args.local.socket()?, &path).map_err(|error| anyhow!(error.sentence()))?;
    let GrantResponse { usage, .. } = decode(&body)?;
    say(&format!(
        "The bridge {} may use {} in this period, which ends in {}. It has used {}.\n",
        name(&args.bridge),
        volume(usage.budget.unwrap_or_default().total_bytes()),
        span(usage.period_left_ms / 1000),
        volume(usage.period_bytes)
    ))?;
    Ok(ExitCode::SUCCESS)
}
