//! Commands that write or check a configuration.

pub(crate) mod acl;
pub(crate) mod bridge;
pub(crate) mod check;
pub(crate) mod init;
pub(crate) mod passwd;
pub(crate) mod service;
mod topic;

use std::io::{self, IsTerminal};
use std::path::Path;

use tidegate_model::text::table::width;
use tidegate_settings::{Loaded, SettingsError};

use crate::support::CONFIGURATION;
use crate::text::{COLUMNS, wrapped};
use crate::{SettingsArgs, say};

/// This machine has the configuration of a package, or hides it from this user.
pub(crate) fn is_installed() -> bool {
    Path::new(CONFIGURATION).try_exists().unwrap_or(true)
}

/// For a command that reads a configuration and was given none.
pub(crate) fn no_config() -> String {
    let remedy = match is_installed() {
        true => "for the installed configuration add",
        false => "after `sudo tidegate init` add",
    };
    format!(
        "no configuration file was given, so the built-in defaults apply; {remedy} --config {CONFIGURATION}"
    )
}

/// Loads the configuration, and says so if there is no file.
fn load(args: &SettingsArgs) -> Result<Loaded, SettingsError> {
    note_defaults(args);
    args.load()
}

fn note_defaults(args: &SettingsArgs) {
    if args.config.is_none() {
        complain(&no_config());
    }
}

fn warn(text: &str) {
    complain(&format!("warning: {text}"));
}

/// Writes a message to standard error.
fn complain(text: &str) {
    eprint!("{}", fitted(&format!("tidegate: {text}\n"), io::stderr().is_terminal()));
}

fn say_fitted(text: &str) -> anyhow::Result<()> {
    say(&fitted(text, io::stdout().is_terminal()))
}

/// Wraps long lines for a terminal. In a pipe they stay whole, for `grep`.
fn fitted(text: &str, is_terminal: bool) -> String {
    let line = |line: &str| match is_terminal && width(line) > COLUMNS {
        true => {
            let indent = line.len() - line.trim_start_matches(' ').len();
            format!("{}{}", &line[..indent], wrapped(&line[indent..], indent + 2).trim_start())
        }
        false => format!("{line}\n"),
    };
    text.lines().map(line).collect()
}
