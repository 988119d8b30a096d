//! Commands that write or check a configuration.

pub(crate) mod acl;
pub(crate) mod bridge;
mod budget;
pub(crate) mod cert;
pub(crate) mod check;
mod hidden_files;
mod in_effect;
pub(crate) mod init;
mod lints;
pub(crate) mod passwd;
mod restrictions;
pub(crate) mod service;
mod topic;

use tidegate_settings::{Environment, LoadedConfig, SettingsError};

use crate::SettingsArgs;
use crate::output::complain;

/// Loads the configuration that `--config` names, or else the one that `lookup` finds.
fn load(args: &SettingsArgs) -> Result<LoadedConfig, SettingsError> {
    args.found(&Environment::of_this_process()).load()
}

fn warn(text: &str) {
    complain(&format!("warning: {text}"));
}
